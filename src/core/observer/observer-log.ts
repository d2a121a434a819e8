// The replicated log of an observer: a node that serves clients, but is not a member and has no part in views.
//
// An observer follows one source, which is a member or another observer. It applies the commits of that source, and
// forwards publishes to it. `Engine` calls this class as it would call `MeshLog`. Members never wait for an observer.
// An observer shows only committed messages, with the same ids as the members, and refuses clients when it lags by more
// than `--max-observer-lag`.

import type { Refusal } from '../../shared/errors.js'
import { ClusterLog, type PeerInput } from '../cluster/cluster-log.js'
import { withoutDedupKey } from '../cluster/followers.js'
import { lastSeqOf } from '../log/block.js'
import type { Now } from '../log/hybrid-logical-clock.js'
import type { NodeId } from '../log/node-id.js'
import {
  type Committed,
  type Following,
  type Forward,
  isOfObserver,
  type KnownMember,
  knownMember,
  type MemberHeartbeat,
  type ObserverMessage,
  type ObserverState,
  type Page,
  type PeerMessage,
  type Pong,
} from '../peer-messages.js'
import type { LeaseSource, LogContext, LogState, ReplicatedLog } from '../replicated-log.js'
import { byName, flattenInfo, ownStatus } from '../status.js'
import type { DialRefusal, Publish } from '../step.js'
import { FollowedLog } from './followed-log.js'
import { Forwards } from './forwards.js'

/** After this observer stops following a node, it does not choose that node again for this long. */
const avoidMs = 200
/** The maximum number of members whose latest heartbeat counter an observer remembers. */
const maxHeartbeatCounters = 64
/**
 * The interval at which an observer reports its state to the node that it follows, and pings the other nodes that it
 * could follow. The followed node is pinged more often.
 */
const pingOthersMs = 1000

/** A linked node that this observer could follow. */
interface Candidate {
  avoidUntilMs: number
  /**
   * How suitable the candidate is to follow, according to its last `Pong`; higher is better. The value expires after
   * the suspect timeout plus one ping interval.
   */
  rank: number
  rankedMs: number
  /** True if the candidate's previous `Pong` ranked it higher than the node that this observer currently follows. */
  wasBetter: boolean
}

/**
 * An observer buffers incoming commits until they total this many records, and then applies them together. A larger
 * batch would save little, and could exceed a channel's retention limit before its subscribers are woken.
 */
export const maxCollected = 100

const behind: Refusal = {
  code: 'not_ready',
  reason: 'this observer is more than --max-observer-lag behind the members',
}

/**
 * The log of an observer. It receives commits from one member or from another observer, and forwards publishes to that
 * same node. It only applies the order that the members have decided.
 */
export class ObserverLog extends ClusterLog implements ReplicatedLog, LeaseSource {
  readonly presenceTerm = undefined
  readonly isObserver = true
  readonly durable = undefined
  /** An observer may always stop immediately, because no member waits for it. */
  readonly hasLeft = true
  protected readonly acknowledgedEnds = undefined
  readonly notCaughtUp: Refusal = { code: 'not_ready', reason: 'this observer has not caught up with the members' }
  isCaughtUp = false
  /** The header of the source's latest page, which names the history of this observer's records. */
  pageHeader: Pick<Page, 'history' | 'committedIn'>
  viewMembers: readonly KnownMember[] = []
  /** The addresses at which a node is running but rejects this node's connections, each with the reason. */
  refusals: readonly DialRefusal[] = []
  readonly log: FollowedLog
  readonly source: FollowedSource
  readonly forwards: Forwards
  /** All observers of the cluster, as last reported by the node that this observer follows. */
  #directory: readonly ObserverState[] = []
  /** When this node last reported its state, and those of its followers, to its source. */
  #reportedMs = Number.NEGATIVE_INFINITY
  #pingedMs = Number.NEGATIVE_INFINITY
  /** When this observer last asked its source for the records that it lacks. */
  #requestedMs = 0
  /**
   * This observer is known to hold everything that a member had committed by this time. The observer's lag is measured
   * from this time.
   */
  #completeMs = Number.NEGATIVE_INFINITY
  /** The difference between the cluster's clock, as the followed node last reported it, and the monotonic clock. */
  #clockOffsetMs: number
  /**
   * The commits that have arrived since the last tick. They are applied together, just as a member commits all records
   * of one round of acknowledgements together. So a busy observer writes to each subscriber once for many commits, and
   * the further it is behind, the faster it catches up.
   */
  #collected = { commits: [] as Committed[], records: 0 }

  constructor(context: LogContext) {
    super(context)
    this.#clockOffsetMs = context.now.wall - context.now.ms
    this.pageHeader = { history: this.self, committedIn: { ballot: 0, proposer: this.self } }
    this.log = new FollowedLog(this)
    this.source = new FollowedSource(context)
    this.forwards = new Forwards(this)
  }

  memberHeartbeat(): MemberHeartbeat {
    return this.source.memberHeartbeat ?? { member: this.self, counter: 0 }
  }

  get clockMs(): number {
    return this.now.ms + this.#clockOffsetMs
  }

  override get nextMs(): number {
    if (this.#collected.commits.length > 0) return this.now.ms
    return Math.min(this.source.nextMs, this.forwards.nextMs, this.receiver.nextMs, super.nextMs, this.#nextPingMs)
  }

  /**
   * When to ping the followed node next. The interval is at most a tenth of `--max-observer-lag`, because each observer
   * in a chain adds up to one interval to the measured lag.
   *
   * A read that waits at the `ReadBarrier` needs a ping that is sent after the read has arrived. Ping times are whole
   * milliseconds, so that ping is due in the next millisecond.
   */
  get #nextPingMs(): number {
    const askMs = Math.floor(this.barrier.latestMs) + 1
    if (askMs > this.#pingedMs) return askMs
    return this.#pingedMs + Math.min(this.options.heartbeatMs, this.options.maxObserverLagMs / 10)
  }

  protected get isCurrent(): boolean {
    return this.source.isComplete && this.behindMs < this.options.bootstrapMs
  }

  get behindMs(): number {
    return this.now.ms - this.#completeMs
  }

  /**
   * How suitable this observer is to follow: the lowest rank, 1, while it lags, and otherwise twice the number of
   * members.
   */
  get rank(): number {
    return this.behindMs > this.options.suspectTimeoutMs ? 1 : 2 * this.viewMembers.length
  }

  get #ownState(): ObserverState {
    const { self: id, options, serves: ready, info } = this
    return { id, name: options.name, url: options.url, ready, info }
  }

  protected get reportedObservers(): readonly ObserverState[] {
    return [this.#ownState, ...this.#directory.filter(({ id }) => id !== this.self)]
  }

  /**
   * Starts an engine step. If this process was paused for long, the observer treats itself as lagging and
   * resynchronizes. The pause is measured by the wall clock too, because the monotonic clock stops while a machine is
   * suspended.
   */
  override begin(now: Now): void {
    const { retentionMs, maxObserverLagMs, pauseMs } = this.options
    const lostMs = Math.max(now.ms - this.now.ms, now.wall - this.now.wall)
    super.begin(now)
    if (lostMs > Math.min(retentionMs + pauseMs, maxObserverLagMs)) {
      this.#completeMs = Number.NEGATIVE_INFINITY
      this.#leaveSource()
    }
    this.#checkLag()
  }

  #checkLag(): void {
    const isTooFarBehind = this.isCaughtUp && this.behindMs > this.options.maxObserverLagMs
    this.setUnavailable(isTooFarBehind ? behind : undefined)
  }

  /**
   * Updates this observer's lag after the followed node has responded to a request that was sent at `sentMs`. That
   * node's own lag, `behindMs`, is added. So if observers follow each other in a cycle without a member, their lag
   * keeps growing.
   */
  #updateLag(sentMs: number, behindMs: number): void {
    this.#completeMs = Math.max(this.#completeMs, sentMs - behindMs)
    this.#checkLag()
  }

  /**
   * Handles the response to a ping. A response from the source updates this observer's lag and the waiting reads. A
   * response from another node may show that it would be a better source.
   */
  #onPong(from: NodeId, { sentMs, behindMs, isFollowed, rank, have }: Pong): void {
    const { source } = this
    if (from === source.id) {
      this.barrier.onPong(sentMs, have)
      if (source.isComplete && isFollowed) this.#updateLag(sentMs, behindMs)
    }
    const isBetterThanSource = source.setRank(from, rank, this.now.ms)
    if (isBetterThanSource) this.#leaveSource()
  }

  publish(publish: Publish): void {
    const refusal = this.refusal ?? this.leaseRefusal
    if (refusal) this.results.refuse(publish, refusal)
    else this.forwards.append(publish)
  }

  onForward(from: NodeId, forward: Forward): void {
    this.forwards.relay(from, forward)
  }

  protected listEphemeralPeers(): readonly NodeId[] {
    return this.source.id ? [this.source.id] : []
  }

  /** Handles an input from the connections to other nodes: a message, or a change in the state of a link. */
  protected receive(input: PeerInput): void {
    // Apply the buffered commits before handling any other kind of input, because that input may depend on them.
    const type = input.type === 'received' ? input.message.type : undefined
    if (type !== 'committed' && type !== 'forwarded') this.#commitCollected()
    switch (input.type) {
      case 'received':
        this.#dispatch(input.from, input.message)
        break
      case 'receiving':
        if (input.from === this.source.id) this.source.resetTimeout(this.now.ms)
        break
      case 'linked':
        this.forwards.onSourceLost(input.peer)
        this.source.linked(input.peer)
        this.#ping([input.peer])
        this.#chooseSource()
        break
      case 'unlinked':
        this.followers.onUnlinked(input.peer)
        this.forwards.onSourceLost(input.peer)
        this.source.candidates.delete(input.peer)
        if (this.source.id === input.peer) this.#leaveSource()
        break
      case 'dialled':
        this.refusals = input.refusals
        break
      default:
      // All other input types concern only members or JetStream, so an observer ignores them.
    }
  }

  /** Passes a message from another node to its handler. */
  #dispatch(from: NodeId, message: PeerMessage): void {
    if (message.type === 'ephemeral') this.onEphemeral(message.messages, from)

    // These messages come from the nodes that this observer follows or could follow.
    if (message.type === 'pong') this.#onPong(from, message)
    else if (message.type === 'forwarded') this.forwards.onOutcome(from, message)
    else if (from === this.source.id) this.#onSourceMessage(from, message)

    // These messages come from observers that follow this observer.
    if (message.type === 'fetch' && message.purpose === 'follow') this.onFetch(from, message)
    if (isOfObserver(message)) this.followers.receive(from, message)
  }

  /** Handles a message from the node that this observer follows. */
  #onSourceMessage(from: NodeId, message: PeerMessage): void {
    switch (message.type) {
      case 'page':
        this.#onPage(from, message)
        break
      case 'following':
        if (message.transfer === this.receiver.transfers.get(from)?.request.transfer) this.#finishCatchUp(message)
        break
      case 'committed':
        this.#collect(message)
        break
      case 'directory':
        this.#directory = message.observers
        break
      case 'unfollowed':
        if (message.ready) this.#requestMissing()
        else this.#leaveSource()
        break
      default:
      // Ignore all other messages here. They are either requests from observers that follow this node, or meant for
      // members.
    }
  }

  /**
   * Buffers the records in one frame of the transfer. An observer that is not serving clients commits them
   * immediately.
   */
  #onPage(from: NodeId, page: Page): void {
    if (page.transfer !== this.receiver.transfers.get(from)?.request.transfer) return
    const { history, committedIn } = page
    const isForeign = history !== this.pageHeader.history && this.pageHeader.history !== this.self
    this.pageHeader = { history, committedIn }
    if (isForeign) {
      this.#startOver()
      return
    }

    const parts = page.parts.map((part) => ({ ...part, records: part.records.map(withoutDedupKey) }))
    // Stop serving clients when the buffer for copied records is full. Freeing the buffer means committing an
    // incomplete copy of the log, which clients must not see.
    if (this.staging.isFull || this.staging.hasOverflowed) this.#completeMs = Number.NEGATIVE_INFINITY
    const isCommitting = !this.serves && !this.draining
    const result = this.receiver.onPage(from, { ...page, parts }, isCommitting)
    if (result === 'ignored') return
    this.source.resetTimeout(this.now.ms)
    if (result === 'broken') this.#requestMissing()
    else if (isCommitting) this.staging.commit()
  }

  /** Does all work that is due: applies buffered commits, replaces a silent source, and runs the timeouts and pings. */
  protected tick(): void {
    const { ms } = this.now
    this.#commitCollected()
    if (this.source.id && ms >= this.source.nextMs) {
      this.forwards.onSourceLost(this.source.id)
      this.#leaveSource()
    }
    // A publish that still waits must not be stored after a revocation that was confirmed without this worker.
    if (this.leaseRefusal) this.forwards.expire(Number.POSITIVE_INFINITY)
    this.#chooseSource()
    this.forwards.expire(ms)
    this.receiver.tick()
    this.sender.flush()
    this.barrier.resumeDue()
    if (ms >= this.#reportedMs + pingOthersMs) this.#reportAndPing()
    else if (ms >= this.#nextPingMs) this.#ping(this.source.id ? [this.source.id] : [])
  }

  /** Reports this observer and its followers to the source, and pings all nodes that this observer could follow. */
  #reportAndPing(): void {
    this.#reportedMs = this.now.ms
    const observers = this.options.isWorker ? [] : [this.#ownState, ...this.followers.known]
    this.sendToSource({ type: 'observers', observers })
    this.#ping([...this.source.candidates.keys()])
  }

  #ping(to: readonly NodeId[]): void {
    this.#pingedMs = this.now.ms
    if (to.length > 0)
      this.results.emit({ type: 'send', to, message: { type: 'ping', sentMs: Math.floor(this.now.ms) } })
  }

  /**
   * Asks the followed node for the records that this observer lacks. New commits from that node are ignored until its
   * response is complete.
   */
  #requestMissing(): void {
    this.source.isComplete = false
    this.#requestedMs = this.now.ms
    if (this.source.id) this.receiver.open(this.source.id, 'follow', this.staging.logEnds())
  }

  /**
   * Handles the source's message that it has sent everything. Commits the copied records and starts to follow new
   * commits. Requests another transfer instead if records are still missing.
   */
  #finishCatchUp(following: Following): void {
    const { ms } = this.now
    if (!this.log.begin(following)) {
      this.#requestMissing()
      return
    }

    this.receiver.transfers.clear()
    this.receiver.resetProgress()
    const isNews = this.source.onHeartbeat(following.memberHeartbeat, ms)
    this.source.isComplete = true
    this.#clockOffsetMs = following.clockMs - ms
    this.viewMembers = following.members
    this.isCaughtUp = true
    this.#updateLag(this.#requestedMs, following.behindMs)
    // Make this node's own followers resynchronize, but only if the response carried a new member heartbeat. Otherwise
    // observers that follow each other in a cycle would make each other resynchronize endlessly.
    if (isNews) this.followers.restart()
    this.forwards.onCommitted()
  }

  /**
   * Drops all records, because the followed node has another history. Waiting subscriptions are first ended
   * with their cursor. When the subscribers resume from that cursor, they get the same gap event as they would at the
   * followed node.
   */
  #startOver(): void {
    this.setUnavailable({
      code: 'not_ready',
      reason: 'this observer follows other members now, and copies their messages',
    })
    this.isCaughtUp = false
    this.#completeMs = Number.NEGATIVE_INFINITY
    this.clear()
    this.#requestMissing()
  }

  /** Buffers a frame of commits from the source, and applies the buffer once it holds `maxCollected` records. */
  #collect(message: Committed): void {
    const collected = this.#collected
    for (const { records } of message.runs) {
      for (const block of records) collected.records += lastSeqOf(block) - block.seq + 1
    }
    collected.commits.push(message)
    if (collected.records >= maxCollected) this.#commitCollected()
  }

  /** Applies the buffered commits, and then wakes the waiting subscribers and publishers once for all of them. */
  #commitCollected(): void {
    const { commits } = this.#collected
    if (commits.length === 0) return
    this.#collected = { commits: [], records: 0 }
    for (const message of commits) {
      // A commit that cannot be applied starts a new transfer and resets `isComplete`. The rest is then skipped.
      if (this.source.isComplete) this.#commit(message)
    }
    this.log.wake()
    this.forwards.onCommitted()
  }

  /**
   * Applies one frame of commits, or requests a transfer if earlier records are missing. The frame is passed on to this
   * observer's followers only if its member heartbeat is new, so that it cannot travel in a cycle.
   */
  #commit(message: Committed): void {
    const { ms } = this.now
    const isNews = this.source.onHeartbeat(message.memberHeartbeat, ms)
    const isApplied = this.log.onCommitted(message, ms)
    if (!isApplied) this.#requestMissing()
    else if (isNews) this.followers.broadcast(message)
  }

  /**
   * If this observer follows no node, chooses one, requests the missing records, and sends it the waiting publishes.
   */
  #chooseSource(): void {
    const { ms } = this.now
    if (this.source.id) return
    const chosen = this.source.choose(ms)
    if (!chosen) return
    this.staging.drop()
    this.#requestMissing()
    this.#reportAndPing()
    this.forwards.sendWaiting()
  }

  /** Stops following the current source, and chooses another one if possible. */
  #leaveSource(): void {
    this.sendToSource({ type: 'unfollow' })
    this.receiver.transfers.clear()
    this.source.leave(this.now.ms)
    this.#chooseSource()
  }

  sendToSource(message: ObserverMessage): void {
    const { id } = this.source
    if (id) this.results.emit({ type: 'send', to: [id], message })
  }

  protected leave(): void {
    this.forwards.expire(Number.POSITIVE_INFINITY)
    // Otherwise the members would assume that this observer has only lost its link, and still serves clients.
    this.info = { ...this.info, removed: [this.self] }
    this.#reportAndPing()
  }

  get #state(): LogState['state'] {
    if (this.draining) return 'draining'
    return this.serves ? 'ready' : 'joining'
  }

  /** Describes this observer, its source and the members, for `/cluster` and the metrics. */
  status(now: Now): LogState {
    const { self, options, store, forwards, viewMembers, source, staging, serves: ready, refusals } = this
    const own = { ...knownMember(self, options), ...ownStatus, ready, in_view: false, ...this.info }

    // An observer does not monitor each member. It shows all members as alive while its own lag is small.
    const behindMs = Math.round(now.ms - this.#completeMs)
    const state = behindMs > options.suspectTimeoutMs ? 'suspect' : 'alive'
    const member = { ...ownStatus, self: false, ready: true, state, heard_ms: behindMs } as const
    const others = viewMembers.map((known) => ({ ...known, ...member }))

    return {
      state: this.#state,
      view: { id: '', members: viewMembers.map(({ name }) => name) },
      members: [own, ...others].sort(byName),
      observer: {
        source: viewMembers.find(({ id }) => id === source.id)?.name ?? source.id ?? '',
        caught_up: source.isComplete,
        ...(Number.isFinite(behindMs) && { behind_ms: behindMs }),
      },
      observers: this.allObservers.map(flattenInfo),
      ...(refusals.length > 0 && { refusals }),
      ...(!ready && { catch_up: this.receiver.describe() }),
      log: { kind: 'mesh' },
      counters: {},
      gauges: {
        subscribers: store.subscribers.waiting,
        publishing: forwards.waiting,
        unacknowledged_bytes: forwards.bytes,
        staged_bytes: staging.bytes,
        observers: this.followers.known.length,
      },
    }
  }
}

/**
 * Chooses this observer's source, preferring the highest rank. The observer switches when a better node appears, when
 * the link closes, when the source is no longer ready, or when the source passes on no new member heartbeat within the
 * suspect timeout. The last rule lets observers that follow each other in a cycle notice that they are disconnected
 * from the members.
 */
class FollowedSource {
  readonly candidates = new Map<NodeId, Candidate>()
  /** For each member, the highest heartbeat counter that this observer has seen. */
  readonly #heartbeatCounters = new Map<NodeId, number>()
  id: NodeId | undefined
  /** True once the source has sent everything that this observer lacked at its last request. */
  isComplete = false
  memberHeartbeat: MemberHeartbeat | undefined
  /**
   * When the followed node last passed on a new member heartbeat. Initially, this is the time when that node was
   * chosen.
   */
  #lastHeartbeatMs = Number.NEGATIVE_INFINITY

  constructor(private readonly context: LogContext) {}

  get nextMs(): number {
    if (this.id) return this.#lastHeartbeatMs + this.context.options.suspectTimeoutMs
    const availableMs = [...this.candidates.values()].map(({ avoidUntilMs }) => avoidUntilMs)
    return Math.min(...availableMs)
  }

  linked(peer: NodeId): void {
    this.candidates.set(peer, { avoidUntilMs: Number.NEGATIVE_INFINITY, rank: 0, rankedMs: 0, wasBetter: false })
  }

  /**
   * Records the rank of a node that this observer could follow. Returns true if the node outranks the currently
   * followed node for the second time in a row. Once is not enough, because after a view change the members' ranks
   * change at slightly different times.
   */
  setRank(peer: NodeId, rank: number, nowMs: number): boolean {
    const candidate = this.candidates.get(peer)
    const source = this.id && this.candidates.get(this.id)
    if (!candidate) return false
    const { wasBetter } = candidate
    const isBetter = source !== undefined && source !== candidate && source.rank > 0 && rank > source.rank
    candidate.rank = rank
    candidate.rankedMs = nowMs
    candidate.wasBetter = isBetter
    return wasBetter && isBetter
  }

  /** Gives up the current source, and avoids choosing that node again for `avoidMs`. */
  leave(nowMs: number): void {
    const candidate = this.id && this.candidates.get(this.id)
    if (candidate) {
      candidate.avoidUntilMs = nowMs + avoidMs
      candidate.rank = 0
    }
    this.id = undefined
    this.isComplete = false
  }

  /** Chooses the node to follow, at random among the available candidates with the highest rank, and returns its id. */
  choose(nowMs: number): NodeId | undefined {
    const { options, random } = this.context
    const rankOf = ({ rank, rankedMs }: Candidate): number =>
      nowMs - rankedMs <= pingOthersMs + options.suspectTimeoutMs ? rank : 0
    const available = [...this.candidates].filter(([, { avoidUntilMs }]) => avoidUntilMs <= nowMs)
    const topRank = Math.max(...available.map(([, candidate]) => rankOf(candidate)))
    const best = available.filter(([, candidate]) => rankOf(candidate) === topRank)
    const chosen = best[Math.floor(random() * best.length)]
    this.id = chosen?.[0]
    this.#lastHeartbeatMs = nowMs
    return this.id
  }

  /**
   * Restarts the timeout for the followed node while it is sending the records that this observer lacks. That transfer
   * may take a long time, and carries none of the member heartbeats that normally restart the timeout.
   */
  resetTimeout(nowMs: number): void {
    this.#lastHeartbeatMs = nowMs
  }

  /**
   * Records a member heartbeat. Returns false if this heartbeat, or a later heartbeat from the same member, has already
   * arrived.
   */
  onHeartbeat(memberHeartbeat: MemberHeartbeat, nowMs: number): boolean {
    const { member, counter } = memberHeartbeat
    if (counter <= (this.#heartbeatCounters.get(member) ?? 0)) return false
    // Reinsert the member, so that the map stays ordered from least to most recently seen.
    this.#heartbeatCounters.delete(member)
    this.#heartbeatCounters.set(member, counter)
    const [oldest] = this.#heartbeatCounters.keys()
    if (this.#heartbeatCounters.size > maxHeartbeatCounters && oldest) this.#heartbeatCounters.delete(oldest)
    this.memberHeartbeat = memberHeartbeat
    this.#lastHeartbeatMs = nowMs
    return true
  }
}
