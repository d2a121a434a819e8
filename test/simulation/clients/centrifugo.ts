// A client that resumes by Centrifugo's epoch and offset instead of a cursor. It runs the server's real recovery code.

import { barrierMs } from '../../../src/core/cluster/read-barrier.js'
import type { Delivery } from '../../../src/core/step.js'
import {
  type Backlog,
  type ClientPosition,
  computeOffset,
  type Reads,
  type RecoveryLimits,
  recover,
} from '../../../src/server/protocols/centrifugo/recovery.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { CursorChain, type NodeSnapshot } from '../checkers/cursor-chain.js'
import type { Vector } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request } from './request.js'
import { Subscription } from './subscription.js'

/**
 * Models a Centrifugo SDK together with the server's side of its subscription. The SDK stores only an epoch and an
 * offset, and resumes by them at any node. Its `CursorChain` knows the cursor that they stand for, and checks all
 * deliveries from one `recovered: false` to the next. So a recovery that skips or repeats a message fails a check.
 */
export class CentrifugoClient {
  chain: CursorChain
  readonly start = 'now'
  readonly #run: Run
  readonly #prng: Prng
  readonly #channel: string
  readonly #limits: RecoveryLimits
  readonly #pageLimit: number
  readonly #snapshots = new WeakMap<Delivery, NodeSnapshot>()
  #position: ClientPosition | undefined
  #draining = false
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

  #createChain(): CursorChain {
    return new CursorChain(this.#run.facts, `centrifugo client ${this.index}`, [this.#channel])
  }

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
    const host = this.#prng.pick(this.#run.world.hosts)
    if (this.#position) this.#read(host, recover(this.#position, this.#limits), [])
    else this.#subscribe(host, undefined)
  }

  /** Runs the next read of a recovery. `pages` are the results of its reads so far. */
  #read(host: Host, reads: Reads<Backlog | undefined>, pages: readonly Delivery[]): void {
    const step = reads.next(pages.at(-1))
    if (step.done) {
      if (step.value) this.#onRecovered(host, step.value, pages)
      else this.#onNotRecovered(host)
      return
    }
    const { from, needsBarrier = false, barrierRetries = 0 } = step.value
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
      deadlineMs: barrierMs * (1 + barrierRetries),
      lossRate: 0,
      input: (subscriber) => ({ ...poll, subscriber: Object.assign(subscriber, { needsBarrier, barrierRetries }) }),
      onEmitted: (by, settled) => {
        if (settled.type === 'page')
          this.#snapshots.set(settled.delivery, this.#run.recordDelivery(by, settled.delivery))
      },
      onResult: (result) => {
        if (typeof result === 'string' || result.type !== 'page' || host.incarnation !== incarnation) this.#reconnect()
        else this.#read(host, reads, [...pages, result.delivery])
      },
    })
  }

  #onRecovered(host: Host, { epoch, messages, cursor }: Backlog, pages: readonly Delivery[]): void {
    const last = pages.at(-1) as Delivery
    if (last.gap) throw new Violation('false recovery', `${this.chain.name} receives recovered: true despite a gap`)
    if (messages.length > this.#limits.maxRecoveryMessages)
      throw new Violation('false recovery', 'the reply is too large')
    this.#position = { epoch, offset: 0 }
    // An SDK may stop before it has processed the whole reply.
    const processedCount =
      !this.#draining && this.#prng.chance(0.1) ? this.#prng.integer(0, messages.length) : messages.length
    if (messages.length === 0 || processedCount > 0)
      this.#process({ messages, cursor }, processedCount, this.#snapshots.get(last) as NodeSnapshot)
    if (processedCount < messages.length) this.#reconnect()
    else this.#subscribe(host, cursor)
  }

  /**
   * Checks a `recovered: false`. In a run without faults, only an eviction or the size limit of a reply justifies it.
   */
  #onNotRecovered(host: Host): void {
    const { settings, facts, model } = this.#run
    const missed = model
      .positionedAttempts()
      .filter((each) => each.payload.channel === this.#channel && !this.chain.seen.has(each))
    if (
      settings.faults.length === 0 &&
      !facts.mayHaveLostSince(0) &&
      !facts.mayEvict() &&
      missed.length <= this.#limits.maxRecoveryMessages
    )
      throw new Violation('failed recovery', `${this.chain.name} receives recovered: false without a reason`)
    this.#startOver()
    this.#subscribe(host, undefined)
  }

  #startOver(): void {
    const { gaps, deliveries } = this.chain
    this.chain = Object.assign(this.#createChain(), { gaps: gaps + 1, deliveries })
    this.#position = undefined
  }

  #subscribe(host: Host, cursor: string | undefined): void {
    const { world } = this.#run
    const subscription = new Subscription(world, this.#prng, {
      host,
      channels: [this.#channel],
      limit: this.#pageLimit,
      from: () => (cursor === undefined ? 'now' : { cursor }),
      onEmitted: (incarnation, delivery) => {
        this.#snapshots.set(delivery, this.#run.recordDelivery(incarnation, delivery))
      },
      onSubscribed: (epoch) => {
        if (this.#position || this.#subscription !== subscription) return
        this.#position = { epoch, offset: 0 }
        this.chain.startAt(epoch, world.nowMs)
        this.chain.cursor = epoch
      },
      onDelivery: (delivery) => this.#onDelivery(delivery),
      onEnd: () => this.#reconnect(),
    })
    this.#subscription = subscription
    if (this.#draining) return
    world.schedule.after(logUniform(this.#prng, 20, 5000), () => {
      if (this.#subscription === subscription) this.#reconnect()
    })
  }

  #onDelivery(delivery: Delivery): void {
    const snapshot = this.#snapshots.get(delivery) as NodeSnapshot
    const { messages, gap } = delivery
    if (gap) {
      // The node ends the subscription, and the client returns with its position.
      this.#reconnect()
    } else if (messages.length > 0) {
      const processedCount =
        !this.#draining && this.#prng.chance(0.05) ? this.#prng.integer(1, messages.length) : messages.length
      this.#process(delivery, processedCount, snapshot)
      if (processedCount < messages.length) this.#reconnect()
    } else if (this.#draining) this.chain.accept(delivery, { processedCount: 0, cursor: delivery.cursor, ...snapshot })
  }

  /**
   * Advances the position past the first `processedCount` messages. A reply without messages has a new epoch
   * instead.
   */
  #process(delivery: Delivery, processedCount: number, snapshot: NodeSnapshot): void {
    const id = delivery.messages[processedCount - 1]?.id
    this.chain.accept(delivery, { processedCount, cursor: id ?? delivery.cursor, ...snapshot })
    this.#position = id
      ? { epoch: this.#position?.epoch ?? '', offset: computeOffset(id) }
      : { epoch: delivery.cursor, offset: 0 }
  }

  #reconnect(): void {
    this.#subscription?.disconnect()
    this.#subscription = undefined
    this.#run.world.schedule.after(logUniform(this.#prng, 1, this.#draining ? 100 : 3000), () => this.#connect())
  }
}
