import { STATUS_CODES } from 'node:http'
import type { Answer } from '../core/protocol.js'
import { type Body, framed } from '../runtime/rope.js'

/** Caches the result of a function for the last object. */
export class LastResult<Key extends object, Value> {
  #last: { readonly key: Key; readonly value: Value } | undefined

  constructor(private readonly make: (key: Key) => Value) {}

  of(key: Key): Value {
    if (this.#last?.key === key) return this.#last.value
    const value = this.make(key)
    this.#last = { key, value }
    return value
  }
}

/** Returns names and values in turn, which is the form of headers here. */
export const headerList = (headers: { readonly [name: string]: string }): readonly string[] =>
  Object.entries(headers).flat()

export const json = headerList({
  'Content-Type': 'application/json',
  'Cache-Control': 'no-store',
  'X-Content-Type-Options': 'nosniff',
})

const headText = (headers: readonly string[]): string => {
  let text = ''
  for (let i = 0; i < headers.length; i += 2) text += `${headers[i]}: ${headers[i + 1]}\r\n`
  return text
}

const okLine = `HTTP/1.1 200 OK\r\n${headText(json)}`
interface ResponseParts {
  readonly status: number
  readonly headers: readonly string[]
  readonly body: Body
  /** True if the connection closes after the response. */
  readonly isLast: boolean
  /** True if the request asked for the head only. */
  readonly isHead?: boolean
}

/** Returns the body of the response to a poll. */
export type PollFormat = (answer: Answer) => Body

/** The last result of polls in one format. */
interface SharedResponse {
  readonly answer: Answer
  readonly body: Body
  /** The whole response without CORS headers, and how many subscribers have had it. */
  text: Body | undefined
  subscribers: number
}

/** Builds whole responses. Many subscribers often get the same result, so the last one is cached. */
export class Responses {
  readonly #keepAlive: string
  /** The header `Date`, and its time in seconds. */
  #date = ''
  #second = -1
  readonly #shared = new Map<PollFormat, SharedResponse>()

  constructor(keepAliveMs: number) {
    this.#keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveMs / 1000)}\r\n\r\n`
  }

  of({ status, headers, body, isLast, isHead = false }: ResponseParts): Body {
    const length = status === 204 || status === 304 ? '' : `Content-Length: ${body.length}\r\n`
    const end = this.#dateLine() + (isLast ? 'Connection: close\r\n\r\n' : this.#keepAlive)
    return framed(
      `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${headText(headers)}${length}${end}`,
      isHead ? '' : body,
    )
  }

  /** Returns the head of a response that lasts as long as its connection. */
  streamHead(headers: readonly string[]): string {
    return `HTTP/1.1 200 OK\r\n${headText(headers)}${this.#dateLine()}\r\n`
  }

  /** Returns a successful response without CORS headers. */
  ok(body: Body): Body {
    return framed(`${okLine}Content-Length: ${body.length}\r\n${this.#dateLine()}${this.#keepAlive}`, body)
  }

  /** Returns the body of the response to a poll. */
  pollBody(format: PollFormat, answer: Answer): Body {
    return this.#sharedOf(format, answer).body
  }

  /** Returns the successful response to a poll, without CORS headers. */
  shared(format: PollFormat, answer: Answer): Body {
    const shared = this.#sharedOf(format, answer)
    shared.text ??= this.ok(shared.body)
    // Joins the parts of the string when the second subscriber needs it, so that V8 does not join them for each.
    if (++shared.subscribers === 2 && typeof shared.text === 'string')
      shared.text = Buffer.from(shared.text, 'latin1').toString('latin1')
    return shared.text
  }

  #sharedOf(format: PollFormat, answer: Answer): SharedResponse {
    const last = this.#shared.get(format)
    if (last?.answer === answer) return last
    const shared = { answer, body: format(answer), text: undefined, subscribers: 0 }
    this.#shared.set(format, shared)
    return shared
  }

  #dateLine(): string {
    const second = Math.floor(Date.now() / 1000)
    if (second !== this.#second) {
      this.#second = second
      this.#date = `Date: ${new Date(second * 1000).toUTCString()}\r\n`
    }
    return this.#date
  }
}
