// The replicated log of a cluster member, in which every member of the view holds every message.
//
// `Engine` calls this class for each publish, peer message and timer tick. The class decides little itself: it owns the
// components of the mesh (gossip, failure detector, view change, catch-up and replication), and passes each input to
// the right component. Together they provide virtual synchrony (Birman and Joseph, 1987): all members of a view commit
// the same messages in the same order, and a publish is acknowledged only when every member holds it.

import type { Refusal } from '../../shared/errors.js'
import { Admission } from '../admission.js'
import { ClusterLog, type MemberContext, type PeerInput } from '../cluster/cluster-log.js'
import { FailureDetector, type PeerState } from '../cluster/failure-detector.js'
import { HybridLogicalClock, type Now } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { OriginLog } from '../log/record-store.js'
import { nextBeatMs } from '../options.js'
import {
  compareViews,
  type Direct,
  type Fetch,
  type Forward,
  isOfObserver,
  type KnownMember,
  knownMember,
  type MemberHeartbeat,
  type MemberMessage,
  type MemberState,
  type ObserverState,
  type Page,
  type PagePart,
  type RecordBatch,
  type Sync,
  sameView,
  type View,
  type ViewId,
  viewText,
} from '../peer-messages.js'
import type { LeaseSource, LogContext, LogState, ReplicatedLog } from '../replicated-log.js'
import { ForwardedPublisher } from '../results.js'
import { byName, flattenInfo, type MemberStatus, ownStatus } from '../status.js'
import type { Input, Publish } from '../step.js'
import { AbsentObservers } from './absent-observers.js'
import { CatchUp } from './catch-up.js'
import { DurableState } from './durable-state.js'
import { Clocks, Gossip } from './gossip.js'
import { History, hasMembers, type Standing } from './history.js'
import { install } from './install-view.js'
import { OwnLog } from './own-log.js'
import { QuorumLease } from './quorum-lease.js'
import { Readiness, tooFewMembers } from './readiness.js'
import { Replication } from './replication.js'
import { isChanging } from './role.js'
import { Stalls } from './stalls.js'
import { ViewChange } from './view-change.js'

/**
 * The interval between the periodic checks of membership and replication. During a view change, `busyCheckMs` applies
 * instead. In an idle cluster, the check waits for the next heartbeat.
 */
const checkMs = 100
const busyCheckMs = 20
/** A cluster counts as idle only if each peer's latest heartbeat is younger than this many intervals. */
const maxIdleHeartbeats = 1.5
/** The interval between two slices of a state file that is being restored. */
const restoreMs = 1
/**
 * If a record has waited this long to be committed, some member is not acknowledging it, and replication counts as
 * stalled.
 */
const stalledMs = 500

/** Does nothing at run time. A call in the `default` of a `switch` makes the compiler check that no case is missing. */
const ignoreUnknown = (_value: never): void => {}

/**
 * The state of one cluster member. Its components access each other through this object, which is their
 * `MemberContext`.
 */
export class MeshLog extends ClusterLog implements ReplicatedLog, LeaseSource, MemberContext {
  readonly notCaughtUp: Refusal = { code: 'not_ready', reason: 'this node is joining its cluster' }
  readonly isObserver = false
  origin: OriginLog
  readonly clock: HybridLogicalClock
  readonly detector: FailureDetector
  readonly clocks: Clocks
  readonly readiness: Readiness
  readonly history: History
  readonly viewChange: ViewChange
  readonly own: OwnLog
  readonly admission: Admission
  readonly replication: Replication
  readonly catchUp: CatchUp
  readonly gossip: Gossip
  readonly durable: DurableState = new DurableState(this)
  readonly stalls: Stalls = new Stalls(this)
  readonly lease: QuorumLease = new QuorumLease(this)
  readonly #absentObservers: AbsentObservers = new AbsentObservers(this, this.lease)
  #checkedMs = Number.NEGATIVE_INFINITY
  /** If the latest check has found the cluster idle, the time of the next heartbeat. */
  #idleUntilMs: number | undefined
  #heartbeatCounters = 0

  /** Creates this member's own log and all components of the mesh. Only a cluster of one serves immediately. */
  constructor(context: LogContext) {
    super(context)
    const { self, options, now } = context
    this.origin = this.orderedLog.add(self)
    this.clock = new HybridLogicalClock(now)
    this.detector = new FailureDetector(self, options)
    this.clocks = new Clocks(this)
    this.readiness = new Readiness(this)
    this.history = new History(this)
    if (options.founder) this.history.found()
    this.viewChange = new ViewChange(this)
    this.own = new OwnLog(this)
    this.admission = new Admission({
      ...context,
      log: this.own,
      channels: () => this.store.channels,
      refusal: () => this.refusal ?? this.leaseRefusal,
      // Rule R4: queue publishes while the membership is changing. A record that is appended during the change could be
      // missing from the set of records that the new members agree on.
      isOpen: () => !this.viewChange.frozen,
      replicas: () => this.viewChange.view.members.length,
      unconfirmedBytes: () => this.own.uncommittedBytes + this.admission.queuedBytes,
    })
    this.replication = new Replication(this)
    this.catchUp = new CatchUp(this)
    this.gossip = new Gossip(this)
    this.store.listener = this.followers
    if (this.minimum > 1) this.setUnavailable(tooFewMembers(1, this.minimum))
  }

  get behindMs(): number {
    return this.lease.behindMs
  }

  get isCaughtUp(): boolean {
    return this.history.isComplete
  }

  get standing(): Standing {
    const { history, viewChange } = this
    // A stopping node reports the last view that it has accepted, because other nodes may have installed that view.
    const view = this.isLeaving ? history.accepted : viewChange.view.id
    return { history: history.id, roster: history.roster, view, hasQuorum: viewChange.hasQuorum }
  }

  /** Unlike `ViewChange.hasQuorum`, this is false before the majority can have restarted and founded another cluster. */
  get hasRecentQuorum(): boolean {
    return this.viewChange.hasQuorum && this.#recentMembers.length >= this.history.quorum
  }

  /** The members whose heartbeats are younger than `bootstrapMs`. The cluster's clock says so even after a pause. */
  get #recentMembers(): NodeId[] {
    const { viewChange, detector, options, clockMs, self } = this
    const sentMs = (id: NodeId): number => detector.get(id)?.state.clocks.clusterMs ?? 0
    return viewChange.view.members.filter((id) => id === self || clockMs - sentMs(id) < options.bootstrapMs)
  }

  get isLeaving(): boolean {
    return this.viewChange.role.name === 'leaving'
  }

  get pageHeader(): Pick<Page, 'history' | 'committedIn'> {
    return { history: this.history.id, committedIn: this.history.committedIn }
  }

  override get refusal(): Refusal | undefined {
    return super.refusal ?? this.durable.refusal
  }

  /** True if this node may append the values of its state file, or of a history that it has discarded. */
  get #mayRestore(): boolean {
    return this.durable.isRestoring && !super.refusal && !this.viewChange.busy
  }

  get checkedWallMs(): number {
    return this.clocks.checkedWallMs
  }

  /** The names and addresses of the view's members. A member whose heartbeat has not arrived yet is left out. */
  get viewMembers(): readonly KnownMember[] {
    return this.viewChange.view.members.flatMap((id) => {
      const state = id === this.self ? this.options : this.detector.get(id)?.state
      return state ? [knownMember(id, state)] : []
    })
  }

  protected get reportedObservers(): readonly ObserverState[] {
    return this.detector.listAlive(this.now.ms).flatMap(({ state }) => state.observers)
  }

  protected get isCurrent(): boolean {
    const { frozen, view } = this.viewChange
    return !frozen && this.#recentMembers.length === view.members.length
  }

  protected get acknowledgedEnds(): readonly LogEnd[] {
    return this.orderedLog.logEnds()
  }

  get rank(): number {
    return 2 * this.viewChange.view.members.length + 1
  }

  /**
   * The id of the current view if this node should publish the member lists of presence rooms, and otherwise undefined.
   * That job belongs to `#presenceLeader`, except while commits are stalled, because a user's presence renewal may be
   * among the uncommitted records.
   */
  get presenceTerm(): string | undefined {
    const { view, frozen } = this.viewChange
    const isWaiting = (origin: OriginLog): boolean =>
      (origin.at(origin.committed + 1)?.acceptedAtMs ?? this.now.ms) < this.now.ms - stalledMs
    if (this.#presenceLeader !== this.self || frozen) return undefined
    const isCommitting = !this.orderedLog.origins.some(isWaiting)
    return isCommitting ? viewText(view.id) : undefined
  }

  /** The oldest member that has all presence records or, if none has, the oldest member. */
  get #presenceLeader(): NodeId | undefined {
    const { members } = this.viewChange.view
    const lacksRooms = (id: NodeId): boolean | undefined =>
      id === this.self ? this.lacksRooms : this.detector.get(id)?.state.lacksRooms
    return members.find((id) => !lacksRooms(id)) ?? members[0]
  }

  get lacksRooms(): boolean {
    return this.store.channels.usage.presenceOverflow.lacksRecords(this.now.ms)
  }

  memberHeartbeat(): MemberHeartbeat {
    this.#heartbeatCounters++
    return { member: this.self, counter: this.#heartbeatCounters }
  }

  get clockMs(): number {
    return this.clock.clockMs(this.now.ms)
  }

  get #nextCheckMs(): number {
    if (this.viewChange.busy) return this.#checkedMs + busyCheckMs
    return this.#idleUntilMs ?? this.#checkedMs + checkMs
  }

  /** The earliest time at which any component of the mesh needs a timer tick. */
  override get nextMs(): number {
    const { gossip, admission, followers, replication } = this
    return Math.min(
      this.#mayRestore ? this.now.ms + restoreMs : this.#nextCheckMs,
      gossip.nextMs,
      replication.nextMs,
      admission.nextMs,
      followers.nextMs,
      super.nextMs,
    )
  }

  /**
   * Starts an engine step. If this process was paused, the peers' timeouts are restarted first, so that the pause is
   * not mistaken for their silence. Any input but a batch may read the log, and so ends the postponement of commits.
   */
  override begin(now: Now, input?: Input): void {
    const lostMs = now.ms - this.now.ms
    super.begin(now)
    if (lostMs > this.options.pauseMs) {
      this.detector.resetTimers(now.ms)
      this.replication.replicator.resetTimers(now.ms)
      this.stalls.clear()
      // The frames that have waited in the sockets may hold messages that have expired or were purged since.
      const { frozen, view } = this.viewChange
      if (lostMs > this.options.retentionMs && !frozen && view.members.length > 1 && !this.draining)
        this.viewChange.wait()
    }
    const isBatch = input?.type === 'received' && input.message.type === 'batch'
    if (!isBatch) this.replication.commitPostponed()
  }

  publish(publish: Publish): void {
    this.admission.publish(publish)
    this.replication.flushIfQuiet(true)
    this.replication.commit()
    this.followers.flush(this.now.ms)
  }

  onForward(from: NodeId, { observer, number, messages, minReplicas }: Forward): void {
    const publisher = new ForwardedPublisher(from, { observer, number })
    this.publish({ type: 'publish', publisher, messages, minReplicas })
  }

  /** A member has sent its messages to all other members itself. */
  protected listEphemeralPeers(from: NodeId | undefined): readonly NodeId[] {
    const { members } = this.viewChange.view
    return from !== undefined && members.includes(from) ? [] : members
  }

  /** Handles an input from the connections to other nodes: a message, or a change in the state of a link. */
  protected receive(input: PeerInput): void {
    const { ms } = this.now
    switch (input.type) {
      case 'received':
        // The last report of an observer may be withdrawn before the next periodic check.
        if (input.message.type === 'observers') this.#absentObservers.recordFollowing(input.message.observers)
        if (isOfObserver(input.message)) this.followers.receive(input.from, input.message)
        else this.#dispatch(input.from, input.message)
        this.followers.flush(ms)
        break
      case 'receiving':
        this.detector.recordReceipt(input.from, ms)
        break
      case 'linked':
        this.detector.setLink(input.peer, true, ms)
        this.replication.replicator.onRelinked(input.peer, ms)
        this.gossip.scheduleHeartbeat()
        this.#runTimers()
        break
      case 'unlinked':
        this.detector.setLink(input.peer, false, ms)
        this.gossip.scheduleHeartbeat()
        this.followers.onUnlinked(input.peer)
        break
      case 'refused':
        this.detector.onConnectionRefused(input.peer)
        this.viewChange.check()
        break
      case 'dialled':
        this.readiness.dialled = input
        break
      case 'log':
        // Events of the type `log` come from NATS JetStream, which a mesh does not use.
        break
      default:
        ignoreUnknown(input)
    }
  }

  /**
   * Handles a message that arrived on the link to the peer `from`, or relays it to another node. Only messages that
   * `from` itself wrote are relayed, so no message is relayed twice.
   */
  #dispatch(from: NodeId, message: MemberMessage): void {
    const { detector, now, results, self } = this
    detector.recordReceipt(from, now.ms)
    if (message.type !== 'relay') {
      if (message.type !== 'heartbeat') detector.recordRoute(from, true, now.ms)
      this.#onMessage(from, message)
    } else if (message.to === self) {
      detector.recordRoute(message.from, false, now.ms)
      this.#onMessage(message.from, message.message)
    } else if (message.from === from && detector.get(message.to)?.linked) {
      results.emit({ type: 'send', to: [message.to], message })
    }
  }

  /** Passes a message that the member `from` has written to the component that handles its type. */
  #onMessage(from: NodeId, message: Direct): void {
    const { viewChange, catchUp } = this
    switch (message.type) {
      case 'heartbeat':
        this.gossip.receive(from, message)
        this.lease.renew()
        catchUp.check()
        this.gossip.checkProgress()
        viewChange.check()
        break
      case 'batch':
        this.#onBatch(from, message)
        break
      case 'ephemeral':
        this.onEphemeral(message.messages, from)
        break
      case 'propose':
        viewChange.onPropose(from, message)
        break
      case 'nack':
        viewChange.onNack(from, message.id, message.ballot)
        break
      case 'state':
        viewChange.onState(from, message)
        break
      case 'sync':
        viewChange.onSync(from, message)
        break
      case 'synced':
        viewChange.onSynced(from, message.id)
        break
      case 'install':
        viewChange.onInstall(from, message.id)
        break
      case 'fetch':
        this.#onFetch(from, message)
        break
      case 'page':
        this.#onPage(from, message)
        break
      case 'leave':
        this.#onLeave(from, message.accepted)
        break
      default:
        ignoreUnknown(message)
    }
  }

  /** Passes a member's records on to replication, if they belong to the current view and no view change is running. */
  #onBatch(from: NodeId, batch: RecordBatch): void {
    const { viewChange, replication } = this
    // If a member sends records that belong to the view which this node is waiting to install, then that view has
    // already begun. Install it here too, even if the `install` message was lost.
    if (!sameView(batch.view, viewChange.view.id)) viewChange.onInstall(from, batch.view)
    if (!sameView(batch.view, viewChange.view.id) || viewChange.frozen) return
    replication.receive(from, batch)
  }

  /** Serves a transfer. Those of a view change are served only while this node's log is as it has reported it there. */
  #onFetch(from: NodeId, fetch: Fetch): void {
    const { role, promised } = this.viewChange
    const isOutdated = fetch.view && !(isChanging(role) && sameView(fetch.view, promised))
    if (!isOutdated) this.onFetch(from, fetch)
  }

  /**
   * Passes a page of copied records on to catch-up. Closes the link instead if the page has a time far in the future,
   * or records of this node that this node never wrote.
   */
  #onPage(from: NodeId, page: Page): void {
    const { clock, detector, own, self, now } = this
    const peerClockMs = detector.get(from)?.state.clocks.clusterMs
    const isPossible = ({ origin: id, to, time }: PagePart): boolean =>
      clock.isPlausible(time, now.ms, peerClockMs) && (id !== self || to <= own.highestSeq)
    if (page.parts.every(isPossible)) this.catchUp.onPage(from, page)
    else this.results.disconnect(from, 'copies of records that cannot exist')
    this.viewChange.onFetched()
    this.gossip.checkProgress()
  }

  onLeftView(): void {
    this.readiness.check()
    // This node will acknowledge no publishes for a while, so time out the waiting publishes now. Their clients can
    // then try another node.
    this.admission.expire(Number.POSITIVE_INFINITY)
  }

  /** Drops all records, in order to adopt another history. The last values are restored in that history (rule R14). */
  discardHistory(): void {
    const { history, viewChange, orderedLog, own, results, self } = this
    const isUnused = history.roster.nodes.length === 1 && own.highestSeq === 0 && orderedLog.origins.length === 1
    const mayHaveMessages = hasMembers(history.roster) && !isUnused
    if (mayHaveMessages) results.report('history_discarded', { effect: 'every subscriber receives a gap' })
    this.durable.keepValues()
    this.clear()
    this.origin = orderedLog.add(self)
    history.discard(mayHaveMessages)
    viewChange.forgetView()
  }

  /**
   * Marks a peer as leaving. Its heartbeat counter is set to the maximum, so that no older gossip can undo the mark.
   */
  #onLeave(from: NodeId, view: ViewId): void {
    const { detector, gossip, viewChange, now } = this
    const peer = detector.get(from)
    peer?.update({ ...peer.state, leaving: true, ready: false, view, counter: Number.MAX_SAFE_INTEGER }, now.ms)
    gossip.scheduleHeartbeat()
    viewChange.check()
  }

  protected tick(): void {
    this.#runTimers()
    this.followers.flush(this.now.ms)
  }

  /** Does all work that is due: heartbeats, periodic checks, timeouts of publishes, and the sending of records. */
  #runTimers(): void {
    const { ms } = this.now
    // With every heartbeat, also tell the members how far this node holds each log, in case the last report was lost.
    const hasSentHeartbeat = this.gossip.tick()
    if (hasSentHeartbeat) this.replication.replicator.scheduleAck()
    if (ms >= this.#nextCheckMs) this.#checkCluster(ms)
    // Commit if `expire` has appended a publish that was waiting for its producer or its window. In a single-node
    // cluster, no acknowledgement from a peer would arrive to trigger that commit.
    const hasResumed = this.admission.expire(ms)
    if (hasResumed) this.replication.commit()
    if (this.#mayRestore) this.#restore()
    this.replication.flush()
    this.receiver.tick()
    this.sender.flush()
    this.barrier.resumeDue()
  }

  #restore(): void {
    this.durable.restore()
    this.replication.commit()
  }

  /** The periodic check of the cluster: detects failed and slow members, and advances catch-up and view changes. */
  #checkCluster(nowMs: number): void {
    // The longer wait of an idle node is no sign that it is slow.
    const idleMs = this.#idleUntilMs === undefined ? 0 : Math.max(0, this.#nextCheckMs - this.#checkedMs - checkMs)
    this.#checkedMs = nowMs
    this.#idleUntilMs = undefined
    const { detector, replication, viewChange } = this
    const { replicator } = replication

    // Update what is known about the other nodes.
    detector.recordCheck(nowMs, idleMs)
    for (const id of detector.drainRerouted(viewChange.view.members, nowMs)) replicator.onRerouted(id, nowMs)
    this.#checkDepartures(nowMs)
    this.#absentObservers.check()
    this.tombstones.findLaterRecords(nowMs)

    // A publish that still waits must not be stored after a revocation that the others confirm without this node.
    if (this.leaseRefusal) this.admission.expire(Number.POSITIVE_INFINITY)

    // Find the members that are slow to acknowledge records.
    const late = replication.findLate(nowMs - this.options.suspectTimeoutMs / 2)
    for (const peer of detector.all()) {
      if (late.includes(peer.id)) peer.lateMs = nowMs
    }
    viewChange.excludeStalled(replicator.findStalled(nowMs, this.detector.suspectMs))
    this.stalls.check()

    // Advance catch-up, the view change and readiness.
    this.catchUp.check()
    this.gossip.checkProgress()
    if (viewChange.role.name === 'waiting' && !this.isCaughtUp && this.readiness.mayBootstrap) this.#bootstrap()
    viewChange.tick()
    if (!viewChange.frozen) replication.resend()
    this.readiness.check()
    this.clocks.check()

    if (!this.serves || viewChange.busy) return
    this.own.copyValuesForward()
    replication.commit()
    if (this.#isIdle(nowMs)) this.#idleUntilMs = nextBeatMs(nowMs, this.options.heartbeatMs)
  }

  /** True if the live peers are exactly the other members, all are ready and heard from, and all records are committed. */
  #isIdle(nowMs: number): boolean {
    const { members } = this.viewChange.view
    const peers = this.detector.listAlive(nowMs)
    const heardSinceMs = nowMs - maxIdleHeartbeats * this.options.heartbeatMs
    const areWell = peers.every(
      ({ id, state, lastReceivedMs }) => members.includes(id) && state.ready && lastReceivedMs > heardSinceMs,
    )
    return areWell && peers.length === members.length - 1 && this.own.uncommittedBytes === 0
  }

  /** Founds a cluster. This node may hold a partial copy from a cluster that has since died, which it drops. */
  #bootstrap(): void {
    this.discardHistory()
    this.clocks.start()
    this.history.found()
  }

  /** Applies `carillon remove`, logs the members that have failed, and stops dialling nodes that will not return. */
  #checkDepartures(nowMs: number): void {
    const { detector, results } = this
    const living = detector.listAlive(nowMs)
    detector.remove(this.info.removed, nowMs)
    for (const { state } of living) detector.remove(state.info.removed, nowMs)

    for (const peer of detector.all()) {
      const { id, state, reported } = peer
      if (reported === 'forgotten' || detector.isAlive(peer, nowMs)) continue
      peer.reported = 'lost'
      const why = peer.refused || peer.superseded ? 'its process ended unexpectedly' : 'it is silent'
      if (reported === 'alive' && !state.leaving && state.name !== this.options.name)
        results.report('member_lost', { name: state.name, reason: why })

      // Stop dialling a node only if an operator has removed it, or if it left cleanly more than `--dead-node-timeout`
      // ago. A silent node is dialled indefinitely, so that even a long network partition heals. A node that has left
      // is dialled for a while, because it may restart when the nodes in its `--join` are gone, and would then found a
      // second cluster.
      const hasLeftLongAgo = state.leaving && nowMs - peer.aliveMs >= this.options.deadNodeTimeoutMs
      if (!peer.isRemoved && !hasLeftLongAgo) continue
      peer.reported = 'forgotten'
      results.emit({ type: 'forget', peer: id, address: state.address })
    }
  }

  /**
   * Sends a message to each peer directly if the link works in both directions, and otherwise through one neighbour.
   */
  override send(to: readonly NodeId[], message: Direct): void {
    const { detector, self, results } = this
    const direct: NodeId[] = []
    for (const id of to) {
      const peer = detector.get(id)
      const via = peer && detector.chooseRelay(peer, this.now.ms)
      if (via) results.emit({ type: 'send', to: [via.id], message: { type: 'relay', from: self, to: id, message } })
      else direct.push(id)
    }
    if (direct.length > 0) results.emit({ type: 'send', to: direct, message })
  }

  protected leave(): void {
    const { viewChange, history, results, detector } = this
    this.draining = true
    viewChange.leave()
    results.emit({ type: 'send', to: detector.links, message: { type: 'leave', accepted: history.accepted } })
  }

  get hasLeft(): boolean {
    const countsOnThisNode = ({ state }: PeerState): boolean => state.hasQuorum && state.members.includes(this.self)
    return !this.detector.listAlive(this.now.ms).some(countsOnThisNode)
  }

  /** Puts a new view into effect: commits the records that `sync` has agreed on, and resumes the queued publishes. */
  install(sync: Sync, promisedMs: number, previous: View): void {
    const { view } = this.viewChange
    // Make the observers resynchronize. Installing a view changes the log in ways that they cannot learn from the
    // commits that are sent to them.
    this.followers.restart()
    // Reset the link to each excluded member that still has records in flight, which discards those records. Otherwise
    // a slow member would have to read all of them before it reached the heartbeat that says that it has been excluded.
    for (const peer of this.replication.replicator.unconfirmed) {
      const isExcluded = !view.members.includes(peer) && !this.detector.get(peer)?.state.leaving
      if (isExcluded) this.results.emit({ type: 'reconnect', peer })
    }

    install(this, sync, previous.id.ballot === 0)
    this.lease.onInstalled(promisedMs)

    const members = view.members.map((id) => this.#nameOf(id))
    this.results.report('view_installed', { view: viewText(view.id), members })
    if (sync.roster.hasLoss) this.results.report('memory_lost', { effect: 'every subscriber receives a gap' })

    this.readiness.check()
    this.admission.resume()
    this.replication.commit()
    this.gossip.scheduleHeartbeat()
  }

  #nameOf(id: NodeId): string {
    return id === this.self ? this.options.name : (this.detector.get(id)?.state.name ?? id)
  }

  /**
   * Decides which of two running nodes with the same name must stop, and stops this node if it loses. A ready node wins
   * over one that is still joining. Otherwise the newer node wins, because it was presumably started to replace the
   * older one.
   */
  resolveDuplicateName(other: MemberState): void {
    const stays = this.isCaughtUp === other.ready ? this.self > other.id : this.isCaughtUp
    if (stays || this.isLeaving) return
    this.leave()
    this.results.report('duplicate_node_name', { name: other.name, address: other.address })
    const reason = `another node of the cluster is named ${other.name}: give each node a unique --name`
    this.results.emit({ type: 'stop', reason, isBroken: false })
  }

  get #state(): LogState['state'] {
    if (this.draining) return 'draining'
    if (!this.serves) return 'joining'
    return this.viewChange.frozen ? 'frozen' : 'ready'
  }

  /** Describes this node, its view and its peers, for `/cluster` and the metrics. */
  status(now: Now): LogState {
    const { viewChange, admission, allObservers } = this
    const { refusals } = this.readiness.dialled
    const { aheadSeconds } = this.clocks
    const { id, members } = viewChange.view
    const absent = this.#absentObservers.all
    const statuses = this.#memberStatuses(now.ms)
    const leases = statuses.map(({ id }) => ({ id, servingMs: this.lease.servingMsOf(id) }))
    const excluded = leases.filter(({ servingMs }) => Number.isFinite(servingMs))
    return {
      state: this.#state,
      view: { id: viewText(id), members: members.map((member) => this.#nameOf(member)) },
      members: statuses,
      quorum: this.history.quorum,
      ...(refusals.length > 0 && { refusals }),
      ...(aheadSeconds !== undefined && { clock_ahead_seconds: aheadSeconds }),
      ...(!this.serves && { catch_up: this.receiver.describe() }),
      log: { kind: 'mesh' },
      ...(allObservers.length > 0 && { observers: allObservers.map(flattenInfo) }),
      ...(absent.length > 0 && { absent_observers: absent }),
      ...(this.needsLease && { excluded_members: excluded }),
      counters: { views: viewChange.installs },
      gauges: {
        subscribers: this.store.subscribers.waiting,
        publishing: admission.size,
        unacknowledged_bytes: this.own.uncommittedBytes,
        queued_bytes: admission.queuedBytes,
        staged_bytes: this.staging.bytes,
        observers: this.followers.known.length,
      },
    }
  }

  /** Returns the status of this node and of every peer that it knows, sorted by name. */
  #memberStatuses(nowMs: number): MemberStatus[] {
    const { self, detector, viewChange, replication, serves: ready, info } = this
    const alive = [self, ...detector.listAlive(nowMs).map((peer) => peer.id)]
    // Returns the live nodes from which the live node `id` receives nothing directly. `receivesFrom` lists those it
    // does.
    const listUnreachableFrom = (id: NodeId, receivesFrom: readonly NodeId[]): NodeId[] =>
      alive.includes(id) ? alive.filter((other) => other !== id && !receivesFrom.includes(other)) : []
    const others = [...detector.all()].filter((peer) => !peer.superseded && !detector.isForgotten(peer, nowMs))
    const statuses = others.map(
      (peer): MemberStatus => ({
        ...knownMember(peer.id, peer.state),
        self: false,
        state: this.#stateOf(peer, nowMs),
        ready: peer.state.ready,
        in_view: viewChange.view.members.includes(peer.id),
        lag: replication.replicator.lag(peer.id),
        ...peer.state.info,
        heard_ms: Math.round(nowMs - peer.aliveMs),
        unheard: listUnreachableFrom(peer.id, peer.state.receivesFrom),
      }),
    )
    const unheard = listUnreachableFrom(self, detector.listReceivedFrom(nowMs))
    const own = { ...knownMember(self, this.options), ...ownStatus, ready, ...info, unheard }

    // Also list the voting nodes that this node has forgotten or never seen, such as a node that crashed before this
    // node started. Operators need to see such a node in order to remove it.
    const all: MemberStatus[] = [own, ...statuses]
    const absent = { ...ownStatus, self: false, state: 'suspect', ready: false, in_view: false } as const
    for (const { id, name } of [...this.readiness.awaited, ...this.history.roster.nodes]) {
      const isListed = all.some((known) => known.name === name)
      if (isListed || detector.hasDeparted(id)) continue
      const peer = detector.get(id)
      const health = peer && { state: this.#stateOf(peer, nowMs), heard_ms: Math.round(nowMs - peer.aliveMs) }
      all.push({ id, name, address: '', url: '', ...absent, ...health })
    }
    return all.sort(byName)
  }

  /**
   * Returns the state that `/cluster` shows for a peer. A live peer in another view is `partitioned`. While this node
   * copies, it is the one that is outside, so peers are compared with the view of its source.
   */
  #stateOf(peer: PeerState, nowMs: number): MemberStatus['state'] {
    const { source, view } = this.viewChange
    const clusterView = source?.state.view ?? view.id
    if (this.detector.isAlive(peer, nowMs)) return sameView(peer.state.view, clusterView) ? 'alive' : 'partitioned'
    if (peer.state.leaving) return 'left'
    return peer.refused ? 'down' : 'suspect'
  }

  /**
   * Returns the invariants that are broken; only tests call this. Invariants I2, I4 and I13 of the README are
   * instead checked at run time, and reported as `invariant_broken`.
   */
  override audit(): readonly string[] {
    const { promised, view, frozen } = this.viewChange
    const order = compareViews(promised, view.id)
    const broken = [...super.audit()]
    if (order < 0) broken.push('I10: a view beyond what was promised')
    if (order > 0 && !frozen) broken.push('I6: promised a view, and not frozen')
    return broken
  }
}
