// The part of a replicated log that members and observers have in common.
//
// `MeshLog` and `ObserverLog` extend `ClusterLog`, which owns the node's message store, serves polls from that store,
// and lets observers follow this node. Because both kinds of node use the same code, a cursor has the same meaning on
// both.

import type { Refusal } from '../../shared/errors.js'
import { stopping } from '../admission.js'
import { MessageStore } from '../delivery/message-store.js'
import type { CursorContext } from '../delivery/read-position.js'
import { type HybridLogicalClock, type Now, ticksPerMs } from '../log/hybrid-logical-clock.js'
import type { LamportOrderedLog } from '../log/lamport-ordered-log.js'
import { isJetStreamId, type NodeId } from '../log/node-id.js'
import type { LogEnd } from '../log/record.js'
import type { Entry, OriginLog } from '../log/record-store.js'
import type { CoreOptions } from '../options.js'
import type {
  Direct,
  EphemeralMessage,
  Fetch,
  Forward,
  KnownMember,
  MemberHeartbeat,
  ObserverState,
  Page,
  Roster,
  View,
} from '../peer-messages.js'
import type { LogContext, LogInput } from '../replicated-log.js'
import type { Results } from '../results.js'
import { auditOrigins } from '../retention/invariants.js'
import { noInfo } from '../status.js'
import type { Subscribe, Subscriber } from '../step.js'
import type { FailureDetector, PeerState } from './failure-detector.js'
import { Followers } from './followers.js'
import { PageReceiver } from './page-receiver.js'
import { PageSender } from './page-sender.js'
import type { Admissions, Quorum } from './quorum.js'
import { ReadBarrier } from './read-barrier.js'
import { Staging } from './staging.js'
import { Tombstones } from './tombstones.js'

/** The inputs that concern other nodes. */
export type PeerInput = Exclude<
  LogInput,
  { readonly type: 'refreshCursors' | 'tick' | 'drain' | 'info' | 'minimum' | 'leave' }
>

const leaseExpired: Refusal = { code: 'not_ready', reason: 'this node has lost contact with the quorum of its cluster' }

/**
 * The base class of the logs of members and observers. It holds all messages of the cluster in one store, and
 * replicates them to the observers that follow this node.
 */
export abstract class ClusterLog {
  draining = false
  info = noInfo
  /** The fewest members with which this node serves. See `CoreOptions.quorum`. */
  minimum: number
  readonly isStarting = false
  /** Why this node refuses clients although it is caught up, for instance because it reaches too few members. */
  #unavailability: Refusal | undefined
  /** The monotonic time and the wall-clock time of the current engine step. */
  now: Now
  readonly self: NodeId
  readonly options: CoreOptions
  readonly random: () => number
  readonly results: Results
  protected readonly onEphemeral: LogContext['onEphemeral']
  readonly store: MessageStore
  readonly stores: readonly MessageStore[]
  readonly orderedLog: LamportOrderedLog
  readonly tombstones: Tombstones
  readonly followers: Followers
  readonly sender: PageSender
  readonly receiver: PageReceiver
  readonly staging: Staging
  readonly barrier: ReadBarrier = new ReadBarrier(this)

  constructor({ self, options, random, now, results, usage, onPresence, values, onEphemeral }: LogContext) {
    this.now = now
    this.self = self
    this.options = options
    this.minimum = options.quorum
    this.random = random
    this.results = results
    this.onEphemeral = onEphemeral

    const cursors: CursorContext = {
      originStatus: (id, seq) => (isJetStreamId(id) ? 'log_replaced' : this.tombstones.originStatus(id, seq)),
      hasReadAll: (id, reached) => this.tombstones.hasReadAll(id, reached),
      isCurrent: () => this.isCurrent,
    }
    const ageMs = ({ time }: Entry): number => this.clockMs - time / ticksPerMs
    this.store = new MessageStore({ options, results, usage, onPresence, values, cursors, ageMs })
    this.store.hasClusterClock = true
    this.stores = [this.store]
    this.orderedLog = this.store.orderedLog
    this.orderedLog.historyId = () => this.pageHeader.history
    this.orderedLog.clockMs = () => (this.isCaughtUp ? this.clockMs : 0)

    // Last values expire by the Lamport clock, which jumps forward when a node joins whose wall clock is ahead. A value
    // then seems older than the time that has passed on this machine, so its expiry is postponed by the difference.
    this.orderedLog.expiryOf = (entry) => {
      // The monotonic clock stops while the machine is suspended, but the wall clock does not.
      const wallUptimeMs = this.now.wall - now.wall
      const monotonicUptimeMs = this.now.ms - now.ms
      const suspendedMs = Math.max(0, wallUptimeMs - monotonicUptimeMs)
      const localAgeMs = this.now.ms + suspendedMs - entry.acceptedAtMs
      const jumpMs = Math.ceil(ageMs(entry) - localAgeMs)
      return (entry.lastValue?.untilMs ?? 0) + (jumpMs > options.clockToleranceMs ? jumpMs : 0)
    }

    this.tombstones = new Tombstones(this.orderedLog, options, this.store.channels.rules)
    this.followers = new Followers(this)
    this.sender = new PageSender(this)
    this.receiver = new PageReceiver(this)
    this.staging = new Staging(this)
  }

  abstract readonly isObserver: boolean
  /** The refusal that polls and publishes get while this node is still copying messages. */
  abstract readonly notCaughtUp: Refusal
  /** True once this node has copied all messages of its cluster, or has founded the cluster. */
  abstract readonly isCaughtUp: boolean
  /** What the pages that this node sends say about its records. */
  abstract readonly pageHeader: Pick<Page, 'history' | 'committedIn'>
  abstract readonly viewMembers: readonly KnownMember[]
  /** The observers that follow other nodes, as far as those nodes have reported them. */
  protected abstract readonly reportedObservers: readonly ObserverState[]
  /** True if this node has heard from the members so recently that no cluster can have been founded in their place. */
  protected abstract readonly isCurrent: boolean
  /** How many milliseconds this node lags behind the members. It is reported to observers in `Pong`. */
  abstract readonly behindMs: number
  /** How suitable this node is for an observer to follow; higher is better. It is reported to observers in `Pong`. */
  abstract readonly rank: number
  /**
   * Returns the latest member heartbeat, which this node passes on to its observers as proof that it is connected to
   * the cluster.
   */
  abstract memberHeartbeat(): MemberHeartbeat
  /** The current time of the cluster's clock, in milliseconds since 1970. */
  abstract readonly clockMs: number
  /**
   * For each log, a sequence number at or beyond its last acknowledged message. Undefined at an observer, which must
   * ask the node that it follows.
   */
  protected abstract readonly acknowledgedEnds: readonly LogEnd[] | undefined
  /** Handles a publish that an observer has forwarded on behalf of its client. */
  abstract onForward(from: NodeId, forward: Forward): void
  /** Returns the nodes that get the ephemeral messages from the node `from`, apart from this node's followers. */
  protected abstract listEphemeralPeers(from: NodeId | undefined): readonly NodeId[]
  protected abstract receive(input: PeerInput): void
  protected abstract tick(): void
  protected abstract leave(): void

  /** Why this node refuses requests, or undefined if it serves them. */
  get refusal(): Refusal | undefined {
    if (this.draining) return stopping
    return this.#unavailability ?? (this.isCaughtUp ? undefined : this.notCaughtUp)
  }

  /** True for a member with users and other members, and for its workers. See `core/mesh/quorum-lease.ts`. */
  get needsLease(): boolean {
    const { hasUsers, isWorker } = this.options
    return hasUsers && this.minimum > 1 && (isWorker || !this.isObserver)
  }

  /** The refusal for reads and publishes while this node may lack a revocation that has been confirmed without it. */
  get leaseRefusal(): Refusal | undefined {
    return this.needsLease && this.behindMs > this.options.suspectTimeoutMs ? leaseExpired : undefined
  }

  /**
   * Stops serving clients for the given reason, or resumes serving if `refusal` is undefined. Waiting subscribers
   * receive their cursor, so that they can continue at another node.
   */
  setUnavailable(refusal: Refusal | undefined): void {
    const wasServing = this.serves
    this.#unavailability = refusal
    if (!wasServing || !refusal) return
    this.store.subscribers.end()
    this.followers.restart()
    this.results.report('not_ready', { reason: refusal.reason })
  }

  /** Drops every record, as if it had just started. */
  clear(): void {
    const { orderedLog, tombstones, store } = this
    for (const origin of orderedLog.origins) {
      orderedLog.remove(origin.id)
      store.channels.forget(origin)
    }
    // Remove the dropped records from their channels now. This node is not serving clients, and may copy the same
    // records again in its next engine step.
    store.channels.removeForgotten(false)

    tombstones.clear()
    this.staging.clear()
    this.receiver.transfers.clear()
    this.sender.end()
    orderedLog.lastTime = 0
    orderedLog.lastOrigin = ''
    orderedLog.horizon = 0
    orderedLog.lossHorizon = 0
  }

  send(to: readonly NodeId[], message: Direct): void {
    this.results.emit({ type: 'send', to, message })
  }

  get ephemeralRefusal(): Refusal | undefined {
    return this.refusal ?? this.leaseRefusal
  }

  forwardsEphemeral(from: NodeId): boolean {
    return this.followers.hasFollowers || this.listEphemeralPeers(from).some((id) => id !== from)
  }

  /** Sends ephemeral messages along the links that carry the log, in both directions, except back to `from`. */
  forwardEphemeral(messages: readonly EphemeralMessage[], from?: NodeId): void {
    const to = [...this.listEphemeralPeers(from), ...this.followers.ids].filter((id) => id !== from && id !== this.self)
    if (to.length > 0) this.send(to, { type: 'ephemeral', messages })
  }

  /**
   * Handles another node's request for pages of the log. While this node refuses clients, it also refuses such requests
   * from observers.
   */
  onFetch(from: NodeId, fetch: Fetch): void {
    const isAdmitted = fetch.purpose !== 'follow' || this.followers.admits(from)
    if (isAdmitted) this.sender.receive(from, fetch)
    else this.sender.end([from])
  }

  lostUpTo(origin: OriginLog): number {
    return Math.max(origin.floors.forCursor(), this.staging.lostUpTo(origin))
  }

  get unready(): string | undefined {
    return this.refusal?.reason
  }

  get serves(): boolean {
    return this.refusal === undefined
  }

  get nextMs(): number {
    return Math.min(this.store.subscribers.nextMs, this.sender.nextMs, this.barrier.nextMs)
  }

  /** All tenants have the same presence leader. */
  isPresenceLeader(): boolean {
    return true
  }

  /** A node that serves clients has all leases. */
  leasesOf(): undefined {}

  storeOf(): MessageStore {
    return this.store
  }

  begin(now: Now): void {
    this.now = now
  }

  /** Serves a poll, unless this node refuses clients, or the poll must first wait at the `ReadBarrier`. */
  subscribe(request: Subscribe): void {
    const refusal = this.refusal ?? this.leaseRefusal
    if (refusal) {
      this.results.refuse(request, refusal)
      return
    }
    const { subscriber } = request
    const mustWait = subscriber.needsBarrier && this.barrier.mustWait(subscriber, this.acknowledgedEnds)
    if (!mustWait) this.store.subscribers.subscribe(request)
  }

  cancel(subscriber: Subscriber): void {
    this.barrier.reads.delete(subscriber)
    this.store.subscribers.cancel(subscriber)
  }

  /** Handles the inputs that members and observers treat alike, and passes those from other nodes to `receive`. */
  handle(input: LogInput): void {
    switch (input.type) {
      case 'tick':
        this.tick()
        break
      case 'refreshCursors':
        this.store.subscribers.refreshCursors(input.subscribers)
        break
      case 'info':
        this.info = input.info
        break
      case 'minimum':
        this.minimum = input.minimum
        break
      case 'leave':
        this.leave()
        break
      case 'drain':
        // Tell the observers that follow this node to choose another one.
        this.followers.restart()
        this.draining = true
        break
      default:
        this.receive(input)
    }
  }

  end(): void {
    this.orderedLog.records.endStep()
  }

  audit(): readonly string[] {
    return auditOrigins(this.orderedLog)
  }

  /**
   * All observers of the cluster. An observer that has just switched to following another node may be reported by both
   * nodes, and is listed only once.
   */
  get allObservers(): readonly ObserverState[] {
    const observers = [...this.reportedObservers, ...this.followers.known]
    const byId = new Map(observers.map((observer) => [observer.id, observer]))
    return [...byId.values()]
  }
}

/**
 * The interface through which the components of a member, such as gossip and replication, access each other. `MeshLog`
 * implements it.
 */
export interface MemberContext extends ClusterLog {
  /** The log of the records that this node itself has accepted. */
  readonly origin: OriginLog
  readonly clock: HybridLogicalClock
  readonly detector: FailureDetector
  readonly durable: { readonly isRestoring: boolean }
  readonly stalls: { readonly blamed: readonly NodeId[]; readonly leftOut: readonly NodeId[] }
  readonly lacksRooms: boolean
  readonly viewChange: {
    readonly view: View
    readonly frozen: boolean
    readonly hasQuorum: boolean
    readonly source: PeerState | undefined
    readonly installs: number
  }
  readonly history: {
    readonly id: NodeId
    readonly roster: Roster
    readonly quorum: number
    quorumWith(members: readonly NodeId[]): Quorum
    admissionsAmong(candidates: readonly NodeId[]): Admissions
  }
  readonly catchUp: { readonly currentWith: readonly NodeId[] }
}
