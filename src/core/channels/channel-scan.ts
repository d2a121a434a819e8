import type { ChannelQuery, ListedChannel } from '../protocol.js'
import type { Channel } from './channel.js'
import type { Channels } from './channels.js'

/** Rates are averages over this many milliseconds. */
const rateMs = 10_000
/** Messages that arrive at once do not count as a rate of millions. */
const leastSpanMs = 100

function* allOf(stores: readonly Pick<Channels, 'all'>[]): IterableIterator<Channel> {
  for (const channels of stores) yield* channels.all()
}

interface Place {
  readonly channel: Channel
  readonly value: number
}

/**
 * Finds the channels with the most messages or the highest rate, in small steps, because there may be a million of
 * them. A channel that comes or goes during the scan may be missed. Rates come from the times of the kept messages, so
 * publishes need no counters.
 */
export class ChannelScanner {
  matched = 0
  readonly #match: string
  readonly #left: IterableIterator<Channel>
  readonly #top: Place[] = []

  constructor(
    stores: readonly Pick<Channels, 'all'>[],
    readonly query: ChannelQuery,
    readonly nowMs: number,
    readonly retentionCount: number,
  ) {
    this.#match = query.match.toLowerCase()
    this.#left = allOf(stores)
  }

  /** Scans this many more channels. Returns false when none are left. */
  walk(count: number): boolean {
    for (let i = 0; i < count; i++) {
      const next = this.#left.next()
      if (next.done) return false
      if (next.value.name.toLowerCase().includes(this.#match)) this.#consider(next.value)
    }
    return true
  }

  get listed(): readonly ListedChannel[] {
    return this.#top.map(({ channel }) => this.#describe(channel))
  }

  #consider(channel: Channel): void {
    this.matched++
    const top = this.#top
    const value = this.query.by === 'depth' ? channel.ring.length : this.#rate(channel)
    const isFull = top.length >= this.query.count
    if (isFull && value <= (top.at(-1)?.value ?? 0)) return
    if (isFull) top.pop()
    const at = top.findIndex((other) => other.value < value)
    top.splice(at < 0 ? top.length : at, 0, { channel, value })
  }

  #describe(channel: Channel): ListedChannel {
    const { database, name, ring, subscribers } = channel
    const last = ring.at(ring.length - 1)
    const listed = {
      database,
      channel: name,
      depth: ring.length,
      rate: this.#rate(channel),
      subscribers: subscribers.length,
    }
    if (last === undefined) return listed
    return { ...listed, quietMs: Math.max(0, Math.round(this.nowMs - last.bornMs)) }
  }

  /**
   * Returns messages per second. If all kept messages are younger than the time span, the rate at which they arrived.
   */
  #rate({ ring }: Channel): number {
    const since = this.nowMs - rateMs
    const last = ring.at(ring.length - 1)
    const first = ring.at(0)
    if (last === undefined || first === undefined || last.bornMs < since) return 0
    const isFull = ring.length >= this.retentionCount
    const spanMs = isFull && first.bornMs > since ? this.nowMs - first.bornMs : rateMs
    const rate = (ring.length - ring.search((entry) => entry.bornMs < since)) / (Math.max(leastSpanMs, spanMs) / 1000)
    return Math.round(rate * 10) / 10
  }
}
