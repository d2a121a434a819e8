import type { AddressInfo, ListenOptions, Server as NetServer, Socket } from 'node:net'
import { AdminAccess } from '../admin/access.js'
import type { Metrics, Snapshot, Traffic } from '../admin/metrics.js'
import { AdminRoutes } from '../admin/routes.js'
import { AdminServer } from '../admin/server.js'
import type { Secrets } from '../auth/secrets.js'
import type { Bus } from '../core/bus.js'
import { BusError } from '../core/errors.js'
import { type Address, isLoopback } from '../runtime/address.js'
import { addressesOf, canSharePort, listenToo, sharedPort } from '../runtime/listening.js'
import { type AcceptedHandle, replaceSocket, throttleAccept } from '../runtime/node-internals/accept-queue.js'
import { createBufferedSocket, SocketReader } from '../runtime/node-internals/socket-reader.js'
import type { Tls } from '../runtime/tls.js'
import { version } from '../runtime/version.js'
import { WorkQueue } from '../runtime/work-queue.js'
import { WriteBatch } from '../runtime/write-batch.js'
import { AllowedHosts } from './access/allowed-hosts.js'
import type { Authenticator } from './access/authenticator.js'
import { TrustedProxies } from './access/client-address.js'
import { Cors } from './access/cors.js'
import { PublishRate } from './access/publish-rate.js'
import { recheckOnChange } from './access-recheck.js'
import { Connections } from './connections.js'
import type { ServerContext } from './context.js'
import { Counters } from './counters.js'
import { FastConnections } from './fast-path/connections.js'
import { RepeatedPolls } from './fast-path/fast-request.js'
import { KnownHeads } from './fast-path/known-heads.js'
import { FileDescriptors } from './file-descriptors.js'
import { Inbound } from './inbound.js'
import type { HttpOptions } from './limits.js'
import { NodeHttpServer } from './node-http.js'
import { ResponseQueue, Responses } from './response.js'
import { Streams } from './streaming/streams.js'

/** `shared`: other processes of this node use the port, too. `none`: this process serves no clients. */
export type PortUse = 'alone' | 'shared' | 'none'

export interface HttpServerOptions {
  readonly bus: Bus
  readonly options: HttpOptions
  readonly authenticator?: Authenticator | undefined
  readonly adminListen?: Address | undefined
  readonly tls?: Tls | undefined
}

/** The client port: creates its parts, listens, and stops. */
export class HttpServer {
  readonly #nodeHttp: NodeHttpServer
  #otherServers: readonly NetServer[] = []
  readonly #fastConnections: FastConnections
  readonly #context: ServerContext
  readonly #adminServer: AdminServer
  readonly #adminListen: Address | undefined
  readonly #descriptors: FileDescriptors
  /** True if client connections use undocumented functions of Node.js. */
  usesInternals = false
  readonly #socketOf: ((handle: AcceptedHandle) => Socket | undefined) | undefined
  #timer: NodeJS.Timeout | undefined
  /** The state that clients are shown, if the node has several processes. */
  wholeNode: Snapshot | undefined

  constructor({ bus, options, authenticator, adminListen, tls }: HttpServerOptions) {
    const counters = new Counters(options.reportMs, (report) => bus.report(report))
    const workQueue = new WorkQueue(options)
    const trustedProxies = new TrustedProxies(options)
    const connections = new Connections({ options, counters, workQueue, trustedProxies, isSecure: tls !== undefined })
    const adminRoutes = new AdminRoutes(bus, options, () => this.wholeNode ?? this.snapshot())
    const cors = new Cors(options.corsOrigins, bus)
    const allowedHosts = new AllowedHosts(options, (host) => cors.isNodeAt(host), authenticator !== undefined)
    this.#descriptors = new FileDescriptors((report) => bus.report(report))
    this.#adminListen = adminListen
    this.#adminServer = new AdminServer({
      adminRoutes,
      allowedHosts,
      options,
      refused: (refusal, address) => counters.refuse(refusal, address),
      audit: (origin, error) => authenticator?.recordAdminPort?.(trustedProxies.clientOf(origin), error),
      // On the same machine, TLS would only be in the way of scripts.
      tls: adminListen && isLoopback(adminListen.host) ? undefined : tls,
    })
    this.#context = {
      bus,
      authenticator,
      options,
      replies: new Responses(options.keepAliveMs),
      knownHeads: new KnownHeads(options, (host) => allowedHosts.isAllowed(host)),
      repeatedPolls: new RepeatedPolls(authenticator === undefined),
      cors,
      allowedHosts,
      connections,
      streams: new Streams({ bus, options, connections, counters, workQueue, authenticator }),
      inbound: new Inbound(options),
      responseQueue: new ResponseQueue(connections),
      writeBatch: new WriteBatch((error) => counters.internalError(error)),
      workQueue,
      publishRate: new PublishRate(options, trustedProxies),
      trustedProxies,
      counters,
      adminRoutes,
      adminAccess: new AdminAccess(adminRoutes, authenticator, allowedHosts),
    }
    recheckOnChange(this.#context)
    // With TLS, node:tls creates the sockets.
    if (options.fastPath && !options.standardSockets && !tls)
      this.#socketOf = (handle) => createBufferedSocket(handle, workQueue, options)
    const nodeHttp = new NodeHttpServer(this.#context, tls)
    this.#nodeHttp = nodeHttp
    this.#fastConnections = new FastConnections(this.#context, (stream) => nodeHttp.read(stream))
    nodeHttp.server.on(nodeHttp.event, (socket: Socket) => {
      const connection = connections.admit(socket)
      if (connection && options.fastPath) this.#fastConnections.open(connection, new SocketReader(socket))
      else if (connection) nodeHttp.read(socket)
    })
  }

  get #server(): NetServer {
    return this.#nodeHttp.server
  }

  /** Listens on all addresses with the same port. */
  async listen(addresses: readonly string[], port: number, use: PortUse = 'alone'): Promise<{ readonly port: number }> {
    const [first = '', ...others] = addresses
    const isListening = use === 'alone' || (use === 'shared' && canSharePort)
    const options = { port, ...(use === 'shared' && sharedPort) }
    const bound = isListening ? await this.#listen({ ...options, host: first }) : { port }
    if (isListening) this.#otherServers = await listenToo(this.#server, others, { ...options, ...bound })
    if (this.#adminListen)
      await this.#adminServer.listen(await addressesOf(this.#adminListen.host), this.#adminListen.port)
    // Without free descriptors a new connection fails. The others continue.
    this.#server.on('error', (error) => this.#context.counters.internalError(error))
    this.#timer = setInterval(() => this.#check(performance.now()), this.#context.options.checkMs).unref()
    return bound
  }

  #listen(listenOptions: ListenOptions): Promise<{ readonly port: number }> {
    const { workQueue, options } = this.#context
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject)
      this.#server.listen({ backlog: 4096, ...listenOptions }, () => {
        this.#server.removeListener('error', reject)
        this.usesInternals = !options.standardSockets && throttleAccept(this.#server, workQueue, this.#socketOf)
        resolve({ port: (this.#server.address() as AddressInfo).port })
      })
    })
  }

  /** Takes a connection that another process of this node has accepted. */
  take(socket: Socket): void {
    // The options of the server apply only to connections that it accepts itself. TLS allows a half-close later.
    socket.allowHalfOpen = this.#nodeHttp.event === 'connection'
    socket.setKeepAlive(true, this.#context.options.keepAliveMs)
    const own = this.#socketOf ? replaceSocket(socket, this.#socketOf) : socket
    this.usesInternals ||= own !== socket
    this.#server.emit('connection', own)
  }

  /** Lets this many clients connect again, because other processes of this node have fewer. */
  move(count: number): void {
    this.#context.connections.move(count)
    this.#context.streams.move((socket) => this.#context.connections.of(socket)?.isLeaving === true)
  }

  /** While true, the node is not ready: it leaves its clients to workers, and none runs. */
  set lacksWorkers(isLacking: boolean) {
    this.#context.adminRoutes.lacksWorkers = isLacking
  }

  /** Lets the example page of this node stop nodes. For trial clusters on one machine only. */
  offerStops(stopNode: (name: string) => void): void {
    this.#context.adminAccess.stopNode = stopNode
  }

  /** Accepts no more connections, and closes each one after its last response. After `graceMs` all are closed. */
  close(graceMs: number): Promise<void> {
    const { connections, streams, authenticator } = this.#context
    connections.isClosing = true
    return new Promise((resolve) => {
      const timer = setTimeout(() => connections.closeAll(), graceMs)
      for (const other of this.#otherServers) other.close()
      // Also calls back if the server never listened.
      this.#server.close(() =>
        connections.whenEmpty(() => {
          clearTimeout(timer)
          clearInterval(this.#timer)
          connections.closeAll()
          resolve()
        }),
      )
      this.#adminServer.close()
      streams.drain()
      connections.closeUnused()
      authenticator?.close()
    })
  }

  /** Changes the limits in place, because all parts share the same object. */
  renew(options: HttpOptions, keys: Secrets): void {
    const { cors, authenticator, repeatedPolls, knownHeads } = this.#context
    Object.assign(this.#context.options, options)
    cors.renew(options.corsOrigins)
    repeatedPolls.forget()
    knownHeads.forget()
    authenticator?.renew?.(keys)
    this.#nodeHttp.renewTls(keys.tls)
    this.#adminServer.renewTls(keys.tls)
  }

  counters(): { readonly [name: string]: number } {
    const { counters, connections, streams, authenticator } = this.#context
    const open = { http_connections: connections.size }
    return { ...counters.counters(), ...open, ...streams.counters(), ...authenticator?.counters() }
  }

  get metrics(): Metrics {
    return this.#context.adminRoutes.metrics
  }

  /** Returns the state of this process. Throws BusError while the node is starting. */
  snapshot(): Snapshot {
    const status = this.#context.bus.status()
    const counters = { ...status.counters, ...this.counters() }
    return { version, status: { ...status, counters }, traffic: this.#traffic() }
  }

  #traffic(): Traffic {
    const { counters, connections, streams, authenticator } = this.#context
    const secretUses = authenticator?.secretUses?.() ?? []
    const { open, delivered } = streams
    return { ...counters, secretUses, connections: connections.size, streams: open, delivered }
  }

  #check(nowMs: number): void {
    this.#context.connections.check(nowMs)
    this.#fastConnections.check(nowMs)
    this.#context.counters.expire(nowMs)
    this.#context.publishRate.expire()
    this.#descriptors.check()
    try {
      this.#context.adminRoutes.sample(nowMs)
    } catch (error) {
      // A node that is starting has no status to give yet.
      if (!(error instanceof BusError)) this.#context.counters.internalError(error)
    }
  }
}
