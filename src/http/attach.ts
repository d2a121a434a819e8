import { type IncomingMessage, request, type Server, type ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import type { HttpServer } from './server.js'

/** One end of a connection in memory, with what the client port uses of a socket. */
class MemorySocket extends Duplex {
  other: MemorySocket = this
  /** Lets the other end write again. */
  #taken: (() => void) | undefined

  constructor(readonly remoteAddress?: string) {
    super()
  }

  override _read(): void {
    const taken = this.#taken
    this.#taken = undefined
    taken?.()
  }

  override _write(bytes: Buffer, _encoding: string, done: () => void): void {
    // A socket never delivers during a write. Otherwise the program could run inside a step of the core.
    queueMicrotask(() => {
      if (this.other.destroyed || this.other.push(bytes)) done()
      else this.other.#taken = done
    })
  }

  override _final(done: () => void): void {
    this.other.push(null)
    done()
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    queueMicrotask(() => this.other.push(null))
    this._read()
    done(error)
  }

  destroySoon(): void {
    this.end(() => this.destroy())
  }
}

const isEncrypted = ({ socket }: IncomingMessage): boolean => 'encrypted' in socket

/** Returns the headers that a proxy would pass on. With `Via`, the node reveals no addresses of other nodes. */
const forwarded = (incoming: IncomingMessage): IncomingMessage['headers'] => ({
  ...(isEncrypted(incoming) && { 'x-forwarded-proto': 'https' }),
  ...incoming.headers,
  via: '1.1 carillon',
})

/** Passes one request to the client port, and its response back. The connection stays with the program's server. */
const forward = (port: HttpServer, incoming: IncomingMessage, response: ServerResponse, path: string): void => {
  const [near, far] = [new MemorySocket(), new MemorySocket(incoming.socket.remoteAddress)]
  near.other = far
  far.other = near
  port.adopt(far as Duplex as Socket)
  // node:http throws if a request names trailers and has no chunks.
  const { expect: _, trailer: _names, ...given } = forwarded(incoming)
  const headers = { ...given, connection: 'keep-alive' }
  const outgoing = request({ createConnection: () => near, method: incoming.method, path, headers, setHost: false })
  // An event stream breaks off after its last event. Its client must get that event, and then notice the break.
  const breakOff = (): void => void (response.writableEnded || response.socket?.destroySoon())
  outgoing.on('error', breakOff).on('response', (reply) => {
    const { connection: _own, 'keep-alive': _limit, 'transfer-encoding': _framing, ...passed } = reply.headers
    response.writeHead(reply.statusCode ?? 500, passed).flushHeaders()
    reply.on('error', breakOff).pipe(response)
  })
  response.on('close', () => far.destroy())
  incoming.pipe(outgoing)
}

/** Puts a head back before the input of a socket, so that another server can read it. */
const unread = (socket: Socket, line: string, headers: IncomingMessage['headers'], rest: Buffer): void => {
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)
  socket.unshift(Buffer.concat([Buffer.from(`${line}\r\n${lines.join('')}\r\n`, 'latin1'), rest]))
}

/** Several nodes or paths may be attached to one server. */
const ownListeners = new WeakSet<object>()

/**
 * Serves the routes of the client port below a path of another server, until the returned function is called. The
 * listeners of that server never see these requests, whenever they are added. Closing the server ends them.
 */
export const attach = (port: HttpServer, server: Server, prefix: string): (() => void) => {
  let isAttached = true
  const pathOf = ({ url = '' }: IncomingMessage): string | undefined =>
    isAttached && url.startsWith(`${prefix}/`) ? url.slice(prefix.length) : undefined

  /** Treats an upgrade as an ordinary request, like a server without a listener for upgrades. */
  const ignoreUpgrade = (incoming: IncomingMessage, socket: Socket, rest: Buffer): void => {
    const { upgrade: _, ...headers } = incoming.headers
    unread(socket, `${incoming.method} ${incoming.url} HTTP/${incoming.httpVersion}`, headers, rest)
    server.emit(isEncrypted(incoming) ? 'secureConnection' : 'connection', socket)
  }
  const upgrade = (incoming: IncomingMessage, socket: Socket, rest: Buffer, path: string): void => {
    if (/^websocket$/i.test(incoming.headers.upgrade ?? '')) {
      unread(socket, `${incoming.method} ${path} HTTP/${incoming.httpVersion}`, forwarded(incoming), rest)
      port.adopt(socket)
    } else ignoreUpgrade(incoming, socket, rest)
  }
  // node:http reports upgrades only if they have a listener.
  const listener: typeof ignoreUpgrade = (...given) => {
    const all = server.listeners('upgrade')
    if (all[0] === listener && all.every((each) => ownListeners.has(each))) ignoreUpgrade(...given)
  }
  ownListeners.add(listener)
  // A closing server waits for its connections, and a subscriber never leaves by itself.
  const outputs = new Map<Socket, Socket | ServerResponse>()
  let wasClosed = false
  const close = server.close.bind(server)
  server.close = (callback) => {
    wasClosed = true
    for (const [socket, output] of outputs) if (!output.writableEnded) socket.destroy()
    return close(callback)
  }
  const emit: (event: string, ...given: unknown[]) => boolean = server.emit.bind(server)
  server.on('upgrade', listener).emit = (event: string, ...given: unknown[]): boolean => {
    const incoming = given[0] as IncomingMessage
    const path = event === 'request' || event === 'upgrade' ? pathOf(incoming) : undefined
    if (path === undefined) return emit(event, ...given)
    const { socket } = incoming
    if (!outputs.has(socket)) socket.once('close', () => outputs.delete(socket))
    outputs.set(socket, given[1] as Socket | ServerResponse)
    if (wasClosed && !server.listening) socket.destroy()
    else if (event === 'request') forward(port, incoming, given[1] as ServerResponse, path)
    else upgrade(incoming, given[1] as Socket, given[2] as Buffer, path)
    return true
  }
  return () => {
    isAttached = false
    server.off('upgrade', listener)
  }
}
