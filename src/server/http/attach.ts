// Serves the node's client API below a path of the HTTP server of a program that embeds the node.
//
// The program's server keeps its connections and parses their requests. Each request for the node is passed, already
// parsed, to an `HttpProtocol`, which treats it like any other request. For a WebSocket, the node takes over the whole
// socket.
import type { IncomingMessage, Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { HttpProtocol } from './protocol.js'
import type { HttpServer } from './server.js'

/**
 * Hop-by-hop headers (RFC 9110, section 7.6.1). They are dropped from the node's response, because the embedding
 * program's server writes its own.
 */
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
 * A fake socket that connects the node to the HTTP server of the embedding program. The node writes raw HTTP responses
 * to it, and it parses them and sends them through that server's `ServerResponse`. It serves one request at a time.
 */
class ResponseRelay extends Duplex {
  /**
   * The `HttpProtocol` that handles the requests arriving through this fake socket. Undefined if the node has refused
   * the connection.
   */
  protocol: HttpProtocol | undefined
  /** The response to the request in progress. Undefined once that response is complete. */
  response: ServerResponse | undefined

  constructor() {
    super({ decodeStrings: false })
  }

  /** True if this relay can take another request: the previous response is complete, and its connection is open. */
  get isIdle(): boolean {
    return !this.response && this.protocol?.isIdle === true && !this.protocol.connection.ended
  }

  override _read(): void {}

  /** Forwards a chunk of the node's output. If the response's buffer is full, `done` waits until it has been sent. */
  override _write(chunk: string | Buffer, _encoding: string, done: () => void): void {
    const { response } = this
    const hasCapacity = !response || chunk.length === 0 || this.#relay(response, chunk)
    if (hasCapacity) done()
    else response.once(response.writableEnded ? 'finish' : 'drain', done)
  }

  /**
   * Forwards the node's output to the `ServerResponse`. Returns false if the send buffer is full. The first chunk holds
   * the whole response, unless the response is SSE.
   */
  #relay(response: ServerResponse, chunk: string | Buffer): boolean {
    if (response.headersSent) return response.write(chunk, 'latin1')

    const headLength = chunk.indexOf('\r\n\r\n')
    const { status, headers } = parseHead(chunk.slice(0, headLength).toString('latin1'))
    // Turn off chunked encoding if the client has sent `Connection: close`, as the node does on its own port. Vite's
    // development proxy sends that header, and would not tell the browser when a chunked response is cut off.
    if (!response.shouldKeepAlive) response.useChunkedEncodingByDefault = false
    response.writeHead(status, headers)

    const body = chunk.slice(headLength + '\r\n\r\n'.length)
    const isOpenEnded = status === 200 && !headers.includes('Content-Length')
    if (isOpenEnded) {
      response.flushHeaders()
      return response.write(body, 'latin1')
    }

    this.response = undefined
    // Write a small response only after all waiting requests have been read. Alternating between reading and writing
    // costs a quarter more CPU time.
    if (body.length < response.writableHighWaterMark) {
      setImmediate(() => response.end(body, 'latin1'))
      return true
    }
    response.end(body, 'latin1')
    return response.writableLength < response.writableHighWaterMark
  }

  /**
   * Ends an SSE response: flushes the last event, and then closes the connection so that the client notices the end.
   */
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

/**
 * Returns the client's IP address. A client on a Unix socket or a named pipe has none, and counts as 127.0.0.1 because
 * it runs on this machine.
 */
const addressOf = ({ remoteAddress, destroyed }: Socket): string | undefined =>
  remoteAddress ?? (destroyed ? undefined : '127.0.0.1')

/**
 * Pushes a parsed request head back into its socket's input, so that another server can read the request from the
 * start.
 */
const unshiftHead = ({ socket, method, url, httpVersion, headers }: IncomingMessage, rest: Buffer): void => {
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
  const head = `${method} ${url} HTTP/${httpVersion}\r\n${lines.join('')}\r\n`
  socket.unshift(Buffer.concat([Buffer.from(head, 'latin1'), rest]))
}

/**
 * Serves one request, after the mount prefix has been removed from its path. `output` is the response, or the socket
 * for a WebSocket upgrade.
 */
type Serve = (incoming: IncomingMessage, output: ServerResponse | Socket, rest?: Buffer) => void

/**
 * Returns the function that passes the requests of the program's server to the node's client port. A WebSocket upgrade
 * hands over its whole socket. Any other request goes through a `ResponseRelay`.
 */
const servePort = (port: HttpServer): Serve => {
  /**
   * The `ResponseRelay` objects of each connection to the program's server. Only pipelined requests need more than one.
   */
  const relaysBySocket = new WeakMap<Socket, Set<ResponseRelay>>()

  /** Returns a relay that writes to this response: an idle relay of the same connection, or else a new one. */
  const openRelay = (socket: Socket, response: ServerResponse): ResponseRelay => {
    const relays = relaysBySocket.get(socket) ?? new Set()
    for (const relay of relays) {
      if (!relay.isIdle) continue
      relay.response = response
      return relay
    }

    if (!relaysBySocket.has(socket)) {
      relaysBySocket.set(socket, relays)
      socket.once('close', () => {
        for (const each of relays) each.destroy()
      })
    }

    const relay = new ResponseRelay()
    relay.response = response
    relay.once('close', () => relays.delete(relay))
    relays.add(relay)
    relay.protocol = port.adopt(relay as Duplex as Socket, addressOf(socket))
    return relay
  }

  return (incoming, output, rest) => {
    const { socket, headers } = incoming
    // Add the headers that a proxy would add. When a request has `Via`, the node does not reveal the addresses of other
    // nodes.
    headers.via = '1.1 carillon'
    if (isEncrypted(incoming)) headers['x-forwarded-proto'] ??= 'https'
    port.connections.socketBuffers.limitUnsent(socket)
    // Only an upgrade has `rest`: the bytes that node:http has already read beyond the request head.
    if (rest) {
      unshiftHead(incoming, rest)
      port.adopt(socket, addressOf(socket))
    } else {
      // Remove the `Upgrade` header, so that the request is treated as plain HTTP. A WebSocket needs the raw socket,
      // and the embedding application's server has kept it, for example because its `shouldUpgradeCallback` returned
      // false.
      if (headers.upgrade) delete headers.upgrade
      openRelay(socket, output as ServerResponse).protocol?.handleParsed(incoming)
    }
  }
}

/**
 * The events with which node:http hands over a request. It emits `checkContinue` and `checkExpectation` only if the
 * program listens for them.
 */
const requestEvents = new Set(['request', 'upgrade', 'checkContinue', 'checkExpectation'])

const isWebSocket = ({ method, headers }: IncomingMessage): boolean =>
  method === 'GET' && /^websocket$/i.test(headers.upgrade ?? '')

/** The callback with which a server decides whether a request is an upgrade. `@types/node` does not declare it. */
interface UpgradeChoice {
  shouldUpgradeCallback: (incoming: IncomingMessage) => boolean
}

/**
 * Patches a server so that it diverts requests by path prefix. Returns the map from prefixes to handlers, which the
 * caller fills.
 */
const intercept = (server: Server): Map<string, Serve> => {
  const mounts = new Map<string, Serve>()
  /** Returns the longest mounted prefix of this URL. Of two nested prefixes, the longer one sorts last. */
  const prefixOf = (url = ''): string | undefined => {
    if (url === '') return undefined
    const prefixes = [...mounts.keys()].sort()
    return prefixes.findLast((each) => url.startsWith(`${each}/`))
  }

  // A request with an `Upgrade` header that nobody wants to upgrade must be served as plain HTTP. Decide that before
  // Node.js treats it as an upgrade, because its body is lost afterwards.
  const choice = server as Server & UpgradeChoice
  const shouldUpgrade = choice.shouldUpgradeCallback.bind(server)
  choice.shouldUpgradeCallback = (incoming) => {
    // The node adds one `upgrade` listener itself, so any further listener belongs to the program.
    const isAccepted = prefixOf(incoming.url) ? isWebSocket(incoming) : server.listenerCount('upgrade') > 1
    return isAccepted && shouldUpgrade(incoming)
  }

  /**
   * Serves a request with an `Upgrade` header as an ordinary HTTP request, as node:http does when a server has no
   * `upgrade` listener.
   */
  const ignoreUpgrade = (incoming: IncomingMessage, socket: Socket, rest: Buffer): void => {
    delete incoming.headers.upgrade
    unshiftHead(incoming, rest)
    server.emit(isEncrypted(incoming) ? 'secureConnection' : 'connection', socket)
  }
  // Register a listener, because node:http emits `upgrade` only if there is one.
  server.on('upgrade', (incoming, socket, rest) => {
    if (server.listenerCount('upgrade') === 1) ignoreUpgrade(incoming, socket as Socket, rest)
  })

  // Track the node's open responses, so that they can be ended when the embedding application closes its HTTP server.
  // Otherwise `close` would wait forever for subscribers, which never disconnect by themselves.
  const outputs = new Map<Socket, Socket | ServerResponse>()
  let wasClosed = false
  const close = server.close.bind(server)
  server.close = (callback) => {
    wasClosed = true
    for (const [socket, output] of outputs) {
      if (!output.writableEnded) socket.destroy()
    }
    return close(callback)
  }

  // Divert the requests for the node before any listener of the program sees them.
  const emit: (event: string, ...args: unknown[]) => boolean = server.emit.bind(server)
  server.emit = (event: string, ...args: unknown[]): boolean => {
    const [incoming, output, rest] = args as [IncomingMessage, ServerResponse | Socket, Buffer?]
    const url = requestEvents.has(event) ? (incoming.url ?? '') : ''
    const prefix = prefixOf(url)
    if (!prefix) return emit(event, ...args)

    const { socket } = incoming
    if (!outputs.has(socket)) socket.once('close', () => outputs.delete(socket))
    outputs.set(socket, output)
    // Turn off the idle timeout that the embedding program has set, because it would end long polls and quiet push
    // connections. The node enforces its own timeouts.
    if (socket.timeout) socket.setTimeout(0)
    if (event === 'checkContinue') (output as ServerResponse).writeContinue()

    if (wasClosed && !server.listening) {
      socket.destroy()
    } else if (rest && !isWebSocket(incoming)) {
      ignoreUpgrade(incoming, socket, rest)
    } else {
      incoming.url = url.slice(prefix.length)
      mounts.get(prefix)?.(incoming, output, rest)
    }
    return true
  }
  return mounts
}

/**
 * The key of the property on an HTTP server that holds its attached nodes. A module-level map would not work, because a
 * bundler may load this module more than once.
 */
const mountsKey = Symbol.for('carillon.mounts')

/**
 * Serves the node's client API below a path of another HTTP server. That server's own listeners never see these
 * requests, even listeners that are added later. Closing the server ends the open requests. After the node is closed,
 * the path responds with 503 until another node is attached there.
 */
export const attach = (
  port: HttpServer,
  server: Server & { [mountsKey]?: Map<string, Serve> },
  prefix: string,
): void => {
  server[mountsKey] ??= intercept(server)
  server[mountsKey].set(prefix, servePort(port))
}
