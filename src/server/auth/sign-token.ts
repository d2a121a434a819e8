// `signToken`, with which a backend issues the tokens that its users present to the nodes.
import { KeyObject } from 'node:crypto'
import {
  checkSize,
  completeClaims,
  parseFirstSecret,
  type SignOptions,
  type TokenClaims,
} from '../../sdk/token/claims.js'
import { sign } from './jwt.js'

export type { SignOptions, TokenClaims }

/**
 * Signs a JSON Web Token (RFC 7519) for nodes with `--auth jwt`. {@link TokenClaims} lists the permissions.
 *
 * `key` is the text of the nodes' secret file (HS256), or a private key (RS256 or ES256). In an edge runtime,
 * import `signToken` from `carillon/token`.
 *
 * @example
 * ```ts
 * import { signToken } from 'carillon'
 *
 * // Sign only in your backend, for a user who has signed in. The secret must never reach a browser.
 * const secret = process.env.CARILLON_JWT_SECRET ?? ''
 * const token = await signToken({ sub: 'alice', subscribe: ['user:alice', 'news'] }, secret, { expiresIn: 600 })
 * ```
 */
// biome-ignore lint/suspicious/useAwait: wrong arguments reject
export const signToken = async (
  claims: TokenClaims,
  key: string | KeyObject,
  options: SignOptions = {},
): Promise<string> => {
  const { keyId } = options
  if (typeof key !== 'string' && !(key instanceof KeyObject))
    throw new TypeError('the key must be the secret as a string, or a private KeyObject')
  const signer = typeof key === 'string' ? Buffer.from(parseFirstSecret(key, 'createPrivateKey(pem)')) : key
  const token = sign(completeClaims(claims, options), signer, keyId === undefined ? {} : { kid: keyId })
  return checkSize(token, claims)
}
