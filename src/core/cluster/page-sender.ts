// Sends this node's records to the nodes that lack them: joining members, returning members, observers and workers.
//
// Each receiver gets one transfer of pages, which reads the log from the receiver's position and then tails the log. So
// the sender keeps no backlog, and a view change does not disturb the transfer. Instead of evicted records, the
// transfer carries floors, so that the receiver reports the same gaps as the sender. No page is ever sent twice: after
// a loss, the receiver opens a new transfer from its own position (`page-receiver.ts`), and that transfer also carries
// the floors that the broken one had yet to deliver.

import { type Channel, Pattern } from '../channels/channel.js'
import type { MessageStore } from '../delivery/message-store.js'
import { sizeOf } from '../log/block.js'
import { earliestOf, precedes } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd, Retirement, StampedBlock } from '../log/record.js'
import { type Entry, lastOf, type OriginLog, type Run } from '../log/record-store.js'
import type { Fetch, Floor, Page, PagePart } from '../peer-messages.js'
import type { LogContext } from '../replicated-log.js'
import type { Tombstones } from './tombstones.js'

/**
 * The minimum and maximum size of a transfer's send window, in bytes. The maximum allows 100 MB per second at a
 * round-trip time of 160 ms.
 */
export const windowLimits = { least: 2 ** 14, most: 2 ** 24 }
/**
 * The initial send window of a transfer during a view change, in bytes. All members wait for that transfer, so it
 * must not spend round trips on growing its window.
 */
const syncWindowBytes = 2 ** 20
/**
 * The target for how long catch-up pages are queued in the network and at the receiver. Heartbeats are delayed behind
 * queued pages, and a view change must wait for those pages, so the send window keeps this queue short.
 */
export const queueMs = 100
/**
 * The maximum number of channels that are checked for evictions while one catch-up page is built. Checking that many
 * takes about a millisecond.
 */
const maxScan = 20_000
/**
 * The maximum number of channels that a transfer remembers as having evicted records that it had yet to send. If
 * more channels do so, the transfer scans all channels for evictions again.
 */
const maxRaised = 50_000
/**
 * The estimated bytes needed to send one channel's highest evicted sequence number to a node that is catching up,
 * excluding the tenant and channel names.
 */
const floorBytes = 32
/** A transfer ends if its receiver has been silent for this many times `suspectTimeoutMs`. */
const silenceTimeouts = 3
/**
 * When a transfer breaks, the next transfer sends the floors that the broken one had not delivered. This is the maximum
 * number of consecutive transfers that do so. Each of them searches all channels again, so without a limit, a catch-up
 * over a bad link would never end. Beyond the limit, the receiver treats all channels as evicted.
 */
export const maxResumes = 5

export interface SenderContext extends Pick<LogContext, 'options' | 'now'> {
  readonly store: MessageStore
  readonly tombstones: Tombstones
  readonly pageHeader: Pick<Page, 'history' | 'committedIn'>
  send(to: readonly NodeId[], page: Page): void
  /**
   * Returns the sequence number up to which this node's copy of the log may lack records whose channels are unknown, so
   * that the loss could affect any channel.
   */
  lostUpTo(origin: OriginLog): number
  /** An observer is added when it has been sent all committed records. From then on it is sent each new commit. */
  readonly followers: { add(observer: NodeId, transfer: number): void }
}

/** The transfers that this node sends, one for each receiver. */
export class PageSender {
  readonly #transfers = new Map<NodeId, OutgoingTransfer>()
  #pages = 0

  constructor(private readonly log: SenderContext) {
    log.store.channels.floorListener = this
  }

  /** The time at which `flush` will next have a page to send. */
  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const transfer of this.#transfers.values()) nextMs = Math.min(nextMs, transfer.nextMs)
    return nextMs
  }

  onFloorRaised(channel: Channel, origin: OriginLog, seq: number): void {
    if (this.#transfers.size === 0) return
    for (const transfer of this.#transfers.values()) transfer.onFloorRaised(channel, origin, seq)
  }

  /**
   * Handles a receiver's `fetch`, which either acknowledges pages of the current transfer or opens a new transfer. A
   * request for an older transfer is ignored.
   */
  receive(from: NodeId, fetch: Fetch): void {
    const { now } = this.log
    const current = this.#transfers.get(from)
    if (current && fetch.transfer < current.number) return

    if (current?.number === fetch.transfer) {
      const hasProgressed = current.acknowledge(fetch.acked, now.ms)
      // Respond to a repeated request with an empty page, from which the receiver learns whether earlier pages were
      // lost.
      if (!hasProgressed && !current.isFinished) this.#send(from, current, 0)
    } else if (fetch.acked === 0) {
      const transfer = new OutgoingTransfer(this.log, fetch, current)
      this.#transfers.set(from, transfer)
      // The first page is empty, so that the receiver can measure the round-trip time without any queueing delay.
      this.#send(from, transfer, 0)
    } else {
      // This node no longer has the requested transfer. Send a page that is out of sequence, which makes the receiver
      // open a new transfer.
      const start = { ...this.log.pageHeader, transfer: fetch.transfer, number: fetch.acked + 1, previous: 0 }
      this.log.send([from], { type: 'page', ...start, remaining: 0, isComplete: false, parts: [], retired: [] })
    }
    this.flush()
  }

  /**
   * Sends the pages that are due. Each receiver gets about one frame of data per call, so that clients are served in
   * between.
   */
  flush(): void {
    const { now, options } = this.log
    for (const [peer, transfer] of this.#transfers) {
      const isAbandoned = now.ms - transfer.lastReceivedMs > silenceTimeouts * options.suspectTimeoutMs
      if (isAbandoned) {
        this.#transfers.delete(peer)
      } else if (transfer.nextMs <= now.ms) {
        const maxBytes = Math.min(options.maxPeerBatchBytes, transfer.window.bytes / 2)
        this.#send(peer, transfer, maxBytes)
      }
    }
  }

  /**
   * Sends the next page of a transfer. If that page completes an observer's catch-up, the observer becomes a follower.
   */
  #send(peer: NodeId, transfer: OutgoingTransfer, maxBytes: number): void {
    this.#pages++
    const page = transfer.createPage(this.#pages, maxBytes)
    this.log.send([peer], page)
    transfer.isFinished = page.isComplete && transfer.purpose === 'follow'
    if (transfer.isFinished) this.log.followers.add(peer, transfer.number)
  }

  /** Ends the transfers of a view change. */
  endSyncs(): void {
    for (const [peer, { purpose }] of this.#transfers) {
      if (purpose === 'sync') this.#transfers.delete(peer)
    }
  }

  /** Ends the transfers to the given nodes, or to all nodes by default. */
  end(peers: Iterable<NodeId> = this.#transfers.keys()): void {
    for (const peer of peers) this.#transfers.delete(peer)
  }
}

/**
 * The part of a page that belongs to one origin's log, while the page is being built. `next` is the first record of
 * that log that is not in the page yet.
 */
interface OpenPart {
  readonly origin: OriginLog
  readonly after: number
  readonly end: number
  next: Entry | undefined
  readonly records: StampedBlock[]
  readonly floors: Floor[]
}

/**
 * The transfer to one receiver. It tracks which records have been sent, and which channels' evictions have been
 * reported.
 */
class OutgoingTransfer {
  readonly number: number
  readonly purpose: Fetch['purpose']
  readonly window: SendWindow
  lastReceivedMs: number
  /**
   * True once the receiving observer has caught up. The transfer's state is kept for a while, so that delayed requests
   * do not reopen the transfer.
   */
  isFinished = false
  readonly #log: SenderContext
  readonly #until: ReadonlyMap<NodeId, number>
  /** For each log, the last sequence number that this transfer has sent. */
  readonly #sent: Map<NodeId, number>
  /** For each log, the value of `#sent` when the receiver was last fully caught up. Floors above it are still owed. */
  #since: ReadonlyMap<NodeId, number>
  /** For each log, the sequence number up to which the receiver has acknowledged both the records and their floors. */
  #confirmed: ReadonlyMap<NodeId, number>
  /** How many transfers in a row have broken before this one without delivering their floors. */
  #resumes = 0
  /** The number of the latest page after which records or floors still remained to be sent. */
  #lastIncomplete = 0
  /** For each log, the sequence number of the last record that could not be read because of a bug. */
  #failed = new Map<NodeId, number>()
  /**
   * The channels that this transfer has yet to check for evictions to report to the receiver. Each transfer checks
   * all channels once, after it has sent the records.
   */
  #unsearched: Iterator<Channel> | undefined
  /** The channels that have evicted a record before this transfer could send it. */
  readonly #raised = new Set<Channel>()
  #previous = 0
  readonly #sentRetirements = new Set<NodeId>()
  #isComplete = false
  #sentMs = 0
  /**
   * The Lamport time at which the latest publish batch ends, among the batches that this transfer has started to
   * send.
   */
  #batchEndTime = 0
  /**
   * The number of bytes that this transfer has sent since one of its frames last ended exactly at the end of a
   * publish batch.
   */
  #bytesInBatches = 0

  /**
   * Starts a transfer after the records that the receiver already has (`have`). `replaced` is the receiver's previous
   * transfer, whose undelivered floors this transfer takes over.
   */
  constructor(log: SenderContext, { transfer, purpose, have, until }: Fetch, replaced: OutgoingTransfer | undefined) {
    const { orderedLog, channels } = log.store
    this.#log = log
    this.number = transfer
    this.purpose = purpose
    this.window = new SendWindow(purpose === 'sync' ? syncWindowBytes : windowLimits.least)
    this.lastReceivedMs = log.now.ms
    this.#until = new Map(until)
    this.#sent = new Map(have)
    this.#since = new Map(have)

    // Only a request for all logs can continue a broken transfer. A transfer of selected logs would never send the
    // floors of the other logs.
    const isForAllLogs = until.length === 0
    if (replaced && isForAllLogs && replaced.#resumes < maxResumes) this.#resume(replaced)
    this.#confirmed = this.#since

    const owesFloors = orderedLog.origins.some((origin) => this.#owesFloor(origin, origin.floors.highestOfChannels))
    if (owesFloors) this.#unsearched = channels.all()
  }

  /**
   * Takes over the floors that a broken transfer has not delivered. Only this node can supply them: another node may
   * still retain a record that this node has evicted, and so has no floor for it.
   */
  #resume(broken: OutgoingTransfer): void {
    const rewind = ([id, seq]: LogEnd): LogEnd => {
      // Do not rewind if the receiver has records that this node has not both sent and committed. The receiver may
      // have got those records from another node, or a view change may have dropped them here.
      const sent = broken.#sent.get(id) ?? 0
      const committed = this.#log.store.orderedLog.get(id)?.committed ?? 0
      if (seq > sent || seq > committed) return [id, seq]
      const confirmed = broken.#confirmed.get(id) ?? 0
      return [id, Math.min(seq, confirmed)]
    }
    this.#since = new Map([...this.#since].map(rewind))
    this.#failed = broken.#failed
    this.#resumes = broken.#resumes + 1
  }

  /**
   * When the next page is due. Once the transfer has reached the end of the log, it waits briefly so that one page
   * carries several new commits.
   */
  get nextMs(): number {
    if (this.isFinished || !this.window.isOpen) return Number.POSITIVE_INFINITY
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

  /** True if the receiver must be told of a floor with this sequence number. */
  #owesFloor({ id }: OriginLog, seq: number): boolean {
    const isRequested = this.#until.size === 0 || this.#until.has(id)
    return isRequested && seq > (this.#since.get(id) ?? 0)
  }

  /**
   * Processes the receiver's acknowledgement. Returns false if the receiver has accepted no new page since its last
   * request.
   */
  acknowledge(acked: number, nowMs: number): boolean {
    this.lastReceivedMs = nowMs
    if (acked > this.#lastIncomplete) {
      this.#confirmed = this.#since
      this.#resumes = 0
    }
    return this.window.acknowledge(acked, nowMs)
  }

  /**
   * Called when a channel's floor rises to `seq`. If the evicted record has not been sent yet, remembers the channel,
   * so that its floor is sent instead. With too many such channels, all channels are searched again.
   */
  onFloorRaised(channel: Channel, origin: OriginLog, seq: number): void {
    if (this.isFinished || seq <= this.#sentOf(origin) || !this.#owesFloor(origin, seq)) return
    this.#raised.add(channel)
    if (this.#raised.size <= maxRaised) return
    this.#raised.clear()
    this.#unsearched = this.#log.store.channels.all()
  }

  /** Builds the next page. Its size exceeds `maxBytes` by at most one record. */
  createPage(number: number, maxBytes: number): Page {
    const { store, now } = this.#log
    const open = store.orderedLog.origins.flatMap((origin): OpenPart | [] => {
      const after = this.#sentOf(origin)
      const end = Math.max(after, this.#endOf(origin))
      const hasNews = end > (this.#since.get(origin.id) ?? 0)
      return hasNews ? { origin, after, end, next: origin.next(after, end), records: [], floors: [] } : []
    })

    let bytes = this.#addRecords(open, maxBytes)
    const isAtEnd = open.every(({ next }) => !next)
    // Each channel's highest evicted sequence number is sent after the records, because the receiver can apply that
    // number only once it has committed the log that far.
    if (isAtEnd) bytes += this.#addFloors(open, maxBytes - bytes)
    const isComplete = isAtEnd && !this.#unsearched && this.#raised.size === 0
    const parts = open.map((part) => this.#closePart(part, isComplete))
    const retired = this.#takeUnsentRetirements()

    const previous = this.#previous
    if (isComplete) this.#since = new Map(this.#sent)
    else this.#lastIncomplete = number
    this.#previous = number
    this.#isComplete = isComplete
    this.#sentMs = now.ms
    this.window.onSent(number, bytes, now.ms)
    return {
      type: 'page',
      ...this.#log.pageHeader,
      transfer: this.number,
      number,
      previous,
      remaining: this.#remaining,
      isComplete,
      parts,
      retired,
    }
  }

  #takeUnsentRetirements(): Retirement[] {
    const unsent = this.#log.tombstones.retired.filter(({ id }) => !this.#sentRetirements.has(id))
    for (const { id } of unsent) this.#sentRetirements.add(id)
    return unsent
  }

  /**
   * Adds records to the page in Lamport order, and returns their size in bytes. If possible, a page ends at a boundary
   * between publish batches, because the receiver may commit only whole batches.
   */
  #addRecords(open: readonly OpenPart[], maxBytes: number): number {
    let bytes = 0
    while (bytes < maxBytes) {
      const heads = open.map(({ next }) => next)
      const entry = earliestOf(heads)
      const part = open[heads.indexOf(entry)]
      if (!part || !entry) break

      // End a page that is at least half full before the next publish batch begins.
      const startsBatch = entry.time > this.#batchEndTime
      const isHalfFull = this.#bytesInBatches + bytes > maxBytes / 2
      if (bytes > 0 && startsBatch && isHalfFull) {
        this.#bytesInBatches = 0
        return bytes
      }
      // Compute the Lamport time at which this record's publish batch ends. The time rises by one with each record of a
      // batch.
      this.#batchEndTime = Math.max(this.#batchEndTime, entry.time + entry.batchRemaining)

      // Take records from this log until the next record of another log comes first.
      const { origin, end } = part
      const rival = earliestOf(heads.filter((head) => head !== entry))
      const run = entry.runWhile(maxBytes - bytes, (next) => next.seq <= end && (!rival || precedes(next, rival)))
      bytes += this.#addRun(part, run)
      part.next = origin.next(lastOf(run).seq, end)
    }
    this.#bytesInBatches += bytes
    return bytes
  }

  /** Adds a copy of a run of records to the page, and returns its size in bytes. */
  #addRun({ origin, records }: OpenPart, run: Run): number {
    try {
      const copy = run[0].copy(this.#log.now.ms, run)
      records.push(copy)
      return sizeOf(copy)
    } catch (error) {
      // If copying these records throws an error, skip them and report them as lost, so that the receiver's subscribers
      // are told that they have missed messages. Retrying would not help: every member would fail on the same record,
      // and the transfer would never finish.
      origin.records.onFailure(error)
      this.#failed.set(origin.id, lastOf(run).seq)
      return 0
    }
  }

  /** Adds floors that the receiver still lacks to the catch-up page, and returns their size in bytes. */
  #addFloors(open: readonly OpenPart[], maxBytes: number): number {
    const raised = this.#raised.values()
    let bytes = 0
    for (let searched = 0; searched < maxScan && bytes < maxBytes; searched++) {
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
        const id = channel.lastEvicted?.origin === origin ? channel.evictedId : undefined
        floors.push({ kind: 'channel', tenant: channel.tenant, channel: channel.name, seq, ...(id && { id }) })
        bytes += channel.tenant.length + channel.name.length + (id?.length ?? 0) + floorBytes
      }
    }
    return bytes
  }

  /**
   * Finishes one log's part of a page: computes the range that it covers and what is lost in that range, and notes the
   * range as sent. A page that completes the transfer also gets the floors that many channels share.
   */
  #closePart({ origin, after, end, next, records, floors }: OpenPart, isComplete: boolean): PagePart {
    const { id } = origin
    // Extend the range of sequence numbers that this catch-up page covers, so that it includes the evicted records just
    // after its last record. The log positions sent in the page may refer to those sequence numbers.
    const to = next ? next.seq - 1 : end
    // Until all floors are sent, every eviction must be reported as one that may affect any channel.
    const owed = isComplete ? 0 : Math.max(origin.floors.highestOfChannels, origin.floors.expired)
    const lost = Math.max(this.#log.lostUpTo(origin), this.#failed.get(id) ?? 0, owed)
    this.#sent.set(id, to)
    const since = this.#since.get(id) ?? 0
    if (isComplete) {
      for (const floor of this.#log.store.sharedFloors(origin)) {
        const seq = Math.min(floor.seq, to)
        if (seq > since) floors.push({ ...floor, seq })
      }
    }
    return { origin: id, since, after, to, time: origin.timeAt(to), lost: Math.min(lost, to), floors, records }
  }
}

/**
 * Limits the unacknowledged bytes of a transfer, like the inflight window of `Progress` in etcd's Raft. The
 * window size adapts to the measured delay, as in TCP Vegas (Brakmo and Peterson, 1995): it doubles with each round
 * trip until pages begin to queue. So a distant receiver gets a large window, and a slow link or a slow receiver gets a
 * small window.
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

  onSent(number: number, bytes: number, sentMs: number): void {
    this.#inFlight += bytes
    this.#pages.push({ number, bytes, inFlight: this.#inFlight, sentMs })
  }

  /**
   * Processes the acknowledgement of all pages up to `number`. Returns false if all of them were acknowledged before.
   */
  acknowledge(number: number, nowMs: number): boolean {
    const lastIndex = this.#pages.findLastIndex((page) => page.number <= number)
    const acked = this.#pages.splice(0, lastIndex + 1)
    const last = acked.at(-1)
    if (!last) return false
    for (const { bytes } of acked) this.#inFlight -= bytes
    const roundTripMs = nowMs - last.sentMs
    this.#shortestMs = Math.min(this.#shortestMs, roundTripMs)

    // Do not resize the send window when an empty catch-up page is acknowledged. Its round trip can be very short even
    // while many bytes are in flight, so the bandwidth would be overestimated.
    if (last.bytes === 0) return true
    // `gain` is the target round-trip time divided by the measured one: above 1 the window grows, at most doubling.
    const gain = Math.min(2, (1.5 * this.#shortestMs + queueMs) / roundTripMs)
    // Shrink the send window only if catch-up pages are queueing on the way to the receiver. Without queueing, few
    // bytes in flight mean only that there was little to send, and not that the link is slow.
    const minBytes = gain >= 1 ? this.bytes : windowLimits.least
    const bytes = Math.max(gain * last.inFlight, minBytes)
    this.bytes = Math.min(windowLimits.most, bytes)
    return true
  }
}
