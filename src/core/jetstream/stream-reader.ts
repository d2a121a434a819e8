import type { NodeId } from '../log/node-id.js'
import type { StreamStatus } from '../protocol.js'
import { type DatabaseEvent, deletedUpTo, type LogRequest, type Stream, type StreamMessage } from './port.js'
import type { DatabaseContext } from './stream-log.js'

/** A reading starts again after this silence. JetStream sends a message or a heartbeat every second. */
const silentMs = 3500
/** How often to check whether the stream is still the same, and which messages it has. */
const checkMs = 5000
/** The first and the longest pause before a failed stream is opened again. */
const pauseMs = { first: 250, most: 4000 }
/** A reading starts this much before the oldest kept message, so that repeated keys are recognized. */
const marginMs = 60_000

interface StreamListener extends DatabaseContext {
  /** Another stream replaces the current one. */
  begin(stream: NodeId): void
  /** `ageMs`: time since the message was stored. */
  take(message: StreamMessage, ageMs: number): void
  /** All messages are read that were in the stream when the reading began. */
  loaded(): void
}

/**
 * Reads a stream message by message. If a reading breaks off, a new one starts after the last message. A missing
 * message is either read again, if it was lost on the way, or reported as a gap, if the stream has deleted it.
 */
export class StreamReader {
  state: StreamStatus['state'] = 'opening'
  stream: Stream | undefined
  /** The next message to read. */
  next = 0
  restarts = 0
  holes = 0
  /** When the identity of the stream was last checked. */
  checkedMs = Number.NEGATIVE_INFINITY
  /** True once the messages of this stream were read. */
  isLoaded = false
  /** Why it cannot be read. */
  reason = 'it has not been opened yet'
  /** True if a request has failed since the last successful start of a reading. */
  #hasFailed = false
  #epoch = 0
  #delivery = 0
  #heardMs = 0
  #checkAtMs = Number.NEGATIVE_INFINITY
  #pauseMs = pauseMs.first
  /** When the `open` request was sent that has no answer yet. */
  #openingMs: number | undefined
  /** Number of messages that were in the stream when the reading began. */
  #pending = Number.POSITIVE_INFINITY
  /** The time at which the reading began, by the clock of the servers and by the monotonic clock of this node. */
  #began = { serverMs: 0, ms: 0 }
  /** A message up to this one counts as deleted if the reading does not bring it. */
  #deletedUpTo = 0
  /** At the last check, this message was in the stream and not read yet. 0 if there was none. */
  #stuckAt = 0

  constructor(readonly database: StreamListener) {}

  get nextMs(): number {
    const silence = this.#isReading ? this.#heardMs + silentMs : Number.POSITIVE_INFINITY
    return Math.min(this.#openingMs === undefined ? this.#checkAtMs : this.#openingMs + silentMs, silence)
  }

  get #nowMs(): number {
    return this.database.context.results.nowMs
  }

  get #isReading(): boolean {
    return this.state === 'loading' || this.state === 'following'
  }

  /** Opens the stream, even if an earlier request has no answer yet. */
  open(): void {
    this.#openingMs = this.#nowMs
    this.#ask({ is: 'open', database: this.database.name })
  }

  #ask(request: LogRequest): void {
    this.database.context.results.emit({ type: 'log', request })
  }

  lose(reason: string): void {
    const { name, context } = this.database
    if (this.state !== 'lost') context.results.report('stream_lost', { database: name, why: reason })
    this.state = 'lost'
    this.reason = reason
    this.#openingMs = undefined
    this.#epoch++
    this.#checkAtMs = this.#nowMs + this.#pauseMs
    this.#pauseMs = Math.min(pauseMs.most, 2 * this.#pauseMs)
  }

  /** A new stream may still be electing its leader. So its first failure is no reason to refuse waiting requests. */
  #failed(reason: string): void {
    if (this.isLoaded || this.#hasFailed) this.lose(reason)
    else this.#openAgain()
    this.#hasFailed = true
  }

  /** Ends the reading. Requests for a stream that was never loaded go on waiting. */
  #openAgain(): void {
    this.#epoch++
    this.state = this.isLoaded ? 'lost' : 'opening'
    this.open()
  }

  tick(): void {
    const nowMs = this.#nowMs
    if (this.#openingMs !== undefined) {
      if (nowMs >= this.#openingMs + silentMs) this.#failed('the log does not answer')
    } else if (this.#isReading && nowMs >= this.#heardMs + silentMs) this.#failed('the log is silent')
    else if (nowMs >= this.#checkAtMs) this.open()
  }

  heard(event: DatabaseEvent): void {
    if ('epoch' in event && event.epoch !== this.#epoch) return
    switch (event.is) {
      case 'opened':
        this.#opened(event.stream)
        break
      case 'unopened':
      case 'broken':
        this.#failed(event.reason)
        break
      case 'reading':
        this.#begin(event)
        break
      case 'arrived':
        this.#arrived(event.packets)
        break
      case 'idle':
        this.#heardMs = this.#nowMs
        if (event.delivery > this.#delivery) this.#again()
        break
      default:
    }
  }

  #opened(stream: Stream): void {
    if (this.#openingMs === undefined) return
    this.#openingMs = undefined
    this.checkedMs = this.#nowMs
    this.#checkAtMs = this.#nowMs + checkMs
    const isOther = this.stream?.id !== stream.id
    if (isOther && this.stream)
      this.database.context.results.report('stream_replaced', { database: this.database.name, stream: stream.name })
    this.stream = stream
    if (isOther) {
      this.isLoaded = false
      this.next = 0
      this.database.begin(stream.id)
    } else if (this.#isReading) {
      // The next message was deleted before it came. A new reading tells which one follows.
      const isStuck = stream.last >= this.next && this.#stuckAt === this.next
      this.#stuckAt = stream.last >= this.next ? this.next : 0
      if (this.state === 'following' && (isStuck || stream.first > this.next)) this.#again()
      return
    }
    this.#read()
  }

  #read(): void {
    this.state = 'loading'
    this.#delivery = 0
    this.#heardMs = this.#nowMs
    this.#epoch++
    this.#pending = Number.POSITIVE_INFINITY
    this.#deletedUpTo = this.stream ? deletedUpTo(this.stream) : 0
    const { name, context } = this.database
    // This node's own clock may be wrong. The time of the last message is earlier than the servers' present time.
    const sinceMs = Math.max(0, (this.stream?.lastMs ?? 0) - context.options.retentionMs - marginMs)
    this.#ask({ is: 'read', database: name, epoch: this.#epoch, from: this.next > 0 ? this.next : { sinceMs } })
  }

  /** Starts a new reading, because a message was lost on the way. */
  #again(): void {
    this.restarts++
    this.#read()
  }

  #begin({ stream, from, pending, serverMs }: Extract<DatabaseEvent, { is: 'reading' }>): void {
    this.#pending = pending
    this.#began = { serverMs, ms: this.#nowMs }
    if (stream !== this.stream?.id) {
      this.#openAgain()
      return
    }
    this.#heardMs = this.#nowMs
    if (this.next === 0) {
      this.next = from
      this.database.order.missed(from - 1)
    } else this.#pass(from)
    this.#settle()
  }

  #arrived(packets: readonly StreamMessage[]): void {
    this.#heardMs = this.#nowMs
    for (const packet of packets) {
      if (packet.delivery <= this.#delivery) continue
      if (packet.delivery > this.#delivery + 1 || this.next === 0) {
        this.#again()
        return
      }
      this.#delivery = packet.delivery
      if (packet.seq < this.next) continue
      this.#pass(packet.seq)
      this.next = packet.seq + 1
      this.database.take(packet, this.#ageOf(packet))
    }
    this.#settle()
  }

  /** Messages that are stored during the reading are new, whatever the clocks say. */
  #ageOf({ delivery, storedMs }: StreamMessage): number {
    return delivery > this.#pending ? 0 : Math.max(0, this.#began.serverMs - storedMs) + this.#nowMs - this.#began.ms
  }

  /** The stream has deleted all messages before `seq` that were not read. */
  #pass(seq: number): void {
    if (seq <= this.next) return
    this.holes += seq - this.next
    this.next = seq
    this.database.order.missed(seq - 1)
  }

  #settle(): void {
    if (this.state !== 'loading' || this.#delivery < this.#pending) return
    this.#pass(this.#deletedUpTo + 1)
    this.state = 'following'
    this.#pauseMs = pauseMs.first
    this.#hasFailed = false
    if (this.isLoaded) return
    this.isLoaded = true
    this.database.loaded()
  }
}
