import type { OrderedLog } from '../log/ordered-log.js'
import type { ChannelMap } from './channel.js'
import { costs, type SharedLimit } from './usage.js'

/** Counting takes some milliseconds while a member is silent, so it is not done for each publish. */
const recountMs = 100

/**
 * Heap for the channels and keys of uncommitted messages. `Usage` counts those only at their commit, and thousands of
 * messages may wait for it.
 */
export class Reservations {
  readonly #byDatabase = new Map<string, number>()
  #bytes = 0
  #countedMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly orderedLog: OrderedLog,
    private readonly channels: ChannelMap,
    private readonly memory: SharedLimit,
  ) {}

  /** Returns false and reserves nothing if the database has no room for these bytes. */
  reserve(database: string, bytes: number, nowMs: number): boolean {
    const { memory, orderedLog } = this
    const isSettled = orderedLog.origins.every(({ received, committed }) => received <= committed)
    if (isSettled || nowMs - this.#countedMs >= recountMs) this.#recount(nowMs)
    const own = this.#byDatabase.get(database) ?? 0
    if (!memory.hasRoom(database, own + bytes) || memory.used + this.#bytes + bytes > memory.max) return false
    this.#add(database, bytes)
    return true
  }

  #recount(nowMs: number): void {
    if (this.#bytes > 0) this.#byDatabase.clear()
    this.#bytes = 0
    this.#countedMs = nowMs
    for (const origin of this.orderedLog.origins)
      for (let seq = Math.max(origin.committed + 1, origin.first); seq <= origin.received; seq++) {
        const entry = origin.at(seq)
        if (!entry) continue
        const { database, channel, extra } = entry
        if (!this.channels.find(database, channel)) this.#add(database, costs.channel)
        if (extra.key !== undefined) this.#add(database, costs.key)
      }
  }

  #add(database: string, bytes: number): void {
    this.#byDatabase.set(database, (this.#byDatabase.get(database) ?? 0) + bytes)
    this.#bytes += bytes
  }
}
