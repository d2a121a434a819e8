import type { MessageStore } from '../channels/message-store.js'
import { isLeaseDatabase, publicDatabaseOf } from '../channels/names.js'
import type { LogContext, LogInput, LogState, ReplicatedLog } from '../engine.js'
import { overloaded, type Refusal } from '../errors.js'
import type { NodeId } from '../log/node-id.js'
import { shownMs } from '../options.js'
import {
  byName,
  type MemberStatus,
  type Now,
  noInfo,
  ownStatus,
  type Poll,
  type Publish,
  type Subscriber,
} from '../protocol.js'
import { Database } from './database.js'
import type { Announcement, LogEvent, LogRequest } from './port.js'

const tooManyDatabases = overloaded('databases', 'there are too many databases')

/** The log on NATS JetStream: one stream for each database. */
export class JetStreamLog implements ReplicatedLog {
  draining = false
  info = noInfo
  readonly #databases = new Map<string, Database>()
  /** The database that each subscriber asked last. */
  readonly #asked = new WeakMap<Subscriber, Database>()
  readonly #nodes = new KnownNodes(this)
  now: Now
  #leaving = false
  /** True once this node knows which streams exist. */
  #listed = false
  /** Undefined while this node is connected. */
  #awayReason: string | undefined = 'it has not been reached yet'
  /** True once this node was ready. From then on, a new database does not make it unready. */
  #wasReady = false

  constructor(readonly context: LogContext) {
    this.now = context.now
  }

  get stores(): readonly MessageStore[] {
    return [...this.#databases.values()].map(({ order }) => order.store)
  }

  storeOf(database: string, open = false): MessageStore | undefined {
    return (open ? this.#open(database) : this.#databases.get(database))?.order.store
  }

  /** The oldest ready node announces. All nodes share one order, so no list has to be repeated. */
  get announcerTerm(): string | undefined {
    return this.#nodes.isOldest(this.now.ms) ? '' : undefined
  }

  get unready(): string | undefined {
    if (this.draining) return 'this node is stopping'
    if (this.away) return this.away.reason
    if (!this.#listed) return 'the streams are not known yet'
    for (const [name, { follow }] of this.#databases) {
      if (follow.isLoaded && follow.state === 'lost') return `the stream of ${name} is lost: ${follow.reason}`
      if (!this.#wasReady && !follow.isLoaded) return `the stream of ${name} is being read`
    }
    return undefined
  }

  /** Why no publish can be stored in any database. */
  get away(): Refusal | undefined {
    if (this.#awayReason === undefined) return undefined
    return { code: 'not_ready', reason: `the log is away: ${this.#awayReason}` }
  }

  /** Size of the messages of all databases that wait to be stored. */
  get unconfirmedBytes(): number {
    return this.#sum((database) => database.unconfirmedBytes)
  }

  get serves(): boolean {
    return this.#listed && !this.draining
  }

  get nextMs(): number {
    let nextMs = this.#nodes.nextMs
    for (const database of this.#databases.values()) nextMs = Math.min(nextMs, database.nextMs)
    return nextMs
  }

  begin(now: Now): void {
    this.#wasReady ||= this.unready === undefined
    this.now = now
  }

  publish(publish: Publish): void {
    const database = this.#open(publish.messages[0]?.database ?? '')
    if (database) database.publishing.publish(publish)
    else this.#refuse(publish)
  }

  poll(poll: Poll): void {
    const database = this.#open(poll.database)
    if (!database) this.#refuse(poll)
    else {
      this.#asked.set(poll.subscriber, database)
      database.poll(poll)
    }
  }

  #refuse(request: Poll | Publish): void {
    this.context.results.refuse(request, this.away ?? tooManyDatabases)
  }

  cancel(subscriber: Subscriber): void {
    this.#asked.get(subscriber)?.cancel(subscriber)
  }

  refreshCursors(subscribers: readonly Subscriber[]): void {
    for (const database of this.#databases.values())
      database.order.store.subscribers.refreshCursors(
        subscribers.filter((subscriber) => this.#asked.get(subscriber) === database),
      )
  }

  /** Opens the database at its first use. Undefined if JetStream is away or there are too many databases. */
  #open(name: string): Database | undefined {
    const known = this.#databases.get(name)
    if (known || this.#databases.size >= this.context.options.databasesMax || this.away) return known
    const database = new Database(name, this, this.context)
    this.#databases.set(name, database)
    database.follow.open()
    if (isLeaseDatabase(name)) {
      this.#open(publicDatabaseOf(name))
      this.#nodes.announce(this.now.ms)
    }
    return database
  }

  #sum(of: (database: Database) => number): number {
    let sum = 0
    for (const database of this.#databases.values()) sum += of(database)
    return sum
  }

  receive(input: LogInput): void {
    if (input.type === 'log') this.#heard(input.event)
  }

  #heard(event: LogEvent): void {
    switch (event.is) {
      case 'connected':
        this.#awayReason = undefined
        this.#nodes.announce(this.now.ms)
        this.ask({ is: 'list' })
        for (const { follow } of this.#databases.values()) follow.open()
        break
      case 'away':
        this.#awayReason = event.reason
        for (const database of this.#databases.values()) database.lose(event.reason)
        break
      case 'listed':
        this.#listed = true
        for (const name of event.databases) this.#open(name)
        break
      case 'heard':
        this.#nodes.heard(event.announcement, this.now.ms)
        for (const name of event.announcement.leaseDatabases) this.#open(name)
        break
      default:
        this.#databases.get(event.database)?.heard(event)
        this.#evict()
    }
  }

  /** The limits for kept messages hold for all databases together. The largest loses its oldest messages. */
  #evict(): void {
    const { options, usage } = this.context
    for (;;) {
      const all = this.stores.map(({ channels }) => channels)
      const bytes = all.reduce((sum, channels) => sum + channels.bytes, 0)
      const measure = bytes > options.retentionBytes ? 'bytes' : 'count'
      if (all.length < 2 || (measure === 'count' && usage.messageHeap <= usage.messageHeapMax)) return
      const largest = all.reduce((a, b) => (a[measure] < b[measure] ? b : a))
      if (!largest.evictOldest()) return
    }
  }

  tick(): void {
    this.#nodes.tick(this.now.ms)
    for (const database of this.#databases.values()) database.tick()
  }

  drain(): void {
    for (const database of this.#databases.values()) database.drain()
  }

  leave(): void {
    for (const { publishing } of this.#databases.values()) publishing.expire(Number.POSITIVE_INFINITY)
    this.#leaving = true
    this.#nodes.announce(this.now.ms)
  }

  /** Nodes confirm nothing to each other. */
  get hasLeft(): boolean {
    return true
  }

  ask(request: LogRequest): void {
    this.context.results.emit({ type: 'log', request })
  }

  /** What this node tells the others. */
  get announcement(): Announcement {
    const { self, options } = this.context
    const { name, url } = options
    const ready = this.unready === undefined
    const leaseDatabases = [...this.#databases.keys()].filter(isLeaseDatabase)
    return { id: self, name, url, ready, leaving: this.#leaving, info: this.info, leaseDatabases }
  }

  status(now: Now): LogState {
    const { unready } = this
    const members = this.#nodes.statuses(now.ms)
    const inView = members.filter((member) => member.inView).map(({ name }) => name)
    const streams = [...this.#databases.values()].map((database) => database.status())
    return {
      state: this.draining ? 'draining' : unready === undefined ? 'ready' : this.#listed ? 'frozen' : 'joining',
      view: { id: 'jetstream', members: inView },
      members,
      log: {
        kind: 'jetstream',
        state: this.away ? 'away' : 'connected',
        ...(unready !== undefined && { reason: unready }),
        streams,
      },
      counters: {
        views: 0,
        stream_fetches: this.#sum(({ history }) => history.fetches),
        stream_restarts: this.#sum(({ follow }) => follow.restarts),
        stream_holes: this.#sum(({ follow }) => follow.holes),
      },
      gauges: {
        subscribers: this.#sum(({ waiting }) => waiting),
        publishing: this.#sum(({ publishing }) => publishing.size),
        unacknowledged_bytes: this.unconfirmedBytes,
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
/** Limit of remembered nodes. */
const othersMax = 4096

interface Other {
  announcement: Announcement
  heardMs: number
  /** True once its silence has been logged. */
  isLost?: true
}

/** The other nodes on the same log. Clients spread over them, and the oldest one announces the members of presence channels. */
class KnownNodes {
  readonly #others = new Map<NodeId, Other>()
  #announcedMs = Number.NEGATIVE_INFINITY

  constructor(readonly log: JetStreamLog) {}

  get nextMs(): number {
    return this.#announcedMs + heartbeatsPerAnnouncement * this.log.context.options.heartbeatMs
  }

  announce(nowMs: number): void {
    this.#announcedMs = nowMs
    this.log.ask({ is: 'announce', announcement: this.log.announcement })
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

  /** While this node cannot reach NATS, the silence of the others says nothing about them. */
  #reportLoss(other: Other): void {
    const { leaving, name } = other.announcement
    if (leaving || other.isLost || this.log.away) return
    other.isLost = true
    this.log.context.results.report('member_lost', { name, why: 'it is silent' })
  }

  heard(announcement: Announcement, nowMs: number): void {
    if (announcement.id === this.log.announcement.id) return
    // A restarted node replaces its entry from before.
    for (const [id, other] of this.#others)
      if (other.announcement.name === announcement.name && id < announcement.id) {
        this.#reportLoss(other)
        this.#others.delete(id)
      }
    if (this.#others.size < othersMax || this.#others.has(announcement.id))
      this.#others.set(announcement.id, { announcement, heardMs: nowMs })
  }

  /** True if no older node is alive and ready. */
  isOldest(nowMs: number): boolean {
    const { self, options } = this.log.context
    for (const [id, { announcement, heardMs }] of this.#others)
      if (id < self && announcement.ready && nowMs - heardMs < options.suspectMs) return false
    return true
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
