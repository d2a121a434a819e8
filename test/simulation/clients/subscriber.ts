import type { Delivery, From, Subscribe } from '../../../src/core/step.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { Chain, type Given, type Issued } from '../checkers/cursor-chain.js'
import type { Attempt, Vector } from '../checkers/model.js'
import { Violation } from '../checkers/violation.js'
import type { Run } from '../run.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { Request, type Result, type Settled } from './request.js'

/** How it starts: the three words, an id that a publisher was told, or a cursor that another subscriber had. */
type Start = 'now' | 'earliest' | 'recent' | 'published' | 'borrowed'

const recentMs = 5000

/** One client that reads: hopping from node to node with its cursor, or staying. Its chain checks all it is given. */
export class Subscriber {
  readonly chain: Chain
  readonly start: Start
  readonly #run: Run
  readonly #prng: Prng
  readonly #channels: readonly string[]
  readonly #hops: boolean
  /** As a Tryton client: one message at a time, its id for a cursor, empty answers tell it nothing. */
  readonly #tryton: boolean
  readonly #limit: number
  readonly #waitMs: number
  #home: Host
  #draining = false
  /** Which life has given an answer, and when. */
  readonly #given = new WeakMap<Delivery, Given>()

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
    this.#waitMs = prng.chance(0.15) ? 0 : prng.logUniform(50, 5000)
    this.#home = prng.pick(run.world.hosts)
    this.start = this.#tryton ? 'recent' : prng.pick(['now', 'now', 'earliest', 'recent', 'published', 'borrowed'])
    this.chain = new Chain(
      run.facts,
      `reader ${index} (${this.start}${this.#tryton ? ', tryton' : ''})`,
      this.#channels,
    )
    const atMs = prng.chance(0.5) ? prng.between(0, 3000) : prng.between(0, run.scenario.healMs)
    run.world.schedule.after(atMs, () => this.#poll())
  }

  /** From now on it only wants to get to the end. */
  drain(): void {
    this.#draining = true
  }

  hasReached(vector: Vector, kept: readonly Attempt[]): boolean {
    return this.#tryton ? this.chain.has(kept) : this.chain.reaches(vector)
  }

  #poll(): void {
    const { world, scenario } = this.#run
    if (this.#hops) this.#home = this.#prng.pick(world.hosts)
    const waitMs = this.#draining ? 0 : this.#waitMs
    new Request(world, {
      host: this.#home,
      waitLimitMs: this.#prng.chance(0.1) ? this.#prng.logUniform(20, 1000) : waitMs + 2000,
      deadlineMs: waitMs,
      lost: this.#draining ? 0 : scenario.load.lostAnswers,
      input: (subscriber, incarnation) => this.#input(subscriber, incarnation, waitMs),
      emitted: (incarnation, settled) => this.#vouch(incarnation, settled),
      got: (result) => this.#got(result),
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
        // What it can't be missing starts where the node is at this moment.
        if (incarnation.engine.ready) this.chain.base(this.#run.tip(incarnation), this.#run.world.nowMs)
        return 'now'
      case 'published':
        return this.#borrow(this.#prng.pick(this.#run.publishers).ids)
      case 'borrowed':
        return this.#borrow(this.#run.cursors)
    }
  }

  #borrow(cursors: readonly Issued[]): From {
    const cursor = cursors.length > 0 ? this.#prng.pick(cursors) : undefined
    if (cursor === undefined) return 'earliest'
    this.chain.base(cursor.text, cursor.atMs)
    this.chain.cursor = cursor.text
    return { cursor: cursor.text }
  }

  #vouch(incarnation: Incarnation, settled: Settled): void {
    if (settled.type === 'page') this.#given.set(settled.delivery, this.#run.vouch(incarnation, settled.delivery))
  }

  #got(result: Result): void {
    let pauseMs = this.#prng.logUniform(1, 300)
    if (result === 'unreachable' && this.#prng.chance(0.3)) this.#home = this.#prng.pick(this.#run.world.hosts)
    if (typeof result !== 'string' && result.type === 'page') {
      this.#take(result.delivery)
      if (this.#draining) pauseMs = 1
      else pauseMs = this.#prng.chance(0.5) ? 0 : this.#prng.logUniform(1, 500)
    } else if (typeof result !== 'string' && result.type === 'refuse') {
      if (!['not_ready', 'draining', 'overloaded'].includes(result.code))
        throw new Violation('C2', `${this.chain.name} is refused: ${result.code}, ${result.reason}`)
    }
    this.#run.world.schedule.after(pauseMs, () => this.#poll())
  }

  #take(delivery: Delivery): void {
    const { messages } = delivery
    if (messages.length > this.#limit) throw new Violation('C2', `${messages.length} messages, ${this.#limit} wanted`)
    if (this.#tryton && messages.length === 0) return
    const some = messages.length > 0 && (this.#tryton || this.#prng.chance(0.15))
    const taken = some ? this.#prng.integer(1, messages.length) : messages.length
    const cursor = some ? messages[taken - 1]?.id : delivery.cursor
    const given = this.#given.get(delivery)
    if (!given) throw new Violation('simulator', 'an answer that nobody gave')
    this.chain.accept(delivery, { taken, cursor: cursor ?? delivery.cursor, ...given })
    if (this.#prng.chance(0.05)) this.#run.cursors.push({ text: cursor ?? delivery.cursor, atMs: given.atMs })
  }
}
