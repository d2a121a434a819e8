import { Glob } from '../core/channels/glob.js'
import { plainName } from '../core/channels/names.js'
import type { AuthRequest, Identity, Right } from '../http/access/authenticator.js'
import { fits } from '../json/fields.js'
import { insufficient, invalidToken, refusing } from './bearer.js'
import type { TokenClaims } from './revoked-tokens.js'

/** A shorter list is searched item by item, because a set would take more memory than the rest of a token. */
const shortListMax = 8

/** A list of patterns. */
export class Patterns {
  readonly #exact: ReadonlySet<string> | undefined
  readonly #globs: readonly Glob[] | undefined

  constructor(readonly all: readonly string[]) {
    const wildcards = all.filter((pattern) => pattern.includes('*'))
    this.#exact = all.length > shortListMax ? new Set(all) : undefined
    this.#globs = wildcards.length > 0 ? wildcards.map((pattern) => new Glob(pattern)) : undefined
  }

  get isEmpty(): boolean {
    return this.all.length === 0
  }

  allow(text: string): boolean {
    if (this.#exact ? this.#exact.has(text) : this.all.includes(text)) return true
    return this.#globs?.some((glob) => glob.matches(text)) ?? false
  }
}

const nothing = new Patterns([])
const mainOnly = new Patterns(['main'])

/** The claims of a token, or the settings of an API key. */
export interface Claims {
  readonly [name: string]: unknown
}

const patternsOf = (claims: Claims, name: string): Patterns | undefined => {
  const value = claims[name]
  if (value === undefined) return undefined
  if (typeof value === 'string') return new Patterns([value])
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return new Patterns(value)
  throw invalidToken(`the claim ${name} must be a list of patterns`)
}

/** Returns a claim as text. RFC 7519 asks for a string, but applications also use the number of a user. */
export const idOf = (claims: Claims, name: 'sub' | 'jti'): string | undefined => {
  const value = claims[name] ?? undefined
  if (value === undefined || typeof value === 'string') return value
  if (Number.isSafeInteger(value)) return String(value)
  throw invalidToken(`the claim ${name} must be a string or a whole number`)
}

/** Throws BusError for a user who would share quotas, idempotency keys and a name in the log with an API key. */
export const checkUserSubject = (claims: Claims): void => {
  if (/^api-key(:|$)/.test(idOf(claims, 'sub') ?? '')) throw invalidToken('this sub is reserved for API keys')
}

const quoted = (channel: string): string => JSON.stringify(channel)

/** Maximum size of a subject that each of its messages carries. */
export const senderBytes = 256

/** What one token or API key permits. */
export class Permissions implements Identity {
  readonly publish: Patterns
  readonly subscribe: Patterns
  readonly databases: Patterns
  readonly readsPatterns: boolean
  readonly info: unknown
  readonly isAdmin: boolean
  readonly subject: string | undefined
  readonly isSender: boolean
  readonly payer: string | undefined

  /** Throws BusError for invalid claims. */
  constructor(claims: Claims) {
    this.publish = patternsOf(claims, 'publish') ?? nothing
    this.subscribe = patternsOf(claims, 'subscribe') ?? nothing
    this.databases = patternsOf(claims, 'databases') ?? mainOnly
    this.readsPatterns = claims.patterns === true
    this.info = claims.info
    this.isAdmin = claims.admin === true
    this.subject = idOf(claims, 'sub')
    this.isSender = claims.sender === true
    if (this.isSender && !fits(this.subject ?? '', senderBytes))
      throw invalidToken(`the claim sender needs a claim sub of 1 to ${senderBytes} bytes without control characters`)
    // The databases of the token count, and not that of a request. Otherwise one token could have many budgets.
    this.payer = this.subject === undefined ? undefined : `${this.databases.all}\0${this.subject}`
  }

  /** Throws BusError if the client has this right for no channel of the database. */
  checkRequest({ right, database }: AuthRequest): void {
    if (!this.#has(right)) {
      const action = right === 'publish' ? 'publish' : 'subscribe'
      throw refusing(this, insufficient(`the token has no right to ${action}`))
    }
    if (right !== 'admin' && !this.databases.allow(database))
      throw refusing(
        this,
        insufficient(`the token is not for this database: add ${quoted(database)} to its claim "databases"`),
      )
  }

  /** Every token gets a ticket and the addresses of the nodes. */
  #has(right: Right): boolean {
    if (right === 'connect') return !this.subscribe.isEmpty || !this.publish.isEmpty
    return right === 'ticket' || right === 'admin' || !this[right].isEmpty
  }

  /** A right covers every channel of a pattern exactly if it matches the text of the pattern. */
  reads(channels: readonly string[]): readonly string[] {
    for (const channel of channels) {
      const name = plainName(channel)
      if (!this.subscribe.allow(name)) throw insufficient(`the token has no right to subscribe to ${quoted(name)}`)
    }
    return channels
  }

  checkPublish(channel: string): void {
    if (!this.publish.allow(channel)) throw insufficient(`the token has no right to publish to ${quoted(channel)}`)
  }
}

/** Names a token and the key that signed it. A ticket carries it, so that the token can be checked again. */
export interface TokenSource extends Omit<TokenClaims, 'sub'> {
  readonly alg: string
  readonly kid?: string | undefined
  /** The fingerprint of the key. */
  readonly key: string
}

export interface TokenOptions {
  /** Expiry of the token, in calendar seconds. */
  readonly expires: number
  /** The same by the monotonic clock. */
  readonly untilMs: number
  readonly source: TokenSource
  /** The fingerprint of the secret that signed the ticket, if the client came with one. */
  readonly ticketKey?: string
}

/** What one token permits, and until when. */
export class TokenPermissions extends Permissions {
  readonly expires: number
  readonly untilMs: number
  readonly source: TokenSource
  readonly ticketKey: string | undefined
  /** The generation of secrets, keys and revocations by which the token was last checked. */
  generation = 0

  constructor(claims: Claims, { expires, untilMs, source, ticketKey }: TokenOptions) {
    super(claims)
    this.expires = expires
    this.untilMs = untilMs
    this.source = source
    this.ticketKey = ticketKey
  }
}
