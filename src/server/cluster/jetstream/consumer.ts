// Receives the new messages of one JetStream stream from NATS.
import type { ConsumerConfig, ConsumerInfo, StreamInfo } from '@nats-io/jetstream'
import type { Msg, Subscription } from '@nats-io/transport-node'
import type { ConsumerStart, Delivery, JetStreamStart, LogRequest } from '../../../core/jetstream-messages.js'
import { decodeBatch } from './codec.js'
import { type NatsAccess, nanosPerMs } from './nats.js'
import { fetchInfoFromLeader, formatStreamName, type TenantResult, toDescription } from './streams.js'

/** The metadata of a delivered message, which JetStream encodes in the message's reply subject. */
export interface Delivered extends Omit<Delivery, 'batch'> {
  /** The number of later messages in the JetStream stream that NATS has not delivered yet. */
  readonly pending: number
}

/**
 * The minimum number of tokens in a reply subject,
 * `$JS.ACK.<stream>.<consumer>.<times>.<seq>.<delivery>.<nanoseconds>.<pending>`. Newer NATS servers add tokens at both
 * ends.
 */
const minTokens = 9
const tokensOfNewServers = 12

/** Extracts a message's metadata from its reply subject. Returns undefined if JetStream did not write the subject. */
export const parseReplySubject = (reply: string | undefined): Delivered | undefined => {
  const words = reply?.split('.') ?? []
  if (words[0] !== '$JS' || words[1] !== 'ACK' || words.length < minTokens) return undefined
  // The four numbers are the last tokens, except that newer servers append one more token.
  const end = words.length >= tokensOfNewServers ? words.length - 1 : words.length
  const [seq = 0, delivery = 0, time = 0, pending = 0] = words.slice(end - 4, end).map(Number)
  const storedMs = Math.floor(time / nanosPerMs)
  return Number.isSafeInteger(seq) && Number.isSafeInteger(delivery) ? { seq, delivery, storedMs, pending } : undefined
}

/** The interval at which the NATS server sends heartbeats to an idle consumer. */
const heartbeatMs = 1000
/** The time after which the NATS server deletes a consumer that nobody reads from. */
const unusedMs = 10_000

interface ConsumerOptions extends NatsAccess, Extract<LogRequest, { type: 'read' }> {
  readonly prefix: string
  /** Passes an event of the JetStream stream on to the core. */
  report(event: TenantResult): void
}

/**
 * Returns the settings of an ephemeral consumer that starts at `from` and needs no acknowledgements. NATS deletes it
 * after `inactiveMs` without a reader.
 */
export const createConsumerConfig = (from: JetStreamStart, inactiveMs = unusedMs): Partial<ConsumerConfig> => ({
  ...(typeof from === 'number'
    ? { deliver_policy: 'by_start_sequence', opt_start_seq: Math.max(1, from) }
    : { deliver_policy: 'by_start_time', opt_start_time: new Date(from.sinceMs).toISOString() }),
  ack_policy: 'none',
  replay_policy: 'instant',
  inactive_threshold: inactiveMs * nanosPerMs,
  mem_storage: true,
  num_replicas: 1,
})

/** Returns where a new consumer starts. The stream's info must have been fetched after the consumer was created. */
export const describeStart = (consumer: ConsumerInfo, stream: StreamInfo): Omit<ConsumerStart, 'epoch'> => ({
  stream: toDescription(stream).id,
  from: consumer.delivered.stream_seq + 1,
  pending: consumer.num_pending,
  serverMs: Date.parse(consumer.created),
})

/**
 * Reads a JetStream stream through an ephemeral push consumer, which the NATS server deletes when nobody listens. The
 * server numbers its deliveries, which lets the core detect lost ones. Messages are held back until the core has the
 * result of `start`.
 */
export class JetStreamConsumer {
  readonly #options: ConsumerOptions
  readonly #stream: string
  readonly #subscription: Subscription
  /** The messages that have arrived from NATS but have not been passed to the core yet. */
  readonly #collected: Delivery[] = []
  #isReleased = false
  /** The NATS server that has the consumer. Undefined until it has started, and if NATS is not a cluster. */
  server: string | undefined
  #name = ''
  #closed = false

  /** Subscribes to a new inbox, to which the consumer delivers once `start` has created it. */
  constructor(options: ConsumerOptions) {
    const { connection, nats } = options
    this.#options = options
    this.#stream = formatStreamName(options.prefix, options.tenant)
    this.#subscription = connection.subscribe(nats.transport.createInbox(), {
      callback: (error, message) => (error ? this.#fail(error.message) : this.#receive(message)),
    })
  }

  /**
   * Creates the consumer. Resolves with the sequence number at which it starts, the number of messages waiting for it,
   * and the current time on the NATS server.
   */
  async start(): Promise<TenantResult> {
    const { manager, epoch, from } = this.#options
    const consumer = await manager.consumers.add(this.#stream, {
      ...createConsumerConfig(from),
      deliver_subject: this.#subscription.getSubject(),
      flow_control: true,
      idle_heartbeat: heartbeatMs * nanosPerMs,
    })
    this.#name = consumer.name
    if (this.#closed) this.#delete()
    // Look up the JetStream stream's id again, because the stream may have been deleted and recreated since it was
    // opened.
    const info = await fetchInfoFromLeader(this.#options, this.#stream)
    if (!info) throw new Error('stream not found')
    this.server = consumer.cluster?.leader
    setImmediate(() => this.#flush())
    return { type: 'reading', epoch, ...describeStart(consumer, info) }
  }

  /**
   * Passes the messages that were buffered while the NATS consumer was starting to the core. Later messages are passed
   * on as they arrive.
   */
  #flush(): void {
    const { epoch, report } = this.#options
    const messages = this.#collected.splice(0)
    this.#isReleased = true
    if (messages.length > 0 && !this.#closed) report({ type: 'arrived', epoch, messages })
  }

  /**
   * Checks whether the consumer still exists. If it is gone, tells the core and resolves with true.
   *
   * A NATS server that stops ends its consumers silently, and missing heartbeats take seconds to notice. So the probe
   * sends a pull request: a push consumer responds with an error, while a consumer that is gone has no responders.
   */
  async probe(): Promise<boolean> {
    const { nats, connection, epoch, report } = this.#options
    const isDeleted = await connection.request(`$JS.API.CONSUMER.MSG.NEXT.${this.#stream}.${this.#name}`).then(
      () => false,
      (error) => error instanceof nats.transport.RequestError && error.isNoResponders(),
    )
    if (!isDeleted) return false
    this.server = undefined
    if (!this.#closed) report({ type: 'consumerLost', epoch })
    return true
  }

  /** Stops receiving messages, and deletes the consumer on the server if it has already been created. */
  close(): void {
    if (this.#closed) return
    this.#closed = true
    this.#subscription.unsubscribe()
    const isCreated = this.#name !== ''
    if (isCreated) this.#delete()
  }

  /** Deletes the consumer on the server now, instead of leaving it until its inactivity timeout. */
  #delete(): void {
    const { manager, connection } = this.#options
    if (!connection.isClosed()) manager.consumers.delete(this.#stream, this.#name).catch(() => {})
  }

  /**
   * Handles a message in the consumer's inbox: either a status message, or a stored batch, which is queued for the
   * core.
   */
  #receive(message: Msg): void {
    if (this.#closed) return
    const { headers } = message
    if (headers?.code) {
      this.#handleStatus(message, headers.code)
      return
    }
    const delivered = parseReplySubject(message.reply)
    if (!delivered) return
    this.#collected.push({ ...delivered, batch: decodeBatch(message.data, this.#options.tenant) })
    // Collect the messages of one socket read, so that the core receives them in one step.
    if (this.#isReleased && this.#collected.length === 1) queueMicrotask(() => this.#flush())
  }

  /**
   * Handles a status message of NATS. The status 100 is a heartbeat or a flow control request, and others are errors.
   */
  #handleStatus(message: Msg, code: number): void {
    const { connection, epoch, report } = this.#options
    const { headers, reply } = message
    if (code !== 100) {
      this.#fail(headers?.description || `status ${code}`)
      return
    }

    // NATS delivers no more until its flow control request is answered. A heartbeat repeats an unanswered request.
    const stalled = headers?.get('Nats-Consumer-Stalled')
    if (reply) message.respond()
    else if (stalled) connection.publish(stalled)

    const delivery = Number(headers?.get('Nats-Last-Consumer') || Number.NaN)
    if (this.#isReleased && Number.isSafeInteger(delivery)) report({ type: 'idle', epoch, delivery })
  }

  #fail(reason: string): void {
    if (!this.#closed) this.#options.report({ type: 'broken', epoch: this.#options.epoch, reason })
  }
}
