import { setImmediate, setTimeout } from 'node:timers/promises'
import type { HttpOptions } from '../api/limits.js'
import type { Bus } from '../core/bus.js'
import { BusError } from '../core/errors.js'
import type { ChannelQuery, ListedChannel } from '../core/protocol.js'
import { refuse } from '../json/fields.js'

/** Channels that are scanned without a pause, and the maximum time for it. Other requests are handled in between. */
const stepCount = 256
const stepMs = 1
/** How long a list stays valid. */
const freshMs = 1000
/** After a scan, the next one waits this many times its duration. So scans take at most a twentieth of the time. */
const restFactor = 19
/** Maximum number of different lists that wait for a scan. Requests for the same list share one. */
const waitingMax = 16

/** The response to `/channels`. */
export interface ChannelList {
  /** Number of all channels, and of those that match. */
  readonly total: number
  readonly matched: number
  readonly channels: readonly ListedChannel[]
}

const countOf = (text: string | null, max: number): number => {
  const count = Number(text ?? max)
  if (Number.isSafeInteger(count) && count >= 1) return Math.min(count, max)
  return refuse('top must be a whole number, 1 or more')
}

/** Reads the query of `/channels?top=20&by=rate&match=orders`. Throws BusError. */
export const parseChannelQuery = (query: string, { channelsListed, channelBytes }: HttpOptions): ChannelQuery => {
  const asked = new URLSearchParams(query)
  const by = asked.get('by') ?? 'depth'
  if (by !== 'depth' && by !== 'rate') return refuse('by must be depth or rate')
  const match = asked.get('match') ?? ''
  if (Buffer.byteLength(match) > channelBytes) return refuse(`match is longer than ${channelBytes} bytes`)
  return { count: countOf(asked.get('top'), channelsListed), by, match }
}

interface Kept {
  readonly list: ChannelList
  readonly atMs: number
}

/**
 * Creates lists of channels one after the other, so that neither many channels nor many requests slow down the node.
 */
export class ChannelLists {
  readonly #kept = new Map<string, Kept>()
  readonly #making = new Map<string, Promise<ChannelList>>()
  #last: Promise<unknown> = Promise.resolve()
  #restUntilMs = 0

  constructor(private readonly bus: Bus) {}

  /** Returns a list that is at most a second old, or older if the next scan must wait. Rejects with an BusError. */
  list(query: ChannelQuery): Promise<ChannelList> {
    const key = JSON.stringify([query.count, query.by, query.match])
    const nowMs = performance.now()
    const kept = this.#kept.get(key)
    if (kept && nowMs < Math.max(kept.atMs + freshMs, this.#restUntilMs)) return Promise.resolve(kept.list)
    const making = this.#making.get(key)
    if (making) return making
    if (this.#making.size >= waitingMax)
      return Promise.reject(new BusError('overloaded', 'too many lists of channels are asked for'))
    const made = this.#make(key, query, this.#last)
    this.#making.set(key, made)
    this.#last = made.catch(() => {})
    return made
  }

  async #make(key: string, query: ChannelQuery, before: Promise<unknown>): Promise<ChannelList> {
    try {
      await before
      const restMs = this.#restUntilMs - performance.now()
      if (restMs > 0) await setTimeout(restMs, undefined, { ref: false })
      const list = await this.#walk(query)
      this.#keep(key, list)
      return list
    } finally {
      this.#making.delete(key)
    }
  }

  async #walk(query: ChannelQuery): Promise<ChannelList> {
    const listChannels = this.bus.listChannels(query)
    let spentMs = 0
    for (let goesOn = true; goesOn; ) {
      const startMs = performance.now()
      do goesOn = listChannels.walk(stepCount)
      while (goesOn && performance.now() - startMs < stepMs)
      spentMs += performance.now() - startMs
      if (goesOn) await setImmediate()
    }
    this.#restUntilMs = performance.now() + spentMs * restFactor
    const { matched, listed } = listChannels
    return { total: this.bus.status().gauges['channels'] ?? 0, matched, channels: listed }
  }

  #keep(key: string, list: ChannelList): void {
    const [oldest] = this.#kept.keys()
    if (this.#kept.size >= waitingMax && oldest !== undefined) this.#kept.delete(oldest)
    this.#kept.delete(key)
    this.#kept.set(key, { list, atMs: performance.now() })
  }
}
