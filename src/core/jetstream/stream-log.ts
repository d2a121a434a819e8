// The order of one database on JetStream: the places of its messages, and the newest of them in this node's rings.

import { gapOf } from '../channels/answer-builder.js'
import type { Channel } from '../channels/channel.js'
import { completeClaims, type Repeat } from '../channels/claims.js'
import { MessageStore } from '../channels/message-store.js'
import { isPresenceName, plainName } from '../channels/names.js'
import { type OriginStatus, ReadPosition, UnknownOrigins } from '../channels/read-position.js'
import { countMatches, listed } from '../channels/unread.js'
import type { LogContext } from '../engine.js'
import { formatPosition } from '../log/cursor.js'
import { isStreamId, makeStreamId, type NodeId } from '../log/node-id.js'
import type { Position } from '../log/record.js'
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

/** Stands for the stream of a database that has none yet. Its cursors continue at the beginning of the first stream. */
const noStream = makeStreamId(0, 0)

/** A cursor of a stream that is gone. It gives a gap, and then the messages from the oldest one on. */
export const lostCursor = formatPosition({ time: 1, origins: [makeStreamId(0, 1)], seqs: [1] })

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
  origin: OriginLog
  /** True if the cursor that `before` was last given names a newer stream than this one. */
  metNewer = false
  /** The last stream message that the subscriber with that cursor has read. */
  lastRead = 0
  #defersAll = false
  /** Age of the message that is being read, by the clocks of the servers and of this node. */
  #ageMs = 0

  constructor(readonly context: LogContext) {
    const originStatus = (id: NodeId): OriginStatus => {
      if (!isStreamId(id)) return 'other_log'
      this.metNewer ||= id > this.origin.id
      return id === noStream ? 'known' : 'replaced'
    }
    const unknownOrigins = new UnknownOrigins({
      originStatus,
      viewSince: () => 0,
      latestMs: () => Number.POSITIVE_INFINITY,
      graceMs: 0,
      originsMax: context.options.cursorOriginsMax,
    })
    // A waiting subscriber whose messages the rings have already evicted polls again, and then reads from the stream.
    const mustPollAgain = (channels: readonly Channel[], before: Position): boolean =>
      this.#defersAll || gapOf(channels, ReadPosition.at(this.store.orderedLog, before, unknownOrigins)) !== undefined
    this.store = new MessageStore({ ...context, unknownOrigins, mustPollAgain, ageMs: () => this.#ageMs })
    this.origin = this.store.orderedLog.add(noStream)
    this.missed(0)
  }

  /** The database has got its first stream. The subscribers that have waited for it keep waiting, and miss nothing. */
  adopt(stream: NodeId): void {
    this.store.orderedLog.remove(noStream)
    this.origin = this.store.orderedLog.add(stream)
    this.origin.forgotten = endOf(0)
    this.missed(0)
  }

  /** Makes all waiting subscribers poll again, so that the database can refuse those that it can no longer serve. */
  deferAll(): void {
    this.#defersAll = true
    this.store.channels.touchAll()
    this.store.subscribers.wake(this.store.orderedLog.position())
    this.#defersAll = false
  }

  /**
   * Messages up to `seq` will not come: the stream has deleted them, or they are older than this node keeps. A stream
   * starts at the end of message 0, so every cursor names the stream.
   */
  missed(seq: number): void {
    const place = endOf(seq)
    this.origin.skip(place, place, 0)
    this.store.orderedLog.advanceTo(this.origin, place)
    this.store.orderedLog.passTime(place)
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
      this.store.orderedLog.passTime(endOf(seq))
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
   * Returns where this poll starts, if the stream may have messages for it that the rings lack. `first` is the first
   * message of the stream.
   */
  before(poll: Poll, first: number): ReadPosition | undefined {
    this.metNewer = false
    const start = this.store.subscribers.builder.startOf(poll)
    this.lastRead = start ? Math.floor(this.reached(start) / placesEach) : 0
    if (!start || poll.from === 'now') return undefined
    // A Tryton client shows every message, so one with an id of another log gets no more than the mesh would keep.
    if (start.missed && poll.lenientMs !== undefined) start.recentMs = this.context.options.retentionMs
    // Only `History` can continue a `last` that it has begun.
    if (start.reported?.time && !start.missed) return start
    const place = Math.max(this.reached(start), endOf(first - 1))
    if (place >= this.keptFrom(poll) || this.#keepsNewest(poll, start, place)) return undefined
    const isDeleted = ({ losses }: Channel): boolean =>
      (losses.get(this.origin)?.first ?? Number.POSITIVE_INFINITY) <= place
    if (start.isEarliest && this.store.channels.those(poll).some(isDeleted)) start.missed = 'evicted'
    return start
  }

  /** True if the poll wants only the newest messages, and the rings have these. The stream has none up to `place`. */
  #keepsNewest(poll: Poll, { last = 0, recentMs }: ReadPosition, place: number): boolean {
    if (last === 0 && recentMs === undefined) return false
    if (poll.channels.every((name) => isPresenceName(plainName(name)))) return true
    const { results, options } = this.context
    const named = this.store.channels.those(poll)
    if (countMatches(named) > options.lastChannelsMax) return false
    const hasLost = ({ losses }: Channel): boolean => (losses.get(this.origin)?.seq ?? 0) > place
    if (recentMs !== undefined) {
      const sinceMs = results.nowMs - recentMs
      const hasLostRecent = ({ losses, ring }: Channel): boolean =>
        (losses.get(this.origin)?.atMs ?? sinceMs) > sinceMs && (ring.at(0)?.bornMs ?? results.nowMs) >= sinceMs
      return recentMs <= options.retentionMs && !listed(named).some(hasLostRecent)
    }
    const isShort = ({ ring, retention }: Channel): boolean => {
      let missing = retention.isState ? 1 : last
      for (let i = ring.length - 1; missing > 0 && i >= missing - 1 && ++results.work < 2 * options.stepWorkMax; i--)
        if ((ring.at(i)?.expiresMs ?? 0) > results.nowMs) missing--
      return missing > 0
    }
    // Older messages may be on channels that this node has never seen. A pattern has no ring, so it is always short.
    if (this.origin.evictedUpTo > place) return named.length === poll.channels.length && !named.some(isShort)
    return !listed(named).some((channel) => hasLost(channel) && isShort(channel))
  }

  reached({ seqs }: ReadPosition): number {
    return seqs[this.origin.slot] ?? 0
  }

  /** Returns the id of the message at this place, which is also a cursor. */
  idAt(place: number): string {
    return formatPosition({ time: place, origins: [this.origin.id], seqs: [place] })
  }

  /** From this place on, this node keeps all messages of the poll's channels. */
  keptFrom(poll: Poll): number {
    let place = this.origin.evictedUpTo
    for (const { losses } of this.store.channels.those(poll)) place = Math.max(place, losses.get(this.origin)?.seq ?? 0)
    return place
  }
}
