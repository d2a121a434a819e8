import { createParser, type EventSourceMessage } from 'eventsource-parser'
import { type Entry, readGap, readMessage } from './core/event.js'
import { type ByteStream, Limit } from './ports.js'
import { foreignResponse } from './reply-error.js'
import { RetryableError, streamError, toClientError } from './retryable-error.js'
import type { StreamRequest, Transport } from './transport.js'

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
