// Builds HTTP responses as strings. Subscribers that receive the same messages and cursor share one string.
import { STATUS_CODES } from 'node:http'
import type { Delivery } from '../../core/step.js'
import { type Output, wrapOutput } from '../runtime/rope.js'

/** Memoizes a function for its most recent argument. */
export class LastResult<Key extends object, Value> {
  #last: { readonly key: Key; readonly value: Value } | undefined

  constructor(private readonly create: (key: Key) => Value) {}

  get(key: Key): Value {
    if (this.#last?.key === key) return this.#last.value
    const value = this.create(key)
    this.#last = { key, value }
    return value
  }
}

/** Converts headers to the form that this module uses: one flat list in which names and values alternate. */
export const headerList = (headers: { readonly [name: string]: string }): readonly string[] =>
  Object.entries(headers).flat()

export const json = headerList({
  'Content-Type': 'application/json',
  'Cache-Control': 'no-store',
  'X-Content-Type-Options': 'nosniff',
})

/** Formats a list of alternating names and values as header lines. */
const formatHeaders = (headers: readonly string[]): string => {
  let text = ''
  for (let i = 0; i < headers.length; i += 2) text += `${headers[i]}: ${headers[i + 1]}\r\n`
  return text
}

const okLine = `HTTP/1.1 200 OK\r\n${formatHeaders(json)}`
interface ResponseParts {
  readonly status: number
  readonly headers: readonly string[]
  readonly body: Output
  /** True if the connection is closed after this response. */
  readonly isLast: boolean
  /** True for the response to a HEAD request, which has the headers of the body but not the body itself. */
  readonly isHead?: boolean
}

/** Formats the messages and the cursor that a long poll has received as the body of its HTTP response. */
export type PollFormat = (delivery: Delivery) => Output

/** A cache entry: the latest poll result that was formatted in one format, with the resulting body. */
interface SharedResponse {
  readonly delivery: Delivery
  readonly body: Output
  /** The complete HTTP response without CORS headers. It is built when first needed. */
  text: Output | undefined
  /** How many subscribers have been sent this cached response (`text`). */
  subscribers: number
}

/**
 * Builds complete responses. One message often completes many polls in a row, so the latest response of each format is
 * cached.
 */
export class Responses {
  readonly #keepAlive: string
  /** The cached `Date` header. */
  #date = ''
  /** The Unix time, in seconds, for which `#date` is valid. */
  #second = -1
  readonly #shared = new Map<PollFormat, SharedResponse>()

  constructor(keepAliveMs: number) {
    this.#keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveMs / 1000)}\r\n\r\n`
  }

  /** Returns a complete response with these parts, and adds the headers `Content-Length`, `Date` and `Connection`. */
  build({ status, headers, body, isLast, isHead = false }: ResponseParts): Output {
    const length = status === 204 || status === 304 ? '' : `Content-Length: ${body.length}\r\n`
    const end = this.#dateLine() + (isLast ? 'Connection: close\r\n\r\n' : this.#keepAlive)
    return wrapOutput(
      `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${formatHeaders(headers)}${length}${end}`,
      isHead ? '' : body,
    )
  }

  /** Returns the head of an open-ended response, such as SSE, which lasts as long as its connection. */
  formatOpenEndedHead(headers: readonly string[]): string {
    return `HTTP/1.1 200 OK\r\n${formatHeaders(headers)}${this.#dateLine()}\r\n`
  }

  /** Returns a complete response with status 200, for a client that needs no CORS headers. */
  formatOk(body: Output): Output {
    return wrapOutput(`${okLine}Content-Length: ${body.length}\r\n${this.#dateLine()}${this.#keepAlive}`, body)
  }

  /** Returns only the body of the response to a poll, for a client that needs headers of its own. */
  formatPollBody(format: PollFormat, delivery: Delivery): Output {
    return this.#getShared(format, delivery).body
  }

  /**
   * Returns the complete response to a long poll, for clients that need no CORS headers. Polls that receive the same
   * messages and cursor get the same cached string.
   */
  formatShared(format: PollFormat, delivery: Delivery): Output {
    const shared = this.#getShared(format, delivery)
    shared.text ??= this.formatOk(shared.body)
    // When a second subscriber needs the same response, flatten the string: V8 keeps a concatenated string as a tree of
    // pieces, and would otherwise walk that tree for every socket write.
    shared.subscribers++
    if (shared.subscribers === 2 && typeof shared.text === 'string')
      shared.text = Buffer.from(shared.text, 'latin1').toString('latin1')
    return shared.text
  }

  /** Returns the cached response for this delivery and format. Any other delivery replaces the format's cache entry. */
  #getShared(format: PollFormat, delivery: Delivery): SharedResponse {
    const last = this.#shared.get(format)
    if (last?.delivery === delivery) return last
    const shared = { delivery, body: format(delivery), text: undefined, subscribers: 0 }
    this.#shared.set(format, shared)
    return shared
  }

  /** Returns the `Date` header line, which is formatted at most once a second. */
  #dateLine(): string {
    const second = Math.floor(Date.now() / 1000)
    if (second !== this.#second) {
      this.#second = second
      this.#date = `Date: ${new Date(second * 1000).toUTCString()}\r\n`
    }
    return this.#date
  }
}
