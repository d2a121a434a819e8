// The log on NATS JetStream. A node opens a database when a client first uses it, and closes it when it has been idle.
// Loading a busy database takes seconds, so nodes also stand by for each other: they follow the databases whose clients
// may come to them. If a proxy routes clients by database, they do not, and the work and the memory of a node depend
// only on the databases of its own clients.

import { isLeaseDatabase, leaseDatabaseOf, publicDatabaseOf } from '../channels/names.js'
import type { MessageStore } from '../delivery/message-store.js'
import type { LogContext, LogInput, LogState, ReplicatedLog } from '../engine.js'
import { overBudget, overloaded, type Refusal } from '../errors.js'
import type { Announcement, DatabaseEvent, LogEvent, LogRequest, OpenDatabase } from '../jetstream-messages.js'
import { detachString } from '../log/block.js'
import type { Now } from '../log/lamport-order.js'
import type { NodeId } from '../log/node-id.js'
import { shownMs } from '../options.js'
import { byName, type MemberStatus, noInfo, ownStatus } from '../status.js'
import type { Poll, Publish, Subscriber } from '../step.js'
import { StreamDatabase } from './database.js'
import type { SharedState } from './history.js'

export const databaseLimits = {
  /**
   * The maximum number of databases that a node may have open. The node broadcasts all their names in one NATS message,
   * which is limited to 1 MiB.
   */
  open: 3000,
  /** The maximum number of databases that may be open because of one user's requests. */
  openPerPayer: 100,
  /**
   * The number of JetStream streams that one user may create at a node within `creationMs`. It is limited because
   * streams are permanent, and NATS reserves their full size.
   */
  createdPerPayer: 20,
  creationMs: 86_400_000,
  /**
   * A database is closed after this long without requests or subscribers. By then, the presence leases of its users
   * have usually expired.
   */
  idleMs: 120_000,
  /**
   * A node asks the others to stand by once the streams of its clients have this size together. Less is loaded on
   * demand, in about a second.
   */
  standbyBytes: 2 ** 22,
  /** A node opens no database for other nodes once it has this many open, which leaves room for its own clients. */
  standbyOpen: 2000,
  /** How long a starting node waits for the other nodes to answer its first announcement. */
  greetingMs: 500,
  /**
   * How long a node waits before its first member list of a database, after it has announced that it knows the leases.
   * Meanwhile the other nodes hear that, and their last lists arrive. If two nodes published lists together, the less
   * complete list could come last, and subscribers would see a member leave that has only just joined.
   */
  takeoverMs: 500,
}

/** The log on NATS JetStream: one stream for each database. */
export class JetStreamLog implements ReplicatedLog, SharedState {
  draining = false
  /** True until this node has heard the other nodes, and has loaded the databases that they asked it to stand by for. */
  isStarting = true
  info = noInfo
  /**
   * A constant on JetStream. In a mesh, this value changes to make the node republish all presence member lists. Here
   * all nodes read the same stream, so that is never necessary.
   */
  readonly announcerTerm = ''
  readonly counters = { views: 0, stream_fetches: 0, stream_restarts: 0, stream_holes: 0 }
  readonly unconfirmed = { bytes: 0 }
  /** The open databases by name, including the hidden ones that hold their presence leases. */
  readonly #databases = new Map<string, StreamDatabase>()
  /**
   * The databases that the current step has used. Only these are checked afterwards, so that a step does not get slower
   * as more databases are open.
   */
  #touched: StreamDatabase[] = []
  /**
   * The earliest time at which any database needs a tick, not counting the databases that the current step has used.
   */
  #nextMs = Number.POSITIVE_INFINITY
  /** The database of each subscriber's latest poll, so that a cancellation can be routed to it. */
  readonly #asked = new WeakMap<Subscriber, StreamDatabase>()
  /** For each user, the databases whose streams that user has created since `sinceMs`. */
  #created = { sinceMs: 0, byPayer: new Map<string, Set<string>>() }
  readonly #nodes = new KnownNodes(this)
  now: Now
  #number = 0
  #leaving = false
  /** Why and since when NATS has been unreachable. Undefined while this node is connected. */
  #away: { readonly reason: string; readonly sinceMs: number } | undefined
  #wasConnected = false
  /** When the last outage ended that was long enough to make this node not ready. */
  #outageMs = Number.NEGATIVE_INFINITY
  #connectedMs = Number.POSITIVE_INFINITY
  /** The databases that this node must still catch up on before its start is complete. */
  readonly #awaited = new Set<StreamDatabase>()

  constructor(readonly context: LogContext) {
    this.now = context.now
    this.#away = { reason: 'no connection has succeeded yet', sinceMs: Number.NEGATIVE_INFINITY }
  }

  get stores(): readonly MessageStore[] {
    return [...this.#databases.values()].map(({ log }) => log.store)
  }

  get touchedStores(): readonly MessageStore[] {
    return this.#touched.map(({ log }) => log.store)
  }

  storeOf(database: string, open = false, payer?: string): MessageStore | undefined {
    const found = open ? this.#use(database, payer) : this.#databases.get(database)
    return found instanceof StreamDatabase ? found.log.store : undefined
  }

  /**
   * True if this node should publish the presence member lists of this database. That is the job of the oldest node
   * that is up to date on the database's presence leases. As a side effect, this opens the leases if necessary.
   */
  announces(name: string): boolean {
    const database = this.#databases.get(name)
    if (database && !database.leases) this.#use(leaseDatabaseOf(name))
    if (!database?.knowsLeases || !this.#nodes.isOldest(name, this.now.ms)) return false
    const candidateMs = this.#nodes.candidateSinceMs.get(name)
    if (candidateMs === undefined) this.#nodes.announceSoon()
    return this.now.ms >= (candidateMs ?? this.now.ms) + this.takeoverMs
  }

  get takeoverMs(): number {
    return this.#nodes.isAlone(this.now.ms) ? 0 : databaseLimits.takeoverMs
  }

  isInterrupted(name: string): boolean {
    return this.#nodes.isInterrupted(name, this.now.ms)
  }

  /**
   * Why the node is not ready, or undefined. It stays ready during a short reconnection to NATS, and as long as it can
   * serve one of its databases.
   */
  get unready(): string | undefined {
    if (this.draining) return 'this node is stopping'
    if (this.#isLongAway) return this.away?.reason
    if (this.isStarting) return this.loading?.reason ?? 'this node is asking the other nodes for their databases'
    let reason: string | undefined
    for (const { name, failure, reader, usedMs, standbyMs } of this.#databases.values()) {
      // A database that is open only for other nodes says nothing about this node's clients.
      if (isLeaseDatabase(name) || standbyMs - usedMs > databaseLimits.idleMs) continue
      // After an outage, a stream takes no publishes until it has been opened again.
      if (!failure && !reader.loadsSlowly && reader.checkedMs >= this.#outageMs) return undefined
      reason ??= `${name}: ${failure?.reason ?? 'the database is still being loaded from JetStream'}`
    }
    return reason
  }

  get #isLongAway(): boolean {
    return this.#away !== undefined && this.now.ms - this.#away.sinceMs >= this.context.options.suspectMs
  }

  get loading(): Refusal | undefined {
    if (this.#awaited.size === 0) return undefined
    return { code: 'not_ready', reason: 'this node is still loading the databases of the other nodes from JetStream' }
  }

  /** The refusal that every publish gets while NATS is unreachable. Undefined while this node is connected. */
  get away(): Refusal | undefined {
    return this.#away && { code: 'not_ready', reason: `NATS is unreachable: ${this.#away.reason}` }
  }

  get serves(): boolean {
    return this.#wasConnected && !this.draining
  }

  get nextMs(): number {
    return this.#touched.reduce((ms, { nextMs }) => Math.min(ms, nextMs), Math.min(this.#nextMs, this.#nodes.nextMs))
  }

  begin(now: Now): void {
    this.#nextMs = this.nextMs
    this.now = now
    this.#touched = []
  }

  takeNumber(): number {
    return ++this.#number
  }

  publish(publish: Publish): void {
    const database = this.#use(publish.messages[0]?.database ?? '', publish.payer)
    if (database instanceof StreamDatabase) database.publish(publish)
    else this.context.results.refuse(publish, database)
  }

  poll(poll: Poll): void {
    const database = this.#use(poll.database, poll.subscriber.payer)
    if (database instanceof StreamDatabase) {
      this.#asked.set(poll.subscriber, database)
      database.poll(poll)
    } else this.context.results.refuse(poll, database)
  }

  cancel(subscriber: Subscriber): void {
    this.#asked.get(subscriber)?.cancel(subscriber)
  }

  refreshCursors(subscribers: readonly Subscriber[]): void {
    for (const database of this.#databases.values())
      database.log.store.subscribers.refreshCursors(
        subscribers.filter((subscriber) => this.#asked.get(subscriber) === database),
      )
  }

  /** Returns the database, which is opened at its first use, or why it cannot be opened. */
  #use(name: string, payer?: string): StreamDatabase | Refusal {
    const database = this.#databases.get(name) ?? this.#open(name, payer)
    if (database instanceof StreamDatabase) this.#touched.push(database)
    return database
  }

  #open(name: string, payer: string | undefined): StreamDatabase | Refusal {
    const chargedTo = isLeaseDatabase(name) ? this.#use(publicDatabaseOf(name), payer) : payer
    if (typeof chargedTo === 'object' && !(chargedTo instanceof StreamDatabase)) return chargedTo
    const refusal = chargedTo instanceof StreamDatabase ? undefined : (this.away ?? this.#checkRoom(payer))
    if (refusal) return refusal
    const database = new StreamDatabase(detachString(name), this, this.context, chargedTo)
    this.#databases.set(database.name, database)
    if (chargedTo instanceof StreamDatabase) chargedTo.leases = database
    database.reader.open()
    return database
  }

  #checkRoom(payer: string | undefined): Refusal | undefined {
    const { open, openPerPayer } = databaseLimits
    if (payer !== undefined && this.#sum(({ chargedTo }) => Number(chargedTo === payer)) >= openPerPayer)
      return overBudget(`a subject opens at most ${openPerPayer} databases at a node: unused ones close in two minutes`)
    if (this.#public.length < open) return undefined
    return overloaded('databases', `a node has at most ${open} databases open: route them over more nodes`)
  }

  chargeStream(database: string, payer: string | undefined): Refusal | undefined {
    const { createdPerPayer, creationMs } = databaseLimits
    if (payer === undefined) return undefined
    if (this.now.ms - this.#created.sinceMs > creationMs) this.#created = { sinceMs: this.now.ms, byPayer: new Map() }
    const created = this.#created.byPayer.get(payer) ?? new Set()
    if (created.size >= createdPerPayer && !created.has(database))
      return overBudget(`a subject creates at most ${createdPerPayer} databases a day: publish first with an API key`)
    this.#created.byPayer.set(payer, created.add(database))
    return undefined
  }

  /** The open databases, without the hidden ones for presence leases. */
  get #public(): readonly StreamDatabase[] {
    return [...this.#databases.values()].filter(({ name }) => !isLeaseDatabase(name))
  }

  #sum(of: (database: StreamDatabase) => number): number {
    let sum = 0
    for (const database of this.#databases.values()) sum += of(database)
    return sum
  }

  receive(input: LogInput): void {
    if (input.type === 'log') this.#heard(input.event)
  }

  #heard(event: LogEvent): void {
    switch (event.type) {
      case 'connected':
        if (this.#wasConnected && this.#isLongAway) this.#outageMs = this.now.ms
        this.#away = undefined
        this.#wasConnected = true
        this.#connectedMs = this.now.ms
        this.#nodes.announce(this.now.ms)
        for (const { reader } of this.#touchAll()) reader.open()
        break
      case 'away':
        this.#away = { reason: event.reason, sinceMs: this.#away?.sinceMs ?? this.now.ms }
        for (const { reader } of this.#touchAll()) reader.lose(event.reason)
        break
      case 'heard':
        this.#nodes.heard(event.announcement, this.now.ms)
        for (const { name, hasStream } of event.announcement.databases) {
          const reader = this.#databases.get(name)?.reader
          if (hasStream && reader?.state === 'absent') reader.check()
        }
        if (event.announcement.needsStandby) this.#standBy(event.announcement)
        break
      default:
        this.#pass(event)
    }
  }

  /** Opens the databases that another node's clients use, and keeps them open. */
  #standBy({ id, databases }: Announcement): void {
    if (id === this.context.self || this.#nodes.isRouted(this.#public)) return
    for (const { name, isUsed, hasStream } of databases) {
      const isNew = !this.#databases.has(name)
      if (!isUsed || !hasStream || (isNew && this.#databases.size >= databaseLimits.standbyOpen)) continue
      const database = this.#use(name)
      if (!(database instanceof StreamDatabase)) continue
      if (isNew) database.usedMs = Number.NEGATIVE_INFINITY
      database.standbyMs = this.now.ms
      if (this.isStarting && !database.reader.isLoaded) this.#awaited.add(database)
    }
    // Refuse the requests that are already queued, so that their clients try another node.
    for (const database of this.#awaited) database.changed()
  }

  #pass(event: DatabaseEvent): void {
    const database = this.#databases.get(event.database)
    if (!database) return
    const { creates } = database.reader
    this.#touched.push(database)
    database.heard(event)
    // Announce a newly created stream immediately, because subscribers at other nodes may be waiting for it.
    if (creates && database.reader.stream) this.#nodes.announceSoon()
  }

  #touchAll(): readonly StreamDatabase[] {
    this.#touched = [...this.#databases.values()]
    return [...this.#touched]
  }

  tick(): void {
    this.#nodes.tick(this.now.ms)
    this.#nextMs = Number.POSITIVE_INFINITY
    for (const database of this.#touchAll()) database.tick()
    for (const database of this.#public) {
      const idleMs = this.now.ms - Math.max(database.usedMs, database.standbyMs)
      if (idleMs > databaseLimits.idleMs && database.publishing.size === 0) this.#close(database)
    }
    if (this.isStarting) this.#continueStart()
  }

  #continueStart(): void {
    for (const database of this.#awaited) {
      // A stream that no other node can read either must not keep this node from serving the other databases.
      const isAbandoned = this.now.ms - database.standbyMs > this.context.options.suspectMs
      if (database.reader.isSteady || (isAbandoned && database.reader.failure)) this.#awaited.delete(database)
    }
    const hasGreeted = !this.#away && this.now.ms >= this.#connectedMs + databaseLimits.greetingMs
    if (hasGreeted && this.#awaited.size === 0) this.isStarting = false
  }

  #close(database: StreamDatabase): void {
    if (database.leases) this.#close(database.leases)
    database.publishing.expire(Number.POSITIVE_INFINITY)
    database.reset()
    this.#databases.delete(database.name)
    this.#awaited.delete(database)
    this.ask({ type: 'close', database: database.name })
  }

  drain(): void {
    for (const database of this.#databases.values()) database.drain()
  }

  leave(): void {
    for (const { publishing } of this.#databases.values()) publishing.expire(Number.POSITIVE_INFINITY)
    this.#leaving = true
    this.#nodes.announce(this.now.ms)
  }

  /** Always true: on JetStream no node waits for another's acknowledgements, so a node can leave immediately. */
  get hasLeft(): boolean {
    return true
  }

  ask(request: LogRequest): void {
    this.context.results.emit({ type: 'log', request })
  }

  /** The announcement with which this node tells the other nodes its address, load and open databases. */
  get announcement(): Announcement {
    const { self, options } = this.context
    const { name, url } = options
    const ready = this.unready === undefined
    const isUsed = ({ usedMs }: StreamDatabase): boolean => this.now.ms - usedMs <= databaseLimits.idleMs
    const databases = this.#public.map((database) => {
      const { name, reader, knowsLeases } = database
      return {
        name,
        hasStream: reader.stream !== undefined,
        knowsLeases,
        isUsed: isUsed(database) && !database.failure,
      }
    })
    const usedBytes = this.#sum((database) => (isUsed(database) ? (database.reader.stream?.bytes ?? 0) : 0))
    const isRouted = this.#nodes.isRouted(this.#public)
    const needsStandby = !isRouted && usedBytes >= databaseLimits.standbyBytes
    // If a proxy seems to route clients by database, announce a weight of 0. That takes this node out of load
    // balancing, where a client that it disconnected would only come back.
    const info = isRouted ? { ...this.info, processes: 0, weight: 0 } : this.info
    return { id: self, name, url, ready, leaving: this.#leaving, info, needsStandby, databases }
  }

  status(now: Now): LogState {
    const { unready } = this
    const members = this.#nodes.statuses(now.ms)
    const inView = members.filter((member) => member.inView).map(({ name }) => name)
    const streams = [...this.#databases.values()].map((database) => database.status())
    return {
      state: this.draining ? 'draining' : unready === undefined ? 'ready' : this.#wasConnected ? 'frozen' : 'joining',
      view: { id: 'jetstream', members: inView },
      members,
      log: {
        kind: 'jetstream',
        state: this.away ? 'away' : 'connected',
        ...(unready !== undefined && { reason: unready }),
        streams,
      },
      counters: this.counters,
      gauges: {
        subscribers: this.#sum(({ waiting }) => waiting),
        publishing: this.#sum(({ publishing }) => publishing.size),
        unacknowledged_bytes: this.unconfirmed.bytes,
        queued_bytes: 0,
        staged_bytes: 0,
        stream_lag: streams.reduce((sum, { lag }) => sum + lag, 0),
      },
    }
  }

  audit(): readonly string[] {
    return []
  }
}

/** A node announces itself once in this many heartbeats. */
const heartbeatsPerAnnouncement = 4
/** The maximum number of other nodes whose announcements are remembered. */
const othersMax = 4096

interface Other {
  announcement: Announcement
  /** The databases that the node had open when it last announced itself, by name. */
  databases: ReadonlyMap<string, OpenDatabase>
  heardMs: number
  /** True once this node has logged that the other node has gone silent. */
  isLost?: true
}

/**
 * Tracks the other nodes that use the same NATS streams, by their announcements. The list is used to balance clients,
 * and to choose which node publishes each database's member lists.
 */
class KnownNodes {
  /** For each database, the time since which this node has continuously offered to publish the member lists. */
  candidateSinceMs: ReadonlyMap<string, number> = new Map()
  readonly #others = new Map<NodeId, Other>()
  #announcedMs = Number.NEGATIVE_INFINITY

  constructor(readonly log: JetStreamLog) {}

  get nextMs(): number {
    return this.#announcedMs + heartbeatsPerAnnouncement * this.log.context.options.heartbeatMs
  }

  announce(nowMs: number): void {
    const { announcement } = this.log
    const offered = announcement.databases.filter(({ knowsLeases }) => knowsLeases && announcement.ready)
    this.candidateSinceMs = new Map(offered.map(({ name }) => [name, this.candidateSinceMs.get(name) ?? nowMs]))
    this.#announcedMs = nowMs
    this.log.ask({ type: 'announce', announcement })
  }

  announceSoon(): void {
    this.#announcedMs = Number.NEGATIVE_INFINITY
  }

  tick(nowMs: number): void {
    if (nowMs < this.nextMs) return
    this.announce(nowMs)
    const { options } = this.log.context
    const announced = [...this.#others.values()].map(({ announcement }) => announcement)
    const removed = [this.log, ...announced].flatMap(({ info }) => info.removed)
    for (const [id, other] of this.#others) {
      if (this.#isAlive(other, nowMs)) continue
      this.#reportLoss(other)
      const isOver = nowMs - other.heardMs >= shownMs(other.announcement.leaving, options)
      if (isOver || removed.includes(id)) this.#others.delete(id)
    }
  }

  #isAlive({ announcement, heardMs }: Other, nowMs: number): boolean {
    return !announcement.leaving && nowMs - heardMs < this.log.context.options.suspectMs
  }

  /**
   * Logs that another node has gone silent, unless this node cannot reach NATS itself, in which case the silence means
   * nothing.
   */
  #reportLoss(other: Other): void {
    const { leaving, name } = other.announcement
    if (leaving || other.isLost || this.log.away) return
    other.isLost = true
    this.log.context.results.report('member_lost', { name, why: 'it is silent' })
  }

  heard(announcement: Announcement, nowMs: number): void {
    if (announcement.id === this.log.context.self) return
    // A restarted node has the same name and a newer id, and replaces the entry of its previous run.
    for (const [id, other] of this.#others)
      if (other.announcement.name === announcement.name && id < announcement.id) {
        this.#reportLoss(other)
        this.#others.delete(id)
      }
    const databases = new Map(announcement.databases.map((database) => [database.name, database]))
    const isNew = !this.#others.has(announcement.id)
    if (isNew && this.#others.size >= othersMax) return
    this.#others.set(announcement.id, { announcement, databases, heardMs: nowMs })
    // Answer a new node's announcement promptly. The oldest node publishes the presence member lists, and the new node
    // would assume that role until it learns that older nodes exist.
    if (isNew) this.announceSoon()
  }

  isAlone(nowMs: number): boolean {
    return ![...this.#others.values()].some((other) => this.#isAlive(other, nowMs))
  }

  /** True if no older node is alive, ready, and up to date on the presence leases of this database. */
  isOldest(database: string, nowMs: number): boolean {
    for (const [id, other] of this.#others) {
      const isAble = other.announcement.ready && other.databases.get(database)?.knowsLeases
      if (id < this.log.context.self && isAble && this.#isAlive(other, nowMs)) return false
    }
    return true
  }

  isInterrupted(database: string, nowMs: number): boolean {
    const alive = [...this.#others.values()].filter((other) => this.#isAlive(other, nowMs))
    const open = alive.flatMap(({ databases }) => databases.get(database) ?? [])
    return open.length > 0 && !open.some(({ knowsLeases }) => knowsLeases)
  }

  /**
   * True if a proxy seems to route clients by database. The sign is that other nodes have subscribers too, but most of
   * this node's subscribers use databases that have no clients at those nodes. Disconnecting such a subscriber to
   * balance load would only bring it straight back.
   */
  isRouted(databases: readonly StreamDatabase[]): boolean {
    const others = [...this.#others.values()].filter(
      (other) => other.announcement.info.subscribers > 0 && this.#isAlive(other, this.log.now.ms),
    )
    const isShared = (name: string): boolean => others.some((other) => other.databases.get(name)?.isUsed === true)
    return (
      others.length > 0 &&
      databases.reduce((sum, { name, waiting }) => sum + (isShared(name) ? -waiting : waiting), 0) > 0
    )
  }

  statuses(nowMs: number): MemberStatus[] {
    const describe = ({ id, name, url, ready, info }: Announcement): MemberStatus => {
      return { id, name, address: '', url, ready, ...info, ...ownStatus }
    }
    const others = [...this.#others.values()].map((other): MemberStatus => {
      const inView = this.#isAlive(other, nowMs)
      const state = other.announcement.leaving ? 'left' : inView ? 'alive' : 'suspect'
      return { ...describe(other.announcement), self: false, state, inView, heardMs: Math.round(nowMs - other.heardMs) }
    })
    return [describe(this.log.announcement), ...others].sort(byName)
  }
}
