// Sends publishes in Node.js straight to the global dispatcher of undici, the HTTP client behind `fetch`. That avoids
// most of the CPU time of `fetch`, while the application's proxy, TLS settings and instrumentation still apply.
// Revocations and purges go the same way, because only the dispatcher reveals whether a failed request was ever sent.
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import type { HttpReply } from './core/failure.js'
import { type Emit, type FetchEffect, type Io, maxResponseSize, type OpenIo } from './io.js'
import { describeNetworkError } from './node-errors.js'

/** The part of undici's Dispatcher API that this file uses. */
interface Dispatcher {
  dispatch(request: object, handler: DispatchHandler): void
}

interface DispatchController {
  abort(reason: Error): void
}

type ResponseHeaders = Readonly<Record<string, string | readonly string[]>>

interface DispatchHandler {
  onRequestStart(controller: DispatchController): void
  onResponseStart(controller: DispatchController, status: number, headers: ResponseHeaders): void
  onResponseData(controller: DispatchController, chunk: Buffer): void
  onResponseEnd(): void
  onResponseError(controller: DispatchController, error: unknown): void
}

/** Returns the global dispatcher, which `fetch` and all copies of undici share under a well-known key. */
const getDispatcher = (): Dispatcher | undefined => Reflect.get(globalThis, Symbol.for('undici.globalDispatcher.2'))

/** True if the application has installed another kind of dispatcher than the default, such as a `ProxyAgent`. */
export const hasCustomDispatcher = (): boolean => {
  const dispatcher = getDispatcher()
  return dispatcher !== undefined && dispatcher.constructor.name !== 'Agent'
}

const builtInFetch = globalThis.fetch?.name === 'fetch' ? globalThis.fetch : null

/**
 * True if the application has replaced `fetch`. A replacement that was installed before this module was imported is
 * recognized only if the function is not named `fetch`.
 */
export const isFetchReplaced = (): boolean => globalThis.fetch !== builtInFetch

/**
 * Wraps `open`, the function that starts the client's network requests. The wrapper sends writes to the dispatcher
 * where possible, and passes all other requests to `open`. Once a write has been redirected, the wrapper passes all
 * requests to `open`, because only `open` follows redirects.
 */
export const withDispatcher = (open: OpenIo): OpenIo => {
  let isRedirected = false
  return (effect, emit) => {
    const isWrite = effect.type === 'fetch' && /\/(publish|revoke|purge)(\?|$)/.test(effect.url)
    if (!isWrite || isRedirected || isFetchReplaced()) return open(effect, emit)
    // Reading `Headers` makes Node.js load undici, which installs the dispatcher. Other runtimes have no dispatcher.
    const dispatcher = globalThis.Headers && getDispatcher()
    if (!dispatcher) return open(effect, emit)

    let request = dispatch(dispatcher, effect, (input) => {
      const isRedirect = input.type === 'response' && input.reply.status >= 300 && input.reply.status < 400
      if (isRedirect) {
        isRedirected = true
        request = open(effect, emit)
      } else emit(input)
    })
    return { abort: () => request.abort() }
  }
}

/**
 * The headers that every publish has. Some firewalls refuse a request without Accept and User-Agent. Without
 * Accept-Encoding, a proxy may compress the response (RFC 9110, section 12.5.3).
 */
const defaultHeaders = { accept: '*/*', 'user-agent': 'node', 'accept-encoding': 'identity' }

/** Sends one request through undici's dispatcher, and reports its progress, response or failure to `emit`. */
const dispatch = (dispatcher: Dispatcher, effect: FetchEffect, emit: Emit): Io => {
  const { io, url, method, headers, body } = effect
  const { origin, pathname, search } = new URL(url)
  const chunks: Buffer[] = []
  const bytes = effect.bytes ?? Buffer.from(body ?? '')
  let fields: ResponseHeaders = {}
  const getHeader = (name: string): string | null => fields[name]?.toString() ?? null
  let status = 0
  let size = 0
  let isDone = false
  let isAborted = false
  let controller: DispatchController | undefined

  // Report in a microtask, because undici may call the handler synchronously, or from within its parser.
  const report: Emit = (input) => {
    void Promise.resolve().then(() => {
      if (!isAborted) emit(input)
    })
  }
  const fail = (error: unknown): void => {
    if (isDone) return
    isDone = true
    controller?.abort(new Error('the request was given up'))
    // If the request never got a connection, the idle ones were in use when it began, so they have just worked.
    if (!effect.isUnsent) closeIdleConnections(origin)
    const failure = describeNetworkError(url, error)
    report({ type: 'failed', io, failure: effect.isUnsent ? { ...failure, inDoubt: false } : failure })
  }

  const handler: DispatchHandler = {
    onRequestStart: (started) => {
      effect.isUnsent = false
      controller = started
      if (isAborted) controller.abort(new Error('the request was given up'))
    },
    onResponseStart: (_, code, received) => {
      status = code
      fields = received
    },
    onResponseData: (_, chunk) => {
      chunks.push(chunk)
      if (chunks.length > 1 && status < 300) report({ type: 'progress', io })
      size += chunk.length
      if (size >= maxResponseSize) fail(new Error('the response is too large'))
    },
    onResponseEnd: () => {
      isDone = true
      usableUntilMs.set(origin, Date.now() + parseKeepAliveMs(getHeader('keep-alive')))
      if (status === 503 && getHeader('connection') === 'close') {
        // A node that is not ready closes the connection, so that a load balancer can choose another node. Idle
        // connections may lead to the same node.
        closeIdleConnections(origin)
      } else if (status >= 300) {
        // A server may refuse a request without reading all of it. The next request must not wait behind the rest.
        closeIdleConnections(origin, (socket) => socket.writableLength > 0)
      }
      const text = Buffer.concat(chunks).toString()
      const reply: HttpReply = { status, text, retryAfter: getHeader('retry-after'), upgrade: getHeader('upgrade') }
      report({ type: 'response', io, reply })
    },
    onResponseError: (_, error) => fail(error),
  }

  const request = { origin, path: pathname + search, method, headers: { ...defaultHeaders, ...headers }, body: bytes }
  prepareConnections(origin)
  // undici's own dispatcher calls `onRequestStart` before it writes a request. Another dispatcher might not.
  effect.isUnsent = !hasCustomDispatcher()
  try {
    dispatcher.dispatch(request, handler)
  } catch (error) {
    fail(error)
  }
  return {
    abort: () => {
      isAborted = true
      fail('aborted')
    },
  }
}

/** How long undici keeps an idle connection: 2 s less than the timeout in the Keep-Alive header, or else 4 s. */
const keepAlive = { defaultMs: 4000, marginMs: 2000, maxMs: 600_000 }

/** Returns how many milliseconds undici keeps a connection idle after a response with this Keep-Alive header. */
const parseKeepAliveMs = (header: string | null): number => {
  const seconds = /timeout=(\d+)/.exec(header ?? '')?.[1]
  if (seconds === undefined) return keepAlive.defaultMs
  return Math.min(keepAlive.maxMs, Number(seconds) * 1000 - keepAlive.marginMs)
}

/** What undici publishes on a diagnostics channel when it sends a request. */
interface SentRequest {
  readonly request: { readonly origin: string | URL; readonly completed: boolean }
  readonly socket: Socket & Partial<TLSSocket>
}

/** For each origin that this process has published to, the wall-clock time at which its idle connections expire. */
const usableUntilMs = new Map<string, number>()
/** The open HTTP/1.1 connections to those origins, each with its latest request. */
const connections = new Map<Socket, SentRequest['request']>()

/** Records on which connection undici has sent a request, if the request goes to a node over HTTP/1.1. */
const trackConnection = (message: unknown): void => {
  const { request, socket } = message as SentRequest
  if (!usableUntilMs.has(String(request.origin)) || socket.alpnProtocol === 'h2') return
  if (!connections.has(socket)) socket.once('close', () => connections.delete(socket))
  connections.set(socket, request)
}

/**
 * Starts to track the connections to an origin, or closes them if they have expired. undici's own timers do not run
 * while a process is frozen, as between invocations of an AWS Lambda function.
 */
const prepareConnections = (origin: string): void => {
  // An `import` of a Node.js module would fail in a bundle for another runtime. Bundlers ignore this call.
  if (usableUntilMs.size === 0)
    process.getBuiltinModule('node:diagnostics_channel').subscribe('undici:client:sendHeaders', trackConnection)
  const untilMs = usableUntilMs.get(origin)
  if (untilMs === undefined) usableUntilMs.set(origin, 0)
  else if (Date.now() >= untilMs) closeIdleConnections(origin)
}

/**
 * Closes the idle connections to an origin, or only those for which `matches` returns true. If they lead to a failed
 * node, each of them would make one more publish attempt fail.
 */
const closeIdleConnections = (origin: string, matches = (_: Socket) => true): void => {
  for (const [socket, request] of connections) {
    const isIdleAtOrigin = request.completed && String(request.origin) === origin
    if (isIdleAtOrigin && matches(socket)) socket.destroy()
  }
}
