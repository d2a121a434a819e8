import type { ReadPosition } from '../channels/read-position.js'
import { overloaded, type Refusal } from '../errors.js'
import type { Poll, Subscriber } from '../protocol.js'
import type { Database } from './database.js'
import { HistoryReader } from './history-reader.js'
import type { DatabaseEvent, StreamMessage } from './port.js'

/** Time limit for one page. */
const pageMs = 5000
/** For each database: pages that are fetched at the same time, and subscribers that wait for a page. */
const pagesMax = 4
const subscribersMax = 1000

/** A part of the stream that is fetched once for all subscribers that need it. */
interface Page {
  readonly number: number
  readonly from: number
  readonly readers: HistoryReader[]
  /** Infinite until the page is requested. */
  untilMs: number
}

export const unreadable = (reason: string): Refusal => ({
  code: 'not_ready',
  reason: `JetStream cannot return old messages now: ${reason}`,
})

/**
 * Reads old messages from the stream, for subscribers that want more than this node keeps. It fetches page after page until it
 * finds messages, or reaches those that this node keeps.
 */
export class History {
  fetches = 0
  readonly #pages = new Map<number, Page>()
  readonly #subscribers = new Map<Subscriber, HistoryReader>()
  #number = 0

  constructor(readonly database: Database) {}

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
    const reader = new HistoryReader(poll, start, order, context)
    this.#subscribers.set(poll.subscriber, reader)
    this.#want(reader)
  }

  cancel(subscriber: Subscriber): void {
    this.#subscribers.delete(subscriber)
  }

  #want(reader: HistoryReader): void {
    const from = reader.loadFrom
    for (const page of this.#pages.values())
      if (page.from === from) {
        page.readers.push(reader)
        return
      }
    const number = ++this.#number
    this.#pages.set(number, { number, from, readers: [reader], untilMs: Number.POSITIVE_INFINITY })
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
    else for (const reader of page.readers) this.#read(reader, event.packets, event.ends)
    this.#fetch()
  }

  #fail({ readers }: Page, reason: string): void {
    for (const { poll } of readers)
      if (this.#subscribers.delete(poll.subscriber)) this.database.context.results.refuse(poll, unreadable(reason))
  }

  #read(reader: HistoryReader, packets: readonly StreamMessage[], ends: boolean): void {
    const { poll, found } = reader
    const { results } = this.database.context
    if (this.#subscribers.get(poll.subscriber) !== reader) return
    reader.read(packets, ends)
    const { gap, cursor } = reader
    if (found.length === 0 && !gap && !reader.isThrough) {
      this.#want(reader)
      return
    }
    this.#subscribers.delete(poll.subscriber)
    if (found.length > 0) {
      results.answer([poll.subscriber], results.makeAnswer(found, cursor, gap, found[0]?.id), poll.isStream)
      return
    }
    const waitMs = Math.max(0, reader.untilMs - results.nowMs)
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
