// Commits the messages of one JetStream stream to this node's in-memory store. `JetStreamTenant` passes it each stream
// message in order. Every node derives the same ids from a message's position in the stream, so a cursor is valid at
// any node.

import { missing } from '../../shared/missing.js'
import type { Channel } from '../channels/channel.js'
import { isPresenceName, kindOf, plainName } from '../channels/names.js'
import { type Retention, retainsOnlyNewest } from '../channels/retention-rules.js'
import { findGap } from '../delivery/gaps.js'
import { MessageStore } from '../delivery/message-store.js'
import { type OriginStatus, ReadPosition } from '../delivery/read-position.js'
import { countMatches, expandPatterns } from '../delivery/unread.js'
import type { JetStreamMessage, SavedValue } from '../jetstream-messages.js'
import { formatPosition } from '../log/cursor.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import { createJetStreamId, isJetStreamId, type NodeId } from '../log/node-id.js'
import type { Block, Position } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { LogContext } from '../replicated-log.js'
import { completeDedupKeys, type Duplicate } from '../retention/dedup-keys.js'
import type { Subscribe } from '../step.js'

/**
 * The number of log positions (offsets) reserved for each JetStream message, which holds a batch of client messages. A
 * client message's offset is `seq * offsetsPerBatch` plus its index in the batch. The last message of a batch is always
 * given the highest possible index, so a cursor at that offset shows that the whole batch was read.
 */
const offsetsPerBatch = 1024

/**
 * A placeholder id for a tenant that has no JetStream stream yet. A cursor with this id continues at the beginning of
 * the stream once it is created.
 */
const noStream = createJetStreamId(0, 0)

/**
 * A cursor that belongs to no existing JetStream stream. A subscriber that resumes from it receives a gap, and then
 * receives all messages, oldest first.
 */
export const lostCursor = formatPosition({ time: 1, origins: [createJetStreamId(0, 1)], seqs: [1] })

/** A committed message, together with the earlier message that it duplicates, if there is one. */
export interface CommittedMessage {
  readonly entry: Entry
  readonly first: Duplicate | undefined
}

/**
 * The ordered log of one tenant: a JetStream stream, whose newest messages this node retains in memory.
 * 1. A record's sequence number and Lamport time are both its position in the stream, so they are equal on all nodes.
 * 2. Duplicates are recognized from the stream's content alone (see `DedupKeys`), so all nodes reach the same decision.
 *    For that purpose, each batch records in `seen` how far its publishing node had read the stream.
 * 3. The stream may have older messages than this node has in memory. `HistoryScheduler` reads those messages.
 */
export class TenantLog {
  readonly store: MessageStore
  origin: OriginLog
  /**
   * A side result of the last call of `findHistoryStart()`: true if the poll's cursor names a newer JetStream stream
   * than the one that this node is reading.
   */
  sawNewerStream = false
  /**
   * The sequence number of the last JetStream message that a poll's cursor has passed. `findHistoryStart()` sets it as
   * a second result, for the poll that it has just examined.
   */
  lastRead = 0
  #defersAll = false
  /** The age of the message that is being committed, in milliseconds, by the clock of the NATS servers. */
  #ageMs = 0

  /** `serverMs` returns the time by the clock of the NATS servers, by which last values expire. */
  constructor(
    readonly context: LogContext,
    serverMs: () => number,
  ) {
    const originStatus = (id: NodeId): OriginStatus => {
      if (!isJetStreamId(id)) return 'log_replaced'
      this.sawNewerStream ||= id > this.origin.id
      return id === noStream ? 'known' : 'replaced'
    }
    const cursors = { originStatus, isCurrent: () => true }
    // Make a waiting subscriber poll again if its next messages were already evicted from memory. The new poll reads
    // them from the JetStream stream, so no gap is needed.
    const mustResubscribe = (channels: readonly Channel[], before: Position): boolean =>
      this.#defersAll || findGap(channels, ReadPosition.at(this.store.orderedLog, before, cursors)) !== undefined
    this.store = new MessageStore({ ...context, cursors, mustResubscribe, ageMs: () => this.#ageMs })
    this.store.orderedLog.clockMs = serverMs
    this.origin = this.store.orderedLog.add(noStream)
    this.skipTo(0)
  }

  /**
   * Switches to the tenant's first JetStream stream when it is created. Subscribers that were already waiting keep
   * waiting, and miss nothing.
   */
  adopt(stream: NodeId): void {
    this.store.orderedLog.remove(noStream)
    this.origin = this.store.orderedLog.add(stream)
    this.origin.forgotten = endOf(0)
    this.skipTo(0)
  }

  /**
   * Makes all waiting subscribers poll again, so that each poll is checked again and refused if this node can no longer
   * serve it.
   */
  deferAll(): void {
    this.#defersAll = true
    this.store.channels.markAllChanged()
    this.store.subscribers.wake(this.store.orderedLog.position())
    this.#defersAll = false
  }

  /**
   * Skips the JetStream messages up to `seq`, which the stream has deleted or which are older than this node
   * retains.
   */
  skipTo(seq: number): void {
    const offset = endOf(seq)
    this.origin.skip(offset, offset, 0)
    this.store.orderedLog.advanceTo(this.origin, offset)
    this.store.orderedLog.advanceTime(offset)
    this.origin.floors.raise('evicted', offset)
    if (this.store.subscribers.waiting > 0) this.store.channels.markAllChanged()
  }

  /**
   * Commits those saved values that were among the unread JetStream messages up to `seq`, each at its own
   * position.
   */
  restore(saved: Iterable<SavedValue>, seq: number): void {
    const { orderedLog } = this.store
    const serverMs = orderedLog.clockMs()
    const skipped = [...saved].filter(({ offset }) => offset > this.origin.committed && offset <= endOf(seq))
    skipped.sort((a, b) => a.offset - b.offset)
    for (const { offset, storedMs, message } of skipped) {
      const ageMs = serverMs - storedMs
      const run = this.origin.append(message, offset, offset, this.context.results.nowMs - ageMs)
      orderedLog.commit(run)
      this.store.adopt(run)
      this.store.channels.sweepValue(message)
    }
  }

  /**
   * Commits the batch of messages that one JetStream message contains, and returns them. `ageMs` is the time since the
   * JetStream stream stored the batch.
   */
  commit({ seq, storedMs, batch }: JetStreamMessage, ageMs: number, now: Now): readonly CommittedMessage[] {
    const messages = batch?.messages ?? []
    this.#ageMs = now.wall - storedMs
    if (ageMs > this.context.options.retentionMs) this.origin.floors.raise('aged', endOf(seq))

    const seen = endOf(batch?.seen ?? 0)
    const completeDedupKey = completeDedupKeys(seen)
    const committed = messages.map((message, i): CommittedMessage => {
      const offset = offsetOf(seq, i, messages.length)
      const run = this.origin.append(message, offset, offset, now.ms - ageMs)
      run[0].dedupKey = completeDedupKey(message.dedupKey)
      this.store.orderedLog.commit(run)
      if (this.#isOutdatedList(message, seen)) {
        this.store.channels.abandon(run[0])
        return { entry: run[0], first: undefined }
      }
      const first = this.store.commit(run)
      if (message.lastValue) this.store.channels.sweepValue(message)
      return { entry: run[0], first }
    })

    // `committed` is empty if the JetStream message holds no batch, for example because another program has stored it.
    // No commit has advanced the log then, so advance it here: cursors must still move past the message.
    if (committed.length === 0) {
      this.origin.skip(endOf(seq), this.origin.time, now.ms)
      this.store.orderedLog.advanceTo(this.origin, endOf(seq))
      this.store.orderedLog.advanceTime(endOf(seq))
    }
    return committed
  }

  /**
   * True for a member list whose writer had not read the room's current list. A NATS server that hangs can delay a
   * write until another node has taken over as the presence leader, and the old list would make new members leave
   * again.
   */
  #isOutdatedList({ tenant, channel }: Block, seen: number): boolean {
    if (!isPresenceName(channel) || kindOf(tenant) === 'leases') return false
    return (this.store.channels.find(tenant, channel)?.ring.last?.seq ?? 0) > seen
  }

  /**
   * Decides whether a poll needs messages that this node has evicted from memory but JetStream may still have. If so,
   * returns the log position from which to fetch them, and otherwise undefined. `first` is the JetStream stream's
   * oldest sequence number.
   */
  findHistoryStart(request: Subscribe, first: number): ReadPosition | undefined {
    this.sawNewerStream = false
    const start = this.store.subscribers.builder.resolveStart(request)
    this.lastRead = start ? Math.floor(this.offsetReachedBy(start) / offsetsPerBatch) : 0
    if (!start || request.from === 'now') return undefined

    // If a client of Tryton (an ERP system) presents a cursor from a different log, send it only the messages within
    // the retention time, as the mesh does. These clients display every message that they get, so they must not
    // receive the JetStream stream's whole history.
    if (start.missed && request.lenientMs !== undefined) start.limitToRecent(this.context.options.retentionMs)
    // A request for the last N messages (`from=last`) may time out and return a cursor that continues its search. Serve
    // such a cursor from the JetStream stream, even if this node has the messages in memory.
    const continuesLastRead = Boolean(start.reported?.time) && !start.missed
    if (continuesLastRead) return start
    // The node has all last values in memory.
    if (this.#hasOnly(request, ({ kind }) => kind === 'lastValue')) return undefined

    // A purge leaves a hole in the JetStream stream. If served from memory, every subscriber with a cursor before that
    // hole would get a gap. So read from JetStream, which gives a gap only to the subscribers of the purged channels.
    const reached = this.offsetReachedBy(start)
    const meetsHole =
      !start.query.isFresh && reached < Math.min(this.origin.floors.evicted, this.store.channels.purges.latest)
    const offset = Math.max(reached, endOf(first - 1), meetsHole ? 0 : this.agedUpTo(request))
    if (offset >= this.retainedFrom(request) || this.#retainsNewest(request, start, offset)) return undefined

    const isDeleted = ({ losses }: Channel): boolean =>
      (losses.get(this.origin)?.first ?? Number.POSITIVE_INFINITY) <= offset
    // A subscriber from `earliest` gets a gap if its channels had messages that JetStream no longer provides.
    if (start.query.isEarliest && this.store.channels.findAll(request).some(isDeleted)) start.missed = 'evicted'
    return start
  }

  /** True if every retention rule that applies to the poll's channels passes the test `isWanted`. */
  #hasOnly({ tenant, channels }: Subscribe, isWanted: (retention: Retention) => boolean): boolean {
    return channels.every((name) => this.store.channels.rules.allOf(tenant, name).every(isWanted))
  }

  /**
   * Returns a log position up to which all messages are too old for the poll's channels, or 0. A history read can skip
   * that part of the JetStream stream, which may be long if other channels retain their messages for days.
   */
  agedUpTo(request: Subscribe): number {
    const { retentionMs } = this.context.options
    const isShortLived = this.#hasOnly(request, ({ jetStreamAgeMs = 0 }) => jetStreamAgeMs <= retentionMs)
    return isShortLived ? Math.max(this.origin.floors.aged, this.origin.floors.expired) : 0
  }

  /**
   * True if the poll asks only for the newest or most recent messages, and this node has all of those in memory.
   * Messages up to the log position `offset` are ignored, because the JetStream stream has deleted them.
   */
  #retainsNewest(request: Subscribe, start: ReadPosition, offset: number): boolean {
    const { last = 0, recentMs } = start.query
    if (last === 0 && recentMs === undefined) return false
    if (request.channels.every((name) => isPresenceName(plainName(name)))) return true

    const { options } = this.context
    const channelsAndPatterns = this.store.channels.findAll(request)
    if (countMatches(channelsAndPatterns) > options.maxLastChannels) return false
    const mergedFloor = start.mergedFloor(this.origin)
    if (recentMs !== undefined) {
      const mayBeRemoved = mergedFloor > this.origin.floors.evicted
      if (recentMs > options.retentionMs || mayBeRemoved) return false
      return !expandPatterns(channelsAndPatterns).some((channel) => this.#hasEvictedRecent(channel, recentMs))
    }

    const isShort = (channel: Channel): boolean => this.#hasFewerThan(channel, last)
    // JetStream may hold older messages than this node has in memory. The poll can then be served from memory only if
    // it has no wildcard pattern, and each of its channels has enough messages in memory. A pattern could match old
    // channels that this node has never seen.
    if (mergedFloor > offset)
      return channelsAndPatterns.length === request.channels.length && !channelsAndPatterns.some(isShort)
    return !expandPatterns(channelsAndPatterns).some(
      (channel) => this.#evictedUpTo(channel) > offset && isShort(channel),
    )
  }

  /** Returns the log position of the newest message that this channel has evicted, or 0. */
  #evictedUpTo({ losses }: Channel): number {
    return losses.get(this.origin)?.seq ?? 0
  }

  /**
   * Returns the index in a channel's ring buffer from which the retained messages are contiguous. Earlier messages may
   * have holes between them, because the messages of the publisher that uses the most memory are evicted first.
   */
  #contiguousFrom(channel: Channel): number {
    const evictedUpTo = this.#evictedUpTo(channel)
    return channel.ring.search(({ seq }) => seq < evictedUpTo)
  }

  /** True if the channel may have evicted a message that is younger than `recentMs`. */
  #hasEvictedRecent(channel: Channel, recentMs: number): boolean {
    const { nowMs } = this.context.results
    const sinceMs = nowMs - recentMs
    const evictedAtMs = channel.losses.get(this.origin)?.atMs ?? sinceMs
    if (evictedAtMs <= sinceMs) return false
    const oldestContiguous = channel.ring.at(this.#contiguousFrom(channel))
    return (oldestContiguous?.acceptedAtMs ?? nowMs) >= sinceMs
  }

  /**
   * True if the contiguous end of a channel's ring buffer has fewer than `count` unexpired messages. Also true if the
   * step runs out of work before they are counted.
   */
  #hasFewerThan(channel: Channel, count: number): boolean {
    const { results, options } = this.context
    const { ring, retention } = channel
    const firstIndex = this.#contiguousFrom(channel)
    let lacking = retainsOnlyNewest(retention) ? 1 : count
    for (let i = ring.length - 1; lacking > 0; i--) {
      const unexamined = i - firstIndex + 1
      if (unexamined < lacking) return true
      results.work++
      if (results.work >= 2 * options.maxStepWork) return true
      const { expiresMs } = ring.at(i) ?? missing()
      if (expiresMs > results.nowMs) lacking--
    }
    return false
  }

  /** Returns the log position that a subscriber has reached in this log. */
  offsetReachedBy({ seqs }: ReadPosition): number {
    return seqs[this.origin.slot] ?? missing()
  }

  /** Returns the id of the message at this log position. The id is also a cursor. */
  idAt(offset: number): string {
    return formatPosition({ time: offset, origins: [this.origin.id], seqs: [offset] })
  }

  /** Returns the log position after which this node has all messages of the poll's channels in memory. */
  retainedFrom(request: Subscribe): number {
    let offset = Math.max(this.origin.floors.evicted, this.origin.floors.expired, this.origin.floors.highestOfPrefixes)
    for (const channel of this.store.channels.findAll(request)) offset = Math.max(offset, this.#evictedUpTo(channel))
    return offset
  }
}

/**
 * Returns the log position of the message at `index` in a batch of `count` messages, which the JetStream stream stores
 * under the sequence number `seq`.
 */
export const offsetOf = (seq: number, index: number, count: number): number =>
  index === count - 1 ? endOf(seq) : seq * offsetsPerBatch + index

/** Returns the log position of the last message in the batch with this sequence number. */
export const endOf = (seq: number): number => (seq + 1) * offsetsPerBatch - 1

/**
 * Returns the sequence number of the first JetStream message that a subscriber at this log position has not read
 * completely.
 */
export const seqAfter = (offset: number): number => Math.floor((offset + 1) / offsetsPerBatch)

/** Copies a last value out of the store, without its dedup key. */
export const toSaved = (entry: Entry, storedMs: number): SavedValue => {
  const { tenant, channel, head, tail, publisher, attributes, ttlMs, lastValue, origin, seq } = entry
  const details = { ...(attributes && { attributes }), ...(ttlMs !== undefined && { ttlMs }) }
  const message = { tenant, channel, head, tail, publisher, ...details, ...(lastValue && { lastValue }) }
  return { stream: origin.id, offset: seq, storedMs, message }
}
