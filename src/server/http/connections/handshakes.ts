// Paces the TLS handshakes of the client port, so that a flood of new connections cannot stall existing clients.
import type { Socket } from 'node:net'
import { createServer, type Server } from 'node:tls'
import { missing } from '../../../shared/missing.js'
import { RoundRobinQueue } from '../../runtime/round-robin-queue.js'
import { clientPortOptions, describeEndpoints, type Tls } from '../../runtime/tls.js'
import { addressKey } from '../access/client-address.js'
import type { PortContext } from '../base-request.js'
import { connectionMemoryFull, shedding, throttling } from '../errors.js'
import { TrackedSocket } from './buffer-usage.js'
import { anonymousAccount, isFree, unmeasuredMs } from './charges.js'
import { type Allocation, type ConnectionMemory, connectionCosts } from './memory.js'
import type { SocketBuffers } from './socket-buffers.js'
import { splitLargeWrites } from './tls-writes.js'

/**
 * An accepted connection that has not finished its TLS handshake. Either `onSecure` or `onAbandoned` is called later,
 * but never both.
 */
export interface TlsHandshake {
  readonly socket: Socket
  readonly address: string
  onSecure(socket: Socket): void
  /** Called if the connection closes before its handshake is complete. */
  onAbandoned(): void
}

type Pending = TlsHandshake & { readonly allocation: Allocation; readonly buffers: TrackedSocket }
type Waiting = Pick<Pending, 'socket' | 'address' | 'allocation'> & { readonly queuedMs: number }

/**
 * The pace of TLS handshakes. For every `everyMs` milliseconds that the node spends on other work, it may start one
 * handshake, but at most `maxTurn` in one iteration of the event loop. On a slow CPU, twice the measured time of a
 * handshake replaces `everyMs`. So handshakes get about half of a busy node's CPU time, including their second round
 * trip.
 */
export const handshakePace = { everyMs: 2, maxTurn: 8 }

const ignore = (): void => {}

/**
 * Starts a few TLS handshakes in each turn of the event loop, taking the clients' addresses in rotation. A handshake
 * takes about a millisecond, so hundreds together would stall other clients. A connection that sends nothing gets no
 * TLS state. A handshake that has waited too long is shed by closing its connection, because a response would need the
 * handshake.
 */
export class Handshakes {
  /** A TLS server that never listens. It only performs the handshakes of the connections that `add` passes to it. */
  readonly #server: Server
  readonly #open = new Map<string, Pending>()
  /** The waiting handshakes, by client address. */
  readonly #waiting = new RoundRobinQueue<Waiting>()
  /**
   * The connections that were shed through no fault of their client, so that its address is not charged. See `isFree`.
   */
  readonly #free = new WeakSet<Socket>()
  #scheduledMs = 0
  /** How long the first round trip of the latest handshakes took. */
  #costMs = 0

  /** A client has `headerTimeoutMs` to begin its handshake, and the same time again to finish it. */
  constructor(
    tls: Tls,
    private readonly context: Pick<PortContext, 'options' | 'counters' | 'workQueue'>,
    private readonly memory: ConnectionMemory,
    private readonly socketBuffers: Pick<SocketBuffers, 'add' | 'remove' | 'setInputPaused'>,
  ) {
    const handshakeTimeout = context.options.headerTimeoutMs
    this.#server = createServer({ ...clientPortOptions(tls), handshakeTimeout, ALPNProtocols: ['http/1.1'] })
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket))
    this.#server.on('tlsClientError', (_, socket) => {
      context.counters.recordDisconnect('tls', socket.remoteAddress ?? '')
      socket.destroy()
    })
  }

  /**
   * Registers a newly accepted connection, and queues its handshake once the client has sent its first bytes. The
   * connection is closed if the client sends nothing within `headerTimeoutMs`.
   */
  add(given: TlsHandshake): void {
    const { socket, address } = given
    const { counters, options, workQueue } = this.context
    const endpoints = describeEndpoints(socket)
    const timer = setTimeout(() => {
      counters.recordDisconnect('tls', address)
      socket.destroy()
    }, options.headerTimeoutMs).unref()

    const account = anonymousAccount(addressKey(address))
    const evict = (): void => {
      counters.recordRefusal(connectionMemoryFull, { address, tenant: '' })
      socket.destroy()
    }
    const allocation = this.memory.allocate({ account, evict }, connectionCosts.plain)
    const buffers = new TrackedSocket(socket, { allocation })
    const handshake = { ...given, allocation, buffers }
    this.socketBuffers.add(buffers, socket)

    // An entry with the same addresses and ports belongs to an earlier connection, which must have closed.
    this.#open.get(endpoints)?.onAbandoned()
    this.#open.set(endpoints, handshake)

    // Allow the client to close only its sending side (TCP half-open) once the TLS handshake is complete, and no
    // earlier. Otherwise a client that disconnects during the handshake would count against the connection limit until
    // the timeout.
    socket.allowHalfOpen = false
    socket.on('error', ignore).once('close', () => {
      clearTimeout(timer)
      this.memory.free(allocation)
      this.socketBuffers.remove(buffers)
      if (this.#open.get(endpoints) !== handshake) return
      this.#open.delete(endpoints)
      handshake.onAbandoned()
      if (!this.#free.has(socket)) workQueue.charge(account, unmeasuredMs.tlsConnection)
    })

    socket.once('readable', () => {
      // `readable` without data means that the client has closed the connection without sending anything.
      if (socket.readableLength === 0) {
        socket.destroy()
        return
      }
      clearTimeout(timer)
      this.memory.resize(allocation, connectionCosts.plain, socket.readableLength)
      this.socketBuffers.setInputPaused(buffers, true)
      this.#enqueue({ socket, address, allocation, queuedMs: performance.now() })
    })
  }

  /** Replaces the certificate for new connections after a reload. */
  applyConfig(tls: Tls): void {
    this.#server.setSecureContext(clientPortOptions(tls))
  }

  /** Closes all connections that have not finished their handshake. */
  close(): void {
    for (const { socket } of this.#open.values()) socket.destroy()
  }

  /**
   * Called with the TLS socket of a completed handshake. Finds the pending connection by its addresses and ports, and
   * hands the socket to it.
   */
  #onSecure(socket: Socket): void {
    const endpoints = describeEndpoints(socket)
    const handshake = this.#open.get(endpoints)
    this.#open.delete(endpoints)
    if (!handshake) {
      socket.destroy()
      return
    }
    socket.allowHalfOpen = true
    splitLargeWrites(socket)
    // From here on, the `Connection` counts the socket's memory.
    this.memory.free(handshake.allocation)
    this.socketBuffers.remove(handshake.buffers)
    handshake.onSecure(socket)
  }

  #enqueue(waiting: Waiting): void {
    if (this.#waiting.length === 0) this.#schedule()
    this.#waiting.enqueue(waiting, addressKey(waiting.address))
  }

  #schedule(): void {
    this.#scheduledMs = performance.now()
    setImmediate(this.#startBatch)
  }

  /**
   * Starts as many waiting TLS handshakes as are allowed in one event-loop iteration. If one IP address has a backlog
   * of handshakes, its newest connection goes first (adaptive LIFO), as in `WorkQueue`.
   */
  readonly #startBatch = (): void => {
    const nowMs = performance.now()
    const { options, workQueue } = this.context
    const { targetMs, maxConnectDelayMs } = options.shedding
    const everyMs = Math.max(handshakePace.everyMs, 2 * this.#costMs)
    const allowedByPace = Math.floor((nowMs - this.#scheduledMs) / everyMs)
    const count = Math.min(handshakePace.maxTurn, Math.max(1, allowedByPace))

    let started = 0
    // Start no handshake while the port is busy accepting connections. Otherwise the backlog would build up in the
    // kernel's accept queue, where addresses cannot take turns.
    while (started < count && this.#waiting.length > 0 && !workQueue.isAccepting) {
      const { queuedMs, address } = this.#waiting.first ?? missing()
      const waitedMs = nowMs - queuedMs
      const isLifo = waitedMs >= targetMs && waitedMs < maxConnectDelayMs
      const isThrottled = workQueue.ledger.isThrottled(anonymousAccount(addressKey(address)))
      const waiting = this.#waiting.dequeue(isLifo) ?? missing()
      if (this.#start(waiting, isThrottled)) {
        started++
      } else if (isThrottled) {
        // Shed only one connection of a throttled address in each turn. If many were shed together, that client would
        // reconnect faster than the port can accept.
        break
      }
    }

    if (this.#waiting.length > 0) setImmediate(this.#startBatch)
    // Measure the cost in the next tick, because node:tls does the work of a handshake only then.
    process.nextTick(() => {
      this.#scheduledMs = performance.now()
      if (started > 0) this.#costMs = (this.#scheduledMs - nowMs) / started
    })
  }

  /** Starts a handshake and returns true, unless its client has gone or it has waited too long. */
  #start({ socket, address, allocation, queuedMs }: Waiting, isThrottled: boolean): boolean {
    if (socket.destroyed) return false
    const isInTime = performance.now() - queuedMs < this.context.options.shedding.maxConnectDelayMs
    if (isInTime) {
      this.memory.resize(allocation, connectionCosts.anonymousTls, 0)
      return this.#server.emit('connection', socket)
    }

    this.context.counters.recordRefusal(isThrottled ? throttling : shedding, { address, tenant: '' })
    if (isFree('shed', { isAnonymous: true, isThrottled })) this.#free.add(socket)
    socket.destroy()
    return false
  }
}
