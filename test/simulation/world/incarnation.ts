// `Host` is a simulated machine with its clocks. `Incarnation` is one process on it, from its start to its exit.
// "True time" is the simulator's virtual time, from which the clocks of each host deviate.
import type { Engine } from '../../../src/core/engine.js'
import type { Now } from '../../../src/core/log/hybrid-logical-clock.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Dialer } from './dialer.js'
import type { Link } from './link.js'

/** A client that waits for a response. `onNodeExit` is called if the process ends first. */
export interface Pending {
  onNodeExit(): void
}

/** The wall time at which every run begins, in November 2023. */
const epochMs = 1_700_000_000_000

/** The limits of a weak host. */
export interface Weakness {
  /** The additional one-way latency. */
  readonly farMs: number
  /** The bandwidth of its link. */
  readonly bytesPerMs: number
  /** The CPU time for each record that it receives. */
  readonly recordMs: number
}

/** A machine. Its name, address and clocks outlast its incarnations. */
export class Host {
  incarnation: Incarnation | undefined
  /** The error of its wall clock. */
  skewMs: number
  /** The additional delay of its frames and timers. */
  slowMs = 0
  /** The highest `slowMs` so far. */
  slowestMs = 0
  pausedUntilMs = 0
  weakness: Weakness | undefined
  /** While this is not 0, the host and all others refuse each other. */
  refusals = 0
  /** True if the host stays down. */
  abandoned = false
  /** The `--quorum` in its configuration. */
  minimum = 1
  incarnations = 0
  /** Its wall time at the start of its latest incarnation. */
  startedWall = 0
  /** How long its monotonic clock was stopped, in all suspensions together. */
  #totalSuspendedMs = 0
  /** When the current suspension began, in true time. */
  #suspendedSinceMs = Number.POSITIVE_INFINITY
  name: string
  readonly address: string

  constructor(
    readonly index: number,
    skewMs: number,
    /** The speed of its monotonic clock, relative to true time. */
    readonly rate: number,
    /** True if it runs an observer, which copies from members and is in no view. */
    readonly isObserver = false,
  ) {
    this.skewMs = skewMs
    this.name = `n${index}`
    this.address = `n${index}:7500`
  }

  wall(trueMs: number): number {
    return Math.floor(epochMs + trueMs + this.skewMs)
  }

  /** Returns the host's monotonic time, which stops while the host is suspended. */
  monotonic(trueMs: number): number {
    return Math.min(trueMs, this.#suspendedSinceMs) - this.#totalSuspendedMs
  }

  /** The inverse of `monotonic`, while the machine runs. */
  trueMs(monotonicMs: number): number {
    return monotonicMs + this.#totalSuspendedMs
  }

  suspend(nowMs: number): void {
    this.#suspendedSinceMs = Math.min(nowMs, this.#suspendedSinceMs)
  }

  /** Ends a suspension. Returns how long the monotonic clock was stopped. */
  endSuspension(nowMs: number): number {
    const suspendedMs = Math.max(0, nowMs - this.#suspendedSinceMs)
    this.#totalSuspendedMs += suspendedMs
    this.#suspendedSinceMs = Number.POSITIVE_INFINITY
    return suspendedMs
  }
}

/** One process of a node: an engine with its connections. */
export class Incarnation {
  alive = true
  /** True during a graceful stop. The node then accepts no new connections. */
  leaving = false
  /** The events that have arrived while it is paused. */
  readonly inbox: (() => void)[] = []
  readonly links = new Map<NodeId, Link>()
  readonly pending = new Set<Pending>()
  /** The number of effects that it still executes before it crashes. */
  effectsLeft = Number.POSITIVE_INFINITY
  /** When its timer is due, in true time. */
  timerMs = Number.POSITIVE_INFINITY
  engine: Engine
  dialer: Dialer | undefined
  /** When it started, or last resumed from a pause. Deadlines of requests count from then. */
  resumedMs: number
  /** The pauses that have ended, in true time. */
  readonly pauses: { readonly fromMs: number; readonly toMs: number }[] = []
  pausedSinceMs: number | undefined
  /** The start time on the monotonic clock of its host. */
  readonly #startedMonotonicMs: number

  constructor(
    readonly host: Host,
    readonly startedMs: number,
    createEngine: (now: Now) => Engine,
  ) {
    this.resumedMs = startedMs
    this.#startedMonotonicMs = host.monotonic(startedMs)
    this.engine = createEngine(this.now(startedMs))
  }

  /**
   * True if the engine is notified of a link to this peer. A member is notified only of other members, and an observer
   * only of the nodes in its `--observe`.
   */
  isToFollow({ host }: Incarnation): boolean {
    return this.host.isObserver ? this.dialer?.isSeed(host) === true : !host.isObserver
  }

  get id(): NodeId {
    return this.engine.id
  }

  now(trueMs: number): Now {
    const { host } = this
    return { ms: 40 + (host.monotonic(trueMs) - this.#startedMonotonicMs) * host.rate, wall: host.wall(trueMs) }
  }

  trueMs(ms: number): number {
    return this.host.trueMs(this.#startedMonotonicMs + (ms - 40) / this.host.rate)
  }
}
