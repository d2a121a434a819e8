import { createPrivateKey, type KeyObject, type X509Certificate } from 'node:crypto'
import { createSecureContext } from 'node:tls'
import { BusError } from '../core/errors.js'
import { messageOf } from '../runtime/error-message.js'
import type { Tls } from '../runtime/tls.js'
import { certificatesIn } from '../runtime/tls.js'
import type { Options } from './options.js'

/** Returns the text of a file. */
export type ReadFile = (file: string) => Promise<string>

const refuse = (file: string, rule: string): never => {
  throw new BusError('bad_option', `${file} ${rule}`)
}

/** Old CA certificates are not marked as such, but sign themselves. */
const isAuthority = (certificate: X509Certificate): boolean => certificate.ca || certificate.checkIssued(certificate)

const privateKeyIn = (pem: string): KeyObject | undefined => {
  try {
    return createPrivateKey(pem)
  } catch {
    return undefined
  }
}

/**
 * Reads the files of `--tls-cert`, `--tls-key` and `--peer-ca`. Throws BusError `bad_option` if one is empty or holds
 * something else. Node.js would accept such files: with an empty CA file, it trusts every CA that the system trusts.
 */
export const readTls = async ({ tlsCert, tlsKey, peerCa }: Options, read: ReadFile): Promise<Tls | undefined> => {
  if (tlsCert === '') return undefined
  const [cert, key] = await Promise.all([read(tlsCert), read(tlsKey)])
  const [own] = certificatesIn(cert)
  if (!own) return refuse(tlsCert, 'holds no certificate (--tls-cert)')
  const privateKey = privateKeyIn(key)
  if (!privateKey) return refuse(tlsKey, 'holds no private key, or one with a passphrase (--tls-key)')
  if (!own.checkPrivateKey(privateKey)) refuse(tlsKey, `does not belong to ${tlsCert} (--tls-key, --tls-cert)`)
  const ca = peerCa === '' ? undefined : await read(peerCa)
  if (ca !== undefined && !certificatesIn(ca).some(isAuthority)) refuse(peerCa, 'holds no CA certificate (--peer-ca)')
  try {
    createSecureContext({ cert, key, ca })
  } catch (error) {
    refuse(tlsCert, `can't be used: ${messageOf(error)}`)
  }
  return { cert, key, peerCa: ca }
}
