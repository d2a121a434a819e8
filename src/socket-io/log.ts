// The log that the Socket.IO servers of an application share. Each server packs its entries into batches and publishes
// them on one Carillon channel. It reads the entries of all servers back in the channel's order, and hands them to a
// listener, each with an offset for connection state recovery. The listener is also told whenever entries may have been
// lost.
import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Bus, Event, Subscription } from '../client/public.js'
import { type AdapterEntry, decode, encode, type Fields, randomId } from './entry.js'

/**
 * One message on the channel: a batch of one server's entries, or a part of a batch that is too large for one message.
 */
interface BatchPart {
  readonly uid: string
  /** The name of the Carillon node that is embedded in that server's process, if there is one. */
  readonly node: string | undefined
  /** The sequence number of the batch's first entry. Each server numbers its own entries. */
  readonly first: number
  readonly tag: number
  /** The wall-clock time at which the batch was published, in milliseconds. */
  readonly at: number
  readonly index: number
  readonly count: number
  readonly text: string
}

export interface EntryBatch extends Pick<BatchPart, 'uid' | 'node' | 'at'> {
  /**
   * Identifies the batch's position in the log. Two servers compute the same key for a batch only if they have read the
   * same preceding batches.
   */
  readonly key: string
  /** The entries of the batch, as a JSON array. */
  readonly text: string
}

/**
 * A callback for an entry that this server wrote. It is called with the entry when the entry is read back from the log,
 * or without arguments if the entry may have been lost.
 */
export type Returned = (entry?: AdapterEntry, offset?: string) => void

interface AdapterLogOptions {
  readonly channel: string
  /** The shortest time between two batches. It limits the number of messages that the channel must keep. */
  readonly batchMs: number
  /**
   * How long a client may be disconnected and still recover. This determines how much of the log a server reads at
   * start-up.
   */
  readonly awayMs: number
}

export interface LogListener {
  /**
   * Receives each batch before its entries are passed on. `isLive` is false for batches from before this server
   * started.
   */
  batch(batch: EntryBatch, entries: readonly AdapterEntry[], isLive: boolean): void
  /** Receives each entry that another server has written since this server started. */
  entry(entry: AdapterEntry, offset: string): void
  /** Called when the subscription reports a gap, which means that some batches are missing at this point of the log. */
  gap(): void
  /**
   * Called when clients have missed events: after a gap in the log, or when this server could not publish its own
   * entries.
   */
  lost(): void
  error(error: unknown): void
}

export const logLimits = {
  /**
   * The maximum number of characters of a batch in one message; a larger batch is split. Escaped as JSON, a part takes
   * at most 384 KiB.
   */
  partSize: 2 ** 17,
  /**
   * A server that has written nothing for this long is left out when log positions (batch keys) are computed. Running
   * servers write a heartbeat every 3 s.
   */
  activeMs: 60_000,
  /** How long to wait before retrying after the bus has refused a publish or the subscription. */
  retryMs: 1000,
  /**
   * If Carillon keeps refusing this server's publishes or its subscription for this long, the Socket.IO clients are
   * disconnected and told that they have missed events.
   */
  refusedMs: 30_000,
}

/** The upper bound of a batch's random tag. It is small enough that the sum of two tags is a safe integer. */
const tagsMax = 2 ** 48 - 1

/**
 * Writes this server's entries to one channel, and reads the entries of all servers from it.
 * 1. This server publishes one batch at a time. Entries that are appended meanwhile form the next batch.
 * 2. Reading starts a few minutes in the past. Entries from before this server's first batch are kept for recoveries,
 *    but not sent to clients.
 * 3. A refused publish or subscription is retried. The log stops only when it is closed, or when its Carillon client or
 *    node is closed.
 */
export class Log {
  readonly uid = randomId()
  #subscription: Subscription<unknown> | undefined
  /** The callbacks of this server's entries that have not been read back yet, by sequence number. */
  readonly #pending = new Map<number, Returned>()
  /** For each server, the parts received so far of a batch that was split over several messages. */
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

  /** Queues an entry for the next batch, and returns its JSON. Throws if it cannot be encoded. */
  append(nsp: string, fields: Fields, returned: Returned = () => {}): string {
    const text = encode({ uid: this.uid, nsp, ...fields })
    this.#unsent.push(text)
    this.#pending.set(this.#written++, returned)
    if (!this.#isSending) setImmediate(() => void this.#send())
    this.#isSending = true
    return text
  }

  /** Calls `callback` once all entries that were appended so far have been read back, or given up as lost. */
  afterPending(callback: () => void): void {
    const last = this.#pending.get(this.#written - 1)
    if (!last) callback()
    else
      this.#pending.set(this.#written - 1, (entry, offset) => {
        last(entry, offset)
        callback()
      })
  }

  /** Resolves once all entries that were appended so far have been read back, or given up as lost. */
  drain(): Promise<void> {
    return new Promise((resolve) => this.afterPending(resolve))
  }

  async close(): Promise<void> {
    this.#hasEnded = true
    await this.#subscription?.close()
  }

  /** Reads the channel until the log is closed. After an error it subscribes again from the last cursor. */
  async #read(): Promise<void> {
    // Start reading two minutes before the recovery window. One minute is needed because an idle session is written
    // only once a minute, and the other because a batch's key is computed from the batches of the preceding minute.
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

  /**
   * Publishes a batch, and retries if the publish is refused. Returns false if the batch may be lost. A retry cannot
   * duplicate entries, because readers discard a batch unless all of its parts have arrived.
   */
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
      // Treat the gap as a loss of events, except at start-up. A gap at start-up only means that old history is gone,
      // and no client of this server has missed anything.
      if (this.#isLive) this.#lose()
      return
    }
    const { uid, node, at, first } = part
    const text = this.#assemble(part)
    if (text === undefined) return
    const batch = { uid, node, at, key: this.#computeKey(part), text }
    const entries = decodeEntries(batch)
    // This server receives its own batches back from the channel. If the first one to arrive is not the first that it
    // published, the earlier ones were lost, so report that.
    if (uid === this.uid && !this.#isLive && first > 0) this.#lose()
    this.#isLive ||= uid === this.uid
    this.listener.batch(batch, entries, this.#isLive)
    if (this.#isLive) for (const [i, entry] of entries.entries()) this.#pass(entry, formatOffset(batch, i), first + i)
  }

  /**
   * Passes one entry to its callback (if this server wrote it) or to the listener. Application code runs inside this
   * call, so exceptions are caught to keep later entries flowing.
   */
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

  /** Collects the parts of a batch, and returns its text once all of them have arrived. */
  #assemble(part: BatchPart): string | undefined {
    const before = this.#parts.get(part.uid) ?? []
    const parts = before[0]?.tag === part.tag ? [...before, part] : [part]
    const isLast = part.index === part.count - 1
    if (isLast) this.#parts.delete(part.uid)
    else this.#parts.set(part.uid, parts)
    return isLast && parts.length === part.count ? parts.map(({ text }) => text).join('') : undefined
  }

  /**
   * Computes the key that identifies a batch's position in the log: the sum of the random tags of each server's latest
   * batch. After a network split, two servers may have read different batches before the same batch. They then compute
   * different keys, so an offset from one server is invalid at the other, and a client cannot recover there and
   * silently miss events.
   */
  #computeKey({ uid, tag, at }: BatchPart): string {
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

/**
 * True if this error is a refusal that may be temporary, as when the nodes briefly ran without the application's API
 * key. An invalid or oversized request would only be refused again.
 */
const mayPass = (error: unknown): boolean =>
  Object(error).name === 'RefusedError' && !/^(bad_|too_large)/.test(Object(error).code)

export const decodeEntries = ({ text }: EntryBatch): readonly AdapterEntry[] =>
  (JSON.parse(text) as AdapterEntry[]).map(decode)

export const formatOffset = ({ key }: EntryBatch, index: number): string => `${key}.${index}`
