import { type Cursor, idOf, parseCursor } from '../log/cursor.js'
import type { NodeId } from '../log/node-id.js'
import type { Position } from '../log/record.js'
import type { Entry } from '../log/store/entry.js'
import type { Answer, DeliveredMessage, GapReason, Poll } from '../protocol.js'
import type { Channel } from './channel.js'
import type { StoreContext } from './message-store.js'
import { endsAt, gapOf, oldest, recent, toDelivered, unread } from './read-messages.js'
import { ReadPosition } from './read-position.js'
import type { Subscription } from './subscription.js'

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
    if (typeof from === 'object') start.recentMs = 'recentMs' in from ? from.recentMs : lenientMs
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

  find({ limit, bytes }: Poll, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] {
    const { options, results } = this.context
    const bytesMax = bytes ?? options.answerBytes
    return start.recentMs === undefined
      ? unread(channels, start, limit, bytesMax)
      : recent(channels, results.nowMs - start.recentMs, start, limit, bytesMax)
  }

  /** What this poll gets now, if anything. All that it has not read yet is in the channels that have changed. */
  offer(poll: Subscription, channels: readonly Channel[], before: Position): Answer | undefined {
    const { options } = this.context
    const reading = this.ofSubscription(poll, before)
    const found = unread(channels, reading, poll.limit, options.answerBytes)
    const gap = poll.gap ?? gapOf(channels, reading)
    if (found.length === 0 && (gap === undefined || gap === poll.gap)) return undefined
    return this.make(channels, reading, found, gap)
  }

  /** Returns all messages since `before`. Streams stay open, so long answers are split. */
  *pages(channels: readonly Channel[], before: Position): Generator<Answer> {
    const { options } = this.context
    const at = this.#at(before)
    for (let isFirst = true; ; isFirst = false) {
      const found = unread(channels, at, options.streamBatchMax, options.answerBytes)
      const gap = gapOf(channels, at)
      if (found.length === 0 && !(isFirst && gap)) return
      yield this.make(channels, at, found, gap)
    }
  }

  /** Moves the subscriber behind the messages found. If nothing else is left to read, it is then at the end of the order. */
  make(
    channels: readonly Channel[],
    reading: ReadPosition,
    entries: readonly Entry[],
    gap: GapReason | undefined,
  ): Answer {
    const { orderedLog, results } = this.context
    if (gap === 'unknown_origin') reading.markGapReported()
    // The subscriber hears of deleted messages once.
    reading.missed = undefined
    let last = ''
    // `map` creates another kind of array than a loop, and V8 would then compile all subscribers of the array twice.
    const messages = new Array<DeliveredMessage>(entries.length)
    let i = 0
    for (const entry of entries) {
      const late = entry.time < reading.time
      last = reading.take(entry)
      messages[i++] = toDelivered(entry, last, late)
    }
    const isLast = last !== '' && (reading.hasMore || endsAt(orderedLog, entries.at(-1), last))
    if (!reading.hasMore && !isLast) reading.merge(orderedLog.position())
    const first = gap && oldest(channels)
    return results.makeAnswer(messages, isLast ? last : reading.text(), gap, first && idOf(first))
  }
}
