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
  type Pulse,
  type SourceClocks,
} from '../peer-messages.js'
import { byName, type DialRefusal, type Now, ownStatus, type Publish } from '../protocol.js'
import { FollowedLog } from './followed-log.js'
import { Forwards } from './forwards.js'

/** How long a node is not asked again after it was not ready. */
const avoidMs = 200
/** Members whose pulse is remembered. */
const pulsesMax = 64

/**
 * Chooses the node to follow. It is left when its link closes, when it says that it is not ready, or when no member is
 * heard through it for the suspicion time. So observers that follow each other in a ring notice that they are cut off.
 */
class Source {
  readonly #context: LogContext
  /** Linked nodes that may be followed, and until when they are avoided. */
  readonly #candidates = new Map<NodeId, number>()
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
    return Math.min(...this.#candidates.values())
  }

  linked(peer: NodeId): void {
    this.#candidates.set(peer, Number.NEGATIVE_INFINITY)
  }

  unlinked(peer: NodeId): void {
    this.#candidates.delete(peer)
  }

  /** True if the source has been silent for too long. */
  isSilent(nowMs: number): boolean {
    return this.id !== undefined && nowMs >= this.nextMs
  }

  leave(nowMs: number): void {
    if (this.id && this.#candidates.has(this.id)) this.#candidates.set(this.id, nowMs + avoidMs)
    this.id = undefined
    this.isComplete = false
  }

  /** Chooses one of the nodes that may be followed now. */
  choose(nowMs: number): NodeId | undefined {
    const able = [...this.#candidates].filter(([, untilMs]) => untilMs <= nowMs).map(([id]) => id)
    this.id = able[Math.floor(this.#context.random() * able.length)]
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
/** How often an observer tells its source that it is there. */
const presenceMs = 1000

/**
 * The log of a node that follows the members, through one of them or through another observer, and passes publishes on
 * to it. It takes no part in views: it applies decisions and makes none.
 */
export class ObserverLog extends ClusterLog implements ReplicatedLog {
  readonly notCaughtUp: Refusal = { code: 'not_ready', reason: 'this observer has not caught up with the members' }
  viewMembers: readonly KnownMember[] = []
  /** Addresses that answer and refuse this node. */
  refusals: readonly DialRefusal[] = []
  readonly log: FollowedLog
  readonly source: Source
  readonly forwards: Forwards
  /** When this node last sent its presence. */
  #presentMs = Number.NEGATIVE_INFINITY
  /** When this node was last caught up with its source. */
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
    const presentMs = this.source.id ? this.#presentMs + presenceMs : Number.POSITIVE_INFINITY
    return Math.min(this.source.nextMs, this.forwards.nextMs, presentMs)
  }

  behindMs(nowMs: number): number {
    return nowMs - this.#completeMs
  }

  /** This node and the observers that follow it. */
  get observers(): readonly ObserverState[] {
    const { self: id, options } = this
    const { name, url } = options
    return [{ id, name, url, ready: this.serves, subscribers: this.waiting }, ...this.otherObservers]
  }

  /**
   * Begins a step. If the machine was suspended, or the process stopped, for longer than messages are kept, the members
   * may have forgotten what this node still has. Then it serves no clients before its next complete answer.
   */
  override begin(now: Now): void {
    const lostMs = Math.max(now.ms - this.now.ms, now.wall - this.now.wall)
    super.begin(now)
    if (!this.isCaughtUp || lostMs <= this.options.retentionMs + pauseMs) return
    this.isCaughtUp = false
    this.#leaveSource()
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
        // Messages of a former source are ignored.
        if (input.from === this.source.id) this.#hear(input.message)
        if (isOfObserver(input.message)) this.followers.receive(input.from, input.message)
        break
      case 'linked':
        this.source.linked(input.peer)
        this.#choose()
        break
      case 'unlinked':
        this.followers.unlinked(input.peer)
        this.source.unlinked(input.peer)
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
      case 'unfollowed':
        if (message.ready) this.#follow()
        else this.#leaveSource()
        break
      case 'forwarded':
        this.forwards.decided(message)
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
    if (this.source.isSilent(ms)) this.#leaveSource()
    this.#choose()
    this.forwards.expire(ms)
    if (this.source.isComplete) this.log.tidy(ms)
    if (this.isCaughtUp && this.behindMs(ms) > this.options.observerLagMs) this.#fallBehind()
    if (this.source.id && ms >= this.#presentMs + presenceMs) this.#present()
  }

  #present(): void {
    this.#presentMs = this.now.ms
    this.send({ type: 'presence', observers: this.observers })
  }

  /** Subscribers get their cursor, and go on at another node. */
  #fallBehind(): void {
    this.isCaughtUp = false
    this.store.subscribers.end()
    this.followers.restart()
    this.results.report('observer_behind', { seconds: Math.round(this.behindMs(this.now.ms) / 1000) })
  }

  /** Asks for what is missing. Until the answer is complete, nothing is taken that the source commits. */
  #follow(): void {
    this.source.isComplete = false
    this.send({ type: 'follow', number: ++this.source.number, have: this.log.reach() })
  }

  #begin(following: Following): void {
    const { ms } = this.now
    if (!this.log.begin(following, ms)) {
      this.#follow()
      return
    }
    this.source.isComplete = true
    this.source.hear(following.pulse, ms)
    this.#completeMs = ms
    this.#clocks = following.clocks
    this.#clocksMs = ms
    this.viewMembers = following.members
    this.isCaughtUp = true
    this.followers.restart()
    this.forwards.committed()
  }

  #commit(message: Committed): void {
    const { ms } = this.now
    const isNews = this.source.hear(message.pulse, ms)
    if (!this.log.take(message, ms)) {
      this.#follow()
      return
    }
    if (isNews) {
      this.#completeMs = ms
      this.isCaughtUp = true
      this.followers.pass(message)
    }
    this.forwards.committed()
  }

  #choose(): void {
    const { ms } = this.now
    if (this.source.id || !this.source.choose(ms)) return
    this.log.restart()
    this.#follow()
    this.#present()
    this.forwards.resend()
  }

  #leaveSource(): void {
    this.send({ type: 'unfollow' })
    this.source.leave(this.now.ms)
    this.#choose()
  }

  send(message: ObserverMessage): boolean {
    const { id } = this.source
    if (id) this.results.emit({ type: 'send', to: [id], message })
    return id !== undefined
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
    const own = { ...knownMember(self, options), ...ownStatus, ready, inView: false, subscribers: this.waiting }
    const behindMs = Math.round(this.behindMs(now.ms))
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
      observers: this.observers,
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
