// Tracks the view of each incarnation, and checks the views that nodes install. It also records when a majority has lost
// its memory, because the other checkers allow lost messages only then.

import { ticksPerMs } from '../../../src/core/log/hybrid-logical-clock.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import { type PeerMessage, type Sync, viewText } from '../../../src/core/peer-messages.js'
import type { Effect, Input } from '../../../src/core/step.js'
import type { Host, Incarnation } from '../world/incarnation.js'
import { maxDrift, type World } from '../world/world.js'
import { ConnectivityChecker } from './connectivity.js'
import { Violation } from './violation.js'

/** How far rounding and bursts of records may take the Lamport time ahead of the clocks. */
const lamportLeadMs = 50

interface View {
  readonly text: string
  readonly members: readonly NodeId[]
}

interface Change {
  /** The minimum of a node that starts. */
  readonly ownMinimum?: number
  /** True if the operator has run `carillon remove`. */
  readonly isRemoval?: boolean
}

/**
 * The cluster is *recovering* from the moment when too many members have lost their memory, until all members serve in
 * one view again. Only then may it have a second history, or lose an acknowledged message.
 */
export class Views {
  /** When the last recovery ended. Infinity while the cluster is recovering. */
  #recoveredMs = Number.NEGATIVE_INFINITY
  /** When the cluster last lost all its state, because the only remaining node that had been in a view stopped. */
  totalLossMs = Number.NEGATIVE_INFINITY
  /** The members that had stopped when the last recovery began. */
  readonly formerMembers = new Set<NodeId>()
  readonly #dead: NodeId[] = []
  installs = 0
  /** The Lamport time before which every cursor receives a gap, because a majority has lost its memory. */
  lossTime = 0
  /** The greatest difference so far between a member's wall clock and the simulator's time. */
  #wallOffsetMs = 0
  readonly #world: World
  readonly #views = new Map<Incarnation, View>()
  /** The proposed members of each view. */
  readonly #proposed = new Map<string, readonly NodeId[]>()
  readonly #ready = new Set<Incarnation>()
  /** The running nodes that have been in a view, and so have the cluster's messages. */
  readonly #holders = new Set<Incarnation>()
  /** The names in the roster of the latest proposed view. They include dead nodes that nobody has removed. */
  #roster: readonly string[] = []
  readonly #discarders = new Set<NodeId>()
  /** The hosts that have been members, and have not been retired since. */
  readonly #memberHosts = new Set<Host>()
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
    this.#checkMajority(incarnation, { ownMinimum: incarnation.host.minimum })
    // A founder is ready before its first step.
    this.onStep(incarnation, [])
  }

  onExit(incarnation: Incarnation): void {
    if (incarnation.host.isObserver) return
    this.#dead.push(incarnation.id)
    this.#views.delete(incarnation)
    this.#ready.delete(incarnation)
    const wasHolder = this.#holders.delete(incarnation)
    if (wasHolder && this.#holders.size === 0) this.totalLossMs = this.#world.nowMs
    this.#checkMajority(incarnation)
  }

  onInput(incarnation: Incarnation, input: Input): void {
    if (input.type === 'info' && input.info.removed.length > 0) this.#checkMajority(incarnation, { isRemoval: true })
  }

  /** Called when a node starts, stops or is removed. Begins a recovery if too many hosts have no memory of the cluster. */
  #checkMajority({ host }: Incarnation, { ownMinimum, isRemoval }: Change = {}): void {
    const hasMemory = ({ incarnation }: Host): boolean =>
      incarnation !== undefined && this.#holders.has(incarnation) && !incarnation.leaving
    const hosts = this.#world.hosts.filter(
      (each) => this.#memberHosts.has(each) || (!each.isObserver && !each.abandoned),
    )
    const empty = hosts.filter((each) => !hasMemory(each))
    const minimum = ownMinimum ?? Math.min(...hosts.map((each) => each.minimum))
    // A replaced or removed machine proves nothing about its old state, so half of the members suffice for a loss.
    const replaced = this.#roster.filter((name) => !this.#world.hosts.some((each) => each.name === name))
    const remembering = hosts.length - empty.length
    const isHalfReplaced = (isRemoval || replaced.length > 0) && 2 * remembering <= this.#roster.length
    if (this.#memberHosts.size === 0 || (empty.length < minimum && !isHalfReplaced)) return

    for (const id of this.#dead) this.formerMembers.add(id)
    if (!this.#isRecovering) this.#world.trace.log(this.#world.nowMs, () => `with ${host.name}, a majority is lost`)
    this.#recoveredMs = Number.POSITIVE_INFINITY
  }

  /** True if the cluster was recovering at this time, or at any time after it. */
  mayHaveLostSince(ms: number): boolean {
    return this.#recoveredMs > ms
  }

  /** True if a later message may sort before one of this time. A single node orders them by its clock (rule R1). */
  mayHaveReorderedSince(ms: number): boolean {
    const { hosts, observers, faults } = this.#world.settings
    const hasOneClock = hosts === 1 && observers === 0 && !faults.some(({ kind }) => kind === 'jump' || kind === 'ntp')
    return this.mayHaveLostSince(ms) && !hasOneClock
  }

  /** True if each running member of these views has discarded its records, in order to adopt another history. */
  mayBeDiscarded(views: readonly (readonly NodeId[])[]): boolean {
    const running = this.#world.members.filter(({ id }) => views.some((members) => members.includes(id)))
    return running.every(({ id }) => this.#discarders.has(id))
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

  get #isRecovering(): boolean {
    return this.#recoveredMs === Number.POSITIVE_INFINITY
  }

  of(incarnation: Incarnation): View {
    return this.#views.get(incarnation) ?? { text: incarnation.id, members: [incarnation.id] }
  }

  onStep(incarnation: Incarnation, effects: readonly Effect[]): void {
    if (incarnation.host.isObserver) return
    const { nowMs } = this.#world
    this.#wallOffsetMs = Math.max(this.#wallOffsetMs, incarnation.host.wall(nowMs) - nowMs)
    for (const effect of effects) if (effect.type === 'send') this.#onFrame(incarnation.id, effect.message)
    if (incarnation.leaving && !this.#isRecovering) this.#checkMajority(incarnation)
    const hasReported = (event: string): boolean =>
      effects.some((effect) => effect.type === 'report' && effect.report.event === event)
    if (hasReported('history_discarded')) this.#onDiscarded(incarnation)
    const ready = incarnation.engine.ready
    const installed = hasReported('view_installed')
    if (!installed && ready === this.#ready.has(incarnation)) return
    if (installed) this.#onViewInstalled(incarnation)
    if (ready) this.#onReady(incarnation)
    else this.#ready.delete(incarnation)
    if (this.#isConverged) this.#onConverged()
  }

  /** True if all running members are ready and in the same view. */
  get #isConverged(): boolean {
    return this.connectivity.isOneView && this.#world.members.every((each) => this.#ready.has(each))
  }

  #onDiscarded({ id, host }: Incarnation): void {
    if (!this.#isRecovering) throw new Violation('quorum', `${host.name} discards the history of a majority`)
    this.#discarders.add(id)
  }

  #onConverged(): void {
    for (const host of this.#memberHosts) if (host.abandoned && !host.incarnation) this.#memberHosts.delete(host)
    const isWhole = [...this.#memberHosts].every(({ incarnation }) => incarnation && !incarnation.leaving)
    if (!this.#isRecovering || !isWhole) return
    this.#recoveredMs = this.#world.nowMs
    this.#world.trace.log(this.#world.nowMs, () => 'the cluster has recovered')
  }

  /** Ignores the frames that a node only relays, because they may come long after their view. */
  #onFrame(sender: NodeId, message: PeerMessage): void {
    if (message.type === 'relay' && message.from === sender) this.#onFrame(sender, message.message)
    else if (message.type === 'propose') this.#proposed.set(viewText(message.id), message.members)
    else if (message.type === 'sync') this.#onSync(message)
  }

  #onSync({ roster, horizon, members }: Sync): void {
    // Even a view that is never installed counts, because a node cannot know that.
    for (const { id, host } of this.#world.members) if (members.includes(id)) this.#memberHosts.add(host)
    this.#roster = roster.nodes.map(({ name }) => name)
    if (!roster.hasLoss) return
    if (!this.#isRecovering)
      throw new Violation('quorum', 'a view reports a loss, although a majority still has its state')
    this.#allowGapsBefore(horizon)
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

  #onViewInstalled(incarnation: Incarnation): void {
    this.installs++
    const { view } = incarnation.engine.status(incarnation.now(this.#world.nowMs))
    const ids = this.#proposed.get(view.id) ?? [incarnation.id]
    if (ids.length !== view.members.length)
      throw new Violation('wrong view', `${view.id} was proposed with ${ids}, but has ${view.members}`)
    if (ids.length < (this.#world.settings.core.quorum ?? 1))
      throw new Violation('quorum', `${incarnation.host.name} installs a view of ${ids}`)
    this.connectivity.checkNewView(incarnation, ids)
    this.#views.set(incarnation, { text: view.id, members: ids })
    this.#history.push({ atMs: this.#world.nowMs, incarnation, members: ids })
    this.#onAdmitted(incarnation)
  }

  #onAdmitted(incarnation: Incarnation): void {
    this.#holders.add(incarnation)
    this.#memberHosts.add(incarnation.host)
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
    this.#onAdmitted(incarnation)
  }
}
