import type { ConsumerConfig } from '@nats-io/jetstream'
import type { Msg, Subscription } from '@nats-io/transport-node'
import { hasMessage, type Stream, type StreamMessage } from '../../core/jetstream/port.js'
import { decodeBatch } from './codec.js'
import { type NatsAccess, nanosPerMs } from './nats.js'

/** Facts about a delivered message, which JetStream puts into the subject for its acknowledgement. */
export interface Delivered extends Omit<StreamMessage, 'batch'> {
  /** How many messages follow. */
  readonly pending: number
}

/**
 * `$JS.ACK.<stream>.<consumer>.<times>.<seq>.<delivery>.<nanoseconds>.<pending>`. Newer servers add words at both
 * ends.
 */
const wordsMin = 9
const wordsOfNewServers = 12

export const deliveredOf = (reply: string | undefined): Delivered | undefined => {
  const words = reply?.split('.') ?? []
  if (words[0] !== '$JS' || words[1] !== 'ACK' || words.length < wordsMin) return undefined
  const end = words.length >= wordsOfNewServers ? words.length - 1 : words.length
  const [seq = 0, delivery = 0, time = 0, pending = 0] = words.slice(end - 4, end).map(Number)
  const storedMs = Math.floor(time / nanosPerMs)
  return Number.isSafeInteger(seq) && Number.isSafeInteger(delivery) ? { seq, delivery, storedMs, pending } : undefined
}

/** Interval of heartbeats from an idle server, and the time after which it deletes an unused consumer. */
const heartbeatMs = 1000
const unusedMs = 10_000

interface ConsumerOptions extends NatsAccess {
  readonly stream: string
  readonly database: string
  readonly from: number | { readonly sinceMs: number }
  readonly on: {
    arrived(packets: readonly StreamMessage[]): void
    idle(delivery: number): void
    broken(reason: string): void
  }
}

/** Returns the start position in the form that NATS expects. */
const startOf = (from: number | { readonly sinceMs: number }): Partial<ConsumerConfig> =>
  typeof from === 'number'
    ? { deliver_policy: 'by_start_sequence', opt_start_seq: Math.max(1, from) }
    : { deliver_policy: 'by_start_time', opt_start_time: new Date(from.sinceMs).toISOString() }

/**
 * Reads a stream through a push consumer, which the server deletes when nobody listens.
 * The server numbers the deliveries, so the core notices lost messages. Messages are held back until `release`.
 */
export class StreamConsumer {
  readonly #options: ConsumerOptions
  readonly #subscription: Subscription
  readonly #inbox: string
  #heldBack: StreamMessage[] | undefined = []
  #collected: StreamMessage[] = []
  #name = ''
  #closed = false

  constructor(options: ConsumerOptions) {
    const { connection, nats } = options
    this.#options = options
    this.#inbox = nats.transport.createInbox()
    this.#subscription = connection.subscribe(this.#inbox, {
      callback: (error, message) => {
        if (error) this.#fail(error.message)
        else this.#receive(message)
      },
    })
  }

  /** Resolves with the first possible message, the number of waiting messages and the time of the servers. */
  async start(): Promise<{ readonly from: number; readonly pending: number; readonly serverMs: number }> {
    const { manager, stream, from } = this.#options
    const info = await manager.consumers.add(stream, {
      ...startOf(from),
      deliver_subject: this.#inbox,
      ack_policy: 'none',
      replay_policy: 'instant',
      flow_control: true,
      idle_heartbeat: heartbeatMs * nanosPerMs,
      inactive_threshold: unusedMs * nanosPerMs,
      mem_storage: true,
      num_replicas: 1,
    })
    this.#name = info.name
    if (this.#closed) this.#delete()
    const serverMs = Date.parse(info.created)
    return { from: info.delivered.stream_seq + 1, pending: info.num_pending, serverMs }
  }

  /** Delivers the messages that were held back, and all further ones at once. */
  release(): void {
    const held = this.#heldBack ?? []
    this.#heldBack = undefined
    if (held.length > 0) this.#options.on.arrived(held)
  }

  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#subscription.unsubscribe()
    if (this.#name !== '') this.#delete()
  }

  /** Deletes the consumer. Otherwise the server would do so later. */
  #delete(): void {
    const { manager, stream, connection } = this.#options
    if (!connection.isClosed()) manager.consumers.delete(stream, this.#name).catch(() => {})
  }

  #receive(message: Msg): void {
    if (this.#closed) return
    const { headers } = message
    if (headers?.code) {
      this.#control(message, headers.code)
      return
    }
    const delivered = deliveredOf(message.reply)
    if (!delivered) return
    const packet = { ...delivered, batch: decodeBatch(message.data, this.#options.database) }
    if (this.#heldBack) this.#heldBack.push(packet)
    else this.#collect(packet)
  }

  /** Collects messages that arrive in one piece and reports them together. */
  #collect(packet: StreamMessage): void {
    this.#collected.push(packet)
    if (this.#collected.length > 1) return
    queueMicrotask(() => {
      const packets = this.#collected
      this.#collected = []
      if (!this.#closed) this.#options.on.arrived(packets)
    })
  }

  #control(message: Msg, code: number): void {
    const { headers, reply } = message
    if (code !== 100) {
      this.#fail(headers?.description || `status ${code}`)
      return
    }
    const stalled = headers?.get('Nats-Consumer-Stalled')
    if (reply) message.respond()
    else if (stalled) this.#options.connection.publish(stalled)
    const delivery = Number(headers?.get('Nats-Last-Consumer') || Number.NaN)
    if (!this.#heldBack && Number.isSafeInteger(delivery)) this.#options.on.idle(delivery)
  }

  #fail(reason: string): void {
    if (!this.#closed) this.#options.on.broken(reason)
  }
}

const pageMessagesMax = 1000
const pageMs = 4000

interface PageOptions extends NatsAccess {
  readonly stream: string
  readonly database: string
  readonly from: number
  /** Maximum bytes of a page. One message always fits. */
  readonly bytes: number
}

export interface Page {
  readonly packets: readonly StreamMessage[]
  readonly ends: boolean
}

/** Requests one page through this consumer. */
const requestPage = (
  options: PageOptions,
  consumer: string,
  limits: { batch: number; max_bytes?: number },
): Promise<Page> => {
  const { nats, connection, stream, database } = options
  const inbox = nats.transport.createInbox()
  const packets: StreamMessage[] = []
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => end(new Error('the page took too long')), pageMs)
    const end = (result: Page | Error): void => {
      clearTimeout(timer)
      subscription.unsubscribe()
      if (result instanceof Error) reject(result)
      else resolve(result)
    }
    const subscription = connection.subscribe(inbox, {
      callback: (error, message) => {
        const { headers } = message ?? {}
        if (error) end(error)
        else if (headers?.code === 404) end({ packets, ends: true })
        // Status 408 and 409 end the request: its time or bytes are used up.
        else if (headers?.code) end({ packets, ends: false })
        else {
          const delivered = deliveredOf(message.reply)
          if (delivered) packets.push({ ...delivered, batch: decodeBatch(message.data, database) })
          const ends = delivered?.pending === 0
          if (ends || packets.length === limits.batch) end({ packets, ends })
        }
      },
    })
    const request = { no_wait: true, ...limits }
    connection.publish(`$JS.API.CONSUMER.MSG.NEXT.${stream}.${consumer}`, JSON.stringify(request), { reply: inbox })
  })
}

/** Fetches messages from a sequence number on, up to the size of a page. */
export const fetchPage = async (options: PageOptions): Promise<Page> => {
  const { manager, stream, from, bytes } = options
  const { name } = await manager.consumers.add(stream, {
    ...startOf(from),
    ack_policy: 'none',
    replay_policy: 'instant',
    inactive_threshold: 2 * pageMs * nanosPerMs,
    mem_storage: true,
    num_replicas: 1,
  })
  try {
    const page = await requestPage(options, name, { batch: pageMessagesMax, max_bytes: bytes })
    return page.packets.length > 0 || page.ends ? page : await requestPage(options, name, { batch: 1 })
  } finally {
    manager.consumers.delete(stream, name).catch(() => {})
  }
}

/** Corrects the page of a replica that lacks messages. Throws if it is empty, which would mean deleted ones. */
export const checkedPage = ({ packets, ends }: Page, from: number, stream: Stream): Page => {
  const last = packets.at(-1)
  const hasMore = hasMessage(stream, last ? last.seq + 1 : from)
  if (hasMore && !last) throw new Error('a server has not caught up with the stream yet')
  return { packets, ends: ends && !hasMore }
}
