// Passes ephemeral messages from their publishers to the other nodes and to the subscribers that are connected now.
// The engine calls this class beside its log. It stores nothing, and never reads or moves a cursor.
import type { Refusal } from '../../shared/errors.js'
import { detachString } from '../log/block.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import type { Block } from '../log/record.js'
import type { EphemeralMessage } from '../peer-messages.js'
import type { LogContext, ReplicatedLog } from '../replicated-log.js'
import type { Publish } from '../step.js'
import { FanOut } from './fan-out.js'
import { Inbox } from './inbox.js'
import { type Arrival, ephemeralLimits, sizeOfEphemeral } from './limits.js'
import { Sequences } from './sequences.js'

const { tickMs } = ephemeralLimits

/** The ephemeral messages at one node. The engine calls `begin` in each step, and `flush` on each tick. */
export class EphemeralMessages {
  readonly #log: Pick<ReplicatedLog, 'ephemeralRefusal' | 'forwardEphemeral' | 'storeOf'>
  readonly #self: NodeId
  readonly #results: LogContext['results']
  readonly #sequences: Sequences
  readonly #inbox: Inbox
  /** The messages of this node's own clients that the other nodes have not been sent yet, and their size. */
  #outbox: Arrival[] = []
  #outboxBytes = 0
  #sendMs = Number.POSITIVE_INFINITY
  #deliverMs = Number.POSITIVE_INFINITY
  /** No delivery begins before this time, because the previous one has caused much work. */
  #pausedUntilMs = 0
  /** How many messages this node has seen since `sinceMs`, which is less than a tick ago. */
  readonly #recent = { count: 0, sinceMs: Number.NEGATIVE_INFINITY }
  #busyUntilMs = Number.NEGATIVE_INFINITY
  /** The next sequence number for the messages of clients that do not number their own. */
  #sequence = 0
  #now: Now

  constructor(log: ReplicatedLog, { self, results, options, now }: LogContext) {
    const { memoryShare, minBytes, maxBytes } = ephemeralLimits
    const share = (options.maxMemory || Number.POSITIVE_INFINITY) * memoryShare
    const budget = Math.min(maxBytes, Math.max(minBytes, share))
    this.#log = log
    this.#self = self
    this.#results = results
    this.#sequences = new Sequences(budget)
    this.#inbox = new Inbox(budget, results.counters)
    this.#now = now
  }

  /** When `flush` next has something to do. */
  get nextMs(): number {
    return Math.min(this.#sendMs, this.#deliverMs)
  }

  /** The heap memory in use, in bytes. */
  get bytes(): number {
    return this.#sequences.bytes + this.#inbox.bytes + this.#outboxBytes
  }

  begin(now: Now): void {
    this.#now = now
  }

  /** Accepts the messages of a client, or returns why it does not. */
  publish({ messages, principal = '' }: Publish): Refusal | undefined {
    const refusal = this.#log.ephemeralRefusal
    if (refusal) return refusal

    for (const block of messages) {
      const message = this.#toMessage(block, principal)
      const arrival = this.#admit(message)
      if (!arrival) continue
      this.#results.counters.ephemeral_published++
      this.#outbox.push(arrival)
      this.#outboxBytes += sizeOfEphemeral(message)
      if (this.#outboxBytes >= ephemeralLimits.maxFrameBytes) this.#send()
    }
    if (this.#outbox.length > 0) this.#sendMs = Math.min(this.#sendMs, this.#findTurn(0))
    this.#scheduleDelivery()
    this.flush()
    return undefined
  }

  /** Copies a client's message out of its request. `dedupKey.key` names its sender, and `number` may be missing. */
  #toMessage(block: Block, principal: string): EphemeralMessage {
    const { tenant, channel, tail, attributes = '', dedupKey, number, ttlMs = ephemeralLimits.maxAgeMs } = block
    const sender = dedupKey?.key ?? ''
    return {
      tenant: detachString(tenant),
      channel,
      tail: tail.toString(),
      attributes,
      principal,
      producer: number === undefined ? sender + this.#self : sender,
      sequence: number ?? this.#sequence++,
      ttlMs: Math.min(ttlMs, ephemeralLimits.maxAgeMs),
      ageMs: 0,
    }
  }

  /** Handles a frame of the node `from`. Its messages have waited for a tick already, and are passed on immediately. */
  receive(messages: readonly EphemeralMessage[], from: NodeId): void {
    if (this.#log.ephemeralRefusal) return
    const fresh = messages.filter((message) => this.#admit(message))
    if (fresh.length > 0) this.#log.forwardEphemeral(fresh, from)
    this.#scheduleDelivery()
    this.flush()
  }

  /** Queues a message for this node's subscribers. Returns undefined if it is repeated, or has been overtaken. */
  #admit(message: EphemeralMessage): Arrival | undefined {
    if (!this.#sequences.tryAdvance(message)) return undefined
    const { ms } = this.#now
    const recent = this.#recent
    if (ms >= recent.sinceMs + tickMs) {
      recent.sinceMs = ms
      recent.count = 0
    }
    recent.count++
    if (recent.count > ephemeralLimits.maxQuietMessages) this.#busyUntilMs = ms + 2 * tickMs

    const arrival = { message, acceptedMs: ms - message.ageMs }
    this.#inbox.enqueue(arrival)
    return arrival
  }

  /** Returns the present if the node is quiet, and otherwise the next time that lies `offsetMs` after a tick. */
  #findTurn(offsetMs: number): number {
    const { ms, wall } = this.#now
    if (ms >= this.#busyUntilMs) return ms
    return ms + tickMs - ((wall + tickMs - offsetMs) % tickMs)
  }

  #scheduleDelivery(): void {
    const turnMs = this.#findTurn(ephemeralLimits.deliveryOffsetMs)
    const dueMs = Math.max(turnMs, this.#pausedUntilMs, this.#inbox.nextMs)
    this.#deliverMs = Math.min(this.#deliverMs, dueMs)
  }

  /** Sends and delivers what is due. */
  flush(): void {
    const { ms } = this.#now
    if (ms >= this.#sendMs) this.#send()
    if (ms >= this.#deliverMs) this.#deliver()
  }

  expire(): void {
    this.#sequences.expire(this.#now.ms)
  }

  /** Sends the messages of this node's clients to the other nodes, each with the time that it has waited here. */
  #send(): void {
    const { ms } = this.#now
    const aged = this.#outbox.map(({ message, acceptedMs }) => ({ ...message, ageMs: Math.floor(ms - acceptedMs) }))
    this.#outbox = []
    this.#outboxBytes = 0
    this.#sendMs = Number.POSITIVE_INFINITY
    this.#log.forwardEphemeral(aged)
  }

  /** Delivers the waiting messages, and then pauses the node and each publisher in proportion to the work. */
  #deliver(): void {
    const { ms } = this.#now
    const fanOut = new FanOut(this.#inbox.drain(ms))
    if (!this.#log.ephemeralRefusal) fanOut.run((tenant) => this.#log.storeOf(tenant))

    for (const [principal, writes] of fanOut.writesByPublisher) {
      const pauseMs = Math.floor(writes * ephemeralLimits.userPauseMs)
      if (pauseMs > 0) this.#inbox.pause(principal, ms + pauseMs)
    }
    this.#pausedUntilMs = ms + Math.floor(fanOut.writes * ephemeralLimits.nodePauseMs)
    this.#deliverMs = Number.POSITIVE_INFINITY
    this.#scheduleDelivery()
  }
}
