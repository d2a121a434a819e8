// Tracks the view of each incarnation, and checks the views that nodes install. It also records when the cluster was
// partitioned or lost its state, because the other checkers allow late and lost messages only then.

import { ticksPerMs } from '../../../src/core/log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../../../src/core/log/lamport-ordered-log.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import { coreDefaults } from '../../../src/core/options.js'
import { type PeerMessage, viewText } from '../../../src/core/peer-messages.js'
import type { Effect } from '../../../src/core/step.js'
import { missing } from '../../../src/shared/missing.js'
import type { Incarnation } from '../world/incarnation.js'
import { maxDrift, type World } from '../world/world.js'
import { ConnectivityChecker } from './connectivity.js'
import { Violation } from './violation.js'

/** How far rounding and bursts of records may take the Lamport time ahead of the clocks. */
const lamportLeadMs = 50

interface View {
  readonly text: string
  readonly members: readonly NodeId[]
}

/**
 * The cluster counts as partitioned while a view excludes a running node, or while two ready nodes serve in different
 * views. Only a message that was sent before the end of a partition may be delivered late.
 */
export class Views {
  /** True if the cluster has been partitioned at any time in this run. */
  wasPartitioned = false
  /** When the last partition ended. Infinity while the cluster is partitioned. */
  #partitionEndMs = Number.NEGATIVE_INFINITY
  /** When the cluster last lost all its state, because the only remaining node that had been ready stopped. */
  totalLossMs = Number.NEGATIVE_INFINITY
  /** The members that had stopped by `totalLossMs`. */
  readonly formerMembers = new Set<NodeId>()
  readonly #dead: NodeId[] = []
  /** For each former member, the nodes that had shared a view with it, and survived without having been ready. */
  readonly #survivors = new Map<NodeId, Set<NodeId>>()
  installs = 0
  /** The Lamport time before which every cursor receives a gap, because a majority or the whole cluster has crashed. */
  lossTime = 0
  /** The greatest difference so far between a member's wall clock and the simulator's time. */
  #wallOffsetMs = 0
  /**
   * True if a majority has lost its state since all members were last in one view. With a quorum, nothing else
   * justifies a second order of messages.
   */
  #hasLostMajority = false
  readonly #world: World
  readonly #views = new Map<Incarnation, View>()
  /** The proposed members of each view. Nothing is sent for a view of one. */
  readonly #proposed = new Map<string, readonly NodeId[]>()
  readonly #ready = new Set<Incarnation>()
  /** The running nodes that have been ready, and so have the cluster's messages. */
  readonly #holders = new Set<Incarnation>()
  /** The nodes that have installed a view with another node that had been ready, and so hold a complete copy. */
  readonly #admitted = new Set<Incarnation>()
  /** For each node that has been ready, the nodes that continued without it, and have shared no view with it since. */
  readonly #apart = new Map<Incarnation, Set<Incarnation>>()
  /** Every view that a node has installed, oldest first. */
  readonly #history: {
    readonly atMs: number
    readonly incarnation: Incarnation
    readonly members: readonly NodeId[]
  }[] = []
  readonly connectivity: ConnectivityChecker

  constructor(world: World) {
    this.#world = world
    this.connectivity = new ConnectivityChecker(world, (incarnation) => this.of(incarnation))
  }

  onStart(incarnation: Incarnation): void {
    if (incarnation.host.isObserver) return
    this.#views.set(incarnation, { text: incarnation.id, members: [incarnation.id] })
    // A founder is ready before its first step.
    this.onStep(incarnation, [])
  }

  /**
   * If the last node that has been ready stops, all messages and dedup keys are lost. The order continues by the wall
   * clock (rule R1 of src/core/mesh/README.md). If clocks differ, or a new node or an observer has copied a part of the
   * log, clients cannot distinguish this from a partition.
   */
  onExit(incarnation: Incarnation): void {
    if (incarnation.host.isObserver) return
    this.#dead.push(incarnation.id)
    const hadVote = this.#hasVote(incarnation)
    this.#views.delete(incarnation)
    this.#ready.delete(incarnation)
    const wasHolder = this.#holders.delete(incarnation)
    if (hadVote) this.#checkMajority(incarnation)
    if (!wasHolder || this.#holders.size > 0) return
    this.totalLossMs = this.#world.nowMs
    for (const id of this.#dead) this.formerMembers.add(id)
    this.#recordSurvivors()
    const { skewMs, faults, observers } = this.#world.settings
    const isKnown = this.#world.members.some((other) => other !== incarnation)
    const clocksDiffer = skewMs > 0 || faults.some(({ kind }) => kind === 'jump' || kind === 'ntp')
    if (!this.#isPartitioned && (isKnown || observers > 0 || clocksDiffer))
      this.#beginPartition(`${incarnation.host.name}, the last ready node, has stopped`)
  }

  #recordSurvivors(): void {
    for (const { incarnation, members } of this.#history) {
      if (!this.#views.has(incarnation)) continue
      for (const id of members) {
        if (!this.formerMembers.has(id)) continue
        const survivors = this.#survivors.get(id) ?? new Set()
        survivors.add(incarnation.id)
        this.#survivors.set(id, survivors)
      }
    }
  }

  /**
   * True if a member that knew `origin` has outlived all ready nodes, and was in none of these views. To that member,
   * `origin` crashed on the other side of a partition. Without a quorum, no gap is guaranteed for that.
   */
  hasSurvivorOutside(origin: NodeId, views: readonly (readonly NodeId[])[]): boolean {
    const survivors = [...(this.#survivors.get(origin) ?? [])]
    return survivors.some((id) => views.every((members) => !members.includes(id)))
  }

  /** A node votes from its first view with other nodes on, which may come before it is ready. */
  #hasVote(incarnation: Incarnation): boolean {
    return this.#holders.has(incarnation) || this.of(incarnation).members.length > 1
  }

  /**
   * Called when a node has crashed or has announced that it is leaving. Records whether a majority has lost its state.
   */
  #checkMajority({ host }: Incarnation): void {
    const voters = [...this.#views.keys()].filter(
      (incarnation) => this.#hasVote(incarnation) && !incarnation.leaving,
    ).length
    if (this.#quorum === 1 || this.#world.settings.hosts - voters < this.#quorum) return
    this.#hasLostMajority = true
    this.#beginPartition(`with ${host.name}, a majority has lost its state`)
  }

  /** True if the cluster was partitioned at this time, or at any time after it. */
  wasPartitionedSince(ms: number): boolean {
    return this.#partitionEndMs > ms
  }

  /**
   * True if no running node can have a record that `acknowledger` acknowledged at `confirmedMs`. The record reaches the
   * members of that node's view, and then every node that installs a view together with one of them.
   */
  haveAllReplicasCrashed(acknowledger: Incarnation, confirmedMs: number): boolean {
    const view = this.#history.findLast(({ atMs, incarnation }) => incarnation === acknowledger && atMs <= confirmedMs)
    const replicas = new Set(view?.members ?? [acknowledger.id])
    for (const { atMs, incarnation, members } of this.#history)
      if (atMs > confirmedMs && members.some((id) => replicas.has(id))) replicas.add(incarnation.id)
    return !this.#world.members.some(({ id }) => replicas.has(id))
  }

  /**
   * Returns when each member that has shared a view with `dead` continued without it. The map is empty if `node` is one
   * of those members, since it then did not join afterwards.
   */
  removalsBefore(node: NodeId, dead: NodeId): ReadonlyMap<NodeId, number> {
    const together = new Set<NodeId>()
    const removals = new Map<NodeId, number>()
    for (const { atMs, incarnation, members } of this.#history)
      if (members.includes(dead)) together.add(incarnation.id)
      else if (together.delete(incarnation.id)) removals.set(incarnation.id, atMs)
    return together.has(node) || removals.has(node) ? new Map() : removals
  }

  get #quorum(): number {
    return this.#world.settings.core.quorum ?? 1
  }

  get #isPartitioned(): boolean {
    return this.#partitionEndMs === Number.POSITIVE_INFINITY
  }

  of(incarnation: Incarnation): View {
    return this.#views.get(incarnation) ?? { text: incarnation.id, members: [incarnation.id] }
  }

  onStep(incarnation: Incarnation, effects: readonly Effect[]): void {
    if (incarnation.host.isObserver) return
    const { nowMs } = this.#world
    this.#wallOffsetMs = Math.max(this.#wallOffsetMs, incarnation.host.wall(nowMs) - nowMs)
    for (const effect of effects) if (effect.type === 'send') this.#onFrame(effect.message)
    if (incarnation.leaving && !this.#isPartitioned) this.#checkMajority(incarnation)
    const ready = incarnation.engine.ready
    const installed = effects.some((effect) => effect.type === 'report' && effect.report.event === 'view_installed')
    if (!installed && ready === this.#ready.has(incarnation)) return
    if (effects.some((effect) => effect.type === 'report' && effect.report.event === 'memory_lost'))
      this.#onLossReported(incarnation)
    if (installed) this.#onViewInstalled(incarnation)
    if (ready) this.#onReady(incarnation)
    else this.#ready.delete(incarnation)
    if (!this.#isPartitioned) this.#detectPartition()
    else if (this.#isConverged) this.#endPartition()
    if (this.#isConverged && this.#world.members.length === this.#world.settings.hosts) this.#hasLostMajority = false
  }

  /** True if all running members are ready and in the same view. */
  get #isConverged(): boolean {
    return this.connectivity.isOneView && this.#world.members.every((each) => this.#ready.has(each))
  }

  #endPartition(): void {
    this.#partitionEndMs = this.#world.nowMs
    this.#world.trace.log(this.#world.nowMs, () => 'the partition has healed')
  }

  #onFrame(message: PeerMessage): void {
    if (message.type === 'relay') this.#onFrame(message.message)
    else if (message.type === 'propose') this.#proposed.set(viewText(message.id), message.members)
    else if (message.type === 'sync' && message.roster.hasLoss) {
      if (!this.wasPartitioned)
        throw new Violation('quorum', 'a view reports a loss, although a majority still has its state')
      this.#allowGapsBefore(message.horizon)
    }
  }

  /**
   * Called when a node reports a loss. A view of one node sends no `sync` that would reveal that loss. The node's own
   * report justifies no gap, so the simulator must have seen one of three causes. Either the node was never admitted to a
   * view, and no ready node that knows its logs is running, so that no node can know what its copy lacks. Or a node
   * that continued without it has more records. Or it was paused, and cannot know whether that has happened.
   */
  #onLossReported(incarnation: Incarnation): void {
    const logOf = ({ engine }: Incarnation): LamportOrderedLog => engine.channels[0]?.orderedLog ?? missing()
    const knowsLogs = (other: Incarnation): boolean =>
      logOf(incarnation).ids.some((id) => logOf(other).received(id) > 0)
    const holdsMore = (other: Incarnation): boolean =>
      logOf(other).origins.some(({ id, received }) => received > logOf(incarnation).received(id))
    const isOrphan =
      !this.#admitted.has(incarnation) && ![...this.#holders].some((other) => other !== incarnation && knowsLogs(other))
    const isBehind = [...(this.#apart.get(incarnation) ?? [])].some(holdsMore)
    if (isOrphan || isBehind || this.#hasOutlivedInPause(incarnation)) this.#allowGapsBefore(logOf(incarnation).horizon)
  }

  /**
   * True if the node was paused for long enough to be excluded, and has since shared no view with the other members of
   * its view. A node measures a pause from its last step, which is up to one heartbeat earlier.
   */
  #hasOutlivedInPause(incarnation: Incarnation): boolean {
    const { suspectTimeoutMs, heartbeatMs } = { ...coreDefaults, ...this.#world.settings.core }
    const own = this.#history.filter((each) => each.incarnation === incarnation)
    return incarnation.pauses.some(({ fromMs, toMs }) => {
      const others = own.findLast(({ atMs }) => atMs <= fromMs)?.members.filter((id) => id !== incarnation.id) ?? []
      const hasMetThem = own.some(({ atMs, members }) => atMs >= toMs && members.some((id) => others.includes(id)))
      const isLong = (toMs - fromMs) * (1 + maxDrift) >= suspectTimeoutMs - 2 * heartbeatMs
      return this.#quorum === 1 && isLong && others.length > 0 && !hasMetThem
    })
  }

  /**
   * Permits a gap for the cursors before this Lamport time. A loss concerns only the past, so the simulator's own
   * record of the clocks sets the limit. A node may claim less than that, but not more.
   */
  #allowGapsBefore(time: number): void {
    const { nowMs } = this.#world
    const excessMs = time / ticksPerMs - (this.#wallOffsetMs + nowMs * (1 + maxDrift))
    if (excessMs > lamportLeadMs)
      throw new Violation('horizon ahead', `a loss reaches ${excessMs} ms beyond every clock`)
    this.lossTime = Math.max(this.lossTime, time)
  }

  /** Records which of the nodes that have been ready are in this node's new view, and which are not. */
  #recordSeparation(incarnation: Incarnation): void {
    const { members } = this.of(incarnation)
    const apart = this.#apart.get(incarnation) ?? new Set()
    this.#apart.set(incarnation, apart)
    for (const other of apart) if (members.includes(other.id)) apart.delete(other)
    for (const other of this.#holders) {
      if (other === incarnation) continue
      if (members.includes(other.id)) this.#admitted.add(incarnation)
      else this.#apart.get(other)?.add(incarnation)
      if (!this.of(other).members.includes(incarnation.id) && !members.includes(other.id)) apart.add(other)
    }
  }

  #onViewInstalled(incarnation: Incarnation): void {
    this.installs++
    const { view } = incarnation.engine.status(incarnation.now(this.#world.nowMs))
    const ids = this.#proposed.get(view.id) ?? [incarnation.id]
    if (ids.length !== view.members.length)
      throw new Violation('wrong view', `${view.id} was proposed with ${ids}, but has ${view.members}`)
    if (ids.length < this.#quorum) throw new Violation('quorum', `${incarnation.host.name} installs a view of ${ids}`)
    this.connectivity.checkNewView(incarnation, ids)
    this.#views.set(incarnation, { text: view.id, members: ids })
    this.#history.push({ atMs: this.#world.nowMs, incarnation, members: ids })
    this.#recordSeparation(incarnation)
    for (const other of this.#world.members) {
      if (ids.includes(other.id) || other.leaving || this.#isPartitioned) continue
      const joined = this.#ready.has(other) || this.of(other).members.length > 1
      if (joined)
        this.#beginPartition(`${incarnation.host.name} installs ${view.id} without ${other.host.name}, which is alive`)
    }
  }

  #onReady(incarnation: Incarnation): void {
    if (this.#ready.has(incarnation)) return
    const [refuser] = incarnation.dialer?.refusedBy ?? []
    if (refuser && this.of(incarnation).members.length === 1)
      throw new Violation(
        'second cluster',
        `${incarnation.host.name} founds a cluster although ${refuser.name} has refused its connection`,
      )
    this.#ready.add(incarnation)
    this.#holders.add(incarnation)
    this.#recordSeparation(incarnation)
    if (this.#isPartitioned || this.#holders.size === 1) return
    const { members } = this.of(incarnation)
    // A restarted founder does not look for an existing cluster.
    if (members.length === 1)
      this.#beginPartition(`${incarnation.host.name} is ready alone, although other members are running`)
    else if (
      [...this.#holders].every((other) => other === incarnation || (!other.engine.ready && !members.includes(other.id)))
    )
      this.#beginPartition(`${incarnation.host.name} founds a cluster while the last nodes of the old one stop`)
  }

  #detectPartition(): void {
    const serving = [...this.#ready].filter((incarnation) => {
      const { state } = incarnation.engine.status(incarnation.now(this.#world.nowMs))
      return state === 'ready' && !incarnation.leaving
    })
    const [first, ...others] = serving
    const apart = others.find((incarnation) => first && this.of(incarnation).text !== this.of(first).text)
    if (first && apart) this.#beginPartition(`${first.host.name} and ${apart.host.name} serve in different views`)
  }

  #beginPartition(why: string): void {
    if (this.#quorum > 1 && !this.#hasLostMajority) return
    this.wasPartitioned = true
    this.#partitionEndMs = Number.POSITIVE_INFINITY
    this.#world.trace.log(this.#world.nowMs, () => `partition: ${why}`)
  }
}
