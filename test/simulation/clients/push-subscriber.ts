// A subscriber of the main tenant on a push connection, such as SSE or a WebSocket.

import type { Delivery, From } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { CursorChain, type NodeSnapshot } from '../checkers/cursor-chain.js'
import type { Vector } from '../checkers/model.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Subscription } from './subscription.js'

/**
 * Stays at a node until it disconnects after a random message, or loses the connection. It then resumes at a random
 * node from its last processed message. Its `CursorChain` checks every delivery.
 */
export class PushSubscriber {
  readonly chain: CursorChain
  readonly start: 'now' | 'earliest'
  readonly #run: Run
  readonly #prng: Prng
  readonly #channels: readonly string[]
  readonly #limit: number
  readonly #snapshots = new WeakMap<Delivery, NodeSnapshot>()
  #home: Host
  #draining = false
  #subscription: Subscription | undefined

  constructor(
    run: Run,
    readonly index: number,
  ) {
    const prng = run.prng.fork(`follower:${index}`)
    this.#run = run
    this.#prng = prng
    // There are few distinct sets of channels, so that several subscribers share a delivery.
    this.#channels = prng.chance(0.5) ? run.channels : run.channels.slice(0, prng.integer(1, run.channels.length))
    this.#limit = prng.pick([1, 3, 1000])
    this.#home = prng.pick(run.world.hosts)
    this.start = prng.pick(['now', 'earliest'])
    this.chain = new CursorChain(run.facts, `push subscriber ${index} (${this.start})`, this.#channels)
    run.world.schedule.after(prng.between(0, 3000), () => this.#connect())
  }

  /** Stops disconnecting on purpose, so that the subscriber reaches the end of the log. */
  drain(): void {
    this.#draining = true
  }

  hasReached(vector: Vector): boolean {
    return this.chain.hasReached(vector)
  }

  onExit(incarnation: Incarnation): void {
    this.#subscription?.onExit(incarnation)
  }

  #connect(): void {
    const { world } = this.#run
    if (this.#prng.chance(0.7)) this.#home = this.#prng.pick(world.hosts)
    const subscription = new Subscription(world, this.#prng, {
      host: this.#home,
      channels: this.#run.namesFor(this.#channels, this.#prng),
      limit: this.#limit,
      from: () => this.#from(),
      onEmitted: (incarnation, delivery) => {
        this.#snapshots.set(delivery, this.#run.recordDelivery(incarnation, delivery))
      },
      onSubscribed: (cursor) => this.#onSubscribed(cursor),
      onDelivery: (delivery) => this.#onDelivery(delivery),
      onEnd: () => this.#reconnect(),
    })
    this.#subscription = subscription
    if (this.#draining) return
    world.schedule.after(logUniform(this.#prng, 20, 10_000), () => {
      if (this.#subscription === subscription) this.#disconnect()
    })
  }

  #from(): From {
    return this.chain.cursor === undefined ? this.start : { cursor: this.chain.cursor }
  }

  /** The node sends the starting cursor before any message. The subscriber must miss nothing after that cursor. */
  #onSubscribed(cursor: string): void {
    if (this.chain.cursor !== undefined || this.start !== 'now') return
    this.chain.startAt(cursor, this.#run.world.nowMs)
    this.chain.cursor = cursor
  }

  #onDelivery(delivery: Delivery): void {
    const snapshot = this.#snapshots.get(delivery)
    if (!snapshot) return
    const { messages } = delivery
    // Sometimes the client disconnects in the middle of a delivery.
    const isInterrupted = !this.#draining && messages.length > 0 && this.#prng.chance(0.05)
    const processedCount = isInterrupted ? this.#prng.integer(1, messages.length) : messages.length
    const cursor = (isInterrupted ? messages[processedCount - 1]?.id : undefined) ?? delivery.cursor
    this.chain.accept(delivery, { processedCount, cursor, ...snapshot })
    if (isInterrupted) this.#disconnect()
  }

  #disconnect(): void {
    this.#subscription?.disconnect()
    this.#reconnect()
  }

  #reconnect(): void {
    this.#subscription = undefined
    this.#run.world.schedule.after(logUniform(this.#prng, 1, 500), () => this.#connect())
  }
}
