// Sends the client's publishes in Node.js on keep-alive connections of its own, in a third of the CPU time of `fetch`.
// A request is one write. `node:http` parses the responses, except for a plain confirmation that arrives in one piece.
// A program that has configured or replaced `fetch` expects its settings to apply, so its publishes still use `fetch`.
//
// Modules are loaded with `getBuiltinModule`, which is invisible to bundlers that build for another runtime.
import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { HttpReply } from './core/failure.js'
import { type FetchEffect, type Io, type Open, responseMax } from './io.js'
import { describeNetworkError } from './node-errors.js'

/** Returns an `Open` function that sends publishes itself if it may, and leaves everything else to `open`. */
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
 * How long an idle connection is kept, as with `fetch`: 2 s less than its server announces in the header Keep-Alive, or
 * else less than the 5 s after which many servers close it.
 */
const keepAlive = { defaultMs: 4000, marginMs: 2000, maxMs: 600_000 }

/** The idle connections, which all clients of the process share. */
const idle: PublishConnection[] = []

/** An HTTP/1.1 connection that carries one request at a time. */
class PublishConnection {
  readonly #origin: string
  readonly #socket: Socket
  #listener: ReplyListener | undefined
  /** The stream from which `node:http` reads the current response, if it does. */
  #parser: Duplex | undefined
  /** How long the connection may be idle. It is 0 until `node:http` has parsed the first response. */
  #keepMs = 0
  #idleWallMs = 0

  constructor(url: URL) {
    this.#origin = url.origin
    this.#socket = openSocket(url).setNoDelay()
    this.#socket.on('data', (bytes) => this.#read(bytes)).on('end', () => this.#read(null))
    this.#socket.on('error', (error) => this.#fail(error)).on('timeout', () => this.#listener ?? this.#close())
  }

  /**
   * The age counts by the wall clock, because no timer runs while a process is frozen, as between calls of a Lambda.
   */
  serves({ origin }: URL): boolean {
    return origin === this.#origin && Date.now() - this.#idleWallMs < this.#keepMs
  }

  /** Sends a request. `URL` has escaped the path and `Tokens` has checked the token, so neither holds a line break. */
  send({ host, pathname, search }: URL, { method, headers, body = '' }: FetchEffect, listener: ReplyListener): Io {
    // Some firewalls refuse a request without Accept or User-Agent, which `fetch` also sends.
    let head = `${method} ${pathname}${search} HTTP/1.1\r\nhost: ${host}\r\naccept: */*\r\nuser-agent: node\r\n`
    // Without this header, a proxy may compress the response (RFC 9110, section 12.5.3).
    head += 'accept-encoding: identity\r\n'
    for (const name in headers) head += `${name}: ${headers[name]}\r\n`
    this.#socket.write(`${head}content-length: ${Buffer.byteLength(body)}\r\n\r\n${body}`)
    this.#assign(listener)
    return { abort: () => this.#listener === listener && this.#close() }
  }

  /** Takes the next bytes of the connection, or null at its end. */
  #read(bytes: Buffer | null): void {
    const reply = bytes && !this.#parser && this.#keepMs > 0 && parseConfirmation(bytes)
    // Data on an idle connection, such as a proxy's 408, must not be taken for the next response.
    if (!this.#listener) this.#close()
    else if (reply) this.#finish(reply, true)
    else {
      this.#parser ??= this.#createParser(this.#listener)
      this.#parser.push(bytes)
    }
  }

  /** `node:http` parses a response only after a request, so it makes one into a stream that discards it. */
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
    // A server may answer before it has read the whole request, and the next request must not wait behind the rest.
    if (staysOpen && this.#socket.readable && this.#socket.writableLength === 0) idle.push(this)
    else this.#close()
    listener?.answered(reply)
  }

  #fail(error: unknown): void {
    const listener = this.#listener
    this.#close()
    listener?.failed(error)
  }

  #close(): void {
    this.#assign(undefined)
    this.#socket.destroy()
  }

  /** Takes the connection from its request or from the idle ones, and gives it to this listener. */
  #assign(listener: ReplyListener | undefined): void {
    if (idle.includes(this)) idle.splice(idle.indexOf(this), 1)
    this.#listener = listener
    // Only a pending request keeps the process alive. A client without time limits has no timer that would.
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
  // Hold the request back, or a failed handshake would look like a failed write, whose outcome is unknown.
  socket.cork()
  return socket
}

/** Returns the reply if these bytes are exactly one response with status 200 that leaves its connection open. */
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
/** The values that `isFetchPlain` has examined last, and its result. */
let examined = { values: [] as unknown[], isPlain: false }

/**
 * True if `fetch` is that of Node.js, with its default settings. Node.js has no API that tells this, so whatever is not
 * recognized counts as configured: Deno, Bun, a wrapper, `NODE_USE_ENV_PROXY`, or a call of `setGlobalDispatcher`.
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
  // This adapter only passes requests on to the dispatcher of version 2, which is judged itself.
  if (name === 'Dispatcher1Wrapper') return true
  const fields = Object.getOwnPropertySymbols(dispatcher).map((key) => [key.description, Reflect.get(dispatcher, key)])
  const { options, factory } = Object.fromEntries(fields)
  const isUnset = (option: unknown): boolean => option === undefined || option === Number.POSITIVE_INFINITY
  const isAgent = name === 'Agent' && Reflect.get(dispatcher, 'dispatch') === prototype.dispatch
  return isAgent && factory?.name === 'defaultFactory' && options !== undefined && Object.values(options).every(isUnset)
}
