import type { Socket } from 'node:net'
import type { ResultHandler } from '../../core/bus.js'
import type { Account, Answer, Effect, From } from '../../core/protocol.js'
import { isClear, isFull, put } from '../../runtime/node-internals/write-socket.js'
import type { Body } from '../../runtime/rope.js'
import type { Identity } from '../access/authenticator.js'
import { type ErrorResponse, errorResponseOf } from '../errors.js'
import type { Streams } from './streams.js'

/** Why the node ends a stream: an error, or a client that reads too slowly. */
export type End = ErrorResponse | 'slow'

export type Transport = 'sse' | 'ws'

/** Text format of a stream. The text of a result is the same for all subscribers, so it is built once. */
export interface Format {
  /** Returns the gap, if any, and the messages. `at`: the previous cursor of the subscriber. */
  answer(answer: Answer, at: string): Body
  /** Returns a heartbeat. `moved`: the subscriber does not have this cursor yet. */
  heartbeat(cursor: string, moved: boolean): Body
}

/** The transport of a stream. */
export interface StreamTransport {
  readonly transport: Transport
  readonly format: Format
  readonly socket: Socket
  readonly identity: Identity
  /** Size of the request that opened the stream, without its body. */
  readonly headBytes: number
  /** False when nothing more can be written. */
  readonly isOpen: boolean
  /** The stream has these new channels, from this cursor on. */
  started(cursor: string, channels: readonly string[]): void
  end(why: End): void
  /** Checks the client again. Throws or rejects with a BusError if it may not stay. */
  recheck(): Identity | Promise<Identity>
  /** Checks whether the client is still connected. */
  checkClient(): void
}

const sizeOf = ({ messages }: Answer): number =>
  messages.reduce((size, { head, tail }) => size + head.length + tail.length, 0)

const textOf = (from: From): string => (typeof from === 'string' ? from : 'cursor' in from ? from.cursor : 'earliest')

/**
 * One subscriber that stays connected, and its socket.
 * 1. Every message up to `cursor` was written to the socket, and none after it.
 * 2. Nothing is written to a full socket. Missed messages are read from the channels when it has drained, so a slow
 * client never has more than one batch in memory.
 */
export class Stream implements ResultHandler {
  // The fields that each message needs come first and are copied from the owner. With thousands of streams, each
  // object is loaded into the CPU cache again.
  readonly socket: Socket
  readonly #format: Format
  readonly #streams: Streams
  readonly #transport: Transport
  #cursor = ''
  #isBehind = false
  isClosed = false
  /** Time of the last write. A whole number takes no memory of its own. */
  writtenMs: number
  subscription?: object | undefined
  /** A stream is alone on its connection. */
  readonly account: Account = { subscriptions: 0 }
  channels: readonly string[] = []
  checkedMs: number
  /** When the access of the client ends, if it does. */
  untilMs: number | undefined
  /** Since when the socket has had unsent bytes. Infinity if it has none. */
  unsentSinceMs = Number.POSITIVE_INFINITY
  /** Bytes of messages that were skipped because the socket was full. */
  skippedBytes = 0
  /** Unsent bytes that are counted in `Connections.unsentBytes`. */
  unsentBytes = 0
  readonly database: string
  readonly owner: StreamTransport
  #from: From = 'now'
  #hasStarted = false
  /** New channels that the client does not know of yet. */
  #added: readonly string[] = []
  #isSubscribed = false

  constructor(streams: Streams, database: string, owner: StreamTransport) {
    this.socket = owner.socket
    this.#format = owner.format
    this.#transport = owner.transport
    this.#streams = streams
    this.owner = owner
    this.database = database
    this.writtenMs = streams.nowMs
    this.checkedMs = streams.nowMs
  }

  get identity(): Identity {
    return this.owner.identity
  }

  get headBytes(): number {
    return this.owner.headBytes
  }

  /** True if the client has received all messages so far. */
  get isCurrent(): boolean {
    return this.#isSubscribed && !this.#isBehind
  }

  /**
   * Subscribes to these channels in place of the current ones. Without `from` the position stays the same. `added`: the
   * new channels.
   */
  follow(channels: readonly string[], from?: From, added = channels): void {
    const before = this.channels
    this.channels = channels
    if (this.#hasStarted || added.length > 0) this.#added = added
    this.#hasStarted = false
    // A current stream continues with the messages after this step.
    this.#from = from ?? (before.length === 0 || this.isCurrent ? 'now' : { cursor: this.#cursor })
    this.#isSubscribed = false
    if (channels.length > 0) this.#poll(this.#from)
    else this.#streams.bus.step({ type: 'cancel', subscriber: this })
  }

  /** Adds channels at the current position. */
  add(channels: readonly string[]): void {
    if (this.isCurrent) this.#resubscribe(channels, [])
    else {
      const added = channels.filter((channel) => !this.channels.includes(channel))
      this.follow([...this.channels, ...added], undefined, added)
    }
  }

  /** Returns the channels that the stream had. */
  remove(channels: readonly string[]): readonly string[] {
    const unwanted = new Set(channels)
    const removed = this.channels.filter((channel) => unwanted.has(channel))
    const left = this.channels.filter((channel) => !unwanted.has(channel))
    if (!this.isCurrent || left.length === 0) this.follow(left, undefined, [])
    else {
      this.channels = left
      this.#resubscribe([], removed)
    }
    return removed
  }

  #resubscribe(add: readonly string[], remove: readonly string[]): void {
    this.#streams.bus.step({ type: 'resubscribe', subscriber: this, add, remove })
  }

  settle(effect: Effect): void {
    if (this.isClosed) return
    switch (effect.type) {
      case 'subscribed':
        this.#isSubscribed = true
        this.channels = effect.channels
        this.#start(this.#isBehind ? this.#cursor : effect.cursor)
        break
      case 'catching_up':
        this.channels = effect.channels
        break
      case 'resubscribed':
        this.channels = [...this.channels, ...effect.added]
        this.owner.started(effect.cursor, effect.added)
        break
      case 'answer':
        this.#isSubscribed = false
        this.#start(textOf(this.#from))
        if (!this.#isBehind) this.#deliver(effect.answer)
        this.#streams.resumeSoon(this)
        break
      case 'push':
        if (isFull(this.socket)) this.#skip(effect.answer)
        else if (!this.#isBehind) this.#deliver(effect.answer)
        break
      case 'refuse':
        this.owner.end(errorResponseOf(effect.code, effect.reason, effect))
        break
    }
  }

  /** Reads missed messages if the socket has room for them. */
  resume(): void {
    if (this.isClosed || this.isCurrent || this.channels.length === 0) return
    this.#isBehind = isFull(this.socket)
    if (this.#isBehind) return
    this.#isSubscribed = false
    this.#poll({ cursor: this.#cursor })
  }

  /** The socket has sent everything. */
  drained(): void {
    this.unsentSinceMs = Number.POSITIVE_INFINITY
    this.skippedBytes = 0
    this.#streams.countUnsent(this, 0)
    // Messages are skipped until it has read the missed ones.
    if (this.#isBehind) this.#streams.resumeSoon(this)
  }

  /** Sends a heartbeat. The core provides a fresh cursor for current streams. */
  heartbeat(cursor = this.#cursor): void {
    if (!this.#hasStarted || this.#isBehind || isFull(this.socket)) return
    this.write(this.#format.heartbeat(cursor, cursor !== this.#cursor))
    this.#cursor = cursor
  }

  write(body: Body): void {
    const { socket } = this
    // A closed transport makes the socket unclear, so the slower check is needed only then.
    if (!isClear(socket) && !this.owner.isOpen) return
    this.writtenMs = this.#streams.nowMs
    put(socket, body)
    if (isFull(socket)) this.#streams.countUnsent(this, socket.writableLength)
  }

  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.#streams.remove(this)
    this.#streams.bus.step({ type: 'cancel', subscriber: this })
  }

  #poll(from: From): void {
    const { bus, options } = this.#streams
    bus.step({
      type: 'poll',
      subscriber: this,
      database: this.database,
      channels: this.channels,
      from,
      limit: options.pollLimitMax,
      bytes: options.pageBytes,
      waitMs: options.heartbeatMs,
      isStream: true,
    })
  }

  /** Reports the first position only. Later the cursor follows with the next heartbeat. */
  #start(cursor: string): void {
    if (this.#hasStarted) return
    this.#hasStarted = true
    this.#cursor = cursor
    if (this.#added.length > 0) this.owner.started(cursor, this.#added)
    this.#added = []
  }

  #deliver(answer: Answer): void {
    if (answer.messages.length === 0 && !answer.gap) this.heartbeat(answer.cursor)
    else {
      this.write(this.#format.answer(answer, this.#cursor))
      this.#streams.delivered[this.#transport] += answer.messages.length
      this.#cursor = answer.cursor
    }
  }

  #skip(answer: Answer): void {
    this.#isBehind = true
    this.skippedBytes += sizeOf(answer)
  }
}
