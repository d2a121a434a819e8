import { createParser, type EventSourceMessage } from 'eventsource-parser'
import { type Entry, readGap, readMessage, readPage } from './core/event.js'
import type { Pool } from './core/pool.js'
import type { Http } from './http.js'
import type { ClientOptions } from './options.js'
import { type ByteStream, Limit, type Ports } from './ports.js'
import { foreignResponse, RetryableError, streamError, toClientError } from './retryable-error.js'

/** What the parts of a client share. */
export interface ClientContext {
  readonly ports: Ports
  readonly http: Http
  readonly pool: Pool
  readonly options: ClientOptions
  /** The path `/{database}/bus`. */
  readonly path: string
  /** Aborts when the client is closed. */
  readonly signal: AbortSignal
}

export interface StreamRequest extends Pick<ClientContext, 'ports' | 'http' | 'path' | 'signal'> {
  readonly options: Pick<ClientOptions, 'attemptMs' | 'waitMs' | 'silenceMs' | 'pageCount'>
  readonly server: string
  readonly channels: readonly string[]
  readonly from: string
  /** Adds the JSON text to each message. */
  readonly withText: boolean
}

/**
 * Reads from one node. The first result means that the node accepted the request.
 * Results are in order and complete. The next one is read after the previous one was processed.
 * It throws `RetryableError`, `RefusedError` or the reason of the signal. It returns to be called again at once.
 */
export type Transport = (request: StreamRequest) => AsyncGenerator<readonly Entry[], void, void>

/** Reads by repeated requests to `POST /{database}/bus/poll`. */
export const poll: Transport = async function* ({ http, options, server, path, channels, from, withText, signal }) {
  let at = from
  // The first request returns at once. Its cursor ensures that later messages are not missed.
  for (let waitMs = 0; ; waitMs = options.waitMs) {
    const body = JSON.stringify({ channels, cursor: at, limit: options.pageCount, timeout: waitMs / 1000 })
    const request = { method: 'POST', path: `${path}/poll`, body } as const
    const { text } = await http.send(server, request, waitMs + options.attemptMs, signal)
    const { entries, cursor } = readPageOf(server, text, withText)
    at = cursor
    yield entries
  }
}

/** Parses a response. Invalid text may come from a proxy, so another server is tried. */
const readPageOf = (server: string, text: string, withText: boolean): ReturnType<typeof readPage> => {
  try {
    return readPage(text, withText)
  } catch (error) {
    throw toClientError(server, error)
  }
}

/** After this many streams that never opened, polls are used. */
const failuresMax = 3
/** How long polls are used before the next attempt to open a stream. */
const pollMs = 600_000

/**
 * Reads by polls if no stream opens. Some proxies hold an event stream back until it ends, or refuse WebSockets.
 * If a poll fails as well, no node answers. Then streams are tried again.
 */
export const orPoll = (stream: Transport): Transport => {
  /** Streams in a row that never opened. */
  let failures = 0
  return async function* (request) {
    if (failures < failuresMax) {
      failures++
      for await (const entries of stream(request)) {
        failures = 0
        yield entries
      }
      return
    }
    failures = 0
    const endMs = request.ports.now() + pollMs
    for await (const entries of poll(request)) {
      const isOver = request.ports.now() >= endMs
      failures = isOver ? failuresMax - 1 : failuresMax
      yield entries
      if (isOver) return
    }
  }
}

/** Maximum characters of one event. */
const eventMax = 32 * 2 ** 20

/** Reads `GET /{database}/bus/events` with `fetch`. Unlike an EventSource, it can send a token and pause. */
export const sse: Transport = async function* (request) {
  const limit = new Limit(request.ports, request.signal)
  try {
    yield* read(request, limit)
    throw new RetryableError(request.server, 'the stream ended')
  } catch (error) {
    request.signal.throwIfAborted()
    throw toClientError(request.server, error)
  } finally {
    limit.abort()
  }
}

async function* read(request: StreamRequest, limit: Limit): AsyncGenerator<readonly Entry[], void, void> {
  const { options, server } = request
  limit.set(options.attemptMs, `no answer within ${options.attemptMs / 1000} s`)
  const body = await open(request, limit.signal)
  const reader = body.getReader()
  const decoder = new TextDecoder()
  const events: EventSourceMessage[] = []
  let retryMs: number | undefined
  const parser = createParser({
    maxBufferSize: eventMax,
    onEvent: (event) => events.push(event),
    onRetry: (ms) => {
      retryMs = ms
    },
    onError: ({ type }) => {
      // The standard says to ignore the other errors: unknown fields and invalid delays.
      if (type === 'max-buffer-size-exceeded') throw new RangeError('an event is too long')
    },
  })
  let isNode = false
  for (;;) {
    limit.set(options.silenceMs, 'the stream is silent')
    const { done, value } = await reader.read()
    // The time that the subscriber needs does not count as silence.
    limit.pause()
    if (done) throw new RetryableError(server, 'the stream ended', { hintMs: retryMs ?? 0 })
    parser.feed(decoder.decode(value, { stream: true }))
    if (!isNode) isNode = checkFirst(events[0], server)
    const entries = events.splice(0).map((event) => entryOf(event, request, retryMs))
    if (entries.length > 0) yield entries
  }
}

const streamType = 'text/event-stream'

const open = async (
  { http, server, path, channels, from }: StreamRequest,
  signal: AbortSignal,
): Promise<ByteStream> => {
  const query = new URLSearchParams()
  for (const channel of channels) query.append('channel', channel)
  const isWord = from === 'now' || from === 'earliest'
  if (isWord) query.set('from', from)
  const headers = { accept: streamType, ...(isWord ? {} : { 'last-event-id': from }) }
  const request = { method: 'GET', path: `${path}/events?${query}`, headers } as const
  const reply = await http.open(server, request, signal)
  const type = reply.headers.get('content-type') ?? streamType
  if (!type.toLowerCase().startsWith(streamType)) throw foreignResponse(server, request.path, reply)
  if (!reply.body) throw new RetryableError(server, 'the stream is empty')
  return reply.body
}

/** Checks that a stream begins with a position or an error. Cursors of other streams would be useless. */
const checkFirst = (first: EventSourceMessage | undefined, server: string): boolean => {
  if (first && first.event !== 'position' && first.event !== 'end')
    throw new RetryableError(server, 'this stream of events is not from a node')
  return first !== undefined
}

const entryOf = (
  { event = 'message', data, id }: EventSourceMessage,
  { server, withText }: StreamRequest,
  retryMs: number | undefined,
): Entry => {
  if (event === 'message') return readMessage(data, withText)
  if (event === 'gap') return readGap(data, id || undefined)
  if (event === 'end') throw streamError(server, JSON.parse(data).error ?? {}, retryMs)
  return id ? { cursor: id } : {}
}
