import type { Channel } from '../channels/channel.js'
import { completeClaims, type Repeat } from '../channels/claims.js'
import { MessageStore } from '../channels/message-store.js'
import { type OriginStatus, type ReadPosition, UnknownOrigins } from '../channels/read-position.js'
import type { LogContext } from '../engine.js'
import { formatPosition } from '../log/cursor.js'
import { isStreamId, type NodeId } from '../log/node-id.js'
import { type Entry, emptyCell, entryOf, OriginLog } from '../log/record-store.js'
import type { Now, Poll } from '../protocol.js'
import type { StreamMessage } from './port.js'

/**
 * The log of a stream. Most places are never used, so it keeps a sorted list of records and searches it by bisection.
 * Methods that only view changes use are not overridden.
 */
class StreamOrigin extends OriginLog {
  #seqs: number[] = []
  #cells: number[] = []
  /** Number of records that are gone. They are removed from the lists together. */
  #gone = 0
  /** No record before this index is in a ring. */
  #oldest = 0

  override get first(): number {
    return this.#seqs[0] ?? this.received + 1
  }

  override at(seq: number): Entry | undefined {
    const index = this.#find(seq)
    return this.#seqs[index] === seq ? this.#entry(index) : undefined
  }

  override append(entry: Entry): void {
    this.#seqs.push(entry.seq)
    this.#cells.push(entry.cell)
    this.received = entry.seq
    this.time = entry.time
    this.touchedMs = entry.bornMs
  }

  override skip(seq: number, time: number, nowMs: number): void {
    this.received = seq
    this.time = Math.max(this.time, time)
    this.touchedMs = nowMs
  }

  override drop(seq: number): void {
    const index = this.#find(seq)
    if (this.#seqs[index] !== seq) return
    const entry = this.#entry(index)
    if (!entry) return
    entry.strip()
    this.slabs.release(entry.cell)
    this.#cells[index] = emptyCell
    if (++this.#gone <= 1024 || this.#gone * 2 < this.#cells.length) return
    this.#seqs = this.#seqs.filter((_, i) => this.#cells[i] !== emptyCell)
    this.#cells = this.#cells.filter((cell) => cell !== emptyCell)
    this.#gone = 0
    this.#oldest = 0
  }

  override oldest(): Entry | undefined {
    for (; this.#oldest < this.#cells.length; this.#oldest++) {
      const entry = this.#entry(this.#oldest)
      if (entry?.kept && !entry.isPinned) return entry
    }
    return undefined
  }

  override next(seq: number, lookahead: number): Entry | undefined {
    const from = this.#find(seq + 1)
    for (let index = from; index < this.#cells.length && index < from + lookahead; index++) {
      const entry = this.#entry(index)
      if (entry) return entry
    }
    return undefined
  }

  #entry(index: number): Entry | undefined {
    const cell = this.#cells[index] ?? emptyCell
    return cell === emptyCell ? undefined : this.slabs.entry(cell)
  }

  /** Returns the index of the first record at or after `seq`. */
  #find(seq: number): number {
    let low = 0
    let high = this.#seqs.length
    while (low < high) {
      const middle = (low + high) >> 1
      if ((this.#seqs[middle] ?? 0) < seq) low = middle + 1
      else high = middle
    }
    return low
  }
}

/**
 * A place in the order: the number of a stream message, and the index of a message in its batch. The last message of a
 * batch always has the highest index. So a subscriber at that place has the whole batch, and the next one follows.
 */
const placesEach = 1024

/** Returns the place of message number `index` of `count`. */
export const placeOf = (seq: number, index: number, count: number): number =>
  index === count - 1 ? endOf(seq) : seq * placesEach + index

export const endOf = (seq: number): number => (seq + 1) * placesEach - 1

/** Returns the first message that a subscriber at this place does not have completely. */
export const seqAfter = (place: number): number => Math.floor((place + 1) / placesEach)

/** A message in the order, and the message whose key it repeats. */
export interface CommittedMessage {
  readonly entry: Entry
  readonly first: Repeat | undefined
}

/**
 * The order of one database: a stream, and its newest messages, which this node keeps.
 *
 * 1. The number and the time of a record are its place in the stream. They are equal on all nodes.
 * 2. The log alone decides which keys are repeated (`Claims`), so all nodes decide alike. The node that stored
 *    a record knew all messages up to `seen`.
 * 3. The stream may still have older messages: see `History`.
 */
export class StreamLog {
  readonly store: MessageStore
  readonly origin: StreamOrigin
  #metNewer = false
  /** Age of the message that is being read, by the clocks of the servers and of this node. */
  #ageMs = 0

  constructor(stream: NodeId, context: LogContext) {
    const originStatus = (id: NodeId): OriginStatus => {
      if (!isStreamId(id)) return 'other_log'
      this.#metNewer ||= id > stream
      return 'replaced'
    }
    const unknownOrigins = new UnknownOrigins({
      originStatus,
      viewSince: () => 0,
      latestMs: () => Number.POSITIVE_INFINITY,
      graceMs: 0,
      originsMax: context.options.cursorOriginsMax,
    })
    this.store = new MessageStore({ ...context, unknownOrigins, ageMs: () => this.#ageMs })
    const { orderedLog } = this.store
    this.origin = orderedLog.put(new StreamOrigin(stream, orderedLog.slabs))
  }

  /**
   * Messages up to `seq` will not come: the stream has deleted them, or they are older than this node keeps. A stream
   * starts at the end of message 0, so every cursor names the stream.
   */
  missed(seq: number): void {
    const place = endOf(seq)
    this.origin.skip(place, place, 0)
    this.store.orderedLog.advanceTo(this.origin, place)
    this.origin.evictedUpTo = place
    this.store.channels.touchAll()
  }

  /** `ageMs`: time since the message was stored. Only the metric of the lag compares clocks of different machines. */
  take({ seq, storedMs, batch }: StreamMessage, ageMs: number, now: Now): readonly CommittedMessage[] {
    const messages = batch?.messages ?? []
    this.#ageMs = now.wall - storedMs
    const complete = completeClaims(endOf(batch?.seen ?? 0))
    const taken = messages.map((message, i): CommittedMessage => {
      const place = placeOf(seq, i, messages.length)
      const entry = entryOf(this.origin, place, place, message, now.ms - ageMs)
      entry.claim = complete(message.claim)
      return { entry, first: this.#commit(entry) }
    })
    if (taken.length === 0) {
      this.origin.skip(endOf(seq), this.origin.time, now.ms)
      this.store.orderedLog.advanceTo(this.origin, endOf(seq))
    }
    return taken
  }

  #commit(entry: Entry): Repeat | undefined {
    const { orderedLog } = this.store
    this.origin.append(entry)
    orderedLog.advance(entry)
    entry.positionSource = orderedLog.positionSourceOf(entry)
    return this.store.commit(entry)
  }

  /**
   * Returns where this poll starts, if only the stream may have its messages. `first` is the first message of the
   * stream. A cursor of a Tryton client that names nothing known here is ignored.
   */
  before(poll: Poll, first: number): ReadPosition | undefined {
    const start = this.store.subscribers.builder.startOf(poll)
    if (!start || (start.isFresh && !start.isEarliest)) return undefined
    if (start.missed && poll.lenientMs !== undefined) return undefined
    const place = Math.max(this.reached(start), endOf(first - 1))
    if (place >= this.keptFrom(poll)) return undefined
    const isDeleted = ({ losses }: Channel): boolean =>
      (losses.get(this.origin)?.first ?? Number.POSITIVE_INFINITY) <= place
    if (start.isEarliest && this.store.channels.those(poll).some(isDeleted)) start.missed = 'evicted'
    return start
  }

  reached({ seqs }: ReadPosition): number {
    return seqs[this.origin.slot] ?? 0
  }

  /** Returns the id of the message at this place, which is also a cursor. */
  idAt(place: number): string {
    return formatPosition({ time: place, origins: [this.origin.id], seqs: [place] })
  }

  /** True if a cursor has named a newer stream than this one since the last call. */
  takeNewer(): boolean {
    const met = this.#metNewer
    this.#metNewer = false
    return met
  }

  /** From this place on, this node keeps all messages of the poll's channels. */
  keptFrom(poll: Poll): number {
    let place = this.origin.evictedUpTo
    for (const { losses } of this.store.channels.those(poll)) place = Math.max(place, losses.get(this.origin)?.seq ?? 0)
    return place
  }
}

/** What the parts of a database share. */
export interface DatabaseContext {
  readonly name: string
  readonly context: LogContext
  readonly order: StreamLog
}
