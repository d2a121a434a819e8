import type { NodeId } from '../log/node-id.js'
import { type CoreOptions, shownMs } from '../options.js'
import type { Heartbeat, MemberState } from '../peer-messages.js'

/** What this node knows about another one. */
export class Member {
  linked = false
  /** When our own link last brought a message. */
  heardMs = Number.NEGATIVE_INFINITY
  /** Refused connection attempts since the last sign of life. */
  refusals = 0
  /** When it last may have served clients in another view. */
  otherViewMs = Number.NEGATIVE_INFINITY
  /** True if another node hears it over its own link. Refused connections then do not prove that it is dead. */
  heardByOthers = false
  /** When our own link was last silent for too long. */
  quietMs = Number.NEGATIVE_INFINITY
  /** When it last used a neighbour although we hear it directly. It does not hear us. */
  detouredMs = Number.NEGATIVE_INFINITY
  /** The neighbour that relays our messages. Undefined if they go directly. */
  neighbour: NodeId | undefined
  /** True if the node was restarted. This life is dead, whatever others report. */
  superseded = false
  /** True if an operator has removed it. A sign of life undoes that. */
  isRemoved = false
  /** What the log and the dialer were last told of it, so that each change is reported once. */
  reported: 'alive' | 'lost' | 'forgotten' = 'alive'
  /** True if its state was not passed on yet. */
  isNew = true
  /** It joins no view before this time. */
  excludedUntilMs = 0
  excludedMs = 0
  /** It has rejected one of our views, so it is not asked again before this time. */
  busyUntilMs = 0
  busyMs = 0
  /** How far its wall clock is ahead of ours. Unknown until it reports its clock over its own link. */
  wallAheadMs: number | undefined
  readonly hears: Set<NodeId>

  constructor(
    public state: MemberState,
    /** When its heartbeat counter last rose. */
    public aliveMs: number,
  ) {
    this.hears = new Set(state.hears)
  }

  get id(): NodeId {
    return this.state.id
  }

  /** Takes a state. Returns false if it is not newer. */
  update(state: MemberState, nowMs: number): boolean {
    if (state.counter <= this.state.counter) return false
    this.state = state
    this.aliveMs = nowMs
    this.refusals = 0
    this.isRemoved = false
    this.reported = 'alive'
    this.hears.clear()
    for (const id of state.hears) this.hears.add(id)
    return true
  }

  /** True if its process has ended: nothing listens at its address, and no other node hears it. */
  get refused(): boolean {
    return this.refusals >= 2 && !this.heardByOthers
  }

  /** True if it may be asked to join a view. */
  mayJoin(nowMs: number): boolean {
    return nowMs >= this.excludedUntilMs && nowMs >= this.busyUntilMs
  }

  /** It has joined a view with us. Forget why it was excluded, or the next view would exclude it again. */
  settled(): void {
    this.busyMs = 0
    this.busyUntilMs = 0
    this.excludedUntilMs = 0
  }

  rejected(nowMs: number, leastMs: number, mostMs: number): void {
    this.busyMs = Math.min(mostMs, Math.max(leastMs, this.busyMs * 2))
    this.busyUntilMs = nowMs + this.busyMs
  }

  exclude(nowMs: number, leastMs: number, mostMs: number): void {
    this.excludedMs = Math.min(mostMs, Math.max(leastMs, this.excludedMs * 2))
    this.excludedUntilMs = nowMs + this.excludedMs
  }
}

/** The state of a node that has been silent for this many suspicion times is not passed on. */
const gossipLives = 3
/** If room is needed, nodes are forgotten that were silent and unlinked for this long. */
const forgetMs = 60_000

/**
 * Decides which nodes are alive, which hear each other, and the route to each: its own link, or one neighbour. The
 * order depends only on views, so a wrong decision cannot break it (R6, R9).
 */
export class FailureDetector {
  readonly #peers = new Map<NodeId, Member>()
  /** A link may be up before its first heartbeat. */
  readonly #links = new Set<NodeId>()
  /** Removed nodes that this node has never heard of. The roster of `--min-members` may still list them. */
  readonly #removedUnknown = new Set<NodeId>()

  constructor(
    readonly self: NodeId,
    readonly options: CoreOptions,
  ) {}

  /** False if the node is unknown, has restarted, or shows no life. */
  isAlive(peer: Member | undefined, nowMs: number): boolean {
    return peer !== undefined && !peer.superseded && this.showsLife(peer, nowMs)
  }

  /** False if the node leaves, refuses connections, or has been silent for `silenceMs`. */
  showsLife(peer: Member, nowMs: number, silenceMs = this.options.suspectMs): boolean {
    return !peer.state.leaving && !peer.refused && nowMs - peer.aliveMs < silenceMs
  }

  /** True if this incarnation will not return: it has left, was removed, or has been silent for `goneMs`. */
  isGone(id: NodeId, nowMs: number): boolean {
    const peer = this.#peers.get(id)
    if (!peer) return this.#removedUnknown.has(id)
    return peer.state.leaving || this.isForgotten(peer, nowMs)
  }

  /** True if the status no longer shows this node. Its entry stays, so that old gossip cannot bring it back. */
  isForgotten(peer: Member, nowMs: number): boolean {
    const isOver = nowMs - peer.aliveMs >= shownMs(peer.state.leaving, this.options)
    return peer.isRemoved || (isOver && !this.showsLife(peer, nowMs))
  }

  /** Applies the removals that an operator has asked for at any node. A node that shows life is not removed. */
  remove(ids: readonly NodeId[], nowMs: number): void {
    for (const id of ids) {
      const peer = this.#peers.get(id)
      if (peer) peer.isRemoved = !this.isAlive(peer, nowMs)
      else this.#removedUnknown.add(id)
    }
  }

  get(id: NodeId): Member | undefined {
    return this.#peers.get(id)
  }

  all(): IterableIterator<Member> {
    return this.#peers.values()
  }

  /** Returns all nodes with a link to this one. */
  get links(): readonly NodeId[] {
    return [...this.#links]
  }

  link(id: NodeId, up: boolean, nowMs: number): void {
    if (up) this.#links.add(id)
    else this.#links.delete(id)
    const peer = this.#peers.get(id)
    if (!peer) return
    peer.linked = up
    if (up) {
      peer.refusals = 0
      peer.heardMs = nowMs
    }
    this.#countHearers()
  }

  /** Nothing listens at the last address of this peer. */
  refused(id: NodeId): void {
    const peer = this.#peers.get(id)
    if (!peer) return
    peer.refusals++
    this.#countHearers()
  }

  /** Among the peers whose address refuses connections, notes those that a neighbour still hears. */
  #countHearers(): void {
    for (const peer of this.#peers.values())
      if (peer.refusals > 0)
        peer.heardByOthers = [...this.#peers.values()].some(
          (other) => other !== peer && other.linked && other.hears.has(peer.id),
        )
  }

  heardFrom(id: NodeId, nowMs: number): void {
    const peer = this.#peers.get(id)
    if (peer) peer.heardMs = nowMs
  }

  /** This node was paused, so the silence of the others does not count. */
  resetTimers(nowMs: number): void {
    for (const peer of this.#peers.values()) {
      // A node that was already missing before the pause must not look alive again.
      if (peer.reported === 'alive' && !peer.state.leaving) peer.aliveMs = nowMs
      if (peer.linked) peer.heardMs = nowMs
    }
  }

  /** Returns the nodes that are new or known again, and those that were replaced by a restart. */
  learn(heartbeat: Heartbeat, nowMs: number) {
    for (const state of heartbeat.states) {
      if (state.id === this.self) continue
      const known = this.#peers.get(state.id)
      if (known) known.update(state, nowMs)
      else if (this.#makeRoom(nowMs)) this.#admit(new Member(state, nowMs), nowMs)
    }
    this.#countHearers()
    return this.#judgeNames(nowMs)
  }

  #admit(peer: Member, nowMs: number): void {
    peer.linked = this.#links.has(peer.id)
    if (peer.linked) peer.heardMs = nowMs
    this.#peers.set(peer.id, peer)
  }

  /** R1: if a name has several lives, the one counts that shows signs of life, is ready, and is the youngest. */
  #judgeNames(nowMs: number) {
    const holders = new Map<string, Member>()
    for (const peer of this.#peers.values()) {
      const holder = holders.get(peer.state.name)
      if (!holder || this.#outranks(peer, holder, nowMs)) holders.set(peer.state.name, peer)
    }
    const fresh: Member[] = []
    const replaced: Member[] = []
    for (const peer of this.#peers.values()) {
      // A node with the name of this one is never its peer: one of the two stops.
      const superseded = peer.state.name === this.options.name || holders.get(peer.state.name) !== peer
      if (superseded && !peer.superseded && !peer.isNew) replaced.push(peer)
      else if (!superseded && (peer.superseded || peer.isNew)) fresh.push(peer)
      peer.superseded = superseded
      peer.isNew = false
    }
    return { fresh, replaced }
  }

  /**
   * Ids rise with the wall clock. After that was set back, a restarted node looks older than its former life. So only
   * living ones count.
   */
  #outranks(a: Member, b: Member, nowMs: number): boolean {
    const [aLives, bLives] = [a, b].map((peer) => this.showsLife(peer, nowMs))
    if (aLives !== bLives) return aLives === true
    // Of two dead incarnations, the one that crashed still claims to be ready. The one that held the name last keeps it.
    if (!aLives && a.superseded !== b.superseded) return b.superseded
    return aLives && a.state.ready !== b.state.ready ? a.state.ready : a.id > b.id
  }

  #makeRoom(nowMs: number): boolean {
    if (this.#peers.size < this.options.membersMax) return true
    for (const peer of this.#peers.values()) {
      if (peer.linked || (!peer.superseded && nowMs - peer.aliveMs < forgetMs)) continue
      this.#peers.delete(peer.id)
      return true
    }
    return false
  }

  living(nowMs: number): Member[] {
    return [...this.#peers.values()].filter((peer) => this.isAlive(peer, nowMs))
  }

  /** Returns the states that are worth passing on. */
  gossip(nowMs: number): MemberState[] {
    const recentMs = nowMs - gossipLives * this.options.suspectMs
    return [...this.#peers.values()]
      .filter((peer) => !peer.superseded && !peer.isRemoved && peer.aliveMs > recentMs)
      .map((peer) => peer.state)
  }

  /** Returns the nodes that this node hears over its own links. */
  heard(nowMs: number): NodeId[] {
    return [...this.#peers.values()].filter((peer) => this.#hears(peer, nowMs)).map((peer) => peer.id)
  }

  #hears(peer: Member, nowMs: number): boolean {
    return peer.linked && nowMs - peer.heardMs < this.options.suspectMs
  }

  /** A link counts only if both ends hear each other. Otherwise confirmations may never come back. */
  direct(peer: Member, nowMs: number): boolean {
    return this.isAlive(peer, nowMs) && this.#hears(peer, nowMs) && peer.hears.has(this.self)
  }

  /** Returns a neighbour with links to both nodes, preferably one that was heard just now. */
  via(peer: Member, nowMs: number): Member | undefined {
    if (!this.isAlive(peer, nowMs)) return undefined
    let quiet: Member | undefined
    for (const other of this.#peers.values()) {
      if (other === peer || !other.hears.has(peer.id) || !peer.hears.has(other.id) || !this.direct(other, nowMs))
        continue
      if (!this.#isQuiet(other, nowMs)) return other
      quiet ??= other
    }
    return quiet
  }

  /** True if our own link has been silent for half of the suspicion time. */
  #isQuiet(peer: Member, nowMs: number): boolean {
    return nowMs - peer.heardMs > this.options.suspectMs / 2
  }

  /**
   * Returns the neighbour through which to reach this peer. Undefined if our own link works. A link counts as broken
   * before its peer becomes suspect. Otherwise a broken link looks like a slow member, and splits the cluster.
   */
  neighbourFor(peer: Member, nowMs: number): Member | undefined {
    if (!this.direct(peer, nowMs)) return this.via(peer, nowMs)
    const quiet = this.#isQuiet(peer, nowMs)
    if (quiet) peer.quietMs = nowMs
    if (!quiet && nowMs - peer.detouredMs > this.options.suspectMs / 2) return undefined
    const other = this.via(peer, nowMs)
    return other && !this.#isQuiet(other, nowMs) ? other : undefined
  }

  /** A message came from this peer, directly or through a neighbour. The peer answers on the route that it hears. */
  noteRoute(id: NodeId, direct: boolean, nowMs: number): void {
    const peer = this.#peers.get(id)
    if (!peer) return
    if (direct) peer.detouredMs = Number.NEGATIVE_INFINITY
    // If this node does not hear the peer either, the peer only answers our own detour.
    else if (nowMs - peer.quietMs > 2 * this.options.suspectMs && !this.#isQuiet(peer, nowMs)) peer.detouredMs = nowMs
  }

  /** Returns the members whose route has changed since the last call. */
  rerouted(ids: readonly NodeId[], nowMs: number): NodeId[] {
    return ids.filter((id) => {
      const peer = this.#peers.get(id)
      if (!peer) return false
      const neighbour = this.neighbourFor(peer, nowMs)?.id
      if (neighbour === peer.neighbour) return false
      peer.neighbour = neighbour
      return true
    })
  }

  /** Notes which nodes may serve clients in another view. */
  noteOtherViews(view: readonly NodeId[], nowMs: number): void {
    for (const peer of this.#peers.values()) {
      const { state, superseded, refused, id } = peer
      if (state.ready && !state.leaving && !superseded && !refused && !view.includes(id)) peer.otherViewMs = nowMs
    }
  }

  /**
   * True if a node outside of this view may still run. It may return with old records, and its clients may continue
   * here. A silent node may be cut off, until `goneMs` have passed.
   */
  mayLiveOutside(view: readonly NodeId[], nowMs: number): boolean {
    for (const { superseded, refused, id } of this.#peers.values())
      if (!superseded && !refused && !view.includes(id) && !this.isGone(id, nowMs)) return true
    return false
  }

  /** True if another node may have served clients in another view since this time. */
  servedOtherViews(except: NodeId, sinceMs: number): boolean {
    for (const { id, otherViewMs } of this.#peers.values()) if (id !== except && otherViewMs >= sinceMs) return true
    return false
  }

  /** True if a living node does not hear another living node. States must then be passed on more often. */
  hasBrokenLinks(nowMs: number): boolean {
    const living = this.living(nowMs)
    return living.some((a) => !this.#hears(a, nowMs) || living.some((b) => a !== b && !a.hears.has(b.id)))
  }

  reachable(nowMs: number): Member[] {
    return [...this.#peers.values()].filter((peer) => this.direct(peer, nowMs) || this.via(peer, nowMs) !== undefined)
  }

  /** True if these two nodes reach each other, directly or through a living neighbour, as far as heartbeats tell. */
  connected(a: Member, b: Member, nowMs: number): boolean {
    if (a.hears.has(b.id) && b.hears.has(a.id)) return true
    const both = (id: NodeId, hears: ReadonlySet<NodeId>) =>
      a.hears.has(id) && b.hears.has(id) && hears.has(a.id) && hears.has(b.id)
    if (both(this.self, new Set(this.heard(nowMs)))) return true
    return [...this.#peers.values()].some((other) => this.isAlive(other, nowMs) && both(other.id, other.hears))
  }
}
