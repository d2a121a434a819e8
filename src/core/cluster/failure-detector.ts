// Decides from heartbeats which nodes are alive, and by which route each of them can be reached.
//
// `Gossip` feeds the detector with the states that nodes report. `ViewChange` asks the detector which nodes should form
// the next view, and `MeshLog` asks whether a message must be relayed through a neighbour. Like every failure detector,
// it can be wrong (Chandra and Toueg, 1996). A wrong suspicion can delay messages but never reorder or lose them,
// because only an agreed view excludes a member (rules R6 and R9).
import type { NodeId } from '../log/node-id.js'
import { type CoreOptions, shownMs } from '../options.js'
import type { Heartbeat, MemberState } from '../peer-messages.js'

/**
 * What this node knows about one incarnation of another node. A restart creates a new incarnation, with the same name
 * and a new id.
 */
export class PeerState {
  linked = false
  /** When a message last arrived on this node's direct link to the peer. */
  lastReceivedMs = Number.NEGATIVE_INFINITY
  /** The number of connection attempts that the peer's address has refused since its last heartbeat. */
  refusals = 0
  /**
   * True if another node still receives messages from the peer. In that case, the peer's process is running even if it
   * refuses our connections.
   */
  isReachableByOthers = false
  /**
   * The last time at which this node noticed that it had received nothing on its direct link to the peer for half of
   * the suspect timeout.
   */
  quietMs = Number.NEGATIVE_INFINITY
  /**
   * When the peer last relayed a message to this node through a third node, although its direct messages do arrive.
   * Such a detour means that our direct messages are not reaching the peer.
   */
  detouredMs = Number.NEGATIVE_INFINITY
  /** The neighbour that currently relays messages to this peer, or undefined if they go over the direct link. */
  neighbour: NodeId | undefined
  /**
   * True if another process has taken over this peer's name, usually after a restart. The peer then counts as dead,
   * whatever gossip says about it.
   */
  superseded = false
  /** True if an operator has removed the peer with `carillon remove`. A newer heartbeat from the peer undoes that. */
  isRemoved = false
  /**
   * The peer's status as it was last logged and passed to the code that dials peers, so that each change is reported
   * only once.
   */
  reported: 'alive' | 'lost' | 'forgotten' = 'alive'
  /** True until `learn` has returned this peer as newly discovered. */
  isNew = true
  /**
   * The peer is left out of every proposed view until this time, because it stopped acknowledging records or ignored a
   * proposal.
   */
  excludedUntilMs = 0
  excludedMs = 0
  /** True while the peer is left out of every proposed view because it keeps pausing. See `core/mesh/stalls.ts`. */
  isLeftOut = false
  /** The last time at which this node saw that the peer was late in acknowledging the records of some member. */
  lateMs = Number.NEGATIVE_INFINITY
  /**
   * After the peer has rejected a view proposal from this node, it is left out of further proposals until this time.
   */
  busyUntilMs = 0
  busyMs = 0
  /**
   * The peer's wall clock minus this node's monotonic clock, which stays right if this node's wall clock is set.
   * Undefined until the peer has reported its clock over a direct link.
   */
  wallOffsetMs: number | undefined

  constructor(
    public state: MemberState,
    /** When this node last learned of a newer heartbeat of the peer, directly or by gossip. */
    public aliveMs: number,
  ) {}

  get id(): NodeId {
    return this.state.id
  }

  receivesFrom(id: NodeId): boolean {
    return this.state.receivesFrom.includes(id)
  }

  /**
   * Replaces the peer's state by a newer one. Returns false if the heartbeat counter of the given state is not higher.
   */
  update(state: MemberState, nowMs: number): boolean {
    if (state.counter <= this.state.counter) return false
    this.state = state
    this.aliveMs = nowMs
    this.refusals = 0
    this.isRemoved = false
    // A restarted node is superseded until its former process is suspected, and must not be reported as lost each time.
    if (!this.superseded) this.reported = 'alive'
    return true
  }

  /**
   * True if the peer's process has ended: its address has refused two connections, and no other node receives messages
   * from it.
   */
  get refused(): boolean {
    return this.refusals >= 2 && !this.isReachableByOthers
  }

  /**
   * True if the peer may be included in a proposed view: it is not temporarily excluded, and has not recently rejected
   * a proposal.
   */
  mayJoin(nowMs: number): boolean {
    return !this.isExcluded(nowMs) && nowMs >= this.busyUntilMs
  }

  isExcluded(nowMs: number): boolean {
    return this.isLeftOut || nowMs < this.excludedUntilMs
  }

  /**
   * Called when the peer and this node have installed a view together. Lifts the peer's temporary exclusion, which
   * would otherwise make the next view drop the peer again.
   */
  readmit(): void {
    this.busyMs = 0
    this.busyUntilMs = 0
    this.excludedUntilMs = 0
  }

  /** Leaves the peer out of proposals because it has rejected one. The time doubles with each rejection. */
  onRejection(nowMs: number, minMs: number, maxMs: number): void {
    this.busyMs = Math.min(maxMs, Math.max(minMs, this.busyMs * 2))
    this.busyUntilMs = nowMs + this.busyMs
  }

  /** Leaves the peer out of proposals because it has been unresponsive. The time doubles with each exclusion. */
  exclude(nowMs: number, minMs: number, maxMs: number): void {
    this.excludedMs = Math.min(maxMs, Math.max(minMs, this.excludedMs * 2))
    this.excludedUntilMs = nowMs + this.excludedMs
  }
}

/** Gossip stops passing on the state of a node that has been silent for this many times `suspectTimeoutMs`. */
const gossipSuspectTimeouts = 3
/**
 * When the table of peers is full, the entry of a peer that has no link and has been silent for this long can be
 * evicted to admit a new peer.
 */
const forgetMs = 60_000

/**
 * A node that is short of CPU time extends its suspect timeout, by `factor` times the delay of its periodic check, and
 * by at most `maxTimeouts` timeouts. Its own slowness delays each round trip, and all nodes slow down together after a
 * failover, so they would otherwise exclude each other. This is the local health of Lifeguard (Dadgar et al., 2018).
 */
export const slownessLimits = { factor: 10, maxTimeouts: 2 }

/** The table of all known peers, with their liveness and their routes: over a direct link, or through one neighbour. */
export class FailureDetector {
  readonly #peers = new Map<NodeId, PeerState>()
  /**
   * The ids of all linked peers. This is separate from the table of peers, because a link is up before its first
   * heartbeat arrives.
   */
  readonly #links = new Set<NodeId>()
  /** Nodes that an operator has removed, and this node has never seen. Its list of voters may still name them. */
  readonly #removedUnknown = new Set<NodeId>()
  /** How much longer this node currently waits for its peers, because it is slow itself. See `slownessLimits`. */
  extensionMs = 0
  #checkedMs: number | undefined
  /** The time between the last two periodic checks. */
  #lastElapsedMs = 0

  constructor(
    readonly self: NodeId,
    readonly options: CoreOptions,
  ) {}

  /** How long a peer may currently take to respond. It exceeds `suspectTimeoutMs` while this node is slow itself. */
  get suspectMs(): number {
    return this.options.suspectTimeoutMs + this.extensionMs
  }

  /**
   * Records a periodic check of this node, which it has postponed by `idleMs` on purpose. The extension of the timeout
   * runs out as time passes.
   */
  recordCheck(nowMs: number, idleMs = 0): void {
    const { heartbeatMs, suspectTimeoutMs } = this.options
    const elapsedMs = nowMs - (this.#checkedMs ?? nowMs)
    // A single delay, such as a garbage collection, does not make a node slow, and must not prolong a failover.
    const repeatedMs = Math.min(elapsedMs - idleMs, this.#lastElapsedMs)
    this.#checkedMs = nowMs
    this.#lastElapsedMs = elapsedMs - idleMs

    const neededMs = slownessLimits.factor * (repeatedMs - heartbeatMs)
    const extensionMs = Math.max(0, this.extensionMs - elapsedMs, neededMs)
    this.extensionMs = Math.min(extensionMs, slownessLimits.maxTimeouts * suspectTimeoutMs)
  }

  /** False if the peer is unknown, has been replaced by a restart, or is no longer running according to `isRunning`. */
  isAlive(peer: PeerState | undefined, nowMs: number): boolean {
    return peer !== undefined && !peer.superseded && this.isRunning(peer, nowMs)
  }

  /** False if the peer has announced that it is stopping, refuses connections, or has been silent for `silenceMs`. */
  isRunning(peer: PeerState, nowMs: number, silenceMs = this.#suspectMsOf(peer)): boolean {
    return !peer.state.leaving && !peer.refused && nowMs - peer.aliveMs < silenceMs
  }

  /** A peer that has already failed gets no extension, because it would look alive again. */
  #suspectMsOf(peer: PeerState): number {
    return peer.reported === 'alive' ? this.suspectMs : this.options.suspectTimeoutMs
  }

  /** True if the node with this id has left, or an operator has removed it. Only then does it leave the roster. */
  hasDeparted(id: NodeId): boolean {
    const peer = this.#peers.get(id)
    return peer ? peer.state.leaving || peer.isRemoved : this.#removedUnknown.has(id)
  }

  /** True if the node with this id has departed, or has been silent for `--dead-node-timeout`. */
  isDead(id: NodeId, nowMs: number): boolean {
    const peer = this.#peers.get(id)
    return this.hasDeparted(id) || (peer !== undefined && this.isForgotten(peer, nowMs))
  }

  /**
   * True if the cluster's status lists this peer only if the roster does. Its entry stays in the table, so that old
   * gossip cannot bring it back.
   */
  isForgotten(peer: PeerState, nowMs: number): boolean {
    const isExpired = nowMs - peer.aliveMs >= shownMs(peer.state.leaving, this.options)
    return peer.isRemoved || (isExpired && !this.isRunning(peer, nowMs))
  }

  /**
   * Marks peers as removed after an operator has run `carillon remove` at any node. A peer that is still alive is not
   * removed.
   */
  remove(ids: readonly NodeId[], nowMs: number): void {
    for (const id of ids) {
      const peer = this.#peers.get(id)
      if (peer) peer.isRemoved = !this.isAlive(peer, nowMs)
      else this.#removedUnknown.add(id)
    }
  }

  get(id: NodeId): PeerState | undefined {
    return this.#peers.get(id)
  }

  all(): IterableIterator<PeerState> {
    return this.#peers.values()
  }

  /** The ids of all peers that have an open link to this node. */
  get links(): readonly NodeId[] {
    return [...this.#links]
  }

  /** Records that the direct link to a peer has opened (`up`) or closed. A new link counts as a sign of life. */
  setLink(id: NodeId, up: boolean, nowMs: number): void {
    if (up) this.#links.add(id)
    else this.#links.delete(id)
    const peer = this.#peers.get(id)
    if (!peer) return
    peer.linked = up
    if (up) {
      peer.refusals = 0
      peer.lastReceivedMs = nowMs
    }
    this.#updateReachableByOthers()
  }

  /**
   * Records that a connection to the peer's last known address was refused, which suggests that its process has ended.
   */
  onConnectionRefused(id: NodeId): void {
    const peer = this.#peers.get(id)
    if (!peer) return
    peer.refusals++
    this.#updateReachableByOthers()
  }

  /**
   * For each peer whose address refuses connections, records whether a linked neighbour still reports receiving
   * messages from that peer.
   */
  #updateReachableByOthers(): void {
    for (const peer of this.#peers.values()) {
      if (peer.refusals === 0) continue
      const others = [...this.#peers.values()].filter((other) => other !== peer)
      peer.isReachableByOthers = others.some((other) => other.linked && other.receivesFrom(peer.id))
    }
  }

  recordReceipt(id: NodeId, nowMs: number): void {
    const peer = this.#peers.get(id)
    if (peer) peer.lastReceivedMs = nowMs
  }

  /**
   * Restarts the timeouts of all peers after this process was paused, because it could not receive their heartbeats
   * during the pause.
   */
  resetTimers(nowMs: number): void {
    for (const peer of this.#peers.values()) {
      // Restart the timeout only for peers that were alive before the pause. A peer that had already failed must not
      // look alive again.
      if (peer.reported === 'alive' && !peer.state.leaving) peer.aliveMs = nowMs
      if (peer.linked) peer.lastReceivedMs = nowMs
    }
  }

  /**
   * Merges the node states in a heartbeat into the table of peers. Returns the peers to dial (`fresh`), and the peers
   * that a restart has replaced.
   */
  learn(heartbeat: Heartbeat, nowMs: number) {
    for (const state of heartbeat.states) {
      if (state.id === this.self) continue
      const existing = this.#peers.get(state.id)
      if (existing) existing.update(state, nowMs)
      else if (this.#freeSpace(nowMs)) this.#admit(new PeerState(state, nowMs), nowMs)
    }
    this.#updateReachableByOthers()
    return this.#resolveNameConflicts(nowMs)
  }

  /** Adds a newly discovered peer to the table. Its link may already be open. */
  #admit(peer: PeerState, nowMs: number): void {
    peer.linked = this.#links.has(peer.id)
    if (peer.linked) peer.lastReceivedMs = nowMs
    this.#peers.set(peer.id, peer)
  }

  /**
   * Resolves name conflicts, which arise because a restarted node keeps its name and gets a new id. For each name, one
   * peer is chosen (a live one first, then a ready one, then the newest), and the others are marked as superseded.
   */
  #resolveNameConflicts(nowMs: number) {
    const owners = new Map<string, PeerState>()
    for (const peer of this.#peers.values()) {
      const owner = owners.get(peer.state.name)
      if (!owner || this.#outranks(peer, owner, nowMs)) owners.set(peer.state.name, peer)
    }

    const fresh: PeerState[] = []
    const replaced: PeerState[] = []
    for (const peer of this.#peers.values()) {
      // A peer is superseded if another peer has won its name, or if it has this node's own name. In the latter case
      // the peer is either an earlier incarnation of this node, or a running duplicate, in which case one of the two
      // nodes will stop.
      const superseded = peer.state.name === this.options.name || owners.get(peer.state.name) !== peer
      const wasDialled = !peer.superseded && !peer.isNew
      if (superseded && wasDialled) replaced.push(peer)
      else if (!superseded && !wasDialled) fresh.push(peer)
      peer.superseded = superseded
      peer.isNew = false
    }
    return { fresh, replaced }
  }

  /**
   * True if peer `a` wins over peer `b`, which has the same name. A live peer wins even over a peer that seems newer,
   * because age is read from the wall-clock time in the id: if the clock was set back, a restarted node looks older
   * than its previous incarnation.
   */
  #outranks(a: PeerState, b: PeerState, nowMs: number): boolean {
    const isFirstAlive = this.isRunning(a, nowMs)
    const isSecondAlive = this.isRunning(b, nowMs)
    if (isFirstAlive !== isSecondAlive) return isFirstAlive
    // If both peers are dead, the current owner of the name keeps it. Their `ready` flags mean nothing, since a crashed
    // node's last state still says that it is ready.
    if (!isFirstAlive && a.superseded !== b.superseded) return b.superseded
    if (isFirstAlive && a.state.ready !== b.state.ready) return a.state.ready
    return a.id > b.id
  }

  /** Returns true if the table of peers has space for one more. If it is full, a dead peer is evicted if possible. */
  #freeSpace(nowMs: number): boolean {
    if (this.#peers.size < this.options.maxMembers) return true
    for (const peer of this.#peers.values()) {
      const isObsolete = peer.superseded || nowMs - peer.aliveMs >= forgetMs
      if (peer.linked || !isObsolete) continue
      this.#peers.delete(peer.id)
      return true
    }
    return false
  }

  listAlive(nowMs: number): PeerState[] {
    return [...this.#peers.values()].filter((peer) => this.isAlive(peer, nowMs))
  }

  /** Returns the states of the peers that were alive recently, which this node passes on in its heartbeats. */
  gossip(nowMs: number): MemberState[] {
    const recentMs = nowMs - gossipSuspectTimeouts * this.options.suspectTimeoutMs
    return [...this.#peers.values()]
      .filter((peer) => !peer.superseded && !peer.isRemoved && peer.aliveMs > recentMs)
      .map((peer) => peer.state)
  }

  /** Returns the peers from which a message has arrived on a direct link within the suspect timeout. */
  listReceivedFrom(nowMs: number): NodeId[] {
    return [...this.#peers.values()].filter((peer) => this.#receivesFrom(peer, nowMs)).map((peer) => peer.id)
  }

  #receivesFrom(peer: PeerState, nowMs: number): boolean {
    return peer.linked && nowMs - peer.lastReceivedMs < this.#suspectMsOf(peer)
  }

  /**
   * True if the direct link to the peer works in both directions. Over a one-way link, acknowledgements would never
   * come back.
   */
  isDirect(peer: PeerState, nowMs: number): boolean {
    return this.isAlive(peer, nowMs) && this.#receivesFrom(peer, nowMs) && peer.receivesFrom(this.self)
  }

  /**
   * Returns a neighbour that can relay between this node and the peer. A neighbour from which a message has arrived
   * recently is preferred.
   */
  findRelay(peer: PeerState, nowMs: number): PeerState | undefined {
    if (!this.isAlive(peer, nowMs)) return undefined
    let quiet: PeerState | undefined
    for (const other of this.#peers.values()) {
      const reachesPeer = other !== peer && other.receivesFrom(peer.id) && peer.receivesFrom(other.id)
      if (!reachesPeer || !this.isDirect(other, nowMs)) continue
      if (!this.#isQuiet(other, nowMs)) return other
      quiet ??= other
    }
    return quiet
  }

  /** True if the direct link to the peer has been silent for half of the suspect timeout. */
  #isQuiet(peer: PeerState, nowMs: number): boolean {
    return nowMs - peer.lastReceivedMs > this.options.suspectTimeoutMs / 2
  }

  /**
   * Returns the node through which messages to this peer should be relayed, or undefined to send them directly.
   * Relaying starts after half of the suspect timeout, before the peer counts as failed. Otherwise one broken link
   * would look like a failed member, and partition the cluster.
   */
  chooseRelay(peer: PeerState, nowMs: number): PeerState | undefined {
    if (!this.isDirect(peer, nowMs)) return this.findRelay(peer, nowMs)
    const quiet = this.#isQuiet(peer, nowMs)
    if (quiet) peer.quietMs = nowMs
    const wasDetoured = nowMs - peer.detouredMs <= this.options.suspectTimeoutMs / 2
    if (!quiet && !wasDetoured) return undefined
    const other = this.findRelay(peer, nowMs)
    return other && !this.#isQuiet(other, nowMs) ? other : undefined
  }

  /**
   * Records whether a message from the peer arrived directly, or was relayed by another node. A relayed message shows
   * that the peer does not receive what this node sends on the direct link.
   */
  recordRoute(id: NodeId, direct: boolean, nowMs: number): void {
    const peer = this.#peers.get(id)
    if (!peer) return
    if (direct) {
      peer.detouredMs = Number.NEGATIVE_INFINITY
      return
    }
    // A relayed message from the peer suggests that the peer is not receiving this node's direct messages, so record
    // the time. Skip this if this node has itself recently relayed messages to the peer, because the peer may then be
    // relaying only in response.
    const hasRelayedRecently = nowMs - peer.quietMs <= 2 * this.options.suspectTimeoutMs || this.#isQuiet(peer, nowMs)
    if (!hasRelayedRecently) peer.detouredMs = nowMs
  }

  /** Returns those of the given members whose route has changed since the last call. */
  drainRerouted(ids: readonly NodeId[], nowMs: number): NodeId[] {
    return ids.filter((id) => {
      const peer = this.#peers.get(id)
      if (!peer) return false
      const neighbour = this.chooseRelay(peer, nowMs)?.id
      if (neighbour === peer.neighbour) return false
      peer.neighbour = neighbour
      return true
    })
  }

  /**
   * True if a node outside this view may still be running. Such a node could return with old records, and its clients
   * could bring their cursors to this node. A silent node may merely be partitioned away, so it counts as running until
   * `--dead-node-timeout` has passed.
   */
  mayLiveOutside(view: readonly NodeId[], nowMs: number): boolean {
    for (const { superseded, refused, id } of this.#peers.values()) {
      const hasEnded = superseded || refused || this.isDead(id, nowMs)
      if (!hasEnded && !view.includes(id)) return true
    }
    return false
  }

  /**
   * True if some live node receives nothing directly from another live node. Those two can then learn that the other is
   * alive only through gossip, so heartbeats must pass on the states of all nodes more often.
   */
  hasBrokenLinks(nowMs: number): boolean {
    const living = this.listAlive(nowMs)
    const missesAnyone = (peer: PeerState): boolean =>
      living.some((other) => other !== peer && !peer.receivesFrom(other.id))
    return living.some((peer) => !this.#receivesFrom(peer, nowMs) || missesAnyone(peer))
  }

  reachable(nowMs: number): PeerState[] {
    return [...this.#peers.values()].filter(
      (peer) => this.isDirect(peer, nowMs) || this.findRelay(peer, nowMs) !== undefined,
    )
  }

  /**
   * True if, according to their heartbeats, these two peers reach each other directly or through one live neighbour.
   */
  areConnected(a: PeerState, b: PeerState, nowMs: number): boolean {
    if (a.receivesFrom(b.id) && b.receivesFrom(a.id)) return true
    const canRelay = (id: NodeId, receivesFrom: readonly NodeId[]) =>
      a.receivesFrom(id) && b.receivesFrom(id) && receivesFrom.includes(a.id) && receivesFrom.includes(b.id)
    if (canRelay(this.self, this.listReceivedFrom(nowMs))) return true
    return this.listAlive(nowMs).some((other) => canRelay(other.id, other.state.receivesFrom))
  }
}
