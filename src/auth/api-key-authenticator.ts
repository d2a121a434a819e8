import { timingSafeEqual } from 'node:crypto'
import type { Authenticator, AuthRequest, Identity, SecretUse, Ticket } from '../api/authenticator.js'
import type { Secrets } from '../api/secrets.js'
import { ApiKey, digestOf, readApiKey } from './api-keys.js'
import { bearerOf } from './bearer.js'
import { insufficient, invalidToken } from './challenge.js'

/** Accepts trusted backends by their API key. Other requests go to the next authenticator. */
export class ApiKeyAuthenticator implements Authenticator {
  #keys: readonly ApiKey[]
  #changed = (): void => {}

  constructor(
    tokens: readonly string[],
    private readonly next: Authenticator,
  ) {
    this.#keys = tokens.map(readApiKey)
  }

  admit(caller: AuthRequest): Identity | Promise<Identity> {
    const token = bearerOf(caller.headers)
    const key = token === undefined ? undefined : this.#keyOf(token)
    if (!key) return this.next.admit(caller)
    key.checkRequest(caller)
    key.uses++
    return key
  }

  confirm(identity: Identity): void | Promise<void> {
    if (!(identity instanceof ApiKey)) return this.next.confirm?.(identity)
    if (!this.#keys.includes(identity)) throw invalidToken('the API key or its rights have changed')
  }

  watch(changed: () => void): void {
    this.#changed = changed
    this.next.watch?.(changed)
  }

  /** Backends need no ticket. */
  ticketFor(visitor: Identity): Promise<Ticket> {
    const asked = visitor instanceof ApiKey ? undefined : this.next.ticketFor?.(visitor)
    return asked ?? Promise.reject(insufficient('there are tickets for tokens of people only'))
  }

  /** Keeps the keys whose line is unchanged, because clients are connected with them. */
  renew(secrets: Secrets): void {
    const before = this.#keys
    this.#keys = secrets.tokens.map((line) => before.find((key) => key.line === line) ?? readApiKey(line))
    for (const key of this.#keys) key.uses = 0
    this.next.renew?.(secrets)
    this.#changed()
  }

  get validMs(): number {
    return this.next.validMs
  }

  close(): void {
    this.next.close()
  }

  counters(): { readonly [name: string]: number } {
    return this.next.counters()
  }

  secretUses(): readonly SecretUse[] {
    const own = this.#keys.map(({ uses }, i) => ({ secret: 'api_key' as const, line: i + 1, uses }))
    return [...own, ...(this.next.secretUses?.() ?? [])]
  }

  /** Compares digests of all keys in constant time, so that the duration reveals nothing. */
  #keyOf(token: string): ApiKey | undefined {
    const given = digestOf(token)
    const [key] = this.#keys.filter(({ digest }) => timingSafeEqual(digest, given))
    return key
  }
}
