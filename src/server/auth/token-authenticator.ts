// Authentication by user tokens (`--auth jwt`). The HTTP layer calls `admit` for each request, and `confirm` for open
// connections whenever keys or revocations have changed. A token is accepted only while it is signed by a current key,
// has not expired and is not revoked. Verified tokens are cached, because a signature check costs more than a request.
import { hash } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import type { CounterValues } from '../../core/metric-names.js'
import { NodeError } from '../../shared/errors.js'
import type { Report } from '../../shared/report.js'
import type { Authenticator, AuthRequest, Identity, Ticket } from '../http/access/authenticator.js'
import { hasExpired } from '../http/errors.js'
import {
  attachIdentity,
  foreignCookie,
  insufficientScope,
  invalidToken,
  readBearer,
  readCookies,
  readTicket,
  tokenNeeded,
  withOwnCookies,
} from './bearer.js'
import { parseHeader, readTimeClaim, Verifier, wrongAlgorithm } from './jwt.js'
import { computeFingerprint, KeysUnavailable } from './keys.js'
import { checkUserSub, neverChecked, readIdClaim, TokenPermissions } from './permissions.js'
import type { RevokedTokens } from './revoked-tokens.js'
import type { Key, KeySource, Secrets, TokenHeader } from './secrets.js'
import { describeSkew, SignerClock } from './signer-clock.js'
import { type TicketOptions, Tickets, toMonotonicMs } from './tickets.js'

/** The node's options for user tokens. `src/server/config/options.ts` describes each of them. */
export interface JwtOptions extends TicketOptions {
  readonly jwtCookie: string
  readonly jwtIssuer: string
  readonly jwtAudience: string
  readonly maxTokenLifetime: number
}

/** The size of the cache of verified tokens, measured as their total length. It holds about 50,000 typical tokens. */
export const maxCachedTokenBytes = 2 ** 24

/**
 * How many refused tokens are remembered, and for how many milliseconds. Refusing a token costs more than accepting it,
 * and a client whose token has expired may send it many more times.
 */
export const refusedTokens = { max: 1000, ttl: 1000 }

/**
 * Why a token whose time of issue is in the future is refused. Such a token could not be revoked, because a revocation
 * covers only the tokens that were issued before it.
 */
const issuedInFuture =
  "the claim iat is in the future: it must be in seconds, and the issuer's clock may be ahead by at most --jwt-leeway"

/** Why a token without a time of issue is refused. Nobody could tell whether it is older than a revocation. */
const undated = 'the token has no claim iat: add the time of issue, in seconds since 1970'

const unexpectedAudience =
  'the token has a claim aud, so it may be meant for another application: give the nodes that value as --jwt-audience'

/** Why a token with a long lifetime is refused. It would still be valid when its revocation has ended. */
const tooLong = ({ maxTokenLifetime }: JwtOptions): string =>
  `the token is valid for more than ${maxTokenLifetime} seconds: sign shorter tokens, use an API key for a backend, or raise --max-token-lifetime`

/** Accepts requests with a token signed by a known key, and enforces the permissions in the token. */
export class TokenAuthenticator implements Authenticator {
  /** A token carries its own expiry time, so a push connection does not have to be authenticated again at intervals. */
  readonly validMs = Number.POSITIVE_INFINITY
  readonly #tickets: Tickets
  readonly #verifier: Verifier
  readonly #signerClock = new SignerClock()
  /** True if the port on which the node serves clients uses TLS. */
  readonly #isTls: boolean
  #keys: KeySource
  #revoked: RevokedTokens | undefined
  /**
   * A counter that increases whenever signing keys or revocations change. Each token records the value at which it was
   * last checked, and is checked again once the counter has moved on.
   */
  #generation = neverChecked + 1
  #onChange = (): void => {}
  readonly #permissions = new LRUCache<string, TokenPermissions>({ maxSize: maxCachedTokenBytes })
  readonly #refusals = new LRUCache<string, Error>(refusedTokens)
  #checks = 0
  #failures = 0
  #isDown = false

  constructor(
    private readonly options: JwtOptions,
    keys: KeySource,
    { secrets, localSecret, revoked, tls }: Secrets,
    private readonly report: (report: Report) => void,
  ) {
    this.#keys = keys
    this.#revoked = revoked
    this.#isTls = tls !== undefined
    this.#tickets = new Tickets(secrets, options, localSecret)
    const { jwtIssuer: issuer, jwtAudience: audience, jwtLeeway: leewaySeconds } = options
    this.#verifier = new Verifier({ issuer, audience, leewaySeconds })
    this.#watchKeys()
  }

  /**
   * Finds the request's token or ticket, verifies it, and checks that it permits the request. For an open connection,
   * `known` has the token's permissions, which are checked again only if keys or revocations have changed.
   */
  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const { query, known } = caller
    if (known instanceof TokenPermissions) {
      if (known.untilMs <= performance.now()) throw invalidToken(hasExpired)
      if (this.#isCurrent(known)) return known.admit(caller)
      return this.confirm(known).then(() => known.admit(caller))
    }

    // Look for the credentials in a header first, then for a ticket in the URL, and then in cookies.
    const headers = withOwnCookies(caller, this.#isTls)
    const bearer = readBearer(headers)
    const ticket = bearer === undefined ? readTicket(query) : undefined
    const credential = bearer ?? ticket
    const tokens = credential === undefined ? readCookies(headers, this.options.jwtCookie) : [credential]
    const [first] = tokens
    if (first === undefined) throw tokenNeeded(headers === caller.headers ? undefined : foreignCookie)

    if (ticket !== undefined) return this.#readTicket(ticket).then((permissions) => permissions.admit(caller))
    const permissions = tokens.length === 1 ? this.#read(first) : this.#readFirstValid(tokens)
    return permissions instanceof Promise
      ? permissions.then((fetched) => fetched.admit(caller))
      : permissions.admit(caller)
  }

  isUnchanged(identity: Identity): boolean {
    return identity instanceof TokenPermissions && this.#isCurrent(identity) && identity.untilMs > performance.now()
  }

  issueTicket(identity: Identity): Promise<Ticket> {
    if (!(identity instanceof TokenPermissions))
      return Promise.reject(
        insufficientScope('a ticket is issued in exchange for a token, and the request has no token'),
      )
    return Promise.resolve(this.#tickets.issue(identity, Date.now()))
  }

  /** Applies the keys and revocations of a reloaded configuration. */
  applyConfig({ jwt, secrets, revoked }: Secrets): void {
    if (jwt) {
      this.#keys.close?.()
      this.#keys = jwt
      this.#watchKeys()
    }
    this.#revoked = revoked
    this.#tickets.applyConfig(secrets)
    this.#startGeneration()
  }

  watch(changed: () => void): void {
    this.#onChange = changed
  }

  /**
   * Checks a token again if keys or revocations have changed since its last check. Rejects with a NodeError if the
   * token is revoked, or if the key of the token or of its ticket is no longer accepted.
   */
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

  /** True if this time is later than now, even allowing for `--jwt-leeway`. The comparison is in whole seconds. */
  #isInFuture(ms: number): boolean {
    return Math.floor(ms / 1000) > Math.ceil(Date.now() / 1000 + this.options.jwtLeeway)
  }

  get signerAheadMs(): number {
    return this.#signerClock.getAheadMs(performance.now())
  }

  /** Records the date of a correctly signed token, and logs when signers begin to be ahead of this node. */
  #observeSigner(issuedMs: number): void {
    const wasAhead = this.signerAheadMs > 0
    this.#signerClock.observe(issuedMs - Date.now(), performance.now())
    const aheadMs = this.signerAheadMs
    if (aheadMs > 0 && !wasAhead)
      this.report({ event: 'signer_clock_ahead', detail: { reason: describeSkew(aheadMs) } })
  }

  counters(): CounterValues {
    return { auth_checks: this.#checks, auth_failures: this.#failures }
  }

  close(): void {
    this.#keys.close?.()
  }

  /** Has all tokens checked again whenever the key source reports new keys, and logs its failures. */
  #watchKeys(): void {
    const changed = (): void => {
      this.#startGeneration()
      this.#onChange()
    }
    this.#keys.watch?.(changed, (why) => {
      this.#failures++
      this.report({ event: 'keys_not_refreshed', detail: { reason: why } })
    })
  }

  /** Invalidates all cached results, so that each token is checked again. */
  #startGeneration(): void {
    this.#generation++
    this.#permissions.clear()
    this.#refusals.clear()
  }

  #refuseRevoked(permissions: TokenPermissions): void {
    const { source, user } = permissions
    if (this.#revoked?.has({ ...source, sub: user }))
      throw attachIdentity(permissions, invalidToken('the token was revoked'))
  }

  #isCurrent({ generation }: TokenPermissions): boolean {
    return generation === this.#generation
  }

  /**
   * True if the key that signed the token is still accepted. Returns false if the signing keys cannot be fetched, with
   * one exception: the first check of a ticket (a short-lived stand-in for a token) then rejects, so that the client
   * can retry.
   */
  async #isSigned({ source, generation }: TokenPermissions): Promise<boolean> {
    try {
      const keys = await this.#keys.keysFor(source)
      return keys.some((key) => computeFingerprint(key) === source.key)
    } catch (error) {
      const isFirstCheck = generation === neverChecked
      const lacksKeys = error instanceof KeysUnavailable || error instanceof NodeError
      if (isFirstCheck && lacksKeys) throw error
      return false
    }
  }

  /**
   * Tries each of the request's tokens, and returns the permissions of the first valid one. If none is valid, rejects
   * with the first token's error. However, a failure to fetch signing keys is reported in preference, because the token
   * that needed those keys may be valid.
   */
  async #readFirstValid(tokens: readonly string[]): Promise<TokenPermissions> {
    let failure: unknown
    for (const token of tokens) {
      try {
        return await this.#read(token)
      } catch (error) {
        const isInvalidToken = error instanceof NodeError && error.code === 'unauthorized'
        if (!failure || !isInvalidToken) failure = error
      }
    }
    throw failure
  }

  /** Verifies a ticket and returns its permissions. Tickets are not cached, because they expire within seconds. */
  async #readTicket(ticket: string): Promise<TokenPermissions> {
    this.#checks++
    const permissions = this.#tickets.read(ticket)
    // A ticket is a short-lived stand-in for a token, so also check the original token: it may have been revoked since,
    // or its signing key may have been removed.
    await this.confirm(permissions).catch((error) => this.#failWithoutKeys(error))
    return permissions
  }

  /**
   * Returns a token's permissions from the cache, or verifies the token. The result is a promise only if keys must be
   * fetched first.
   */
  #read(token: string): TokenPermissions | Promise<TokenPermissions> {
    const cacheKey = digest(token)
    const cached = this.#permissions.get(cacheKey)
    if (cached && this.isUnchanged(cached)) return cached
    const refusal = this.#refusals.get(cacheKey)
    if (refusal) throw refusal

    this.#checks++
    const header = parseHeader(token)
    if (!this.#keys.algorithms.includes(header.alg)) throw invalidToken(wrongAlgorithm)
    const keys = this.#keys.keysFor(header)
    if (keys instanceof Promise) return this.#readLater(token, header, keys)

    try {
      const permissions = this.#verify(token, header, keys)
      permissions.generation = this.#generation
      this.#permissions.set(cacheKey, permissions, { size: token.length })
      return permissions
    } catch (error) {
      this.#refusals.set(cacheKey, error as Error)
      throw error
    }
  }

  /** Verifies a token once its keys have been fetched. The result is not cached. */
  async #readLater(token: string, header: TokenHeader, fetched: Promise<readonly Key[]>): Promise<TokenPermissions> {
    const generation = this.#generation
    const keys = await fetched.catch((error) => this.#failWithoutKeys(error))
    const permissions = this.#verify(token, header, keys)
    permissions.generation = generation
    // Check the token again, because a reload may have replaced the keys while they were being fetched.
    await this.confirm(permissions)
    return permissions
  }

  /**
   * Checks a token's signature and claims, and returns its permissions. Throws NodeError if it is invalid, issued in
   * the future, or revoked.
   */
  #verify(token: string, { alg, kid }: TokenHeader, keys: readonly Key[]): TokenPermissions {
    this.#reportAvailable()
    const { claims, key } = this.#verifier.verify(token, keys)
    checkUserSub(claims)
    const refuse = (why: string): never => {
      throw Object.assign(invalidToken(why), { user: readIdClaim(claims, 'sub') })
    }

    // Whoever issues public keys also signs tokens for other applications (RFC 7519, section 4.1.3).
    const hasPublicKey = alg !== 'HS256'
    const hasAudience = (claims['aud'] ?? undefined) !== undefined
    if (hasAudience && hasPublicKey && this.options.jwtAudience === '') refuse(unexpectedAudience)

    const iat = readTimeClaim(claims, 'iat') ?? refuse(undated)
    const expires = readTimeClaim(claims, 'exp') ?? 0
    if (expires - iat > this.options.maxTokenLifetime) refuse(tooLong(this.options))
    // A token from the future becomes valid later, so its date counts even if it is refused now.
    this.#observeSigner(1000 * iat)
    if (this.#isInFuture(1000 * iat)) refuse(issuedInFuture)

    const source = { alg, kid, key: computeFingerprint(key), jti: readIdClaim(claims, 'jti'), iat }
    const untilMs = toMonotonicMs(expires + this.options.jwtLeeway)
    // In the token of an identity provider, `admin` usually means an admin of the application, and not of the cluster.
    const granted = hasPublicKey ? { ...claims, admin: false } : claims
    const permissions = new TokenPermissions(granted, { expires, untilMs, source })
    this.#refuseRevoked(permissions)
    return permissions
  }

  /**
   * Turns KeysUnavailable into an error that tells the client to retry, and logs the outage only once. Rethrows any
   * other error.
   */
  #failWithoutKeys(error: unknown): never {
    if (!(error instanceof KeysUnavailable)) throw error
    this.#failures++
    if (!this.#isDown) this.report({ event: 'keys_unavailable', detail: { reason: error.message } })
    this.#isDown = true
    throw new NodeError('auth_unavailable', 'the keys that sign tokens are unavailable')
  }

  #reportAvailable(): void {
    if (this.#isDown) this.report({ event: 'keys_available' })
    this.#isDown = false
  }
}

/**
 * Returns the key of a token in the cache. The key is a hash, so that the duration of a lookup reveals nothing about
 * cached tokens.
 */
const digest = (token: string): string => hash('sha256', token, 'base64')
