// Serves the routes of the client port below a path of a program's own HTTP server.
//
// The program's server keeps its connections and parses their requests. Each request for the node is passed on with its
// parsed head to an `HttpSession`, which then treats it like any other. A WebSocket is handed over with its socket.
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { HttpServer } from './server.js'
import type { HttpSession } from './session.js'

/** Headers about one connection (RFC 9110, section 7.6.1). The program's server writes its own. */
const hopByHop = new Set(['Connection', 'Keep-Alive'])

let lastHead = { text: '', status: 0, headers: [] as string[] }

/**
 * Parses a response head into its status and a flat list of header names and values. The last result is cached, because
 * most responses within a second have the same head.
 */
const parseHead = (text: string): typeof lastHead => {
  if (text === lastHead.text) return lastHead
  const [statusLine = '', ...lines] = text.split('\r\n')
  const fields = lines.map((line) => line.split(/: (.*)/, 2)).filter(([name = '']) => !hopByHop.has(name))
  lastHead = { text, status: Number(statusLine.split(' ')[1]), headers: fields.flat() }
  return lastHead
}

/**
 * Takes the place of a socket for the client port. It reads the head of each response that the node writes, and sends
 * that response through the `ServerResponse` of the program's server. It serves one request at a time.
 */
class ResponseRelay extends Duplex {
  /** Undefined if the port has refused the connection. */
  session: HttpSession | undefined
  /** The response to the open request, until it is complete. */
  response: ServerResponse | undefined

  constructor() {
    super({ decodeStrings: false })
  }

  get isIdle(): boolean {
    return !this.response && this.session?.isIdle === true && !this.session.connection.ended
  }

  override _read(): void {}

  override _write(chunk: string | Buffer, _encoding: string, done: () => void): void {
    const { response } = this
    const hasRoom = !response || chunk.length === 0 || this.#relay(response, chunk)
    if (hasRoom) done()
    else response.once(response.writableEnded ? 'finish' : 'drain', done)
  }

  /** Returns false if the client has not read enough yet. The node writes a complete response in one piece. */
  #relay(response: ServerResponse, chunk: string | Buffer): boolean {
    if (response.headersSent) return response.write(chunk, 'latin1')
    const end = chunk.indexOf('\r\n\r\n')
    const { status, headers } = parseHead(chunk.slice(0, end).toString('latin1'))
    // Like the node's own port, send no chunks to a client that wants its connection closed. Vite's proxy is one, and
    // would not tell its own client that a chunked response has broken off.
    if (!response.shouldKeepAlive) response.useChunkedEncodingByDefault = false
    response.writeHead(status, headers)
    const body = chunk.slice(end + 4)
    if (status === 200 && !headers.includes('Content-Length')) {
      response.flushHeaders()
      return response.write(body, 'latin1')
    }
    this.response = undefined
    response.end(body, 'latin1')
    return response.writableLength < response.writableHighWaterMark
  }

  /** An event stream breaks off after its last event. Its client must get that event, and then notice the break. */
  override _final(done: () => void): void {
    this.response?.req.socket.destroySoon()
    this.response = undefined
    done()
    this.destroy()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.response?.req.socket.destroy()
    done(error)
  }

  destroySoon(): void {
    this.end()
  }
}

const isEncrypted = ({ socket }: IncomingMessage): boolean => 'encrypted' in socket

/** A client on a Unix socket or a named pipe has no IP address. It runs on this machine, and is usually a proxy. */
const addressOf = ({ remoteAddress, destroyed }: Socket): string | undefined =>
  remoteAddress ?? (destroyed ? undefined : '127.0.0.1')

/**
 * Pushes a parsed request head back into its socket's input, so that another server can read the request from the
 * start.
 */
const unread = ({ socket, method, url, httpVersion, headers }: IncomingMessage, rest: Buffer): void => {
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
  const head = `${method} ${url} HTTP/${httpVersion}\r\n${lines.join('')}\r\n`
  socket.unshift(Buffer.concat([Buffer.from(head, 'latin1'), rest]))
}

/** Serves one request whose path has lost its prefix. `output` is its response, or its socket for a WebSocket. */
type Serve = (incoming: IncomingMessage, output: ServerResponse | Socket, rest?: Buffer) => void

const servePort = (port: HttpServer): Serve => {
  /**
   * The `ResponseRelay` objects of each connection to the program's server. Only pipelined requests need more than one.
   */
  const relaysBySocket = new WeakMap<Socket, Set<ResponseRelay>>()
  const openRelay = (socket: Socket, response: ServerResponse): ResponseRelay => {
    const relays = relaysBySocket.get(socket) ?? new Set()
    for (const relay of relays) if (relay.isIdle) return Object.assign(relay, { response })
    if (!relaysBySocket.has(socket)) socket.once('close', () => relays.forEach((each) => void each.destroy()))
    const relay = Object.assign(new ResponseRelay(), { response })
    relaysBySocket.set(socket, relays.add(relay.once('close', () => relays.delete(relay))))
    relay.session = port.adopt(relay as Duplex as Socket, addressOf(socket))
    return relay
  }
  return (incoming, output, rest) => {
    const { socket, headers } = incoming
    // These are the headers that a proxy would add. With `Via`, the node reveals no addresses of other nodes.
    headers.via = '1.1 carillon'
    if (isEncrypted(incoming)) headers['x-forwarded-proto'] ??= 'https'
    if (rest) {
      unread(incoming, rest)
      port.adopt(socket, addressOf(socket))
    } else {
      // The server has kept the socket, for example because of its `shouldUpgradeCallback`, so no WebSocket can open.
      if (headers.upgrade) delete headers.upgrade
      openRelay(socket, output as ServerResponse).session?.take(incoming)
    }
  }
}

/** The events by which node:http passes on a request. It emits the last two only if the program listens to them. */
const requestEvents = new Set(['request', 'upgrade', 'checkContinue', 'checkExpectation'])

/** Makes a server pass requests to the entries of the returned map, by the prefix of their path. */
const intercept = (server: Server): Map<string, Serve> => {
  const mounts = new Map<string, Serve>()
  /** Treats an upgrade as an ordinary request, like a server without a listener for upgrades. */
  const ignoreUpgrade = (incoming: IncomingMessage, socket: Socket, rest: Buffer): void => {
    delete incoming.headers.upgrade
    unread(incoming, rest)
    server.emit(isEncrypted(incoming) ? 'secureConnection' : 'connection', socket)
  }
  // node:http reports upgrades only if they have a listener.
  server.on('upgrade', (incoming, socket, rest) => {
    if (server.listenerCount('upgrade') === 1) ignoreUpgrade(incoming, socket as Socket, rest)
  })
  // Track the open responses in order to end them when the program closes its server. That server waits for its
  // connections, and a subscriber never disconnects by itself.
  const outputs = new Map<Socket, Socket | ServerResponse>()
  let wasClosed = false
  const close = server.close.bind(server)
  server.close = (callback) => {
    wasClosed = true
    for (const [socket, output] of outputs) if (!output.writableEnded) socket.destroy()
    return close(callback)
  }
  const emit: (event: string, ...given: unknown[]) => boolean = server.emit.bind(server)
  server.emit = (event: string, ...given: unknown[]): boolean => {
    const [incoming, output, rest] = given as [IncomingMessage, ServerResponse | Socket, Buffer?]
    const url = requestEvents.has(event) ? (incoming.url ?? '') : ''
    // Of two nested paths, the longer one sorts last.
    const prefix = url && [...mounts.keys()].sort().findLast((each) => url.startsWith(`${each}/`))
    if (!prefix) return emit(event, ...given)
    const { socket } = incoming
    if (!outputs.has(socket)) socket.once('close', () => outputs.delete(socket))
    outputs.set(socket, output)
    // The program's limit for idle sockets would end long polls and quiet streams. The node has limits of its own.
    if (socket.timeout) socket.setTimeout(0)
    if (event === 'checkContinue') (output as ServerResponse).writeContinue()
    if (wasClosed && !server.listening) socket.destroy()
    else if (rest && !/^websocket$/i.test(incoming.headers.upgrade ?? '')) ignoreUpgrade(incoming, socket, rest)
    else mounts.get(prefix)?.(Object.assign(incoming, { url: url.slice(prefix.length) }), output, rest)
    return true
  }
  return mounts
}

/** A bundler may load this module more than once, so the state of a server is kept on the server. */
const mountsKey = Symbol.for('carillon.mounts')

/**
 * Serves the routes of the client port below a path of another server. The listeners of that server never see these
 * requests, whenever they are added. Closing the server ends them. A closed node keeps its path and answers 503 there,
 * until another node is attached at the same path.
 */
export const attach = (
  port: HttpServer,
  server: Server & { [mountsKey]?: Map<string, Serve> },
  prefix: string,
): void => {
  server[mountsKey] ??= intercept(server)
  server[mountsKey].set(prefix, servePort(port))
}
