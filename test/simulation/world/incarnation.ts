import type { Engine } from '../../../src/core/engine.js'
import type { Now } from '../../../src/core/log/hybrid-logical-clock.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import type { Dialer } from './dialer.js'
import type { Link } from './link.js'

/** A client that waits for a response. `failed` is called if the process ends first. */
export interface Pending {
  failed(): void
}

/** As true time begins: 2023. */
const epochMs = 1_700_000_000_000

/** What a weak host lacks: it is far from the others, its link is slow, and it needs time for each record. */
export interface Weakness {
  /** One way. */
  readonly farMs: number
  readonly bytesPerMs: number
  readonly recordMs: number
}

/** A machine: it keeps its name, address and clocks, while lives come and go. */
export class Host {
  incarnation: Incarnation | undefined
  /** What its wall clock is off by. */
  skewMs: number
  slowMs = 0
  /** The slowest it ever was. */
  slowestMs = 0
  pausedUntilMs = 0
  weakness: Weakness | undefined
  /** While this is not 0, the host and all others refuse each other. */
  refusals = 0
  /** True if the host stays down. */
  abandoned = false
  incarnations = 0
  /** What its wall clock showed when it was last started. */
  startedWall = 0
  /** How long its monotonic clock was stopped, in all suspends together. */
  #stoodMs = 0
  /** When the present suspend began, in true time. */
  #suspendedMs = Number.POSITIVE_INFINITY
  readonly name: string
  readonly address: string

  constructor(
    readonly index: number,
    skewMs: number,
    /** Its monotonic clock runs so much faster than true time. */
    readonly rate: number,
    /** It follows members, and takes no part in views. */
    readonly isObserver = false,
  ) {
    this.skewMs = skewMs
    this.name = `n${index}`
    this.address = `n${index}:7500`
  }

  wall(trueMs: number): number {
    return Math.floor(epochMs + trueMs + this.skewMs)
  }

  /** True time without the suspends. */
  monotonic(trueMs: number): number {
    return Math.min(trueMs, this.#suspendedMs) - this.#stoodMs
  }

  /** The inverse of `monotonic`, while the machine runs. */
  trueMs(monotonicMs: number): number {
    return monotonicMs + this.#stoodMs
  }

  suspend(nowMs: number): void {
    this.#suspendedMs = Math.min(nowMs, this.#suspendedMs)
  }

  /** Returns how long the monotonic clock was stopped. */
  wake(nowMs: number): number {
    const stoodMs = Math.max(0, nowMs - this.#suspendedMs)
    this.#stoodMs += stoodMs
    this.#suspendedMs = Number.POSITIVE_INFINITY
    return stoodMs
  }
}

/** One life of a node: an engine with its connections, from start to crash. */
export class Incarnation {
  alive = true
  /** It takes part in no new connections and ends soon. */
  leaving = false
  /** What came while it was paused. */
  readonly inbox: (() => void)[] = []
  readonly links = new Map<NodeId, Link>()
  readonly pending = new Set<Pending>()
  /** Effects that are still carried out before it crashes. */
  effectsLeft = Number.POSITIVE_INFINITY
  /** When the alarm is set to ring, in true time. */
  alarmMs = Number.POSITIVE_INFINITY
  engine: Engine
  dialer: Dialer | undefined
  /** When it was last known to be in time, for judging how late it is. */
  resumedMs: number
  /** By the monotonic clock of its host. */
  readonly #acceptedAtMs: number

  constructor(
    readonly host: Host,
    readonly acceptedAtMs: number,
    make: (now: Now) => Engine,
  ) {
    this.resumedMs = acceptedAtMs
    this.#acceptedAtMs = host.monotonic(acceptedAtMs)
    this.engine = make(this.now(acceptedAtMs))
  }

  /** Members link among themselves. An observer is only told of nodes that it was given to follow. */
  isToFollow({ host }: Incarnation): boolean {
    return this.host.isObserver ? this.dialer?.isSeed(host) === true : !host.isObserver
  }

  get id(): NodeId {
    return this.engine.id
  }

  now(trueMs: number): Now {
    const { host } = this
    return { ms: 40 + (host.monotonic(trueMs) - this.#acceptedAtMs) * host.rate, wall: host.wall(trueMs) }
  }

  trueMs(ms: number): number {
    return this.host.trueMs(this.#acceptedAtMs + (ms - 40) / this.host.rate)
  }
}
