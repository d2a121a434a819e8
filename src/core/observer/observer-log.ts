import type { LogContext, LogInput, LogState, ReplicatedLog } from '../engine.js'
import type { Refusal } from '../errors.js'
import { ticksPerMs } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import type { Entry } from '../log/record-store.js'
import { ClusterLog } from '../mesh/cluster-log.js'
import {
  type Committed,
  type Following,
  type Forward,
  isOfObserver,
  type KnownMember,
  knownMember,
  type Message,
  type ObserverMessage,
  type ObserverState,
  type Pong,
  type Pulse,
  type SourceClocks,
} from '../peer-messages.js'
import { byName, type DialRefusal, flattenInfo, type Now, ownStatus, type Publish } from '../protocol.js'
import { FollowedLog } from './followed-log.js'
import { Forwards } from './forwards.js'

/** How long a node is not asked again after it was not ready. */
const avoidMs = 200
/** Members whose pulse is remembered. */
const pulsesMax = 64
/** How often an observer tells its source that it is there, and pings the others. It pings the source at each heartbeat. */
const pingOthersMs = 1000

/** A node that may be followed. */
interface Candidate {
  avoidUntilMs: number
  /** See `Pong`. It counts for the suspicion time. */
  rank: number
  rankedMs: number
  /** True if its last answer was better than the source's. */
  wasBetter: boolean
}

/**
 * Chooses the node to follow, by rank. It is left for a better one, when its link closes, when it says that it is not
 * ready, or when no member is heard through it for the suspicion time. So observers that follow each other in a ring
 * notice that they are cut off.
 */
class Source {
  readonly #context: LogContext
  readonly candidates = new Map<NodeId, Candidate>()
  /** The last counter of each member. */
  readonly #pulses = new Map<NodeId, number>()
  id: NodeId | undefined
  /** Counts requests. */
  number = 0
  /** Everything that was missing at the last request is here. */
  isComplete = false
  pulse: Pulse | undefined
  /** When a member was last heard through this source, or when it was chosen. */
  #heardMs = Number.NEGATIVE_INFINITY

  constructor(context: LogContext) {
    this.#context = context
  }

  get nextMs(): number {
    if (this.id) return this.#heardMs + this.#context.options.suspectMs
    return Math.min(...[...this.candidates.values()].map(({ avoidUntilMs }) => avoidUntilMs))
  }

  linked(peer: NodeId): void {
    this.candidates.set(peer, { avoidUntilMs: Number.NEGATIVE_INFINITY, rank: 0, rankedMs: 0, wasBetter: false })
  }

  /** Returns true if this node is better than the source for the second time in a row. Views change one node at a time. */
  rank(peer: NodeId, rank: number, nowMs: number): boolean {
    const candidate = this.candidates.get(peer)
    const source = this.id && this.candidates.get(this.id)
    if (!candidate) return false
    const { wasBetter } = candidate
    const isBetter = source !== undefined && source !== candidate && source.rank > 0 && rank > source.rank
    Object.assign(candidate, { rank, rankedMs: nowMs, wasBetter: isBetter })
    return wasBetter && isBetter
  }

  leave(nowMs: number): void {
    const candidate = this.id && this.candidates.get(this.id)
    if (candidate) Object.assign(candidate, { avoidUntilMs: nowMs + avoidMs, rank: 0 })
    this.id = undefined
    this.isComplete = false
  }

  /** Chooses one of the best nodes that may be followed now. */
  choose(nowMs: number): NodeId | undefined {
    const { options, random } = this.#context
    const rankOf = ({ rank, rankedMs }: Candidate): number =>
      nowMs - rankedMs <= pingOthersMs + options.suspectMs ? rank : 0
    const able = [...this.candidates].filter(([, { avoidUntilMs }]) => avoidUntilMs <= nowMs)
    const top = Math.max(...able.map(([, candidate]) => rankOf(candidate)))
    const best = able.filter(([, candidate]) => rankOf(candidate) === top)
    this.id = best[Math.floor(random() * best.length)]?.[0]
    this.#heardMs = nowMs
    return this.id
  }

  /** The source sends what is missing, which may take long. */
  sends(nowMs: number): void {
    this.#heardMs = nowMs
  }

  /** True if the member has not been heard up to here before. */
  hear(pulse: Pulse, nowMs: number): boolean {
    const { member, counter } = pulse
    if (counter <= (this.#pulses.get(member) ?? 0)) return false
    this.#pulses.delete(member)
    this.#pulses.set(member, counter)
    const [oldest] = this.#pulses.keys()
    if (this.#pulses.size > pulsesMax && oldest) this.#pulses.delete(oldest)
    this.pulse = pulse
    this.#heardMs = nowMs
    return true
  }
}

/** A busy process may take no step for so long. */
const pauseMs = 1000

const behind: Refusal = { code: 'not_ready', reason: 'this observer is more than --observer-lag behind the members' }

/**
 * The log of a node that follows the members, through one of them or through another observer, and passes publishes on
 * to it. It takes no part in views: it applies decisions and makes none.
 */
export class ObserverLog extends ClusterLog implements ReplicatedLog {
  readonly announcerTerm = undefined
  readonly notCaughtUp: Refusal = { code: 'not_ready', reason: 'this observer has not caught up with the members' }
  viewMembers: readonly KnownMember[] = []
  /** Addresses that answer and refuse this node. */
  refusals: readonly DialRefusal[] = []
  readonly log: FollowedLog
  readonly source: Source
  readonly forwards: Forwards
  /** All observers of the cluster, as the source named them last. */
  #directory: readonly ObserverState[] = []
  /** When this node last sent its observers. */
  #presentMs = Number.NEGATIVE_INFINITY
  #pingedMs = Number.NEGATIVE_INFINITY
  /** When it last asked its source for what is missing. */
  #askedMs = 0
  /** This node has all that a member had committed by this time. */
  #completeMs = Number.NEGATIVE_INFINITY
  /** What the source said of clocks, and when. */
  #clocks: SourceClocks
  #clocksMs: number

  constructor(context: LogContext) {
    super(context, 2 * context.options.suspectMs)
    const { ms, wall } = context.now
    this.#clocks = { clusterMs: wall, viewSinceMs: wall, latestMs: wall }
    this.#clocksMs = ms
    this.log = new FollowedLog(this)
    this.source = new Source(context)
    this.forwards = new Forwards(this)
  }

  /** The clock of a new member may show less than those of the others. */
  get viewSinceMs(): number {
    return this.#clocks.viewSinceMs - this.options.clockToleranceMs
  }

  get latestMs(): number {
    return Math.max(this.now.wall, this.clockTimes.latestMs)
  }

  get clockTimes(): SourceClocks {
    const ageMs = this.now.ms - this.#clocksMs
    const { clusterMs, latestMs, viewSinceMs } = this.#clocks
    return { clusterMs: clusterMs + ageMs, latestMs: latestMs + ageMs, viewSinceMs }
  }

  pulse(): Pulse {
    return this.source.pulse ?? { member: this.self, counter: 0 }
  }

  ageMs({ time }: Entry): number {
    return this.clockTimes.clusterMs - time / ticksPerMs
  }

  get nextMs(): number {
    return Math.min(this.source.nextMs, this.forwards.nextMs, this.#nextPingMs)
  }

  /** Each observer of a chain seems up to one interval further behind than it is. */
  get #nextPingMs(): number {
    return this.#pingedMs + Math.min(this.options.heartbeatMs, this.options.observerLagMs / 10)
  }

  get currentMs(): number {
    return this.#completeMs - this.options.heartbeatMs
  }

  get behindMs(): number {
    return this.now.ms - this.#completeMs
  }

  get rank(): number {
    return this.behindMs > this.options.suspectMs ? 1 : 2 * this.viewMembers.length
  }

  get #ownState(): ObserverState {
    const { self: id, options, serves: ready, info } = this
    return { id, name: options.name, url: options.url, ready, info }
  }

  protected get reportedObservers(): readonly ObserverState[] {
    return [this.#ownState, ...this.#directory.filter(({ id }) => id !== this.self)]
  }

  /**
   * Begins a step. The monotonic clock stands still while a machine is suspended. After a pause that is longer than
   * messages are kept, the members may also have forgotten what this node still has.
   */
  override begin(now: Now): void {
    const { retentionMs, observerLagMs } = this.options
    const lostMs = Math.max(now.ms - this.now.ms, now.wall - this.now.wall)
    super.begin(now)
    if (lostMs > Math.min(retentionMs + pauseMs, observerLagMs)) {
      this.#completeMs = Number.NEGATIVE_INFINITY
      this.#leaveSource()
    }
    this.#checkLag()
  }

  #checkLag(): void {
    this.hinder(this.isCaughtUp && this.behindMs > this.options.observerLagMs ? behind : undefined)
  }

  /** The source has answered what this node asked at `sentMs`. In a ring of observers, this time never moves on. */
  #reached(sentMs: number, behindMs: number): void {
    this.#completeMs = Math.max(this.#completeMs, sentMs - behindMs)
    this.#checkLag()
  }

  #ponged(from: NodeId, { sentMs, behindMs, isFollowed, rank }: Pong): void {
    const { source } = this
    if (from === source.id && source.isComplete && isFollowed) this.#reached(sentMs, behindMs)
    if (source.rank(from, rank, this.now.ms)) this.#leaveSource()
  }

  publish(publish: Publish): void {
    const { refusal } = this
    if (refusal) this.results.refuse(publish, refusal)
    else this.forwards.append(publish)
  }

  forwarded(from: NodeId, forward: Forward): void {
    this.forwards.relay(from, forward)
  }

  receive(input: LogInput): void {
    switch (input.type) {
      case 'received':
        if (input.message.type === 'pong') this.#ponged(input.from, input.message)
        else if (input.message.type === 'forwarded') this.forwards.decided(input.from, input.message)
        else if (input.from === this.source.id) this.#hear(input.message)
        if (isOfObserver(input.message)) this.followers.receive(input.from, input.message)
        break
      case 'linked':
        this.forwards.lost(input.peer)
        this.source.linked(input.peer)
        this.#ping([input.peer])
        this.#choose()
        break
      case 'unlinked':
        this.followers.unlinked(input.peer)
        this.forwards.lost(input.peer)
        this.source.candidates.delete(input.peer)
        if (this.source.id === input.peer) this.#leaveSource()
        break
      case 'dialled':
        this.refusals = input.refusals
        break
      default:
      // Of members among themselves, or of JetStream.
    }
  }

  /** Handles a message of the source. */
  #hear(message: Message): void {
    const { isComplete, number } = this.source
    switch (message.type) {
      case 'copies':
        if (isComplete) break
        this.source.sends(this.now.ms)
        if (!this.log.stage(message, this.now.ms)) this.#hangup()
        else if (message.last) this.#follow()
        break
      case 'following':
        if (message.number === number) this.#begin(message)
        break
      case 'committed':
        if (isComplete) this.#commit(message)
        break
      case 'directory':
        this.#directory = message.observers
        break
      case 'unfollowed':
        if (message.ready) this.#follow()
        else this.#leaveSource()
        break
      default:
      // Requests of a follower, or of members among themselves.
    }
  }

  #hangup(): void {
    const { id } = this.source
    if (id) this.results.hangup(id, 'copies out of order')
  }

  tick(): void {
    const { ms } = this.now
    if (this.source.id && ms >= this.source.nextMs) {
      this.forwards.lost(this.source.id)
      this.#leaveSource()
    }
    this.#choose()
    this.forwards.expire(ms)
    if (ms >= this.#presentMs + pingOthersMs) this.#present()
    else if (ms >= this.#nextPingMs) this.#ping(this.source.id ? [this.source.id] : [])
  }

  #present(): void {
    this.#presentMs = this.now.ms
    this.send({ type: 'observers', observers: [this.#ownState, ...this.otherObservers] })
    this.#ping([...this.source.candidates.keys()])
  }

  #ping(to: readonly NodeId[]): void {
    this.#pingedMs = this.now.ms
    if (to.length > 0)
      this.results.emit({ type: 'send', to, message: { type: 'ping', sentMs: Math.floor(this.now.ms) } })
  }

  /** Asks for what is missing. Until the answer is complete, nothing is taken that the source commits. */
  #follow(): void {
    this.source.isComplete = false
    this.#askedMs = this.now.ms
    this.send({ type: 'follow', number: ++this.source.number, have: this.log.reach() })
  }

  #begin(following: Following): void {
    const { ms } = this.now
    const isForeign = this.log.isForeignTo(following)
    if (isForeign) this.#startOver()
    if (isForeign || !this.log.begin(following, ms)) {
      this.#follow()
      return
    }
    const isNews = this.source.hear(following.pulse, ms)
    this.source.isComplete = true
    this.#clocks = following.clocks
    this.#clocksMs = ms
    this.viewMembers = following.members
    this.isCaughtUp = true
    this.#reached(this.#askedMs, following.behindMs)
    // Without news, observers in a ring would make each other ask again without end.
    if (isNews) this.followers.restart()
    this.forwards.committed()
  }

  /** Subscribers get their cursor first. With it, they hear of a gap as they would at the source. */
  #startOver(): void {
    this.hinder({ code: 'not_ready', reason: 'this observer follows other members now, and copies their messages' })
    this.isCaughtUp = false
    this.#completeMs = Number.NEGATIVE_INFINITY
    this.log.restart()
    this.clear()
  }

  #commit(message: Committed): void {
    const { ms } = this.now
    const isNews = this.source.hear(message.pulse, ms)
    if (!this.log.take(message, ms)) {
      this.#follow()
      return
    }
    if (isNews) this.followers.pass(message)
    this.forwards.committed()
  }

  #choose(): void {
    const { ms } = this.now
    if (this.source.id || !this.source.choose(ms)) return
    this.log.restart()
    this.#follow()
    this.#present()
    this.forwards.sendWaiting()
  }

  #leaveSource(): void {
    this.send({ type: 'unfollow' })
    this.source.leave(this.now.ms)
    this.#choose()
  }

  send(message: ObserverMessage): void {
    const { id } = this.source
    if (id) this.results.emit({ type: 'send', to: [id], message })
  }

  leave(): void {
    this.forwards.expire(Number.POSITIVE_INFINITY)
  }

  /** Members never wait for an observer. */
  get hasLeft(): boolean {
    return true
  }

  status(now: Now): LogState {
    const { self, options, store, forwards, viewMembers, source, log, serves: ready, refusals } = this
    const own = { ...knownMember(self, options), ...ownStatus, ready, inView: false, ...this.info }
    const behindMs = Math.round(now.ms - this.#completeMs)
    const state = behindMs > options.suspectMs ? 'suspect' : 'alive'
    const member = { ...ownStatus, self: false, ready: true, state, heardMs: behindMs } as const
    const others = viewMembers.map((known) => ({ ...known, ...member }))
    return {
      state: this.draining ? 'draining' : ready ? 'ready' : 'joining',
      view: { id: '', members: viewMembers.map(({ name }) => name) },
      members: [own, ...others].sort(byName),
      observer: {
        source: viewMembers.find(({ id }) => id === source.id)?.name ?? source.id ?? '',
        isCaughtUp: source.isComplete,
        ...(Number.isFinite(behindMs) && { behindMs }),
      },
      observers: this.allObservers.map(flattenInfo),
      ...(refusals.length > 0 && { refusals }),
      log: { kind: 'mesh' },
      counters: {},
      gauges: {
        subscribers: store.subscribers.waiting,
        publishing: forwards.waiting,
        unacknowledged_bytes: forwards.bytes,
        staged_bytes: log.stagedBytes,
        observers: this.otherObservers.length,
      },
    }
  }
}
