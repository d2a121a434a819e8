// Tickets: short-lived stand-ins for tokens, for clients such as `EventSource` that can only send a URL.
import { hkdfSync, randomBytes } from 'node:crypto'
import type { Ticket } from '../http/access/authenticator.js'
import { readTimeClaim, sign, Verifier } from './jwt.js'
import { computeFingerprint } from './keys.js'
import { TokenPermissions, type TokenSource } from './permissions.js'

const typ = 'carillon-ticket'

/**
 * The fallback for a ticket that does not say which token it was issued for. It matches no signing key, so such a
 * ticket is refused.
 */
const unknownSource: TokenSource = { alg: '', key: '' }

/** Converts a wall-clock time in seconds since 1970 to milliseconds on the monotonic clock. */
export const clockMs = (seconds: number): number => performance.now() + seconds * 1000 - Date.now()

/**
 * Derives the key that signs tickets from the cluster's secret, so that the secret itself is used only between nodes.
 */
const keyFrom = (secret: Uint8Array): Uint8Array => new Uint8Array(hkdfSync('sha256', secret, '', typ, 32))

/** The options for tickets. All times are in seconds. */
export interface TicketOptions {
  readonly ticketTimeout: number
  /** How far the clocks of the token's issuer and this node may differ. */
  readonly jwtLeeway: number
}

/**
 * Issues and verifies tickets. A ticket stands in for a token in a URL. It expires within seconds, because proxies and
 * browsers log URLs. Nodes with the same secret accept each other's tickets.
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

  applyConfig(secrets: readonly Uint8Array[]): void {
    if (secrets.length > 0) this.#keys = secrets.map(keyFrom)
  }

  /** Issues a ticket with the same permissions as the token, except for `admin`. */
  issue(permissions: TokenPermissions, nowMs: number): Ticket {
    const { publish, subscribe, tenants, readsPatterns, isSender, info, expires, user, source } = permissions
    const [key] = this.#keys
    if (!key) throw new Error('there is always a key')
    // Round the current time up, so that the ticket lasts at least as long as `expires_in` says.
    const now = Math.ceil(nowMs / 1000)
    const granted = { publish: publish.all, subscribe: subscribe.all, tenants: tenants.all }
    const claims = { ...granted, patterns: readsPatterns, sender: isSender, info, until: expires, source }
    const { ticketTimeout } = this.options
    const exp = Math.floor(Math.min(now + Math.ceil(ticketTimeout), expires))
    // The ticket keeps the token's user, so that it shares the token's rate limit and quota.
    const ticket = sign({ ...claims, sub: user, exp }, key, { typ })
    return { ticket, expires_in: Math.min(ticketTimeout, Math.max(0, exp - now)) }
  }

  /** True if the secret that signed a ticket is still in use. */
  hasKey(fingerprint: string): boolean {
    return this.#keys.some((key) => computeFingerprint(key) === fingerprint)
  }

  /**
   * Verifies a ticket and returns its permissions. Throws BusError `unauthorized` if the ticket is invalid or has
   * expired.
   */
  read(ticket: string): TokenPermissions {
    const { claims, key } = this.#verifier.verify(ticket, this.#keys)
    const expires = readTimeClaim(claims, 'until') ?? 0
    const source = (claims.source ?? unknownSource) as TokenSource
    const untilMs = clockMs(expires + this.options.jwtLeeway)
    return new TokenPermissions(claims, { expires, untilMs, source, ticketKey: computeFingerprint(key) })
  }
}
