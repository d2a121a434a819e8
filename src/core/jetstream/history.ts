import { onChannels } from '../channels/answer-builder.js'
import { isJoined, Selection } from '../channels/names.js'
import type { ReadPosition } from '../channels/read-position.js'
import type { LogContext } from '../engine.js'
import { overloaded, type Refusal } from '../errors.js'
import type { OwnedMessage } from '../log/record.js'
import type { DeliveredMessage, GapReason, Poll, Subscriber } from '../protocol.js'
import type { DatabaseEvent, StreamMessage } from './port.js'
import { type DatabaseContext, endOf, placeOf, type StreamLog, seqAfter } from './stream-log.js'

/** Time limit for one page. */
const pageMs = 5000
/** For each database: pages that are fetched at the same time, and subscribers that wait for a page. */
const pagesMax = 4
const subscribersMax = 1000

/** A part of the stream that is fetched once for all subscribers that need it. */
interface Page {
  readonly number: number
  readonly from: number
  readonly subscribers: HistorySubscriber[]
  /** Infinite until the page is requested. */
  untilMs: number
}

export const unreadable = (reason: string): Refusal => ({
  code: 'not_ready',
  reason: `JetStream cannot return old messages now: ${reason}`,
})

/**
 * Reads old messages from the stream, for subscribers that want more than this node keeps. It fetches page after page
 * until it finds messages, or reaches those that this node keeps.
 */
export class History {
  fetches = 0
  readonly #pages = new Map<number, Page>()
  readonly #subscribers = new Map<Subscriber, HistorySubscriber>()
  #number = 0

  constructor(readonly database: DatabaseContext) {}

  get waiting(): number {
    return this.#subscribers.size
  }

  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const { untilMs } of this.#pages.values()) nextMs = Math.min(nextMs, untilMs)
    return nextMs
  }

  read(poll: Poll, start: ReadPosition): void {
    const { order, context } = this.database
    if (this.#subscribers.size >= subscribersMax) {
      context.results.refuse(poll, overloaded('history', 'too many clients read old messages from JetStream'))
      return
    }
    const subscriber = new HistorySubscriber(poll, start, order, context)
    this.#subscribers.set(poll.subscriber, subscriber)
    this.#want(subscriber)
  }

  cancel(subscriber: Subscriber): void {
    this.#subscribers.delete(subscriber)
  }

  #want(subscriber: HistorySubscriber): void {
    const from = subscriber.loadFrom
    for (const page of this.#pages.values())
      if (page.from === from) {
        page.subscribers.push(subscriber)
        return
      }
    const number = ++this.#number
    this.#pages.set(number, { number, from, subscribers: [subscriber], untilMs: Number.POSITIVE_INFINITY })
    this.#fetch()
  }

  /** Requests pages in order of arrival, up to the limit. */
  #fetch(): void {
    const { name, context } = this.database
    let count = 0
    for (const page of this.#pages.values()) {
      if (++count > pagesMax) return
      if (page.untilMs < Number.POSITIVE_INFINITY) continue
      page.untilMs = context.results.nowMs + pageMs
      this.fetches++
      const request = { is: 'fetch', database: name, fetch: page.number, from: page.from } as const
      context.results.emit({ type: 'log', request })
    }
  }

  heard(event: DatabaseEvent): void {
    if (event.is !== 'fetched' && event.is !== 'unfetched') return
    const page = this.#pages.get(event.fetch)
    if (!page) return
    this.#pages.delete(page.number)
    if (event.is === 'unfetched') this.#fail(page, event.reason)
    else if (event.stream !== this.database.order.origin.id) this.#fail(page, 'the stream was created again')
    else for (const subscriber of page.subscribers) this.#read(subscriber, event.packets, event.ends)
    this.#fetch()
  }

  #fail({ subscribers }: Page, reason: string): void {
    for (const { poll } of subscribers)
      if (this.#subscribers.delete(poll.subscriber)) this.database.context.results.refuse(poll, unreadable(reason))
  }

  #read(subscriber: HistorySubscriber, packets: readonly StreamMessage[], ends: boolean): void {
    const { poll, found } = subscriber
    const { results } = this.database.context
    if (this.#subscribers.get(poll.subscriber) !== subscriber) return
    subscriber.read(packets, ends)
    const { gap, cursor } = subscriber
    if (found.length === 0 && !gap && !subscriber.isThrough) {
      this.#want(subscriber)
      return
    }
    this.#subscribers.delete(poll.subscriber)
    if (found.length > 0) {
      const answer = results.makeAnswer(found, cursor, gap, found[0]?.id)
      results.answer([poll.subscriber], { ...answer, more: true }, poll.isStream)
      return
    }
    const waitMs = Math.max(0, subscriber.untilMs - results.nowMs)
    // The subscribers report the gap together with the messages that are kept.
    const from = gap ? poll.from : { cursor }
    this.database.order.store.subscribers.poll({ ...poll, from, waitMs })
  }

  tick(): void {
    for (const page of this.#pages.values()) {
      if (page.untilMs > this.database.context.results.nowMs) continue
      this.#pages.delete(page.number)
      this.#fail(page, 'the log does not answer')
      this.#fetch()
    }
  }

  /** Refuses all subscribers that wait for a page. */
  endAll(refusal: Refusal): void {
    for (const { poll } of this.#subscribers.values()) this.database.context.results.refuse(poll, refusal)
    this.#subscribers.clear()
    this.#pages.clear()
  }
}

/** How many messages it goes back to find repeated keys, if the sender had not read the whole stream. */
const backMax = 1000

/**
 * Collects the answer for one subscriber from pages of old messages. Keys count as in the order: a message is a
 * repetition if its key was used after the last message that its sender had read.
 */
class HistorySubscriber {
  readonly found: DeliveredMessage[] = []
  place: number
  gap: GapReason | undefined
  /** True if the answer is full, or nothing more can be added. */
  done = false
  /** The next message to fetch, and the first that was fetched. */
  loadFrom: number
  #loadedFrom: number
  #isFresh: boolean
  #isBack = false
  #bytes = 0
  readonly untilMs: number
  readonly #bytesMax: number
  readonly #channels: Selection
  /** For each key, the place of its last message. */
  readonly #keys = new Map<string, number>()

  constructor(
    readonly poll: Poll,
    start: ReadPosition,
    readonly order: StreamLog,
    { options, results }: LogContext,
  ) {
    this.untilMs = results.nowMs + poll.waitMs
    this.#bytesMax = poll.bytes ?? options.answerBytes
    this.#channels = new Selection(poll.channels)
    this.place = order.reached(start)
    this.#isFresh = start.isFresh || start.missed !== undefined
    this.gap = start.missed
    this.loadFrom = this.from
    this.#loadedFrom = this.from
  }

  /** The first message of the stream that the subscriber needs. */
  get from(): number {
    return Math.max(1, seqAfter(this.place))
  }

  /** The cursor for the subscriber's next poll. */
  get cursor(): string {
    return this.order.idAt(this.place)
  }

  /** From this place on, this node keeps all messages. */
  get #kept(): number {
    return this.order.keptFrom(this.poll)
  }

  get isThrough(): boolean {
    return this.place >= this.#kept
  }

  /** Reads a page. `ends`: the stream has no more messages. */
  read(packets: readonly StreamMessage[], ends: boolean): void {
    for (const packet of packets) {
      if (packet.seq >= this.from && !this.#pass(packet)) return
      if (packet.seq < this.from) this.#learn(packet)
      this.loadFrom = packet.seq + 1
    }
    // Answer with the messages first. The next poll hears of the gap after them.
    if ((ends || packets.length === 0) && this.found.length === 0) this.#jump(this.#kept)
  }

  /** Returns false if the answer is complete for now. */
  #pass(packet: StreamMessage): boolean {
    if (packet.seq > this.from) {
      const isFirst = this.found.length === 0
      if (!isFirst && !this.#isFresh) {
        this.done = true
        return false
      }
      this.#jump(Math.min(endOf(packet.seq - 1), this.#kept))
    }
    if (this.isThrough || this.#goesBack(packet)) return false
    this.#take(packet)
    return !this.done && !this.isThrough
  }

  /** The stream has deleted the messages up to this place. */
  #jump(place: number): void {
    if (place <= this.place) return
    if (!this.#isFresh) this.gap ??= 'evicted'
    this.place = place
  }

  /** Returns true if older messages are needed first, to find out whether this one repeats their keys. */
  #goesBack({ batch }: StreamMessage): boolean {
    const from = (batch?.seen ?? 0) + 1
    if (this.#isBack || from >= this.#loadedFrom || this.from - from > backMax) return false
    if (batch?.messages.every(({ claim }) => claim === undefined)) return false
    if (this.found.length > 0) this.done = true
    else {
      this.#isBack = true
      this.loadFrom = from
      this.#loadedFrom = from
    }
    return true
  }

  #learn({ seq, batch }: StreamMessage): void {
    batch?.messages.forEach((message, i) => {
      this.#repeats(message, placeOf(seq, i, batch.messages.length), endOf(batch.seen))
    })
  }

  #take({ seq, batch }: StreamMessage): void {
    const messages = batch?.messages ?? []
    for (const [i, message] of messages.entries()) {
      const place = placeOf(seq, i, messages.length)
      const repeats = this.#repeats(message, place, endOf(batch?.seen ?? 0))
      if (place <= this.place) continue
      const channels = repeats || this.#hasExpired(message, place) ? [] : this.#channels.among(message.channel)
      if (channels.length > 0 && !this.#give(message, channels, place)) return
      this.place = place
    }
    this.place = endOf(seq)
    this.#isFresh = false
  }

  /** A message with a time to live counts only while this node keeps it, and so knows its age. */
  #hasExpired({ ttlMs }: OwnedMessage, place: number): boolean {
    return (
      ttlMs !== undefined && (this.order.origin.at(place)?.expiresMs ?? 0) <= this.order.store.context.results.nowMs
    )
  }

  #repeats({ claim, number }: OwnedMessage, place: number, seen: number): boolean {
    if (claim === undefined) return false
    const key = `${claim.subject}\0${claim.key}\0${number}`
    const holder = this.#keys.get(key)
    if (holder !== undefined && holder > seen) return true
    this.#keys.set(key, place)
    return false
  }

  /** Returns false if the answer has no room for the message. */
  #give({ channel, head, tail, attributes }: OwnedMessage, channels: readonly string[], place: number): boolean {
    const bytes = head.length + tail.length + (isJoined(channel) ? channel.length : 0)
    if (this.found.length > 0 && this.#bytes + bytes > this.#bytesMax) {
      this.done = true
      return false
    }
    this.#bytes += bytes
    this.found.push(onChannels({ channel, head, tail, id: this.order.idAt(place), late: false, attributes }, channels))
    if (this.found.length < this.poll.limit) return true
    this.place = place
    this.done = true
    return false
  }
}
