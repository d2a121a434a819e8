import type { LogEvent, LogRequest, StreamMessage } from '../../../src/core/jetstream/port.js'
import { makeStreamId, type NodeId } from '../../../src/core/log/node-id.js'

interface Stored {
  readonly seq: number
  readonly wall: number
  readonly id: string
  readonly packet: Omit<StreamMessage, 'delivery'>
}

interface Reading {
  readonly epoch: number
  delivery: number
  next: number
}

/** The events for one node, in order. The test decides when it gets them. */
export class Line {
  readonly events: LogEvent[] = []
  readonly readings = new Map<string, Reading>()
  connected = true
}

const pageSize = 5

/** A simple model of one JetStream stream. The test decides which messages get lost on the way. */
export class FakeStream {
  id: NodeId
  last = 0
  first = 1
  messages: Stored[] = []
  /** All messages ever stored, including deleted ones. */
  readonly #known: Stored[] = []

  constructor(createdMs: number) {
    this.id = makeStreamId(createdMs, createdMs % 4096)
  }

  /** Returns the `seq` of the message, and whether it was a duplicate. */
  store(id: string, wall: number, duplicateMs: number, packet: Omit<StreamMessage, 'delivery' | 'seq' | 'storedMs'>) {
    const known = this.#known.find((each) => each.id === id && wall - each.wall < duplicateMs)
    if (known) return { seq: known.seq, duplicate: true }
    const seq = ++this.last
    const stored = { seq, wall, id, packet: { ...packet, seq, storedMs: wall } }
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
  replicas = 3
  bytesMax = 2 ** 20
  /** All streams that ever existed. */
  readonly all: FakeStream[] = []
  #made = 0

  constructor(readonly wall: () => number) {}

  stream(database: string): FakeStream {
    const known = this.streams.get(database)
    if (known) return known
    const stream = new FakeStream(this.wall() + ++this.#made)
    this.streams.set(database, stream)
    this.all.push(stream)
    return stream
  }

  /** Deletes the stream. The next request creates another one. */
  drop(database: string, lines: readonly Line[]): void {
    this.streams.delete(database)
    for (const line of lines) line.readings.delete(database)
  }

  ask(line: Line, request: LogRequest, originStatus: 'done' | 'lost' | 'unanswered' = 'done'): void {
    if (!line.connected) return
    switch (request.is) {
      case 'list':
        line.events.push({ is: 'listed', databases: [...this.streams.keys()] })
        break
      case 'open':
        line.events.push({ is: 'opened', database: request.database, stream: this.#told(request.database) })
        break
      case 'read':
        this.#read(line, request)
        break
      case 'store':
        this.#store(line, request, originStatus)
        break
      case 'fetch': {
        const { id: stream, messages } = this.stream(request.database)
        const after = messages.filter(({ seq }) => seq >= request.from)
        const packets = after.slice(0, pageSize).map(({ packet }, i) => ({ ...packet, delivery: i + 1 }))
        const { database, fetch } = request
        line.events.push({ is: 'fetched', database, fetch, stream, packets, ends: after.length <= pageSize })
        break
      }
      case 'announce':
        break
      default:
        request satisfies never
    }
  }

  /** Delivers new messages to all readings. */
  flow(line: Line): void {
    if (!line.connected) return
    for (const [database, reading] of line.readings) {
      const after = this.stream(database).messages.filter(({ seq }) => seq >= reading.next)
      const { epoch } = reading
      if (after.length === 0) line.events.push({ is: 'idle', database, epoch, delivery: reading.delivery })
      else {
        const packets = after.map(({ packet }) => ({ ...packet, delivery: ++reading.delivery }))
        reading.next = (packets.at(-1)?.seq ?? 0) + 1
        line.events.push({ is: 'arrived', database, epoch, packets })
      }
    }
  }

  #told(database: string) {
    const { id, first, last, messages } = this.stream(database)
    const { duplicateMs, replicas } = this
    const lastMs = messages.at(-1)?.wall ?? -1
    return { id, name: database, first, last, messages: messages.length, bytes: 0, lastMs, replicas, duplicateMs }
  }

  #read(line: Line, { database, epoch, from }: Extract<LogRequest, { is: 'read' }>): void {
    const { id: stream, first, last, messages } = this.stream(database)
    const since = (ms: number): number => messages.find(({ wall }) => wall >= ms)?.seq ?? last + 1
    const next = Math.max(first, typeof from === 'number' ? from : since(from.sinceMs))
    line.readings.set(database, { epoch, delivery: 0, next })
    const pending = messages.filter(({ seq }) => seq >= next).length
    line.events.push({ is: 'reading', database, epoch, stream, from: next, pending, serverMs: this.wall() })
  }

  #store(line: Line, request: Extract<LogRequest, { is: 'store' }>, originStatus: string): void {
    const { database, ticket, batch, id } = request
    if (originStatus === 'lost') {
      line.events.push({ is: 'unstored', database, ticket, reason: 'lost', sure: false })
      return
    }
    const stored = this.stream(database).store(id, this.wall(), this.duplicateMs, { batch })
    if (originStatus === 'unanswered')
      line.events.push({ is: 'unstored', database, ticket, reason: 'no answer', sure: false })
    else line.events.push({ is: 'stored', database, ticket, ...stored })
  }
}
