import type { Duplex } from 'node:stream'
import type { Bus } from '../../core/bus.js'
import { Quota } from '../../core/channels/usage.js'
import { BusError, shareHint } from '../../core/errors.js'
import type { WorkQueue } from '../../runtime/work-queue.js'
import type { Authenticator } from '../access/authenticator.js'
import type { Connections } from '../connections.js'
import type { Counters } from '../counters.js'
import { errorResponseFor, errorResponseOf } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import { isTooSlow } from '../slow-readers.js'
import type { Stream } from './stream.js'

interface StreamsOptions {
  readonly bus: Bus
  readonly options: HttpOptions
  readonly connections: Pick<Connections, 'unsentBytes' | 'outboundTotalBytes'>
  readonly counters: Counters
  readonly workQueue: WorkQueue
  /** Undefined if everyone may publish and read. */
  readonly authenticator: Pick<Authenticator, 'validMs'> | undefined
}

const expired = errorResponseOf('unauthorized', 'the token has expired')

/** Maximum number of streams that read missed messages in one turn of the event loop. */
const resumedMax = 32
/** Streams that are checked or ended without a pause. Thousands of tokens may expire in the same second. */
const checkedMax = 32

/** All streams of a node, with their limits, heartbeats and access checks. */
export class Streams {
  readonly bus: Bus
  readonly options: HttpOptions
  /** Time of the last check. It is precise enough for limits in seconds. */
  nowMs = Math.floor(performance.now())
  opened = 0
  /** Open streams and delivered messages by transport. */
  readonly open = { sse: 0, ws: 0 }
  readonly delivered = { sse: 0, ws: 0 }
  slow = 0
  readonly #all = new Set<Stream>()
  readonly #quota: Quota
  #waiting = new Set<Stream>()
  #immediate: NodeJS.Immediate | undefined
  #timer: NodeJS.Timeout | undefined

  constructor(private readonly parts: StreamsOptions) {
    this.bus = parts.bus
    this.options = parts.options
    this.#quota = new Quota(parts.options.streamsMax, parts.options)
  }

  get all(): Iterable<Stream> {
    return this.#all
  }

  get size(): number {
    return this.#all.size
  }

  /** Throws BusError if this database or this subject has too many streams. */
  checkRoom(database: string, subject?: string): void {
    this.#quota.byDatabase.max = this.options.streamsMax
    if (this.#quota.roomFor(database, subject) < 1)
      throw new BusError('overloaded', `too many streams are open; ${shareHint}`, { limit: 'streams' })
  }

  /** Throws BusError if there are too many streams. */
  add(stream: Stream): void {
    this.checkRoom(stream.database, stream.identity.subject)
    this.#all.add(stream)
    this.#quota.add(stream.database, stream.identity.subject, 1)
    this.opened++
    this.open[stream.owner.transport]++
    // Spread the heartbeats of streams that got the same message.
    stream.writtenMs = this.nowMs - Math.floor(Math.random() * this.options.heartbeatMs * 0.2)
    this.#timer ??= setInterval(() => this.check(performance.now()), this.options.streamCheckMs).unref()
  }

  remove(stream: Stream): void {
    this.countUnsent(stream, 0)
    this.#waiting.delete(stream)
    if (!this.#all.delete(stream)) return
    this.#quota.add(stream.database, stream.identity.subject, -1)
    this.open[stream.owner.transport]--
    if (this.#all.size > 0) return
    clearInterval(this.#timer)
    this.#timer = undefined
  }

  /** Counts the unsent bytes of the stream. */
  countUnsent(stream: Stream, bytes: number): void {
    this.parts.connections.unsentBytes += bytes - stream.unsentBytes
    stream.unsentBytes = bytes
  }

  /** Lets the stream read missed messages soon. Other streams read between two pages. */
  resumeSoon(stream: Stream): void {
    this.#waiting.add(stream)
    this.#immediate ??= setImmediate(() => this.#run())
  }

  check(ms: number): void {
    const { workQueue } = this.parts
    this.nowMs = Math.floor(ms)
    const due: Stream[] = []
    for (const stream of this.#all) {
      if (this.#isSlow(stream)) workQueue.later(() => this.#endSlow(stream))
      else if (this.#hasExpired(stream) || this.#isStale(stream) || this.#isIdle(stream)) due.push(stream)
    }
    this.#attend(due.slice(0, checkedMax))
    for (let at = checkedMax; at < due.length; at += checkedMax)
      workQueue.later(() => this.#attend(due.slice(at, at + checkedMax)))
    if (this.#waiting.size > 0) this.#immediate ??= setImmediate(() => this.#run())
  }

  /** Asks each stream again, because an earlier check may have dealt with it since. */
  #attend(streams: readonly Stream[]): void {
    const current: Stream[] = []
    for (const stream of streams) {
      if (stream.isClosed) continue
      if (this.#hasExpired(stream)) stream.owner.end(expired)
      else if (this.#isStale(stream)) this.#recheck(stream)
      else if (this.#isIdle(stream)) {
        stream.owner.checkClient()
        if (stream.isCurrent) current.push(stream)
        else stream.heartbeat()
      }
    }
    if (current.length > 0) this.bus.step({ type: 'refreshCursors', subscribers: current })
  }

  /** Ends all streams, also those without a subscription. */
  drain(): void {
    for (const { owner } of this.#all) owner.end(errorResponseOf('draining', 'the node is stopping'))
  }

  /** Ends the streams on these connections. Their clients then connect again. */
  move(isLeaving: (socket: Duplex) => boolean): void {
    for (const { owner, socket } of this.#all)
      if (isLeaving(socket)) owner.end(errorResponseOf('draining', 'another process of this node has fewer clients'))
  }

  counters(): { readonly [name: string]: number } {
    return { streams_opened: this.opened, streams_slow: this.slow }
  }

  /** Reads one page for each stream whose socket has room, while the limit for unsent bytes allows it. */
  #run(): void {
    this.#immediate = undefined
    const { unsentBytes, outboundTotalBytes } = this.parts.connections
    if (unsentBytes > outboundTotalBytes) return
    const { workQueue } = this.parts
    const untilMs = workQueue.untilMs()
    let left = resumedMax
    for (const stream of this.#waiting) {
      this.#waiting.delete(stream)
      stream.resume()
      if (--left === 0 || workQueue.isPast(untilMs)) break
    }
    if (this.#waiting.size > 0) this.#immediate ??= setImmediate(() => this.#run())
  }

  #isSlow(stream: Stream): boolean {
    const isEmpty = stream.socket.writableLength === 0
    stream.unsentSinceMs = isEmpty ? Number.POSITIVE_INFINITY : Math.min(stream.unsentSinceMs, this.nowMs)
    return !isEmpty && isTooSlow(stream, this.options, this.nowMs)
  }

  /** Checks again, because the stream may have ended since. */
  #endSlow(stream: Stream): void {
    if (!stream.isClosed) stream.owner.end('slow')
  }

  #hasExpired({ untilMs }: Stream): boolean {
    return untilMs !== undefined && this.nowMs >= untilMs
  }

  #isIdle({ writtenMs }: Stream): boolean {
    return writtenMs <= this.nowMs - this.options.heartbeatMs + this.options.streamCheckMs
  }

  #isStale({ checkedMs }: Stream): boolean {
    const { authenticator } = this.parts
    return authenticator !== undefined && this.nowMs - checkedMs >= authenticator.validMs
  }

  #recheck(stream: Stream): void {
    stream.checkedMs = this.nowMs
    const fail = (error: unknown): void => {
      if (!stream.isClosed) stream.owner.end(errorResponseFor(error))
    }
    try {
      const admitted = stream.owner.recheck()
      if (admitted instanceof Promise) admitted.then(undefined, fail)
    } catch (error) {
      fail(error)
    }
  }
}
