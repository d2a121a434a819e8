import { STATUS_CODES } from 'node:http'
import { pollBody } from '../api/poll.js'
import type { PollFormat } from '../api/request.js'
import { BusError } from '../core/errors.js'
import type { Answer } from '../core/protocol.js'
import { Queue } from '../runtime/queue.js'
import { type Body, framed } from '../runtime/rope.js'
import type { Connections } from './connections.js'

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

export const json: readonly string[] = [
  'Content-Type',
  'application/json',
  'Cache-Control',
  'no-store',
  'X-Content-Type-Options',
  'nosniff',
]

const headText = (headers: readonly string[]): string => {
  let text = ''
  for (let i = 0; i < headers.length; i += 2) text += `${headers[i]}: ${headers[i + 1]}\r\n`
  return text
}

const okLine = `HTTP/1.1 200 OK\r\n${headText(json)}`
/** Heads for bodies up to this length are kept for a second. */
const okHeadsMax = 4096
/** Tells proxies to pass on each event at once. */
export const eventHeaders: readonly string[] = [
  'Content-Type',
  'text/event-stream; charset=utf-8',
  'Cache-Control',
  'no-cache, no-transform',
  'X-Accel-Buffering',
  'no',
]

interface ResponseParts {
  readonly status: number
  readonly headers: readonly string[]
  readonly body: Body
  /** True if the connection closes after the response. */
  readonly last: boolean
}

/** The response to a poll, and how many subscribers have had it. */
interface SharedResponse {
  readonly answer: Answer
  text: Body
  subscribers: number
}

/** Builds whole responses, as node:http would. Many subscribers often get the same result, so the last one is cached. */
export class Responses {
  readonly #keepAlive: string
  /** The header `Date`, and its time in seconds. */
  #date = ''
  #second = -1
  #okHeads = new Array<string | undefined>(okHeadsMax)
  readonly #bodies = {
    bus: new LastResult((answer: Answer) => pollBody('bus', answer)),
    page: new LastResult((answer: Answer) => pollBody('page', answer)),
  }
  readonly #shared: { [Format in PollFormat]?: SharedResponse } = {}

  constructor(keepAliveMs: number) {
    this.#keepAlive = `Connection: keep-alive\r\nKeep-Alive: timeout=${Math.floor(keepAliveMs / 1000)}\r\n\r\n`
  }

  of({ status, headers, body, last }: ResponseParts): Body {
    const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${headText(headers)}Content-Length: ${body.length}\r\n`
    // Node:http sends the headers in this order.
    const date = this.#dateLine()
    return framed(head + (last ? `Connection: close\r\n${date}\r\n` : date + this.#keepAlive), body)
  }

  /** Returns a successful response without CORS headers. Only its length and date vary, so its head is cached. */
  ok(body: Body): Body {
    return framed(this.#okHead(body.length), body)
  }

  /** Returns the body of the response to a poll. */
  pollBody(format: PollFormat, answer: Answer): Body {
    return this.#bodies[format].of(answer)
  }

  /** Returns the successful response to a poll, without CORS headers. */
  shared(format: PollFormat, answer: Answer): Body {
    let shared = this.#shared[format]
    if (shared?.answer !== answer) {
      shared = { answer, text: this.ok(pollBody(format, answer)), subscribers: 0 }
      this.#shared[format] = shared
    }
    // Joins the parts of the string when the second subscriber needs it, so that V8 does not join them for each subscriber.
    if (++shared.subscribers === 2 && typeof shared.text === 'string')
      shared.text = Buffer.from(shared.text, 'latin1').toString('latin1')
    return shared.text
  }

  /** Returns the head of a successful response. Heads are cached for a second, because the date is in them. */
  #okHead(length: number): string {
    const date = this.#dateLine()
    const known = length < okHeadsMax ? this.#okHeads[length] : undefined
    if (known !== undefined) return known
    const whole = `${okLine}Content-Length: ${length}\r\n${date}${this.#keepAlive}`
    if (length < okHeadsMax) this.#okHeads[length] = Buffer.from(whole).toString('latin1')
    return whole
  }

  #dateLine(): string {
    const second = Math.floor(Date.now() / 1000)
    if (second !== this.#second) {
      this.#second = second
      this.#date = `Date: ${new Date(second * 1000).toUTCString()}\r\n`
      this.#okHeads.fill(undefined)
    }
    return this.#date
  }
}

interface Waiting {
  start(): void
  fail(error: unknown): void
}

/** Bytes of responses that are built without a pause. Beyond this, other requests are handled between two polls. */
const stretchBytes = 2 ** 17

/**
 * Spreads the work of large responses, because hundreds of clients may poll for megabytes at the same moment. Small
 * responses are not delayed.
 */
export class ResponseQueue {
  readonly #waiting = new Queue<Waiting>()
  #builtBytes = 0
  #immediate: NodeJS.Immediate | undefined

  constructor(private readonly connections: Pick<Connections, 'unsentBytes' | 'outboundTotalBytes'>) {}

  /** True if the next poll must wait. */
  get isBusy(): boolean {
    return this.#builtBytes >= stretchBytes || this.#waiting.length > 0
  }

  /** A response of this size was built. */
  built(bytes: number): void {
    this.#builtBytes += bytes
    if (this.#builtBytes >= stretchBytes) this.#immediate ??= setImmediate(() => this.#run())
  }

  /** Calls `go` when it is this poll's turn, or `fail` if clients have left too many responses unread by then. */
  wait(waiting: Waiting): void {
    this.#waiting.add(waiting)
    this.#immediate ??= setImmediate(() => this.#run())
  }

  #run(): void {
    this.#builtBytes = 0
    this.#immediate = undefined
    while (this.#builtBytes < stretchBytes) {
      const next = this.#waiting.take()
      if (!next) return
      this.#start(next)
    }
    this.#immediate ??= setImmediate(() => this.#run())
  }

  #start({ start, fail }: Waiting): void {
    const { unsentBytes, outboundTotalBytes } = this.connections
    try {
      if (unsentBytes > outboundTotalBytes) {
        throw new BusError('overloaded', 'too many answers are not taken', { limit: 'outbound_total_bytes' })
      }
      start()
    } catch (error) {
      fail(error)
    }
  }
}
