// Minimal clients for the transports. Each reads from one cursor at one node and never retries, so that every
// response of a node is recorded as it is. The client library would hide faults by recovering from them.

import { on } from 'node:events'
import { EventSourceParserStream } from 'eventsource-parser/stream'
import { WebSocket } from 'ws'
import { type BusEvent, createEvent, extractElements, type Frame } from '../../sdk/client/core/event.js'
import type { TransportName } from '../../sdk/client/core/options.js'
import { createAuthHeaders, requestNode } from '../../sdk/client/direct-request.js'
import { subprotocol } from '../../sdk/client/io.js'
import { computeOffset } from '../../server/protocols/centrifugo/recovery.js'
import { notRecovered } from './checker/history.js'
import { attemptTimeoutMs, type RunContext } from './context.js'

/**
 * One item of a subscriber's response: an event, such as a message, and the cursor from which to resume after it. An
 * item without an event only advances the cursor.
 */
export interface ReceivedEntry {
  readonly event?: BusEvent | undefined
  readonly cursor?: string | undefined
}

export interface ReadRequest extends Pick<RunContext, 'path' | 'token'> {
  readonly server: string
  readonly channels: readonly string[]
  readonly patterns: readonly string[]
  readonly from: string
  /** True if `from` is the id of a message that the subscriber has received. */
  readonly isMessageId: boolean
  /** The maximum number of messages in the response to a poll. */
  readonly limit: number
  /** Aborts the read, even if the node never responds. */
  readonly signal: AbortSignal
}

/** A client for one transport. It yields the events that one node sends, until the connection or request fails. */
type CheckedTransport = (reading: ReadRequest) => AsyncGenerator<readonly ReceivedEntry[]>

/**
 * Parses the JSON of one event from a node, and throws if the event is an error. `type` and `cursor` are for transports
 * that send these values outside the JSON, as SSE does.
 */
const parseEntry = (type: string | undefined, text: string, cursor?: string): ReceivedEntry => {
  const frame: Frame = { type, ...JSON.parse(text) }
  if (frame.error) throw new Error(frame.error.message)
  return { event: createEvent(frame, text), cursor: frame.message?.message_id ?? cursor ?? frame.cursor }
}

/** Reads by long polling. Yields each response as its gap (if any), its messages and its final cursor. */
const poll: CheckedTransport = async function* ({ server, path, token, channels, patterns, from, limit, signal }) {
  let cursor = from
  // The first poll does not wait, so that the subscriber gets a cursor immediately.
  for (let timeout = 0; ; timeout = 1) {
    const body = JSON.stringify({ channels, patterns, cursor, limit, timeout })
    const timeoutMs = timeout * 1000 + attemptTimeoutMs
    const { text } = await requestNode(server, { path: `${path}/poll`, body, token, timeoutMs, signal })
    const page = JSON.parse(text)
    const gaps = page.gap ? [{ event: createEvent({ ...page, type: 'gap' }, undefined) }] : []
    cursor = page.cursor
    const messages = extractElements(text, 'messages').map((each) => parseEntry('message', each))
    yield [...gaps, ...messages, { cursor }]
  }
}

/** Reads by server-sent events, and yields each event on its own. Throws when the response ends. */
const sse: CheckedTransport = async function* ({ server, path, token, channels, patterns, from, signal }) {
  const query = new URLSearchParams(channels.map((channel): [string, string] => ['channel', channel]))
  for (const pattern of patterns) query.append('pattern', pattern)
  const headers = { ...createAuthHeaders(token), accept: 'text/event-stream', 'last-event-id': from }
  const { ok, status, body } = await fetch(`${server}${path}/events?${query}`, { headers, signal })
  if (!ok || !body) throw new Error(`status ${status}`)
  const events = body.pipeThrough(new TextDecoderStream()).pipeThrough(new EventSourceParserStream())
  for await (const { event = 'message', data, id } of events) yield [parseEntry(event, data, id)]
  throw new Error('the stream ended')
}

export const openSocket = (server: string, { path, token }: Pick<RunContext, 'path' | 'token'>): WebSocket =>
  new WebSocket(`${server.replace(/^http/, 'ws')}${path}/socket`, subprotocol, { headers: createAuthHeaders(token) })

/** Sends the text when the socket has opened, and yields all messages until the connection fails. */
async function* sendAndReceive(socket: WebSocket, text: string, signal: AbortSignal): AsyncGenerator<string> {
  socket.on('open', () => socket.send(text))
  socket.on('close', (code) => socket.emit('error', new Error(`closed with ${code}`))).on('error', () => {})
  try {
    for await (const [data] of on(socket, 'message', { signal })) yield String(data)
  } finally {
    socket.terminate()
  }
}

/** Reads from one subscription on a WebSocket, and yields each frame on its own. */
const ws: CheckedTransport = async function* (reading) {
  const { server, channels, patterns, from, signal } = reading
  const request = JSON.stringify({ type: 'subscribe', subscription: 1, channels, patterns, from })
  for await (const text of sendAndReceive(openSocket(server, reading), request, signal))
    yield [parseEntry(undefined, text)]
}

/**
 * Reads one channel by Centrifugo's protocol. Like a Centrifugo SDK, it resumes from the offset of the last message
 * that it received. If its cursor is not a message id, it resumes by sending the cursor as the epoch.
 */
const centrifugo: CheckedTransport = async function* ({ server, path, token, channels, from, isMessageId, signal }) {
  const [channel] = channels
  const position = isMessageId ? { offset: computeOffset(from) } : { epoch: from }
  const subscribe = { channel, recover: from !== 'now', ...position }
  const commands = `${JSON.stringify({ id: 1, connect: { token } })}\n${JSON.stringify({ id: 2, subscribe })}`
  const socket = new WebSocket(server.replace(/^http/, 'ws') + path.replace(/bus$/, 'connection/websocket'))

  // Cut the payload out of the publication's text, because parsing the payload would change its bytes. In every
  // publication, the field `offset` directly follows the field `data`.
  const toEntry = (text: string): ReceivedEntry => {
    const payloadStart = text.indexOf('"data":') + '"data":'.length
    const payloadEnd = text.lastIndexOf(',"offset":')
    const payload = text.slice(payloadStart, payloadEnd)
    return parseEntry('message', `{"channel":${JSON.stringify(channel)},"message":${payload}}`)
  }

  for await (const text of sendAndReceive(socket, commands, signal)) {
    const { error, subscribe: result, push } = JSON.parse(text)
    if (error || push?.unsubscribe) throw new Error(error?.message ?? push.unsubscribe.reason)
    if (result?.was_recovering && !result.recovered) throw new Error(notRecovered)
    if (push) yield [toEntry(text)]
    else if (result?.publications?.length) {
      const resultText = text.slice(text.indexOf('{', 1), -1)
      yield extractElements(resultText, 'publications').map(toEntry)
    } else if (result) yield [{ cursor: result.epoch }]
  }
}

export const transports: { readonly [name in TransportName | 'centrifugo']: CheckedTransport } = {
  poll,
  sse,
  ws,
  centrifugo,
}
