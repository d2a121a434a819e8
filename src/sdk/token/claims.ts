// The arguments of `signToken`, which `sign.ts` and `server/auth/sign-token.ts` share. It imports nothing of
// Node.js, because edge runtimes load it.
import { reservedPublisher } from '../../shared/publishers.js'
import { isAmbiguousUser, maxGrantBytes, maxUserBytes } from '../../shared/token-limits.js'
import { checkOptions } from '../client/core/options.js'

/**
 * The claims that say what a token permits. In a pattern, `*` matches any characters. Other claims, such as `iss`, are
 * copied into the token unchanged.
 */
export interface TokenClaims {
  /** The user's id, of 1 to 256 bytes, without `*`. Rate limits, idempotency keys, presence and revocation all depend on it. */
  readonly sub?: string
  /** Patterns of the channels that the user may subscribe to. */
  readonly subscribe?: string | readonly string[]
  readonly publish?: string | readonly string[]
  /**
   * Allows the user to subscribe to wildcard patterns, provided that the token's `subscribe` claim covers the pattern.
   * Note that a pattern subscription reveals the names of all matching channels.
   */
  readonly patterns?: boolean
  /** What other members of a room see about the user, such as a display name. At most 512 bytes as JSON. */
  readonly info?: object
  /**
   * If true, each message published with this token tells subscribers who sent it: the message's `sender` is the
   * token's `sub`. `sub` may then be at most 256 bytes long.
   */
  readonly sender?: boolean
  /** If true, the token works only as a subscription token, beside the user's own token. */
  readonly grant?: boolean
  /** Patterns of the tenants that the token is valid for, such as `'shop'` or `'*'`. Default: `'main'` only. */
  readonly tenants?: string | readonly string[]
  /**
   * Allows querying and watching the occupancy of the tenants' users, and of the channels in `subscribe` or `publish`.
   */
  readonly occupancy?: boolean
  /** Allows `revoke` and `liftBan` within the token's `tenants`. */
  readonly revoke?: boolean
  /** Allows `purge` for the channels in `publish`. */
  readonly purge?: boolean
  /** Allows the admin routes, which show the state of the nodes. It counts only if the shared secret signs the token. */
  readonly admin?: boolean
  readonly [claim: string]: unknown
}

export interface SignOptions {
  /** Lifetime in seconds. Default: 3600. Nodes refuse more than `--max-token-lifetime`, which is one day by default. */
  readonly expiresIn?: number
  /** The id of the key in a key set (`kid`). */
  readonly keyId?: string | undefined
}

/**
 * Returns the first line of a secret file, trimmed. Nodes read the file in the same way, so both sides use the same
 * secret. `pemHint` is text for the error message if `text` is a PEM key: it names the call that imports such a key.
 */
export const parseFirstSecret = (text: string, pemHint: string): string => {
  const [secret = ''] = text.trim().split(/[\r\n]/)
  if (secret === '') throw new TypeError('the secret is empty: pass the text of the file of --jwt-secret-file')
  if (secret.startsWith('-----BEGIN')) throw new TypeError(`pass a PEM key as ${pemHint}, not as a string`)
  return secret.trim()
}

/** True if a name has 1 to `maxBytes` bytes and no control characters, as nodes demand of users and channels. */
export const isValidName = (name: string, maxBytes: number): boolean =>
  /^[^\p{Cc}\p{Cs}]+$/u.test(name) && new TextEncoder().encode(name).length <= maxBytes

/** Returns a signed token. Throws TypeError if it is a grant that nodes would refuse for its size. */
export const checkSize = (token: string, { grant }: TokenClaims): string => {
  if (grant !== true || token.length <= maxGrantBytes) return token
  throw new TypeError(`a grant may have at most ${maxGrantBytes} bytes: give it fewer channels, or a shorter info`)
}

/** Throws TypeError if nodes would refuse the token for its `sub`, or for the lack of one. */
const checkUser = ({ sub, sender, subscribe, publish }: TokenClaims): void => {
  if (sender === true && (sub ?? undefined) === undefined) throw new TypeError('the claim sender needs a claim sub')
  if (typeof sub !== 'string') return
  if (sub.includes('*'))
    throw new TypeError("sub must not contain *, which would match other users' channels: encode it, such as by %2A")
  if (!isValidName(sub, maxUserBytes))
    throw new TypeError(`sub must have 1 to ${maxUserBytes} bytes without control characters`)
  if (isAmbiguousUser(sub, [subscribe, publish].flat()))
    throw new TypeError('sub must not contain : if a permission ends in SUB:*: encode it, such as by %3A')
  if (reservedPublisher.test(sub)) throw new TypeError('this sub is reserved for API keys and for tokens without sub')
}

/** Adds the claims `iat` and `exp`. Throws TypeError if the claims are not an object, or if `sub` or a time is invalid. */
export const completeClaims = (claims: TokenClaims, options: SignOptions): TokenClaims => {
  checkOptions('signToken', options, ['expiresIn', 'keyId'])
  const { expiresIn = 3600 } = options
  const isObject = typeof claims === 'object' && claims !== null && !Array.isArray(claims)
  if (!isObject) throw new TypeError("the claims must be an object, such as { sub: 'alice' }")
  if (!Number.isFinite(expiresIn) || expiresIn <= 0)
    throw new TypeError('expiresIn must be a number of seconds above 0')
  checkUser(claims)
  const now = Math.floor(Date.now() / 1000)
  const all: { [claim: string]: unknown } = { iat: now, exp: now + Math.ceil(expiresIn), ...claims }
  all['iat'] ??= now
  if (!Number.isFinite(all['iat'])) throw new TypeError('the iat claim must be a number of seconds')
  for (const name of ['exp', 'nbf']) {
    if (all[name] !== undefined && !Number.isInteger(all[name]))
      throw new TypeError(`the ${name} claim must be an integer number of seconds`)
  }
  return all
}
