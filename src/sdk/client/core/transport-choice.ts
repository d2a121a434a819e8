// Chooses the transport for the client's next connection. The client falls back from WebSocket to SSE to long polling
// until messages get through, and later tries the preferred transport again.
import { CarillonError } from './errors.js'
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

/** After this many connections in a row have opened but stalled, the client falls back. See `recordEnd`. */
export const maxStalls = 3

interface Choice {
  /** The index of the transport in the list of allowed transports. */
  readonly level: number
  /** False if the node must not compress the messages of a WebSocket. */
  readonly allowsCompression: boolean
  /** The most subscriptions in one long poll. If there are more, they take turns. */
  readonly maxPerPoll: number
}

const preferred: Choice = { level: 0, allowsCompression: true, maxPerPoll: Number.POSITIVE_INFINITY }

export class TransportChoice {
  #choice = preferred
  /** The most recent choice that worked. */
  #working = preferred
  /** How many connections in a row have stalled. */
  #stalls = 0
  /** How often stalls have caused a fallback. A transport that stalls seems to work at first, so this is never reset. */
  #stallFallbacks = 0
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
    return transportsByOption[this.network.options.transport][this.#choice.level] ?? 'poll'
  }

  get allowsCompression(): boolean {
    return this.#choice.allowsCompression
  }

  get maxPerPoll(): number {
    return this.#choice.maxPerPoll
  }

  /**
   * Handles a request for `count` subscriptions that may have been too large. The client changes to polls, because
   * several SSE connections would use up the six that a browser allows. The first poll still has all subscriptions,
   * because a firewall may have refused SSE as such. After that, each refusal halves their number.
   */
  split(count: number): void {
    const level = transportsByOption[this.network.options.transport].indexOf('poll')
    const maxPerPoll = this.current === 'poll' ? Math.floor(count / 2) : this.maxPerPoll
    this.#choice = { ...this.#choice, level, maxPerPoll }
  }

  /** Makes the client try all subscriptions together again, because one that was too large has ended. */
  join(): void {
    if (Number.isFinite(this.maxPerPoll)) this.#upgradeMs = this.network.now.ms
  }

  /** Records that the current transport works. If it is a fallback, schedules another try of the preferred one. */
  recordSuccess(): void {
    const doublings = Math.max(this.#upgrades, this.#stallFallbacks - 1)
    const delayMs = Math.min(upgradeDelay.maxMs, upgradeDelay.firstMs * 2 ** doublings)
    this.#attemptsLeft = maxFailedAttempts
    this.#working = this.#choice
    if (this.#choice === preferred) this.#upgrades = 0
    else this.#upgradeMs = Math.min(this.#upgradeMs, this.network.now.ms + delayMs)
  }

  /**
   * Handles a connection that failed to open. If a proxy may be blocking the transport, switches to the next transport
   * and returns true. `hasOpened` is true for a WebSocket whose handshake has succeeded, but on which no frame has come.
   */
  fallBack({ isFromNode, status, code, inDoubt, reason }: Failure, hasOpened: boolean): boolean {
    // Another transport cannot help if the error has a known cause, or if the server was not reached at all.
    const isExplained = isFromNode || status === 401 || code === rateLimitCode
    const mayHaveArrived = inDoubt || status !== undefined
    if (isExplained || !mayHaveArrived) return false
    if (this.current === 'poll') return false

    if (this.#attemptsLeft > 0) {
      this.#attemptsLeft--
      return false
    }
    this.#choice = { ...this.#choice, level: this.#choice.level + 1 }
    // A node that crashes after the handshake looks like a faulty proxy. So the failure is reported only if the client
    // has fallen back before, and was now trying WebSockets again.
    if (hasOpened && this.#upgrades > 0) this.#report('ws', reason, this.current)
    return true
  }

  /**
   * Handles the failure of a connection that had opened. `hasStalled` is true if a subscription has made no progress on
   * it. A proxy or a browser may fail at the same message each time, such as at a compressed one. So after `maxStalls`,
   * the client does without compression, and then tries the next transport.
   *
   * Timeouts take much longer, so a WebSocket is given up as soon as an extended timeout has expired too. Either a proxy
   * swallows its frames, or a frame is too large for a slow link. The other transports notice each part that arrives.
   */
  recordEnd(hasStalled: boolean, { isFromNode, isTimeout, reason }: Failure): void {
    const { current } = this
    if (isFromNode || current === 'poll') return
    this.#stalls = hasStalled ? this.#stalls + 1 : 0
    const isSilent = isTimeout && current === 'ws' && this.network.timeoutMultiplier > 1
    if (this.#stalls < maxStalls && !isSilent) return

    const dropsCompression = current === 'ws' && this.allowsCompression && !isSilent
    const level = this.#choice.level + (dropsCompression ? 0 : 1)
    this.#choice = { ...this.#choice, level, allowsCompression: false }
    this.#stalls = 0
    this.#stallFallbacks++
    // Schedule the return now, because a proxy may let none of the other transports open.
    this.recordSuccess()
    this.#report(current, reason, dropsCompression ? 'without compression' : this.current)
  }

  #report(failed: TransportName, reason: string, next: string): void {
    const message = `messages do not get through on ${failed} (${reason}): trying ${next}`
    this.network.effects.push({ type: 'report', error: new CarillonError('transport_failed', message) })
  }

  /**
   * Returns to the transport that last worked. Called when the connection failures that caused a fallback to another
   * transport turn out to have had a different cause.
   */
  restore(): void {
    this.#choice = this.#working
  }

  /** Switches back to the preferred transport if another try is due, and returns true if it has switched. */
  upgrade(): boolean {
    if (!this.network.isDue(this.#upgradeMs)) return false
    this.#upgrades++
    this.#upgradeMs = Number.POSITIVE_INFINITY
    this.#choice = preferred
    this.#attemptsLeft = 0
    return true
  }
}
