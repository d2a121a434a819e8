import type { LogContext, LogInput, LogState, ReplicatedLog } from '../engine.js'
import type { Refusal } from '../errors.js'
import { Lamport, ticksPerMs } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import {
  type Batch,
  compareViews,
  type Direct,
  type FetchResponse,
  type Forward,
  isOfObserver,
  type KnownMember,
  type MemberMessage,
  type MemberState,
  type Pulse,
  type SourceClocks,
  type Sync,
  sameView,
  viewText,
} from '../peer-messages.js'
import type { MemberStatus, Now, Publish } from '../protocol.js'
import { Publishing } from '../publishing.js'
import { ForwardedPublisher } from '../results.js'
import { CatchUp, type Decision } from './catch-up.js'
import { ClusterLog, type MemberContext } from './cluster-log.js'
import { FailureDetector, type Member } from './failure-detector.js'
import { Clocks, Gossip } from './gossip.js'
import { adoptFetched, install } from './install-view.js'
import { Readiness } from './readiness.js'
import { OwnLog, Replication } from './replication.js'
import { isInOrder, Staging, serve } from './state-transfer.js'
import { ViewChange } from './view-change.js'

/** How often the cluster checks itself: normally, and during a change. */
const checkMs = 100
const busyCheckMs = 20
/** After a step that comes this late, the process was paused, and the silence of others means nothing. */
const pauseMs = 1000
const leaseMs = 10_000

/**
 * The log that the nodes keep themselves: every member of the view holds all messages. It connects the parts of the
 * mesh, which find each other here: link → gossip → membership → view → replication.
 */
export class MeshLog extends ClusterLog implements ReplicatedLog, MemberContext {
  readonly notCaughtUp: Refusal = { code: 'not_ready', reason: 'this node is joining its cluster' }
  readonly origin: OriginLog
  readonly lamport: Lamport
  readonly members: FailureDetector
  readonly clocks: Clocks
  readonly readiness: Readiness
  readonly staging = new Staging()
  readonly viewChange: ViewChange
  readonly own: OwnLog
  readonly publishing: Publishing
  readonly replication: Replication
  readonly catchUp: CatchUp
  readonly gossip: Gossip
  #checkedMs = Number.NEGATIVE_INFINITY
  #pulses = 0

  constructor(context: LogContext) {
    super(context, context.options.suspectMs)
    const { self, options, now } = context
    this.isCaughtUp = options.founder
    this.origin = this.orderedLog.add(self)
    this.lamport = new Lamport(now)
    this.members = new FailureDetector(self, options)
    this.clocks = new Clocks(this)
    this.readiness = new Readiness(this)
    this.viewChange = new ViewChange(this)
    this.own = new OwnLog(this)
    this.publishing = new Publishing({
      ...context,
      log: this.own,
      channels: () => this.store.channels,
      refusal: () => this.refusal,
      // R4: this node accepts nothing during a view change.
      isOpen: () => !this.viewChange.frozen,
      copies: () => this.viewChange.view.members.length,
      unconfirmedBytes: () => this.own.uncommittedBytes + this.publishing.queue.bytes,
    })
    this.replication = new Replication(this)
    this.catchUp = new CatchUp(this)
    this.gossip = new Gossip(this)
    this.store.listener = this.followers
  }

  get viewSinceMs(): number {
    return this.clocks.viewSinceMs
  }

  get latestMs(): number {
    return this.clocks.latestMs
  }

  get clockTimes(): SourceClocks {
    return {
      clusterMs: Math.floor(this.lamport.clockMs(this.now.ms)),
      viewSinceMs: Math.max(0, Math.floor(this.viewSinceMs)),
      latestMs: Math.floor(this.latestMs),
    }
  }

  get viewMembers(): readonly KnownMember[] {
    return this.viewChange.view.members.flatMap((id) => {
      const state = id === this.self ? this.options : this.members.get(id)?.state
      return state ? [{ id, name: state.name, address: state.address, url: state.url }] : []
    })
  }

  pulse(): Pulse {
    return { member: this.self, counter: ++this.#pulses }
  }

  ageMs({ time }: Entry): number {
    return this.lamport.clockMs(this.now.ms) - time / ticksPerMs
  }

  get #nextCheckMs(): number {
    return this.#checkedMs + (this.viewChange.busy ? busyCheckMs : checkMs)
  }

  get nextMs(): number {
    const { gossip, replication, publishing, followers } = this
    return Math.min(
      this.#nextCheckMs,
      gossip.nextMs,
      replication.replicator.nextMs,
      publishing.nextMs,
      followers.nextMs,
    )
  }

  /** Starts a step. Lost time must be noticed before any peer is judged by its silence. */
  override begin(now: Now): void {
    const lostMs = now.ms - this.now.ms
    if (lostMs > this.options.retentionMs) this.viewChange.pausedTooLong = true
    if (lostMs > pauseMs) {
      this.members.resetTimers(now.ms)
      this.replication.replicator.resetTimers(now.ms)
    }
    super.begin(now)
  }

  publish(publish: Publish): void {
    this.publishing.publish(publish)
    this.replication.commit()
    this.followers.flush(this.now.ms)
  }

  forwarded(from: NodeId, { observer, number, messages, ack, minCopies }: Forward): void {
    const publisher = new ForwardedPublisher(from, { observer, number })
    this.publish({ type: 'publish', publisher, messages, ack, minCopies })
  }

  receive(input: LogInput): void {
    const { ms } = this.now
    switch (input.type) {
      case 'received':
        if (isOfObserver(input.message)) this.followers.receive(input.from, input.message)
        else dispatch(this, input.from, input.message)
        this.followers.flush(ms)
        break
      case 'linked':
        this.members.link(input.peer, true, ms)
        this.replication.replicator.relinked(input.peer, ms)
        this.gossip.touch()
        this.#work()
        break
      case 'unlinked':
        this.members.link(input.peer, false, ms)
        this.gossip.touch()
        this.followers.unlinked(input.peer)
        break
      case 'refused':
        this.members.refused(input.peer)
        this.viewChange.check()
        break
      case 'dialled':
        this.readiness.dialled = input
        break
      case 'log':
        // Only JetStream has such events.
        break
      default:
        input satisfies never
    }
  }

  tick(): void {
    this.#work()
    this.followers.flush(this.now.ms)
  }

  #work(): void {
    const { ms } = this.now
    // The row goes with each heartbeat, because it may be lost like any message.
    if (this.gossip.tick()) this.replication.replicator.touch()
    if (ms >= this.#nextCheckMs) this.#check(ms)
    this.publishing.expire(ms)
    this.replication.flush()
  }

  #check(nowMs: number): void {
    this.#checkedMs = nowMs
    const { members, replication, viewChange } = this
    const { replicator } = replication
    for (const id of members.rerouted(viewChange.view.members, nowMs)) replicator.rerouted(id, nowMs)
    members.noteOtherViews(viewChange.view.members, nowMs)
    this.tombstones.findLaterRecords(nowMs)
    viewChange.stalled(replicator.stalled(nowMs, this.options.suspectMs))
    viewChange.tick()
    if (!viewChange.frozen) this.catchUp.ahead()
    replication.resend()
    this.staging.clear(nowMs - leaseMs)
    if (this.readiness.check()) this.clocks.start()
    this.clocks.check()
  }

  /** Sends a message directly if both ends hear each other, and otherwise through one neighbour. */
  send(to: readonly NodeId[], message: Direct): void {
    const { members, self, results } = this
    const direct: NodeId[] = []
    for (const id of to) {
      const peer = members.get(id)
      const via = peer && members.neighbourFor(peer, this.now.ms)
      if (via) results.emit({ type: 'send', to: [via.id], message: { type: 'relay', from: self, to: id, message } })
      else direct.push(id)
    }
    if (direct.length > 0) results.emit({ type: 'send', to: direct, message })
  }

  leave(): void {
    this.publishing.expire(Number.POSITIVE_INFINITY)
    this.viewChange.isOut = true
    this.#sayGoodbye()
  }

  get hasLeft(): boolean {
    return !this.members.living(this.now.ms).some(({ state }) => state.members.includes(this.self))
  }

  #sayGoodbye(): void {
    this.results.emit({ type: 'send', to: this.members.links, message: { type: 'leave' } })
  }

  install(sync: Sync, decisions: readonly Decision[]): void {
    const { view } = this.viewChange
    // The log changes in another way than by commits.
    this.followers.restart()
    install(this, sync, decisions)
    this.clocks.installed()
    this.isCaughtUp ||= sync.ready
    const members = view.members.map((id) => this.nameOf(id))
    this.results.report('view_installed', { view: viewText(view.id), members })
    this.publishing.release()
    this.replication.commit()
    this.gossip.touch()
  }

  nameOf(id: NodeId): string {
    return id === this.self ? this.options.name : (this.members.get(id)?.state.name ?? id)
  }

  /**
   * Two living nodes have the same name. The ready one stays. If both are ready, the younger stays, because it replaced
   * the other.
   */
  resolveDuplicateName(other: MemberState): void {
    const stays = this.isCaughtUp === other.ready ? this.self > other.id : this.isCaughtUp
    if (stays || this.viewChange.isOut) return
    this.draining = true
    this.viewChange.isOut = true
    this.#sayGoodbye()
    this.results.report('duplicate_node_name', { name: other.name, address: other.address })
  }

  status(now: Now): LogState {
    return statusOf(this, now.ms)
  }

  /** Only tests call this. I2 and I4 are checked where they could break, and reported as `invariant_broken`. */
  override audit(): readonly string[] {
    const { promised, view, frozen } = this.viewChange
    const order = compareViews(promised, view.id)
    const broken = [...super.audit()]
    if (order < 0) broken.push('I10: a view beyond what was promised')
    if (order > 0 && !frozen) broken.push('I6: promised a view, and not frozen')
    return broken
  }
}

/**
 * Passes a message from the link of `from` to the part that handles it. Relayed messages go one hop: this node passes on
 * only those of the link's own peer.
 */
const dispatch = (mesh: MeshLog, from: NodeId, message: MemberMessage): void => {
  const { members, now, results, self } = mesh
  members.heardFrom(from, now.ms)
  if (message.type !== 'relay') {
    if (message.type !== 'heartbeat') members.noteRoute(from, true, now.ms)
    take(mesh, from, message)
  } else if (message.to === self) {
    members.noteRoute(message.from, false, now.ms)
    take(mesh, message.from, message.message)
  } else if (message.from === from && members.get(message.to)?.linked)
    results.emit({ type: 'send', to: [message.to], message })
}

const take = (mesh: MeshLog, from: NodeId, message: Direct): void => {
  const { viewChange, catchUp } = mesh
  switch (message.type) {
    case 'heartbeat':
      mesh.gossip.receive(from, message)
      viewChange.check()
      break
    case 'batch':
      takeBatch(mesh, from, message)
      break
    case 'propose':
      viewChange.onPropose(from, message.id, message.members)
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
    case 'want':
      for (const copies of serve(mesh, message.wants, viewChange.frozen, catchUp.held)) mesh.send([from], copies)
      break
    case 'copies':
      takeCopies(mesh, from, message)
      break
    case 'leave':
      takeLeave(mesh, from)
      break
    default:
      message satisfies never
  }
}

const takeBatch = (mesh: MeshLog, from: NodeId, batch: Batch): void => {
  const { viewChange, replication } = mesh
  // A member speaks in the view that this node still waits for. That proves that all members hold the target.
  if (!sameView(batch.view, viewChange.view.id)) viewChange.onInstall(from, batch.view)
  if (!sameView(batch.view, viewChange.view.id) || viewChange.pausedTooLong || viewChange.frozen) return
  replication.receive(from, batch)
}

const takeCopies = (mesh: MeshLog, from: NodeId, copies: FetchResponse): void => {
  const { catchUp, viewChange, lamport, members, now, results } = mesh
  const peerClockMs = members.get(from)?.state.clocks.clusterMs
  if (!isInOrder(copies) || !lamport.admits(copies.time, now.ms, peerClockMs)) {
    results.hangup(from, 'copies out of order')
    return
  }
  const last = catchUp.take(from, copies)
  if (viewChange.frozen) viewChange.fetched()
  else if (last) {
    if (!mesh.isCaughtUp && viewChange.view.members.length === 1) adoptFetched(mesh)
    catchUp.ahead()
  }
}

const takeLeave = ({ members, gossip, viewChange, now }: MeshLog, from: NodeId): void => {
  const peer = members.get(from)
  peer?.update({ ...peer.state, leaving: true, counter: Number.MAX_SAFE_INTEGER }, now.ms)
  gossip.touch()
  viewChange.check()
}

const statusOf = (mesh: MeshLog, nowMs: number): LogState => {
  const { draining, viewChange, publishing, readiness, clocks, otherObservers: observers, store } = mesh
  const { refusals } = readiness.dialled
  const { aheadSeconds } = clocks
  const { id, members } = viewChange.view
  return {
    state: draining ? 'draining' : !mesh.serves ? 'joining' : viewChange.frozen ? 'frozen' : 'ready',
    view: { id: viewText(id), members: members.map((member) => mesh.nameOf(member)) },
    members: memberStatuses(mesh, nowMs),
    ...(refusals.length > 0 && { refusals }),
    ...(aheadSeconds !== undefined && { clockAheadSeconds: aheadSeconds }),
    log: { kind: 'mesh' },
    ...(observers.length > 0 && { observers }),
    counters: { views: viewChange.installs },
    gauges: {
      subscribers: store.subscribers.waiting,
      publishing: publishing.size,
      unacknowledged_bytes: mesh.own.uncommittedBytes,
      queued_bytes: publishing.queue.bytes,
      staged_bytes: mesh.staging.bytes,
      observers: observers.length,
    },
  }
}

/** Returns all known nodes, sorted by name. */
const memberStatuses = (mesh: MeshLog, nowMs: number): MemberStatus[] => {
  const { self: id, members, options, waiting: subscribers } = mesh
  const { name, address, url } = options
  const heard = new Set(members.heard(nowMs))
  const alive = [id, ...members.living(nowMs).map((peer) => peer.id)]
  const unheard = alive.filter((other) => other !== id && !heard.has(other))
  const ready = mesh.refusal === undefined
  const mine = { self: true, state: 'alive', inView: true, lag: 0, heardMs: 0, unheard } as const
  const others = [...members.all()].filter(({ superseded }) => !superseded)
  const statuses = others.map((peer) => memberStatus(mesh, peer, nowMs, alive))
  return [{ id, name, address, url, ready, subscribers, ...mine }, ...statuses].sort((a, b) =>
    a.name < b.name ? -1 : 1,
  )
}

const memberStatus = (mesh: MeshLog, peer: Member, nowMs: number, alive: readonly NodeId[]): MemberStatus => {
  const { id, state, aliveMs, hears } = peer
  const { name, address, url, ready, subscribers } = state
  return {
    id,
    name,
    address,
    url,
    self: false,
    state: stateOf(mesh, peer, nowMs),
    ready,
    inView: mesh.viewChange.view.members.includes(id),
    lag: mesh.replication.replicator.lag(id),
    subscribers,
    heardMs: Math.round(nowMs - aliveMs),
    unheard: alive.includes(id) ? alive.filter((other) => other !== id && !hears.has(other)) : [],
  }
}

const stateOf = ({ members, viewChange }: MeshLog, peer: Member, nowMs: number): MemberStatus['state'] => {
  if (members.isAlive(peer, nowMs)) return sameView(peer.state.view, viewChange.view.id) ? 'alive' : 'apart'
  return peer.state.leaving || peer.refused ? 'down' : 'suspect'
}
