import { once } from 'node:events'
import { type AddressInfo, createServer, type ListenOptions, type Server, type Socket } from 'node:net'
import type { InnerBus } from '../core/bus.js'
import { BusError, type Limit } from '../core/errors.js'
import { plainAddress } from '../runtime/address.js'
import { listenToo, ownPort } from '../runtime/listening.js'
import { type AcceptedHandle, createBufferedSocket, throttleAccept } from '../runtime/socket-internals.js'
import type { Tls } from '../runtime/tls.js'
import { WorkQueue } from '../runtime/work-queue.js'
import { WriteBatch } from '../runtime/write-batch.js'
import { AllowedHosts } from './access/allowed-hosts.js'
import { type Authenticator, anonymous } from './access/authenticator.js'
import { TrustedProxies } from './access/client-address.js'
import { Cors } from './access/cors.js'
import { PublishRate } from './access/publish-rate.js'
import { Inbound } from './connections/body.js'
import { type Connection, Connections } from './connections/connection.js'
import { Handshakes } from './connections/handshakes.js'
import { Counters } from './counters.js'
import { type ErrorResponse, errorResponseFor, errorResponseOf } from './errors.js'
import { FastPath } from './fast-path.js'
import type { HttpOptions } from './limits.js'
import { createParserServer } from './parser.js'
import type { HttpRequest, RequestContext } from './request.js'
import { json, Responses } from './response.js'
import { Router } from './router.js'
import { HttpSession, type SessionContext } from './session.js'
import { Streams } from './stream.js'

export interface HttpServerOptions {
  readonly bus: InnerBus
  /** All parts share this object, and `renew` changes it in place. */
  readonly options: HttpOptions
  readonly authenticator?: Authenticator | undefined
  readonly tls?: Tls | undefined
  /** Set for a port that pages of other origins may not use: the counters that it shares with the client port. */
  readonly privateCounters?: Counters
}

/** Counting the polls visits all connections, so it is done at most this often. */
const recountMs = 500
/** How long the highest number of polls is remembered. See `subscribers`. */
const peakMs = 4500

const tooMany = (limit: Limit): ErrorResponse => errorResponseOf('overloaded', 'too many connections', { limit })

const socketOptions = ({ keepAliveMs }: HttpOptions) => ({
  allowHalfOpen: true,
  noDelay: true,
  keepAlive: true,
  keepAliveInitialDelay: keepAliveMs,
})

/** One port for HTTP: it accepts connections and serves the routes that are added to `context.router`. */
export class HttpServer {
  readonly context: RequestContext
  readonly connections: Connections
  readonly streams: Streams
  /** True if its connections use undocumented functions of Node.js. */
  usesInternals = false
  /** Counts the connections that `move` has ended. */
  moved = 0
  #pollCounts: { readonly ms: number; count: number }[] = []
  readonly #server: Server
  /** Listen on the other addresses of the host, and pass their connections to `#server`. */
  #otherServers: readonly Server[] = []
  readonly #sessions: SessionContext
  readonly #handshakes: Handshakes | undefined
  /** Refused connections that will be told so after their TLS handshake. */
  #refusedHandshakes = 0
  readonly #socketOf: ((handle: AcceptedHandle) => Socket | undefined) | undefined
  #timer: NodeJS.Timeout | undefined

  constructor({ bus, options, authenticator, tls, privateCounters }: HttpServerOptions) {
    const counters = privateCounters ?? new Counters(options.reportMs, (report) => bus.report(report))
    const workQueue = new WorkQueue(options)
    const trustedProxies = new TrustedProxies(options)
    const cors = new Cors(options.corsOrigins, bus, !privateCounters)
    this.connections = new Connections(options, counters, workQueue, trustedProxies)
    const context: RequestContext = {
      bus,
      options,
      router: new Router(options),
      authenticator,
      allowedHosts: new AllowedHosts(options, (host) => cors.isNodeAt(host), authenticator !== undefined),
      cors,
      trustedProxies,
      publishRate: new PublishRate(options, trustedProxies),
      connections: this.connections,
      inbound: new Inbound(options),
      responses: new Responses(options.keepAliveMs),
      writeBatch: new WriteBatch((error) => counters.internalError(error)),
      workQueue,
      counters,
    }
    this.context = context
    this.streams = new Streams(context)
    this.#sessions = { requests: context, fastPath: new FastPath(context), parserServer: createParserServer(options) }
    if (tls)
      this.#handshakes = new Handshakes(tls, options.headerTimeoutMs, (address) => counters.cutOff('tls', address))
    else if (!options.standardSockets) this.#socketOf = (handle) => createBufferedSocket(handle, options.keepAliveMs)
    this.#server = createServer(socketOptions(options), (socket) => this.#accept(socket, this.#handshakes))
    // Without free descriptors a new connection fails. The others continue.
    this.#server.on('error', (error) => this.#server.listening && counters.internalError(error))
    authenticator?.watch?.(() => this.#confirmClients(authenticator))
  }

  /** Listens on all addresses with the same port, and returns that port. */
  async listen(addresses: readonly string[], wanted: ListenOptions): Promise<number> {
    const { workQueue, options } = this.context
    const server = this.#server
    const [host = '', ...others] = addresses
    await once(server.listen({ ...ownPort, ...wanted, host }), 'listening')
    this.usesInternals = !options.standardSockets && throttleAccept(server, workQueue, this.#socketOf)
    const { port } = server.address() as AddressInfo
    this.#otherServers = await listenToo(server, others, { ...wanted, port }, socketOptions(options))
    return port
  }

  get isListening(): boolean {
    return this.#server.listening
  }

  /** Accepts no connections until the next `listen`. Open ones close after their next response. */
  stopListening(): void {
    for (const connection of this.connections) connection.isLeaving = true
    for (const server of [this.#server, ...this.#otherServers]) server.close()
  }

  /**
   * Serves a connection that another server has accepted, and whose TLS that server has dealt with. Returns its session,
   * or undefined if a limit refuses it.
   */
  adopt(socket: Socket, address = socket.remoteAddress): HttpSession | undefined {
    return this.#accept(socket, undefined, address)
  }

  /** A connection counts from here on: one that never ends its TLS handshake takes as much memory as any other. */
  #accept(socket: Socket, handshakes: Handshakes | undefined, remoteAddress = socket.remoteAddress) {
    const { connections, context } = this
    // Without an address, the client has closed the connection already.
    if (remoteAddress === undefined) return void socket.destroy()
    this.#timer ??= setInterval(() => this.#check(performance.now()), context.options.checkMs).unref()
    const address = plainAddress(remoteAddress)
    const limit = connections.admit(address)
    if (limit) this.#refuse(socket, address, tooMany(limit), handshakes)
    else if (!handshakes) return this.#open(socket, address)
    else {
      const secured = (secure: Socket): void => void this.#open(secure, address)
      handshakes.add({ socket, address, secured, abandoned: () => connections.release(address) })
    }
    return undefined
  }

  #open(socket: Socket, address: string): HttpSession {
    const create = (connection: Connection): HttpSession => new HttpSession(this.#sessions, connection)
    return this.connections.open(socket, address, create).protocol as HttpSession
  }

  #refuse(socket: Socket, address: string, refusal: ErrorResponse, handshakes: Handshakes | undefined): void {
    const { counters, responses, options } = this.context
    const { status, headers, body } = refusal
    const tell = (readable: Socket): void =>
      this.connections.linger(readable, responses.of({ status, headers: [...json, ...headers], body, isLast: true }))
    counters.refuse(refusal, address)
    if (!handshakes) tell(socket)
    else if (this.#refusedHandshakes >= options.lingerMax) socket.destroy()
    else {
      this.#refusedHandshakes++
      socket.once('close', () => this.#refusedHandshakes--)
      handshakes.add({ socket, address, secured: tell, abandoned: () => {} })
    }
  }

  #check(nowMs: number): void {
    const { counters, publishRate } = this.context
    this.connections.check(nowMs)
    counters.expire(nowMs)
    counters.checkDescriptors()
    publishRate.expire()
  }

  /** Ends the streams and requests of clients that have lost their rights, after secrets, keys or revocations changed. */
  #confirmClients(authenticator: Authenticator): void {
    const { workQueue, counters } = this.context
    const confirm = async (request: HttpRequest, end: (refusal: ErrorResponse) => void): Promise<void> => {
      try {
        await authenticator.confirm?.(request.identity)
      } catch (error) {
        if (!(error instanceof BusError)) counters.internalError(error)
        request.reportAccess('connected', undefined, error)
        end(errorResponseFor(error))
      }
    }
    for (const stream of this.streams.all)
      workQueue.later(() => void confirm(stream.request, (refusal) => stream.isClosed || stream.owner.end(refusal)))
    for (const { protocol } of this.connections) {
      const request = protocol instanceof HttpSession ? protocol.request : undefined
      if (request && request.identity !== anonymous)
        workQueue.later(() => void confirm(request, (refusal) => request.revoke(refusal)))
    }
  }

  /**
   * Connections that hold a stream, or poll. A message ends many polls together, and their clients return within a moment,
   * so the highest recent number of polls counts. Otherwise each message would look like a skew between the nodes.
   */
  get subscribers(): number {
    const ms = performance.now()
    if (ms - (this.#pollCounts.at(-1)?.ms ?? -recountMs) >= recountMs)
      this.#pollCounts = [
        ...this.#pollCounts.filter((each) => ms - each.ms < peakMs),
        { ms, count: this.#polling().length },
      ]
    return this.streams.connections + Math.max(0, ...this.#pollCounts.map(({ count }) => count))
  }

  #polling(): readonly HttpSession[] {
    const nowMs = performance.now()
    const sessions = Array.from(this.connections, ({ protocol, ended }) => (ended ? undefined : protocol))
    return sessions.filter((each): each is HttpSession => each instanceof HttpSession && each.isPolling(nowMs))
  }

  /** Ends the oldest connections whose clients will continue from their cursor, most likely at another node or worker. */
  move(count: number): void {
    if (count === 0) return
    const movable = [...this.streams.all, ...this.#polling()].filter(({ canMove }) => canMove)
    for (const subscriber of movable.sort((a, b) => a.openedMs - b.openedMs).slice(0, count)) {
      subscriber.move()
      this.moved++
      if (subscriber instanceof HttpSession) for (const recent of this.#pollCounts) recent.count--
    }
  }

  /** Applies new options. New connections use the certificate, if there is one. */
  renew(options: Partial<HttpOptions>, tls: Tls | undefined): void {
    const { context } = this
    Object.assign(context.options, options)
    context.cors.renew(context.options.corsOrigins)
    this.#sessions.fastPath.forget()
    if (tls) this.#handshakes?.renew(tls)
  }

  /** Accepts no more connections, and closes each one after its last response. After `graceMs` all are closed. */
  async close(graceMs: number): Promise<void> {
    const { connections } = this
    const timer = setTimeout(() => connections.destroy(), graceMs)
    this.stopListening()
    this.#handshakes?.close()
    this.streams.drain()
    await connections.close()
    connections.destroy()
    clearTimeout(timer)
    clearInterval(this.#timer)
  }
}
