// A subscriber of the main tenant that uses long polling.

import type { Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { logUniform } from '../../support/log-uniform.js'
import { CursorChain, type IssuedCursor, type NodeSnapshot } from '../checkers/cursor-chain.js'
import type { Attempt, Vector } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request, type Result, type Settled } from './request.js'

/**
 * Where a subscriber starts. `published` is an id from a publisher's acknowledgement, and `borrowed` is a cursor of
 * another subscriber.
 */
type Start = 'now' | 'earliest' | 'recent' | 'published' | 'borrowed'

const recentMs = 5000

/** Polls with its last cursor, at one node or at a random node each time. Its `CursorChain` checks every delivery. */
export class Subscriber {
  readonly chain: CursorChain
  readonly start: Start
  readonly #run: Run
  readonly #prng: Prng
  readonly #channels: readonly string[]
  readonly #hops: boolean
  /**
   * True for a Tryton client. It reads one message at a time, resumes from that message's id, and ignores empty
   * responses.
   */
  readonly #tryton: boolean
  readonly #limit: number
  readonly #waitMs: number
  #home: Host
  #draining = false
  /** The state of the node that emitted each delivery. */
  readonly #snapshots = new WeakMap<Delivery, NodeSnapshot>()

  constructor(
    run: Run,
    readonly index: number,
  ) {
    const prng = run.prng.fork(`reader:${index}`)
    this.#run = run
    this.#prng = prng
    this.#channels = prng.sample(run.channels, 1, run.channels.length)
    this.#hops = prng.chance(0.7)
    this.#tryton = prng.chance(0.15)
    this.#limit = this.#tryton ? 1 : prng.pick([1, 2, 3, 10, 1000])
    this.#waitMs = prng.chance(0.15) ? 0 : logUniform(prng, 50, 5000)
    this.#home = prng.pick(run.world.hosts)
    this.start = this.#tryton ? 'recent' : prng.pick(['now', 'now', 'earliest', 'recent', 'published', 'borrowed'])
    this.chain = new CursorChain(
      run.facts,
      `subscriber ${index} (${this.start}${this.#tryton ? ', tryton' : ''})`,
      this.#channels,
    )
    const atMs = prng.chance(0.5) ? prng.between(0, 3000) : prng.between(0, run.settings.healMs)
    run.world.schedule.after(atMs, () => this.#poll())
  }

  /** Stops waiting and losing responses, so that the subscriber reaches the end of the log. */
  drain(): void {
    this.#draining = true
  }

  hasReached(vector: Vector, retained: readonly Attempt[]): boolean {
    return this.#tryton ? this.chain.hasReceivedAll(retained) : this.chain.hasReached(vector)
  }

  #poll(): void {
    const { world, settings } = this.#run
    // Each attempt at a retired host costs a pause. At one message a poll, the subscriber would not finish in time.
    const hosts = this.#draining ? world.hosts.filter(({ abandoned }) => !abandoned) : world.hosts
    if (this.#hops) this.#home = this.#prng.pick(hosts)
    const waitMs = this.#draining ? 0 : this.#waitMs
    new Request(world, {
      host: this.#home,
      waitLimitMs: this.#prng.chance(0.1) ? logUniform(this.#prng, 20, 1000) : waitMs + 2000,
      deadlineMs: waitMs,
      lossRate: this.#draining ? 0 : settings.load.responseLossRate,
      input: (subscriber, incarnation) => this.#input(subscriber, incarnation, waitMs),
      onEmitted: (incarnation, settled) => this.#onEmitted(incarnation, settled),
      onResult: (result) => this.#onResult(result),
    })
  }

  #input(subscriber: Request, incarnation: Incarnation, waitMs: number): Subscribe {
    const from = subscriber.over ? 'now' : this.#from(incarnation)
    const poll: Subscribe = {
      type: 'subscribe',
      subscriber,
      tenant: 'd',
      channels: this.#tryton ? this.#channels : this.#run.namesFor(this.#channels, this.#prng),
      from,
      limit: this.#limit,
      waitMs,
    }
    return this.#tryton ? { ...poll, lenientMs: recentMs } : poll
  }

  #from(incarnation: Incarnation): From {
    if (this.chain.cursor !== undefined) return { cursor: this.chain.cursor }
    switch (this.start) {
      case 'earliest':
        return 'earliest'
      case 'recent':
        return { recentMs }
      case 'now':
        // The subscriber must miss nothing after the node's current position.
        if (incarnation.engine.ready) this.chain.startAt(this.#run.tip(incarnation), this.#run.world.nowMs)
        return 'now'
      case 'published':
        return this.#borrow(this.#prng.pick(this.#run.publishers).ids)
      case 'borrowed':
        return this.#borrow(this.#run.cursors)
    }
  }

  #borrow(cursors: readonly IssuedCursor[]): From {
    const cursor = cursors.length > 0 ? this.#prng.pick(cursors) : undefined
    if (cursor === undefined) return 'earliest'
    this.chain.startAt(cursor.text, cursor.atMs)
    this.chain.cursor = cursor.text
    return { cursor: cursor.text }
  }

  #onEmitted(incarnation: Incarnation, settled: Settled): void {
    if (settled.type === 'page')
      this.#snapshots.set(settled.delivery, this.#run.recordDelivery(incarnation, settled.delivery))
  }

  #onResult(result: Result): void {
    let pauseMs = logUniform(this.#prng, 1, 300)
    if (result === 'unreachable' && this.#prng.chance(0.3)) this.#home = this.#prng.pick(this.#run.world.hosts)
    if (typeof result !== 'string' && result.type === 'page') {
      this.#process(result.delivery)
      if (this.#draining) pauseMs = 1
      else pauseMs = this.#prng.chance(0.5) ? 0 : logUniform(this.#prng, 1, 500)
    } else if (typeof result !== 'string' && result.type === 'refuse') {
      if (!['not_ready', 'draining', 'overloaded'].includes(result.code))
        throw new Violation('bad response', `${this.chain.name} is refused: ${result.code}, ${result.reason}`)
    }
    this.#run.world.schedule.after(pauseMs, () => this.#poll())
  }

  #process(delivery: Delivery): void {
    const { messages } = delivery
    if (messages.length > this.#limit)
      throw new Violation('bad response', `${messages.length} messages exceed the limit of ${this.#limit}`)
    if (this.#tryton && messages.length === 0) return
    const isInterrupted = messages.length > 0 && (this.#tryton || this.#prng.chance(0.15))
    const processedCount = isInterrupted ? this.#prng.integer(1, messages.length) : messages.length
    const cursor = isInterrupted ? messages[processedCount - 1]?.id : delivery.cursor
    const snapshot = this.#snapshots.get(delivery)
    if (!snapshot) throw new Violation('simulator', 'a subscriber has a delivery that no node emitted')
    this.chain.accept(delivery, { processedCount, cursor: cursor ?? delivery.cursor, ...snapshot })
    if (this.#prng.chance(0.05)) this.#run.cursors.push({ text: cursor ?? delivery.cursor, atMs: snapshot.atMs })
  }
}
