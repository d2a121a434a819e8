// The log that the Socket.IO servers of an application share. Each server packs its entries into batches and publishes
// them on one Carillon channel. It reads the entries of all servers back in the channel's order, and hands them to a
// listener, each with an offset for connection state recovery. The listener is also told whenever entries may have been
// lost.
import { randomInt } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Bus, BusEvent, Subscription } from '../client/public.js'
import { type AdapterEntry, createRandomId, decode, type EntryContent, encode } from './entry.js'

/**
 * One message on the channel: a batch of one server's entries, or a part of a batch that is too large for one message.
 */
interface BatchPart {
  readonly uid: string
  /**
   * The name of the Carillon node that is embedded in the publishing server's process, if that server embeds a node.
   */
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
export type ReadBackCallback = (entry?: AdapterEntry, offset?: string) => void

interface AdapterLogOptions {
  readonly channel: string
  /**
   * The minimum interval between two batches of one server. It limits the number of messages that the channel must
   * retain.
   */
  readonly batchMs: number
  /**
   * How long a client may be disconnected and still recover. This determines how much of the log a server reads at
   * start-up.
   */
  readonly maxDisconnectionMs: number
}

export interface LogListener {
  /**
   * Called with each batch of the log, before its entries are passed one by one to `onEntry`. `isLive` is false for a
   * batch that was published before this server started. Once a live batch has been passed, older batches are no longer
   * passed.
   */
  onBatch(batch: EntryBatch, entries: readonly AdapterEntry[], isLive: boolean): void
  /** Receives every batch in log order, so that the listener can retain it for connection state recovery. */
  retain(batch: EntryBatch, entries: readonly AdapterEntry[]): void
  /**
   * Called when a slow start-up has finished reading the log's history. Until then, live entries were delivered without
   * recovery offsets; from now on they have offsets.
   */
  onCaughtUp(): void
  /** Receives each entry that another server has written since this server started. */
  onEntry(entry: AdapterEntry, offset: string): void
  /** Called when the subscription reports a gap, which means that some batches are missing at this point of the log. */
  onGap(): void
  /**
   * Called when clients have missed events: after a gap in the log, or when this server could not publish its own
   * entries.
   */
  onLoss(): void
  onError(error: unknown): void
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
  /** How long to wait before retrying after Carillon has refused a publish or the subscription. */
  retryMs: 1000,
  /**
   * If Carillon keeps refusing this server's publishes or its subscription for this long, the Socket.IO clients are
   * disconnected and told that they have missed events.
   */
  refusedMs: 30_000,
  /**
   * How long a newly started server waits for the log's history before it opens a second subscription for live entries.
   * By then the other servers have responded to its first heartbeat, so it knows which servers must reply to its first
   * request.
   */
  historyMs: 1000,
}

/**
 * A recovery offset that refers to no log position. A client that reconnects with this offset is told that its session
 * was not recovered.
 */
export const noOffset = ''

/**
 * The upper bound of the random number (tag) that identifies a batch. Tags are added up to compute log positions, so
 * the sum of two tags must be a safe integer.
 */
const maxTags = 2 ** 48 - 1

/**
 * Writes this server's entries to one channel, and reads the entries of all servers from that channel.
 * 1. This server publishes one batch at a time. Entries that are appended meanwhile form the next batch.
 * 2. Reading starts a few minutes in the past. Entries from before this server's first batch are retained for
 *    recoveries, but not sent to clients.
 * 3. If reading that history is slow, a temporary live subscription delivers the live entries meanwhile.
 *    These entries have no offsets, because an offset depends on the preceding batches. If the live subscription may
 *    have missed anything, it is closed, and the main subscription delivers the remaining entries.
 * 4. A refused publish or subscription is retried. The log stops only when it is closed, or when its Carillon client or
 *    node is closed.
 */
export class Log {
  readonly uid = createRandomId()
  #subscription: Subscription<unknown> | undefined
  #liveSubscription: Subscription<unknown> | undefined
  /**
   * The identifiers (tags) of the batches that the temporary live subscription (`#liveSubscription`) has already
   * delivered. The main subscription is still reading history, and must not deliver these batches again.
   */
  readonly #deliveredLive = new Set<number>()
  #resolveCaughtUp = (): void => {}
  readonly #caughtUp = new Promise<boolean>((resolve) => {
    this.#resolveCaughtUp = () => resolve(true)
  })
  /**
   * The callbacks for the entries that this server has written to the shared log and has not yet received back from it,
   * by sequence number.
   */
  readonly #pending = new Map<number, ReadBackCallback>()
  /** For each server, the parts received so far of a batch that was split over several messages. */
  readonly #parts = new Map<string, BatchPart[]>()
  /** The random identifier (tag) and the time of each Socket.IO server's latest batch, by server id. */
  readonly #latestBatches = new Map<string, Pick<BatchPart, 'tag' | 'at'>>()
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
      .catch(listener.onError)
      .finally(() => {
        this.#hasEnded = true
        this.#reportLoss()
      })
  }

  /** Queues an entry for the next batch, and returns its JSON. Throws if it cannot be encoded. */
  append(nsp: string, fields: EntryContent, onReadBack: ReadBackCallback = () => {}): string {
    const text = encode({ uid: this.uid, nsp, ...fields })
    this.#unsent.push(text)
    this.#pending.set(this.#written, onReadBack)
    this.#written++
    if (!this.#isSending) setImmediate(() => void this.#send())
    this.#isSending = true
    return text
  }

  /**
   * Calls `callback` once every entry that this server has appended so far has come back through its subscription to
   * the shared log, or is considered lost.
   */
  afterPending(callback: () => void): void {
    const lastNumber = this.#written - 1
    const lastCallback = this.#pending.get(lastNumber)
    if (!lastCallback) {
      callback()
      return
    }
    this.#pending.set(lastNumber, (entry, offset) => {
      lastCallback(entry, offset)
      callback()
    })
  }

  /**
   * Resolves once every entry that this server has appended so far has come back through its subscription to the shared
   * log, or is considered lost.
   */
  flush(): Promise<void> {
    return new Promise((resolve) => this.afterPending(resolve))
  }

  /** Resolves with true once the listener has received the log's whole history, or with false after the timeout. */
  awaitHistory(timeoutMs: number): Promise<boolean> {
    return Promise.race([this.#caughtUp, sleep(timeoutMs, false, { ref: false })])
  }

  async close(): Promise<void> {
    this.#hasEnded = true
    await Promise.all([this.#subscription?.close(), this.#liveSubscription?.close()])
  }

  /** Reads the channel until the log is closed. After an error, subscribes again from the last cursor. */
  async #read(): Promise<void> {
    // Start reading the log two minutes before the oldest time from which a client may recover. One extra minute is
    // needed because an idle session is written to the log only once a minute. The other is needed because a batch's
    // position key is computed from the batches of the preceding minute.
    const historySeconds = Math.ceil((this.options.maxDisconnectionMs + 2 * logLimits.activeMs) / 1000)
    let from = `last:${historySeconds}s`
    let refusedAt = Number.POSITIVE_INFINITY
    while (!this.#hasEnded) {
      const terms = { from, onError: this.listener.onError }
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
      if (performance.now() - refusedAt > logLimits.refusedMs) this.#reportLoss()
      await sleep(logLimits.retryMs)
    }
  }

  /** Publishes one batch after another, at least `batchMs` apart, until no entry is unsent. */
  async #send(): Promise<void> {
    while (this.#unsent.length > 0) {
      const first = this.#written - this.#unsent.length
      // Send this server's first heartbeat in a batch of its own. The other servers respond to it with their own
      // heartbeats, which then precede this server's first request in the log. That way the server knows who must reply
      // to the request.
      const count = first === 0 ? 1 : this.#unsent.length
      const text = `[${this.#unsent.splice(0, count).join(',')}]`

      const { batchMs } = this.options
      const pause = batchMs > 0 ? sleep(batchMs) : undefined
      const isStored = await this.#publishWithRetries(first, text)
      if (!isStored) this.#reportLoss()
      await pause
    }
    this.#isSending = false
  }

  /**
   * Publishes a batch, and retries if the publish is refused. Returns false if the batch may be lost. A retry cannot
   * duplicate entries, because readers discard a batch unless all of its parts have arrived.
   */
  async #publishWithRetries(first: number, text: string): Promise<boolean> {
    const endMs = performance.now() + logLimits.refusedMs
    while (!this.#hasEnded) {
      try {
        await this.#publish(first, text)
        return true
      } catch (error) {
        this.listener.onError(error)
        if (!isTemporaryRefusal(error) || performance.now() > endMs) break
      }
      await sleep(logLimits.retryMs)
    }
    return false
  }

  /** Publishes a batch as one message, or as several if it is large. `first` is the number of its first entry. */
  #publish(first: number, text: string): Promise<unknown> {
    const { partSize } = logLimits
    const count = Math.ceil(text.length / partSize)
    const head = { uid: this.uid, node: this.bus.name, first, tag: randomInt(maxTags), at: Date.now(), count }
    const publish = async (_: unknown, index: number): Promise<void> => {
      const part = { ...head, index, text: text.slice(index * partSize, (index + 1) * partSize) }
      const { id } = await this.bus.publish(this.options.channel, part)
      if (first === 0) await this.#openLiveSubscription(part, id)
    }
    return Promise.all(Array.from({ length: count }, publish))
  }

  /**
   * Opens a temporary second subscription (`#liveSubscription`) for the live entries, starting after this server's
   * first batch. Does nothing if the main subscription reads that batch back within `historyMs`.
   */
  async #openLiveSubscription(firstPart: BatchPart, from: string): Promise<void> {
    await this.awaitHistory(logLimits.historyMs)
    if (this.#isLive || this.#hasEnded) return
    const parts = new Map<string, BatchPart[]>()
    const receive = ({ message: part }: { readonly message?: BatchPart | undefined }): void => {
      // An event without a message is a gap, so the live subscription may have missed entries.
      if (!part) {
        void this.#liveSubscription?.close()
        return
      }
      const text = assemble(parts, part)
      if (text === undefined) {
        // If a batch is still incomplete after its last part, the live subscription has missed an earlier part.
        const isLastPart = part.index === part.count - 1
        if (isLastPart) void this.#liveSubscription?.close()
        return
      }
      const batch = { ...part, key: '', text }
      this.#deliveredLive.add(part.tag)
      this.#deliverBatch(batch, decodeEntries(batch), part.first)
    }

    this.#liveSubscription = this.bus.subscribe<BatchPart>(this.options.channel, receive, {
      from,
      onError: this.listener.onError,
    })
    receive({ message: firstPart })
  }

  /** Tells the listener that events were lost, and gives up on all entries that have not come back from the log. */
  #reportLoss(): void {
    const pending = [...this.#pending.values()]
    this.#pending.clear()
    void this.#liveSubscription?.close()
    this.listener.onLoss()
    for (const onReadBack of pending) onReadBack()
  }

  /**
   * Handles an event of the main subscription: a gap, or a part of a batch. Each complete batch is retained for
   * recoveries. Its entries are also passed on, unless the batch precedes this server's first batch or the temporary
   * live subscription (`#liveSubscription`) has already passed them.
   */
  #receive({ message: part }: BusEvent<BatchPart>): void {
    if (!part) {
      this.#parts.clear()
      this.listener.onGap()
      // Treat the gap as a loss of events, except at start-up. A gap at start-up only means that old history is gone,
      // and no client of this server has missed anything.
      if (this.#isLive) this.#reportLoss()
      return
    }

    const { uid, node, at, first } = part
    const text = assemble(this.#parts, part)
    if (text === undefined) return
    const batch = { uid, node, at, key: this.#computeKey(part), text }
    const entries = decodeEntries(batch)

    // This server receives its own batches back from the channel. If the first batch to arrive is not the first that
    // the server published, the earlier batches were lost, so report the loss.
    const isFirstOwnBatch = uid === this.uid && !this.#isLive
    if (isFirstOwnBatch) {
      if (first > 0) this.#reportLoss()
      this.#isLive = true
    }

    this.listener.retain(batch, entries)
    if (!this.#isLive) {
      if (!this.#liveSubscription) this.listener.onBatch(batch, entries, false)
      return
    }

    // The main subscription has caught up once no batch is left that only the live subscription has delivered.
    const wasDeliveredLive = this.#deliveredLive.delete(part.tag)
    if (!wasDeliveredLive || this.#deliveredLive.size === 0) this.#catchUp()
    if (!wasDeliveredLive) this.#deliverBatch(batch, entries, first)
  }

  /**
   * Completes this server's start-up once the main subscription has caught up, and closes the temporary live
   * subscription (`#liveSubscription`) if it was opened.
   */
  #catchUp(): void {
    this.#resolveCaughtUp()
    if (!this.#liveSubscription) return
    void this.#liveSubscription.close()
    this.#liveSubscription = undefined
    this.listener.onCaughtUp()
  }

  /**
   * Passes a live batch to the listener, and then each of its entries. `first` is the sequence number of the first
   * entry. A batch from the temporary live subscription (`#liveSubscription`) has no key, so its entries get no
   * offsets.
   */
  #deliverBatch(batch: EntryBatch, entries: readonly AdapterEntry[], first: number): void {
    this.listener.onBatch(batch, entries, true)
    for (const [index, entry] of entries.entries()) {
      const offset = batch.key ? formatOffset(batch, index) : noOffset
      this.#deliverEntry(entry, offset, first + index)
    }
  }

  /**
   * Passes one entry to its callback (if this server wrote it) or to the listener. Application code runs inside this
   * call, so exceptions are caught to keep later entries flowing.
   */
  #deliverEntry(entry: AdapterEntry, offset: string, number: number): void {
    const onReadBack = entry.uid === this.uid ? this.#pending.get(number) : undefined
    if (onReadBack) this.#pending.delete(number)
    try {
      if (onReadBack) onReadBack(entry, offset)
      else this.listener.onEntry(entry, offset)
    } catch (error) {
      this.listener.onError(error)
    }
  }

  /**
   * Computes the key that identifies a batch's position in the shared log, and from which recovery offsets are built.
   * Each batch has a random tag, and the key is the sum of the tags of each server's latest batch. If a network
   * partition made two servers read different batches, their keys differ. A client's offset from one server is then
   * rejected by the other, instead of silently skipping events.
   */
  #computeKey({ uid, tag, at }: BatchPart): string {
    let sum = tag
    this.#latestBatches.set(uid, { tag, at })
    for (const [other, last] of this.#latestBatches) {
      if (last.at >= at - logLimits.activeMs) sum = (sum + last.tag) % maxTags
      else if (last.at < at - 2 * logLimits.activeMs) this.#forget(other)
    }
    return sum.toString(36)
  }

  #forget(uid: string): void {
    this.#latestBatches.delete(uid)
    this.#parts.delete(uid)
  }
}

/**
 * Adds one part of a split batch to `received`. Returns the batch's text once all of its parts have arrived, and
 * otherwise undefined.
 */
const assemble = (received: Map<string, BatchPart[]>, part: BatchPart): string | undefined => {
  const before = received.get(part.uid) ?? []
  const parts = before[0]?.tag === part.tag ? [...before, part] : [part]
  const isLast = part.index === part.count - 1
  if (!isLast) {
    received.set(part.uid, parts)
    return undefined
  }

  received.delete(part.uid)
  if (parts.length !== part.count) return undefined
  return parts.map(({ text }) => text).join('')
}

/**
 * True if Carillon has refused a request for a reason that may be temporary, so that a retry makes sense. For example,
 * the nodes may briefly have run without the application's API key. False for an invalid or oversized request.
 */
const isTemporaryRefusal = (error: unknown): boolean => {
  const { name, code } = Object(error)
  return name === 'RefusedError' && !/^(bad_|too_large)/.test(code)
}

export const decodeEntries = ({ text }: EntryBatch): readonly AdapterEntry[] =>
  (JSON.parse(text) as AdapterEntry[]).map(decode)

export const formatOffset = ({ key }: EntryBatch, index: number): string => `${key}.${index}`
