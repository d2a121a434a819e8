import { Engine } from '../../../src/core/engine.js'
import { JetStreamLog } from '../../../src/core/jetstream/jetstream-log.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import { type CoreOptions, coreDefaults } from '../../../src/core/options.js'
import type {
  Answer,
  Effect,
  From,
  Input,
  Now,
  Outcome,
  Poll,
  Publish,
  Subscriber,
} from '../../../src/core/protocol.js'
import { textsOf } from '../../support/single-node.js'
import { FakeLog, Line } from './fake-log.js'

type Fate = 'done' | 'lost' | 'unanswered'

/** One node of a `Site`. */
export class SimulatedNode {
  readonly line = new Line()
  readonly engine: Engine
  readonly outcomes = new Map<object, Outcome>()
  readonly answers = new Map<object, Answer>()
  readonly refusals = new Map<object, { readonly code: string; readonly reason: string }>()
  readonly told = new Map<object, Answer[]>()
  readonly stays = new Map<object, string>()
  readonly reports: string[] = []
  /** Whether the node's next publishes get lost. */
  readonly fates: Fate[] = []

  constructor(
    readonly site: SimulatedCluster,
    name: string,
    options: Partial<CoreOptions>,
    /** How far the wall clock of this node is ahead of the servers' clock. */
    readonly clockAheadMs: number,
  ) {
    const own = { name, url: `http://${name}` }
    this.engine = new Engine({
      options: { ...coreDefaults, ...own, ...options },
      random: site.random,
      now: this.now,
      Log: JetStreamLog,
    })
    this.hear({ type: 'log', event: { is: 'connected', bytesMax: site.log.bytesMax } })
  }

  get now(): Now {
    const { ms, wall } = this.site.now
    return { ms, wall: wall + this.clockAheadMs }
  }

  hear(input: Input): void {
    for (const effect of this.engine.step(input, this.now)) this.#carryOut(effect)
  }

  #carryOut(effect: Effect): void {
    switch (effect.type) {
      case 'log':
        this.site.log.ask(this.line, effect.request, effect.request.is === 'store' ? this.fates.shift() : 'done')
        break
      case 'answer':
        for (const subscriber of effect.subscribers) this.answers.set(subscriber, effect.answer)
        break
      case 'push':
        for (const subscriber of effect.subscribers)
          this.told.set(subscriber, [...(this.told.get(subscriber) ?? []), effect.answer])
        break
      case 'subscribed':
        this.stays.set(effect.subscriber, effect.cursor)
        break
      case 'catching_up':
        break
      case 'refuse':
        this.refusals.set(effect.subscriber, effect)
        break
      case 'published':
        this.outcomes.set(effect.publisher, effect.outcome)
        break
      case 'report':
        this.reports.push(effect.report.event)
        break
      default:
        throw new Error(`a node on a log says ${effect.type}`)
    }
  }

  /** Gives the node this many events of the log. */
  listen(count = Number.POSITIVE_INFINITY): void {
    for (let i = 0; i < count; i++) {
      if (this.line.events.length === 0) this.site.log.flow(this.line)
      const event = this.line.events.shift()
      if (!event) return
      this.hear({ type: 'log', event })
      if (event.is === 'idle' && this.line.events.length === 0) return
    }
  }

  publish(messages: NewMessage | readonly NewMessage[], more: Partial<Publish> = {}): object {
    const publisher = {}
    const list = Array.isArray(messages) ? messages : [messages]
    this.hear({ type: 'publish', publisher, messages: list, ack: 'all', minCopies: 1, ...more })
    return publisher
  }

  poll(from: From, channels: readonly string[], more: Partial<Poll> = {}): Subscriber {
    const subscriber: Subscriber = {}
    this.hear({ type: 'poll', subscriber, database: 'main', channels, from, limit: 1000, waitMs: 0, ...more })
    return subscriber
  }

  /** A poll that is answered at once, after the node has heard all events. */
  ask(from: From, channels: readonly string[], more: Partial<Poll> = {}): Answer | undefined {
    const subscriber = this.poll(from, channels, more)
    this.listen()
    return this.answers.get(subscriber)
  }

  texts(channels: readonly string[] = ['a']): unknown[] {
    const answer = this.ask('earliest', channels)
    return answer ? textsOf(answer) : ['no answer']
  }

  cut(reason = 'the line is cut'): void {
    this.line.connected = false
    this.line.events.length = 0
    this.line.readings.clear()
    this.hear({ type: 'log', event: { is: 'away', reason } })
  }

  mend(): void {
    this.line.connected = true
    this.hear({ type: 'log', event: { is: 'connected', bytesMax: this.site.log.bytesMax } })
  }
}

/** Several nodes on one log, in virtual time. */
export class SimulatedCluster {
  ms = 1000
  readonly log = new FakeLog(() => this.now.wall)
  readonly seats: SimulatedNode[] = []
  #prng = 1

  get now(): Now {
    return { ms: this.ms, wall: Date.UTC(2026, 0, 1) + this.ms }
  }

  readonly random = (): number => {
    this.#prng = (this.#prng * 48271) % 2147483647
    return this.#prng / 2147483647
  }

  seat(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): SimulatedNode {
    const seat = new SimulatedNode(this, name, options, clockAheadMs)
    this.seats.push(seat)
    return seat
  }

  /** A node that has heard all events of the log. */
  start(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): SimulatedNode {
    const seat = this.seat(name, options, clockAheadMs)
    seat.poll('now', ['a'])
    seat.listen()
    return seat
  }

  /** Lets time pass while all nodes hear their events. */
  pass(ms: number): void {
    const end = this.ms + ms
    while (this.ms < end) {
      this.ms = Math.min(end, this.ms + 100)
      for (const seat of this.seats) {
        seat.hear({ type: 'tick' })
        seat.listen()
      }
    }
  }
}
