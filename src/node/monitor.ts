// Checks the node and its cluster once a second. The monitor announces this node's load to the other nodes, moves
// subscribers away if this node has more than its share, and warns the operator about lasting uneven load and about
// settings that differ between nodes.
import type { MonitorLimits } from '../config/limits.js'
import { compareSettings } from '../config/shared-settings.js'
import { Balancer, type Load, measureSkew } from '../core/balancer.js'
import type { NodeId } from '../core/log/node-id.js'
import type { Status } from '../core/status.js'
import type { NodeHandle } from '../http/bus.js'
import { version } from '../runtime/version.js'
import type { ClientPort } from './client-port.js'

interface MonitoredNode extends NodeHandle {
  readonly http: ClientPort
  readonly balances: boolean
  /** A digest of each setting that must be equal on all nodes, as computed by `digestSettings`. */
  readonly settings: ReadonlyMap<string, number>
}

/**
 * Returns the subscriber counts of the nodes with which this node balances its load. A cluster member is compared with
 * the other members, and an observer with the other observers.
 */
const loadsIn = ({ members, observers = [], observer }: Status): readonly (Load & { readonly name: string })[] => {
  const nodes = observer ? observers : members.filter(({ state }) => state === 'alive')
  return nodes.flatMap(({ id, name, ready, subscribers = 0, weight = 0 }) =>
    ready && weight > 0 ? { id, name, subscribers, weight } : [],
  )
}

export class Monitor {
  /**
   * Closes `count` subscriber connections, so that their clients reconnect elsewhere. In a node with worker processes,
   * this is replaced by a function that has the workers do it.
   */
  move = (count: number): void => this.node.http.server.move(count)
  /** A warning for each setting that differs between this node and others. */
  warnings: readonly string[] = []
  /** How unevenly subscribers are spread over the nodes, from 0 (evenly) upwards, as computed by `measureSkew`. */
  skew = 0
  /** A warning for the operator if the load has been uneven for longer than `skewMs`. */
  lastingSkew: string | undefined
  readonly #balancer = new Balancer()
  /** The nodes that an operator has removed recently, each with the time of its removal. */
  readonly #removals = new Map<NodeId, number>()
  readonly #startedMs = performance.now()
  #evenMs = this.#startedMs
  #last = { ms: this.#startedMs, published: 0, delivered: 0 }
  #rates = { publishedPerSecond: 0, deliveredPerSecond: 0 }
  #timer: NodeJS.Timeout | undefined

  constructor(
    private readonly node: MonitoredNode,
    private readonly limits: MonitorLimits,
  ) {}

  start(): void {
    this.#timer = setInterval(() => this.#check(performance.now()), this.limits.checkMs).unref()
    this.#announce(performance.now())
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  /** Makes all nodes forget a crashed node. */
  remove(id: NodeId): void {
    this.#removals.set(id, performance.now())
    this.#announce(performance.now())
  }

  #check(nowMs: number): void {
    const { published = 0, delivered = 0 } = this.node.http.state().status.counters
    const perSecond = (count: number): number => Math.max(0, Math.round((count * 1000) / (nowMs - this.#last.ms)))
    this.#rates = {
      publishedPerSecond: perSecond(published - this.#last.published),
      deliveredPerSecond: perSecond(delivered - this.#last.delivered),
    }
    this.#last = { ms: nowMs, published, delivered }
    this.#announce(nowMs)
    const status = this.node.status()
    this.#compareSettings(status)
    this.#balance(status, nowMs)
  }

  #announce(nowMs: number): void {
    const { http, settings } = this.node
    const { status, traffic } = http.state()
    for (const [id, ms] of this.#removals) if (nowMs - ms > this.limits.removalMs) this.#removals.delete(id)
    const processes = status.workers?.filter(({ ready }) => ready).length ?? 1
    const info = {
      version,
      uptimeSeconds: Math.round((nowMs - this.#startedMs) / 1000),
      subscribers: traffic.subscribers,
      weight: http.isReachable && !http.admin.isStopping ? processes : 0,
      ...this.#rates,
      catchUp: status.catchUp ?? '',
      settings: [...settings.values()],
      removed: [...this.#removals.keys()],
    }
    this.node.step({ type: 'info', info })
  }

  #compareSettings({ members, observers = [] }: Status): void {
    const running = members.filter(({ state }) => state === 'alive' || state === 'apart')
    const warnings = compareSettings(this.node.settings, [...running, ...observers])
    for (const reason of warnings)
      if (!this.warnings.includes(reason)) this.node.report({ event: 'settings_differ', detail: { reason } })
    this.warnings = warnings
  }

  #balance(status: Status, nowMs: number): void {
    const loads = loadsIn(status)
    const own = loads.find(({ id }) => id === status.id)
    if (own && this.node.balances) this.move(this.#balancer.check(own, loads, nowMs))
    this.skew = measureSkew(loads)
    if (this.skew <= this.limits.skewMax) this.#evenMs = nowMs
    const counts = loads.map(({ name, subscribers }) => `${name} ${subscribers}`).join(', ')
    const isLasting = nowMs - this.#evenMs >= this.limits.skewMs
    this.lastingSkew = isLasting
      ? `Subscribers are spread unevenly (${counts}). See docs/load-balancing.md.`
      : undefined
  }
}
