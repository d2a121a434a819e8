import type { Delivery } from '../../../src/core/step.js'
import {
  type Backlog,
  type ClientPosition,
  computeOffset,
  needsConfirmation,
  type Reads,
  type RecoveryLimits,
  recover,
  resume,
} from '../../../src/server/protocols/centrifugo/recovery.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { Chain, type Given } from '../checkers/cursor-chain.js'
import type { Vector } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'

/**
 * One SDK of Centrifugo, with the part that the shell has in its subscription. It keeps only an epoch and an offset,
 * and resumes by them at any node. Its chain knows the cursor that they stand for, and checks all it is given from one
 * `recovered: false` to the next. So a recovery that skips or repeats a message breaks the chain.
 */
export class CentrifugoClient {
  chain: Chain
  readonly start = 'now'
  readonly #run: Run
  readonly #prng: Prng
  readonly #channel: string
  readonly #limits: RecoveryLimits
  readonly #pageLimit: number
  readonly #given = new WeakMap<Delivery, Given>()
  #position: ClientPosition | undefined
  #draining = false
  /** True if the current subscribe command replaces a subscription on the same connection. */
  #isReplacing = false
  #subscription: Subscription | undefined

  constructor(
    run: Run,
    readonly index: number,
  ) {
    const prng = run.prng.fork(`centrifugo:${index}`)
    this.#run = run
    this.#prng = prng
    this.#channel = prng.pick(run.channels)
    this.#limits = { maxRecoveryMessages: prng.pick([20, 1000, 1000]), maxRecoveryBytes: 2 ** 30 }
    this.#pageLimit = prng.pick([3, 1000])
    this.chain = this.#createChain()
    run.world.schedule.after(prng.between(0, 3000), () => this.#connect())
  }

  #createChain(): Chain {
    return new Chain(this.#run.facts, `centrifugo client ${this.index}`, [this.#channel])
  }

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
    const host = this.#prng.pick(this.#run.world.hosts)
    this.#isReplacing = false
    if (this.#position) this.#read(host, recover(this.#position, this.#limits), [])
    else this.#follow(host, undefined)
  }

  /** Takes the next step of a recovery. `pages` are the results of its reads so far. */
  #read(host: Host, reads: Reads<Backlog | undefined>, pages: readonly Delivery[]): void {
    const step = reads.next(pages.at(-1))
    if (step.done) {
      if (this.#timesOut()) this.#discard(host, step.value)
      else if (step.value) this.#recovered(host, step.value, pages)
      else this.#notRecovered(host)
      return
    }
    const { from, needsBarrier = false } = step.value
    const poll = {
      type: 'subscribe',
      tenant: 'd',
      channels: [this.#channel],
      from,
      limit: this.#pageLimit,
      waitMs: 0,
      showsEvicted: true,
    } as const
    const { incarnation } = host
    new Request(this.#run.world, {
      host,
      waitLimitMs: 5000,
      deadlineMs: 1000,
      lost: 0,
      input: (subscriber) => ({ ...poll, subscriber: Object.assign(subscriber, { needsBarrier }) }),
      emitted: (by, settled) => {
        if (settled.type === 'page') this.#given.set(settled.delivery, this.#run.vouch(by, settled.delivery))
      },
      got: (result) => {
        if (typeof result === 'string' || result.type !== 'page' || host.incarnation !== incarnation) this.#again()
        else this.#read(host, reads, [...pages, result.delivery])
      },
    })
  }

  #timesOut(): boolean {
    return this.#run.scenario.load.hasTimeouts === true && !this.#draining && this.#prng.chance(0.3)
  }

  /**
   * Discards a late reply, as centrifuge-python does, but processes the pushes that follow it. Unless its connection
   * breaks first, the client subscribes again on it, from the position that it had before those pushes.
   */
  #discard(host: Host, backlog: Backlog | undefined): void {
    const position = this.#position as ClientPosition
    const { incarnation } = host
    const isSilent = needsConfirmation(backlog)
    if (isSilent) this.#subscription = undefined
    else this.#follow(host, backlog?.cursor)
    const subscription = this.#subscription
    this.#run.world.schedule.after(this.#prng.logUniform(20, 2000), () => {
      if (this.#subscription !== subscription) return
      if (host.incarnation !== incarnation || this.#prng.chance(0.3)) return this.#again()
      subscription?.cut()
      this.#subscription = undefined
      const last = backlog?.messages.at(-1)
      let offset = this.#position?.offset ?? 0
      if (this.#position === position) offset = last ? computeOffset(last.id) : 0
      const epoch = this.#position?.epoch === position.epoch ? (backlog?.epoch ?? 'now') : 'renewed'
      this.#isReplacing = true
      this.#read(host, resume(position, { epoch, offset }, this.#limits), [])
    })
  }

  #recovered(host: Host, { epoch, messages, cursor }: Backlog, pages: readonly Delivery[]): void {
    const last = pages.at(-1) as Delivery
    if (last.gap) throw new Violation('recovered', `${this.chain.name} is told recovered: true despite a gap`)
    if (messages.length > this.#limits.maxRecoveryMessages) throw new Violation('recovered', 'the reply is too large')
    this.#position = { epoch, offset: 0 }
    // An SDK may stop before it has processed the whole reply.
    const taken = !this.#draining && this.#prng.chance(0.1) ? this.#prng.integer(0, messages.length) : messages.length
    if (messages.length === 0 || taken > 0) this.#take({ messages, cursor }, taken, this.#given.get(last) as Given)
    if (taken < messages.length) this.#again()
    else this.#follow(host, cursor)
  }

  /** Without faults, only an eviction or the limit of a reply is a reason. */
  #notRecovered(host: Host): void {
    const { scenario, facts, truth } = this.#run
    const missed = truth
      .stamped()
      .filter((each) => each.payload.channel === this.#channel && !this.chain.seen.has(each))
    if (
      !this.#isReplacing &&
      scenario.faults.length === 0 &&
      !facts.mayLose(0) &&
      !facts.evicts() &&
      missed.length <= this.#limits.maxRecoveryMessages
    )
      throw new Violation('needless', `${this.chain.name} is told recovered: false without a reason`)
    this.#startOver()
    this.#follow(host, undefined)
  }

  #startOver(): void {
    const { gaps, answers } = this.chain
    this.chain = Object.assign(this.#createChain(), { gaps: gaps + 1, answers })
    this.#position = undefined
  }

  #follow(host: Host, cursor: string | undefined): void {
    const { world } = this.#run
    const subscription = new Subscription(world, this.#prng, {
      host,
      channels: [this.#channel],
      limit: this.#pageLimit,
      from: () => (cursor === undefined ? 'now' : { cursor }),
      emitted: (incarnation, delivery) => {
        this.#given.set(delivery, this.#run.vouch(incarnation, delivery))
      },
      placed: (epoch) => {
        if (this.#position || this.#subscription !== subscription) return
        this.#position = { epoch, offset: 0 }
        this.chain.base(epoch, world.nowMs)
        this.chain.cursor = epoch
      },
      got: (delivery) => this.#got(delivery),
      ended: () => this.#again(),
    })
    this.#subscription = subscription
    if (this.#draining) return
    world.schedule.after(this.#prng.logUniform(20, 5000), () => {
      if (this.#subscription === subscription) this.#again()
    })
  }

  #got(delivery: Delivery): void {
    const given = this.#given.get(delivery) as Given
    const { messages, gap } = delivery
    if (gap) {
      // The node tells the client to subscribe again. If that push is lost, the client returns with its position.
      if (this.#prng.chance(0.5)) this.#startOver()
      this.#again()
    } else if (messages.length > 0) {
      const taken =
        !this.#draining && this.#prng.chance(0.05) ? this.#prng.integer(1, messages.length) : messages.length
      this.#take(delivery, taken, given)
      if (taken < messages.length) this.#again()
    } else if (this.#draining || this.#prng.chance(0.2)) this.#take(delivery, 0, given)
  }

  /** Moves the position past the first `taken` messages. A delivery without messages renews the epoch instead. */
  #take(delivery: Delivery, taken: number, given: Given): void {
    const id = delivery.messages[taken - 1]?.id
    this.chain.accept(delivery, { taken, cursor: id ?? delivery.cursor, ...given })
    this.#position = id
      ? { epoch: this.#position?.epoch ?? '', offset: computeOffset(id) }
      : { epoch: delivery.cursor, offset: 0 }
  }

  #again(): void {
    this.#subscription?.cut()
    this.#subscription = undefined
    this.#run.world.schedule.after(this.#prng.logUniform(1, this.#draining ? 100 : 3000), () => this.#connect())
  }
}
