import { hkdfSync, randomBytes } from 'node:crypto'
import type { Ticket } from '../http/access/authenticator.js'
import { sign, timeOf, Verifier } from './jwt.js'
import { fingerprintOf } from './keys.js'
import { TokenPermissions, type TokenSource } from './permissions.js'

const typ = 'carillon-ticket'

/** A ticket that does not name its token matches no key. */
const unknownSource: TokenSource = { alg: '', key: '' }

/** Converts a time from now in calendar seconds to the monotonic clock. */
export const clockMs = (seconds: number): number => performance.now() + seconds * 1000 - Date.now()

/** Derives a key for tickets, because the secret itself is for peers only. */
const keyFrom = (secret: Uint8Array): Uint8Array => new Uint8Array(hkdfSync('sha256', secret, '', typ, 32))

/** Times are in seconds. */
export interface TicketOptions {
  readonly ticketTimeout: number
  /** The accepted difference between clocks. */
  readonly jwtLeeway: number
}

/**
 * Issues and checks tickets. A ticket replaces a token in a URL, which proxies and browsers log, so it expires after
 * seconds.
 * Nodes with the same secret accept each other's tickets.
 */
export class Tickets {
  #keys: readonly Uint8Array[]
  readonly #verifier: Verifier

  constructor(
    secrets: readonly Uint8Array[],
    private readonly options: TicketOptions,
    fallback: Uint8Array = randomBytes(32),
  ) {
    this.#keys = (secrets.length > 0 ? secrets : [fallback]).map(keyFrom)
    this.#verifier = new Verifier({ typ, leewaySeconds: options.jwtLeeway })
  }

  renew(secrets: readonly Uint8Array[]): void {
    if (secrets.length > 0) this.#keys = secrets.map(keyFrom)
  }

  /** Issues a ticket with the permissions of the token, except administration. */
  issue(permissions: TokenPermissions, nowMs: number): Ticket {
    const { publish, subscribe, databases, readsPatterns, isSender, info, expires, subject, source } = permissions
    const [key] = this.#keys
    if (!key) throw new Error('there is always a key')
    // Rounded up, so that the ticket lasts at least as long as `expires_in` says.
    const now = Math.ceil(nowMs / 1000)
    const rights = { publish: publish.all, subscribe: subscribe.all, databases: databases.all }
    const claims = { ...rights, patterns: readsPatterns, sender: isSender, info, until: expires, source }
    const { ticketTimeout } = this.options
    const exp = Math.floor(Math.min(now + Math.ceil(ticketTimeout), expires))
    // The publish rate limit counts by subject.
    const ticket = sign({ ...claims, sub: subject, exp }, key, { typ })
    return { ticket, expires_in: Math.min(ticketTimeout, Math.max(0, exp - now)) }
  }

  /** True if the secret that signed a ticket is still in use. */
  hasKey(fingerprint: string): boolean {
    return this.#keys.some((key) => fingerprintOf(key) === fingerprint)
  }

  /** Returns the permissions of a ticket. Throws BusError. */
  read(ticket: string): TokenPermissions {
    const { claims, key } = this.#verifier.verify(ticket, this.#keys)
    const expires = timeOf(claims, 'until') ?? 0
    const source = (claims.source ?? unknownSource) as TokenSource
    const untilMs = clockMs(expires + this.options.jwtLeeway)
    return new TokenPermissions(claims, { expires, untilMs, source, ticketKey: fingerprintOf(key) })
  }
}
