import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Limit } from '../core/errors.js'
import { plainAddress } from '../runtime/address.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import type { TrustedProxies } from './access/client-address.js'
import { Connection } from './connection.js'
import { ConnectionLimits, EarlyConnections } from './connection-limits.js'
import type { Counters } from './counters.js'
import { errorResponseOf } from './errors.js'
import type { HttpOptions } from './limits.js'
import { rawRefusal } from './raw-response.js'
import { RequestMemory } from './request-memory.js'
import { deadlineOf } from './slow-readers.js'

const ignore = (): void => {}

interface ConnectionsOptions {
  readonly options: HttpOptions
  readonly counters: Counters
  readonly workQueue: WorkQueue
  readonly trustedProxies: TrustedProxies
  readonly isSecure: boolean
}

/**
 * All client connections, with their limits and deadlines.
 * 1. Only connections with a deadline are checked. There are few, because most clients read their responses at once.
 * 2. A refused connection is not counted. It only has a deadline.
 */
export class Connections {
  /** Bytes of responses that clients have not read, of all connections. */
  unsentBytes = 0
  /** True when the server accepts no more connections. */
  isClosing = false
  readonly outboundBytes: number
  readonly outboundTotalBytes: number
  readonly requestMemory: RequestMemory
  readonly #options: HttpOptions
  readonly #counters: Counters
  readonly #workQueue: WorkQueue
  readonly #all = new Map<Duplex, Connection>()
  readonly #relayed = new WeakMap<Duplex, Connection>()
  readonly #limits: ConnectionLimits
  /** With TLS only. */
  readonly #early: EarlyConnections | undefined
  readonly #withDeadline = new Set<Connection>()
  #lingering = 0
  /** Shared by all connections, which saves memory. */
  readonly #onClose: (this: Socket) => void
  #onEmpty: (() => void) | undefined

  constructor({ options, counters, workQueue, trustedProxies, isSecure }: ConnectionsOptions) {
    this.outboundBytes = options.outboundBytes
    this.outboundTotalBytes = options.outboundTotalBytes
    this.requestMemory = new RequestMemory(options)
    this.#options = options
    this.#counters = counters
    this.#workQueue = workQueue
    this.#limits = new ConnectionLimits(options, trustedProxies)
    this.#early = isSecure ? new EarlyConnections(this.#limits) : undefined
    const closed = (connection: Connection | undefined): void => connection && this.#closed(connection)
    const all = this.#all
    this.#onClose = function () {
      closed(all.get(this))
    }
  }

  get size(): number {
    return this.#all.size
  }

  /** Closes connections that have exceeded their deadline. */
  check(nowMs: number): void {
    for (const connection of this.#withDeadline) {
      if (nowMs >= connection.deadlineMs) this.#workQueue.later(() => this.#expire(connection))
    }
  }

  /** Checks again, because the client may have caught up since. */
  #expire(connection: Connection): void {
    if (!this.#withDeadline.has(connection) || performance.now() < connection.deadlineMs) return
    if (connection.ended) connection.socket.destroy()
    else this.cut(connection)
  }

  of(socket: Duplex): Connection | undefined {
    return this.#all.get(socket) ?? this.#relayed.get(socket)
  }

  all(): Iterable<Connection> {
    return this.#all.values()
  }

  /** Node:http reads this stream in place of the socket. */
  relay(connection: Connection, stream: Duplex): void {
    this.#relayed.set(stream, connection)
  }

  /** With TLS: takes a connection before its handshake. A refusal counts now, because the handshake may never end. */
  accepted(socket: Socket): void {
    const address = plainAddress(socket.remoteAddress ?? '')
    const limit = this.#early?.take(socket, this.#options.lingerMax)
    if (!limit) return
    const refusal = errorResponseOf('overloaded', 'too many connections', { limit })
    this.#counters.refuse(refusal, address)
  }

  /** Returns undefined if the connection was refused. */
  admit(socket: Socket): Connection | undefined {
    const { remoteAddress } = socket
    if (remoteAddress === undefined) {
      // The client has already closed it.
      socket.destroy()
      return undefined
    }
    const address = plainAddress(remoteAddress)
    const connection = new Connection(socket, address, this)
    const limit = this.#early ? this.#early.limitOf(socket) : this.#limits.take(address)
    if (limit) {
      this.#refuse(connection, limit)
      return undefined
    }
    this.#all.set(socket, connection)
    socket.on('close', this.#onClose)
    return connection
  }

  /** The client did not read its response at once. A time limit starts. */
  fellBehind(connection: Connection): void {
    connection.deadlineMs = deadlineOf(connection.socket, this.#options, performance.now())
    this.#withDeadline.add(connection)
  }

  /** The client has read all responses. */
  caughtUp(connection: Connection): void {
    this.#withDeadline.delete(connection)
  }

  /** Closes the connection of a slow client. */
  cut(connection: Connection): void {
    this.#counters.cutOff('slow_subscriber', connection.address)
    this.#abandon(connection)
    connection.socket.destroy()
  }

  /** Closes the connection after a delay, because the client may still be sending. */
  linger(connection: Connection): void {
    if (this.#lingering >= this.#options.lingerMax) {
      connection.socket.destroySoon()
      return
    }
    this.#lingering++
    connection.deadlineMs = performance.now() + this.#options.lingerMs
    this.#withDeadline.add(connection)
    connection.socket.once('close', () => {
      this.#lingering--
      this.#withDeadline.delete(connection)
    })
  }

  /** Closes idle connections. */
  closeUnused(): void {
    for (const socket of this.#early?.sockets ?? []) if (socket.bytesRead === 0) socket.destroy()
    for (const { socket, waiting, fastPath } of this.#all.values()) {
      if (waiting > 0 || socket.writableLength > 0) continue
      if (socket.bytesRead === 0 || fastPath?.idleSinceMs !== undefined) socket.destroy()
    }
  }

  /** Closes this many connections after their next response. Their clients then connect again. */
  move(count: number): void {
    let left = count
    for (const connection of this.#all.values()) {
      if (left === 0) break
      if (connection.isLeaving) continue
      connection.isLeaving = true
      left--
    }
  }

  /** Calls back when no connection is left. */
  whenEmpty(callback: () => void): void {
    if (this.size === 0) callback()
    else this.#onEmpty = callback
  }

  closeAll(): void {
    for (const connection of this.#withDeadline) connection.socket.destroy()
    for (const socket of this.#all.keys()) socket.destroy()
    for (const socket of this.#early?.sockets ?? []) socket.destroy()
  }

  #refuse(connection: Connection, limit: Limit): void {
    const refusal = errorResponseOf('overloaded', 'too many connections', { limit })
    if (!this.#early) this.#counters.refuse(refusal, connection.address)
    connection.socket.on('error', ignore)
    connection.socket.resume()
    connection.end(rawRefusal(refusal))
  }

  #closed(connection: Connection): void {
    const { socket, address } = connection
    this.#all.delete(socket)
    this.requestMemory.release(connection)
    this.#withDeadline.delete(connection)
    if (!this.#early) this.#limits.give(address)
    this.#abandon(connection)
    if (this.size === 0) this.#onEmpty?.()
  }

  #abandon(connection: Connection): void {
    connection.isReadClosed = true
    connection.ended = true
    connection.abandon()
  }
}
