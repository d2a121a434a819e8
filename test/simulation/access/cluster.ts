// The nodes of the simulation of access: three members and an observer. They are whole nodes, with their HTTP server and
// their access control. Only the links between them are simulated.
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { PeerMessage, Survey } from '../../../src/core/peer-messages.js'
import type { Effect, Input } from '../../../src/core/step.js'
import type { ClusterTransport, ClusterTransportOptions } from '../../../src/server/cluster/transport.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import type { Prng } from '../../../src/tools/verify/prng.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { type Clock, Process } from '../clock.js'

export type Subject = typeof import('./subject.js')

/** How far the clocks of the nodes and of the application may differ. */
export const maxSkewMs = 1000

/** How often nodes dial the addresses of `--join` and `--observe`. */
const redialMs = 300

/** The link between these members may be slow. They then commit later than the third member. */
const slowPair = ['b', 'c']

const observerName = 'observer'
export const hostNames = ['a', 'b', 'c', observerName] as const

/** One incarnation of a node. */
export class SimulatedNode implements ClusterTransport {
  readonly counters = {}
  readonly warnings = []
  readonly process: Process
  readonly links = new Set<SimulatedNode>()
  /** When the latest event reaches each other node. The end of a link must not overtake the start of the next one. */
  readonly #arrivalsMs = new Map<SimulatedNode, number>()
  /** Called when the process is killed, which resets its clients' connections. */
  readonly onKilled = new Set<() => void>()
  runtime: NodeRuntime | undefined
  #parts: ClusterTransportOptions | undefined

  constructor(
    private readonly cluster: Cluster,
    readonly name: string,
    readonly isFounder: boolean,
  ) {
    this.process = new Process(name)
    this.process.aheadMs = cluster.prng.pick([0, maxSkewMs, cluster.prng.integer(0, maxSkewMs)])
  }

  get id(): NodeId {
    return this.runtime?.id as NodeId
  }

  async boot(): Promise<void> {
    const { subject, maxLifetimeSeconds } = this.cluster
    const resolved = subject.resolveOptions({
      name: this.name,
      logLevel: 'silent',
      balance: 'off',
      auth: 'jwt',
      jwtSecret,
      apiKey,
      jwtLeeway: 1,
      maxTokenLifetime: maxLifetimeSeconds,
    })
    const options = { ...resolved, listen: '', peerListen: '' }
    const createTransport = (parts: ClusterTransportOptions): ClusterTransport => {
      this.#parts = parts
      return this
    }
    const secrets = await subject.readSecrets(options)
    const runtime = new subject.NodeRuntime({
      options,
      limits: subject.limitsFor(options, {}),
      secrets,
      createTransport,
    })
    await runtime.start()
    this.runtime = runtime
  }

  listen() {
    return Promise.resolve({ host: this.name, port: 1 })
  }

  createEngine(options: Parameters<ClusterTransport['createEngine']>[0]) {
    const { subject, prng } = this.cluster
    const Log = this.name === observerName ? subject.ObserverLog : subject.MeshLog
    const now = { ms: performance.now(), wall: Date.now() }
    return new subject.Engine({
      options: { ...options, quorum: 2 },
      random: () => prng.next(),
      now,
      Log,
    })
  }

  start(): void {
    setInterval(() => {
      for (const other of this.cluster.nodes.values()) this.#dial(other)
    }, redialMs)
  }

  applyConfig(): void {}

  close(): Promise<void> {
    return Promise.resolve()
  }

  execute(effect: Effect): void {
    if (effect.type === 'send') for (const id of effect.to) this.#sendTo(id, effect.message)
    else if (effect.type === 'dial') this.#dialId(effect.peer)
    else if (effect.type === 'reconnect' || effect.type === 'hangup') {
      const other = this.#findLinked(effect.peer)
      if (other) this.unlink(other)
    }
  }

  sendSurvey(survey: Survey, to?: NodeId): void {
    for (const other of this.links) {
      if (other.id === (to ?? other.id)) this.#send(other, () => other.#parts?.onSurvey?.(this.id, survey))
    }
  }

  /** Closes a link. Each end notices that after the frames that are on their way. */
  unlink(other: SimulatedNode): void {
    for (const [from, to] of [
      [this, other],
      [other, this],
    ] as const) {
      from.#send(to, () => to.#step({ type: 'unlinked', peer: from.id }))
      from.links.delete(to)
    }
  }

  #findLinked(id: NodeId): SimulatedNode | undefined {
    return [...this.links].find((other) => other.id === id)
  }

  #step(input: Input): void {
    this.#parts?.step(input)
  }

  #sendTo(id: NodeId, message: PeerMessage): void {
    const other = this.#findLinked(id)
    const copied = this.cluster.subject.copy(message)
    if (other) this.#send(other, () => other.#step({ type: 'received', from: this.id, message: copied }))
  }

  /** Runs `arrive` at the other node, after all earlier frames. A partition holds frames back, as TCP does. */
  #send(other: SimulatedNode, arrive: () => void): void {
    const { clock, prng } = this.cluster
    const healedMs = this.cluster.findHealingMs(this.name, other.name)
    const isSlow = [this, other].every(({ name }) => slowPair.includes(name))
    const latencyMs = prng.integer(1, 4) + (isSlow ? this.cluster.slowMs : 0)
    const atMs = Math.max(Math.max(clock.ms, healedMs) + latencyMs, this.#arrivalsMs.get(other) ?? 0)
    this.#arrivalsMs.set(other, atMs)
    clock.after(atMs - clock.ms, other.process, arrive)
  }

  #dialId(id: NodeId): void {
    const other = [...this.cluster.nodes.values()].find((each) => each.id === id && !each.process.isKilled)
    if (other) this.#dial(other)
  }

  #dial(other: SimulatedNode): void {
    const { clock } = this.cluster
    const isUp = other.runtime && !other.process.isKilled && other.process.pausedUntilMs <= clock.ms
    const isReachable = this.cluster.findHealingMs(this.name, other.name) <= clock.ms
    if (other === this || other.name === observerName || !isUp || !isReachable || this.links.has(other)) return

    for (const [from, to] of [
      [this, other],
      [other, this],
    ] as const) {
      from.links.add(to)
      from.#send(to, () => to.#step({ type: 'linked', peer: from.id }))
    }
  }

  /** Ends the process. If `isNoticed`, its links close, and its port refuses connections. Otherwise its host is gone. */
  kill(isNoticed: boolean): void {
    this.process.isKilled = true
    if (!isNoticed) return
    for (const reset of this.onKilled) reset()
    this.refuseLinks()
  }

  /** Lets the other nodes find this one's links closed, and its port refusing connections. */
  refuseLinks(): void {
    const { id: peer } = this
    for (const other of [...this.links]) {
      other.links.delete(this)
      this.links.delete(other)
      const inputs = ['unlinked', 'refused', 'refused'] as const
      for (const type of inputs)
        this.cluster.clock.after(20 + this.cluster.slowMs, other.process, () => other.#step({ type, peer }))
      other.#send(this, () => this.#step({ type: 'unlinked', peer: other.id }))
    }
  }
}

export class Cluster {
  /** The latest incarnation at each host. */
  readonly nodes = new Map<string, SimulatedNode>()
  /** The host of the latest fault, which is the most likely one to lack a removal. */
  faultyHost: string = observerName
  /** Since when the cluster has been whole. Infinity during a fault. */
  calmSinceMs = 0
  /** The host that cannot reach the others, and until when. Clients still reach it. */
  #isolated = { name: '', untilMs: 0 }

  constructor(
    readonly subject: Subject,
    readonly clock: Clock,
    readonly prng: Prng,
    readonly maxLifetimeSeconds: number,
    readonly slowMs: number,
  ) {}

  get isReady(): boolean {
    const members = hostNames.length - 1
    return hostNames.every((name) => {
      const runtime = this.nodes.get(name)?.runtime
      return (
        runtime?.ready && !this.nodes.get(name)?.process.isKilled && runtime.status().view.members.length === members
      )
    })
  }

  start(name: string, isFounder = false): void {
    const node = new SimulatedNode(this, name, isFounder)
    this.nodes.set(name, node)
    this.clock.after(0, node.process, () => void node.boot())
  }

  isolate(name: string, ms: number): void {
    this.#isolated = { name, untilMs: this.clock.ms + ms }
  }

  /** Returns when frames can pass between two hosts again. That is in the past, unless a partition separates them. */
  findHealingMs(...names: readonly string[]): number {
    return names.includes(this.#isolated.name) ? this.#isolated.untilMs : 0
  }
}
