// Checks the node and its cluster once a second. The monitor announces this node's load to the other nodes, moves
// subscribers away if this node has more than its share, and warns the operator about persistent imbalance and about
// settings that differ between nodes. It also decides whether this node should be taken out of rotation.

import { balancerLimits, MixedBalancer, type Moves, measureSkew } from '../../core/balancer.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { SharedSettings } from '../../core/peer-messages.js'
import type { Status } from '../../core/status.js'
import type { Traffic } from '../admin/metrics.js'
import type { MonitorLimits } from '../config/limits.js'
import { accessOf, compareSettings, noAccessSettings, trackingSettings } from '../config/shared-settings.js'
import type { Health, NodeHandle } from '../http/node-handle.js'
import { AlignedInterval } from '../runtime/clock.js'
import { version } from '../runtime/version.js'
import type { ClientPort } from './client-port.js'

interface MonitoredNode extends NodeHandle {
  readonly http: ClientPort
  readonly balances: boolean
  /** A digest of each setting that must be equal on all nodes, as computed by `digestSettings`. */
  readonly settings: SharedSettings
}

/**
 * Returns the subscriber counts of the nodes with which this node balances its load. A cluster member is compared with
 * the other members, and an observer with the other observers.
 */
const listLoads = ({ members, observers = [], observer }: Status, states = ['alive']) => {
  const nodes = observer ? observers : members.filter(({ state }) => states.includes(state))
  return nodes.flatMap(
    ({ id, name, ready, subscribers = 0, polls = 0, capacity = 0, processes = 0, weight, settings }) => {
      // Set `declines` if this node has free capacity but asks for no new clients (load-balancing weight 0). That
      // happens when it is overloaded, or when its auth configuration differs from that of most nodes.
      const load = { subscribers, polls, capacity, weight: processes, declines: weight === 0 && capacity > 0 }
      return ready && processes > 0 ? { id, name, ...load, access: accessOf(settings) } : []
    },
  )
}

/**
 * Returns the auth configuration that most of these nodes have. In a tie, that of the oldest node (the lowest id) wins.
 */
const findPrevailing = (nodes: readonly { readonly id: NodeId; readonly access: string }[]): string | undefined => {
  const voters = nodes.filter(({ access }) => access !== noAccessSettings)
  const votesFor = (access: string): number => voters.filter((voter) => voter.access === access).length
  voters.sort((a, b) => votesFor(b.access) - votesFor(a.access) || (a.id < b.id ? -1 : 1))
  return voters[0]?.access
}

/** For each limit, the option that raises it. The limit `subscribers` has no option, and is fixed for each process. */
const remedyOf: Record<string, string> = {
  streaming_connections: '--max-streaming-connections',
  connections: '--max-connections',
  memory: '--max-memory',
  subscribers: '--workers',
}

const describeFull = (limits: readonly string[]): string => {
  const remedies = limits.map((limit) => remedyOf[limit]).join(' and ')
  return `it has reached its limit of ${limits.join(' and ')}, so it gets no new subscribers: add a node, or raise ${remedies}`
}
const authMismatch =
  'it gets no new clients, and no subscribers are moved, until its auth configuration matches that of the other nodes'

const overloaded =
  'it is overloaded, and sheds requests: give it more CPU or workers, or reduce the load. See docs/operations/sizing.md'

export class Monitor {
  health: Health = {}
  /** A warning for each setting that differs between this node and others. */
  #differences: readonly string[] = []
  /** When the node last reloaded its configuration, by `performance.now()`. */
  reloadedMs = Number.NEGATIVE_INFINITY
  /**
   * True if this node may move subscribers to other nodes. False with `--balance off`, while any node is overloaded,
   * and while auth configurations differ, because a moved client might then land on a node that refuses it.
   */
  mayMove = false
  /** How unevenly subscribers are spread over the nodes, from 0 (evenly) upwards, as computed by `measureSkew`. */
  skew = 0
  /** A warning for the operator if the load has been uneven for longer than `skewMs`. */
  lastingSkew: string | undefined
  /**
   * The number of this node's subscribers that would not fit on the other nodes if this node failed. 0 for a single
   * node.
   */
  shortfall = 0
  #reached: readonly string[] = []
  /** How many requests the node had shed at the last check, and when that number last rose. */
  #shed = { count: 0, ms: Number.NEGATIVE_INFINITY }
  readonly #balancer = new MixedBalancer()
  /** The nodes that an operator has removed recently, each with the time of its removal. */
  readonly #removals = new Map<NodeId, number>()
  readonly #startedMs = performance.now()
  #evenMs = this.#startedMs
  /** When this node was last ready, and the reason for waiting that it has last logged since. */
  #waiting = { sinceMs: this.#startedMs, reason: '' }
  #last = { ms: this.#startedMs, published: 0, delivered: 0 }
  #rates = { published_per_second: 0, delivered_per_second: 0 }
  #timer: AlignedInterval | undefined

  constructor(
    private readonly node: MonitoredNode,
    private readonly limits: MonitorLimits,
    /** Closes the connections of subscribers, so that their clients reconnect elsewhere. */
    private readonly move: (moves: Moves) => void,
  ) {}

  /** The warnings about this node that `carillon status` and `carillon doctor` show. */
  get warnings(): readonly string[] {
    const { isFull, hasAuthMismatch } = this.health
    const own = [
      hasAuthMismatch && authMismatch,
      isFull && describeFull(this.#reached),
      this.#isOverloaded && overloaded,
    ]
    return [...this.#differences, ...own.flatMap((warning) => warning || [])]
  }

  get #isOverloaded(): boolean {
    return performance.now() - this.#shed.ms < this.limits.episodeMs
  }

  start(): void {
    this.#timer = new AlignedInterval(() => this.#check(performance.now()), this.limits.checkMs)
    this.announce()
  }

  stop(): void {
    this.#timer?.stop()
  }

  /** Makes all nodes forget a crashed node. */
  remove(id: NodeId): void {
    this.#removals.set(id, performance.now())
    this.announce()
  }

  /**
   * The check that runs once a second: updates the message rates, announces the load, compares the settings with those
   * of the other nodes, and balances subscribers.
   */
  #check(nowMs: number): void {
    const state = this.node.http.state()
    const { published = 0, delivered = 0 } = state.status.counters
    this.#recordShedding(state.traffic, nowMs)

    const perSecond = (count: number): number => Math.max(0, Math.round((count * 1000) / (nowMs - this.#last.ms)))
    this.#rates = {
      published_per_second: perSecond(published - this.#last.published),
      delivered_per_second: perSecond(delivered - this.#last.delivered),
    }
    this.#last = { ms: nowMs, published, delivered }

    this.announce(nowMs)
    const status = this.node.status()
    this.#compareSettings(status)
    this.#balance(status, nowMs)
    this.#reportWaiting(status, nowMs)
  }

  /** Logs what this node waits for if it has not been ready for a while, and again whenever that changes. */
  #reportWaiting({ log, observer, catch_up: catchUp }: Status, nowMs: number): void {
    // The lag of a node that follows or copies another changes every second. On JetStream, a node has no peers.
    const hasSource = Boolean(catchUp || observer?.source)
    const reason = hasSource || log.kind !== 'mesh' ? undefined : this.node.http.admin.unready?.reason
    if (reason === undefined) {
      this.#waiting = { sinceMs: nowMs, reason: '' }
      return
    }
    if (nowMs - this.#waiting.sinceMs < this.limits.waitingMs || reason === this.#waiting.reason) return
    this.#waiting.reason = reason
    this.node.report({ event: 'waiting_for_peers', detail: { reason } })
  }

  /** Records whether the node has shed requests since the last check, and logs the start of each overload episode. */
  #recordShedding({ limits, queueDelayMs }: Traffic, nowMs: number): void {
    const count = limits.get('queue_delay') ?? 0
    if (count <= this.#shed.count) return
    if (!this.#isOverloaded)
      this.node.report({ event: 'overloaded', detail: { queue_delay_ms: Math.round(queueDelayMs) } })
    this.#shed = { count, ms: nowMs }
  }

  /** Updates this node's health, and announces its load to the other nodes. */
  announce(nowMs = performance.now()): void {
    const { http, settings } = this.node
    const { status, traffic } = http.state()
    for (const [id, ms] of this.#removals) if (nowMs - ms > this.limits.removalMs) this.#removals.delete(id)

    const { subscribers, polls, capacity } = traffic
    this.#reached = traffic.reached
    const workers = status.workers?.filter(({ ready }) => ready).length ?? 1
    const processes = http.isReachable && !http.admin.isStopping ? workers : 0
    this.health = this.#assess(subscribers, processes > 0 && capacity === 0, nowMs)

    const declinesClients = capacity === 0 || this.health.hasAuthMismatch || this.#isOverloaded
    const info = {
      version,
      uptime_seconds: Math.round((nowMs - this.#startedMs) / 1000),
      subscribers,
      polls,
      capacity,
      processes,
      weight: declinesClients ? 0 : processes,
      ...this.#rates,
      catch_up: status.catch_up ?? '',
      settings,
      removed: [...this.#removals.keys()],
    }
    this.node.step({ type: 'info', info })
  }

  /**
   * Returns this node's health: whether its auth configuration differs from that of most nodes, and whether it should
   * be taken out of rotation. Also updates `shortfall`.
   */
  #assess(subscribers: number, isFull: boolean, nowMs: number): Health {
    const status = this.node.status()
    const own = { id: status.id, access: accessOf(this.node.settings) }
    // Include the members that are marked as partitioned (unreachable). Just after a change of cluster membership,
    // healthy members briefly still have that state.
    const others = listLoads(status, ['alive', 'partitioned']).filter(({ id }) => id !== own.id)
    const prevailing = findPrevailing([own, ...others])
    const differs = ({ access }: typeof own): boolean => access !== noAccessSettings && access !== prevailing
    const isGraceOver = nowMs - this.reloadedMs >= this.limits.reloadGraceMs
    // Just after a reload, the other nodes may not have reloaded yet, so a new mismatch counts only after a grace
    // period.
    const isSure = this.health.hasAuthMismatch || isGraceOver
    const hasAuthMismatch = isSure && differs(own)

    // Take this node out of the load balancer's rotation only if the healthy nodes have capacity for the subscribers of
    // all full or misconfigured nodes. A node that is out of rotation gets no requests at all, not even publishes.
    // Without this condition, the one node with a free slot in a nearly full cluster would receive every request.
    const spare = others.reduce(
      (sum, load) => sum + (load.capacity === 0 || differs(load) ? -load.subscribers : load.capacity),
      0,
    )
    const capacity = others.reduce((sum, load) => sum + (differs(load) ? 0 : load.capacity), 0)
    this.shortfall = others.length > 0 ? Math.max(0, subscribers - capacity) : 0
    const isOutOfRotation = (isFull || hasAuthMismatch) && spare > subscribers

    const hasTrackingMismatch = this.#differences.some((warning) => warning.includes(trackingSettings))
    return { isFull, hasAuthMismatch, isOutOfRotation, ...(hasTrackingMismatch && { hasTrackingMismatch }) }
  }

  /** Updates the warnings about settings that differ from those of other running nodes, and logs each new one. */
  #compareSettings({ members, observers = [] }: Status): void {
    const running = members.filter(({ state }) => state === 'alive' || state === 'partitioned')
    const warnings = compareSettings(this.node.settings, [...running, ...observers])
    for (const reason of warnings)
      if (!this.#differences.includes(reason)) this.node.report({ event: 'config_mismatch', detail: { reason } })
    this.#differences = warnings
  }

  /**
   * Moves subscribers away if this node has more than its share and moving is allowed. Then measures how uneven the
   * load is, and sets `lastingSkew` if it has been uneven for too long.
   */
  #balance(status: Status, nowMs: number): void {
    const loads = listLoads(status)
    const own = loads.find(({ id }) => id === status.id)
    const hasOneAccess = new Set(loads.flatMap(({ access }) => access || [])).size <= 1
    this.mayMove = this.node.balances && hasOneAccess && !loads.some(({ declines }) => declines)
    if (own && this.mayMove) this.move(this.#balancer.check(own, loads, nowMs))

    // If any node has long polls, double the imbalance that is tolerated. The balancer evens out push connections
    // and polls separately, and each kind may be off by the full tolerance.
    const hasPolls = loads.some(({ polls }) => polls > 0)
    this.skew = measureSkew(loads, balancerLimits.slack * (hasPolls ? 2 : 1))
    if (this.skew <= this.limits.maxSkew) this.#evenMs = nowMs
    const counts = loads.map(({ name, subscribers }) => `${name} ${subscribers}`).join(', ')
    const isLasting = nowMs - this.#evenMs >= this.limits.skewMs
    this.lastingSkew = isLasting
      ? `Subscribers are spread unevenly (${counts}). See docs/operations/troubleshooting.md.`
      : undefined
  }
}
