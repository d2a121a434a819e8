import { X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'

/** Certificate and private key of a node, as PEM. */
export interface Tls {
  readonly cert: string
  readonly key: string
  /** CA that signs the certificates of peers. Default: the CAs that the system trusts. */
  readonly peerCa?: string | undefined
  /** The only peer is a process of the same node. It uses the same certificate, which does not name this machine. */
  readonly isLocal?: boolean
}

const minVersion = 'TLSv1.2'

export const clientPort = ({ cert, key }: Tls) => ({ cert, key, minVersion }) as const

/** TLS options of the peer port. With a peer CA, connecting nodes must have a certificate of it. */
export const peerPort = ({ cert, key, peerCa: ca }: Tls) => {
  const mutual = ca !== undefined
  return { cert, key, ca, minVersion, requestCert: mutual, rejectUnauthorized: mutual } as const
}

/** TLS options for dialling a peer. With a peer CA, names in certificates are not checked: addresses change. */
export const peerDial = ({ cert, key, peerCa: ca, isLocal = false }: Tls) => {
  const anyName = ca === undefined ? {} : { checkServerIdentity: () => false }
  return { cert, key, ca, minVersion, rejectUnauthorized: !isLocal, ...anyName } as const
}

/** Names a connection. A TLS socket has the same name as the TCP socket below it. */
export const endsOf = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

const pattern = /-----BEGIN (?:X509 )?CERTIFICATE-----[^-]+-----END (?:X509 )?CERTIFICATE-----/g

/** Returns the certificates of a PEM text. Leaves out those that can't be read. */
export const certificatesIn = (pem: string): readonly X509Certificate[] =>
  (pem.match(pattern) ?? []).flatMap((block) => {
    try {
      return new X509Certificate(block)
    } catch {
      return []
    }
  })

export interface CertificateEnd {
  readonly option: '--tls-cert' | '--peer-ca'
  /** Calendar time in milliseconds. */
  readonly endMs: number
}

/** Returns when the certificate of a node ends, and when the last CA of its peers does. */
export const certificateEnds = ({ cert, peerCa = '' }: Pick<Tls, 'cert' | 'peerCa'>): readonly CertificateEnd[] => {
  const endsIn = (pem: string): readonly number[] => certificatesIn(pem).map(({ validTo }) => Date.parse(validTo))
  const own = endsIn(cert).slice(0, 1)
  const ofPeers = endsIn(peerCa)
  return [
    ...own.map((endMs) => ({ option: '--tls-cert', endMs }) as const),
    ...(ofPeers.length > 0 ? [{ option: '--peer-ca', endMs: Math.max(...ofPeers) } as const] : []),
  ]
}

export const dayOf = (ms: number): string => new Date(ms).toISOString().slice(0, 10)

/** Certificates are reported this long before their end. */
const soonMs = 14 * 86_400_000

/** Returns a warning for each certificate that has expired or expires soon. */
export const certificateWarnings = (ends: readonly CertificateEnd[], nowMs: number): readonly string[] =>
  ends
    .filter(({ endMs }) => endMs - nowMs < soonMs)
    .map(({ option, endMs }) => {
      const verb = endMs < nowMs ? 'expired' : 'expires'
      return `the certificate of ${option} ${verb} on ${dayOf(endMs)}: renew it on all nodes that use it, and reload`
    })
