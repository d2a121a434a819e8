import { type Limit, overQuota, type Refusal } from '../errors.js'
import { type Cursor, formatCursor } from '../log/cursor.js'
import type { Position } from '../log/record.js'
import type { Entry } from '../log/record-store.js'
import type { Answer, GapReason, Poll, Resubscribe, Subscriber } from '../protocol.js'
import type { Results } from '../results.js'
import { AnswerBuilder, gapOf, type StoreContext } from './answer-builder.js'
import { type Audience, audiencesOf, type Channel, Subscription } from './channel.js'
import { isPresenceName } from './names.js'
import { PatternLimits } from './pattern-limits.js'
import type { ReadPosition } from './read-position.js'
import { PostponedSubscriptions, WaitingList } from './waiting-list.js'

/** A subscriber that may be owed a gap waits no longer. By then, its node usually knows. */
const gapDueMs = 1000

const badCursor: Refusal = { code: 'bad_cursor', reason: 'the cursor is not one that this bus issues' }

const hasList = ({ name, ring }: Channel): boolean => ring.length > 0 && isPresenceName(name)

/** Subscribers that get the same answer. */
interface Group {
  readonly answer: Answer | undefined
  readonly subscribers: Subscriber[]
}

/**
 * Answers polls and streams. Reading and starting to wait happen in the same step, so no message can be missed between
 * them. A waiting subscriber is at the end of the order, and is offered every later message.
 */
export class Subscribers {
  readonly builder: AnswerBuilder
  readonly patterns: PatternLimits
  readonly #results: Results
  readonly #waiting: WaitingList
  readonly #postponed = new PostponedSubscriptions()
  constructor(readonly context: StoreContext) {
    this.#results = context.results
    this.builder = new AnswerBuilder(context)
    this.patterns = new PatternLimits(context)
    this.#waiting = new WaitingList(context.channels)
  }

  /** Polls and streams. */
  get waiting(): number {
    return this.#waiting.size
  }

  get streams(): number {
    return this.#waiting.streams
  }

  get nextMs(): number {
    return this.#postponed.size > 0 ? 0 : this.#waiting.nextMs
  }

  poll(poll: Poll): void {
    try {
      this.#poll(poll)
    } catch (error) {
      this.#fail(error, [poll.subscriber])
    }
  }

  #fail(error: unknown, subscribers: readonly Subscriber[]): void {
    for (const subscriber of subscribers) this.cancel(subscriber)
    this.#results.contain(error, subscribers)
  }

  #poll(poll: Poll): void {
    const start = this.builder.startOf(poll)
    const refusal = start && this.patterns.open(poll, poll.channels)
    if (!start || refusal) this.#reject(poll, refusal ?? badCursor)
    else if (poll.isStream) this.#follow(poll, start)
    else this.#read(poll, start)
  }

  #reject(poll: Poll, refusal: Refusal): void {
    this.cancel(poll.subscriber)
    this.#results.refuse(poll, refusal)
  }

  /** Returns the first messages of a poll, or refuses it. */
  #find(poll: Poll, start: ReadPosition, channels: readonly Channel[]): readonly Entry[] | undefined {
    const find = () => this.builder.find(poll, start, channels)
    const found = start.last === undefined ? find() : this.patterns.search(poll, find)
    if (found && !('code' in found)) return found
    const max = this.context.options.lastChannelsMax
    this.#reject(
      poll,
      found ?? { code: 'bad_request', reason: `last reads at most ${max} channels: use a narrower pattern` },
    )
    return undefined
  }

  #read(poll: Poll, start: ReadPosition): void {
    this.cancel(poll.subscriber)
    const channels = this.context.channels.those(poll)
    start.names = poll.channels
    if (poll.from === 'now' && channels.some(hasList)) {
      const { cursor } = this.builder.empty()
      this.#results.answer([poll.subscriber], { messages: this.builder.lists(channels, cursor), cursor })
      return
    }
    const found = this.#find(poll, start, channels)
    if (!found) return
    const gap = gapOf(channels, start)
    if (found.length > 0 || start.hasMore || (gap && poll.lenientMs === undefined) || poll.waitMs <= 0) {
      this.#results.answer([poll.subscriber], this.builder.make(channels, start, found, gap))
      return
    }
    if (!this.#admits(poll)) return
    const ahead = this.#aheadOf(start, gap)?.cursor()
    const all = channels.length === poll.channels.length ? channels : this.context.channels.openAll(poll)
    this.#wait(poll, all, ahead, gap)
  }

  /** A stream keeps its subscriptions while it reads what it has missed. So no other subscriber can take its place. */
  #follow(poll: Poll, start: ReadPosition): void {
    const { subscriber } = poll
    const stream = this.#streamOf(poll)
    if (!stream) return
    this.#postponed.resume(stream)
    const found = this.#find(poll, start, stream.channels)
    if (!found) return
    const gap = gapOf(stream.channels, start)
    const channels = stream.channels.map(({ name }) => name)
    if (found.length > 0 || start.hasMore || gap) {
      stream.isBehind = true
      this.#results.emit({ type: 'catching_up', subscriber, channels })
      this.#results.answer([subscriber], this.builder.make(stream.channels, start, found, gap), true)
      return
    }
    const ahead = this.#aheadOf(start, gap)
    stream.isBehind = false
    const cursor = (ahead ?? this.builder.tip).text()
    this.#results.emit({ type: 'subscribed', subscriber, cursor, channels })
    if (poll.from === 'now') this.#pushLists(subscriber, stream.channels, cursor)
    if (!ahead) return
    // The subscriber is ahead of this node, so it waits alone, for one answer.
    this.cancel(subscriber)
    this.#wait(poll, this.context.channels.openAll(poll), ahead.cursor())
  }

  /** A stream that starts without a cursor would otherwise see no members until the next change. */
  #pushLists(subscriber: Subscriber, channels: readonly Channel[], cursor: string): void {
    if (!channels.some(hasList)) return
    for (const list of this.builder.lists(channels, cursor))
      this.#results.push([subscriber], { messages: [list], cursor })
  }

  /** Returns the subscription of this stream, a new one if it has other channels now, or none if it is refused. */
  #streamOf(poll: Poll): Subscription | undefined {
    const { subscriber, channels } = poll
    const known = subscriber.subscription
    const isSame = ({ name }: Channel, index: number): boolean => name === channels[index]
    if (known instanceof Subscription && known.isStream && known.channels.length === channels.length)
      if (known.channels.every(isSame)) return known
    this.cancel(subscriber)
    if (!this.#admits(poll)) return undefined
    const stream = new Subscription(
      subscriber,
      this.context.channels.openAll(poll),
      poll.limit,
      0,
      false,
      undefined,
      true,
    )
    this.#waiting.add(stream)
    return stream
  }

  /** A stream that has all messages goes on with other channels. The new ones begin where it is. */
  resubscribe(change: Resubscribe): void {
    const { subscriber } = change
    const stream = subscriber.subscription
    if (!(stream instanceof Subscription)) return
    const refusal = this.patterns.open(change, change.add)
    if (refusal) {
      this.#results.emit({ type: 'refuse', subscriber, ...refusal })
      return
    }
    const added = this.#waiting.change(stream, change)
    this.#postponed.resubscribed(stream)
    if (typeof added === 'string') this.#refuse(subscriber, added)
    else if (change.add.length > 0) {
      const cursor = stream.ahead
        ? formatCursor(stream.ahead)
        : this.builder.ofSubscription(stream, stream.since).text()
      this.#results.emit({ type: 'resubscribed', subscriber, cursor, added: added.map(({ name }) => name) })
      if (stream.isCurrent) this.#pushLists(subscriber, added, cursor)
    }
  }

  /** Returns the position of the subscriber if it is ahead of this node. */
  #aheadOf(start: ReadPosition, gap: GapReason | undefined): ReadPosition | undefined {
    if (start.isFresh) return undefined
    if (gap === 'unknown_origin') start.markGapReported()
    return start.isAhead ? start : undefined
  }

  /** Returns whether this subscriber may wait. If not, refuses it. */
  #admits({ subscriber, database, channels }: Poll): boolean {
    const limit = this.context.usage.limitFor(subscriber, database, channels.length)
    if (limit) this.#refuse(subscriber, limit)
    return limit === undefined
  }

  #refuse(subscriber: Subscriber, limit: Limit): void {
    this.#results.emit({ type: 'refuse', subscriber, ...overQuota(limit, 'too many polls and streams wait') })
  }

  cancel({ subscription }: Subscriber): void {
    if (subscription instanceof Subscription) this.#end(subscription)
  }

  /** Offers the messages since `before` to the subscribers of the changed channels. */
  wake(before: Position): void {
    const changed = this.context.channels.takeDirty()
    if (changed.length === 0) return
    this.#postponed.work = 0
    for (const audience of audiencesOf(changed)) this.#wakeAudience(audience, before)
  }

  /** Answers subscribers that earlier steps have postponed. */
  catchUp(): void {
    this.#postponed.work = 0
    for (const [subscription, channels] of this.#postponed) {
      if (this.#postponed.isOver) return
      const since = this.#postponed.resume(subscription)
      if (since) this.#wakeAudience({ channels, subscriptions: [subscription] }, since)
    }
  }

  #wakeAudience(audience: Audience, before: Position): void {
    try {
      this.#deliver(audience, before)
    } catch (error) {
      const subscribers = audience.subscriptions.map(({ subscriber }) => subscriber)
      this.#fail(error, subscribers)
    }
  }

  #deliver({ channels, subscriptions }: Audience, before: Position): void {
    const streams: Subscriber[] = []
    const groups = new Map<number, Group>()
    for (const subscription of subscriptions) {
      if (subscription.isBehind) continue
      if (subscription.since || this.#postponed.isOver) this.#postponed.postpone(subscription, before, channels)
      else if (subscription.isStream) streams.push(subscription.subscriber)
      else if (subscription.ahead || subscription.gap || subscriptions.length === 1) {
        const answer = this.#offer(subscription, channels, before)
        if (answer && this.#takes(subscription, answer)) this.#results.answer([subscription.subscriber], answer)
      } else this.#group(subscription, groups, channels, before)
    }
    for (const { answer, subscribers } of groups.values())
      if (answer && subscribers.length > 0) this.#results.answer(subscribers, answer)
    if (streams.length === 0) return
    for (const answer of this.builder.pages(channels, before)) {
      this.#postponed.answered(channels, answer.messages.length)
      this.#results.push(streams, answer)
    }
  }

  #offer(poll: Subscription, channels: readonly Channel[], before: Position): Answer | undefined {
    const answer = this.builder.offer(poll, channels, before)
    this.#postponed.answered(channels, answer?.messages.length ?? 0, poll.ahead?.origins.length)
    return answer
  }

  /** Polls with the same limit get the same answer. */
  #group(poll: Subscription, groups: Map<number, Group>, channels: readonly Channel[], before: Position): void {
    const group = groups.get(poll.limit) ?? { answer: this.#offer(poll, channels, before), subscribers: [] }
    groups.set(poll.limit, group)
    if (group.answer && this.#takes(poll, group.answer)) group.subscribers.push(poll.subscriber)
  }

  /** Sends streams that have all messages their current cursor. */
  refreshCursors(subscribers: readonly Subscriber[]): void {
    const current = subscribers.filter(
      ({ subscription }) => subscription instanceof Subscription && subscription.isCurrent,
    )
    if (current.length > 0) this.#results.push(current, this.builder.empty())
  }

  /** Answers polls that have waited long enough. They get no messages, but a new cursor. */
  expire(nowMs: number): void {
    this.#endPolls(this.#waiting.due(nowMs))
  }

  /** Ends this share of all polls and streams. */
  end(share = 1): void {
    const some = (all: readonly Subscription[]): Subscription[] => all.slice(0, Math.ceil(all.length * share))
    this.#endPolls(some(this.#waiting.allPolls()))
    const streams = some(this.#waiting.allStreams())
    const current = streams.filter(({ isCurrent }) => isCurrent).map(({ subscriber }) => subscriber)
    for (const stream of streams) this.#end(stream)
    if (current.length > 0) this.#results.answer(current, this.builder.empty())
  }

  #endPolls(polls: readonly Subscription[]): void {
    const plain: Subscriber[] = []
    for (const poll of polls) {
      const { since, ahead, gap, subscriber, channels } = poll
      this.#end(poll)
      if (!since && !ahead && !gap) plain.push(subscriber)
      else {
        // A postponed subscriber returns with the position from which it has messages to read.
        const at = this.builder.ofSubscription(poll, since)
        at.hasMore = since !== undefined
        this.#results.answer([subscriber], this.builder.make(channels, at, [], at.hasNewGap ? 'unknown_origin' : gap))
      }
    }
    if (plain.length > 0) this.#results.answer(plain, this.builder.empty())
  }

  /** Returns whether the subscriber takes this answer. Tryton's clients hear of a gap only with the next message. */
  #takes(poll: Subscription, { messages, gap }: Answer): boolean {
    if (poll.lenient && messages.length === 0) {
      poll.gap = gap?.reason
      return false
    }
    this.#end(poll)
    return true
  }

  #wait({ subscriber, limit, waitMs, lenientMs }: Poll, channels: Channel[], ahead?: Cursor, gap?: GapReason): void {
    // A whole number needs no object of its own.
    const untilMs = Math.ceil(this.#results.nowMs + (ahead?.marks.includes(2) ? Math.min(waitMs, gapDueMs) : waitMs))
    const poll = new Subscription(subscriber, channels, limit, untilMs, lenientMs !== undefined, ahead)
    poll.gap = gap
    this.#waiting.add(poll)
  }

  #end(subscription: Subscription): void {
    this.#postponed.end(subscription)
    this.#waiting.remove(subscription)
  }
}
