// The messages that a history read has collected for its delivery. If a retention rule or `last:N` wants only the
// newest messages of a channel, a newer message pushes an older one out.

import { isJoined } from '../../channels/names.js'
import { retainsOnlyNewest } from '../../channels/retention-rules.js'
import type { SavedValue } from '../../jetstream-messages.js'
import type { Owned } from '../../log/record.js'
import type { Entry } from '../../log/record-store.js'
import type { Subscribe } from '../../step.js'
import type { TenantContext } from '../tenant-context.js'
import { toSaved } from '../tenant-log.js'

/** A message that is selected for delivery. Newer messages may still replace it on some or all of its channels. */
export interface Found extends Pick<SavedValue, 'message' | 'offset' | 'storedMs'> {
  channels: readonly string[]
}

export class Findings {
  /**
   * The channels that the read is still looking for. A `last:N` read counts here how many messages of each channel its
   * finished windows had, and removes a channel that has enough.
   */
  readonly wanted: Map<string, number>
  readonly maxBytes: number
  bytes = 0
  readonly all = new Set<Found>()
  /**
   * The newest messages of each channel in the window that is being scanned, oldest first. It covers only channels for
   * which the read returns just the newest messages.
   */
  readonly #newest = new Map<string, Found[]>()

  /** `lastCount` is the N of a `last:N` read, and 0 for a read that returns all messages. */
  constructor(
    private readonly request: Subscribe,
    private readonly tenant: TenantContext,
    private readonly lastCount: number,
  ) {
    this.wanted = new Map(request.channels.map((name) => [name, 0]))
    this.maxBytes = request.bytes ?? tenant.context.options.maxDeliveryBytes
  }

  get size(): number {
    return this.all.size
  }

  /** Returns how many of a channel's newest messages the read should return, or 0 if it should return all messages. */
  #countOf(name: string): number {
    const retention = this.tenant.log.store.channels.rules.of(this.tenant.name, name)
    return retainsOnlyNewest(retention) ? 1 : this.lastCount
  }

  /** Adds a message, which may push older messages out. Returns false if the delivery has no space for the message. */
  add(found: Found): boolean {
    if (!this.#hasSpaceFor(found)) return false
    this.all.add(found)
    this.bytes += bytesOf(found.message)
    for (const name of found.channels) this.#trimToNewest(found, name)
    return true
  }

  /** True if a message fits within the delivery's limits on count and size, or would replace an older message. */
  #hasSpaceFor({ message, channels }: Found): boolean {
    // A `last:N` read must see all candidates before it can cut its delivery. The first message always fits.
    if (this.lastCount > 0 || this.size === 0) return true
    const isFull = this.size >= this.request.limit || this.bytes + bytesOf(message) > this.maxBytes
    const replacesOlder = (name: string): boolean => this.#countOf(name) === this.#newest.get(name)?.length
    return !isFull || channels.some(replacesOlder)
  }

  /** Counts a message that was just added for this channel, and removes the channel's oldest if there are too many. */
  #trimToNewest(found: Found, name: string): void {
    const count = this.#countOf(name)
    if (count === 0) return
    const newest = this.#newest.get(name) ?? []
    this.#newest.set(name, newest)

    const channel = this.tenant.log.store.channels.find(this.tenant.name, name)
    const isReplacedInRing =
      channel && retainsOnlyNewest(channel.retention) && (channel.ring.at(0)?.seq ?? 0) > found.offset
    if (isReplacedInRing) {
      this.#remove(found, name)
      return
    }

    newest.push(found)
    const inLaterWindows = this.wanted.get(name) ?? 0
    if (newest.length + inLaterWindows > count) this.#remove(newest.shift() as Found, name)
  }

  /**
   * Adds last values to the findings, oldest first. Stops soon after the delivery's limits are exceeded: one surplus
   * value is enough to show that the delivery is incomplete.
   */
  addValues(values: readonly Entry[]): void {
    const { reader, context } = this.tenant
    let bytes = 0
    for (const entry of values.slice(0, this.request.limit + 1)) {
      const ageMs = context.results.nowMs - entry.acceptedAtMs
      const { message, offset, storedMs } = toSaved(entry, reader.serverMs - ageMs)
      this.all.add({ message, offset, storedMs, channels: [entry.channel] })
      if (bytes > this.maxBytes) return
      bytes += entry.payloadBytes
    }
  }

  /** Takes one channel from a message, and drops the message if it has no channel left. */
  #remove(found: Found, name: string): void {
    found.channels = found.channels.filter((each) => each !== name)
    if (found.channels.length > 0 || !this.all.has(found)) return
    this.all.delete(found)
    this.bytes -= bytesOf(found.message)
  }

  /**
   * Adds the messages of the window that a `last:N` read has just scanned to each channel's count, and removes the
   * channels that need no earlier window from `wanted`. `isEarliest` says that there is no earlier window.
   */
  endWindow(isEarliest: boolean): void {
    for (const [name, before] of this.wanted) {
      const count = before + (this.#newest.get(name)?.length ?? 0)
      const retention = this.tenant.log.store.channels.rules.of(this.tenant.name, name)
      const isServedFromMemory = retention.kind === 'lastValue'
      const hasEnough = count >= this.lastCount || (retainsOnlyNewest(retention) && this.#newest.has(name))
      if (isEarliest || isServedFromMemory || hasEnough) this.wanted.delete(name)
      else this.wanted.set(name, count)
    }
    this.#newest.clear()
  }

  /** Returns the oldest collected messages, as many as fit into one delivery, and at least one. */
  firstPage(): Found[] {
    const oldestFirst = [...this.all].sort((a, b) => a.offset - b.offset)
    const page: Found[] = []
    let bytes = 0
    for (const found of oldestFirst) {
      bytes += bytesOf(found.message)
      const fits = page.length < this.request.limit && bytes <= this.maxBytes
      if (!fits && page.length > 0) break
      page.push(found)
    }
    return page
  }
}

const bytesOf = ({ channel, head, tail }: Owned): number =>
  head.length + tail.length + (isJoined(channel) ? channel.length : 0)
