import { type Cursor, idOf, parseCursor, withReported } from '../log/cursor.js'
import { byOrder } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Position } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type { Answer, DeliveredMessage, GapReason, Poll } from '../protocol.js'
import type { Results } from '../results.js'
import { type Channel, SharedChannels, type Subscription } from './channel.js'
import type { Channels, PresenceListener } from './channels.js'
import { isPresenceName } from './names.js'
import { ReadPosition, type UnknownOrigins } from './read-position.js'
import { bytesOf, countMatches, listed, newest, type Page, recent, selecting, unread } from './unread.js'
import type { Usage } from './usage.js'

export interface MessageStoreOptions {
  readonly options: CoreOptions
  readonly unknownOrigins: UnknownOrigins
  readonly results: Results
  readonly usage: Usage
  readonly onPresence?: PresenceListener
  /** True if the subscribers that have waited at `before` must be deferred, because the rings cannot serve them. */
  mustPollAgain?(channels: readonly Channel[], before: Position): boolean
  /** Milliseconds since a node accepted this message, by the clocks of both machines. */
  ageMs(entry: Entry): number
}

/** What the parts of a store share. */
export interface StoreContext extends MessageStoreOptions {
  readonly orderedLog: OrderedLog
  readonly channels: Channels
}

/** The work of `last`, for each channel that it may read. */
const freshStartWork = 6

/** The work of putting a message into an answer: for itself, for each of its bytes, and for each unknown origin in its id. */
const answerWork = { message: 8, byte: 1 / 128, origin: 3 }

/** Finds the position of a subscriber, looks for what it has not had, and makes answers of it. */
export class AnswerBuilder {
  /** The last parsed cursor. Many subscribers return with the same one. */
  #parsed: { readonly text: string; readonly cursor: Cursor } | undefined

  constructor(readonly context: StoreContext) {}

  /** The end of the order on this node. */
  get tip(): ReadPosition {
    const { orderedLog } = this.context
    return new ReadPosition(orderedLog, orderedLog.lastTime, orderedLog.committed.slice())
  }

  #at(position: Position | Cursor): ReadPosition {
    return ReadPosition.at(this.context.orderedLog, position, this.context.unknownOrigins)
  }

  /** Returns where this poll starts. Undefined if its cursor is invalid. */
  startOf({ from, lenientMs }: Poll): ReadPosition | undefined {
    if (typeof from === 'object' && 'cursor' in from) {
      const cursor = this.#parse(from.cursor)
      if (cursor) return this.#at(cursor)
      if (lenientMs === undefined) return undefined
    }
    const start = from === 'now' ? this.tip : new ReadPosition(this.context.orderedLog)
    start.isFresh = true
    start.isEarliest = from === 'earliest'
    if (typeof from === 'string') return start
    if ('last' in from) start.last = from.last
    else start.recentMs = 'recentMs' in from ? from.recentMs : lenientMs
    return start
  }

  #parse(text: string): Cursor | undefined {
    if (this.#parsed?.text === text) return this.#parsed.cursor
    const { orderedLog, options } = this.context
    const cursor = parseCursor(text, options.cursorOriginsMax, orderedLog.ids)
    if (cursor) this.#parsed = { text, cursor }
    return cursor
  }

  /** Returns the position of a waiting subscriber, now or at `before`. It may be ahead of this node. */
  ofSubscription({ ahead }: Subscription, before?: Position): ReadPosition {
    if (!ahead) return before ? this.#at(before) : this.tip
    const reading = before ? this.#at(this.#without(before, ahead)) : this.tip
    const further = this.#at(ahead)
    reading.missed ??= further.missed
    further.seqs.forEach((seq, slot) => {
      reading.seqs[slot] = Math.max(reading.seqs[slot] ?? 0, seq)
    })
    reading.unknownOrigins.push(...further.unknownOrigins)
    reading.time = Math.max(reading.time, further.time)
    return reading
  }

  /** Leaves out forgotten origins that this node had yet to fetch. A subscriber that was ahead has not missed them. */
  #without(before: Position, ahead: Cursor): Position {
    const { orderedLog } = this.context
    const reached = new Map(ahead.origins.map((id, i) => [id, ahead.seqs[i] ?? 0]))
    const isBehind = (id: NodeId, i: number): boolean =>
      !orderedLog.has(id) && (reached.get(id) ?? 0) >= (before.seqs[i] ?? 0)
    if (!before.origins.some(isBehind)) return before
    return {
      time: before.time,
      origins: before.origins.filter((id, i) => !isBehind(id, i)),
      seqs: before.seqs.filter((_, i) => !isBehind(before.origins[i] as NodeId, i)),
    }
  }

  /** Says where the end is, and nothing else. */
  empty(): Answer {
    return this.make([], this.tip, [], undefined)
  }

  #page(limit: number, bytes = this.context.options.answerBytes, workMax = Number.POSITIVE_INFINITY): Page {
    const { results, options } = this.context
    return { limit, bytes, step: results, workMax, mergedMax: options.patternChannelsMax }
  }

  /** Returns the first messages of a poll. Undefined if `last` would have to read too many channels. */
  find({ limit, bytes }: Poll, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] | undefined {
    const { options } = this.context
    if (start.last === undefined && start.recentMs === undefined)
      return unread(channels, start, this.#page(limit, bytes, options.stepWorkMax))
    // These starts are no positions, so a later step could not continue them. They get as much work as they may need.
    const page = this.#page(limit, bytes, freshStartWork * options.lastChannelsMax)
    // A pattern also has channels whose messages are gone, for three more retention times.
    if (countMatches(channels) > 4 * options.lastChannelsMax) return undefined
    const all = [...new Set(listed(channels))].filter(({ ring }) => ring.length > 0)
    page.step.work += all.length
    if (all.length > options.lastChannelsMax) return undefined
    if (start.recentMs !== undefined) return recent(all, page.step.nowMs - start.recentMs, start, page)
    return newest(all, start.last ?? 1, start, page)
  }

  /** Returns the current lists of the presence channels among these, for a subscriber that starts at this cursor. */
  lists(channels: readonly Channel[], cursor: string): readonly DeliveredMessage[] {
    return channels.flatMap(({ name, ring }) => {
      const list = isPresenceName(name) ? ring.at(0) : undefined
      return list ? toDelivered(list, cursor, false) : []
    })
  }

  /** Returns the one answer that this poll gets now, or none. All that it has not read yet is in the channels that have changed. */
  offer(poll: Subscription, channels: readonly Channel[], before: Position): readonly Answer[] {
    const reading = this.ofSubscription(poll, before)
    const found = unread(channels, reading, this.#page(poll.limit))
    const gap = poll.gap ?? gapOf(channels, reading)
    if (found.length === 0 && (gap === undefined || gap === poll.gap)) return []
    return [this.make(channels, reading, found, gap)]
  }

  /** Returns all messages since `before`. Streams stay open, so long answers are split. */
  *pages(channels: readonly Channel[], before: Position): Generator<Answer> {
    const page = this.#page(this.context.options.streamBatchMax)
    const at = this.#at(before)
    for (let isFirst = true; ; isFirst = false) {
      const found = unread(channels, at, page)
      const gap = gapOf(channels, at)
      if (found.length === 0 && !(isFirst && gap)) return
      yield this.make(channels, at, found, gap)
    }
  }

  /** Moves the subscriber past these messages. If nothing else is left, it is then at the end of the order. */
  make(
    channels: readonly Channel[],
    reading: ReadPosition,
    entries: readonly Entry[],
    gap: GapReason | undefined,
  ): Answer {
    const { orderedLog, results, options } = this.context
    if (gap === 'unknown_origin') reading.markGapReported()
    // The subscriber hears of deleted messages once.
    reading.missed = undefined
    let last = ''
    // `map` creates another kind of array than a loop, and V8 would then compile all code that reads it twice.
    const messages = new Array<DeliveredMessage>(entries.length)
    let i = 0
    let isSelected: ((channel: Channel) => boolean) | undefined
    const messageWork = answerWork.message + reading.unknownOrigins.length * answerWork.origin
    results.work += channels.length + messageWork
    for (const entry of entries) {
      const late = entry.time < reading.time
      last = reading.take(entry)
      const message = toDelivered(entry, last, late)
      results.work += messageWork + Math.floor(bytesOf(entry) * answerWork.byte)
      if (entry.channelRef instanceof SharedChannels) {
        isSelected ??= selecting(reading.names ?? channels.map(({ name }) => name))
        results.work += entry.channelRef.all.length
        // The subscriber never learns of the channels that it does not follow.
        const names = entry.channelRef.all.filter(isSelected).map(({ name }) => name)
        messages[i++] = onChannels(message, names)
      } else messages[i++] = message
    }
    // The cursor moves only now, or it could pass a floor before the gap is reported.
    if (reading.scanned) {
      // The id of an old record may name origins that are forgotten by now, so it is not used.
      reading.take(reading.scanned)
      last = reading.text()
    }
    const isLast = last !== '' && (reading.hasMore || endsAt(orderedLog, entries.at(-1), last))
    if (!reading.hasMore && !isLast) reading.merge(orderedLog.position())
    const first =
      gap && (oldest(countMatches(channels) > options.patternChannelsMax ? [] : listed(channels)) ?? entries[0])
    const answer = results.makeAnswer(messages, isLast ? last : reading.text(), gap, first && idOf(first))
    if (!reading.hasMore) return answer
    // A quiet channel may keep older messages than a busy one has lost. Its later pages must not repeat the gap.
    if (gap || reading.reported || reading.isFresh) reading.reported = lossesAhead(channels, reading)
    const cursor = reading.reported ? withReported(answer.cursor, reading.reported) : answer.cursor
    // A spread would cost a fifth of a short page.
    return gap ? { ...answer, cursor, more: true } : { messages, cursor, more: true }
  }
}

/** Returns a message as a subscriber of these of its channels gets it. */
export const onChannels = (message: DeliveredMessage, channels: readonly string[]): DeliveredMessage => {
  const [channel = ''] = channels
  return channels.length > 1 ? { ...message, channel, channels } : { ...message, channel }
}

/** Returns why the subscriber has missed messages on these channels, if it has. */
export const gapOf = (channels: readonly Channel[], reading: ReadPosition): GapReason | undefined => {
  const { orderedLog } = reading
  if (reading.isFresh)
    return reading.isEarliest && channels.some(({ losses }) => losses.size > 0) ? 'evicted' : undefined
  if (reading.hasNewGap) return 'unknown_origin'
  if (reading.missed) return reading.missed
  if (Math.max(reading.time, reading.reported?.time ?? 0) < orderedLog.horizon) return 'evicted'
  for (const origin of orderedLog.origins) if (reading.lacks(origin, origin.evictedUpTo)) return 'evicted'
  for (const { losses } of channels) {
    // Most channels have no floors, and asking for the size is faster than starting a loop.
    if (losses.size === 0) continue
    for (const [origin, floor] of losses) if (reading.lacks(origin, floor.seq)) return 'evicted'
  }
  return undefined
}

/** Returns how far these channels have lost messages, unless the subscriber has passed all of that. */
const lossesAhead = (channels: readonly Channel[], reading: ReadPosition): Position | undefined => {
  const { origins, ids, horizon } = reading.orderedLog
  const seqs = origins.map((origin) => {
    const lost = channels.reduce((seq, { losses }) => Math.max(seq, losses.get(origin)?.seq ?? 0), origin.evictedUpTo)
    return lost > (reading.seqs[origin.slot] ?? 0) ? lost : 0
  })
  return reading.time < horizon || seqs.some((seq) => seq > 0) ? { time: horizon, origins: ids, seqs } : undefined
}

const oldest = (channels: readonly Channel[]): Entry | undefined =>
  channels
    .map(({ ring }) => ring.at(0))
    .filter((entry) => entry !== undefined)
    .sort(byOrder)[0]

/** True if the id of this message is also the current position of this node. No other cursor is then needed. */
const endsAt = (orderedLog: OrderedLog, entry: Entry | undefined, id: string): boolean => {
  if (entry?.time !== orderedLog.lastTime || idOf(entry) !== id) return false
  const { position } = entry
  return position?.origins === orderedLog.ids && orderedLog.committed.every((seq, slot) => position.seqs[slot] === seq)
}

const toDelivered = ({ channel, head, tail, attributes }: Entry, id: string, late: boolean): DeliveredMessage => ({
  channel,
  head,
  tail,
  id,
  late,
  attributes,
})
