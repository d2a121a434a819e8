// Heartbeats: how members spread their states (`Gossip`), and how they agree on the cluster's clock (`Clocks`).

import { missing } from '../../shared/missing.js'
import type { MemberContext } from '../cluster/cluster-log.js'
import { ticksPerMs } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import { nextBeatMs } from '../options.js'
import type { Heartbeat, MemberState } from '../peer-messages.js'
import type { Standing } from './history.js'

/** After a change, the next heartbeat is sent early, but at least this long after the previous one. */
const minEarlyIntervalMs = 20
/**
 * Every Nth heartbeat carries the states of all known nodes, where N is this number. The other heartbeats carry only
 * the sender's state.
 */
const fullStateEvery = 4

interface GossipContext extends MemberContext {
  readonly clocks: Clocks
  readonly standing: Standing
  readonly hasRecentQuorum: boolean
  readonly isLeaving: boolean
  resolveDuplicateName(other: MemberState): void
}

/**
 * Sends heartbeats to all linked peers, at a fixed interval and whenever something has changed.
 *
 * To save bandwidth, a heartbeat includes the states of other nodes only after a change, and otherwise once a second.
 * But while any two live nodes have no link to each other, every heartbeat includes all states, because those two nodes
 * may have no other way to learn that the other is alive.
 */
export class Gossip {
  #counter = 0
  #sentMs = Number.NEGATIVE_INFINITY
  #sentReceivesFrom = ''
  #sentProgress = ''
  #hasChanges = true
  /** The number of heartbeats that were sent on schedule, and not early because of a change. */
  #count = 0

  constructor(private readonly mesh: GossipContext) {}

  get nextMs(): number {
    return this.#hasChanges
      ? this.#sentMs + minEarlyIntervalMs
      : nextBeatMs(this.#sentMs, this.mesh.options.heartbeatMs)
  }

  /** Requests an early heartbeat, because something has changed that the peers should know. */
  scheduleHeartbeat(): void {
    this.#hasChanges = true
  }

  /**
   * Requests an early heartbeat if this node has changed its history, lost its quorum, started lagging or caught up,
   * because other nodes choose their source and the next view by that.
   */
  checkProgress(): void {
    const { viewChange, catchUp, history } = this.mesh
    const progress = [history.id, viewChange.hasQuorum, viewChange.source?.id, ...catchUp.currentWith].join()
    if (progress !== this.#sentProgress) this.scheduleHeartbeat()
    this.#sentProgress = progress
  }

  /**
   * Learns the node states in a peer's heartbeat: dials new nodes, forgets restarted ones, and checks the sender's
   * clock and name. Requests an early heartbeat if this node now has news of its own.
   */
  receive(from: NodeId, heartbeat: Heartbeat): void {
    const { detector, options, results, clocks, now, self } = this.mesh
    const { fresh, replaced } = detector.learn(heartbeat, now.ms)
    for (const { state, id } of fresh) results.emit({ type: 'dial', peer: id, address: state.address })
    for (const { state, id } of replaced) results.emit({ type: 'forget', peer: id, address: state.address })

    // Use only the state that the sender reports about itself. The states that it passes on for other nodes may
    // describe processes that have already exited.
    const senderState = heartbeat.states.find(({ id }) => id === from)
    if (senderState) {
      clocks.onHeartbeat(senderState)
      const isDuplicate = senderState.name === options.name && senderState.id !== self && !senderState.leaving
      if (isDuplicate) this.mesh.resolveDuplicateName(senderState)
    }

    const hasNews = fresh.length > 0 || detector.listReceivedFrom(now.ms).join() !== this.#sentReceivesFrom
    if (hasNews) this.scheduleHeartbeat()
  }

  /** Sends a heartbeat if one is due, and returns whether it did. */
  tick(): boolean {
    const { detector, now, results } = this.mesh
    if (now.ms < this.nextMs) return false
    const receivesFrom = detector.listReceivedFrom(now.ms)
    this.#sentReceivesFrom = receivesFrom.join()
    this.#sentMs = now.ms

    if (!this.#hasChanges) this.#count++
    const isWhole = this.#hasChanges || this.#count % fullStateEvery === 0 || detector.hasBrokenLinks(now.ms)
    this.#hasChanges = false

    this.#counter++
    const own = memberState(this.mesh, receivesFrom, this.#counter)
    const message: Heartbeat = { type: 'heartbeat', states: isWhole ? [own, ...detector.gossip(now.ms)] : [own] }
    if (detector.links.length > 0) results.emit({ type: 'send', to: detector.links, message })
    return true
  }
}

/** Returns the state with which this node describes itself in a heartbeat. */
const memberState = (mesh: GossipContext, receivesFrom: readonly NodeId[], counter: number): MemberState => {
  const { self, options, clock, viewChange, catchUp, standing, now } = mesh
  const { name, address, url } = options
  const { members } = viewChange.view
  const isLagging = viewChange.source !== undefined
  const ready = mesh.isCaughtUp && !mesh.draining && !isLagging
  const own = { id: self, name, address, url, counter, ready, leaving: mesh.isLeaving, info: mesh.info }
  // A joining node reports a clock that is at least as late as its newest record. It may hold records from an earlier
  // cluster whose clock was ahead, and peers would otherwise reject those records as coming from the future.
  const heldMs = mesh.isCaughtUp ? 0 : clock.time / ticksPerMs
  const clocks = { wallMs: now.wall, clusterMs: Math.max(clock.clockMs(now.ms), heldMs) }
  const { isRestoring } = mesh.durable
  return {
    ...own,
    ...standing,
    hasQuorum: mesh.hasRecentQuorum,
    members,
    receivesFrom,
    isLagging,
    currentWith: catchUp.currentWith,
    isRestoring,
    lacksRooms: mesh.lacksRooms,
    minimum: mesh.minimum,
    blamed: mesh.stalls.blamed,
    observers: mesh.followers.known,
    clocks,
  }
}

/**
 * Returns the median. For an even count it returns the greater of the two middle values, because the cluster's clock
 * should never go backwards.
 */
const medianOf = (values: readonly number[]): number =>
  values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)] ?? missing()

const remedy = 'the clock of this machine differs from those of most other nodes: synchronize all clocks with NTP'

/**
 * Keeps this node's cluster clock synchronized with the ready members, and warns if this machine's wall clock differs
 * from theirs.
 */
export class Clocks {
  /**
   * How many seconds this node's wall clock is ahead of the clocks of most other nodes. Undefined while the difference
   * is within the tolerance.
   */
  aheadSeconds: number | undefined
  #differsSince: number | undefined
  #isReported = false

  constructor(private readonly mesh: MemberContext) {}

  /**
   * Processes the clock readings in a peer's heartbeat: notes how far the peer's wall clock is off, and follows its
   * cluster clock if the peer is ready.
   */
  onHeartbeat({ clocks, ready, id }: MemberState): void {
    const { clock, detector, now, isCaughtUp } = this.mesh
    const peer = detector.get(id)
    if (!peer) return
    peer.wallOffsetMs = clocks.wallMs - now.ms
    if (!ready) return
    if (isCaughtUp) clock.advanceClock(clocks.clusterMs, now.ms)
    else clock.setClock(clocks.clusterMs, now.ms)
  }

  /** Starts the cluster's clock at the median of all wall clocks. The first view moves it past every known record. */
  start(): void {
    const { clock, now } = this.mesh
    clock.setClock(now.wall + medianOf([0, ...this.#differences]), now.ms)
  }

  /**
   * This machine's wall-clock time, corrected if that clock is behind. If a majority of the live nodes has a later
   * time, the result is the latest time that a majority has reached.
   */
  get checkedWallMs(): number {
    // Negating twice makes `medianOf` choose the lower of two middle values.
    const negated = this.#differences.map((aheadMs) => -aheadMs)
    const behindMs = -medianOf([0, ...negated])
    return this.mesh.now.wall + Math.max(0, behindMs)
  }

  /** Logs a warning, once, if this node's wall clock differs from those of most other nodes. */
  check(): void {
    const { options, now, results } = this.mesh
    const differences = this.#differences
    const beyondTolerance = differences.filter((aheadMs) => Math.abs(aheadMs) > options.clockToleranceMs)
    if (beyondTolerance.length * 2 <= differences.length) {
      this.#differsSince = undefined
      this.#isReported = false
      this.aheadSeconds = undefined
      return
    }
    this.#differsSince ??= now.ms
    // Report the clock difference only once it has lasted for `suspectTimeoutMs`. A single heartbeat that was delayed
    // in a socket buffer would also look like a wrong clock.
    if (now.ms - this.#differsSince < options.suspectTimeoutMs) return
    this.aheadSeconds = Math.round(-medianOf(beyondTolerance) / 1000)
    if (this.#isReported) return
    this.#isReported = true
    results.report('clock_skew', { ahead_seconds: this.aheadSeconds, remedy })
  }

  /** For each live peer, the milliseconds by which its wall clock is ahead of this node's. */
  get #differences(): readonly number[] {
    const { detector, now } = this.mesh
    const offsets = detector.listAlive(now.ms).flatMap(({ wallOffsetMs }) => wallOffsetMs ?? [])
    return offsets.map((offsetMs) => offsetMs + now.ms - now.wall)
  }
}
