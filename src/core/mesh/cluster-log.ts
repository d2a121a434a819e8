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
import type { Direct, Forward, KnownMember, ObserverState, Pulse, SourceClocks, View } from '../peer-messages.js'
import type { Now, Poll, Resubscribe, Subscriber } from '../protocol.js'
import { stopping } from '../publishing.js'
import type { Results } from '../results.js'
import type { FailureDetector } from './failure-detector.js'
import type { Staging } from './state-transfer.js'
import { Tombstones } from './tombstones.js'

/** How long a slow node may take to learn of a new one, besides the time to notice a silent node. */
const newsMs = 2000

/** What members and observers have in common: one store has all messages of the cluster, and observers may follow. */
export abstract class ClusterLog {
  draining = false
  /** True while this node has all messages that it should have. */
  isCaughtUp = false
  /** True while other nodes refuse this one, and it has never been in a view with another. */
  isRefused = false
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
  constructor({ self, options, random, now, results, usage }: LogContext, silenceMs: number) {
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
      originsMax: options.cursorOriginsMax,
      isOver: (id, reached) => this.tombstones.isOver(id, reached),
    })
    this.#unknownOrigins = unknownOrigins
    this.store = new MessageStore({ options, results, usage, unknownOrigins, ageMs: this.ageMs.bind(this) })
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
  /** Returns the last sign of life of a member. */
  abstract pulse(): Pulse
  /** Returns how long ago a node accepted this message, by the clock of the cluster. */
  abstract ageMs(entry: Entry): number
  /** Takes a publish that an observer has passed on. */
  abstract forwarded(from: NodeId, forward: Forward): void

  /** Why this node takes no requests. */
  get refusal(): Refusal | undefined {
    if (this.draining) return stopping
    return this.isCaughtUp && !this.isRefused ? undefined : this.notCaughtUp
  }

  get unready(): string | undefined {
    return this.refusal?.reason
  }

  get serves(): boolean {
    return this.refusal === undefined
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

  resubscribe(change: Resubscribe): void {
    this.store.subscribers.resubscribe(change)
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

  /** Subscribers that wait at this node, also at its workers. Workers are observers with the URL of this node. */
  get waiting(): number {
    const workers = this.followers.known.filter(({ url }) => url === this.options.url)
    return workers.reduce((sum, { subscribers }) => sum + subscribers, this.store.subscribers.waiting)
  }

  /** The observers behind this node, without its workers. */
  get otherObservers(): readonly ObserverState[] {
    return this.followers.known.filter(({ url }) => url !== this.options.url)
  }
}

/** What the parts of a member share. `MeshLog` implements it. */
export interface MemberContext extends ClusterLog {
  /** The log of this node. */
  readonly origin: OriginLog
  readonly lamport: Lamport
  readonly members: FailureDetector
  readonly staging: Staging
  readonly viewChange: { readonly view: View; readonly frozen: boolean; readonly isOut: boolean }
  send(to: readonly NodeId[], message: Direct): void
}
