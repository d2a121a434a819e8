import { Engine } from '../../../src/core/engine.js'
import { JetStreamLog } from '../../../src/core/jetstream/jetstream-log.js'
import type { Now } from '../../../src/core/log/hybrid-logical-clock.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import { type CoreOptions, coreDefaults } from '../../../src/core/options.js'
import type { Delivery, Effect, From, Input, Outcome, Publish, Subscribe, Subscriber } from '../../../src/core/step.js'
import { textsOf } from '../../support/single-node.js'
import { FakeLog, Line } from './fake-jetstream.js'

type Fate = 'done' | 'lost' | 'unanswered'

/** One node of a `Site`. */
export class SimulatedNode {
  readonly line = new Line()
  readonly engine: Engine
  readonly outcomes = new Map<object, Outcome>()
  readonly deliveries = new Map<object, Delivery>()
  readonly refusals = new Map<object, { readonly code: string; readonly reason: string }>()
  readonly told = new Map<object, Delivery[]>()
  readonly stays = new Map<object, string>()
  readonly reports: string[] = []
  /** Whether the node's next publishes get lost. */
  readonly fates: Fate[] = []
  readonly #polls = new WeakMap<Subscriber, Subscribe>()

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
    this.hear({ type: 'log', event: { type: 'connected' } })
  }

  get now(): Now {
    const { ms, wall } = this.site.now
    return { ms, wall: wall + this.clockAheadMs }
  }

  hear(input: Input): void {
    if (input.type === 'subscribe') this.#polls.set(input.subscriber, input)
    const effects = this.engine.step(input, this.now)
    for (const effect of effects) this.#carryOut(effect)
    // The client port sends deferred polls again.
    for (const effect of effects)
      if (effect.type === 'deferred')
        for (const subscriber of effect.subscribers) {
          const poll = this.#polls.get(subscriber) as Subscribe
          this.hear(effect.cursor === undefined ? poll : { ...poll, from: { cursor: effect.cursor } })
        }
  }

  #carryOut(effect: Effect): void {
    switch (effect.type) {
      case 'log':
        this.site.log.ask(this.line, effect.request, effect.request.type === 'store' ? this.fates.shift() : 'done')
        break
      case 'page':
        for (const subscriber of effect.subscribers) this.deliveries.set(subscriber, effect.delivery)
        break
      case 'push':
        for (const subscriber of effect.subscribers)
          this.told.set(subscriber, [...(this.told.get(subscriber) ?? []), effect.delivery])
        break
      case 'subscribed':
        this.stays.set(effect.subscriber, effect.cursor)
        break
      case 'catching_up':
      case 'deferred':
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
      if (event.type === 'fetched') this.site.ms += this.site.pageMs
      this.hear({ type: 'log', event })
      if (event.type === 'idle' && this.line.events.length === 0 && this.site.log.isRead(this.line)) return
    }
  }

  publish(messages: NewMessage | readonly NewMessage[], more: Partial<Publish> = {}): object {
    const publisher = {}
    const list = Array.isArray(messages) ? messages : [messages]
    this.hear({ type: 'publish', publisher, messages: list, ack: 'all', minReplicas: 1, ...more })
    return publisher
  }

  poll(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Subscriber {
    const { subscriber = {} } = more
    this.hear({ type: 'subscribe', subscriber, tenant: 'main', channels, from, limit: 1000, waitMs: 0, ...more })
    return subscriber
  }

  /** A poll that is answered immediately, after the node has received all events. */
  ask(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Delivery | undefined {
    const subscriber = this.poll(from, channels, more)
    this.listen()
    return this.deliveries.get(subscriber)
  }

  /** Reads answer after answer up to the present. */
  pages(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Delivery[] {
    const pages: Delivery[] = []
    for (let next: From | undefined = from; next; ) {
      const page = this.ask(next, channels, more)
      if (!page) throw new Error('a poll has got no answer')
      pages.push(page)
      next = page.more && { cursor: page.cursor }
    }
    return pages
  }

  /** The tenants that it has open. */
  get tenants(): string[] {
    const { log } = this.engine.status(this.now)
    return log.kind === 'jetstream' ? log.streams.map(({ tenant }) => tenant) : []
  }

  texts(channels: readonly string[] = ['a']): unknown[] {
    const delivery = this.ask('earliest', channels)
    return delivery ? textsOf(delivery) : ['no answer']
  }

  cut(reason = 'the link is cut'): void {
    this.line.connected = false
    this.line.events.length = 0
    this.line.readings.clear()
    this.hear({ type: 'log', event: { type: 'away', reason } })
  }

  heal(): void {
    this.line.connected = true
    this.hear({ type: 'log', event: { type: 'connected' } })
  }
}

/** Several nodes on one log, in virtual time. */
export class SimulatedCluster {
  ms = 1000
  /** The time that each page of old messages takes. */
  pageMs = 0
  readonly log = new FakeLog(() => this.now.wall)
  readonly simulatedNodes: SimulatedNode[] = []
  #prng = 1

  constructor() {
    this.log.onAnnouncement = (announcement) => {
      for (const { line } of this.simulatedNodes) if (line.connected) line.events.push({ type: 'heard', announcement })
    }
  }

  get now(): Now {
    return { ms: this.ms, wall: Date.UTC(2026, 0, 1) + this.ms }
  }

  readonly random = (): number => {
    this.#prng = (this.#prng * 48271) % 2147483647
    return this.#prng / 2147483647
  }

  simulatedNode(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): SimulatedNode {
    const simulatedNode = new SimulatedNode(this, name, options, clockAheadMs)
    this.simulatedNodes.push(simulatedNode)
    return simulatedNode
  }

  /** A node that has heard all events of the log. */
  start(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): SimulatedNode {
    const simulatedNode = this.simulatedNode(name, options, clockAheadMs)
    simulatedNode.poll('now', ['a'])
    simulatedNode.listen()
    return simulatedNode
  }

  /** The node stops without a word. */
  kill(simulatedNode: SimulatedNode): void {
    this.simulatedNodes.splice(this.simulatedNodes.indexOf(simulatedNode), 1)
  }

  /** Lets time pass while all nodes hear their events. */
  pass(ms: number, stepMs = 100): void {
    const end = this.ms + ms
    while (this.ms < end) {
      this.ms = Math.min(end, this.ms + stepMs)
      for (const simulatedNode of this.simulatedNodes) {
        simulatedNode.hear({ type: 'tick' })
        simulatedNode.listen()
      }
    }
  }
}
