import { createHash } from 'node:crypto'
import { decodeProtectedHeader, errors, type JWTPayload, type JWTVerifyOptions, jwtVerify } from 'jose'
import { LRUCache } from 'lru-cache'
import { BusError } from '../core/errors.js'
import type { Report } from '../core/protocol.js'
import type { Authenticator, AuthRequest, Identity, Ticket } from '../http/access/authenticator.js'
import {
  bearerOf,
  cookiesOf,
  foreignCookie,
  insufficient,
  invalidToken,
  refusing,
  ticketOf,
  tokenNeeded,
  withOwnCookies,
} from './bearer.js'
import { fingerprintOf, KeysUnavailable } from './keys.js'
import { idOf, TokenPermissions } from './permissions.js'
import type { Key, KeySource, RevokedTokens, Secrets } from './secrets.js'
import { clockMs, Tickets } from './tickets.js'

/** `src/config` documents these options. Times are in seconds. */
export interface JwtOptions {
  readonly jwtCookie: string
  readonly jwtIssuer: string
  readonly jwtAudience: string
  readonly jwtLeeway: number
  readonly ticketTimeout: number
}

/** Maximum tokens whose permissions are cached. */
const cachedTokensMax = 10_000

const digest = (text: string): string => createHash('sha256').update(text).digest('base64')

const messageFor = (error: unknown): string => {
  if (error instanceof errors.JWTExpired) return 'the token has expired'
  if (error instanceof errors.JWTClaimValidationFailed) return `the claim ${error.claim} is missing or wrong`
  if (error instanceof errors.JOSEAlgNotAllowed)
    return 'the token is signed with an algorithm that is not accepted here'
  if (error instanceof errors.JWSSignatureVerificationFailed) return 'the signature of the token is wrong'
  if (error instanceof errors.JWKSNoMatchingKey) return 'the token is signed with a key that is not known here'
  return 'the token is malformed'
}

/** Accepts requests with a token signed by a known key, and enforces the permissions in the token. */
export class TokenAuthenticator implements Authenticator {
  /** Tokens name their expiry, so an open stream needs no further checks. */
  readonly validMs = Number.POSITIVE_INFINITY
  readonly #tickets: Tickets
  /** True if the client port uses TLS. */
  readonly #isTls: boolean
  #keys: KeySource
  #revoked: RevokedTokens | undefined
  /** Increases whenever a token may have lost its rights. Clients that were admitted before are checked again. */
  #generation = 1
  #changed = (): void => {}
  readonly #permissions = new LRUCache<string, TokenPermissions>({ max: cachedTokensMax })
  #checks = 0
  #failures = 0
  #isDown = false

  constructor(
    private readonly options: JwtOptions,
    keys: KeySource,
    { secrets, ticketSecret, revoked, tls }: Secrets,
    private readonly report: (report: Report) => void,
  ) {
    this.#keys = keys
    this.#revoked = revoked
    this.#isTls = tls !== undefined
    this.#tickets = new Tickets(secrets, options.ticketTimeout, ticketSecret)
    this.#watchKeys()
  }

  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { query, known } = caller
    if (known instanceof TokenPermissions && known.untilMs > performance.now())
      return this.#isCurrent(known)
        ? this.#allow(known, caller)
        : this.confirm(known).then(() => this.#allow(known, caller))
    const headers = withOwnCookies(caller, this.#isTls)
    const bearer = bearerOf(headers)
    const ticket = bearer === undefined ? ticketOf(query) : undefined
    const given = bearer ?? ticket
    const tokens = given === undefined ? cookiesOf(headers, this.options.jwtCookie) : [given]
    const [first] = tokens
    if (first === undefined) throw tokenNeeded(headers === caller.headers ? undefined : foreignCookie)
    if (ticket !== undefined) return this.#read(ticket, true).then((read) => this.#allow(read, caller))
    const permissions = this.#cached(first)
    if (permissions) return this.#allow(permissions, caller)
    return this.#readFirstValid(tokens).then((read) => this.#allow(read, caller))
  }

  ticketFor(identity: Identity): Promise<Ticket> {
    if (!(identity instanceof TokenPermissions))
      throw insufficient('a ticket replaces a token, and the request has none')
    return this.#tickets.issue(identity, Date.now())
  }

  /** Applies new keys and revocations. */
  renew({ jwt, secrets, revoked }: Secrets): void {
    if (jwt) {
      this.#keys.close?.()
      this.#keys = jwt
      this.#watchKeys()
    }
    this.#revoked = revoked
    this.#tickets.renew(secrets)
    this.#startGeneration()
  }

  watch(changed: () => void): void {
    this.#changed = changed
  }

  async confirm(identity: Identity): Promise<void> {
    if (!(identity instanceof TokenPermissions) || this.#isCurrent(identity)) return
    const generation = this.#generation
    this.#refuseRevoked(identity)
    const { ticketKey } = identity
    const isTicketValid = ticketKey === undefined || this.#tickets.hasKey(ticketKey)
    if (!isTicketValid || !(await this.#isSigned(identity)))
      throw invalidToken('the token is signed with a key that is no longer accepted')
    identity.generation = generation
  }

  counters(): { readonly [name: string]: number } {
    return { auth_checks: this.#checks, auth_failures: this.#failures }
  }

  close(): void {
    this.#keys.close?.()
  }

  #watchKeys(): void {
    const changed = (): void => {
      this.#startGeneration()
      this.#changed()
    }
    this.#keys.watch?.(changed, (why) => {
      this.#failures++
      this.report({ event: 'keys_not_refreshed', detail: { why } })
    })
  }

  #startGeneration(): void {
    this.#generation++
    this.#permissions.clear()
  }

  #refuseRevoked(permissions: TokenPermissions): void {
    const { source, subject } = permissions
    if (this.#revoked?.has({ ...source, sub: subject }))
      throw refusing(permissions, invalidToken('the token was revoked'))
  }

  #isCurrent({ generation }: TokenPermissions): boolean {
    return generation === this.#generation
  }

  /** True if the key that signed the token is still accepted. Rejects if that is unknown for a new ticket. */
  async #isSigned({ source, generation }: TokenPermissions): Promise<boolean> {
    try {
      const keys = await this.#keys.keysFor({
        alg: source.alg,
        ...(source.kid === undefined ? {} : { kid: source.kid }),
      })
      return keys.some((key) => fingerprintOf(key) === source.key)
    } catch (error) {
      if (generation === 0 && (error instanceof KeysUnavailable || error instanceof BusError)) throw error
      return false
    }
  }

  #allow(permissions: TokenPermissions, caller: AuthRequest): TokenPermissions {
    permissions.checkRequest(caller)
    return permissions
  }

  #cached(token: string): TokenPermissions | undefined {
    const permissions = this.#permissions.get(digest(token))
    return permissions && permissions.untilMs > performance.now() ? permissions : undefined
  }

  /**
   * Tries all tokens and rejects with the first error.
   * If the keys for one token were unavailable, it rejects with that error instead, because the token may be valid.
   */
  async #readFirstValid(tokens: readonly string[]): Promise<TokenPermissions> {
    let failure: unknown
    for (const token of tokens) {
      try {
        return this.#cached(token) ?? (await this.#read(token, false))
      } catch (error) {
        if (!failure || !(error instanceof BusError && error.code === 'unauthorized')) failure = error
      }
    }
    throw failure
  }

  async #read(token: string, isTicket: boolean): Promise<TokenPermissions> {
    this.#checks++
    try {
      const { jwtLeeway } = this.options
      const generation = this.#generation
      const permissions = isTicket ? await this.#tickets.read(token, jwtLeeway) : await this.#readToken(token)
      if (!isTicket) {
        this.#refuseRevoked(permissions)
        permissions.generation = generation
      }
      // The keys may have changed during the check, or since the ticket was issued.
      await this.confirm(permissions)
      // Tickets are not cached: they expire sooner than their token.
      if (!isTicket && this.#isCurrent(permissions)) this.#permissions.set(digest(token), permissions)
      return permissions
    } catch (error) {
      if (error instanceof BusError) throw error
      if (!(error instanceof KeysUnavailable)) throw invalidToken(messageFor(error))
      this.#failures++
      this.#reportUnavailable(error.message)
      throw new BusError('auth_unavailable', 'the keys that sign tokens are unavailable')
    }
  }

  async #readToken(token: string): Promise<TokenPermissions> {
    const { algorithms } = this.#keys
    const header = decodeProtectedHeader(token)
    if (!algorithms.includes(header.alg ?? '')) throw new errors.JOSEAlgNotAllowed()
    const keys = await this.#keys.keysFor({ ...header, alg: header.alg ?? '' })
    this.#reportAvailable()
    const { claims, key } = await this.#verify(token, keys)
    const { exp = 0, iat } = claims
    // Such a token would share quotas, idempotency keys and its name in the log with an API key.
    if (/^api-key(:|$)/.test(idOf(claims, 'sub') ?? '')) throw invalidToken('this sub is reserved for API keys')
    const jti = idOf(claims, 'jti')
    const source = { alg: header.alg ?? '', kid: header.kid, key: fingerprintOf(key), jti, iat }
    return new TokenPermissions(claims, { expires: exp, untilMs: clockMs(exp + this.options.jwtLeeway), source })
  }

  /** Tries each key. There are several while one key replaces another. */
  async #verify(token: string, keys: readonly Key[]): Promise<{ readonly claims: JWTPayload; readonly key: Key }> {
    const { jwtIssuer: issuer, jwtAudience: audience, jwtLeeway: clockTolerance } = this.options
    const options: JWTVerifyOptions = {
      algorithms: [...this.#keys.algorithms],
      requiredClaims: ['exp'],
      clockTolerance,
      ...(issuer === '' ? {} : { issuer }),
      ...(audience === '' ? {} : { audience }),
    }
    let failure: unknown = new errors.JWKSNoMatchingKey()
    for (const key of keys) {
      try {
        return { claims: (await jwtVerify(token, key, options)).payload, key }
      } catch (error) {
        failure = error
        if (!(error instanceof errors.JWSSignatureVerificationFailed)) break
      }
    }
    throw failure
  }

  /** Reports an outage once, not for each request. */
  #reportUnavailable(why: string): void {
    if (!this.#isDown) this.report({ event: 'keys_unavailable', detail: { why } })
    this.#isDown = true
  }

  #reportAvailable(): void {
    if (this.#isDown) this.report({ event: 'keys_available' })
    this.#isDown = false
  }
}
