// A model of NATS JetStream in memory. It handles the core's `LogRequest`s, and responds with `LogEvent`s.
import { Glob } from '../../../src/core/channels/glob.js'
import { isMarkerName, isPatternName, namesIn, plainName, targetOf } from '../../../src/core/channels/names.js'
import { endOf } from '../../../src/core/jetstream/tenant-log.js'
import {
  type Announcement,
  type EphemeralBroadcast,
  type JetStreamMessage,
  type JetStreamPage,
  type LogEvent,
  type LogRequest,
  replaces,
  type SavedValue,
} from '../../../src/core/jetstream-messages.js'
import { createJetStreamId, type NodeId } from '../../../src/core/log/node-id.js'

interface Stored {
  readonly seq: number
  readonly wall: number
  readonly id: string
  readonly message: JetStreamMessage
}

interface Reading {
  readonly epoch: number
  delivery: number
  next: number
}

/** One node's connection to NATS. Its events wait here in order, until the test lets the node receive them. */
export class NatsLink {
  readonly events: LogEvent[] = []
  readonly readings = new Map<string, Reading>()
  connected = true
}

/** A simple model of one JetStream stream. The test decides which messages are lost in transit. */
export class FakeStream {
  id: NodeId
  last = 0
  first = 1
  /** True if the stream reports that it has reached its size limit. */
  isFull = false
  messages: Stored[] = []
  /** All messages ever stored, including deleted ones. */
  readonly #known: Stored[] = []

  constructor(createdMs: number) {
    this.id = createJetStreamId(createdMs, createdMs % 4096)
  }

  /** Returns the `seq` of the message, and whether it was a duplicate. */
  store(id: string, wall: number, duplicateMs: number, message: Omit<JetStreamMessage, 'seq' | 'storedMs'>) {
    const known = this.#known.find((each) => each.id === id && wall - each.wall < duplicateMs)
    if (known) return { seq: known.seq, duplicate: true }
    const seq = ++this.last
    const stored = { seq, wall, id, message: { ...message, seq, storedMs: wall } }
    this.messages.push(stored)
    this.#known.push(stored)
    return { seq, duplicate: false }
  }

  /** Deletes all messages up to this one. */
  purge(seq: number): void {
    this.messages = this.messages.filter((each) => each.seq > seq)
    this.first = Math.max(this.first, Math.min(seq, this.last) + 1)
  }

  /** Deletes one message in the middle. */
  remove(seq: number): void {
    this.messages = this.messages.filter((each) => each.seq !== seq)
    this.first = this.messages[0]?.seq ?? this.last + 1
  }
}

export class FakeLog {
  readonly streams = new Map<string, FakeStream>()
  duplicateMs = 120_000
  /** The age that a stream reports. The test itself deletes old messages. */
  maxAgeMs = 300_000
  replicas = 3
  /** Stream messages in a page. */
  pageSize = 5
  /** The size that a stream reports for each of its messages. */
  messageBytes = 0
  /** Why the servers refuse to create the stream of a tenant, or to store in it. */
  readonly refusals = {
    create: new Map<string, string>(),
    store: new Map<string, string>(),
    save: new Map<string, string>(),
    erase: new Map<string, string>(),
  }
  /** The saved last values of all tenants, in the order in which they were written. */
  saved: { readonly seq: number; readonly value: SavedValue }[] = []
  #savedLast = 0
  /** The tenants whose streams have no leader. Requests for them get no response, and their readings are silent. */
  readonly leaderless = new Set<string>()
  /** Called with each announcement of a node. */
  onAnnouncement: (announcement: Announcement) => void = () => {}
  /** Called with the ephemeral messages of each node. */
  onBroadcast: (broadcast: EphemeralBroadcast) => void = () => {}
  /** All streams that ever existed. */
  readonly all: FakeStream[] = []
  #createdCount = 0

  constructor(readonly wall: () => number) {}

  stream(tenant: string): FakeStream {
    const known = this.streams.get(tenant)
    if (known) return known
    const stream = new FakeStream(this.wall() + ++this.#createdCount)
    this.streams.set(tenant, stream)
    this.all.push(stream)
    return stream
  }

  /** Deletes the stream. The next publish creates another one. */
  drop(tenant: string, links: readonly NatsLink[]): void {
    this.streams.delete(tenant)
    for (const link of links) link.readings.delete(tenant)
  }

  handle(link: NatsLink, request: LogRequest, outcome: 'done' | 'lost' | 'unanswered' = 'done'): void {
    if (!link.connected) return
    if ('tenant' in request && this.leaderless.has(request.tenant)) {
      if (request.type === 'store') this.#store(link, request, 'lost')
      return
    }
    switch (request.type) {
      case 'open':
        link.events.push(this.#open(request))
        break
      case 'close':
        link.readings.delete(request.tenant)
        break
      case 'read':
        this.#read(link, request)
        break
      case 'load':
        link.readings.delete(request.tenant)
        link.events.push(this.#load(request))
        break
      case 'store':
        this.#store(link, request, outcome)
        break
      case 'fetch': {
        const { tenant, fetch } = request
        if (this.streams.has(tenant)) link.events.push({ type: 'fetched', tenant, fetch, page: this.#page(request) })
        else link.events.push({ type: 'fetch_failed', tenant, fetch, reason: 'stream not found' })
        break
      }
      case 'save':
        link.events.push(this.#save(request))
        break
      case 'erase':
        link.events.push(this.#erase(request))
        break
      case 'restore': {
        const { tenant, epoch, from } = request
        const rest = this.saved.filter(({ seq, value }) => seq >= from && value.message.tenant === tenant)
        const values = rest.slice(0, this.pageSize).map(({ value }) => value)
        const next = rest[this.pageSize]?.seq
        link.events.push({ type: 'restored', tenant, epoch, values, ...(next && { next }) })
        break
      }
      case 'ephemeral':
        this.onBroadcast(request.broadcast)
        break
      case 'announce':
        this.onAnnouncement(request.announcement)
        break
      default:
        throw new Error(`unknown request ${request satisfies never}`)
    }
  }

  /** True if the readings of a node have had all messages. */
  isRead(link: NatsLink): boolean {
    const flowing = [...link.readings].filter(([tenant]) => !this.leaderless.has(tenant))
    return flowing.every(([tenant, { next }]) => this.stream(tenant).messages.every(({ seq }) => seq < next))
  }

  /** Delivers new messages to all readings. */
  deliver(link: NatsLink): void {
    if (!link.connected) return
    for (const [tenant, reading] of link.readings) {
      if (this.leaderless.has(tenant)) continue
      const after = this.stream(tenant).messages.filter(({ seq }) => seq >= reading.next)
      const { epoch } = reading
      if (after.length === 0) link.events.push({ type: 'idle', tenant, epoch, delivery: reading.delivery })
      else {
        const messages = after.map(({ message }) => ({ ...message, delivery: ++reading.delivery }))
        reading.next = (messages.at(-1)?.seq ?? 0) + 1
        link.events.push({ type: 'arrived', tenant, epoch, messages })
      }
    }
  }

  #erase({ tenant, markers }: Extract<LogRequest, { type: 'erase' }>): LogEvent {
    const failure = this.refusals.erase.get(tenant)
    if (failure !== undefined) return { type: 'erased', tenant, failure }
    const stream = this.stream(tenant)
    for (const [marker, before] of markers) {
      const target = targetOf(marker)
      const matches = (name: string): boolean =>
        !isMarkerName(name) && (isPatternName(target) ? new Glob(plainName(target)).matches(name) : name === target)
      for (const { seq, message } of stream.messages) {
        const [name = '', ...others] = new Set(message.batch?.messages.flatMap(({ channel }) => namesIn(channel)))
        if (seq < before && matches(name) && others.length === 0) stream.remove(seq)
      }
      const isPurged = ({ message, offset }: SavedValue): boolean =>
        message.tenant === tenant && matches(message.channel) && offset <= endOf(before)
      this.saved = this.saved.filter(({ value }) => !isPurged(value))
    }
    return { type: 'erased', tenant }
  }

  #save({ tenant, ticket, values, expired, purgedBefore, serverMs }: Extract<LogRequest, { type: 'save' }>): LogEvent {
    const failure = this.refusals.save.get(tenant)
    if (failure !== undefined) return { type: 'saved', tenant, ticket, failure }
    const isExpired = ({ message, offset }: SavedValue): boolean =>
      message.tenant === tenant &&
      expired.includes(message.channel) &&
      ((message.lastValue?.untilMs ?? 0) <= serverMs || offset < (purgedBefore[expired.indexOf(message.channel)] ?? 0))
    this.saved = this.saved.filter(({ value }) => !isExpired(value))
    for (const value of values) {
      const old = this.saved.find(
        ({ value: { message } }) => message.tenant === tenant && message.channel === value.message.channel,
      )
      if (!old || replaces(value, old.value))
        this.saved = [...this.saved.filter((each) => each !== old), { seq: ++this.#savedLast, value }]
    }
    return { type: 'saved', tenant, ticket }
  }

  #open({ tenant, creates }: Extract<LogRequest, { type: 'open' }>): LogEvent {
    const exists = this.streams.has(tenant)
    const reason = this.refusals.create.get(tenant)
    if (creates && !exists && reason !== undefined) return { type: 'open_failed', tenant, reason }
    return { type: 'opened', tenant, stream: exists || creates ? this.#describeStream(tenant) : undefined }
  }

  /** Like the real backend, it leaves out other channels only if the stream has no holes. */
  #page({ tenant, from, until, channels, purgedBefore = 0 }: Extract<LogRequest, { type: 'fetch' }>): JetStreamPage {
    const { messages, first, last } = this.stream(tenant)
    const stream = this.#describeStream(tenant)
    const after = messages.filter(({ seq, wall }) => (typeof from === 'number' ? seq >= from : wall >= from.sinceMs))
    const start = after[0]?.seq ?? last + 1
    if (start <= purgedBefore) {
      const messages = after.slice(0, this.pageSize).map(({ message }) => message)
      const wanted = typeof from === 'number' ? Math.max(from, first) : start
      return { start: wanted, end: messages.at(-1)?.seq ?? last, messages, stream }
    }
    const intact = after.filter(({ seq }, i) => seq === start + i).map(({ message }) => message)
    if (!channels || messages.length <= last - first) {
      const messages = intact.slice(0, this.pageSize)
      return { start, end: start + messages.length - 1, messages, stream }
    }
    const isFound = ({ seq, batch }: JetStreamMessage): boolean => {
      const names = new Set(batch?.messages.flatMap(({ channel }) => namesIn(channel)))
      return seq <= until && (names.size > 1 || channels.some((name) => names.has(name)))
    }
    const streamMessages = intact.filter(isFound).slice(0, this.pageSize)
    return { start, end: streamMessages[this.pageSize - 1]?.seq ?? until, messages: streamMessages, stream }
  }

  #describeStream(tenant: string) {
    const { id, first, last, messages } = this.stream(tenant)
    const { duplicateMs, replicas, maxAgeMs } = this
    const hasMarkers = messages.some(({ message }) => isMarkerName(message.batch?.messages[0]?.channel ?? ''))
    const bytes = messages.length * this.messageBytes
    const lastMs = messages.at(-1)?.wall ?? -1
    return {
      id,
      name: tenant,
      first,
      last,
      messages: messages.length,
      bytes,
      lastMs,
      ...(this.stream(tenant).isFull && { spanMs: lastMs - (messages[0]?.wall ?? lastMs) }),
      replicas,
      duplicateMs,
      maxAgeMs,
      hasMarkers,
      lacksLast: messages.length > 0 && messages.at(-1)?.seq !== last,
    }
  }

  /** Returns where a new consumer starts, and the messages that it has to deliver. */
  #startConsumer({ tenant, epoch, from }: Extract<LogRequest, { type: 'read' | 'load' }>) {
    const { id: stream, first, last, messages } = this.stream(tenant)
    const since = (ms: number): number => messages.find(({ wall }) => wall >= ms)?.seq ?? last + 1
    const next = Math.max(first, typeof from === 'number' ? from : since(from.sinceMs))
    const backlog = messages.filter(({ seq }) => seq >= next)
    return { start: { tenant, epoch, stream, from: next, pending: backlog.length, serverMs: this.wall() }, backlog }
  }

  #load(request: Extract<LogRequest, { type: 'load' }>): LogEvent {
    const { tenant, epoch } = request
    if (!this.streams.has(tenant)) return { type: 'broken', tenant, epoch, reason: 'stream not found' }
    const { start, backlog } = this.#startConsumer(request)
    const messages = backlog.slice(0, this.pageSize).map(({ message }, i) => ({ ...message, delivery: i + 1 }))
    return { type: 'loaded', ...start, messages }
  }

  #read(link: NatsLink, request: Extract<LogRequest, { type: 'read' }>): void {
    const { tenant, epoch } = request
    if (!this.streams.has(tenant)) {
      link.events.push({ type: 'broken', tenant, epoch, reason: 'stream not found' })
      return
    }
    const { start } = this.#startConsumer(request)
    link.readings.set(tenant, { epoch, delivery: 0, next: start.from })
    link.events.push({ type: 'reading', ...start })
  }

  #store(link: NatsLink, request: Extract<LogRequest, { type: 'store' }>, outcome: string): void {
    const { tenant, ticket, batch, id } = request
    const reason = this.streams.has(tenant) ? this.refusals.store.get(tenant) : 'no NATS server has the stream'
    if (reason !== undefined) {
      link.events.push({ type: 'store_failed', tenant, ticket, reason, sure: true })
      return
    }
    if (outcome === 'lost') {
      link.events.push({ type: 'store_failed', tenant, ticket, reason: 'lost', sure: false })
      return
    }
    const stored = this.stream(tenant).store(id, this.wall(), this.duplicateMs, { batch })
    if (outcome === 'unanswered')
      link.events.push({ type: 'store_failed', tenant, ticket, reason: 'no answer', sure: false })
    else link.events.push({ type: 'stored', tenant, ticket, ...stored })
  }
}
