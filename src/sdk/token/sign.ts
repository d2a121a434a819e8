// `signToken` with only the Web Crypto API, so that it also runs in edge runtimes.
import { checkSize, completeClaims, parseFirstSecret, type SignOptions, type TokenClaims } from './claims.js'

/** A `CryptoKey`. It is declared here, so that users need the type declarations of neither the DOM nor Node.js. */
export interface SigningKey {
  readonly type: string
  readonly algorithm: { readonly name: string; readonly namedCurve?: string; readonly hash?: { readonly name: string } }
}

/** Maps the Web Crypto algorithms that nodes can verify to their names in a token's header (RFC 7518). */
const algorithms = new Map([
  ['HMAC SHA-256', 'HS256'],
  ['RSASSA-PKCS1-v1_5 SHA-256', 'RS256'],
  ['ECDSA P-256', 'ES256'],
])

const toBytes = (text: string) => new TextEncoder().encode(text)

const toBase64Url = (bytes: Uint8Array): string =>
  btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '')

const encodePart = (part: object): string => toBase64Url(toBytes(JSON.stringify(part)))

/** Imports a secret for signing, and returns any other key as it is. */
export const toSigningKey = async (key: string | SigningKey): Promise<SigningKey> => {
  if (typeof key !== 'string') return key
  const secret = toBytes(parseFirstSecret(key, "crypto.subtle.importKey('pkcs8', …)"))
  return await crypto.subtle.importKey('raw', secret, { name: 'HMAC', hash: 'SHA-256' }, false, ['sign'])
}

/**
 * Signs a JSON Web Token (RFC 7519) for nodes with `--auth jwt`. {@link TokenClaims} lists the permissions.
 *
 * `key` is the text of the nodes' secret file (HS256), or a private `CryptoKey` (RS256 or ES256). Rejects with
 * TypeError for any other key, and for a lifetime that is not positive.
 *
 * It also rejects a `sub` that nodes refuse, and a grant above 6 KiB.
 *
 * @example
 * ```ts
 * import { signToken } from 'carillon/token'
 *
 * // Sign only in your backend, for a user who has signed in. The secret must never reach a browser.
 * const secret = process.env.CARILLON_JWT_SECRET ?? ''
 * const token = await signToken({ sub: 'alice', subscribe: ['user:alice', 'news'] }, secret, { expiresIn: 600 })
 * ```
 */
export const signToken = async (
  claims: TokenClaims,
  key: string | SigningKey,
  options: SignOptions = {},
): Promise<string> => {
  const signer = await toSigningKey(key)
  const { name = '', namedCurve, hash } = signer?.algorithm ?? {}
  const alg = algorithms.get(`${name} ${namedCurve ?? hash?.name}`)
  if (!alg)
    throw new TypeError(`the key must be the secret as a string, or a CryptoKey for ${[...algorithms.values()]}`)

  const header = { alg, typ: 'JWT', kid: options.keyId }
  const text = `${encodePart(header)}.${encodePart(completeClaims(claims, options))}`
  const signature = await crypto.subtle.sign({ name, hash: 'SHA-256' }, signer as never, toBytes(text))
  return checkSize(`${text}.${toBase64Url(new Uint8Array(signature))}`, claims)
}
