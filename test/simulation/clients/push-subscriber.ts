import type { Delivery, From } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { Chain, type Given } from '../checkers/cursor-chain.js'
import type { Vector } from '../checkers/model.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Subscription } from './subscription.js'

/**
 * One client with a stream: it stays with a node for a while, cuts the stream at any message, or loses it, and goes on
 * at another node with the cursor of the last message that it has processed. Its chain checks all it is given.
 */
export class Follower {
  readonly chain: Chain
  readonly start: 'now' | 'earliest'
  readonly #run: Run
  readonly #prng: Prng
  readonly #channels: readonly string[]
  readonly #limit: number
  readonly #given = new WeakMap<Delivery, Given>()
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
    // Few sets of channels, so that several stand alike.
    this.#channels = prng.chance(0.5) ? run.channels : run.channels.slice(0, prng.integer(1, run.channels.length))
    this.#limit = prng.pick([1, 3, 1000])
    this.#home = prng.pick(run.world.hosts)
    this.start = prng.pick(['now', 'earliest'])
    this.chain = new Chain(run.facts, `follower ${index} (${this.start})`, this.#channels)
    run.world.schedule.after(prng.between(0, 3000), () => this.#connect())
  }

  /** From now on it only wants to get to the end. */
  drain(): void {
    this.#draining = true
  }

  hasReached(vector: Vector): boolean {
    return this.chain.reaches(vector)
  }

  died(incarnation: Incarnation): void {
    this.#subscription?.died(incarnation)
  }

  #connect(): void {
    const { world } = this.#run
    if (this.#prng.chance(0.7)) this.#home = this.#prng.pick(world.hosts)
    const subscription = new Subscription(world, this.#prng, {
      host: this.#home,
      channels: this.#run.namesFor(this.#channels, this.#prng),
      limit: this.#limit,
      from: () => this.#from(),
      emitted: (incarnation, delivery) => {
        this.#given.set(delivery, this.#run.vouch(incarnation, delivery))
      },
      placed: (cursor) => this.#placed(cursor),
      got: (delivery) => this.#got(delivery),
      ended: () => this.#again(),
    })
    this.#subscription = subscription
    if (this.#draining) return
    world.schedule.after(this.#prng.logUniform(20, 10_000), () => {
      if (this.#subscription === subscription) this.#cut()
    })
  }

  #from(): From {
    return this.chain.cursor === undefined ? this.start : { cursor: this.chain.cursor }
  }

  /** It is told where it begins before anything else: from there on it can miss nothing. */
  #placed(cursor: string): void {
    if (this.chain.cursor !== undefined || this.start !== 'now') return
    this.chain.base(cursor, this.#run.world.nowMs)
    this.chain.cursor = cursor
  }

  #got(delivery: Delivery): void {
    const given = this.#given.get(delivery)
    if (!given) return
    const { messages } = delivery
    // Cut off in the middle of an answer.
    const some = !this.#draining && messages.length > 0 && this.#prng.chance(0.05)
    const taken = some ? this.#prng.integer(1, messages.length) : messages.length
    const cursor = (some ? messages[taken - 1]?.id : undefined) ?? delivery.cursor
    this.chain.accept(delivery, { taken, cursor, ...given })
    if (some) this.#cut()
  }

  #cut(): void {
    this.#subscription?.cut()
    this.#again()
  }

  #again(): void {
    this.#subscription = undefined
    this.#run.world.schedule.after(this.#prng.logUniform(1, 500), () => this.#connect())
  }
}
