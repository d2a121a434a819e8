import type { AuthRequest, Identity, Right } from '../http/access/authenticator.js'
import { insufficient, invalidToken, refusing } from './bearer.js'
import type { TokenClaims } from './secrets.js'

/**
 * True if the text matches the pattern, in which each `*` stands for any characters, or none.
 * Only the last star is retried, so the time is at most the product of both lengths.
 */
export const isLike = (pattern: string, text: string): boolean => {
  let [p, at, star, resume] = [0, 0, -1, 0]
  while (at < text.length) {
    if (pattern[p] === '*') {
      star = p++
      resume = at
    } else if (pattern[p] === text[at]) {
      p++
      at++
    } else if (star >= 0) {
      p = star + 1
      at = ++resume
    } else return false
  }
  while (pattern[p] === '*') p++
  return p === pattern.length
}

/** A shorter list is searched item by item, because a set would take more memory than the rest of a token. */
const shortListMax = 8

/** A list of patterns. */
export class Patterns {
  readonly #exact: ReadonlySet<string> | undefined
  readonly #others: readonly string[]

  constructor(readonly all: readonly string[]) {
    const isShort = all.length <= shortListMax
    this.#exact = isShort ? undefined : new Set(all.filter((pattern) => !pattern.includes('*')))
    this.#others = isShort ? all : all.filter((pattern) => pattern.includes('*'))
  }

  get isEmpty(): boolean {
    return this.all.length === 0
  }

  allow(text: string): boolean {
    if (this.#exact?.has(text) || this.#others.includes(text)) return true
    return this.#others.some((pattern) => pattern === '*' || isLike(pattern, text))
  }
}

const nothing = new Patterns([])
const everything = new Patterns(['*'])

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

const quoted = (channel: string): string => JSON.stringify(channel)

/** What one token or API key permits. */
export class Permissions implements Identity {
  readonly publish: Patterns
  readonly subscribe: Patterns
  readonly databases: Patterns
  readonly isAdmin: boolean
  readonly subject: string | undefined

  /** Throws BusError for invalid claims. */
  constructor(claims: Claims) {
    this.publish = patternsOf(claims, 'publish') ?? nothing
    this.subscribe = patternsOf(claims, 'subscribe') ?? nothing
    this.databases = patternsOf(claims, 'databases') ?? everything
    this.isAdmin = claims.admin === true
    this.subject = idOf(claims, 'sub')
  }

  /** Throws BusError if the client has this right for no channel of the database. */
  checkRequest({ right, database }: AuthRequest): void {
    if (!this.#has(right)) {
      const action = right === 'publish' ? 'publish' : 'subscribe'
      throw refusing(this, insufficient(`the token has no right to ${action}`))
    }
    if (right !== 'admin' && !this.databases.allow(database))
      throw refusing(this, insufficient('the token is for other databases'))
  }

  /** Every token gets a ticket and the addresses of the nodes. */
  #has(right: Right): boolean {
    if (right === 'connect') return !this.subscribe.isEmpty || !this.publish.isEmpty
    return right === 'ticket' || right === 'admin' || !this[right].isEmpty
  }

  reads(channels: readonly string[]): readonly string[] {
    for (const channel of channels) {
      if (!this.subscribe.allow(channel))
        throw insufficient(`the token has no right to subscribe to ${quoted(channel)}`)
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
