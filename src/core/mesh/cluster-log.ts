import { MessageStore } from '../channels/message-store.js'
import { UnknownOrigins } from '../channels/read-position.js'
import type { LogContext } from '../engine.js'
import type { Refusal } from '../errors.js'
import { auditOrigins } from '../invariants.js'
import type { Lamport } from '../log/lamport-order.js'
import { isStreamId, type NodeId } from '../log/node-id.js'
import type { OrderedLog } from '../log/ordered-log.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import { Followers } from '../observer/followers.js'
import type { CoreOptions } from '../options.js'
import type {
  Direct,
  Forward,
  KnownMember,
  ObserverState,
  Pulse,
  Roster,
  SourceClocks,
  View,
  ViewId,
} from '../peer-messages.js'
import { type Now, noInfo, type Poll, type Subscriber } from '../protocol.js'
import { stopping } from '../publishing.js'
import type { Results } from '../results.js'
import type { FailureDetector } from './failure-detector.js'
import type { Quorum } from './quorum.js'
import type { Staging } from './state-transfer.js'
import { Tombstones } from './tombstones.js'

/** How long a slow node may take to learn of a new one, besides the time to notice a silent node. */
const newsMs = 2000

/** What members and observers have in common: one store has all messages of the cluster, and observers may follow. */
export abstract class ClusterLog {
  draining = false
  info = noInfo
  /** True while this node has all messages that it should have. */
  isCaughtUp = false
  /** Why this node serves no clients although it is caught up. */
  #hindrance: Refusal | undefined
  /** The time of the current step. */
  now: Now
  readonly self: NodeId
  readonly options: CoreOptions
  readonly random: () => number
  readonly results: Results
  readonly store: MessageStore
  readonly stores: readonly MessageStore[]
  readonly orderedLog: OrderedLog
  readonly tombstones: Tombstones
  readonly followers: Followers
  readonly #unknownOrigins: UnknownOrigins

  /** `silenceMs`: how long a silent node may go unnoticed. */
  constructor({ self, options, random, now, results, usage, onPresence }: LogContext, silenceMs: number) {
    this.now = now
    this.self = self
    this.options = options
    this.random = random
    this.results = results
    const unknownOrigins = new UnknownOrigins({
      originStatus: (id, seq) => (isStreamId(id) ? 'other_log' : this.tombstones.originStatus(id, seq)),
      viewSince: () => this.viewSinceMs,
      latestMs: () => this.latestMs,
      graceMs: silenceMs + newsMs,
      currentMs: () => this.currentMs,
      originsMax: options.cursorOriginsMax,
      isOver: (id, reached) => this.tombstones.isOver(id, reached),
    })
    this.#unknownOrigins = unknownOrigins
    this.store = new MessageStore({ options, results, usage, onPresence, unknownOrigins, ageMs: this.ageMs.bind(this) })
    this.store.hasClusterClock = true
    this.stores = [this.store]
    this.orderedLog = this.store.orderedLog
    this.tombstones = new Tombstones(this.orderedLog, options)
    this.followers = new Followers(this)
  }

  /** Why polls and publishes are refused while this node is not caught up. */
  abstract readonly notCaughtUp: Refusal
  /** When the view began, by the earliest clock of all nodes. */
  abstract readonly viewSinceMs: number
  /** The latest time that any node's clock shows. */
  abstract readonly latestMs: number
  /** What observers learn of the clocks. */
  abstract readonly clockTimes: SourceClocks
  abstract readonly viewMembers: readonly KnownMember[]
  /** Observers that do not follow this node, as far as other nodes have reported them. */
  protected abstract readonly reportedObservers: readonly ObserverState[]
  /** This node knows all members that there were at this time. */
  abstract readonly currentMs: number
  /** See `Pong`. */
  abstract readonly behindMs: number
  abstract readonly rank: number
  /** Returns the last sign of life of a member. */
  abstract pulse(): Pulse
  /** Returns how long ago a node accepted this message, by the clock of the cluster. */
  abstract ageMs(entry: Entry): number
  /** Takes a publish that an observer has passed on. */
  abstract forwarded(from: NodeId, forward: Forward): void

  /** Why this node takes no requests. */
  get refusal(): Refusal | undefined {
    if (this.draining) return stopping
    return this.#hindrance ?? (this.isCaughtUp ? undefined : this.notCaughtUp)
  }

  /** Stops serving clients for this reason, or goes on. Subscribers get their cursor, and continue at another node. */
  hinder(refusal: Refusal | undefined): void {
    const wasServing = this.serves
    this.#hindrance = refusal
    if (!wasServing || !refusal) return
    this.store.subscribers.end()
    this.followers.restart()
    this.results.report('not_ready', { reason: refusal.reason })
  }

  /** Drops all that this node has copied, as if it had just started. */
  clear(): void {
    const { orderedLog, tombstones, store, self } = this
    for (const origin of orderedLog.origins) {
      if (origin.id === self) continue
      store.channels.forget(origin)
      orderedLog.remove(origin.id)
      this.#unknownOrigins.see(origin.id, Number.NEGATIVE_INFINITY)
    }
    tombstones.clear()
    orderedLog.lastTime = 0
    orderedLog.lastOrigin = ''
    orderedLog.horizon = 0
  }

  get unready(): string | undefined {
    return this.refusal?.reason
  }

  get serves(): boolean {
    return this.refusal === undefined
  }

  storeOf(): MessageStore {
    return this.store
  }

  begin(now: Now): void {
    this.#unknownOrigins.begin(now)
    this.now = now
  }

  poll(poll: Poll): void {
    const { refusal } = this
    if (refusal) this.results.refuse(poll, refusal)
    else this.store.subscribers.poll(poll)
  }

  cancel(subscriber: Subscriber): void {
    this.store.subscribers.cancel(subscriber)
  }

  refreshCursors(subscribers: readonly Subscriber[]): void {
    this.store.subscribers.refreshCursors(subscribers)
  }

  /** Observers look for another source. Publishes under way are finished, and polls wait only for messages. */
  drain(): void {
    this.followers.restart()
  }

  audit(): readonly string[] {
    return auditOrigins(this.orderedLog)
  }

  /** The observers behind this node, without its workers. Workers are observers with the URL of this node. */
  get otherObservers(): readonly ObserverState[] {
    return this.followers.known.filter(({ url }) => url !== this.options.url)
  }

  /** All observers of the cluster. One that has just changed its source is reported twice, and the newer report counts. */
  get allObservers(): readonly ObserverState[] {
    return [...new Map([...this.reportedObservers, ...this.otherObservers].map((each) => [each.id, each])).values()]
  }
}

/** What the parts of a member share. `MeshLog` implements it. */
export interface MemberContext extends ClusterLog {
  /** The log of this node. */
  readonly origin: OriginLog
  readonly lamport: Lamport
  readonly members: FailureDetector
  readonly staging: Staging
  readonly viewChange: {
    readonly view: View
    readonly promised: ViewId
    readonly roster: Roster
    readonly frozen: boolean
    readonly isOut: boolean
    readonly tooFew: number | undefined
    quorumWith(members: readonly NodeId[]): Quorum
  }
  send(to: readonly NodeId[], message: Direct): void
}
