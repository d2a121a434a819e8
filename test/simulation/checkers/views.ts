import { ticksPerMs } from '../../../src/core/log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../../../src/core/log/lamport-ordered-log.js'
import type { NodeId } from '../../../src/core/log/node-id.js'
import { type PeerMessage, viewText } from '../../../src/core/peer-messages.js'
import type { Effect } from '../../../src/core/step.js'
import { missing } from '../../../src/shared/missing.js'
import type { Incarnation } from '../world/incarnation.js'
import { maxDrift, type World } from '../world/world.js'
import { Reach } from './connectivity.js'
import { Violation } from './violation.js'

/** How far rounding and bursts of records may take the Lamport time ahead of the clocks. */
const lamportLeadMs = 50

interface View {
  readonly text: string
  readonly members: readonly NodeId[]
}

/**
 * Which view each life is in, and when the cluster was partitioned: a live node left out of a view, or two ready nodes
 * at work in different views (checker C3). Only what was sent by the end of a partition may come late.
 */
export class Views {
  split = false
  /** When the last partition ended: never, while the cluster is partitioned. */
  #splitEndMs = Number.NEGATIVE_INFINITY
  /** When the last ready node died. */
  amnesiaMs = Number.NEGATIVE_INFINITY
  /** The members that had died by then. */
  readonly former = new Set<NodeId>()
  readonly #dead: NodeId[] = []
  /** For each of the former members, the nodes that had shared a view with it, were not ready yet, and lived on. */
  readonly #survivors = new Map<NodeId, Set<NodeId>>()
  installs = 0
  /** The Lamport time before which every cursor gets a gap, because a majority or the whole cluster has died. */
  lossTime = 0
  /** The greatest difference so far between a member's wall clock and the simulator's time. */
  #wallOffsetMs = 0
  /**
   * With `quorum`, the only excuse for a second order: since the cluster was last whole, a majority lost its memory.
   */
  #hasLostMajority = false
  readonly #world: World
  readonly #views = new Map<Incarnation, View>()
  /** The proposed members of each view. Nothing is sent for a view of one. */
  readonly #proposed = new Map<string, readonly NodeId[]>()
  readonly #ready = new Set<Incarnation>()
  /** Living nodes that have been ready. They hold the messages of the cluster. */
  readonly #holders = new Set<Incarnation>()
  /** The nodes that have installed a view with another node that had been ready, and so hold a complete copy. */
  readonly #admitted = new Set<Incarnation>()
  /** For each node that has been ready, the nodes that went on without it, and have shared no view with it since. */
  readonly #apart = new Map<Incarnation, Set<Incarnation>>()
  /** Every view that a node has installed, oldest first. */
  readonly #history: {
    readonly atMs: number
    readonly incarnation: Incarnation
    readonly members: readonly NodeId[]
  }[] = []
  readonly reach: Reach

  constructor(world: World) {
    this.#world = world
    this.reach = new Reach(world, (incarnation) => this.of(incarnation))
  }

  started(incarnation: Incarnation): void {
    if (incarnation.host.isObserver) return
    this.#views.set(incarnation, { text: incarnation.id, members: [incarnation.id] })
    // A founder is ready before its first step.
    this.stepped(incarnation, [])
  }

  /**
   * If the last node that was ever ready dies, all messages and keys are lost. The order continues by the wall clock
   * (R1). If clocks differ, or a new node or an observer has copied a part, clients cannot distinguish this from a
   * partition.
   */
  died(incarnation: Incarnation): void {
    if (incarnation.host.isObserver) return
    this.#dead.push(incarnation.id)
    const hadVote = this.#hasVote(incarnation)
    this.#views.delete(incarnation)
    this.#ready.delete(incarnation)
    const wasHolder = this.#holders.delete(incarnation)
    if (hadVote) this.#checkMajority(incarnation)
    if (!wasHolder || this.#holders.size > 0) return
    this.amnesiaMs = this.#world.nowMs
    for (const id of this.#dead) this.former.add(id)
    this.#recordSurvivors()
    const { skewMs, faults, observers } = this.#world.scenario
    const isKnown = this.#world.members.some((other) => other !== incarnation)
    const clocksDiffer = skewMs > 0 || faults.some(({ kind }) => kind === 'jump' || kind === 'ntp')
    if (!this.#isApart && (isKnown || observers > 0 || clocksDiffer))
      this.#splits(`with ${incarnation.host.name} the last ready node dies`)
  }

  #recordSurvivors(): void {
    for (const { incarnation, members } of this.#history) {
      if (!this.#views.has(incarnation)) continue
      for (const id of members) {
        if (!this.former.has(id)) continue
        const survivors = this.#survivors.get(id) ?? new Set()
        survivors.add(incarnation.id)
        this.#survivors.set(id, survivors)
      }
    }
  }

  /**
   * True if a member that knew `origin` has outlived all ready nodes, and was in none of these views. To that member,
   * `origin` crashed on the other side of a partition. Without a quorum, the contract promises no gap for that.
   */
  hasSurvivorOutside(origin: NodeId, views: readonly (readonly NodeId[])[]): boolean {
    const survivors = [...(this.#survivors.get(origin) ?? [])]
    return survivors.some((id) => views.every((members) => !members.includes(id)))
  }

  /** A node votes from its first view with other nodes on, which may come before it is ready. */
  #hasVote(incarnation: Incarnation): boolean {
    return this.#holders.has(incarnation) || this.of(incarnation).members.length > 1
  }

  /** This node has died, or has said goodbye, after which it takes part in no view. */
  #checkMajority({ host }: Incarnation): void {
    const remembering = [...this.#views.keys()].filter(
      (incarnation) => this.#hasVote(incarnation) && !incarnation.leaving,
    ).length
    if (this.#quorum === 1 || this.#world.scenario.hosts - remembering < this.#quorum) return
    this.#hasLostMajority = true
    this.#splits(`with ${host.name}, a majority has lost its memory`)
  }

  /** Was the cluster partitioned at this moment, or at any time after it? */
  splitSince(ms: number): boolean {
    return this.#splitEndMs > ms
  }

  /**
   * True if no running node can have a record that `keeper` confirmed at `confirmedMs`. The record reaches the members
   * of the keeper's view, and then everyone who installs a view together with one of them.
   */
  haveAllReplicasDied(keeper: Incarnation, confirmedMs: number): boolean {
    const view = this.#history.findLast(({ atMs, incarnation }) => incarnation === keeper && atMs <= confirmedMs)
    const replicas = new Set(view?.members ?? [keeper.id])
    for (const { atMs, incarnation, members } of this.#history)
      if (atMs > confirmedMs && members.some((id) => replicas.has(id))) replicas.add(incarnation.id)
    return !this.#world.members.some(({ id }) => replicas.has(id))
  }

  /**
   * Returns when each member that has shared a view with `dead` went on without it. The map is empty if `node` is one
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
    return this.#world.scenario.core.quorum ?? 1
  }

  get #isApart(): boolean {
    return this.#splitEndMs === Number.POSITIVE_INFINITY
  }

  of(incarnation: Incarnation): View {
    return this.#views.get(incarnation) ?? { text: incarnation.id, members: [incarnation.id] }
  }

  stepped(incarnation: Incarnation, effects: readonly Effect[]): void {
    if (incarnation.host.isObserver) return
    const { nowMs } = this.#world
    this.#wallOffsetMs = Math.max(this.#wallOffsetMs, incarnation.host.wall(nowMs) - nowMs)
    for (const effect of effects) if (effect.type === 'send') this.#hear(effect.message)
    if (incarnation.leaving && !this.#isApart) this.#checkMajority(incarnation)
    const ready = incarnation.engine.ready
    const installed = effects.some((effect) => effect.type === 'report' && effect.report.event === 'view_installed')
    if (!installed && ready === this.#ready.has(incarnation)) return
    if (effects.some((effect) => effect.type === 'report' && effect.report.event === 'memory_lost'))
      this.#outlived(incarnation)
    if (installed) this.#installed(incarnation)
    if (ready) this.#begins(incarnation)
    else this.#ready.delete(incarnation)
    if (!this.#isApart) this.#judge()
    else if (this.#isOne) this.#heals()
    if (this.#isOne && this.#world.members.length === this.#world.scenario.hosts) this.#hasLostMajority = false
  }

  get #isOne(): boolean {
    return this.reach.isWhole && this.#world.members.every((each) => this.#ready.has(each))
  }

  #heals(): void {
    this.#splitEndMs = this.#world.nowMs
    this.#world.trace.tell(this.#world.nowMs, () => 'one again')
  }

  #hear(message: PeerMessage): void {
    if (message.type === 'relay') this.#hear(message.message)
    else if (message.type === 'propose') this.#proposed.set(viewText(message.id), message.members)
    else if (message.type === 'sync' && message.roster.hasLoss) {
      if (!this.split) throw new Violation('majority', 'a view reports a loss, although a majority has kept its memory')
      this.#excuseBefore(message.horizon)
    }
  }

  /**
   * A view of one node sends no `sync` that would show its gap. The node's own report excuses nothing: the simulator
   * must have seen one of two causes. Either the node was never admitted to a view, and no ready node that knows its
   * logs is alive, so that nobody can tell what its copy lacks. Or a node that went on without it holds more records.
   */
  #outlived(incarnation: Incarnation): void {
    const logOf = ({ engine }: Incarnation): LamportOrderedLog => engine.channels[0]?.orderedLog ?? missing()
    const knowsLogs = (other: Incarnation): boolean =>
      logOf(incarnation).ids.some((id) => logOf(other).received(id) > 0)
    const holdsMore = (other: Incarnation): boolean =>
      logOf(other).origins.some(({ id, received }) => received > logOf(incarnation).received(id))
    const isOrphan =
      !this.#admitted.has(incarnation) && ![...this.#holders].some((other) => other !== incarnation && knowsLogs(other))
    if (isOrphan || [...(this.#apart.get(incarnation) ?? [])].some(holdsMore))
      this.#excuseBefore(logOf(incarnation).horizon)
  }

  /**
   * Permits a gap for the cursors before this Lamport time. A loss concerns only the past, so the simulator's own record
   * of the clocks sets the limit. A node may claim less than that, but not more.
   */
  #excuseBefore(time: number): void {
    const { nowMs } = this.#world
    const excessMs = time / ticksPerMs - (this.#wallOffsetMs + nowMs * (1 + maxDrift))
    if (excessMs > lamportLeadMs) throw new Violation('horizon', `a loss reaches ${excessMs} ms beyond every clock`)
    this.lossTime = Math.max(this.lossTime, time)
  }

  /** Records that this node has just begun to work in a view, with or without each node that has been ready. */
  #noteCompany(incarnation: Incarnation): void {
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

  #installed(incarnation: Incarnation): void {
    this.installs++
    const { view } = incarnation.engine.status(incarnation.now(this.#world.nowMs))
    const ids = this.#proposed.get(view.id) ?? [incarnation.id]
    if (ids.length !== view.members.length) throw new Violation('C7', `${view.id} of ${ids}: ${view.members}`)
    if (ids.length < this.#quorum) throw new Violation('majority', `${incarnation.host.name} installs a view of ${ids}`)
    this.reach.installs(incarnation, ids)
    this.#views.set(incarnation, { text: view.id, members: ids })
    this.#history.push({ atMs: this.#world.nowMs, incarnation, members: ids })
    this.#noteCompany(incarnation)
    for (const other of this.#world.members) {
      if (ids.includes(other.id) || other.leaving || this.#isApart) continue
      const joined = this.#ready.has(other) || this.of(other).members.length > 1
      if (joined)
        this.#splits(`${incarnation.host.name} installs ${view.id} without ${other.host.name}, which is alive`)
    }
  }

  #begins(incarnation: Incarnation): void {
    if (this.#ready.has(incarnation)) return
    const [refuser] = incarnation.dialer?.refusedBy ?? []
    if (refuser && this.of(incarnation).members.length === 1)
      throw new Violation(
        'refused',
        `${incarnation.host.name} founds a cluster although ${refuser.name} answers, and refuses it`,
      )
    this.#ready.add(incarnation)
    this.#holders.add(incarnation)
    this.#noteCompany(incarnation)
    if (this.#isApart || this.#holders.size === 1) return
    const { members } = this.of(incarnation)
    // A restarted founder does not look for an existing cluster.
    if (members.length === 1) this.#splits(`${incarnation.host.name} is ready alone, and others are there`)
    else if (
      [...this.#holders].every((other) => other === incarnation || (!other.engine.ready && !members.includes(other.id)))
    )
      this.#splits(`${incarnation.host.name} founds a cluster while the last nodes of the old one stop`)
  }

  #judge(): void {
    const atWork = [...this.#ready].filter((incarnation) => {
      const { state } = incarnation.engine.status(incarnation.now(this.#world.nowMs))
      return state === 'ready' && !incarnation.leaving
    })
    const [first, ...others] = atWork
    const apart = others.find((incarnation) => first && this.of(incarnation).text !== this.of(first).text)
    if (first && apart) this.#splits(`${first.host.name} and ${apart.host.name} are at work in different views`)
  }

  #splits(why: string): void {
    if (this.#quorum > 1 && !this.#hasLostMajority) return
    this.split = true
    this.#splitEndMs = Number.POSITIVE_INFINITY
    this.#world.trace.tell(this.#world.nowMs, () => `partition: ${why}`)
  }
}
