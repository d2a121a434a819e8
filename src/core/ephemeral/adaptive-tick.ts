// Decides how long a node collects ephemeral messages before it delivers them together. Waiting saves writes, so it is
// worth its delay only on a node that is short of CPU time.

export const tickLimits = {
  /** The longest tick. */
  maxMs: 40,
  /** The tick grows from 0 at the affordable rate to `maxMs` at this multiple of that rate. */
  maxRateFactor: 3,
  /** Up to this many messages a second, few would share a write, so even a busy node has no tick. */
  minRate: 160,
  /** The rate is averaged over about this time. */
  rateMs: 100,
  /** A node has time to spare while its load is below this. See the input `load`. */
  targetLoad: 0.7,
  /** While messages arrive, the load is measured over this time, which is longer than a tick or a garbage collection. */
  loadMs: 100,
  /**
   * In these times, the affordable rate falls or rises by the factor by which the load differs from its target. It rises
   * more slowly, because the load stays low until the moment at which a container's CPU limit is reached.
   */
  fallMs: 200,
  riseMs: 1000,
}

/**
 * The tick follows the rate of messages, and so responds to a burst immediately. The load only moves the *affordable
 * rate*, at which the tick begins: down while the node is too busy, and up while it has time to spare. Both rates are
 * in messages a second.
 */
export class AdaptiveTick {
  /** The least time between two deliveries. It is 0 while the node has time to spare. */
  ms = 0
  /** It has no limit until the node has been busy. */
  #affordableRate = Number.POSITIVE_INFINITY
  /** An exponential moving average, as of the last message. */
  #rate = 0
  #countedMs: number
  #adaptedMs: number
  /** The number of messages since `#adaptedMs`. */
  #count = 0
  #wasBusy = false

  constructor(nowMs: number) {
    this.#countedMs = nowMs
    this.#adaptedMs = nowMs
  }

  /** True if it is time for `adapt`. Only a message makes it true, so an idle node measures nothing. */
  get needsLoad(): boolean {
    return this.#countedMs >= this.#adaptedMs + tickLimits.loadMs
  }

  countMessage(nowMs: number): void {
    const { rateMs } = tickLimits
    this.#rate = this.#rate * Math.exp((this.#countedMs - nowMs) / rateMs) + 1000 / rateMs
    this.#countedMs = nowMs
    this.#count++
    this.#update()
  }

  /** Moves the affordable rate by the load and the messages since the previous call. */
  adapt(load: number, nowMs: number): void {
    const { targetLoad, minRate, maxMs, loadMs, fallMs, riseMs } = tickLimits
    const elapsedMs = Math.max(loadMs, nowMs - this.#adaptedMs)
    const rate = (1000 * this.#count) / elapsedMs
    this.#adaptedMs = nowMs
    this.#count = 0

    // One busy measurement starts no tick, because compiling or another process often causes one.
    const isBusy = load > targetLoad
    const staysBusy = isBusy && (this.#wasBusy || this.ms > 0)
    this.#wasBusy = isBusy

    // A long measurement counts no more than a usual one, because it mostly covers a pause between messages.
    const adaptMs = isBusy ? fallMs : riseMs
    const factor = (targetLoad / load) ** (loadMs / adaptMs)

    // The affordable rate stays near what the measurements show. It falls only while that lengthens the tick, and rises
    // only to the rate that would reach the target, if the load were proportional to the rate.
    const needsLongerTick = staysBusy && rate > minRate && this.ms < maxMs
    const affordsMore = !isBusy && rate * targetLoad > this.#affordableRate * load
    if (needsLongerTick) this.#affordableRate = Math.max(minRate, Math.min(rate, this.#affordableRate) * factor)
    if (affordsMore) this.#affordableRate *= factor
    this.#update()
  }

  #update(): void {
    const { maxMs, maxRateFactor } = tickLimits
    const share = (this.#rate / this.#affordableRate - 1) / (maxRateFactor - 1)
    this.ms = Math.floor(maxMs * Math.min(1, Math.max(0, share)))
  }
}
