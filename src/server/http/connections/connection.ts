// A client's TCP connection, and the limits that all connections of a port share.
//
// `HttpServer` opens a `Connection` for each socket. The connection passes its input to its current handler (HTTP, SSE
// or WebSocket) one request or frame at a time, and applies backpressure in both directions. So a client can make the
// node buffer little more than one read, and cannot block the event loop while other clients wait.
import type { Socket } from 'node:net'
import { Readable } from 'node:stream'
import type { Limit } from '../../../shared/errors.js'
import { Quota, SharedLimit } from '../../../shared/quota.js'
import { visitInSlices } from '../../runtime/fair-slices.js'
import { type Output, toWritable } from '../../runtime/rope.js'
import { BufferedSocket, readFrom } from '../../runtime/socket-internals.js'
import { openTcpBuffers } from '../../runtime/tcp-buffers.js'
import type { Sheddable, WorkQueue } from '../../runtime/work-queue.js'
import { addressKey, type TrustedProxies } from '../access/client-address.js'
import { type ClientLogContext, readsTooSlowly } from '../client-events.js'
import type { Counters } from '../counters.js'
import { connectionMemoryFull, createErrorResponse, requestMemoryFull, shedding } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import { TrackedSocket } from './buffer-usage.js'
import { Charges, unmeasuredMs } from './charges.js'
import { type Allocation, ConnectionMemory, connectionCosts, trustedUser } from './memory.js'
import { SocketBuffers } from './socket-buffers.js'

/**
 * The handler of a connection's input: an `HttpProtocol` at first, and perhaps an SSE response or a WebSocket later.
 */
export interface ConnectionHandler {
  /** True while the handler cannot accept input. When it can again, it must call `Connection.proceed`. */
  readonly isBusy: boolean
  /** True if nothing is in progress, so that a stopping node may close the connection immediately. */
  readonly isIdle: boolean
  /** The time of `performance.now()` at which the handler's current timeout expires and `expire` is called. */
  readonly deadlineMs?: number | undefined
  /** The memory that the handler holds for input that it has not parsed completely, in bytes. */
  readonly parserBytes?: number
  /**
   * Handles at most one request or frame, starting at index `at`, and returns the index of the remaining input. The
   * buffer is valid only during this call.
   */
  read(bytes: Buffer, at: number, size: number): number
  /**
   * Called when the client has closed its sending side, and again after each later `Connection.proceed`. All input has
   * been passed to the handler by then, unless the handler is busy.
   */
  onInputEnd(): void
  /** Called as soon as the client has closed its sending side, even if its input is still waiting. */
  onAbandoned?(): void
  /** Called when a socket whose send buffer was full has sent everything. */
  onDrain?(): void
  expire?(): void
  /** The request in progress on this connection, so that the node can say which client a problem concerns. */
  readonly request?: Readonly<{ logContext: ClientLogContext; hasResponded: boolean; missingBytes: number }> | undefined
  /** Called when the connection has ended. Nothing more is read or written after it. */
  onClose(): void
}

/**
 * While its handler is busy, a connection keeps reading until it has buffered this many bytes. Without reading, the
 * node would not notice that the client has disconnected.
 */
const maxBufferedBytes = 4096

/**
 * How long a connection stays open after the last event of an SSE response, so that a proxy has time to forward that
 * event.
 */
const proxyForwardMs = 500

/**
 * One client connection, which passes its input to its handler one request or frame at a time.
 * 1. Input waits while the handler is busy or the client is not reading its responses. The socket is then paused.
 * 2. When the time slice of an event-loop turn is used up, the remaining input waits until other connections have had
 *    their turn.
 * 3. The input of a throttled client waits for the turn of throttled clients.
 */
export class Connection implements Sheddable {
  protocol: ConnectionHandler
  /** True once the last bytes are written or the socket has closed. Further input is discarded. */
  ended = false
  /**
   * True if the connection closes after its next response, so that its client reconnects elsewhere. See
   * `HttpServer.move`.
   */
  isLeaving = false
  readonly charges: Charges
  /**
   * The connection limit that this connection exceeds, if any. Such a connection may make only one request, to an admin
   * route such as a health check.
   */
  exceededLimit: Limit | undefined
  /** The connection's memory. Undefined for a client in the same process. */
  allocation: Allocation | undefined
  /** What waits in the socket's buffers. */
  readonly buffers: TrackedSocket
  /** The input that has been received, but not yet passed to the handler. */
  #buffered: Buffer | undefined
  #pauses = 0
  #isInputEnded = false
  #isScheduled = false
  #heapBytes = 0
  /** The deadline by which the client must have read the pending response. Undefined if no response is pending. */
  #readByMs: number | undefined

  constructor(
    readonly socket: Socket,
    readonly address: string,
    private readonly all: Connections,
    createProtocol: (connection: Connection) => ConnectionHandler,
  ) {
    const connectionMs = 'encrypted' in socket ? unmeasuredMs.tlsConnection : unmeasuredMs.connection
    const proxyPort = all.proxies.has(address) ? (socket.remotePort ?? 0) : undefined
    this.buffers = new TrackedSocket(socket, this)
    this.charges = new Charges(this, all, proxyPort, connectionMs)
    this.protocol = createProtocol(this)
  }

  /** True if received input is waiting to be handled. */
  get hasInput(): boolean {
    return this.#buffered !== undefined
  }

  /**
   * True if the node has not finished handling what the client has sent. A reply that the node expects, such as a pong,
   * may be part of that input, so the client must not be blamed for the delay.
   */
  get isWaitingForNode(): boolean {
    return this.hasInput || this.#pauses > 0
  }

  /** True if the client has closed the connection, or at least its sending side. */
  get isAbandoned(): boolean {
    return this.#isInputEnded || this.ended
  }

  /**
   * Handles the first `size` bytes of a buffer as input. They go to the handler immediately, unless earlier input is
   * still waiting (`#buffered`). The caller reuses the buffer, so input that must wait is copied.
   */
  onData(bytes: Buffer, size: number): void {
    const buffered = this.#buffered
    this.#meter(size, () => {
      if (buffered) this.#buffered = Buffer.concat([buffered, bytes.subarray(0, size)])
      else this.#read(bytes, size, true)
    })
    // A throttled client that sends one byte at a time must not make the node read thousands of times while it waits.
    const keepsSendingWhileThrottled = buffered !== undefined && this.#isThrottled
    if (this.#bufferedBytes >= maxBufferedBytes || keepsSendingWhileThrottled) this.#pauseSocket()
    this.#countInput()
  }

  /**
   * Pauses the socket. Unless it uses the shared read buffer, Node.js still reads ahead until the stream's buffer is
   * full. No event reports that input, so it is counted when it is pushed into the stream.
   */
  #pauseSocket(): void {
    const { socket } = this
    socket.pause()
    this.all.socketBuffers.setInputPaused(this.buffers, true)
    if (socket instanceof BufferedSocket) return
    socket.push = (chunk, encoding) => {
      const hasRoom = Readable.prototype.push.call(socket, chunk, encoding)
      this.#countInput()
      return hasRoom
    }
  }

  #resumeSocket(): void {
    this.socket.resume()
    this.all.socketBuffers.setInputPaused(this.buffers, false)
  }

  /** Records the memory of the input that waits in the connection, in its handler and in its socket. */
  #countInput(): void {
    const { allocation, socket } = this
    if (!allocation) return
    let bytes = this.#bufferedBytes + (this.protocol.parserBytes ?? 0)
    // A user's request head is charged with its subscription, so only what exceeds the largest head counts here.
    const headBytes = allocation.user === undefined ? 0 : this.all.options.maxHeaderBytes
    bytes += Math.max(0, this.#heapBytes - headBytes)
    // A TLS socket holds what it has read ahead twice: encrypted and decrypted.
    bytes += 2 * socket.readableLength
    this.all.memory.resize(allocation, allocation.socketBytes, bytes)
  }

  /** Charges the connection's memory to an authenticated client. A trusted client has no `user`. */
  assignMemory(user = trustedUser): void {
    if (this.allocation) this.all.memory.assign(this.allocation, user)
  }

  get account(): string {
    return this.charges.account
  }

  /** Closes the connection to free its memory, also if it is already closing gracefully. */
  evict(): void {
    this.shed(connectionMemoryFull)
    this.all.socketBuffers.abort(this.buffers)
  }

  /**
   * Runs `work`, which handles `size` bytes of input. Charges the client for the CPU time, and for the memory of any
   * input that is still waiting afterwards. Closes the connection if that memory exceeds the client's quota.
   */
  #meter(size: number, work: () => void): void {
    this.charges.meter(work, size)
    if (!this.tryChargeHeap(this.#heapBytes)) this.shed(requestMemoryFull)
  }

  /** Passes input to the handler until it must wait. `isShared` is true if the caller will reuse the buffer. */
  #read(bytes: Buffer, size: number, isShared: boolean): void {
    let at = 0
    while (at < size && !this.ended) {
      if (!this.protocol.request) this.charges.beginRequest()
      const isBlocked = this.#pauses > 0 || this.protocol.isBusy || this.socket.writableNeedDrain
      if (isBlocked || this.#mustYield(at)) {
        const rest = bytes.subarray(at, size)
        this.#buffered = isShared ? Buffer.from(rest) : rest
        if (!isBlocked) this.proceed()
        return
      }
      at = this.protocol.read(bytes, at, size)
    }
    if (this.all.isClosing && this.protocol.isIdle) this.end()
  }

  /** True if the input from index `at` on must wait in the work queue, so that other clients go first. */
  #mustYield(at: number): boolean {
    const { workQueue } = this.all
    if (at > 0 && workQueue.isTurnOver()) return true
    return this.#isThrottled && !workQueue.isThrottledTurn
  }

  /** True if the next input belongs to a throttled client, and must wait for the turn of throttled clients. */
  get #isThrottled(): boolean {
    const { charges } = this
    if (!charges.isThrottled) return false
    const request = charges.isOfProxy ? this.protocol.request : undefined
    if (!request) return true

    // The connection belongs to a proxy, which shares it among clients, so the rest of a body is not throttled in two
    // cases. If the request already has its response, the proxy may send another client's request next, which must not
    // wait behind this body. If the request has no valid token, it may get its response at any moment, and its head has
    // already waited.
    const isAnonymousBody = charges.isAnonymous && request.missingBytes > 0
    return !request.hasResponded && !isAnonymousBody
  }

  /** Schedules the waiting input to be handled. A handler calls this when it may be able to take input again. */
  proceed(): void {
    const hasWork = this.hasInput || this.#isInputEnded
    if (this.#isScheduled || !hasWork) return
    this.#isScheduled = true

    const { workQueue } = this.all
    const { isAnonymous, account, principal } = this.charges
    const read = (): void => {
      this.#isScheduled = false
      this.#readBuffered()
    }
    if (this.#isThrottled) workQueue.deferThrottled(read, account, isAnonymous ? this : undefined)
    else workQueue.defer(read, principal)
  }

  /**
   * Passes the waiting input to the handler, and resumes the socket if little input remains. If the client has closed
   * its sending side, tells the handler once it has taken all input or is busy.
   */
  #readBuffered(): void {
    const buffered = this.#buffered
    this.#buffered = undefined
    if (buffered) this.#meter(buffered.length, () => this.#read(buffered, buffered.length, false))
    if (this.ended) return
    if (this.#bufferedBytes < maxBufferedBytes) this.#resumeSocket()
    this.#countInput()
    if (!this.#isInputEnded) return
    if (!this.hasInput || this.protocol.isBusy) this.protocol.onInputEnd()
  }

  /** Closes the connection under overload, without the cost of reading its request and responding. */
  shed(refusal = shedding): void {
    if (this.ended) return
    const logContext = this.protocol.request?.logContext ?? { address: this.address, tenant: '' }
    this.all.counters.recordRefusal(this.charges.toCounted(refusal), logContext)
    this.destroy()
  }

  /**
   * The connection limit that this connection exceeds, if any. Behind a trusted proxy, the limit per address applies to
   * the forwarded address, but only until the client has shown a valid token.
   */
  get limit(): Limit | undefined {
    const { isOfProxy, account } = this.charges
    const isOverAddressLimit =
      isOfProxy && this.all.forwarded.usedBy(account) > this.all.options.maxConnectionsPerAddress
    if (isOverAddressLimit) return 'connections_per_address'
    const isNew = this.allocation !== undefined && this.allocation.user === undefined
    return isNew && this.all.memory.userCapacity <= 0 ? 'connection_memory' : this.exceededLimit
  }

  get #bufferedBytes(): number {
    return this.#buffered?.length ?? 0
  }

  /** Stops passing input to the handler until `resume` is called. Calls may be nested. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    this.#pauses--
    this.proceed()
  }

  /**
   * Undoes a pause of this connection, and handles its buffered input in this call, whereas `resume` schedules that for
   * later. Only a task that the work queue is running may call it.
   */
  resumeNow(): void {
    this.#pauses--
    this.#readBuffered()
  }

  /** Called when the client has closed its sending side. It may still be reading (RFC 9112, section 9.6). */
  onInputEnd(): void {
    this.#isInputEnded = true
    this.protocol.onAbandoned?.()
    if (!this.ended) this.proceed()
  }

  /** Called when the socket has sent all buffered output. Continues with the input that had to wait for that. */
  onDrain(): void {
    this.all.socketBuffers.measure(this.buffers)
    if (this.#buffered) this.#readBuffered()
    if (!this.ended) this.protocol.onDrain?.()
  }

  /** Writes to the socket, and counts the bytes until the client has read them. */
  write(output: Output | Buffer, done?: () => void): void {
    const written = toWritable(output)
    this.socket.write(written, 'latin1', done)
    this.all.socketBuffers.onWrite(this.buffers, written)
  }

  /** True if this connection's user has left more unread than its share allows, on all of its connections together. */
  get isBacklogged(): boolean {
    return this.all.socketBuffers.isBacklogged(this.buffers)
  }

  /**
   * Calls `sent` once the pending response has been flushed to the operating system. If the client reads too slowly, it
   * is disconnected and `sent` is not called.
   */
  whenSent(sent: () => void): void {
    const { options, socketBuffers } = this.all
    if (socketBuffers.isOverflowing(this.buffers)) {
      this.#disconnectSlowClient()
      return
    }
    this.#readByMs = performance.now() + options.writeTimeoutMs + readingMs(this.socket.writableLength, options)
    this.socket.write('', () => {
      this.#readByMs = undefined
      if (this.buffers.queuedBytes > 0) socketBuffers.measure(this.buffers)
      if (!this.ended) sent()
    })
  }

  /**
   * Charges the client for `bytes` of heap memory, which a large request head or an incomplete WebSocket message takes.
   * An anonymous client is also charged for its buffered input beyond `maxBufferedBytes`. Returns false if the total
   * would exceed the client's quota.
   */
  tryChargeHeap(bytes: number): boolean {
    const bufferedBytes = this.charges.isAnonymous ? Math.max(0, this.#bufferedBytes - maxBufferedBytes) : 0
    const isCharged = this.charges.tryResize(bytes + bufferedBytes)
    if (isCharged) this.#heapBytes = bytes
    return isCharged
  }

  /** True if a deadline has passed: that for reading a pending response, or else that of the handler. */
  isLate(nowMs: number): boolean {
    if (this.ended) return false
    const deadlineMs = this.#readByMs ?? this.protocol.deadlineMs ?? Number.POSITIVE_INFINITY
    return nowMs >= deadlineMs
  }

  /**
   * Handles a timeout of this connection. The deadline is checked again first, because the client may have caught up
   * since this call was scheduled.
   */
  expire(): void {
    if (!this.isLate(performance.now())) return
    if (this.#readByMs === undefined) this.protocol.expire?.()
    else this.#disconnectSlowClient()
  }

  /**
   * Sends the last bytes and closes the connection gracefully, even if the client is still sending. See
   * `Connections.linger`.
   */
  end(last: Output = ''): void {
    if (this.ended) return
    this.abandon()
    this.#resumeSocket()
    if (last.length > 0) this.write(last)
    this.all.linger(this.socket)
  }

  /**
   * Sends the last bytes of an open-ended response, such as SSE, and closes the connection after a short delay. If it
   * closed immediately, a proxy would discard the bytes that it has not forwarded yet.
   */
  endAfterDelay(last: Output): void {
    if (this.ended) return
    this.abandon()
    const { socket } = this
    const timer = setTimeout(() => this.all.linger(socket), proxyForwardMs).unref()
    socket.once('end', () => socket.destroySoon())
    socket.once('close', () => clearTimeout(timer))
    this.#resumeSocket()
    this.write(last)
  }

  /**
   * Closes the connection of a client that is known to send nothing more. The client may still read what is pending.
   */
  close(): void {
    // Destroy a plain TCP socket that has nothing left to send, which is cheaper than a graceful close and has the same
    // effect. A TLS socket must still send its close_notify alert.
    const isFlushed = this.socket instanceof BufferedSocket && this.socket.writableLength === 0
    if (isFlushed && this.all.socketBuffers.tryRelease(this.buffers)) this.destroy()
    else {
      this.end()
      this.socket.destroySoon()
    }
  }

  /** Closes the connection immediately. Bytes that were not sent yet are lost. */
  destroy(): void {
    this.abandon()
    this.socket.destroy()
  }

  /** Disconnects a client that reads its responses too slowly. */
  #disconnectSlowClient(): void {
    this.all.counters.recordDisconnect('slow_subscriber', this.address)
    if (this.protocol.request)
      this.all.counters.events.add('disconnect', readsTooSlowly, this.protocol.request.logContext)
    this.destroy()
  }

  /** Tells the handler that the connection has ended, and releases the memory that the connection is charged for. */
  abandon(): void {
    if (this.ended) return
    this.ended = true
    this.#buffered = undefined
    this.protocol.onClose()
    this.charges.close()
  }
}

/** The most memory for incoming requests that one client may use, as a fraction of what all other clients leave free. */
const maxClientShare = 0.8

const ignore = (): void => {}

/** All client connections of a port, with the limits that they share. */
export class Connections {
  /** True once the server has begun to close, and accepts no further connections. */
  isClosing = false
  readonly requestMemory: Quota<Charges>
  readonly forwarded = new SharedLimit(Number.POSITIVE_INFINITY, 1)
  readonly accountPrefix: string
  readonly socketBuffers: SocketBuffers
  readonly #all = new Map<Socket, Connection>()
  /** The connections whose timeout is waiting in the work queue. */
  readonly #expiring = new Set<Connection>()
  readonly #lingering = new Set<Socket>()
  /** The sockets that were accepted although they exceed a connection limit, oldest first. */
  readonly #excess = new Set<Socket>()
  /**
   * The number of connections by address. They count from the moment they are accepted, even before a TLS handshake.
   */
  readonly #accepted: SharedLimit
  /** One set of event listeners for all sockets, which saves four closures for each connection. */
  readonly #listeners: { readonly [event in 'error' | 'end' | 'drain' | 'close']: (this: Socket) => void }
  #onEmpty: (() => void) | undefined

  constructor(
    readonly options: HttpOptions,
    readonly counters: Counters,
    readonly workQueue: WorkQueue,
    readonly proxies: Pick<TrustedProxies, 'has'>,
    readonly hasAccessControl = false,
    readonly memory = new ConnectionMemory(options),
    /** Given only for the health port, whose connections count against the limits of the client port. */
    clientPort?: Connections,
  ) {
    this.#accepted = clientPort ? clientPort.#accepted : new SharedLimit(Number.POSITIVE_INFINITY, 1)
    this.socketBuffers =
      clientPort?.socketBuffers ??
      new SocketBuffers(
        options,
        openTcpBuffers((report) => counters.report(report)),
      )
    this.accountPrefix = clientPort ? 'health ' : ''
    this.requestMemory = new Quota(options.maxRequestMemoryBytes, { maxTenantShare: 100 * maxClientShare })
    const all = this.#all
    const closed = (socket: Socket): void => this.#onClose(socket)
    this.#listeners = {
      // Destroy the socket explicitly, because a TLS socket stays open after an error.
      error() {
        this.destroy()
      },
      end() {
        all.get(this)?.onInputEnd()
      },
      drain() {
        all.get(this)?.onDrain()
      },
      close() {
        closed(this)
      },
    }
  }

  get size(): number {
    return this.#all.size
  }

  [Symbol.iterator](): Iterator<Connection> {
    return this.#all.values()
  }

  /**
   * Counts a new connection until `release` is called. If the connection would exceed a limit, it is not counted, and
   * the name of that limit is returned.
   */
  admit(address: string): Limit | undefined {
    if (this.#accepted.used >= this.options.maxConnections) return 'connections'
    const key = addressKey(address)
    const isAtLimit = this.#accepted.usedBy(key) >= this.options.maxConnectionsPerAddress
    // A trusted proxy is exempt from the limit per address, because all of its clients share that address.
    if (isAtLimit && !this.proxies.has(address)) return 'connections_per_address'
    this.#accepted.add(key, 1)
    return undefined
  }

  /**
   * Keeps a socket that exceeds a connection limit open for one request, which may be a health check. If there are too
   * many such sockets, the oldest is closed, so that idle clients cannot lock out health checks. The closed socket
   * counts as a refusal. Otherwise a flood of silent connections would appear in no metric.
   */
  addExcess(socket: Socket, address: string, limit: Limit): void {
    const excess = this.#excess
    excess.add(socket)
    socket.once('close', () => excess.delete(socket))
    if (excess.size <= this.options.maxExcess) return

    const [oldest = socket] = excess
    oldest.destroy()
    excess.delete(oldest)
    this.counters.recordRefusal(createErrorResponse('overloaded', 'too many connections', { limit }), {
      address,
      tenant: '',
    })
  }

  release(address: string): void {
    this.#accepted.add(addressKey(address), -1)
  }

  /** Starts reading from a socket. If `admit` has counted it, the count is released when it closes. */
  open(socket: Socket, address: string, createProtocol: (connection: Connection) => ConnectionHandler): Connection {
    const { error, end, drain, close } = this.#listeners
    const connection = new Connection(socket, address, this, createProtocol)
    // The health port shares the memory of the client port, but never has TLS.
    const socketBytes = 'encrypted' in socket ? this.memory.costs.anonymous : connectionCosts.plain
    connection.allocation = this.memory.allocate(connection, socketBytes)
    this.#all.set(socket, connection)
    socket.on('error', error).on('end', end).on('drain', drain).on('close', close)
    readFrom(socket, connection)
    return connection
  }

  /**
   * Ends the socket's output, and then discards its input for a while (a lingering close). Closing a socket with unread
   * input would cause a TCP reset, and the client could lose the last response.
   */
  linger(socket: Socket): void {
    const timer = setTimeout(() => socket.destroy(), this.options.lingerMs).unref()
    socket.on('error', ignore).once('close', () => {
      clearTimeout(timer)
      this.#lingering.delete(socket)
    })
    socket.end()
    if (this.#lingering.size < this.options.maxLinger) this.#lingering.add(socket)
    else socket.destroySoon()
  }

  /**
   * Ends the connections that have exceeded a time limit. The work is deferred, because many may expire at the same
   * moment.
   */
  check(nowMs: number): void {
    const expireIfLate = (connection: Connection): void => {
      if (!connection.isLate(nowMs) || this.#expiring.has(connection)) return
      this.#expiring.add(connection)
      this.workQueue.defer(() => {
        this.#expiring.delete(connection)
        connection.expire()
      }, connection.charges.principal)
    }
    visitInSlices(this, expireIfLate, this.workQueue)
  }

  /** Closes idle connections now, and every other one after its response. Resolves when no connection is left. */
  close(): Promise<void> {
    this.isClosing = true
    for (const connection of this) {
      if (connection.protocol.isIdle && !connection.ended) connection.destroy()
    }
    return new Promise((resolve) => {
      if (this.size === 0) resolve()
      else this.#onEmpty = resolve
    })
  }

  destroy(): void {
    this.socketBuffers.close()
    for (const socket of [...this.#all.keys(), ...this.#lingering]) socket.destroy()
  }

  /** Forgets a socket that has closed, and releases its place in the connection limits. */
  #onClose(socket: Socket): void {
    const connection = this.#all.get(socket)
    if (!connection) return
    this.#all.delete(socket)
    this.socketBuffers.remove(connection.buffers)
    if (connection.allocation) this.memory.free(connection.allocation)
    if (!connection.exceededLimit) this.release(connection.address)
    connection.abandon()
    if (this.size === 0) this.#onEmpty?.()
  }
}

/** Returns how many milliseconds a client needs to read this many bytes at the lowest speed that the node accepts. */
export const readingMs = (bytes: number, { minWriteBytesPerSecond }: HttpOptions): number =>
  (bytes / minWriteBytesPerSecond) * 1000
