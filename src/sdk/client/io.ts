// Performs the network I/O that the client's state machine asks for, with `fetch` and WebSockets, in browsers and in
// Node.js.
import type { Received } from './core/event.js'
import type { Failure, HttpReply } from './core/failure.js'
import { type ClientEffect, type NetworkInput, noToken, type SendEffect } from './core/network.js'
import { runSoon } from './portable.js'

/** A WebSocket of a browser or of the package `ws`. */
export interface WebSocketLike {
  onopen: ((event: never) => void) | null
  onmessage: ((event: never) => void) | null
  onclose: ((event: never) => void) | null
  onerror: ((event: never) => void) | null
  readonly bufferedAmount?: number
  binaryType?: string
  send(data: string | Uint8Array<ArrayBuffer>): void
  close(): void
  /**
   * Destroys the connection immediately. Only the `ws` package has this method. It is preferred to `close`, which keeps
   * the process alive while it waits for an unresponsive node.
   */
  terminate?(): void
}

/** The I/O functions that differ between browsers and Node.js. */
export interface Platform {
  /** Throws or rejects if `isBackground` is true, and the socket could keep the process alive. */
  openSocket(url: string, protocols: string[], isBackground?: boolean): WebSocketLike | Promise<WebSocketLike>
  describeFailure(url: string, error: unknown): Failure
}

/** An open request or socket. */
export interface Io {
  send?(effect: SendEffect): void
  abort(): void
}

export type Emit = (input: NetworkInput) => void
export type FetchEffect = Extract<ClientEffect, { type: 'fetch' }>
export type ConnectEffect = Extract<ClientEffect, { type: 'connect' }>

/**
 * A function that opens a request or a socket, and reports its events to the callback `emit`. The function must not
 * call `emit` synchronously.
 */
export interface OpenIo {
  (effect: FetchEffect | ConnectEffect, emit: Emit): Io
  /** Returns true if a publish may go on a WebSocket now. Without this function, each is an HTTP request. */
  readonly mayPublishFrames?: () => boolean
  /** True if the sockets can carry binary frames. Those to a node in the same process cannot. */
  readonly hasBinaryFrames?: boolean
}

export const subprotocol = 'carillon.v1'

/**
 * Returns the subprotocols to offer for a WebSocket. Browsers cannot set the headers of a WebSocket, so the token is
 * offered as a second subprotocol, in base64url.
 */
const listSubprotocols = (token: string): string[] => {
  const encoded = btoa(token).replace(/\+/g, '-').replace(/\//g, '_').replace(/=/g, '')
  return token === noToken ? [subprotocol] : [subprotocol, `carillon.token.${encoded}`]
}

/** The WebSocket close code for a message that exceeds the receiver's size limit (RFC 6455, section 7.4.1). */
const messageTooBig = 1009
const tooLarge = {
  reason: 'the subscription is too large',
  code: 'too_large',
  status: 413,
  isFromNode: true,
  isRefusal: true,
}

/** Ephemeral messages are dropped while a WebSocket holds more unsent bytes than this, so that they delay no request. */
export const maxUnsentBytes = 2 ** 16

/** Opens a WebSocket, and reports its events to `emit`. The result can abort the socket even before it exists. */
const connectSocket = ({ io, url, token, isBackground }: ConnectEffect, platform: Platform, emit: Emit): Io => {
  let socket: WebSocketLike | undefined
  let isAborted = false
  const texts: Received[] = []

  const flush = (): void => {
    if (texts.length > 0) emit({ type: 'frames', io, texts: texts.splice(0) })
  }
  const reportFailure = (error: unknown): void => {
    flush()
    emit({ type: 'failed', io, failure: platform.describeFailure(url, error) })
  }
  const abort = (): void => {
    isAborted = true
    if (socket?.terminate) socket.terminate()
    else socket?.close()
  }

  const begin = async (): Promise<void> => {
    socket = await platform.openSocket(url, listSubprotocols(token), isBackground)
    socket.binaryType = 'arraybuffer'
    socket.onopen = () => {
      // React Native on Android ignores `close` until the socket has opened, and the user would stay online.
      if (isAborted) abort()
      else emit({ type: 'opened', io })
    }
    // Collect all frames that arrive in one read from the socket, so that the client's state machine gets them as one
    // input.
    socket.onmessage = ({ data }: { data: string | ArrayBuffer }) => {
      texts.push(typeof data === 'string' ? data : new Uint8Array(data))
      if (texts.length === 1) runSoon(flush)
    }
    // Only the `ws` package provides an `error` object; browsers do not say why a WebSocket failed.
    socket.onerror = ({ error }: { error?: unknown }) => reportFailure(error ?? 'the WebSocket failed')
    socket.onclose = ({ code, reason }: { code: number; reason: string }) => {
      if (code === messageTooBig) emit({ type: 'failed', io, failure: tooLarge })
      else reportFailure(reason || `closed with ${code}`)
    }
    if (isAborted) abort()
  }

  begin().catch(reportFailure)
  const send = (effect: SendEffect): void => {
    if (effect.isEphemeral && (socket?.bufferedAmount ?? 0) > maxUnsentBytes) effect.isDropped = true
    else socket?.send(effect.bytes ?? effect.text)
  }
  return { send, abort }
}

/**
 * True if the response was redirected from HTTP to HTTPS on the same host and path. The caller then repeats the request
 * at the HTTPS URL, because following a redirect turns POST into GET and drops the token.
 */
const isMoveToHttps = (from: string, { redirected, url }: Response): boolean => {
  if (!redirected || !from.startsWith('http:') || !url.startsWith('https:')) return false
  const before = new URL(from)
  const after = new URL(url)
  return before.hostname === after.hostname && before.pathname + before.search === after.pathname + after.search
}

/** Sends a request with `fetch`, and sends it again if the server has redirected it from HTTP to HTTPS. */
const fetchResponse = async (
  { url, method, headers, body, bytes }: FetchEffect,
  signal: AbortSignal,
): Promise<Response> => {
  const request = { method, headers, body: bytes ?? body ?? null, signal }
  const response = await fetch(url, request)
  if (response.ok || !isMoveToHttps(url, response)) return response
  await response.text()
  return fetch(response.url, request)
}

/**
 * Passes each chunk of a response's body to `onPart` as text, until the body ends or `onPart` returns false. The
 * `fetch` of React Native or node-fetch has no web streams. The body is then one chunk, so SSE times out and the client
 * polls.
 */
const readParts = async (response: Response, onPart: (part: string) => boolean): Promise<void> => {
  const reader = response.body?.getReader?.()
  if (!reader) {
    onPart(await response.text())
    return
  }

  const decoder = new TextDecoder()
  let chunk = await reader.read()
  while (chunk.value) {
    const wantsMore = onPart(decoder.decode(chunk.value, { stream: true }))
    if (!wantsMore) return
    chunk = await reader.read()
  }
}

/** Converts a `fetch` response and its body to the plain object that the client's state machine reads. */
export const createReply = (response: Response, text: string): HttpReply => ({
  status: response.status,
  text,
  retryAfter: response.headers.get('retry-after'),
  upgrade: response.headers.get('upgrade'),
  redirectedTo: response.redirected ? response.url : undefined,
})

/** The maximum size of one server-sent event, in characters. */
const maxEventSize = 2 ** 25
/** The maximum size of a response body, in characters. The client stops reading a larger response. */
export const maxResponseSize = 4 * maxEventSize

/**
 * Parses an SSE response, and passes the data of the events in each chunk to `received`. Nodes end lines with LF only,
 * so CR is not handled.
 */
const readEvents = (response: Response, received: (texts: string[]) => void): Promise<void> => {
  let incompleteEvent = ''
  return readParts(response, (part) => {
    const events = (incompleteEvent + part).split('\n\n')
    incompleteEvent = events.pop() ?? ''
    received(events.map(readEventData).filter((data) => data !== ''))
    return incompleteEvent.length < maxEventSize
  })
}

const dataPrefix = 'data: '

/** Returns the data of one server-sent event, which may span several lines. */
const readEventData = (event: string): string => {
  const dataLines = event.split('\n').filter((line) => line.startsWith(dataPrefix))
  return dataLines.map((line) => line.slice(dataPrefix.length)).join('\n')
}

/**
 * Sends an HTTP request, and reports its response, its SSE events or its failure to `emit`. SSE connections also use
 * `fetch`, because an EventSource can send neither an Authorization header nor a body.
 */
const request = (effect: FetchEffect, platform: Platform, emit: Emit): Io => {
  const { io, url, isStream } = effect
  const controller = new AbortController()
  let isDone = false

  const run = async (): Promise<void> => {
    const response = await fetchResponse(effect, controller.signal)
    const { ok, headers } = response
    const hasSseType = /^text\/event-stream/i.test(headers.get('content-type') ?? '')
    if (isStream && ok && hasSseType) {
      await readEvents(response, (texts) => emit({ type: 'frames', io, texts }))
      throw new Error('the stream ended')
    }

    let text = ''
    await readParts(response, (part) => {
      const isLaterPart = text !== ''
      if (ok && isLaterPart) emit({ type: 'progress', io })
      text += part
      return text.length < maxResponseSize
    })
    isDone = true
    emit({ type: 'response', io, reply: createReply(response, text) })
  }

  run().catch((error) => emit({ type: 'failed', io, failure: platform.describeFailure(url, error) }))
  return {
    abort: () => {
      if (!isDone) controller.abort()
    },
  }
}

/** Returns the `OpenIo` function that reaches nodes over the network, as opposed to a node in the same process. */
export const createNetworkIo =
  (platform: Platform): OpenIo =>
  (effect, emit) =>
    effect.type === 'fetch' ? request(effect, platform, emit) : connectSocket(effect, platform, emit)
