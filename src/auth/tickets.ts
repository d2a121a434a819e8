import { hkdfSync, randomBytes } from 'node:crypto'
import { jwtVerify, SignJWT } from 'jose'
import type { Ticket } from '../http/access/authenticator.js'
import { fingerprintOf } from './keys.js'
import { TokenPermissions, type TokenSource } from './permissions.js'

const typ = 'carillon-ticket'
const algorithm = 'HS256'

/** A ticket that does not name its token matches no key. */
const unknownSource: TokenSource = { alg: '', key: '' }

/** Converts a time from now in calendar seconds to the monotonic clock. */
export const clockMs = (seconds: number): number => performance.now() + seconds * 1000 - Date.now()

/** Derives a key for tickets, because the secret itself is for peers only. */
const keyFrom = (secret: Uint8Array): Uint8Array => new Uint8Array(hkdfSync('sha256', secret, '', typ, 32))

/**
 * Issues and checks tickets. A ticket replaces a token in a URL, which proxies and browsers log, so it expires after
 * seconds.
 * Nodes with the same secret accept each other's tickets.
 */
export class Tickets {
  #keys: readonly Uint8Array[]

  constructor(
    secrets: readonly Uint8Array[],
    private readonly seconds: number,
    fallback: Uint8Array = randomBytes(32),
  ) {
    this.#keys = (secrets.length > 0 ? secrets : [fallback]).map(keyFrom)
  }

  renew(secrets: readonly Uint8Array[]): void {
    if (secrets.length > 0) this.#keys = secrets.map(keyFrom)
  }

  /** Issues a ticket with the permissions of the token, except administration. */
  async issue(permissions: TokenPermissions, nowMs: number): Promise<Ticket> {
    const { publish, subscribe, databases, expires, subject, source } = permissions
    const [key] = this.#keys
    if (!key) throw new Error('there is always a key')
    // Rounded up, so that the ticket lasts at least as long as `expires_in` says.
    const now = Math.ceil(nowMs / 1000)
    const rights = { publish: publish.all, subscribe: subscribe.all, databases: databases.all }
    const claims = { ...rights, until: expires, source }
    // The publish rate limit counts by subject.
    const ticket = await new SignJWT(subject === undefined ? claims : { ...claims, sub: subject })
      .setProtectedHeader({ alg: algorithm, typ })
      .setExpirationTime(Math.min(now + this.seconds, expires))
      .sign(key)
    return { ticket, expires_in: Math.min(this.seconds, Math.max(0, expires - now)) }
  }

  /** True if the secret that signed a ticket is still in use. */
  hasKey(fingerprint: string): boolean {
    return this.#keys.some((key) => fingerprintOf(key) === fingerprint)
  }

  /**
   * Returns the permissions of a ticket. Rejects with an error of jose.
   * `leewaySeconds` is the accepted difference between the clocks of the nodes.
   */
  async read(ticket: string, leewaySeconds: number): Promise<TokenPermissions> {
    let failure: unknown
    for (const key of this.#keys) {
      try {
        const { payload } = await jwtVerify(ticket, key, {
          algorithms: [algorithm],
          typ,
          requiredClaims: ['exp', 'until'],
          clockTolerance: leewaySeconds,
        })
        const expires = Number(payload.until)
        const source = (payload.source ?? unknownSource) as TokenSource
        const untilMs = clockMs(expires + leewaySeconds)
        return new TokenPermissions(payload, { expires, untilMs, source, ticketKey: fingerprintOf(key) })
      } catch (error) {
        failure = error
      }
    }
    throw failure
  }
}
