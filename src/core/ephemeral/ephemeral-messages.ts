// Passes ephemeral messages from their publishers to the other nodes and to the subscribers that are connected now,
// and has each sender's newest one remembered. The engine calls this class beside its log, whose cursors it never moves.
import type { Refusal } from '../../shared/errors.js'
import { detachString } from '../log/block.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import type { EphemeralMessage, NewEphemeral } from '../peer-messages.js'
import type { LogContext, ReplicatedLog } from '../replicated-log.js'
import type { PublishEphemeral } from '../step.js'
import { AdaptiveTick } from './adaptive-tick.js'
import type { Arrival } from './arrival.js'
import { FanOut } from './fan-out.js'
import { Inbox } from './inbox.js'
import { ephemeralLimits, sizeOfEphemeral } from './limits.js'
import type { NewestValues } from './newest-values.js'
import { Sequences } from './sequences.js'
import { toOrigin } from './values-cursor.js'

/** The ephemeral messages at one node. The engine calls `begin` in each step, and `flush` on each tick. */
export class EphemeralMessages {
  readonly #log: Pick<ReplicatedLog, 'ephemeralRefusal' | 'forwardEphemeral' | 'forwardsEphemeral' | 'storeOf'>
  readonly #origin: string
  readonly #values: NewestValues
  readonly #results: LogContext['results']
  readonly #sequences: Sequences
  readonly #inbox: Inbox
  readonly #tick: AdaptiveTick
  /** The messages that the other nodes have not been sent yet, and their size. */
  #outbox: Arrival[] = []
  #outboxBytes = 0
  #sentMs = Number.NEGATIVE_INFINITY
  #deliveredMs = Number.NEGATIVE_INFINITY
  /** When the pauses that the deliveries so far have earned are over. */
  #workEndMs = Number.NEGATIVE_INFINITY
  /** The serial number of the last message that this node has accepted. */
  #serial = 0
  #now: Now

  constructor(
    log: ReplicatedLog,
    { self, results, options, now, values }: LogContext & { readonly values: NewestValues },
  ) {
    const { memoryShare, minBytes, maxBytes } = ephemeralLimits
    const share = (options.maxMemory || Number.POSITIVE_INFINITY) * memoryShare
    const budget = Math.min(maxBytes, Math.max(minBytes, share))
    this.#log = log
    this.#origin = toOrigin(self)
    this.#values = values
    this.#results = results
    this.#sequences = new Sequences(budget)
    this.#inbox = new Inbox(budget, results.counters)
    this.#tick = new AdaptiveTick(now.ms)
    this.#now = now
  }

  /** When `flush` next has something to do. */
  get nextMs(): number {
    return Math.min(this.#sendMs, this.#deliverMs)
  }

  get #sendMs(): number {
    if (this.#outbox.length === 0) return Number.POSITIVE_INFINITY
    return this.#sentMs + Math.floor(this.#tick.ms / ephemeralLimits.sendsPerTick)
  }

  get #deliverMs(): number {
    const pausedUntilMs = this.#workEndMs - ephemeralLimits.minNodePauseMs
    return Math.max(this.#inbox.nextMs, this.#deliveredMs + this.#tick.ms, pausedUntilMs)
  }

  /** The heap memory in use, in bytes. */
  get bytes(): number {
    return this.#sequences.bytes + this.#inbox.bytes + this.#outboxBytes + this.#values.bytes
  }

  begin(now: Now): void {
    this.#now = now
  }

  /** True if the shell should pass the input `load`. */
  get needsLoad(): boolean {
    return this.#tick.needsLoad
  }

  onLoad(load: number): void {
    this.#tick.adapt(load, this.#now.ms)
    this.flush()
  }

  /** Accepts the messages of a client, or returns why it does not. */
  publish({ messages, principal = '' }: PublishEphemeral): Refusal | undefined {
    const refusal = this.#log.ephemeralRefusal
    if (refusal) return refusal

    for (const message of messages) {
      if (this.#admit(this.#accept(message, principal), undefined)) this.#results.counters.ephemeral_published++
    }
    this.flush()
    return undefined
  }

  /** Gives a client's message its serial number. The tenant's name is copied, because it may be part of a request. */
  #accept(message: NewEphemeral, principal: string): EphemeralMessage {
    const { channel, tail, attributes, producer, sequence, ttlMs } = message
    const tenant = detachString(message.tenant)
    this.#serial++
    const serial = this.#serial
    return {
      tenant,
      channel,
      tail,
      attributes,
      principal,
      producer,
      origin: this.#origin,
      sequence,
      serial,
      ttlMs,
      ageMs: 0,
    }
  }

  /** Handles a frame of the node `from`. */
  receive(messages: readonly EphemeralMessage[], from: NodeId): void {
    if (this.#log.ephemeralRefusal) return
    for (const message of messages) this.#admit(message, from)
    this.flush()
  }

  /** Queues a message for subscribers and for other nodes. Returns false if it is repeated, or has been overtaken. */
  #admit(message: EphemeralMessage, from: NodeId | undefined): boolean {
    if (!this.#sequences.tryAdvance(message)) return false
    this.#values.arrivals++
    const arrival = { message, from, acceptedMs: this.#now.ms - message.ageMs, order: this.#values.arrivals }
    this.#values.add(arrival)
    this.#tick.countMessage(this.#now.ms)
    this.#inbox.enqueue(arrival)
    if (!from || this.#log.forwardsEphemeral(from)) this.#addToOutbox(arrival)
    return true
  }

  #addToOutbox(arrival: Arrival): void {
    this.#outbox.push(arrival)
    this.#outboxBytes += sizeOfEphemeral(arrival.message)
    if (this.#outboxBytes >= ephemeralLimits.maxFrameBytes) this.#send()
  }

  /** Sends and delivers what is due. */
  flush(): void {
    const { ms } = this.#now
    if (ms >= this.#sendMs) this.#send()
    if (ms >= this.#deliverMs) this.#deliver()
  }

  expire(): void {
    this.#sequences.expire(this.#now.ms)
    this.#values.sweep()
  }

  /** Passes the outbox on to the other nodes. Each message has the time that it has waited so far. */
  #send(): void {
    const { ms } = this.#now
    for (const [from, arrivals] of Map.groupBy(this.#outbox, ({ from }) => from)) {
      const aged = arrivals.map(({ message, acceptedMs }) => ({ ...message, ageMs: Math.floor(ms - acceptedMs) }))
      this.#log.forwardEphemeral(aged, from)
    }
    this.#outbox = []
    this.#outboxBytes = 0
    this.#sentMs = ms
  }

  /** Delivers the waiting messages, and then pauses the node and each publisher in proportion to the work. */
  #deliver(): void {
    const { ms } = this.#now
    const arrivals = this.#inbox.drain(ms)
    const fanOut = new FanOut(arrivals, ms, this.#inbox.bytes === 0)
    if (!this.#log.ephemeralRefusal) fanOut.run((tenant) => this.#log.storeOf(tenant))

    for (const [principal, writes] of fanOut.writesByPublisher) {
      const pauseMs = Math.floor(writes * ephemeralLimits.userPauseMs)
      if (pauseMs > 0) this.#inbox.pause(principal, ms + pauseMs)
    }
    this.#workEndMs = Math.max(this.#workEndMs, ms) + fanOut.writes * ephemeralLimits.nodePauseMs
    this.#deliveredMs = ms
  }
}
