import type { Channel } from '../channels/channel.js'
import { completeClaims, type Repeat } from '../channels/claims.js'
import { MessageStore } from '../channels/message-store.js'
import { type OriginStatus, type ReadPosition, UnknownOrigins } from '../channels/read-position.js'
import type { LogContext } from '../engine.js'
import { formatPosition } from '../log/cursor.js'
import { isStreamId, type NodeId } from '../log/node-id.js'
import { type Entry, entryOf, type OriginLog } from '../log/record-store.js'
import type { Now, Poll } from '../protocol.js'
import type { StreamMessage } from './port.js'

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
  readonly origin: OriginLog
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
    this.origin = orderedLog.add(stream)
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
