// A minimal HTTP client for publishes in Node.js. It uses its own keep-alive connections, and needs a third of the CPU
// time of `fetch`. Each request is sent in one socket write. `node:http` parses the responses, except for a simple 200
// response that arrives in one chunk. If the application has configured or replaced `fetch`, publishes still use
// `fetch`, so that the application's settings apply.
//
// Modules are loaded with `getBuiltinModule`, which is invisible to bundlers that build for another runtime.
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { HttpReply } from './core/failure.js'
import { type FetchEffect, type Io, type Open, responseMax } from './io.js'
import { describeNetworkError } from './node-errors.js'

/**
 * Wraps `open`, the function that starts the client's network requests. The wrapper sends publishes over this module's
 * keep-alive connections where possible, and passes all other requests to `open`.
 */
export const withOwnConnections = (open: Open): Open => {
  let isRedirected = false
  return (effect, tell) => {
    const { io, url } = effect
    if (effect.type !== 'fetch' || !/\/publish(\?|$)/.test(url) || isRedirected || !isFetchPlain())
      return open(effect, tell)
    const target = new URL(url)
    const connection = idle.findLast((each) => each.serves(target)) ?? new PublishConnection(target)
    let request = connection.send(target, effect, {
      progress: () => tell({ type: 'progress', io }),
      failed: (error) => tell({ type: 'failed', io, failure: describeNetworkError(url, error) }),
      answered: (reply) => {
        if (reply.status < 300 || reply.status >= 400) return tell({ type: 'response', io, reply })
        isRedirected = true
        request = open(effect, tell)
      },
    })
    return { abort: () => request.abort() }
  }
}

interface ReplyListener {
  progress(): void
  failed(error: unknown): void
  answered(reply: HttpReply): void
}

/**
 * How long an idle connection is kept open, following the rules of `fetch`: 2 s less than the timeout in the server's
 * Keep-Alive header. Without that header it is 4 s, because many servers close idle connections after 5 s.
 */
const keepAlive = { defaultMs: 4000, marginMs: 2000, maxMs: 600_000 }

/** The idle connections, which all clients of the process share. */
const idle: PublishConnection[] = []

/** An HTTP/1.1 connection that carries one request at a time. */
class PublishConnection {
  readonly #origin: string
  readonly #socket: Socket
  #listener: ReplyListener | undefined
  /**
   * The stream from which `node:http` reads the current response. Undefined unless `node:http` is parsing a response.
   */
  #parser: Duplex | undefined
  /**
   * How long the connection may stay idle before it is closed. The value depends on the server's Keep-Alive header, and
   * is zero until the first response has been parsed.
   */
  #keepMs = 0
  #idleWallMs = 0

  constructor(url: URL) {
    this.#origin = url.origin
    this.#socket = openSocket(url).setNoDelay()
    this.#socket.on('data', (bytes) => this.#read(bytes)).on('end', () => this.#read(null))
    this.#socket.on('error', (error) => this.#fail(error)).on('timeout', () => this.#listener ?? this.#close())
  }

  /**
   * True if this idle connection can be reused for the URL. Its idle time is measured by the wall clock, because no
   * timer runs while a process is frozen, as between invocations of an AWS Lambda function.
   */
  serves({ origin }: URL): boolean {
    return origin === this.#origin && Date.now() - this.#idleWallMs < this.#keepMs
  }

  /**
   * Sends a request. Header injection is impossible, because `URL` has escaped the path and `Tokens` has validated the
   * token, so neither contains a line break.
   */
  send({ host, pathname, search }: URL, { method, headers, body = '' }: FetchEffect, listener: ReplyListener): Io {
    // Send Accept and User-Agent, as `fetch` does, because some firewalls refuse a request without these headers.
    let head = `${method} ${pathname}${search} HTTP/1.1\r\nhost: ${host}\r\naccept: */*\r\nuser-agent: node\r\n`
    // Request an uncompressed response. Without Accept-Encoding, a proxy may compress it (RFC 9110, section 12.5.3).
    head += 'accept-encoding: identity\r\n'
    for (const name in headers) head += `${name}: ${headers[name]}\r\n`
    this.#socket.write(`${head}content-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`)
    this.#assign(listener)
    return { abort: () => this.#listener === listener && this.#closeAll() }
  }

  /** Handles bytes that have arrived on the connection. `bytes` is null when the connection has ended. */
  #read(bytes: Buffer | null): void {
    const reply = bytes && !this.#parser && this.#keepMs > 0 && parseConfirmation(bytes)
    // Close an idle connection that receives data, such as a proxy's 408, so that the data is not mistaken for the next
    // response.
    if (!this.#listener) this.#close()
    else if (reply) this.#finish(reply, true)
    else {
      this.#parser ??= this.#createParser(this.#listener)
      this.#parser.push(bytes)
    }
  }

  /**
   * Returns a stream that feeds a response to `node:http` for parsing. `node:http` parses a response only after it has
   * sent a request, so it is made to write a dummy request, which the stream discards.
   */
  #createParser(listener: ReplyListener): Duplex {
    const [http, { Duplex }] = [process.getBuiltinModule('node:http'), process.getBuiltinModule('node:stream')]
    const stream = new Duplex({ read: () => {}, write: (_bytes, _encoding, done) => done() })
    const request = new http.ClientRequest({ createConnection: () => stream, headers: { connection: 'keep-alive' } })
    const failed = (error: unknown): void => this.#fail(error)
    const read = async (response: IncomingMessage): Promise<void> => {
      const { statusCode: status = 0, headers } = response
      let text = ''
      for await (const part of response.setEncoding('utf8')) {
        if (status < 300 && text !== '') listener.progress()
        text += part
        if (text.length >= responseMax) throw new Error('the response is too large')
      }
      const hintMs = Number(/timeout=(\d+)/.exec(`${headers['keep-alive']}`)?.[1]) * 1000 - keepAlive.marginMs
      this.#keepMs = Number.isNaN(hintMs) ? keepAlive.defaultMs : Math.max(1, Math.min(keepAlive.maxMs, hintMs))
      this.#socket.setTimeout(this.#keepMs)
      const { 'retry-after': retryAfter = null, upgrade = null } = headers
      this.#finish({ status, text, retryAfter, upgrade }, request.shouldKeepAlive)
    }
    request.on('response', (response) => read(response).catch(failed))
    request.on('error', failed).end()
    return stream
  }

  #finish(reply: HttpReply, staysOpen: boolean): void {
    const listener = this.#listener
    this.#assign(undefined)
    this.#idleWallMs = Date.now()
    // Reuse the connection only if the whole request has been sent. A server may respond before it has read the whole
    // request, and the next request must not wait behind the unsent bytes.
    if (staysOpen && this.#socket.readable && this.#socket.writableLength === 0) idle.push(this)
    else if (reply.status === 503) this.#closeAll()
    else this.#close()
    listener?.answered(reply)
  }

  #fail(error: unknown): void {
    const listener = this.#listener
    this.#closeAll()
    listener?.failed(error)
  }

  /**
   * Closes this connection after a failure or a timeout, together with the idle connections to the same server. They may
   * lead to the same failed node, and each would waste an attempt.
   */
  #closeAll(): void {
    for (const each of [this, ...idle]) if (each.#origin === this.#origin) each.#close()
  }

  #close(): void {
    this.#assign(undefined)
    this.#socket.destroy()
  }

  /** Detaches the connection from its previous request or from the idle pool, and assigns it to `listener`. */
  #assign(listener: ReplyListener | undefined): void {
    if (idle.includes(this)) idle.splice(idle.indexOf(this), 1)
    this.#listener = listener
    // Let the socket keep the process alive only while a request is pending. This is needed because a client without
    // timeouts has no timer that keeps the process alive.
    if (listener) this.#socket.ref()
    else this.#socket.unref()
    this.#parser?.destroy()
    this.#parser = undefined
  }
}

const openSocket = ({ protocol, hostname, port }: URL): Socket => {
  const net = process.getBuiltinModule('node:net')
  const host = hostname.replace(/^\[|\]$/g, '')
  if (protocol === 'http:') return net.connect(Number(port || 80), host)
  const options = { host, port: Number(port || 443), servername: net.isIP(host) ? '' : host }
  const socket = process.getBuiltinModule('node:tls').connect(options, () => socket.uncork())
  // Buffer the request until the connection is established. If a request were written earlier and the handshake failed,
  // the client could not tell that nothing was sent, and would have to report the publish's outcome as unknown.
  socket.cork()
  return socket
}

/**
 * The fast path for parsing a response. Returns undefined unless the bytes are exactly one complete response with
 * status 200 that keeps the connection open.
 */
const parseConfirmation = (bytes: Buffer): HttpReply | undefined => {
  const start = bytes.indexOf('\r\n\r\n') + 4
  const head = bytes.toString('latin1', 0, start)
  const length = /^HTTP\/1\.1 200 .*\r\ncontent-length: (\d+)\r\n/is.exec(head)?.[1]
  if (Number(length) !== bytes.length - start || /\n(transfer-encoding:|connection:.*close)/i.test(head))
    return undefined
  return { status: 200, text: bytes.toString('utf8', start) }
}

/** The globals in which undici, the library behind `fetch`, keeps the dispatcher that makes its connections. */
const dispatcherKeys = [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`))
/**
 * Caches whether the global `fetch` is Node.js's built-in one with default settings (`isFetchPlain`), together with the
 * values that were inspected to decide it.
 */
let examined = { values: [] as unknown[], isPlain: false }

/**
 * True if `fetch` is the built-in function of Node.js with its default settings. Node.js has no API to check this, so
 * anything unrecognized counts as customized: Deno, Bun, a wrapper, `NODE_USE_ENV_PROXY`, or a call of
 * `setGlobalDispatcher`.
 */
const isFetchPlain = (): boolean => {
  const values = [globalThis.fetch, ...dispatcherKeys.map((key) => Reflect.get(globalThis, key))]
  if (values.some((value, i) => value !== examined.values[i])) {
    const isNode = String(values[0]).includes('internal/deps/undici') && 'getBuiltinModule' in process
    examined = { values, isPlain: isNode && values.slice(1).every((each) => !each || isDefaultDispatcher(each)) }
  }
  return examined.isPlain
}

const isDefaultDispatcher = (dispatcher: object): boolean => {
  const { name, prototype } = dispatcher.constructor
  // undici (the library behind `fetch`) may install this wrapper for its older dispatcher API. The wrapper does not
  // count as a customization of `fetch`: it only forwards requests to undici's current dispatcher, which is checked
  // separately.
  if (name === 'Dispatcher1Wrapper') return true
  const fields = Object.getOwnPropertySymbols(dispatcher).map((key) => [key.description, Reflect.get(dispatcher, key)])
  const { options, factory } = Object.fromEntries(fields)
  const isUnset = (option: unknown): boolean => option === undefined || option === Number.POSITIVE_INFINITY
  const isAgent = name === 'Agent' && Reflect.get(dispatcher, 'dispatch') === prototype.dispatch
  return isAgent && factory?.name === 'defaultFactory' && options !== undefined && Object.values(options).every(isUnset)
}
