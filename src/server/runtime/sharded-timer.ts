// Spreads a periodic check of many items evenly over its period, so that it never delays other work for long.

/**
 * The items are divided into `count` shards, which must be a power of two. One tick visits as many shards as hold up to
 * `itemsPerTick` items, and at least one shard. So a node with few items wakes up only once in each period.
 */
export const shardLimits = { count: 64, itemsPerTick: 256 }

export interface ShardedWork {
  /** Returns the number of items in all shards. */
  countItems(): number
  /** Checks the items of the shards with these indexes. */
  check(nowMs: number, shards: readonly number[]): void
}

/** Visits each shard once in every period. Each shard has its time slot, and keeps it after a late tick. */
export class ShardedTimer {
  readonly #slotMs: number
  readonly #startMs = performance.now()
  /** The first slot whose shard has not been visited yet. The slots are numbered from `#startMs` on. */
  #nextSlot = shardLimits.count
  #timer: NodeJS.Timeout

  /** Starts the timer. It does not keep the process alive. */
  constructor(
    periodMs: number,
    private readonly work: ShardedWork,
  ) {
    this.#slotMs = periodMs / shardLimits.count
    this.#timer = setTimeout(this.#tick, periodMs).unref()
  }

  stop(): void {
    clearTimeout(this.#timer)
  }

  readonly #tick = (): void => {
    const { count, itemsPerTick } = shardLimits
    const nowMs = performance.now()
    let slotsPerTick = count
    while (slotsPerTick > 1 && (this.work.countItems() * slotsPerTick) / count > itemsPerTick) slotsPerTick /= 2

    // A late tick also visits the shards whose slots have passed, but none twice.
    const currentSlot = Math.max(this.#nextSlot, Math.floor((nowMs - this.#startMs) / this.#slotMs))
    const endSlot = (Math.floor(currentSlot / slotsPerTick) + 1) * slotsPerTick
    const firstSlot = Math.max(this.#nextSlot, endSlot - count)
    const shards = Array.from({ length: endSlot - firstSlot }, (_, i) => (firstSlot + i) % count)

    this.#nextSlot = endSlot
    this.#timer = setTimeout(this.#tick, Math.ceil(this.#startMs + endSlot * this.#slotMs - nowMs)).unref()
    this.work.check(nowMs, shards)
  }
}
