// Sends this node's records to the nodes that lack them: joining members, returning members, observers and workers.
//
// Each receiver gets one stream of pages, which reads the log from the receiver's position and then follows its end. So
// the sender keeps no backlog, and a view change does not disturb the stream. In place of evicted records, it sends
// floors, which mark how far each channel has evicted, so that the receiver reports the same gaps as the sender. No page
// is ever sent twice: after a loss, the receiver opens a new stream from its own position (`page-receiver.ts`).
import { type Channel, Pattern } from '../channels/channel.js'
import type { MessageStore } from '../delivery/message-store.js'
import { sizeOf } from '../log/block.js'
import { earliestOf, type Now, precedes } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { StampedBlock } from '../log/record.js'
import { type Entry, lastOf, type OriginLog, type Run } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Fetch, Floor, Page, PagePart } from '../peer-messages.js'

/** The bounds of a stream's window, in bytes. The upper one allows 100 MB a second at a round trip of 160 ms. */
export const windowLimits = { least: 2 ** 14, most: 2 ** 24 }
/**
 * The first window of a stream during a view change. The members wait for that stream, so it must not spend round trips
 * on finding its rate.
 */
const syncWindowBytes = 2 ** 20
/**
 * How long pages may wait in the line and at the receiver. Heartbeats wait behind them, and a view change must copy
 * them, so the window keeps this queue short.
 */
export const queueMs = 100
/** The most channels that one page searches for floors, which takes about a millisecond. */
const scanMax = 20_000
/** The most channels with new floors that a stream lists. With more, it searches all channels again instead. */
const raisedMax = 50_000
/** The size that a floor counts in a page, besides its names. */
const floorBytes = 32
/** A stream ends if its receiver has been silent for this many times `suspectTimeoutMs`. */
const silences = 3

export interface SenderContext {
  readonly store: MessageStore
  readonly options: CoreOptions
  readonly now: Now
  send(to: readonly NodeId[], page: Page): void
  /** Returns the sequence number up to which this node may lack records of a log without having floors for them. */
  lostUpTo(origin: OriginLog): number
  /** Called when an observer has been sent everything that is committed, and needs each later commit. */
  caughtUp(observer: NodeId, stream: number): void
}

/** The streams that this node sends, one for each receiver. */
export class PageSender {
  readonly #log: SenderContext
  readonly #streams = new Map<NodeId, OutgoingStream>()
  #pages = 0

  constructor(log: SenderContext) {
    this.#log = log
    log.store.channels.floorListener = this
  }

  /** The time at which `flush` will next have a page to send. */
  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const stream of this.#streams.values()) nextMs = Math.min(nextMs, stream.nextMs)
    return nextMs
  }

  raised(channel: Channel, origin: OriginLog, seq: number): void {
    if (this.#streams.size === 0) return
    for (const stream of this.#streams.values()) stream.raised(channel, origin, seq)
  }

  receive(from: NodeId, fetch: Fetch): void {
    const { now } = this.#log
    const known = this.#streams.get(from)
    if (known && fetch.stream < known.number) return
    if (known?.number === fetch.stream) {
      // Answer a repeated request with an empty page, from which the receiver learns whether earlier pages were lost.
      if (!known.acknowledge(fetch.taken, now.ms) && !known.isOver) this.#send(from, known, 0)
    } else if (fetch.taken === 0) {
      const stream = new OutgoingStream(this.#log, fetch)
      this.#streams.set(from, stream)
      // The first page is empty, so that its round trip measures the distance without any queue.
      this.#send(from, stream, 0)
    } else {
      // This stream has expired here. A page that continues nothing makes the receiver open a new one.
      const start = { stream: fetch.stream, number: fetch.taken + 1, previous: 0 }
      this.#log.send([from], { type: 'page', ...start, remaining: 0, isComplete: false, parts: [] })
    }
    this.flush()
  }

  /** Sends the pages that are due, about one frame's worth for each receiver, so that clients are served in between. */
  flush(): void {
    const { now, options } = this.#log
    for (const [peer, stream] of this.#streams) {
      if (now.ms - stream.heardMs > silences * options.suspectTimeoutMs) this.#streams.delete(peer)
      else if (stream.nextMs <= now.ms) this.#send(peer, stream, Math.min(options.frameBytes, stream.window.bytes / 2))
    }
  }

  #send(peer: NodeId, stream: OutgoingStream, bytesMax: number): void {
    const page = stream.createPage(++this.#pages, bytesMax)
    this.#log.send([peer], page)
    stream.isOver = page.isComplete && stream.purpose === 'follow'
    if (stream.isOver) this.#log.caughtUp(peer, stream.number)
  }

  /** Ends the streams to these nodes, or to all. */
  end(peers: Iterable<NodeId> = this.#streams.keys()): void {
    for (const peer of peers) this.#streams.delete(peer)
  }
}

/** One log while a page is being filled. `next` is its first record that is not in the page yet. */
interface OpenPart {
  readonly origin: OriginLog
  readonly after: number
  readonly end: number
  next: Entry | undefined
  readonly records: StampedBlock[]
  readonly floors: Floor[]
}

/** One receiver's position in the logs and among the floors. */
class OutgoingStream {
  readonly number: number
  readonly purpose: Fetch['purpose']
  readonly window: SendWindow
  heardMs: number
  /** True once an observer has everything. The stream is kept for a while, so that late requests do not reopen it. */
  isOver = false
  readonly #log: SenderContext
  readonly #until: ReadonlyMap<NodeId, number>
  /** How far each log has been sent. `#since` has the same for the last complete page. */
  readonly #sent: Map<NodeId, number>
  #since: ReadonlyMap<NodeId, number>
  /** For each log, the last record that could not be read because of a bug. */
  readonly #failed = new Map<NodeId, number>()
  /** The channels that are still to be searched for floors. Each stream searches them once, after its records. */
  #unsearched: Iterator<Channel> | undefined
  /** The channels that have evicted a record before this stream could send it. */
  readonly #raised = new Set<Channel>()
  #previous = 0
  #isComplete = false
  #sentMs = 0
  /** The Lamport time at which the batches end that this stream has begun. */
  #batchEndTime = 0
  /** The bytes that were sent since a page last ended between batches. */
  #bytesInBatches = 0

  constructor(log: SenderContext, { stream, purpose, have, until }: Fetch) {
    const { orderedLog, channels } = log.store
    this.#log = log
    this.number = stream
    this.purpose = purpose
    this.window = new SendWindow(purpose === 'sync' ? syncWindowBytes : windowLimits.least)
    this.heardMs = log.now.ms
    this.#until = new Map(until)
    this.#sent = new Map(have)
    this.#since = new Map(have)
    if (orderedLog.origins.some((origin) => this.#owesFloor(origin, origin.highestFloor)))
      this.#unsearched = channels.all()
  }

  /** When the next page is due. At the end of the log, new commits are collected for a moment. */
  get nextMs(): number {
    if (this.isOver || !this.window.isOpen) return Number.POSITIVE_INFINITY
    if (!this.#isComplete) return 0
    return this.#remaining > 0 ? this.#sentMs + this.#log.options.observerPauseMs : Number.POSITIVE_INFINITY
  }

  get #remaining(): number {
    const { origins } = this.#log.store.orderedLog
    return origins.reduce((sum, origin) => sum + Math.max(0, this.#endOf(origin) - this.#sentOf(origin)), 0)
  }

  #endOf({ id, committed, received }: OriginLog): number {
    return this.#until.size === 0 ? committed : Math.min(received, this.#until.get(id) ?? 0)
  }

  #sentOf({ id }: OriginLog): number {
    return this.#sent.get(id) ?? 0
  }

  #owesFloor({ id }: OriginLog, seq: number): boolean {
    return seq > (this.#since.get(id) ?? 0) && (this.#until.size === 0 || this.#until.has(id))
  }

  /** Returns false if the receiver has taken no page since its last request. */
  acknowledge(taken: number, nowMs: number): boolean {
    this.heardMs = nowMs
    return this.window.acknowledge(taken, nowMs)
  }

  raised(channel: Channel, origin: OriginLog, seq: number): void {
    if (this.isOver || seq <= this.#sentOf(origin) || !this.#owesFloor(origin, seq)) return
    if (this.#raised.add(channel).size <= raisedMax) return
    this.#raised.clear()
    this.#unsearched = this.#log.store.channels.all()
  }

  /** Returns the next page. It exceeds `bytesMax` by at most one record. */
  createPage(number: number, bytesMax: number): Page {
    const { store, now } = this.#log
    const open = store.orderedLog.origins.flatMap((origin): OpenPart | [] => {
      const after = this.#sentOf(origin)
      const end = Math.max(after, this.#endOf(origin))
      const hasNews = end > (this.#since.get(origin.id) ?? 0)
      return hasNews ? { origin, after, end, next: origin.next(after, end), records: [], floors: [] } : []
    })
    let bytes = this.#addRecords(open, bytesMax)
    const isAtEnd = open.every(({ next }) => !next)
    // Floors follow the records, because a receiver can apply a floor only when it has committed the log up to there.
    if (isAtEnd) bytes += this.#addFloors(open, bytesMax - bytes)
    const isComplete = isAtEnd && !this.#unsearched && this.#raised.size === 0
    const parts = open.map((part) => this.#closePart(part, isComplete))
    const previous = this.#previous
    if (isComplete) this.#since = new Map(this.#sent)
    this.#previous = number
    this.#isComplete = isComplete
    this.#sentMs = now.ms
    this.window.sent(number, bytes, now.ms)
    return { type: 'page', stream: this.number, number, previous, remaining: this.#remaining, isComplete, parts }
  }

  /**
   * Adds records in Lamport order, and returns their size. A page ends between two batches if it can, because only there
   * may the receiver commit what it has.
   */
  #addRecords(open: readonly OpenPart[], bytesMax: number): number {
    let bytes = 0
    while (bytes < bytesMax) {
      const heads = open.map(({ next }) => next)
      const entry = earliestOf(heads)
      const part = open[heads.indexOf(entry)]
      if (!part || !entry) break
      if (bytes > 0 && entry.time > this.#batchEndTime && this.#bytesInBatches + bytes > bytesMax / 2) {
        this.#bytesInBatches = 0
        return bytes
      }
      // The records of a batch have consecutive Lamport times.
      this.#batchEndTime = Math.max(this.#batchEndTime, entry.time + entry.batchRemaining)
      const { origin, end } = part
      const rival = earliestOf(heads.filter((head) => head !== entry))
      const run = entry.runWhile(bytesMax - bytes, (next) => next.seq <= end && (!rival || precedes(next, rival)))
      bytes += this.#addRun(part, run)
      part.next = origin.next(lastOf(run).seq, end)
    }
    this.#bytesInBatches += bytes
    return bytes
  }

  #addRun({ origin, records }: OpenPart, run: Run): number {
    try {
      const copy = run[0].copy(this.#log.now.ms, run)
      records.push(copy)
      return sizeOf(copy)
    } catch (error) {
      // Skip a run that cannot be copied, and report it as lost, so that the receiver's subscribers get a gap event.
      // Retrying would not help: every member would fail on the same record, and the transfer would never finish.
      origin.records.onFailure(error)
      this.#failed.set(origin.id, lastOf(run).seq)
      return 0
    }
  }

  /** Adds the floors that the receiver still lacks, and returns their size. */
  #addFloors(open: readonly OpenPart[], bytesMax: number): number {
    const raised = this.#raised.values()
    let bytes = 0
    for (let searched = 0; searched < scanMax && bytes < bytesMax; searched++) {
      const channel: Channel | undefined = raised.next().value ?? this.#unsearched?.next().value
      if (!channel) {
        this.#unsearched = undefined
        break
      }
      this.#raised.delete(channel)
      if (channel instanceof Pattern) continue
      for (const { origin, end, floors } of open) {
        const seq = Math.min(end, channel.floors.get(origin)?.seq ?? 0)
        if (!this.#owesFloor(origin, seq)) continue
        floors.push({ tenant: channel.tenant, channel: channel.name, seq })
        bytes += channel.tenant.length + channel.name.length + floorBytes
      }
    }
    return bytes
  }

  #closePart({ origin, after, end, next, records, floors }: OpenPart, isComplete: boolean): PagePart {
    const { id } = origin
    // Include the evicted records that come next, because the positions of the records in this page may count them.
    const to = next ? next.seq - 1 : end
    const lost = Math.max(this.#log.lostUpTo(origin), this.#failed.get(id) ?? 0, isComplete ? 0 : origin.highestFloor)
    this.#sent.set(id, to)
    const since = this.#since.get(id) ?? 0
    return { origin: id, since, after, to, time: origin.timeAt(to), lost: Math.min(lost, to), floors, records }
  }
}

/**
 * Limits the bytes of a stream that are not acknowledged yet, like the inflight window of `Progress` in etcd's Raft. The
 * size follows the delay, as in TCP Vegas (Brakmo and Peterson, 1995): it doubles with each round trip until pages begin
 * to queue. So a distant receiver gets a large window, and a narrow line or a slow receiver gets a small one.
 */
class SendWindow {
  /** The unacknowledged pages. `inFlight` is the number of unacknowledged bytes just after the page was sent. */
  readonly #pages: { number: number; bytes: number; inFlight: number; sentMs: number }[] = []
  #inFlight = 0
  #shortestMs = Number.POSITIVE_INFINITY

  constructor(public bytes: number) {}

  get isOpen(): boolean {
    return this.#inFlight < this.bytes
  }

  sent(number: number, bytes: number, sentMs: number): void {
    this.#inFlight += bytes
    this.#pages.push({ number, bytes, inFlight: this.#inFlight, sentMs })
  }

  /** Takes the acknowledgement of all pages up to `number`. Returns false if all of them were acknowledged before. */
  acknowledge(number: number, nowMs: number): boolean {
    const taken = this.#pages.splice(0, this.#pages.findLastIndex((page) => page.number <= number) + 1)
    const last = taken.at(-1)
    if (!last) return false
    for (const { bytes } of taken) this.#inFlight -= bytes
    const roundTripMs = nowMs - last.sentMs
    this.#shortestMs = Math.min(this.#shortestMs, roundTripMs)
    // Do not resize the window by the round trip of an empty page. If it was sent when a large page had almost arrived,
    // the line would seem to have carried all bytes in flight in that short time, and the window would grow too large.
    if (last.bytes === 0) return true
    const gain = Math.min(2, (1.5 * this.#shortestMs + queueMs) / roundTripMs)
    // Without a queue, few bytes in flight only mean that there was little to send, so the window does not shrink.
    const bytes = Math.max(gain * last.inFlight, gain >= 1 ? this.bytes : windowLimits.least)
    this.bytes = Math.min(windowLimits.most, bytes)
    return true
  }
}
