// What a user token, an API key or a session permits: the channels to publish and subscribe to, and the tenants.

import { hash } from 'node:crypto'
import { Glob } from '../../core/channels/glob.js'
import { patternName, plainName } from '../../core/channels/names.js'
import type { Revocations } from '../../core/channels/revocations.js'
import { reservedPublisher } from '../../shared/publishers.js'
import { isAmbiguousUser, maxUserBytes } from '../../shared/token-limits.js'
import type { AuthRequest, Identity, Permission } from '../http/access/authenticator.js'
import { isValidName } from '../http/names.js'
import { attachIdentity, insufficientScope, invalidToken } from './bearer.js'
import { refuseRevokedChannel } from './revocation-errors.js'
import type { RevocableClaims } from './revoked-tokens.js'

/** The `generation` of a token that has not been checked yet. An authenticator's generations begin above it. */
export const neverChecked = 0

/**
 * The longest list of channel or tenant names in a token that is searched linearly. Only longer lists get a Set,
 * because a Set takes more memory than the rest of a typical token.
 */
const maxShortList = 8

/** The names and wildcard patterns in one claim of a token, such as `subscribe`. */
export class Patterns {
  readonly #exact: ReadonlySet<string> | undefined
  readonly #globs: readonly Glob[] | undefined

  constructor(readonly all: readonly string[]) {
    const wildcards = all.filter((pattern) => pattern.includes('*'))
    this.#exact = all.length > maxShortList ? new Set(all) : undefined
    this.#globs = wildcards.length > 0 ? wildcards.map((pattern) => new Glob(pattern)) : undefined
  }

  get isEmpty(): boolean {
    return this.all.length === 0
  }

  matches(text: string): boolean {
    const isListed = this.#exact ? this.#exact.has(text) : this.all.includes(text)
    if (isListed) return true
    return this.#globs?.some((glob) => glob.matches(text)) ?? false
  }
}

const nothing = new Patterns([])
const mainOnly = new Patterns(['main'])

/** The claims of a token, or the settings of an API key. */
export interface RawClaims {
  readonly [name: string]: unknown
}

/** Reads a claim that holds one pattern or a list of them. Throws NodeError `unauthorized` if it has any other type. */
const readPatternsClaim = (claims: RawClaims, name: string): Patterns | undefined => {
  const value = claims[name] ?? undefined
  if (value === undefined) return undefined
  if (typeof value === 'string') return new Patterns([value])
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return new Patterns(value)
  throw invalidToken(`the claim ${name} must be a list of patterns`)
}

/**
 * Returns the claim `sub` or `jti` as a string. RFC 7519 asks for a string, but applications also use numeric user ids.
 */
export const readIdClaim = (claims: RawClaims, name: 'sub' | 'jti'): string | undefined => {
  const value = claims[name] ?? undefined
  if (value === undefined || typeof value === 'string') return value
  if (Number.isSafeInteger(value)) return String(value)
  throw invalidToken(`the claim ${name} must be a string or an integer`)
}

/**
 * Throws NodeError if the permissions that an application builds from user ids would overlap. The id `*` matches all
 * others. With permissions such as `response:ann:*`, the channels of the user `ann:b` would also belong to `ann`.
 */
const refuseAmbiguousUser = (user: string, claims: RawClaims): void => {
  if (user.includes('*')) throw invalidToken('the claim sub must not contain *: encode it in user IDs, such as by %2A')
  if (isAmbiguousUser(user, [claims.subscribe, claims.publish].flat()))
    throw invalidToken('the claim sub must not contain : if a permission ends in SUB:*: encode it, such as by %3A')
}

/**
 * Throws NodeError if a revocation could not name a token's `sub`, or if `sub` looks like one of the user names that
 * the node generates for API keys and for tokens without `sub`. Such a user would share quotas and idempotency keys
 * with those clients, and be logged under their name.
 */
export const checkUserSub = (claims: RawClaims): void => {
  const user = readIdClaim(claims, 'sub')
  if (user !== undefined && !isValidName(user, maxUserBytes))
    throw invalidToken(`the claim sub must have 1 to ${maxUserBytes} bytes without control characters`)
  if (user !== undefined) refuseAmbiguousUser(user, claims)
  if (reservedPublisher.test(user ?? ''))
    throw invalidToken('this sub is reserved for API keys and for tokens without sub')
}

const quote = (channel: string): string => JSON.stringify(channel)

/** Returns the `publisher` of a token without `sub`. Tokens that may publish to the same channels get the same name. */
const nameByChannels = (publish: Patterns): string => {
  const digest = hash('sha256', publish.all.toSorted().join('\0'))
  return `no-sub:${digest.slice(0, 16)}`
}

/** How an error message names a missing permission, where that differs from the name of the permission. */
const actions: Partial<Record<Permission, string>> = {
  connect: 'subscribe',
  purge: 'purge: grant it "purge"',
  occupancy: 'see occupancy: grant it "occupancy"',
}

/** What one token or API key permits. */
export class Permissions implements Identity {
  readonly publish: Patterns
  readonly subscribe: Patterns
  readonly tenants: Patterns
  readonly readsPatterns: boolean
  readonly info: unknown
  readonly isServer?: boolean
  readonly isAdmin: boolean
  readonly mayRevoke: boolean
  readonly mayPurge: boolean
  readonly seesOccupancy: boolean
  readonly user: string | undefined
  readonly publisher: string
  readonly isSender: boolean
  /** True for a token that works only as a subscription token. */
  readonly #isGrant: boolean
  readonly principal: string | undefined
  /** The revocations that limit these permissions. `ApiKeyAuthenticator` sets them for every user that it admits. */
  revocations: Revocations | undefined

  /** Reads the permissions from a token's claims. Throws NodeError `unauthorized` if a claim has the wrong type. */
  constructor(claims: RawClaims) {
    this.publish = readPatternsClaim(claims, 'publish') ?? nothing
    this.subscribe = readPatternsClaim(claims, 'subscribe') ?? nothing
    this.tenants = readPatternsClaim(claims, 'tenants') ?? mainOnly
    this.readsPatterns = claims.patterns === true
    this.info = claims.info
    this.isAdmin = claims.admin === true
    this.mayRevoke = this.isAdmin || claims.revoke === true
    this.mayPurge = claims.purge === true
    this.seesOccupancy = claims.occupancy === true
    this.user = readIdClaim(claims, 'sub')
    this.publisher = this.user ?? nameByChannels(this.publish)
    this.isSender = claims.sender === true
    this.#isGrant = claims.grant === true
    if (this.isSender && this.user === undefined) throw invalidToken('the claim sender needs a claim sub')
    // Build the principal from the user and the token's whole list of tenants. If it were built from the tenant of each
    // request, a token for many tenants would get a separate quota in each.
    this.principal = this.user === undefined ? undefined : `${this.tenants.all}\0${this.user}`
  }

  /**
   * Checks that the token is valid for the request's tenant, and has the requested permission on at least one channel.
   * Returns this object if so, and throws NodeError `forbidden` otherwise.
   */
  admit({ permission, tenant, known, isSubscriptionToken }: AuthRequest): this {
    // A connection's claims apply to all its channels. With a grant there, a role in one room would show in others.
    if (this.#isGrant && !isSubscriptionToken && known !== this)
      throw attachIdentity(
        this,
        insufficientScope("this token is a grant: send it in tokens, beside the user's own token"),
      )
    if (!this.#has(permission)) {
      const action = actions[permission] ?? permission
      throw attachIdentity(this, insufficientScope(`the token or API key has no permission to ${action}`))
    }

    // An admin may revoke in every tenant. A revocation in all tenants names the tenant `*`, so any other caller needs
    // the pattern `*` in its claim `tenants` for that.
    const isForAllTenants = permission === 'admin' || (permission === 'revoke' && this.isAdmin)
    if (!isForAllTenants && !this.tenants.matches(tenant)) {
      const message = `the token is not for this tenant: choose another tenant, or add ${quote(tenant)} to its claim "tenants"`
      throw attachIdentity(this, insufficientScope(message))
    }
    return this
  }

  /**
   * True if the token has the given permission on at least one channel. Always true for `ticket`, because every token
   * may request a ticket (a short-lived credential for URLs). Always true for `admin` as well, because every token may
   * read the list of nodes; the other admin routes check `isAdmin` themselves.
   */
  #has(permission: Permission): boolean {
    // A user may bring subscription tokens in the body of the request, and may always leave a room.
    const isAboutChannels = permission === 'connect' || permission === 'subscribe' || permission === 'publish'
    if (isAboutChannels && this.user !== undefined && !this.isServer) return true
    if (permission === 'connect') return !this.subscribe.isEmpty || !this.publish.isEmpty
    if (permission === 'revoke') return this.mayRevoke
    if (permission === 'purge') return this.mayPurge
    if (permission === 'occupancy') return this.seesOccupancy
    return permission === 'ticket' || permission === 'admin' || !this[permission].isEmpty
  }

  /**
   * Throws NodeError unless the client may subscribe to all of these channels and patterns. A requested pattern is
   * checked as if it were a channel name. For example, if the token's `subscribe` claim matches the literal text
   * `news:*`, it also matches every channel that `news:*` stands for.
   */
  authorizeChannels(channels: readonly string[], tenant: string): readonly string[] {
    for (const channel of channels) {
      const name = plainName(channel)
      if (!this.subscribe.matches(name))
        throw insufficientScope(`the token or API key has no permission to subscribe to ${quote(name)}`)
      refuseRevokedChannel(this.revocations, this, tenant, channel)
    }
    return channels
  }

  checkOccupancy(channel: string, tenant: string): void {
    if (!this.subscribe.matches(channel) && !this.publish.matches(channel))
      throw insufficientScope(`occupancy needs the permission to subscribe or publish to ${quote(channel)}`)
    refuseRevokedChannel(this.revocations, this, tenant, channel.includes('*') ? patternName(channel) : channel)
  }

  checkPublish(channel: string, tenant: string): void {
    if (!this.publish.matches(channel))
      throw insufficientScope(`the token or API key has no permission to publish to ${quote(channel)}`)
    refuseRevokedChannel(this.revocations, this, tenant, channel)
  }
}

/**
 * Identifies a token and the key that signed it. A ticket (a short-lived stand-in for the token) includes this, so that
 * revoking the token or its key also invalidates the ticket.
 */
export interface TokenSource extends Omit<RevocableClaims, 'sub'> {
  readonly alg: string
  readonly kid?: string | undefined
  /** The fingerprint of the key that signed the token. */
  readonly key: string
}

export interface TokenOptions {
  /** When the token expires, in seconds since 1970. */
  readonly expires: number
  /** When the token expires, in milliseconds on the monotonic clock, including the tolerance for clock differences. */
  readonly untilMs: number
  readonly source: TokenSource
  /**
   * If the client authenticated with a ticket (a short-lived stand-in for a token), the hash that identifies the secret
   * with which the ticket was signed.
   */
  readonly ticketKey?: string
}

/** What one token permits, and until when. */
export class TokenPermissions extends Permissions {
  readonly isSelfContained = true
  readonly expires: number
  readonly untilMs: number
  readonly source: TokenSource
  readonly issuedMs: number
  readonly ticketKey: string | undefined
  /**
   * The value of the authenticator's `generation` counter when this token was last checked. The counter increases
   * whenever keys or revocations change, so a token with an older value must be checked again.
   */
  generation = neverChecked

  constructor(claims: RawClaims, { expires, untilMs, source, ticketKey }: TokenOptions) {
    super(claims)
    this.expires = expires
    this.untilMs = untilMs
    this.source = source
    this.issuedMs = 1000 * source.iat
    this.ticketKey = ticketKey
  }
}
