// `ScriptedNetwork` is a mesh of real engines in virtual time, in which a test causes each fault by hand. Nothing in it
// is random, unlike in the simulator's `World`. See test/README.md.
import { computeMajority } from '../../src/core/cluster/quorum.js'
import { Engine } from '../../src/core/engine.js'
import type { Now } from '../../src/core/log/hybrid-logical-clock.js'
import type { NodeId } from '../../src/core/log/node-id.js'
import type { NewMessage } from '../../src/core/log/record.js'
import { MeshLog } from '../../src/core/mesh/mesh-log.js'
import type { GaugeName } from '../../src/core/metric-names.js'
import { ObserverLog } from '../../src/core/observer/observer-log.js'
import { type CoreOptions, coreDefaults } from '../../src/core/options.js'
import type { PeerMessage } from '../../src/core/peer-messages.js'
import type { Status } from '../../src/core/status.js'
import type { Delivery, Effect, From, Input, Outcome, Publish, Subscribe, Subscriber } from '../../src/core/step.js'
import type { Report } from '../../src/shared/report.js'
import { copy } from '../simulation/world/copy.js'
import { textsOf, toEphemeralInput } from './single-node.js'

const delayMs = 1

interface PendingInput {
  readonly atMs: number
  readonly to: ScriptedNode
  readonly input: Input
}

/**
 * An engine that caches its view until its next step. Tests read the view in every simulated millisecond, and building
 * the whole status each time would take most of their time.
 */
class WatchedEngine extends Engine {
  #view: string | undefined

  override step(input: Input, now: Now): readonly Effect[] {
    this.#view = undefined
    return super.step(input, now)
  }

  viewAt(now: Now): string {
    this.#view ??= [...this.status(now).view.members].sort().join('')
    return this.#view
  }
}

/** One node of a `ScriptedNetwork`. */
export class ScriptedNode {
  readonly engine: WatchedEngine
  readonly outcomes = new Map<object, Outcome>()
  readonly deliveries = new Map<object, Delivery>()
  /** The last delivery that each push subscriber has received after it caught up. */
  readonly pushes = new Map<object, Delivery>()
  readonly refusals = new Map<object, string>()
  readonly reports: Report[] = []
  readonly hangups: { readonly peer: NodeId; readonly code: number }[] = []
  up = true
  /** How long its machine was suspended. Its monotonic clock stopped meanwhile, but its wall clock did not. */
  suspendedMs = 0
  isSuspended = false
  /** While its process is paused, its clocks go on, and its inputs wait. */
  isPaused = false

  constructor(
    readonly net: ScriptedNetwork,
    readonly name: string,
    options: Partial<CoreOptions>,
    /** How far its wall clock is ahead. */
    public aheadMs: number,
    Log: typeof MeshLog | typeof ObserverLog = MeshLog,
  ) {
    const own = { name, address: `${name}:1`, url: `http://${name}` }
    const random = net.random
    this.engine = new WatchedEngine({
      options: { ...coreDefaults, ...own, ...options },
      random,
      now: this.now,
      Log,
    })
  }

  get now(): Now {
    const { ms, wall } = this.net.now
    return { ms: ms - this.suspendedMs, wall: wall + this.aheadMs }
  }

  get id(): NodeId {
    return this.engine.id
  }

  get status(): Status {
    return this.engine.status(this.now)
  }

  /** The sorted names of the members of its view, such as `abc`. */
  get view(): string {
    return this.engine.viewAt(this.now)
  }

  get state(): string {
    return this.status.state
  }

  /** Returns the key under which `outcomes` will have the outcome. */
  publish(messages: NewMessage | readonly NewMessage[], more: Partial<Publish> = {}): object {
    const publisher = {}
    const list = Array.isArray(messages) ? messages : [messages]
    this.net.step(this, { type: 'publish', publisher, messages: list, minReplicas: 1, ...more })
    return publisher
  }

  publishEphemeral(messages: Parameters<typeof toEphemeralInput>[0]): object {
    const input = toEphemeralInput(messages)
    this.net.step(this, input)
    return input.publisher
  }

  /** Returns the key under which `deliveries`, `pushes` or `refusals` will have the result. */
  poll(from: From, channels: readonly string[], more: Partial<Subscribe> = {}): Subscriber {
    const subscriber: Subscriber = {}
    const request = { subscriber, tenant: 'main', channels, from, limit: 1000, waitMs: 0, ...more }
    this.net.step(this, { type: 'subscribe', ...request })
    return subscriber
  }

  /** Returns the texts of the retained messages of a channel, in order. */
  texts(channel = 'a'): unknown[] {
    const delivery = this.deliveries.get(this.poll('earliest', [channel]))
    return delivery ? textsOf(delivery) : []
  }

  gauge(name: GaugeName): number {
    return this.status.gauges[name] ?? Number.NaN
  }
}

/** A few nodes with links that deliver in order after a millisecond, until a link is cut or a node is killed. */
export class ScriptedNetwork {
  ms = 1000
  /** The wall clock at time 0. */
  wallMs = Date.UTC(2026, 0, 1)
  readonly nodes: ScriptedNode[] = []
  /** Returns true for the frames that are lost. */
  lose: (from: ScriptedNode, to: ScriptedNode, message: PeerMessage) => boolean = () => false
  /** Returns the additional delay of a frame. It must not decrease, or frames would overtake each other. */
  delay: (from: ScriptedNode, to: ScriptedNode) => number = () => 0
  readonly #links = new Set<string>()
  readonly #cuts = new Set<string>()
  #inFlight: PendingInput[] = []
  #prng = 1

  readonly random = (): number => {
    this.#prng = (this.#prng * 48271) % 2147483647
    return this.#prng / 2147483647
  }

  get now(): Now {
    return { ms: this.ms, wall: this.wallMs + this.ms }
  }

  /** Starts a member. It is a cluster of one, unless it is no founder or has a `quorum`. */
  add(name: string, options: Partial<CoreOptions> = {}, aheadMs = 0): ScriptedNode {
    const quorum = options.founder === false ? 2 : 1
    const node = new ScriptedNode(this, name, { quorum, ...options }, aheadMs)
    this.nodes.push(node)
    return node
  }

  /** Starts an observer that may follow these nodes. */
  observe(name: string, sources: readonly ScriptedNode[], options: Partial<CoreOptions> = {}): ScriptedNode {
    const node = new ScriptedNode(this, name, options, 0, ObserverLog)
    this.nodes.push(node)
    for (const source of sources) this.offer(node, source)
    return node
  }

  /** Links an observer to a node that it may follow. */
  offer(observer: ScriptedNode, { id }: ScriptedNode): void {
    this.#links.add(observer.id + id).add(id + observer.id)
    this.#send(observer, { type: 'linked', peer: id })
  }

  /** Starts nodes in one view. The first one is the founder, and their minimum is a majority of them. */
  start(names: readonly string[], options: Partial<CoreOptions> = {}): ScriptedNode[] {
    const quorum = computeMajority(names.length)
    const nodes = names.map((name, i) => this.add(name, { founder: i === 0, quorum, ...options }))
    const [first] = nodes
    if (first) for (const node of nodes.slice(1)) this.link(first, node)
    this.until(() => nodes.every((node) => node.engine.ready && node.view === [...names].sort().join('')))
    return nodes
  }

  link(a: ScriptedNode, b: ScriptedNode): void {
    if (a === b || !a.up || !b.up || this.#links.has(a.id + b.id) || this.#cuts.has(a.id + b.id)) return
    this.#links.add(a.id + b.id).add(b.id + a.id)
    this.#send(a, { type: 'linked', peer: b.id })
    this.#send(b, { type: 'linked', peer: a.id })
  }

  /** Cuts the link. Both ends notice only the silence. */
  cut(a: ScriptedNode, b: ScriptedNode): void {
    for (const pair of [a.id + b.id, b.id + a.id]) {
      this.#links.delete(pair)
      this.#cuts.add(pair)
    }
  }

  heal(a: ScriptedNode, b: ScriptedNode): void {
    for (const pair of [a.id + b.id, b.id + a.id]) this.#cuts.delete(pair)
    this.link(a, b)
  }

  /** Resets the connection between two nodes and refuses new ones. */
  reject(a: ScriptedNode, b: ScriptedNode): void {
    this.cut(a, b)
    this.#refuse(a, b)
    this.#refuse(b, a)
  }

  #refuse(dialler: ScriptedNode, { id: peer }: ScriptedNode): void {
    this.#send(dialler, { type: 'unlinked', peer })
    this.#send(dialler, { type: 'refused', peer })
    this.#send(dialler, { type: 'refused', peer })
  }

  /** Suspends the machine: it receives nothing, and its monotonic clock stops. */
  suspend(node: ScriptedNode): void {
    node.isSuspended = true
    for (const other of this.nodes) this.cut(node, other)
  }

  resume(node: ScriptedNode): void {
    node.isSuspended = false
    for (const other of this.nodes) this.heal(node, other)
  }

  /** Ends the process: its sockets close, and its port refuses connections. */
  kill(node: ScriptedNode): void {
    node.up = false
    for (const other of this.nodes) {
      if (!this.#links.delete(node.id + other.id)) continue
      this.#links.delete(other.id + node.id)
      this.#refuse(other, node)
    }
  }

  #send(to: ScriptedNode, input: Input, moreMs = 0): void {
    this.#inFlight.push({ atMs: this.ms + delayMs + moreMs, to, input })
  }

  step(node: ScriptedNode, input: Input): void {
    for (const effect of node.engine.step(input, node.now)) this.#execute(node, effect)
  }

  #execute(node: ScriptedNode, effect: Effect): void {
    if (effect.type === 'send') for (const to of effect.to) this.#sendFrame(node, to, copy(effect.message))
    else if (effect.type === 'dial') this.#dial(node, effect.peer)
    else if (effect.type === 'published') node.outcomes.set(effect.publisher, effect.outcome)
    else if (effect.type === 'page')
      for (const subscriber of effect.subscribers) node.deliveries.set(subscriber, effect.delivery)
    else if (effect.type === 'push')
      for (const subscriber of effect.subscribers) node.pushes.set(subscriber, effect.delivery)
    else if (effect.type === 'refuse') node.refusals.set(effect.subscriber, effect.code)
    else if (effect.type === 'report') node.reports.push(effect.report)
    else if (effect.type === 'hangup') node.hangups.push(effect)
  }

  #sendFrame(from: ScriptedNode, id: NodeId, message: PeerMessage): void {
    const to = this.nodes.find((node) => node.id === id)
    if (to && this.#links.has(from.id + id) && !this.lose(from, to, message))
      this.#send(to, { type: 'received', from: from.id, message }, this.delay(from, to))
  }

  #dial(node: ScriptedNode, id: NodeId): void {
    const other = this.nodes.find((each) => each.id === id)
    if (other) this.link(node, other)
  }

  pass(ms: number): void {
    for (const end = this.ms + ms; this.ms < end;) this.#advance()
  }

  /** Lets time pass until the condition holds. Fails after a minute. */
  until(done: () => boolean): void {
    for (const end = this.ms + 60_000; !done(); this.#advance())
      if (this.ms > end) throw new Error('the condition did not hold within a minute of virtual time')
  }

  #advance(): void {
    this.ms++
    const isDue = ({ atMs, to }: PendingInput): boolean => atMs <= this.ms && !to.isPaused
    const due = this.#inFlight.filter(isDue)
    this.#inFlight = this.#inFlight.filter((pending) => !isDue(pending))
    for (const { to, input } of due) if (to.up) this.step(to, input)
    for (const node of this.nodes) {
      if (node.isSuspended) node.suspendedMs++
      else if (node.up && !node.isPaused && node.engine.wakeAt <= node.now.ms) this.step(node, { type: 'tick' })
    }
  }
}
