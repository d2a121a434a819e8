// Chooses the transport for the client's next connection. The client falls back from WebSocket to SSE to long polling
// until a transport works, and later tries the preferred transport again.
import { type Failure, rateLimitCode } from './failure.js'
import type { Network } from './network.js'
import { type TransportName, transportsByOption } from './options.js'

/**
 * How many failed connection attempts the client tolerates on a transport before it falls back to the next transport.
 * Applies only to a transport that has worked before or that the application chose explicitly.
 */
const maxFailedAttempts = 2

/**
 * How long the client stays on a fallback transport before it tries the preferred transport again. The delay doubles
 * with each try.
 */
export const upgradeDelay = { firstMs: 30_000, maxMs: 600_000 }

export class TransportChoice {
  /** The index of the current transport in the list of allowed transports. Index 0 is the preferred transport. */
  #level = 0
  /** The index of the most recent transport that worked, in the list of allowed transports. */
  #workingLevel = 0
  /** How many more failed attempts are tolerated before the client falls back to the next transport. */
  #attemptsLeft: number
  /** How many times in a row the client has tried to return to the preferred transport. */
  #upgrades = 0
  /** When the client next tries the preferred transport. */
  #upgradeMs = Number.POSITIVE_INFINITY

  constructor(private readonly network: Network) {
    this.#attemptsLeft = network.options.transport === 'auto' ? 0 : maxFailedAttempts
  }

  get current(): TransportName {
    return transportsByOption[this.network.options.transport][this.#level] ?? 'poll'
  }

  /** Records that the current transport works. If it is a fallback, schedules another try of the preferred one. */
  recordSuccess(): void {
    const delayMs = Math.min(upgradeDelay.maxMs, upgradeDelay.firstMs * 2 ** this.#upgrades)
    this.#attemptsLeft = maxFailedAttempts
    this.#workingLevel = this.#level
    if (this.#level === 0) this.#upgrades = 0
    else this.#upgradeMs = Math.min(this.#upgradeMs, this.network.now.ms + delayMs)
  }

  /**
   * Handles a connection that failed to open. If a proxy may be blocking the transport, switches to the next transport
   * and returns true.
   */
  fallBack({ isFromNode, status, code, inDoubt }: Failure): boolean {
    // Another transport cannot help if the error has a known cause, or if the server was not reached at all.
    const isExplained = isFromNode || status === 401 || code === rateLimitCode
    const mayHaveArrived = inDoubt || status !== undefined
    if (isExplained || !mayHaveArrived) return false
    if (this.current === 'poll') return false

    if (this.#attemptsLeft > 0) {
      this.#attemptsLeft--
      return false
    }
    this.#level++
    return true
  }

  /**
   * Returns to the transport that last worked. Called when the connection failures that caused a fallback to another
   * transport turn out to have had a different cause.
   */
  restore(): void {
    this.#level = this.#workingLevel
  }

  /** Switches back to the preferred transport if another try is due, and returns true if it has switched. */
  upgrade(): boolean {
    if (!this.network.isDue(this.#upgradeMs)) return false
    this.#upgrades++
    this.#upgradeMs = Number.POSITIVE_INFINITY
    this.#level = 0
    this.#attemptsLeft = 0
    return true
  }
}
