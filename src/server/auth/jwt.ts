// Signs JSON Web Tokens (RFC 7519), verifies them with the fast-jwt library, and translates its errors for clients.
import { createHmac, createSign, KeyObject } from 'node:crypto'
import { createRequire } from 'node:module'
import type * as FastJwt from 'fast-jwt'
import { hasExpired } from '../http/errors.js'
import { invalidToken } from './bearer.js'
import type { RawClaims } from './permissions.js'
import type { Key, TokenHeader } from './secrets.js'

let loaded: typeof FastJwt | undefined

/** Loads fast-jwt on first use, because importing it up front would make every node start about 20% slower. */
const loadLibrary = (): typeof FastJwt => {
  loaded ??= createRequire(import.meta.url)('fast-jwt') as typeof FastJwt
  return loaded
}

/**
 * Returns the signature algorithm for a key. It follows from the key's type, so that a token cannot choose a weaker
 * algorithm.
 */
export const algorithmOf = (key: Key): FastJwt.Algorithm => {
  if (!(key instanceof KeyObject) || key.type === 'secret') return 'HS256'
  return key.asymmetricKeyType === 'ec' ? 'ES256' : 'RS256'
}

/** Converts a key to a form that fast-jwt accepts: raw bytes for a secret, PEM otherwise. */
const exportKey = (key: Key): string | Buffer => {
  if (!(key instanceof KeyObject)) return Buffer.from(key)
  if (key.type === 'secret') return key.export()
  return key.export({ type: key.type === 'public' ? 'spki' : 'pkcs8', format: 'pem' })
}

const encodePart = (part: object): string => Buffer.from(JSON.stringify(part)).toString('base64url')

/**
 * Returns a JSON Web Token with these claims. Throws if the key is of an unsupported type. It does not use fast-jwt,
 * which cannot be loaded from an application's bundle.
 */
export const sign = (claims: RawClaims, key: Key, header: { readonly typ?: string; readonly kid?: string }): string => {
  const alg = algorithmOf(key)
  const text = `${encodePart({ alg, typ: 'JWT', ...header })}.${encodePart(claims)}`
  if (!(key instanceof KeyObject) || alg === 'HS256') {
    const signature = createHmac('sha256', key).update(text).digest('base64url')
    return `${text}.${signature}`
  }

  if (key.asymmetricKeyType !== 'rsa' && key.asymmetricKeyDetails?.namedCurve !== 'prime256v1')
    throw new TypeError('a private key must be an RSA key, or an EC key on the curve P-256')
  const signature = createSign('sha256').update(text).sign({ key, dsaEncoding: 'ieee-p1363' }, 'base64url')
  return `${text}.${signature}`
}

const malformed = 'the token is malformed'

/**
 * Parses the header of a token without verifying the token. Throws NodeError `unauthorized` if the header is malformed.
 */
export const parseHeader = (token: string): TokenHeader => {
  try {
    const encoded = token.slice(0, token.indexOf('.'))
    const { alg, kid } = JSON.parse(Buffer.from(encoded, 'base64url').toString())
    return { alg, kid: typeof kid === 'string' ? kid : undefined }
  } catch {
    throw invalidToken(malformed)
  }
}

export const wrongAlgorithm = 'the token is signed with an algorithm that is not accepted here'
const wrongSignature = 'the signature of the token is invalid'
const wrongClaim = (name: string): string => `the claim ${name} is missing or invalid`

/** The message that a client gets for each error code of fast-jwt. */
const messages: { readonly [code: string]: string } = {
  FAST_JWT_EXPIRED: hasExpired,
  FAST_JWT_INACTIVE: wrongClaim('nbf'),
  FAST_JWT_INVALID_ALGORITHM: wrongAlgorithm,
  FAST_JWT_INVALID_SIGNATURE: wrongSignature,
  FAST_JWT_MISSING_SIGNATURE: wrongSignature,
  FAST_JWT_VERIFY_ERROR: wrongSignature,
}

/** Translates an error of fast-jwt into the message for the client. */
const translateError = ({ code = '', message }: NodeJS.ErrnoException): string => {
  const claim = code.includes('_CLAIM') ? /(\w+) claim/.exec(message)?.[1] : undefined
  return claim ? wrongClaim(claim) : (messages[code] ?? malformed)
}

/** Returns the claims `sub` and `tenants` of a token, without verifying the token. */
const readOwner = (token: string): { user: string | undefined; tenants: unknown } => {
  const { sub, tenants } = loadLibrary().createDecoder()(token)
  const user = typeof sub === 'string' || typeof sub === 'number' ? String(sub) : undefined
  return { user, tenants }
}

/** What a token must satisfy apart from its signature and its expiry. An empty or missing string turns a check off. */
export interface Checks {
  readonly issuer?: string
  readonly audience?: string
  readonly typ?: string
  /** How far the clocks of the token's issuer and this node may differ, in seconds. */
  readonly leewaySeconds: number
}

/** Verifies tokens synchronously, with one cached fast-jwt verifier for each key. */
export class Verifier {
  readonly #options: Partial<FastJwt.VerifierOptions>
  readonly #byKey = new WeakMap<Key, (token: string) => RawClaims>()

  constructor({ issuer, audience, typ, leewaySeconds }: Checks) {
    this.#options = {
      // fast-jwt checks `iss` and `aud` only if the token has them, so they must also be listed as required.
      requiredClaims: ['exp', ...(issuer ? ['iss'] : []), ...(audience ? ['aud'] : [])],
      clockTolerance: leewaySeconds * 1000,
      ...(issuer && { allowedIss: issuer }),
      ...(audience && { allowedAud: audience }),
      ...(typ && { checkTyp: typ }),
    }
  }

  /**
   * Verifies a token, and returns its claims and the key that signed it. Each of `keys` is tried, because several are
   * valid during a key rotation. Throws NodeError `unauthorized` if the token is invalid.
   */
  verify(token: string, keys: readonly Key[]): { readonly claims: RawClaims; readonly key: Key } {
    let why = 'the token is signed with a key that is not known here'
    for (const key of keys) {
      const verify = this.#getVerifier(key)
      try {
        return { claims: verify(token), key }
      } catch (error) {
        why = translateError(error as Error)
        // fast-jwt validates the claims only after the signature, so after a claim error the token's `sub` is authentic
        // and can be logged.
        if (why === hasExpired || why.startsWith('the claim')) throw Object.assign(invalidToken(why), readOwner(token))
        if (why !== wrongSignature) break
      }
    }
    throw invalidToken(why)
  }

  /** Returns the cached verifier for a key. It accepts only the algorithm that belongs to the key's type. */
  #getVerifier(key: Key): (token: string) => RawClaims {
    const verify =
      this.#byKey.get(key) ??
      loadLibrary().createVerifier({ ...this.#options, key: exportKey(key), algorithms: [algorithmOf(key)] })
    this.#byKey.set(key, verify)
    return verify
  }
}

/**
 * Returns a time claim such as `exp`, in seconds since 1970. Throws NodeError `unauthorized` if the claim is not a
 * number.
 */
export const readTimeClaim = (claims: RawClaims, name: string): number | undefined => {
  const value = claims[name] ?? undefined
  if (value === undefined || typeof value === 'number') return value
  throw invalidToken(wrongClaim(name))
}
