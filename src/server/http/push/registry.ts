// All push connections of a port and their subscriptions: their quota, and the periodic check that sends heartbeats and
// ends the clients that read too slowly or have lost access.

import type { CounterValues } from '../../../core/metric-names.js'
import type { Delivery } from '../../../core/step.js'
import { displaced, NodeError, shareHint } from '../../../shared/errors.js'
import { missing } from '../../../shared/missing.js'
import { Quota } from '../../../shared/quota.js'
import { sliceFairly } from '../../runtime/fair-slices.js'
import { ShardedTimer, type ShardedWork, shardLimits } from '../../runtime/sharded-timer.js'
import type { Identity } from '../access/authenticator.js'
import type { PortContext } from '../base-request.js'
import { readingMs } from '../connections/connection.js'
import type { SocketBuffers } from '../connections/socket-buffers.js'
import { createErrorResponse, toErrorResponse } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import { isUnready, type NodeHandle } from '../node-handle.js'
import type { HttpRequest } from '../request.js'
import { Compressor } from '../websocket/compressor.js'
import { PushConnection } from './connection.js'
import type { PushSubscription, TransportCounts } from './subscription.js'
import { allSent } from './subscription.js'

/**
 * What the periodic check visits: each connection, and each subscription that was added to a connection. A primary
 * subscription is checked as a part of its connection.
 */
type CheckTarget = PushConnection | PushSubscription

/** The connections, and their added subscriptions, that are checked together. */
interface Shard {
  readonly connections: Set<PushConnection>
  /**
   * The added subscriptions, each with its connection. They include those of a client in the same process, whose
   * connection is exempt from the quota and is therefore not in `connections`.
   */
  readonly subscriptions: Map<PushSubscription, PushConnection>
  /** The time of this shard's latest check. */
  checkedMs: number
}

const allShards = Array.from({ length: shardLimits.count }, (_, index) => index)

/** This many consecutive connections share a shard. They lie close together in memory, which makes the check faster. */
export const shardRun = 32

const expired = new NodeError('unauthorized', 'the token has expired')
const notReady = createErrorResponse('not_ready', 'the node is not ready: reconnect with the last cursor')

/**
 * The number of connections and subscriptions that are checked or ended before other work gets a turn. Thousands of
 * tokens may expire in the same second, and one connection may carry a thousand subscriptions.
 */
const maxChecked = 32

/**
 * The fraction of the heartbeat interval by which a heartbeat may be sent early, so that it shares a packet with a
 * ping. By default this comes to 10 s, which equals the client libraries' ping interval.
 */
const earlyShare = 0.4

/**
 * The first heartbeat is sent early by a random time of up to this fraction of the heartbeat interval. Otherwise
 * clients that have connected together would all get their heartbeats at the same moment.
 */
const jitterShare = 0.2

/**
 * After a late periodic check, pings are sent early, by `factor` times that delay and at most `maxMs`. A client waits
 * only 3 s for a late ping, and on a node that is short of CPU time one garbage collection takes longer. Each further
 * period multiplies the lead by `decay`. One check sends early pings to at most `share` of the connections that it
 * visits, because those that get a ping together are due together from then on.
 */
export const pingLead = { factor: 4, maxMs: 10_000, decay: 0.95, share: 0.15 }

const sizeOf = ({ messages, ephemeral }: Delivery): number =>
  messages.reduce((sum, { head, tail }) => sum + head.length + tail.length, 0) +
  (ephemeral?.reduce((sum, { channel, tail }) => sum + channel.length + tail.length, 0) ?? 0)

export class PushRegistry implements ShardedWork {
  readonly node: NodeHandle
  readonly options: HttpOptions
  /**
   * The time of the latest periodic check. Connections and subscriptions use it as the current time to save reading the
   * clock, which is precise enough for timeouts of several seconds.
   */
  nowMs = Math.floor(performance.now())
  /** The metrics counters of each transport, by the transport's name. */
  readonly counts = new Map<string, TransportCounts>()
  readonly compressor: Compressor
  readonly socketBuffers: SocketBuffers
  #opened = 0
  #slow = 0
  readonly #connections = new Set<PushConnection>()
  readonly #shards = allShards.map((): Shard => ({ connections: new Set(), subscriptions: new Map(), checkedMs: 0 }))
  /** The number of connections and subscriptions in all shards. */
  #targetCount = 0
  readonly #quota: Quota<PushConnection>
  /** The subscriptions that are already scheduled to fetch their next batch of stored messages (`resume`). */
  readonly #resuming = new Set<PushSubscription>()
  /** The subscriptions that wait for room in the socket buffers, each with the size of its next delivery. */
  readonly #postponed = new Map<PushSubscription, number>()
  /**
   * The connections and subscriptions for which the periodic check has queued a task, each with the principal that is
   * charged for that task. See `#isQueued`.
   */
  readonly #queued = new Map<CheckTarget, string | undefined>()
  /** How early pings are sent. See `pingLead`. */
  #leadMs = 0
  /** When the next periodic check should run. */
  #dueMs = 0
  /** How many checks each principal has caused in the current period. See `sliceFairly`. */
  readonly #checkCounts = new Map<string | undefined, number>()
  #timer: ShardedTimer | undefined

  constructor(private readonly context: PortContext) {
    this.node = context.node
    this.options = context.options
    this.compressor = new Compressor(context.options)
    this.socketBuffers = context.connections.socketBuffers
    this.#quota = new Quota(context.options.maxStreamingConnections, context.options)
  }

  /** The open connections. They may open and close while the caller iterates over the set. */
  get connections(): ReadonlySet<PushConnection> {
    return this.#connections
  }

  /** The open subscriptions, except for primary subscriptions. */
  get addedSubscriptions(): Iterable<PushSubscription> {
    return this.#shards.flatMap(({ subscriptions }) => [...subscriptions.keys()])
  }

  /** The number of open connections of all transports. */
  get openCount(): number {
    return [...this.counts.values()].reduce((sum, { open }) => sum + open, 0)
  }

  /**
   * Returns the counters of a transport, such as `sse`. The first call creates them, which adds the transport to the
   * metrics.
   */
  getOrCreateCounts(transport: string): TransportCounts {
    const counts = this.counts.get(transport) ?? { open: 0, delivered: 0 }
    this.counts.set(transport, counts)
    return counts
  }

  counters(): CounterValues {
    return {
      streams_opened: this.#opened,
      streams_slow: this.#slow,
      compression_saved_bytes: this.compressor.savedBytes,
    }
  }

  /** How many more push connections the node can accept, whichever tenant opens them. */
  get capacity(): number {
    return this.#quota.minCapacity
  }

  /** Throws NodeError if this tenant or this user has too many push connections. */
  checkCapacity({ tenant, memoryPrincipal: principal }: HttpRequest): void {
    if (this.#quota.admits(tenant, 1, principal)) return
    const message = `too many streaming connections are open; ${shareHint}`
    throw new NodeError('overloaded', message, { limit: 'streaming_connections' })
  }

  /**
   * Registers a connection, and counts its user as online. Throws NodeError if its tenant or user already has too many
   * connections. A heavier user may lose connections to make room.
   */
  add(connection: PushConnection): void {
    const { request } = connection
    connection.principal = request.memoryPrincipal
    this.checkCapacity(request)
    connection.occupied = request.occupy([], !connection.transport.isPublisher)

    this.#charge(connection)
    connection.shard = Math.floor(this.#opened / shardRun) % shardLimits.count
    this.#opened++
    for (const evicted of this.#quota.reclaim()) {
      if (!evicted.isClosed) evicted.end(createErrorResponse(displaced.code, displaced.reason, displaced))
    }

    this.#connections.add(connection)
    this.#getShard(connection.shard).connections.add(connection)
    this.#startChecking(connection)
  }

  remove(connection: PushConnection): void {
    if (!this.#connections.delete(connection)) return
    this.#release(connection)
    this.#getShard(connection.shard).connections.delete(connection)
    this.#stopChecking()
  }

  addSubscription(subscription: PushSubscription, connection: PushConnection): void {
    this.#getShard(connection.shard).subscriptions.set(subscription, connection)
    this.#startChecking(subscription)
  }

  removeSubscription(subscription: PushSubscription, { shard }: PushConnection): void {
    this.#postponed.delete(subscription)
    if (this.#getShard(shard).subscriptions.delete(subscription)) this.#stopChecking()
  }

  #getShard(index: number): Shard {
    return this.#shards[index] ?? missing()
  }

  /** Adds a connection to the quota and the metrics. */
  #charge(connection: PushConnection): void {
    const { request, principal, counts } = connection
    this.#quota.add(request.tenant, 1, principal)
    this.#quota.usageByPrincipal.track(principal, connection)
    counts.open++
  }

  /** Undoes `#charge`. */
  #release(connection: PushConnection): void {
    const { request, principal, counts } = connection
    this.#quota.add(request.tenant, -1, principal)
    this.#quota.usageByPrincipal.untrack(principal, connection)
    counts.open--
  }

  /** Schedules the first heartbeat, a random time early, and starts the periodic check unless it is running. */
  #startChecking(checked: CheckTarget): void {
    const { heartbeatIntervalMs, pushCheckMs } = this.options
    if (!this.#timer) {
      // The time without connections must not count as a delay of the next check.
      this.nowMs = Math.floor(performance.now())
      this.#dueMs = this.nowMs + pushCheckMs
      for (const shard of this.#shards) shard.checkedMs = this.nowMs
      this.#timer = new ShardedTimer(pushCheckMs, this)
    }
    checked.writtenMs = this.nowMs - Math.floor(Math.random() * heartbeatIntervalMs * jitterShare)
    this.#targetCount++
  }

  /** Undoes `#startChecking`. */
  #stopChecking(): void {
    this.#targetCount--
    if (this.#targetCount > 0) return
    this.#timer?.stop()
    this.#timer = undefined
  }

  countItems(): number {
    return this.#targetCount
  }

  /** Ends all connections, also those without a subscription. */
  drain(): void {
    for (const connection of [...this.#connections]) {
      connection.end(createErrorResponse('draining', 'the node is stopping'))
    }
  }

  /** True if the subscription's user may have this delivery unread, in addition to what it has not read yet. */
  hasRoom(subscription: PushSubscription, delivery: Delivery): boolean {
    const { socketBuffers } = this
    return !socketBuffers.isWatched || socketBuffers.admits(subscription.buffers, sizeOf(delivery))
  }

  /** Returns true if there is no room for the delivery. The subscription is then resumed when there is. */
  postponeIfFull(subscription: PushSubscription, delivery: Delivery): boolean {
    if (this.hasRoom(subscription, delivery)) return false
    this.#postpone(subscription, sizeOf(delivery))
    return true
  }

  #postpone(subscription: PushSubscription, bytes: number): void {
    if (subscription.isClosed) return
    this.#postponed.set(subscription, bytes)
    this.socketBuffers.afterNextCheck(this.#resumePostponed)
  }

  readonly #resumePostponed = (): void => {
    for (const [subscription, bytes] of this.#postponed) {
      if (!this.socketBuffers.admits(subscription.buffers, bytes)) continue
      this.#postponed.delete(subscription)
      this.resumeSoon(subscription, bytes)
    }
    if (this.#postponed.size > 0) this.socketBuffers.afterNextCheck(this.#resumePostponed)
  }

  /**
   * Schedules the subscription to fetch one batch of the stored messages that it has not sent yet. Other work runs
   * between two batches. If others have meanwhile taken the room for `expectedBytes`, the batch is not built in vain.
   */
  resumeSoon(subscription: PushSubscription, expectedBytes = 0): void {
    if (this.#resuming.has(subscription)) return
    this.#resuming.add(subscription)
    this.context.workQueue.defer(() => {
      this.#resuming.delete(subscription)
      if (this.socketBuffers.admits(subscription.buffers, expectedBytes)) subscription.resume()
      else this.#postpone(subscription, expectedBytes)
    }, subscription.request.principal)
  }

  /**
   * The periodic check of the shards with these indexes. It ends the connections and subscriptions whose clients read
   * too slowly, and finds those that need a ping, a heartbeat or a check of their access. Those are queued in slices of
   * `maxChecked`. None is served immediately, because after a pause the node must first read the pongs that have
   * arrived meanwhile.
   */
  check(ms: number, indexes: readonly number[] = allShards): void {
    this.nowMs = Math.floor(ms)
    const periodShare = indexes.length / shardLimits.count
    this.#updateLead(periodShare)

    const due = new Set<PushConnection>()
    const dueSoon: PushConnection[] = []
    const isNodeUnready = isUnready(this.node)
    let visited = 0
    for (const index of indexes) {
      const shard = this.#getShard(index)
      for (const connection of shard.connections) {
        if (this.#isQueued(connection)) continue
        if (this.#isSlow(connection, shard.checkedMs)) this.#endSlowSoon(connection)
        else if (this.#isDue(connection, isNodeUnready)) due.add(connection)
        else if (connection.watch?.isDue(this.nowMs, this.#leadMs)) dueSoon.push(connection)
      }
      for (const [subscription, connection] of shard.subscriptions) {
        if (this.#isQueued(subscription)) continue
        if (this.#isSlow(subscription, shard.checkedMs)) this.#endSlowSoon(subscription)
        else if (this.#hasExpired(subscription.grant) || this.#isIdle(subscription)) due.add(connection)
      }
      shard.checkedMs = this.nowMs
      visited += shard.connections.size
    }

    // Early pings go last, and the most urgent of them first.
    dueSoon.sort((a, b) => (a.watch?.dueMs ?? 0) - (b.watch?.dueMs ?? 0))
    const maxEarly = Math.max(Math.ceil(maxChecked * periodShare), Math.floor(pingLead.share * visited))
    for (const connection of dueSoon.slice(0, maxEarly)) due.add(connection)

    // Serve a connection together with all of its subscriptions, so that their heartbeats can share one packet.
    const all = [...due].flatMap((connection) => [connection, ...connection.addedSubscriptions])
    const unqueued = all.filter((checked) => !this.#isQueued(checked))
    const slices = sliceFairly(unqueued, maxChecked, (checked) => this.#findPrincipal(checked), this.#checkCounts)
    for (const { items, principal } of slices) this.#defer(items, () => this.#runChecks(items), principal)

    const endsPeriod = indexes.includes(shardLimits.count - 1)
    if (endsPeriod) this.#checkCounts.clear()
  }

  /** Sets how early pings are sent, from how late this check is. It covers `periodShare` of one period. */
  #updateLead(periodShare: number): void {
    const neededMs = Math.min(pingLead.factor * (this.nowMs - this.#dueMs), pingLead.maxMs)
    this.#leadMs = Math.max(pingLead.decay ** periodShare * this.#leadMs, neededMs)
    this.#dueMs = this.nowMs + periodShare * this.options.pushCheckMs
  }

  /**
   * True if the periodic check must skip this connection or subscription, because its task is still waiting. A node
   * that is late would otherwise queue the same work again every second. A check of access does not wait for a task in
   * the user's own queue, because the user could prolong its access by filling that queue.
   */
  #isQueued(checked: CheckTarget): boolean {
    if (!this.#queued.has(checked)) return false
    const isOwnWork = this.#queued.get(checked) === undefined
    return isOwnWork || !this.#mayHaveLostAccess(checked)
  }

  /**
   * Returns the principal that is charged if it causes many pings and heartbeats. API keys and the clients of a node
   * without access control have none, because one key or address may stand for all users, unless they ask for more
   * pings than usual. A check of access is always the node's own work.
   */
  #findPrincipal(checked: CheckTarget): string | undefined {
    if (this.#mayHaveLostAccess(checked)) return undefined
    const hasFrequentPings = checked instanceof PushConnection && checked.watch?.isFrequent
    return hasFrequentPings ? checked.request.principal : checked.principal
  }

  /** True if the token has expired, or the credentials must be checked again. */
  #mayHaveLostAccess(checked: CheckTarget): boolean {
    if (checked instanceof PushConnection) return this.#hasExpired(checked.identity) || this.#isStale(checked)
    return this.#hasExpired(checked.grant)
  }

  /** Queues a task for these connections and subscriptions, and keeps them in `#queued` until it runs. */
  #defer(slice: readonly CheckTarget[], work: () => void, principal?: string): void {
    for (const checked of slice) this.#queued.set(checked, principal)
    this.context.workQueue.defer(() => {
      for (const checked of slice) this.#queued.delete(checked)
      work()
    }, principal)
  }

  /** True if a connection is due for a ping, a heartbeat or a check of its credentials, or if it must be ended. */
  #isDue(connection: PushConnection, isNodeUnready: boolean): boolean {
    if (connection.watch?.check(this.nowMs)) return true
    if (isNodeUnready && this.#isStranded(connection)) return true
    return this.#mayHaveLostAccess(connection) || this.#isIdle(connection)
  }

  /**
   * Sends pings and heartbeats to these connections and subscriptions, or ends them. The state of each is tested again,
   * because it may have changed while this work was queued.
   */
  #runChecks(slice: readonly CheckTarget[]): void {
    // Send a heartbeat early if the connection is about to send a ping or another heartbeat, so that both take one
    // system call. System calls are the main cost of an idle connection. Pings are spread evenly over time, so this
    // also keeps heartbeats from all falling due together after a broadcast.
    const earlyMs = earlyShare * this.options.heartbeatIntervalMs
    const idle = new Set(slice.filter((checked) => this.#isIdle(checked, earlyMs)))
    for (const { socket } of idle) socket.cork()

    const caughtUp: PushSubscription[] = []
    for (const checked of slice) {
      if (checked.isClosed) continue
      const isConnection = checked instanceof PushConnection
      if (isConnection) this.#checkConnection(checked)
      else if (this.#hasExpired(checked.grant)) this.#endExpired(checked)

      if (checked.isClosed || !idle.has(checked)) continue
      if (isConnection) this.#probe(checked)
      const subscription = isConnection ? checked.primary : checked
      if (subscription?.isCurrent) caughtUp.push(subscription)
      else subscription?.sendHeartbeat()
    }

    // A subscription that has received all messages gets its heartbeat from the engine, with a fresh cursor.
    if (caughtUp.length > 0) this.node.step({ type: 'refreshCursors', subscribers: caughtUp })
    for (const { socket } of idle) socket.uncork()
  }

  /** Sends a ping or the list of nodes if that is due, and checks whether the client may stay connected. */
  #checkConnection(connection: PushConnection): void {
    connection.watch?.sendIfDue(this.nowMs, this.#leadMs)
    if (this.#hasExpired(connection.identity)) this.#endExpired(connection)
    else if (this.#isStranded(connection)) connection.end(notReady)
    else if (this.#isStale(connection)) void this.#authenticateAgain(connection)
  }

  /** Lets the transport check that the client is still connected. */
  #probe(connection: PushConnection): void {
    connection.probedMs &&= this.nowMs
    // An SSE connection without a primary subscription writes no heartbeat itself, and would be due in every check.
    if (!connection.primary) connection.writtenMs = this.nowMs
    connection.transport.checkClient?.()
  }

  /**
   * True if the client reads too slowly, or if too many messages were skipped while its socket's send buffer was full.
   * Also updates `unsentSinceMs`. `previousMs` is the time of the previous check.
   */
  #isSlow(checked: CheckTarget, previousMs: number): boolean {
    // Look at the socket only after a recent write, or if there is known to be unsent or skipped data. Inspecting every
    // idle socket would cost several CPU cache misses each.
    const mayBeSlow = checked.writtenMs >= previousMs || checked.unsentSinceMs <= previousMs || checked.skippedBytes > 0
    if (!mayBeSlow) return false

    const { options, nowMs } = this
    const { writableLength } = checked.socket
    checked.unsentSinceMs = writableLength === 0 ? allSent : Math.min(checked.unsentSinceMs, nowMs)
    const lateMs = nowMs - checked.unsentSinceMs
    if (lateMs > 0 && checked.skippedBytes > options.maxSkippedBytes) return true
    return lateMs >= options.slowMs + readingMs(writableLength, options)
  }

  /** Schedules the end of a connection whose client reads too slowly. */
  #endSlowSoon(checked: CheckTarget): void {
    this.#defer([checked], () => {
      if (checked.isClosed) return
      this.#slow++
      this.context.counters.recordDisconnect('slow_subscriber', checked.request.clientAddress)
      checked.end('slow')
    })
  }

  /**
   * True if this node is not ready and cannot serve this connection, so that the client should reconnect elsewhere. A
   * node on JetStream may still serve some clients while it is not ready. In that case, only the connections on which
   * it has refused something count as stranded.
   */
  #isStranded({ wasRefused }: PushConnection): boolean {
    return isUnready(this.node) && (wasRefused || !this.node.serves)
  }

  #hasExpired(identity: Identity | undefined): boolean {
    return identity?.untilMs !== undefined && this.nowMs >= identity.untilMs
  }

  #endExpired(checked: CheckTarget): void {
    checked.request.reportAccess('connected', undefined, expired)
    checked.end(toErrorResponse(expired))
  }

  /** True if a heartbeat is due before the next check, or within `earlyMs` after it. */
  #isIdle(checked: CheckTarget, earlyMs = 0): boolean {
    const probedMs = checked instanceof PushConnection ? checked.probedMs : undefined
    const dueMs = (probedMs ?? checked.writtenMs) + this.options.heartbeatIntervalMs
    return dueMs <= this.nowMs + this.options.pushCheckMs + earlyMs
  }

  /** True if the client's credentials were checked so long ago that they must be checked again. */
  #isStale({ checkedMs }: PushConnection): boolean {
    const { authenticator } = this.context
    return authenticator !== undefined && this.nowMs - checkedMs >= authenticator.validMs
  }

  /** Checks the credentials of a connected client again, and ends the connection if they are no longer valid. */
  async #authenticateAgain(connection: PushConnection): Promise<void> {
    connection.checkedMs = this.nowMs
    try {
      await connection.request.authenticateAgain()
    } catch (error) {
      if (!connection.isClosed) connection.end(toErrorResponse(error))
    }
  }
}
