// Receives the new messages of one JetStream stream from NATS.
import type { ConsumerConfig } from '@nats-io/jetstream'
import type { Msg, Subscription } from '@nats-io/transport-node'
import type { Delivery, StreamStart } from '../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import { type NatsAccess, nanosPerMs } from './nats.js'

/** The metadata of a delivered message, which JetStream encodes in the message's reply subject. */
export interface Delivered extends Omit<Delivery, 'batch'> {
  /** How many messages in the stream are still waiting to be delivered after this one. */
  readonly pending: number
}

/**
 * The number of words in a reply subject,
 * `$JS.ACK.<stream>.<consumer>.<times>.<seq>.<delivery>.<nanoseconds>.<pending>`. Newer servers add words at both ends.
 */
const wordsMin = 9
const wordsOfNewServers = 12

export const parseReplySubject = (reply: string | undefined): Delivered | undefined => {
  const words = reply?.split('.') ?? []
  if (words[0] !== '$JS' || words[1] !== 'ACK' || words.length < wordsMin) return undefined
  const end = words.length >= wordsOfNewServers ? words.length - 1 : words.length
  const [seq = 0, delivery = 0, time = 0, pending = 0] = words.slice(end - 4, end).map(Number)
  const storedMs = Math.floor(time / nanosPerMs)
  return Number.isSafeInteger(seq) && Number.isSafeInteger(delivery) ? { seq, delivery, storedMs, pending } : undefined
}

/** The interval at which the NATS server sends heartbeats to an idle consumer. */
const heartbeatMs = 1000
/** The time after which the NATS server deletes a consumer that nobody reads from. */
const unusedMs = 10_000

interface ConsumerOptions extends NatsAccess {
  readonly stream: string
  readonly database: string
  readonly from: StreamStart
  readonly on: {
    arrived(messages: readonly Delivery[]): void
    idle(delivery: number): void
    broken(reason: string): void
  }
}

/** Returns the start position in the form that NATS expects. */
export const createStartConfig = (from: StreamStart): Partial<ConsumerConfig> =>
  typeof from === 'number'
    ? { deliver_policy: 'by_start_sequence', opt_start_seq: Math.max(1, from) }
    : { deliver_policy: 'by_start_time', opt_start_time: new Date(from.sinceMs).toISOString() }

/**
 * Reads a stream through an ephemeral push consumer, which the NATS server deletes when nobody listens. The server
 * numbers its deliveries, which lets the core detect lost ones. Messages are buffered until `release` is called.
 */
export class StreamConsumer {
  readonly #options: ConsumerOptions
  readonly #subscription: Subscription
  readonly #inbox: string
  #heldBack: Delivery[] | undefined = []
  #collected: Delivery[] = []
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

  /**
   * Creates the consumer. Resolves with the sequence number at which it starts, the number of messages waiting for it,
   * and the current time on the NATS server.
   */
  async start(): Promise<{ readonly from: number; readonly pending: number; readonly serverMs: number }> {
    const { manager, stream, from } = this.#options
    const info = await manager.consumers.add(stream, {
      ...createStartConfig(from),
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

  /** Delivers the messages that were held back since `start`. Later messages are delivered as they arrive. */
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

  /** Deletes the consumer on the server now, instead of leaving it until its inactivity timeout. */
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
    const delivered = parseReplySubject(message.reply)
    if (!delivered) return
    const streamMessage = { ...delivered, batch: decodeBatch(message.data, this.#options.database) }
    if (this.#heldBack) this.#heldBack.push(streamMessage)
    else this.#collect(streamMessage)
  }

  /** Collects the messages of one socket read, so that the core receives them in one step. */
  #collect(message: Delivery): void {
    this.#collected.push(message)
    if (this.#collected.length > 1) return
    queueMicrotask(() => {
      const messages = this.#collected
      this.#collected = []
      if (!this.#closed) this.#options.on.arrived(messages)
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
