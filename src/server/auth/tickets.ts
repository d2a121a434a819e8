// Tickets: short-lived stand-ins for tokens, for clients such as `EventSource` that can only send a URL.
import { hkdfSync, randomBytes } from 'node:crypto'
import type { Ticket } from '../http/access/authenticator.js'
import { readTimeClaim, sign, Verifier } from './jwt.js'
import { computeFingerprint } from './keys.js'
import { TokenPermissions, type TokenSource } from './permissions.js'

const typ = 'carillon-ticket'

/**
 * A placeholder for the details of the original token, used if a ticket does not say which token it stands in for. The
 * placeholder matches no signing key, so the ticket is refused.
 */
const unknownSource: TokenSource = { alg: '', key: '', iat: 0 }

/** Converts a wall-clock time in seconds since 1970 to milliseconds on the monotonic clock. */
export const toMonotonicMs = (seconds: number): number => performance.now() + seconds * 1000 - Date.now()

/**
 * Derives the key for signing tickets (short-lived credentials for URLs) from the cluster's shared secret. A derived
 * key keeps the secret itself reserved for authentication between nodes.
 */
const deriveKey = (secret: Uint8Array): Uint8Array => new Uint8Array(hkdfSync('sha256', secret, '', typ, 32))

/** The options for tickets, which are short-lived stand-ins for tokens in URLs. All times are in seconds. */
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
    this.#keys = (secrets.length > 0 ? secrets : [fallback]).map(deriveKey)
    this.#verifier = new Verifier({ typ, leewaySeconds: options.jwtLeeway })
  }

  applyConfig(secrets: readonly Uint8Array[]): void {
    if (secrets.length > 0) this.#keys = secrets.map(deriveKey)
  }

  /**
   * Issues a ticket: a short-lived credential for URLs, with only the token's permissions to publish and subscribe.
   */
  issue(permissions: TokenPermissions, nowMs: number): Ticket {
    const { publish, subscribe, tenants, readsPatterns, isSender, info, expires, user, source } = permissions
    const [key] = this.#keys
    if (!key) throw new Error('there is always a key')

    // Round the current time up to whole seconds when computing the ticket's expiry, so that the ticket is valid for at
    // least the `expires_in` seconds promised to the client.
    const now = Math.ceil(nowMs / 1000)

    const { ticketTimeout } = this.options
    const exp = Math.floor(Math.min(now + Math.ceil(ticketTimeout), expires))

    const granted = { publish: publish.all, subscribe: subscribe.all, tenants: tenants.all }
    const claims = { ...granted, patterns: readsPatterns, sender: isSender, info, until: expires, source }
    // Copy the token's user into the ticket (the token's short-lived stand-in for URLs), so that both count against one
    // rate limit and quota.
    const ticket = sign({ ...claims, sub: user, exp }, key, { typ })
    return { ticket, expires_in: Math.min(ticketTimeout, Math.max(0, exp - now)) }
  }

  /** True if the node still accepts the secret with which a ticket (a short-lived stand-in for a token) was signed. */
  hasKey(fingerprint: string): boolean {
    return this.#keys.some((key) => computeFingerprint(key) === fingerprint)
  }

  /**
   * Verifies a ticket and returns its permissions. Throws NodeError `unauthorized` if the ticket is invalid or has
   * expired.
   */
  read(ticket: string): TokenPermissions {
    const { claims, key } = this.#verifier.verify(ticket, this.#keys)
    const expires = readTimeClaim(claims, 'until') ?? 0
    const source = (claims.source ?? unknownSource) as TokenSource
    const untilMs = toMonotonicMs(expires + this.options.jwtLeeway)
    return new TokenPermissions(claims, { expires, untilMs, source, ticketKey: computeFingerprint(key) })
  }
}
