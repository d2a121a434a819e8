// One HTTP port of a node: it accepts connections, and owns the services that their requests share.
//
// `server/node/client-port.ts` creates the server and adds the routes of the front ends to its router. The server
// itself knows no path. It counts each connection from the moment it is accepted, enforces the time limits, moves
// clients for load balancing, and closes gracefully when the node stops.
import { once } from 'node:events'
import { type AddressInfo, createServer, type ListenOptions, type Server, type Socket } from 'node:net'
import type { Moves } from '../../core/balancer.js'
import { type Limit, NodeError } from '../../shared/errors.js'
import { openAcceptQueue } from '../runtime/accept-queue.js'
import { plainAddress } from '../runtime/address.js'
import { AlignedInterval } from '../runtime/clock.js'
import { visitInSlices } from '../runtime/fair-slices.js'
import { listenOnOtherAddresses, ownPort } from '../runtime/listening.js'
import { acceptBufferedSockets, setBacklog } from '../runtime/socket-internals.js'
import type { Tls } from '../runtime/tls.js'
import { WorkQueue } from '../runtime/work-queue.js'
import { WriteBatch } from '../runtime/write-batch.js'
import { AllowedHosts } from './access/allowed-hosts.js'
import { type Authenticator, anonymous } from './access/authenticator.js'
import { TrustedProxies } from './access/client-address.js'
import { Cors } from './access/cors.js'
import { PublishRate } from './access/publish-rate.js'
import { PublishesInFlight } from './access/publishes-in-flight.js'
import { InboundQuota } from './connections/body.js'
import { type Connection, Connections } from './connections/connection.js'
import { Handshakes } from './connections/handshakes.js'
import { ConnectionMemory } from './connections/memory.js'
import { Counters } from './counters.js'
import { EphemeralPublishes } from './ephemeral-publishes.js'
import { type ErrorResponse, toErrorResponse } from './errors.js'
import { FastPath } from './fast-path.js'
import type { HttpOptions } from './limits.js'
import type { NodeHandle } from './node-handle.js'
import { createParserServer } from './parser.js'
import { HttpProtocol, type ProtocolContext } from './protocol.js'
import type { PushConnection } from './push/connection.js'
import { PushRegistry } from './push/registry.js'
import type { PushSubscription } from './push/subscription.js'
import type { HttpRequest, RequestContext } from './request.js'
import { Responses } from './response.js'
import { Router } from './router.js'

export interface HttpServerOptions {
  readonly node: NodeHandle
  /** The limits and settings of the port. All of its parts share this object, and a reload changes it in place. */
  readonly options: HttpOptions
  readonly authenticator?: Authenticator | undefined
  readonly tls?: Tls | undefined
  /**
   * The request counters of the client port, given only when this server is the admin or health port, so that all ports
   * share them. Their presence also makes this server refuse CORS requests from other nodes' status pages.
   */
  readonly privateCounters?: Counters
  /**
   * The connections of the client port, given only when this server is the health port. Strangers can reach both ports,
   * so both share one work queue and one set of connection limits.
   */
  readonly clientPort?: Connections
}

/** The waiting polls are counted at most this often, because counting visits every HTTP connection. */
const recountMs = 500
/**
 * The port reports its load as the highest number of long polls that it has had within this time. See `subscribers`.
 */
const peakMs = 4500

/**
 * During a connection flood, the kernel's accept queue is shortened to the number of connections that the port accepts
 * in `ms` milliseconds, but not below `min`.
 */
export const floodBacklog = { ms: 1000, min: 128 }

/** Accepts connections on one port, and serves the routes that are added to `context.router`. */
export class HttpServer {
  readonly context: RequestContext
  readonly connections: Connections
  readonly pushRegistry: PushRegistry
  /** True if this port's connections use undocumented functions of Node.js, which `--standard-sockets` turns off. */
  usesInternals = false
  /** The number of connections that `move` has ended for load balancing. */
  moved = 0
  #pollCounts: { readonly ms: number; count: number }[] = []
  /**
   * The connections on which a client may be long polling. `#visitPolling` removes those that have since closed or
   * switched to SSE or WebSocket.
   */
  readonly #httpProtocols = new Set<HttpProtocol>()
  readonly #server: Server
  /** Further servers for the other IP addresses of the host name. They pass their connections to `#server`. */
  #otherServers: readonly Server[] = []
  readonly #protocolContext: ProtocolContext
  readonly #handshakes: Handshakes | undefined
  /** The connections that were accepted since the accept queue was last resized. */
  #accepts = { count: 0, sinceMs: 0 }
  readonly #acceptQueue = openAcceptQueue()
  #isConfirming = false
  #timer: AlignedInterval | undefined

  constructor({ node, options, authenticator, tls, privateCounters, clientPort }: HttpServerOptions) {
    const counters = privateCounters ?? new Counters(options.reportMs, (report) => node.report(report))
    const workQueue = clientPort?.workQueue ?? new WorkQueue(options)
    const trustedProxies = new TrustedProxies(options)
    const cors = new Cors(options.corsOrigins, node, !privateCounters)
    const memory = clientPort?.memory ?? new ConnectionMemory(options, tls !== undefined)
    // The health port checks no tokens, so all of its clients stay anonymous, and can be throttled.
    const hasAccessControl = authenticator !== undefined || clientPort !== undefined
    this.connections = new Connections(
      options,
      counters,
      workQueue,
      trustedProxies,
      hasAccessControl,
      memory,
      clientPort,
    )

    const context: RequestContext = {
      node,
      options,
      router: new Router(options),
      authenticator,
      allowedHosts: new AllowedHosts(options, (host) => cors.isNodeAt(host), authenticator !== undefined),
      cors,
      trustedProxies,
      publishRate: new PublishRate(options, trustedProxies),
      publishesInFlight: new PublishesInFlight(),
      ephemeralPublishes: new EphemeralPublishes(options),
      connections: this.connections,
      inbound: new InboundQuota(options),
      responses: new Responses(options.keepAliveTimeoutMs),
      writeBatch: new WriteBatch((error) => counters.reportInternalError(error)),
      workQueue,
      counters,
    }
    this.context = context
    this.pushRegistry = new PushRegistry(context)
    this.#protocolContext = {
      requests: context,
      fastPath: new FastPath(context),
      parserServer: createParserServer(options),
    }

    if (tls) this.#handshakes = new Handshakes(tls, context, memory, this.connections.socketBuffers)
    this.#server = createServer(this.#socketOptions, (socket) => this.#accept(socket, 'own'))
    // Accepting fails when the process has no free file descriptors. Log that, and keep serving the existing
    // connections.
    this.#server.on('error', (error) => {
      if (this.#server.listening) counters.reportInternalError(error)
    })
    authenticator?.watch?.(() => this.#confirmClients())
  }

  /** Listens on all of these addresses with the same port, and resolves with that port's number. */
  async listen(addresses: readonly string[], listenOptions: ListenOptions): Promise<number> {
    const { options } = this.context
    const server = this.#server
    const [host = '', ...others] = addresses
    await once(server.listen({ ...ownPort, ...listenOptions, host }), 'listening')

    const mayUseInternals = !options.standardSockets && !this.#handshakes
    this.usesInternals = mayUseInternals && acceptBufferedSockets(server, options.keepAliveTimeoutMs)

    const { port } = server.address() as AddressInfo
    this.#otherServers = await listenOnOtherAddresses(server, others, { ...listenOptions, port }, this.#socketOptions)
    return port
  }

  get #socketOptions() {
    return {
      allowHalfOpen: true,
      noDelay: true,
      keepAlive: true,
      keepAliveInitialDelay: this.context.options.keepAliveTimeoutMs,
      // A socket that waits for its TLS handshake stops after its first read, so its memory is known and cannot grow.
      ...(this.#handshakes && { highWaterMark: 1 }),
    }
  }

  get isListening(): boolean {
    return this.#server.listening
  }

  /**
   * Stops accepting connections until `listen` is called again. Each open connection closes after its next response.
   */
  stopListening(): void {
    for (const connection of this.connections) connection.isLeaving = true
    for (const server of [this.#server, ...this.#otherServers]) server.close()
  }

  /**
   * Serves a connection that another server has accepted. That server has also handled TLS, if any. Returns the
   * connection's handler, or undefined if its client has already closed it.
   */
  adopt(socket: Socket, address = socket.remoteAddress): HttpProtocol | undefined {
    return this.#accept(socket, 'adopted', address)
  }

  /**
   * Registers a newly accepted connection. It counts against the connection limits even before its TLS handshake,
   * because a connection that never finishes the handshake still takes memory. A connection beyond a limit is refused
   * only once its request has arrived, because the request may be a health check.
   */
  #accept(socket: Socket, origin: 'own' | 'adopted', remoteAddress = socket.remoteAddress) {
    const { connections, context } = this
    const handshakes = this.#handshakes
    context.workQueue.recordAccept()
    this.#resizeBacklog()

    const checksQueue = origin === 'own' && context.workQueue.isFlooded && !context.options.standardSockets
    if (checksQueue && this.#acceptQueue.isAbandoned(socket)) {
      socket.destroy()
      this.#dropAbandoned()
      return undefined
    }

    // A socket has no remote address if its client has already closed the connection.
    if (remoteAddress === undefined) {
      socket.destroy()
      return undefined
    }

    this.#timer ??= new AlignedInterval(() => this.#check(performance.now()), context.options.checkMs)
    const address = plainAddress(remoteAddress)
    const limit = connections.admit(address)
    if (limit) connections.addExcess(socket, address, limit)
    if (origin === 'adopted') return this.#open(socket, address, limit)
    if (!handshakes) return this.#open(socket, address, limit, socket)

    const onSecure = (secure: Socket): void => {
      this.#open(secure, address, limit, socket)
    }
    const onAbandoned = (): void => {
      // `admit` has counted the connection only if it was within the limits.
      if (!limit) connections.release(address)
    }
    handshakes.add({ socket, address, onSecure, onAbandoned })
    return undefined
  }

  /** Closes the connections at the head of each accept queue whose clients have given up. They come in long runs. */
  #dropAbandoned(): void {
    for (const server of [this.#server, ...this.#otherServers]) this.#acceptQueue.dropAbandoned(server)
  }

  /**
   * Shortens the kernel's accept queue during a flood of connections, when a long queue would hold only clients that
   * have given up. The kernel drops the excess at no cost, and those clients retry.
   */
  #resizeBacklog(): void {
    const { workQueue, options } = this.context
    const elapsedMs = performance.now() - this.#accepts.sinceMs
    this.#accepts.count++
    if (elapsedMs < floodBacklog.ms || options.standardSockets) return

    const acceptedPerPeriod = Math.round((this.#accepts.count * floodBacklog.ms) / elapsedMs)
    const shortened = Math.max(floodBacklog.min, acceptedPerPeriod)
    const backlog = workQueue.isFlooded ? Math.min(shortened, ownPort.backlog) : ownPort.backlog
    for (const server of [this.#server, ...this.#otherServers]) setBacklog(server, backlog)
    this.#accepts = { count: 0, sinceMs: performance.now() }
  }

  /**
   * Starts to serve HTTP on an accepted socket. `limit` is the connection limit that it exceeds, if any. `tcp` is the
   * socket without its TLS, if this port has accepted it.
   */
  #open(socket: Socket, address: string, limit: Limit | undefined, tcp?: Socket): HttpProtocol {
    const create = (connection: Connection): HttpProtocol => new HttpProtocol(this.#protocolContext, connection)
    const connection = this.connections.open(socket, address, create)
    connection.exceededLimit = limit
    if (tcp) this.connections.socketBuffers.add(connection.buffers, tcp)
    this.#httpProtocols.add(connection.protocol as HttpProtocol)
    return connection.protocol as HttpProtocol
  }

  /** The periodic housekeeping of the port: enforces time limits, and frees the state of clients that have gone. */
  #check(nowMs: number): void {
    const { counters, publishRate } = this.context
    this.connections.check(nowMs)
    // This call is needed only for its side effect, which is to forget closed connections.
    this.#visitPolling(nowMs)
    counters.expire(nowMs)
    counters.checkDescriptors()
    publishRate.expire()
  }

  /**
   * Schedules a check of the permissions of the users in the set `users`. The check ends the connections and
   * subscriptions that have lost access, and then empties the set. Always pass the same Set object: while a check is pending, further
   * calls do nothing, so users in another set would be missed.
   */
  confirmUsers(users: Set<string>): void {
    if (this.#isConfirming) return
    this.#isConfirming = true
    this.context.workQueue.defer(() => {
      this.#isConfirming = false
      this.#confirmClients(({ identity }) => users.has(identity.publisher ?? ''))
      users.clear()
    })
  }

  /**
   * Resolves when the checks that `confirmUsers` has scheduled so far have ended what they must end. Such a check
   * passes through the work queue twice: once to find the connections, and once to close each. The queue runs these
   * tasks in order, so it is enough to pass through it twice as well.
   */
  whenConfirmed(): Promise<void> {
    const { workQueue } = this.context
    return new Promise((resolve) => workQueue.defer(() => workQueue.defer(resolve)))
  }

  /**
   * Checks the connected clients after secrets, keys or revocations have changed, and ends the connections and requests
   * of clients that have lost their permissions.
   */
  #confirmClients(isAffected = (_request: HttpRequest) => true): void {
    const { workQueue, counters, authenticator } = this.context
    const confirm = async (
      client: HttpRequest | PushConnection | PushSubscription,
      end: (refusal: ErrorResponse) => void,
    ): Promise<void> => {
      const request = 'request' in client ? client.request : client
      try {
        for (const identity of client.identity.parts ?? [client.identity])
          await authenticator?.confirm?.(identity, request.tenant)
      } catch (error) {
        if (!(error instanceof NodeError)) counters.reportInternalError(error)
        request.reportAccess('connected', undefined, error)
        end(toErrorResponse(error))
      }
    }
    const confirmSoon = (client: PushConnection | PushSubscription): void => {
      const end = (refusal: ErrorResponse): void => {
        if (!client.isClosed) client.end(refusal)
      }
      workQueue.defer(() => void confirm(client, end))
    }

    for (const connection of this.pushRegistry.connections) {
      if (!isAffected(connection.request)) continue
      confirmSoon(connection)
      for (const subscription of connection.subscriptions) {
        workQueue.defer(() => subscription.checkRevocations())
        // Confirm only the tokens of a subscription's own (`grant`). The others end with their connection.
        if (subscription.grant) confirmSoon(subscription)
      }
    }
    for (const { protocol } of this.connections) {
      const request = protocol instanceof HttpProtocol ? protocol.request : undefined
      if (!request || request.identity === anonymous || !isAffected(request)) continue
      workQueue.defer(() => {
        void confirm(request, (refusal) => request.revoke(refusal))
        request.poll?.checkRevocations()
      })
    }
  }

  /**
   * The number of subscribers that this port reports for load balancing: its push connections, plus the highest
   * recent number of long polls. The current number of polls would be misleading, because one message ends many polls
   * together, and their clients take a moment to poll again.
   */
  get subscribers(): number {
    const ms = performance.now()
    const countedMs = this.#pollCounts.at(-1)?.ms ?? -recountMs
    if (ms - countedMs >= recountMs) {
      this.#pollCounts = this.#pollCounts.filter((each) => ms - each.ms < peakMs)
      const latest = { ms, count: 0 }
      this.#pollCounts.push(latest)
      this.#visitPolling(ms, () => latest.count++)
    }
    const peakPolls = Math.max(0, ...this.#pollCounts.map(({ count }) => count))
    return this.pushRegistry.openCount + peakPolls
  }

  /** Calls `onPolling` for each connection on which a client is long polling. Forgets those that no longer speak HTTP. */
  #visitPolling(nowMs: number, onPolling?: () => void): void {
    const visit = (protocol: HttpProtocol): void => {
      const speaksHttp = !protocol.connection.ended && protocol.connection.protocol === protocol
      if (!speaksHttp) this.#httpProtocols.delete(protocol)
      else if (protocol.isPolling(nowMs)) onPolling?.()
    }
    visitInSlices(this.#httpProtocols, visit, this.context.workQueue)
  }

  /**
   * Rebalances by ending the oldest push connections and polls. It picks only clients that will reconnect and
   * resume from their cursor, most likely at another node or worker process. Nobody is moved while this port refuses
   * new subscribers, because a moved client might not get in anywhere.
   */
  move({ pushConnections = 0, polls = 0 }: Partial<Moves>): void {
    if (pushConnections + polls === 0 || this.context.workQueue.refusesSubscribers) return
    const leaving = [
      ...pickOldest([...this.pushRegistry.connections], pushConnections),
      ...pickOldest([...this.#httpProtocols], polls),
    ]
    if (leaving.length === 0) return

    // Also close the idle keep-alive connections of browsers. A disconnected browser would otherwise reuse one, such as
    // that of its last publish, and a TCP load balancer could not send it to another node.
    for (const { protocol } of this.connections) {
      if (protocol instanceof HttpProtocol) protocol.closeIfSpare()
    }

    for (const subscriber of leaving) {
      subscriber.move()
      this.moved++
      // Remove a moved poll from the recent counts, so that the reported load drops immediately.
      if (subscriber instanceof HttpProtocol) {
        for (const recent of this.#pollCounts) recent.count--
      }
    }
  }

  /** Applies reloaded options. If a certificate is given, new connections use it. */
  applyConfig(options: Partial<HttpOptions>, tls: Tls | undefined): void {
    const { context } = this
    Object.assign(context.options, options)
    context.cors.applyConfig(context.options.corsOrigins)
    this.#protocolContext.fastPath.invalidate()
    if (tls) this.#handshakes?.applyConfig(tls)
  }

  /**
   * Stops accepting connections, and closes each one after its last response. Any that remain after `graceMs` are
   * destroyed.
   */
  async close(graceMs: number): Promise<void> {
    const { connections } = this
    const timer = setTimeout(() => connections.destroy(), graceMs)
    this.stopListening()
    this.#handshakes?.close()
    this.pushRegistry.drain()
    await connections.close()
    connections.destroy()
    clearTimeout(timer)
    this.#timer?.stop()
  }
}

/** Returns up to `count` of the subscribers that may be moved, the longest-connected first. */
const pickOldest = (subscribers: readonly (PushConnection | HttpProtocol)[], count: number) => {
  const movable = subscribers.filter(({ canMove }) => canMove)
  return movable.sort((a, b) => a.openedMs - b.openedMs).slice(0, count)
}
