import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Bus, Event, Subscription } from '../client/public.js'
import { type AdapterEntry, decode, encode, type Fields, randomId } from './entry.js'

/** A message on the channel: the entries that one server wrote in one moment, or a part of their text. */
interface BatchPart {
  readonly uid: string
  /** The node inside the process of that server, if it has one. */
  readonly node: string | undefined
  /** The number of the first entry among those of its server. */
  readonly first: number
  readonly tag: number
  /** Calendar time in milliseconds. */
  readonly at: number
  readonly index: number
  readonly count: number
  readonly text: string
}

export interface EntryBatch extends Pick<BatchPart, 'uid' | 'node' | 'at'> {
  /** Equal at two servers only if both have read the same batches up to this one. */
  readonly key: string
  /** The JSON of its entries. */
  readonly text: string
}

/** Gets an own entry when it returns from the log, or nothing if it may be lost. */
export type Returned = (entry?: AdapterEntry, offset?: string) => void

interface AdapterLogOptions {
  readonly channel: string
  /** Shortest time between two batches. It limits the messages that the channel must keep. */
  readonly batchMs: number
  /** How long a client may be away and still recover. A new server needs no older entries than its sessions have. */
  readonly awayMs: number
}

export interface LogListener {
  /** Gets every batch ahead of its entries. `isLive` is false for those from before the start. */
  batch(batch: EntryBatch, entries: readonly AdapterEntry[], isLive: boolean): void
  /** Gets the new entries of other servers. */
  entry(entry: AdapterEntry, offset: string): void
  /** The next batch does not follow the previous one. */
  gap(): void
  /** Clients have missed entries: because of a gap, or because own ones could not be published. */
  lost(): void
  error(error: unknown): void
}

export const logLimits = {
  /** Characters in one message. As JSON they take at most 384 KiB. */
  partSize: 2 ** 17,
  /** A server that was silent for this long no longer counts in keys. Running servers write every 5 s. */
  activeMs: 60_000,
  /** The pause after the bus has refused a publish or the subscription. */
  retryMs: 1000,
  /** Clients wait through such a refusal for this long. Then they are told that they have missed events. */
  refusedMs: 30_000,
}

/** Sums of tags below this are exact. */
const tagsMax = 2 ** 48 - 1

/** A refusal may pass, as when a reload of the nodes has lacked a key. One that is about the request itself does not. */
const mayPass = (error: unknown): boolean =>
  Object(error).name === 'RefusedError' && !/^(bad_|too_large)/.test(Object(error).code)

export const decodeEntries = ({ text }: EntryBatch): readonly AdapterEntry[] =>
  (JSON.parse(text) as AdapterEntry[]).map(decode)

export const formatOffset = ({ key }: EntryBatch, index: number): string => `${key}.${index}`

/**
 * The entries of all servers on one channel, in the order of the bus.
 * 1. One batch of this server is on its way at a time. Entries that are written meanwhile form the next one.
 * 2. It begins a few minutes in the past. Entries before its own first batch are history, and have no effect.
 * 3. It outlasts refusals: only closing the log or the bus ends it.
 */
export class Log {
  readonly uid = randomId()
  #subscription: Subscription<unknown> | undefined
  /** Own entries that have not returned, by their number. */
  readonly #pending = new Map<number, Returned>()
  /** The parts so far of the latest batch of each server. */
  readonly #parts = new Map<string, BatchPart[]>()
  /** The last batch of each server. */
  readonly #last = new Map<string, Pick<BatchPart, 'tag' | 'at'>>()
  #unsent: string[] = []
  #written = 0
  #isSending = false
  #isLive = false
  #hasEnded = false

  constructor(
    private readonly bus: Bus & { readonly name?: string },
    private readonly options: AdapterLogOptions,
    private readonly listener: LogListener,
  ) {
    void this.#read()
      .catch(listener.error)
      .finally(() => {
        this.#hasEnded = true
        this.#lose()
      })
  }

  /** Returns the text of the entry. Throws if it cannot be written as JSON. */
  append(nsp: string, fields: Fields, returned: Returned = () => {}): string {
    const text = encode({ uid: this.uid, nsp, ...fields })
    this.#unsent.push(text)
    this.#pending.set(this.#written++, returned)
    if (!this.#isSending) setImmediate(() => void this.#send())
    this.#isSending = true
    return text
  }

  /** Calls back when all own entries so far have returned, or may be lost. */
  afterPending(callback: () => void): void {
    const last = this.#pending.get(this.#written - 1)
    if (!last) callback()
    else
      this.#pending.set(this.#written - 1, (entry, offset) => {
        last(entry, offset)
        callback()
      })
  }

  /** Resolves when all own entries so far have returned, or may be lost. */
  drain(): Promise<void> {
    return new Promise((resolve) => this.afterPending(resolve))
  }

  async close(): Promise<void> {
    this.#hasEnded = true
    await this.#subscription?.close()
  }

  /** Subscribes again after each error, from where the last subscription ended. */
  async #read(): Promise<void> {
    // A session is written once a minute, and the keys of its offsets depend on the minute before that.
    let from = `last:${Math.ceil((this.options.awayMs + 2 * logLimits.activeMs) / 1000)}s`
    let refusedAt = Number.POSITIVE_INFINITY
    while (!this.#hasEnded) {
      const terms = { from, onError: this.listener.error }
      const subscription = this.bus.subscribe<BatchPart>(this.options.channel, (event) => this.#receive(event), terms)
      this.#subscription = subscription
      try {
        await subscription.ready
        refusedAt = Number.POSITIVE_INFINITY
        return await subscription.done
      } catch (error) {
        if (Object(error).name === 'ClosedError') return
        from = subscription.cursor
      }
      refusedAt = Math.min(refusedAt, performance.now())
      if (performance.now() - refusedAt > logLimits.refusedMs) this.#lose()
      await sleep(logLimits.retryMs)
    }
  }

  async #send(): Promise<void> {
    while (this.#unsent.length > 0) {
      const first = this.#written - this.#unsent.length
      const text = `[${this.#unsent}]`
      this.#unsent = []
      const pause = this.options.batchMs > 0 && sleep(this.options.batchMs)
      if (!(await this.#publishPatiently(first, text))) this.#lose()
      await pause
    }
    this.#isSending = false
  }

  /** Returns false if the batch may be lost. A refused batch was not stored whole, so it is safe to repeat. */
  async #publishPatiently(first: number, text: string): Promise<boolean> {
    const endMs = performance.now() + logLimits.refusedMs
    while (!this.#hasEnded) {
      try {
        await this.#publish(first, text)
        return true
      } catch (error) {
        this.listener.error(error)
        if (!mayPass(error) || performance.now() > endMs) break
      }
      await sleep(logLimits.retryMs)
    }
    return false
  }

  #publish(first: number, text: string): Promise<unknown> {
    const { partSize } = logLimits
    const count = Math.ceil(text.length / partSize)
    const head = { uid: this.uid, node: this.bus.name, first, tag: randomInt(tagsMax), at: Date.now(), count }
    const publish = (_: unknown, index: number): Promise<unknown> =>
      this.bus.publish(this.options.channel, {
        ...head,
        index,
        text: text.slice(index * partSize, (index + 1) * partSize),
      })
    return Promise.all(Array.from({ length: count }, publish))
  }

  #lose(): void {
    const pending = [...this.#pending.values()]
    this.#pending.clear()
    this.listener.lost()
    for (const returned of pending) returned()
  }

  #receive({ message: part }: Event<BatchPart>): void {
    if (!part) {
      this.#parts.clear()
      this.listener.gap()
      // At the start, a gap only says that old messages are gone.
      if (this.#isLive) this.#lose()
      return
    }
    const { uid, node, at, first } = part
    const text = this.#encode(part)
    if (text === undefined) return
    const batch = { uid, node, at, key: this.#keyOf(part), text }
    const entries = decodeEntries(batch)
    // The first own batches may have been in that gap.
    if (uid === this.uid && !this.#isLive && first > 0) this.#lose()
    this.#isLive ||= uid === this.uid
    this.listener.batch(batch, entries, this.#isLive)
    if (this.#isLive) for (const [i, entry] of entries.entries()) this.#pass(entry, formatOffset(batch, i), first + i)
  }

  /** Listeners of the program run here. One that throws must not keep the next entries from others. */
  #pass(entry: AdapterEntry, offset: string, number: number): void {
    const returned = entry.uid === this.uid ? this.#pending.get(number) : undefined
    if (returned) this.#pending.delete(number)
    try {
      if (returned) returned(entry, offset)
      else this.listener.entry(entry, offset)
    } catch (error) {
      this.listener.error(error)
    }
  }

  /** Returns the text of a batch when all its parts have come. */
  #encode(part: BatchPart): string | undefined {
    const before = this.#parts.get(part.uid) ?? []
    const parts = before[0]?.tag === part.tag ? [...before, part] : [part]
    const isLast = part.index === part.count - 1
    if (isLast) this.#parts.delete(part.uid)
    else this.#parts.set(part.uid, parts)
    return isLast && parts.length === part.count ? parts.map(({ text }) => text).join('') : undefined
  }

  /**
   * After a network split, servers have read the same batch after different ones. A client must then not go on from
   * its offset at another server. So the key adds up the random tags of the last batch of each server.
   */
  #keyOf({ uid, tag, at }: BatchPart): string {
    let sum = tag
    this.#last.set(uid, { tag, at })
    for (const [other, last] of this.#last) {
      if (last.at >= at - logLimits.activeMs) sum = (sum + last.tag) % tagsMax
      else if (last.at < at - 2 * logLimits.activeMs) this.#forget(other)
    }
    return sum.toString(36)
  }

  #forget(uid: string): void {
    this.#last.delete(uid)
    this.#parts.delete(uid)
  }
}
