// `ScriptedJetStreamCluster` runs real engines on a fake JetStream in virtual time. The test decides when each node
// receives the events of NATS. See test/README.md.
import { Engine } from '../../../src/core/engine.js'
import { JetStreamLog } from '../../../src/core/jetstream/jetstream-log.js'
import type { Now } from '../../../src/core/log/hybrid-logical-clock.js'
import type { NewMessage } from '../../../src/core/log/record.js'
import { type CoreOptions, coreDefaults } from '../../../src/core/options.js'
import type { Delivery, Effect, From, Input, Outcome, Publish, Subscribe, Subscriber } from '../../../src/core/step.js'
import { textsOf } from '../../support/single-node.js'
import { FakeLog, NatsLink } from './fake-jetstream.js'

type StoreOutcome = 'done' | 'lost' | 'unanswered'

/** One node of a `ScriptedJetStreamCluster`. */
export class JetStreamNode {
  readonly link = new NatsLink()
  readonly engine: Engine
  readonly outcomes = new Map<object, Outcome>()
  readonly deliveries = new Map<object, Delivery>()
  readonly refusals = new Map<object, { readonly code: string; readonly reason: string }>()
  readonly pushes = new Map<object, Delivery[]>()
  readonly subscribedCursors = new Map<object, string>()
  readonly reports: string[] = []
  /** What happens to the node's next requests to store messages. By default, they succeed. */
  readonly storeOutcomes: StoreOutcome[] = []
  readonly #polls = new WeakMap<Subscriber, Subscribe>()

  constructor(
    readonly cluster: ScriptedJetStreamCluster,
    name: string,
    options: Partial<CoreOptions>,
    /** How far the wall clock of this node is ahead of the servers' clock. */
    readonly clockAheadMs: number,
  ) {
    const own = { name, url: `http://${name}` }
    this.engine = new Engine({
      options: { ...coreDefaults, ...own, ...options },
      random: cluster.random,
      now: this.now,
      Log: JetStreamLog,
    })
    this.step({ type: 'log', event: { type: 'connected' } })
  }

  get now(): Now {
    const { ms, wall } = this.cluster.now
    return { ms, wall: wall + this.clockAheadMs }
  }

  step(input: Input): void {
    if (input.type === 'subscribe') this.#polls.set(input.subscriber, input)
    const effects = this.engine.step(input, this.now)
    for (const effect of effects) this.#execute(effect)
    // The client port sends deferred polls again.
    for (const effect of effects)
      if (effect.type === 'deferred')
        for (const subscriber of effect.subscribers) {
          const poll = this.#polls.get(subscriber) as Subscribe
          this.step(effect.cursor === undefined ? poll : { ...poll, from: { cursor: effect.cursor } })
        }
  }

  #execute(effect: Effect): void {
    switch (effect.type) {
      case 'log':
        this.cluster.log.handle(
          this.link,
          effect.request,
          effect.request.type === 'store' ? this.storeOutcomes.shift() : 'done',
        )
        break
      case 'page':
        for (const subscriber of effect.subscribers) this.deliveries.set(subscriber, effect.delivery)
        break
      case 'push':
        for (const subscriber of effect.subscribers)
          this.pushes.set(subscriber, [...(this.pushes.get(subscriber) ?? []), effect.delivery])
        break
      case 'subscribed':
        this.subscribedCursors.set(effect.subscriber, effect.cursor)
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
        throw new Error(`a node on JetStream has the unexpected effect ${effect.type}`)
    }
  }

  /** Passes up to this many events from NATS to the node. */
  receiveEvents(count = Number.POSITIVE_INFINITY): void {
    for (let i = 0; i < count; i++) {
      if (this.link.events.length === 0) this.cluster.log.deliver(this.link)
      const event = this.link.events.shift()
      if (!event) return
      if (event.type === 'fetched') this.cluster.ms += this.cluster.pageMs
      this.step({ type: 'log', event })
      if (event.type === 'idle' && this.link.events.length === 0 && this.cluster.log.isRead(this.link)) return
    }
  }

  publish(messages: NewMessage | readonly NewMessage[], more: Partial<Publish> = {}): object {
    const publisher = {}
    const list = Array.isArray(messages) ? messages : [messages]
    this.step({ type: 'publish', publisher, messages: list, minReplicas: 1, ...more })
    return publisher
  }

  poll(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Subscriber {
    const { subscriber = {} } = more
    this.step({ type: 'subscribe', subscriber, tenant: 'main', channels, from, limit: 1000, waitMs: 0, ...more })
    return subscriber
  }

  /** Polls without waiting, and returns the delivery after the node has received all events. */
  readPage(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Delivery | undefined {
    const subscriber = this.poll(from, channels, more)
    this.receiveEvents()
    return this.deliveries.get(subscriber)
  }

  /** Reads page after page up to the end of the log. */
  pages(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Delivery[] {
    const pages: Delivery[] = []
    for (let next: From | undefined = from; next;) {
      const page = this.readPage(next, channels, more)
      if (!page) throw new Error('a poll has received no response')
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
    const delivery = this.readPage('earliest', channels)
    return delivery ? textsOf(delivery) : ['no response']
  }

  cut(reason = 'the link is cut'): void {
    this.link.connected = false
    this.link.events.length = 0
    this.link.readings.clear()
    this.step({ type: 'log', event: { type: 'disconnected', reason } })
  }

  heal(): void {
    this.link.connected = true
    this.step({ type: 'log', event: { type: 'connected' } })
  }
}

/** Several nodes on one `FakeLog`, in virtual time. */
export class ScriptedJetStreamCluster {
  ms = 1000
  /** The time that each page of old messages takes. */
  pageMs = 0
  readonly log = new FakeLog(() => this.now.wall)
  readonly nodes: JetStreamNode[] = []
  #prng = 1

  constructor() {
    this.log.onBroadcast = (broadcast) => {
      for (const { link } of this.nodes) if (link.connected) link.events.push({ type: 'ephemeral', broadcast })
    }
    this.log.onAnnouncement = (announcement) => {
      for (const { link } of this.nodes) if (link.connected) link.events.push({ type: 'announcement', announcement })
    }
  }

  get now(): Now {
    return { ms: this.ms, wall: Date.UTC(2026, 0, 1) + this.ms }
  }

  readonly random = (): number => {
    this.#prng = (this.#prng * 48271) % 2147483647
    return this.#prng / 2147483647
  }

  add(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): JetStreamNode {
    const node = new JetStreamNode(this, name, options, clockAheadMs)
    this.nodes.push(node)
    return node
  }

  /** Adds a node, and lets it receive all events from NATS. */
  start(name: string, options: Partial<CoreOptions> = {}, clockAheadMs = 0): JetStreamNode {
    const node = this.add(name, options, clockAheadMs)
    node.poll('now', ['a'])
    node.receiveEvents()
    return node
  }

  /** The node crashes, without notifying the others. */
  kill(node: JetStreamNode): void {
    this.nodes.splice(this.nodes.indexOf(node), 1)
  }

  /** Lets time pass while all nodes receive their events. */
  pass(ms: number, stepMs = 100): void {
    const end = this.ms + ms
    while (this.ms < end) {
      this.ms = Math.min(end, this.ms + stepMs)
      for (const node of this.nodes) {
        node.step({ type: 'tick' })
        node.receiveEvents()
      }
    }
  }
}
