import type { Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Account } from '../core/protocol.js'
import { DirectSocket } from '../runtime/node-internals/write-socket.js'
import type { Identity } from './access/authenticator.js'
import type { Connections } from './connections.js'
import type { FastConnection } from './fast-path/connection.js'

/** A request on a connection, until the system has taken its response. */
export interface PendingRequest {
  /** True while its body arrives. */
  readonly receiving: boolean
  /** True when it has a response, or needs none. */
  readonly answered: boolean
  /** True for a waiting poll or a stream. It ends when its client closes its sending side. */
  readonly waits: boolean
  /** The client, once it is known. */
  readonly identity?: Identity | undefined
  /** The connection has closed, or will not carry the response. */
  abandon(): void
}

/** One client connection: its requests in their order, and how many bytes of responses the client has not read. */
export class Connection implements Account {
  /** Channels for which polls on this connection wait. */
  subscriptions = 0
  /** Requests that wait for their turn to be read. Later requests wait behind them. */
  deferred = 0
  /** The oldest request. Nearly always there is only one. */
  first: PendingRequest | undefined
  /** When `Connections` closes it; see `fellBehind` and `linger`. */
  deadlineMs = Number.POSITIVE_INFINITY
  /** True when further input is ignored. Earlier requests still get their responses. */
  isReadClosed = false
  /** True when the last response was written. */
  ended = false
  /** True when it closes after the pending responses; see `finish`. */
  isFinishing = false
  /** True when it closes after the next response; see `Connections.move`. */
  isLeaving = false
  /** Reads the connection until a request needs node:http. */
  fastPath: FastConnection | undefined
  /**
   * Later requests. Created when needed, because an empty list would be a large part of the memory of a waiting poll.
   */
  #others: PendingRequest[] | undefined
  #unsentBytes = 0

  constructor(
    readonly socket: Socket,
    readonly address: string,
    private readonly owner: Connections,
  ) {}

  /** True if a response written now would not be taken for the response to an earlier request. */
  get canEnd(): boolean {
    const { first } = this
    return !first || first.receiving || (first.answered && this.waiting === 1)
  }

  /** Number of requests without a complete response. */
  get waiting(): number {
    if (!this.first) return 0
    return this.#others ? this.#others.length + 1 : 1
  }

  /** Those requests, oldest first. */
  get pending(): readonly PendingRequest[] {
    return this.first ? [this.first, ...(this.#others ?? [])] : []
  }

  /** The newest of them. */
  get last(): PendingRequest | undefined {
    return this.#others?.at(-1) ?? this.first
  }

  add(pending: PendingRequest): void {
    if (!this.first) this.first = pending
    else if (this.#others) this.#others.push(pending)
    else this.#others = [pending]
  }

  /** Returns false if the request is not on this connection. */
  remove(pending: PendingRequest): boolean {
    if (this.first === pending) {
      this.first = this.#others?.shift()
      return true
    }
    const at = this.#others?.indexOf(pending) ?? -1
    if (at >= 0) this.#others?.splice(at, 1)
    return at >= 0
  }

  /**
   * Writes the last response, past node:http. The socket is read for a while, because a reset would discard the
   * response.
   */
  end(words: Buffer): void {
    this.isReadClosed = true
    this.ended = true
    this.abandon()
    this.socket.end(words)
    this.owner.linger(this)
  }

  /**
   * Closes the connection after the pending responses. A client may close its sending side and still read (RFC 9112,
   * section 9.6). Most such clients have left, so waiting polls and streams end without a response.
   */
  finish(): void {
    if (this.ended) return
    this.isFinishing = true
    // The rest of an incomplete request will never arrive.
    if (this.first && !this.first.waits && !this.first.receiving) return
    // With nothing left to send, `destroy` has the same effect and costs less. TLS must still send its close_notify.
    if (this.socket instanceof DirectSocket && this.socket.writableLength === 0) this.socket.destroy()
    else this.socket.destroySoon()
  }

  /** Call it when a response was sent or a poll began to wait: `finish` may have been called before. */
  finishIfDue(): void {
    if (this.isFinishing) this.finish()
  }

  relay<Stream extends Duplex>(stream: Stream): Stream {
    this.owner.relay(this, stream)
    return stream
  }

  /** Stops reading for good. Node:http resumes the socket to read bodies, so each resume is undone. */
  stopReading(): void {
    const { socket } = this
    const pause = (): void => {
      if (!this.ended) socket.pause()
    }
    if (!this.isReadClosed) socket.on('resume', pause)
    this.isReadClosed = true
    pause()
  }

  /** A response of this size was written, or waits for an earlier one. */
  sent(pending: PendingRequest, bytes: number): void {
    const { socket } = this
    this.#unsentBytes += bytes
    this.owner.unsentBytes += bytes
    const { unsentBytes, outboundBytes, outboundTotalBytes } = this.owner
    const taken = socket.writableLength === 0 && this.first === pending
    // A single response may exceed the limit.
    const isBehind = this.#unsentBytes > outboundBytes && this.#unsentBytes > bytes
    if (!taken && (isBehind || unsentBytes > outboundTotalBytes)) this.owner.cut(this)
    else if (socket.writableLength > 0) this.owner.fellBehind(this)
  }

  /** The system has taken the whole response. */
  taken(pending: PendingRequest, bytes: number): void {
    if (!this.remove(pending)) return
    this.#unsentBytes -= bytes
    this.owner.unsentBytes -= bytes
    if (this.ended) return
    if (this.socket.writableLength > 0) this.owner.fellBehind(this)
    else this.owner.caughtUp(this)
    this.finishIfDue()
  }

  abandon(): void {
    this.fastPath?.drop()
    const { pending } = this
    this.first = undefined
    this.#others = undefined
    for (const each of pending) each.abandon()
    this.owner.unsentBytes -= this.#unsentBytes
    this.#unsentBytes = 0
  }
}
