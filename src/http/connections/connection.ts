import type { Socket } from 'node:net'
import { SharedLimit } from '../../core/channels/usage.js'
import type { Limit } from '../../core/errors.js'
import { type Body, plain } from '../../runtime/rope.js'
import { BufferedSocket, readFrom } from '../../runtime/socket-internals.js'
import type { WorkQueue } from '../../runtime/work-queue.js'
import { customerOf, type TrustedProxies } from '../access/client-address.js'
import type { Counters } from '../counters.js'
import type { HttpOptions } from '../limits.js'

/** What a connection speaks: HTTP at first, and perhaps an event stream or WebSocket later. */
export interface Protocol {
  /** True while it takes no input. It calls `Connection.proceed` when that ends. */
  readonly isBusy: boolean
  /** True if a stopping node may close the connection at once. */
  readonly isIdle: boolean
  /** When `expire` is due, in the time of `performance.now()`. */
  readonly deadlineMs?: number | undefined
  /**
   * Handles at most one request or frame from `at` on, and returns where the rest begins. The buffer is valid during
   * the call only.
   */
  read(bytes: Buffer, at: number, size: number): number
  /**
   * The client has closed its sending side. Input is left only if the protocol is busy. Each `Connection.proceed`
   * repeats the call.
   */
  inputEnded(): void
  /** The socket was full and has sent everything. */
  drained?(): void
  expire?(): void
  /** Nothing more is read or written. */
  closed(): void
}

/** Returns the time that a client gets to read these bytes at the lowest accepted speed. */
export const readingMs = (bytes: number, { writeBytesPerSecond }: HttpOptions): number =>
  (bytes / writeBytesPerSecond) * 1000

/** A socket is read on until this much input waits, so that the node notices when its client leaves. */
const heldMax = 4096

/** Time for a proxy to pass on the last bytes of a response. */
const passOnMs = 500

/**
 * One client connection. It passes its input to its protocol, one request or frame at a time.
 * 1. Input waits while the protocol is busy or the client does not read. The socket is paused then, so a client can
 *    make the node keep little more than one read.
 * 2. When the time of an event-loop turn is over, the rest of the input waits for other connections.
 */
export class Connection {
  protocol: Protocol
  /** True when the last bytes are written, or the socket has closed. Further input is dropped. */
  ended = false
  /** True if it closes after the next response; see `HttpServer.move`. */
  isLeaving = false
  /** Who has sent its last request. See `BusRequest.client`. */
  client = ''
  #held: Buffer | undefined
  #pauses = 0
  #isInputEnded = false
  #isScheduled = false
  #unsent: { readonly client: string; readonly bytes: number } | undefined
  #heapBytes = 0
  /** Set while the client has not read its response. */
  #readByMs: number | undefined

  constructor(
    readonly socket: Socket,
    readonly address: string,
    private readonly all: Connections,
    createProtocol: (connection: Connection) => Protocol,
  ) {
    this.protocol = createProtocol(this)
  }

  /** True if input waits to be read. */
  get hasInput(): boolean {
    return this.#held !== undefined
  }

  /** Takes the first `size` bytes of a buffer that is reused after this call. */
  received(bytes: Buffer, size: number): void {
    if (this.#held) this.#held = Buffer.concat([this.#held, bytes.subarray(0, size)])
    else this.#read(bytes, size, true)
    if (this.#heldBytes >= heldMax) this.socket.pause()
  }

  #read(bytes: Buffer, size: number, isShared: boolean): void {
    const { workQueue } = this.all
    let at = 0
    while (at < size && !this.ended) {
      const isBlocked = this.#pauses > 0 || this.protocol.isBusy || this.socket.writableNeedDrain
      if (isBlocked || (at > 0 && workQueue.isPast(workQueue.untilMs()))) {
        const rest = bytes.subarray(at, size)
        this.#held = isShared ? Buffer.from(rest) : rest
        if (!isBlocked) this.proceed()
        return
      }
      at = this.protocol.read(bytes, at, size)
    }
    if (this.all.isClosing && this.protocol.isIdle) this.end()
  }

  /** Reads waiting input soon. Call it when the protocol may be able to take it. */
  proceed(): void {
    if (this.#isScheduled || !(this.#held || this.#isInputEnded)) return
    this.#isScheduled = true
    this.all.workQueue.later(() => {
      this.#isScheduled = false
      this.#readHeld()
    }, this.client)
  }

  #readHeld(): void {
    const held = this.#held
    this.#held = undefined
    if (held) this.#read(held, held.length, false)
    if (this.ended) return
    if (this.#heldBytes < heldMax) this.socket.resume()
    if (this.#isInputEnded && (!this.hasInput || this.protocol.isBusy)) this.protocol.inputEnded()
  }

  get #heldBytes(): number {
    return this.#held?.length ?? 0
  }

  /** Passes no input on until `resume`. */
  pause(): void {
    this.#pauses++
  }

  resume(): void {
    this.#pauses--
    this.proceed()
  }

  /** A client may close its sending side and still read (RFC 9112, section 9.6). */
  inputEnded(): void {
    this.#isInputEnded = true
    this.proceed()
  }

  drained(): void {
    if (this.#held) this.#readHeld()
    if (!this.ended) this.protocol.drained?.()
  }

  /** Calls back when the client has read a response of this size. A client that is too slow is disconnected. */
  whenSent(bytes: number, sent: () => void): void {
    const { options } = this.all
    this.countUnsent(bytes)
    if (this.all.isBacklogged(this.client)) {
      this.#cut()
      return
    }
    this.#readByMs = performance.now() + options.writeTimeoutMs + readingMs(this.socket.writableLength, options)
    this.socket.write('', () => {
      this.#readByMs = undefined
      this.countUnsent(0)
      if (!this.ended) sent()
    })
  }

  /** Sets the bytes that wait for the client to read them. */
  countUnsent(bytes: number): void {
    const { client } = this
    if (this.#unsent) this.all.unsent.add(this.#unsent.client, -this.#unsent.bytes)
    this.#unsent = bytes > 0 ? { client, bytes } : undefined
    this.all.unsent.add(client, bytes)
  }

  /** Sets the heap that a large head or an incomplete message takes. Returns false if its address has no room left. */
  holdHeap(bytes: number): boolean {
    if (bytes === this.#heapBytes) return true
    const { requestMemory } = this.all
    const customer = customerOf(this.address)
    const more = bytes - this.#heapBytes
    if (more > 0 && !requestMemory.hasRoom(customer, more)) return false
    requestMemory.add(customer, more)
    this.#heapBytes = bytes
    return true
  }

  isLate(nowMs: number): boolean {
    return !this.ended && nowMs >= (this.#readByMs ?? this.protocol.deadlineMs ?? Number.POSITIVE_INFINITY)
  }

  /** Checks again, because the client may have caught up since. */
  expire(): void {
    if (!this.isLate(performance.now())) return
    if (this.#readByMs === undefined) this.protocol.expire?.()
    else this.#cut()
  }

  /** Sends the last bytes to a client that may still be sending; see `Connections.linger`. */
  end(last: Body = ''): void {
    if (this.ended) return
    this.abandon()
    this.all.linger(this.socket, last)
  }

  /** Like `end`, for a response that stays incomplete. A proxy drops what it has not passed on when that breaks off. */
  breakOff(last: Body): void {
    if (this.ended) return
    this.abandon()
    const { socket } = this
    const timer = setTimeout(() => this.all.linger(socket, ''), passOnMs).unref()
    socket.once('end', () => socket.destroySoon()).once('close', () => clearTimeout(timer))
    socket.resume().write(plain(last), 'latin1')
  }

  /** Closes the connection of a client that sends no more. It has as long to read the rest as after `end`. */
  close(): void {
    // With nothing left to send, `destroy` has the same effect and costs less. TLS must still send its close_notify.
    if (this.socket instanceof BufferedSocket && this.socket.writableLength === 0) this.destroy()
    else {
      this.end()
      this.socket.destroySoon()
    }
  }

  /** Closes the connection at once. Unsent bytes are lost. */
  destroy(): void {
    this.abandon()
    this.socket.destroy()
  }

  #cut(): void {
    this.all.counters.cutOff('slow_subscriber', this.address)
    this.destroy()
  }

  /** Ends the protocol, and frees what the connection holds. */
  abandon(): void {
    if (this.ended) return
    this.ended = true
    this.#held = undefined
    this.protocol.closed()
    this.countUnsent(0)
    this.holdHeap(0)
  }
}

/** One address or client may use this part of what the others leave, of the request memory and of unread responses. */
const addressShare = 0.8

/** A client with no more than this unread is not the cause of a backlog. */
const smallUnsentBytes = 2 ** 14

const ignore = (): void => {}

/** All client connections, with the limits that they share. */
export class Connections {
  /** Bytes that clients have not read yet. */
  readonly unsent: SharedLimit
  /** True when the server accepts no more connections. */
  isClosing = false
  readonly requestMemory: SharedLimit
  readonly #all = new Map<Socket, Connection>()
  readonly #lingering = new Set<Socket>()
  /** Counts connections from the moment they are accepted, so also before a TLS handshake. */
  readonly #accepted = new SharedLimit(Number.POSITIVE_INFINITY, 1)
  /** All sockets share these listeners, which saves memory. */
  readonly #listeners: { readonly [event in 'error' | 'end' | 'drain' | 'close']: (this: Socket) => void }
  #onEmpty: (() => void) | undefined

  constructor(
    readonly options: HttpOptions,
    readonly counters: Counters,
    readonly workQueue: WorkQueue,
    private readonly proxies: Pick<TrustedProxies, 'has'>,
  ) {
    this.requestMemory = new SharedLimit(options.requestMemoryBytes, addressShare)
    this.unsent = new SharedLimit(options.outboundTotalBytes, addressShare)
    const all = this.#all
    const closed = (socket: Socket): void => this.#closed(socket)
    this.#listeners = {
      // A TLS socket stays open after an error.
      error() {
        this.destroy()
      },
      end() {
        all.get(this)?.inputEnded()
      },
      drain() {
        all.get(this)?.drained()
      },
      close() {
        closed(this)
      },
    }
  }

  get size(): number {
    return this.#all.size
  }

  /** True if this client has left more responses unread than the node keeps for it. */
  isBacklogged(client: string): boolean {
    return this.unsent.usedBy(client) > smallUnsentBytes && this.unsent.roomFor(client) < 0
  }

  [Symbol.iterator](): Iterator<Connection> {
    return this.#all.values()
  }

  /** Counts a new connection until `release`, or returns the limit that it would exceed. */
  admit(address: string): Limit | undefined {
    if (this.#accepted.used >= this.options.connectionsMax) return 'connections'
    const customer = customerOf(address)
    const isAtLimit = this.#accepted.usedBy(customer) >= this.options.connectionsPerAddressMax
    // All clients of a proxy share its address.
    if (isAtLimit && !this.proxies.has(address)) return 'connections_per_address'
    this.#accepted.add(customer, 1)
    return undefined
  }

  release(address: string): void {
    this.#accepted.add(customerOf(address), -1)
  }

  /** Begins to read an admitted socket, and releases it when it closes. */
  open(socket: Socket, address: string, createProtocol: (connection: Connection) => Protocol): Connection {
    const { error, end, drain, close } = this.#listeners
    const connection = new Connection(socket, address, this, createProtocol)
    this.#all.set(socket, connection)
    socket.on('error', error).on('end', end).on('drain', drain).on('close', close)
    readFrom(socket, connection)
    return connection
  }

  /**
   * Sends the last bytes, and drops the input of the socket for a while. Closing it with unread input would reset it,
   * and the client would lose these bytes.
   */
  linger(socket: Socket, last: Body): void {
    const timer = setTimeout(() => socket.destroy(), this.options.lingerMs).unref()
    socket.on('error', ignore).once('close', () => {
      clearTimeout(timer)
      this.#lingering.delete(socket)
    })
    socket.resume().end(plain(last), 'latin1')
    if (this.#lingering.size < this.options.lingerMax) this.#lingering.add(socket)
    else socket.destroySoon()
  }

  /** Ends connections that have exceeded a time limit. Many may do so in the same moment. */
  check(nowMs: number): void {
    for (const connection of this) if (connection.isLate(nowMs)) this.workQueue.later(() => connection.expire())
  }

  /** Closes idle connections now, and all others after their response. Resolves when none is left. */
  close(): Promise<void> {
    this.isClosing = true
    for (const connection of this) if (connection.protocol.isIdle && !connection.ended) connection.destroy()
    return new Promise((resolve) => {
      if (this.size === 0) resolve()
      else this.#onEmpty = resolve
    })
  }

  destroy(): void {
    for (const socket of [...this.#all.keys(), ...this.#lingering]) socket.destroy()
  }

  #closed(socket: Socket): void {
    const connection = this.#all.get(socket)
    if (!connection) return
    this.#all.delete(socket)
    this.release(connection.address)
    connection.abandon()
    if (this.size === 0) this.#onEmpty?.()
  }
}
