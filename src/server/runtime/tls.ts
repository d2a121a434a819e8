// The TLS certificates of a node, and the warnings before they expire.
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import type { Socket } from 'node:net'
import { normalizePem } from './pem.js'

/** Certificate and private key of a node, as PEM. */
export interface Tls {
  readonly cert: string
  readonly key: string
  /**
   * The certificate authority that signs the certificates of peers, as PEM. Default: the authorities that the system
   * trusts.
   */
  readonly peerCa?: string | undefined
  /**
   * True in a worker process, whose only peer is the main process of its own node. The worker does not verify that
   * peer's certificate, because it connects to 127.0.0.1, which the certificate does not name.
   */
  readonly isLocal?: boolean
}

const minVersion = 'TLSv1.2'

export const clientPortOptions = ({ cert, key }: Tls) => ({ cert, key, minVersion }) as const

/**
 * Returns the TLS options of the peer port. With `peerCa`, a connecting node must present a certificate signed by that
 * authority.
 */
export const peerPortOptions = ({ cert, key, peerCa: ca }: Tls) => {
  const mutual = ca !== undefined
  return { cert, key, ca, minVersion, requestCert: mutual, rejectUnauthorized: mutual } as const
}

/**
 * Returns the TLS options for connecting to a peer. With `peerCa`, the host name in the peer's certificate is not
 * checked, because the addresses of nodes change.
 */
export const peerDialOptions = ({ cert, key, peerCa: ca, isLocal = false }: Tls) => {
  const anyName = ca === undefined ? {} : { checkServerIdentity: () => false }
  return { cert, key, ca, minVersion, rejectUnauthorized: !isLocal, ...anyName } as const
}

/**
 * Returns a key that identifies a connection by its two endpoints. A TLS socket and its underlying TCP socket get the
 * same key.
 */
export const describeEndpoints = ({ remoteAddress, remotePort, localAddress, localPort }: Socket): string =>
  [remoteAddress, remotePort, localAddress, localPort].join()

const pattern = /-----BEGIN (?:X509 )?CERTIFICATE-----[^-]+-----END (?:X509 )?CERTIFICATE-----/g

/** Returns the certificates in a PEM text, leaving out any that cannot be parsed. */
export const parseCertificates = (pem: string): readonly X509Certificate[] =>
  (normalizePem(pem).match(pattern) ?? []).flatMap((block) => {
    try {
      return new X509Certificate(block)
    } catch {
      return []
    }
  })

/** Returns the private key in a PEM text, or undefined if there is none or it has a passphrase. */
export const parsePrivateKey = (pem: string): KeyObject | undefined => {
  try {
    return createPrivateKey(normalizePem(pem))
  } catch {
    return undefined
  }
}

export interface CertificateEnd {
  readonly option: '--tls-cert' | '--peer-ca'
  /** When the certificate expires, as wall-clock time in milliseconds. */
  readonly endMs: number
}

/** Returns when the node's own certificate expires, and when the last of the authorities in `peerCa` expires. */
export const certificateEnds = ({ cert, peerCa = '' }: Pick<Tls, 'cert' | 'peerCa'>): readonly CertificateEnd[] => {
  const endsIn = (pem: string): readonly number[] => parseCertificates(pem).map(({ validTo }) => Date.parse(validTo))
  const own = endsIn(cert).slice(0, 1)
  const ofPeers = endsIn(peerCa)
  return [
    ...own.map((endMs) => ({ option: '--tls-cert', endMs }) as const),
    ...(ofPeers.length > 0 ? [{ option: '--peer-ca', endMs: Math.max(...ofPeers) } as const] : []),
  ]
}

export const formatDay = (ms: number): string => new Date(ms).toISOString().slice(0, 10)

/** The node starts to warn about a certificate this long before it expires. */
const soonMs = 14 * 86_400_000

/** Returns a warning for each certificate that has expired or expires soon. */
export const certificateWarnings = (ends: readonly CertificateEnd[], nowMs: number): readonly string[] =>
  ends
    .filter(({ endMs }) => endMs - nowMs < soonMs)
    .map(({ option, endMs }) => {
      const verb = endMs < nowMs ? 'expired' : 'expires'
      return `the certificate of ${option} ${verb} on ${formatDay(endMs)}: renew it on all nodes that use it, and reload`
    })
