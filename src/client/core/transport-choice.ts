// Chooses the transport of the client's next connection: the best one that gets through, with a later return to better
// ones.
import { type Failure, tooFast } from './failure.js'
import type { Network } from './network.js'
import { type TransportName, transportsFor } from './options.js'

/**
 * How many times a transport that has worked, or that the user chose, may fail to open before the client falls back.
 */
const fullTrust = 2

/** How long the client stays on a fallback before it tries the best transport again. The time doubles with each try. */
export const upgradeDelay = { firstMs: 30_000, maxMs: 600_000 }

export class TransportChoice {
  /** The position of the current transport among those that the options allow. The best is 0. */
  #level = 0
  /** The position of the transport that worked last. */
  #workingLevel = 0
  #trust: number
  #upgrades = 0
  #upgradeMs = Number.POSITIVE_INFINITY

  constructor(private readonly network: Network) {
    this.#trust = network.options.transport === 'auto' ? 0 : fullTrust
  }

  get current(): TransportName {
    return transportsFor[this.network.options.transport][this.#level] ?? 'poll'
  }

  worked(): void {
    const delayMs = Math.min(upgradeDelay.maxMs, upgradeDelay.firstMs * 2 ** this.#upgrades)
    this.#trust = fullTrust
    this.#workingLevel = this.#level
    if (this.#level === 0) this.#upgrades = 0
    else this.#upgradeMs = Math.min(this.#upgradeMs, this.network.now.ms + delayMs)
  }

  /**
   * Handles a connection that failed to open. If a proxy may be blocking the transport, changes to the next one and
   * returns true.
   */
  fallBack({ isFromNode, status, code, inDoubt }: Failure): boolean {
    const isExplained = isFromNode || status === 401 || code === tooFast
    const hasArrived = inDoubt || status !== undefined
    if (isExplained || !hasArrived || this.current === 'poll' || this.#trust-- > 0) return false
    this.#level++
    return true
  }

  /**
   * Returns to the transport that worked last, because the failures since then have turned out to have another cause.
   */
  restore(): void {
    this.#level = this.#workingLevel
  }

  /** Changes to the best transport and returns true, if it is time to try that again. */
  upgrade(): boolean {
    if (!this.network.isDue(this.#upgradeMs)) return false
    this.#upgrades++
    this.#upgradeMs = Number.POSITIVE_INFINITY
    this.#level = 0
    this.#trust = 0
    return true
  }
}
