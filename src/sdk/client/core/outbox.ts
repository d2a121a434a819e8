// The publishing side of the client's state machine. `Outbox` batches messages, keeps their order, and retries them at
// other nodes until they are confirmed or time out. Retries never duplicate a message, because the client numbers its
// messages like Kafka's idempotent producer (KIP-98). `ClientMachine` calls `Outbox` on each step.

import { getErrorMessage } from '../../../shared/error-message.js'
import { parseJson } from '../../../shared/parse-json.js'
import type { Payload } from './binary-frames.js'
import { encodeUtf8 } from './bytes.js'
import { CarillonError, RefusedError, UnknownOutcomeError } from './errors.js'
import { computeMinAttemptMs, Failover } from './failover.js'
import { type BatchError, type Failure, type HttpReply, mayBeTooLarge, parseErrorReply } from './failure.js'
import { type Attempt, type Exchange, mayHaveArrived, measureRequest, type Network } from './network.js'
import type { PublishSocket } from './publish-socket.js'
import { publishedChannelLimits, type Tokens } from './tokens.js'

export interface PublishOptions {
  /**
   * An idempotency key of 1 to 256 bytes. Within the retention time, messages with the same key are delivered only
   * once. The client's automatic retries need no key. Set a key if your application may publish the same message again,
   * for example after a restart.
   */
  readonly key?: string | undefined
  /** A `traceparent` header (W3C Trace Context) that is passed on to subscribers. It is ignored if malformed. */
  readonly traceparent?: string | undefined
  /**
   * Both values have the same effect: a publish is acknowledged once every active node of the cluster has stored it.
   */
  readonly ack?: 'all' | 'local' | undefined
  /**
   * The minimum number of nodes that must store the message. While the cluster has fewer nodes, it does not accept the
   * message.
   */
  readonly minReplicas?: number | undefined
  /**
   * The message's time to live in milliseconds, counted from when a node accepts it. An expired message is skipped, and
   * no gap is reported.
   */
  readonly ttlMs?: number | undefined
  /**
   * Sends the message without storing it, as for a live cursor. Nodes remember only the sender's newest one on each
   * channel, for `ttlMs` or five seconds. It may be lost without a gap.
   * The promise resolves when the message is sent or dropped, with an empty `id`, and failures go
   * to `onError`. It cannot be combined with `key`, `ack` or `minReplicas`. `timeoutMs` defaults to 5 s.
   */
  readonly ephemeral?: boolean | undefined
  /** Receives the failure of an ephemeral message. Default: the client's `onError`. */
  readonly onError?: ((error: CarillonError) => unknown) | undefined
  /**
   * How long the publish is retried before it is rejected, in milliseconds. Default: the client's `publishTimeoutMs`.
   */
  readonly timeoutMs?: number | undefined
  /**
   * Aborts the publish. The promise then rejects with the signal's reason, or with `UnknownOutcomeError` if the message
   * may have been stored.
   */
  readonly signal?: AbortSignal | undefined
}

export interface Published {
  /** The message's id, as subscribers receive it. The id is also a cursor for the position after this message. */
  readonly id: string
  /** The number of nodes that have stored the message. */
  readonly replicas: number
  /**
   * True if the idempotency key was used before, so nothing new was stored. `id` is then the id of the original
   * message.
   */
  readonly duplicate?: true
}

/**
 * The result of publishing a message or a presence request. For a presence request (a state update or a leave),
 * `version` is set and `id` is empty.
 */
export type Receipt = Published & { readonly version?: number | undefined }

export class PublishCall {
  constructor(
    readonly channel: string | readonly string[],
    readonly payload: Payload,
    readonly options: PublishOptions,
    readonly resolve: (receipt: Receipt) => void,
    readonly reject: (error: unknown) => void,
    /**
     * The details of a presence request, if this publish is one: it updates a room member's state or leaves the room.
     * `field` names the request property (`state` or `leave`) in which `payload` is sent. Undefined for ordinary messages.
     */
    readonly presence?: {
      readonly field: 'state' | 'leave'
      readonly member: string
      readonly presence_session: string
      readonly state_version?: number | undefined
    },
  ) {}
}

/**
 * A message in the publish queue.
 *
 * `QueuedMessage` and `PublishCall` are classes instead of object literals, because V8 tracks how long the objects of
 * each literal live. After one long backlog, V8 would allocate all later messages directly in the old generation, where
 * they would keep their payloads alive until a full garbage collection.
 */
class QueuedMessage {
  /**
   * The message's idempotency key. It normally comes from the application. If the client switches to a new producer id
   * while the message is pending, the key is built from the old id and the message's sequence number, so that retries
   * are still deduplicated.
   */
  key: string | undefined
  /** The message's sequence number under the current producer id. It is assigned when the message is first sent. */
  number: number | undefined
  /** True if an earlier attempt may have stored the message. */
  inDoubt = false
  /** True if a node refused the message as `forbidden`, and the client is trying once more with a newer token. */
  hasRenewed = false
  /** The number of the call of the token function that must succeed before the message is sent again. */
  awaitedCall = 0
  /**
   * True if this message is being retried under a new producer id, because a clone of this process (restored from a
   * snapshot) had already used its old producer id and sequence number. Only one such retry is made.
   */
  isRenumbered: true | undefined

  constructor(
    readonly publish: PublishCall,
    /**
     * The message's pre-serialized JSON properties, except the idempotency key and the payload, as in
     * `"channel":"a","message":`. The payload is appended when the request is built.
     */
    readonly text: string,
    /**
     * The serialized options that apply to a whole request, such as `minReplicas`. Only messages with identical options can
     * share a request.
     */
    readonly requestOptions: string,
    readonly endMs: number,
  ) {
    this.key = publish.options.key
  }

  /** The channels for which the message needs a permission. Leaving a room needs none. */
  get guardedChannels(): readonly string[] {
    const { channel, presence } = this.publish
    // An invalid name is left to the node, which refuses it.
    return presence?.field === 'leave' ? [] : [channel].flat().filter((name) => typeof name === 'string')
  }
}

/**
 * The estimated overhead of one message in a publish request, in characters: everything except its serialized
 * properties and its payload. The estimate assumes a short idempotency key.
 */
const itemOverhead = 53

export const outboxLimits = {
  /**
   * The maximum number of messages in one request, which is also the most that a node accepts. A message counts once
   * for each of its channels.
   */
  batchCount: 1000,
  /** The maximum number of grants in one request, which is also the most that a node accepts. */
  maxGrants: 256,
  /** The maximum size of one request, in characters. A larger message is sent in a request of its own. */
  batchSize: 2 ** 20,
  /**
   * The upload time that a publish request should not exceed, in milliseconds. Multiplied by the estimated upload
   * speed, it gives the size limit of a batch. The limit is raised if larger requests have recently succeeded
   * (`Network.provenSize`).
   */
  batchMs: 1000,
  /** The maximum number of messages that may wait to be sent. Further publishes are refused. */
  queueCount: 100_000,
  /** The maximum total size of the messages that may wait to be sent, in characters. */
  queueSize: 2 ** 27,
  /**
   * Limits the CPU time spent on scanning the publish queue for timed-out messages: on average, at most this many
   * messages are checked per millisecond. See `#expire`.
   */
  scanRate: 1000,
  /** A client that has published nothing for this many milliseconds switches to a new producer id. See `add`. */
  pauseMs: 1000,
  /**
   * A forbidden message is retried at a second node and with a newer token, while later messages wait. If that was in
   * vain, forbidden messages fail without a retry for this many times as long. So the others wait at most a fifth of
   * the time.
   */
  noRetryFactor: 4,
  /**
   * How long the client remembers a node's size limit after a `too_large`, in milliseconds. Meanwhile, it rejects a
   * message that exceeds both that limit and `batchSize` itself. Sending it would delay later messages by a round trip.
   */
  tooLargeMs: 10_000,
  /**
   * After a pipelined request has timed out, none is pipelined for this long. Over HTTP it may need a new connection,
   * which a node in a reconnect storm may not accept, although it still serves the open ones.
   */
  noOverlapMs: 30_000,
}

interface PublishResponse {
  readonly message_ids?: readonly string[]
  /**
   * The version numbers that a node returns instead of `message_ids` for presence requests (state updates and leaves).
   */
  readonly versions?: readonly number[]
  readonly replicas: number
  /** The indexes of the batch's messages that the node recognized as duplicates. */
  readonly duplicates?: readonly number[]
}

/** A publish request that is in flight. */
interface PublishRequest {
  readonly attempt: Attempt
  readonly batch: readonly QueuedMessage[]
  /** The messages of this request that have not been resolved or rejected yet. */
  readonly open: Set<QueuedMessage>
  readonly exchange: Exchange
  /** The number of the call of the token function that returned the request's tokens. */
  readonly tokenCall: number
  /** For a pipelined request, the message that the node must store first. */
  readonly follows: QueuedMessage | undefined
}

/** The HTTP statuses with which a node may refuse a whole batch because of a single invalid message. */
const singleMessageStatuses = new Set([400, 403, 409, 413])

/**
 * Publishes messages in order and exactly once, however often a request is retried.
 *
 * The client is an idempotent producer: it numbers its messages, and the cluster drops a message whose number it has
 * already stored. Messages that are published while a request is in flight form the next batch. A full batch is sent
 * without waiting for the previous response, and the node keeps the two batches in order.
 */
export class Outbox {
  /** The messages that have not been resolved or rejected yet, in the order in which they were published. */
  #items = new Map<PublishCall, QueuedMessage>()
  /** The total size of `#items`, in characters. */
  #size = 0
  /** The requests in flight, oldest first. There are at most two. */
  #requests: PublishRequest[] = []
  /** This client's producer id, and its next sequence number. The id is created when the first message is sent. */
  #producer: { id: string | undefined; next: number } = { id: undefined, next: 0 }
  /**
   * Whether a second request may be pipelined behind a request in flight. After a failure, pipelining is off until a
   * request succeeds and the batch size limit is back at its maximum.
   */
  #mayOverlap = true
  /** No request is pipelined before this time. See `outboxLimits.noOverlapMs`. */
  #overlapFromMs = 0
  /** The messages of the latest batch that a server has refused. The set is cleared when no message is waiting. */
  #refusedBatch = new Set<QueuedMessage>()
  readonly #failover: Failover
  /**
   * The current limit on messages per publish request. If a batch is refused without naming a message, as by a proxy,
   * the limit is halved until the batches pass, or until the invalid message is found.
   */
  #batchCount = outboxLimits.batchCount
  /** The earliest time at which the publish queue is next scanned for timed-out messages. */
  #firstEndMs = Number.POSITIVE_INFINITY
  /** When a node first refused the oldest batch as forbidden. Infinity if none has. */
  #forbiddenMs = Number.POSITIVE_INFINITY
  /** Until this time, a forbidden message fails without a retry. See `outboxLimits.noRetryFactor`. */
  #noRetryUntilMs = 0
  /**
   * The limit in bytes for which a node has last refused a large message, and the node's error. Until `untilMs`, a
   * large message beyond that limit fails with the same error, and is not sent.
   */
  #tooLarge: { readonly maxBytes: number; readonly refusal: RefusedError; readonly untilMs: number } | undefined
  /** The call of the token function that all messages wait for, after a node has refused a batch as a whole. */
  #awaitedCall = 0
  /** True once the application's `onPublishRetry` has been called for the current outage. */
  #hasReported = false
  /**
   * The time until which the next request waits for more messages. That is the next multiple of `lingerMs` on the wall
   * clock after the last request was sent. It is 0 if that request has failed or has left messages in the queue,
   * because those messages have lingered already.
   */
  #lingerEndMs = 0
  /**
   * The wall-clock time of the latest publish. The monotonic clock is unsuitable, because it may not advance between a
   * snapshot of the process and its restore.
   */
  #addedWallMs = 0

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
    private readonly createId: () => string,
    private readonly onRetry: (reason: string) => void,
    private readonly lingerMs = 0,
    /** Without it, all requests go over HTTP. */
    private readonly publishSocket?: Pick<PublishSocket, 'select'>,
  ) {
    this.#failover = new Failover(network, tokens)
    tokens.queues.push(() => (tokens.grants.isOnRequest || tokens.tokenCall === 0 ? this.#listChannels() : []))
  }

  get isEmpty(): boolean {
    return this.#items.size === 0
  }

  /**
   * Queues a message for publishing. Rejects it without a request if the queue is full, or if it exceeds a limit in
   * bytes that a node has just reported.
   */
  add(publish: PublishCall): void {
    const { network } = this
    const { minReplicas, ephemeral, timeoutMs = network.options.publishTimeoutMs } = publish.options
    const isQueueFull = this.#items.size >= outboxLimits.queueCount || this.#size >= outboxLimits.queueSize
    if (isQueueFull) {
      network.notify(() =>
        publish.reject(new CarillonError('queue_full', 'too many messages are waiting to be published')),
      )
      return
    }

    const tooLarge = this.#tooLarge
    if (tooLarge && network.now.ms < tooLarge.untilMs && measureLargeMessage(publish) > tooLarge.maxBytes) {
      network.notify(() => publish.reject(tooLarge.refusal))
      return
    }

    // Switch to a new producer id if the client has been idle. The process may meanwhile have been snapshotted and
    // restored as many copies (Lambda SnapStart, CRIU). If the copies shared a producer id, the cluster would drop one
    // copy's messages as duplicates of another's. The client could not notice the loss, because a harmless retry by a
    // proxy is also reported as a duplicate.
    // Browser clients keep their id. They are never copied, and they are so numerous that new ids would fill the nodes'
    // tables of producers.
    const hasPaused = Math.abs(network.now.wall - this.#addedWallMs) > outboxLimits.pauseMs
    if (hasPaused && !network.options.isInPage) this.#retireProducer()
    this.#addedWallMs = network.now.wall

    const text = encodeProperties(publish)
    const hasRequestOptions = (minReplicas ?? ephemeral) !== undefined
    const terms = hasRequestOptions ? encodeFields({ min_replicas: minReplicas, ephemeral }) : ''
    const endMs = network.now.ms + timeoutMs
    const item = new QueuedMessage(publish, text, terms, endMs)
    const { canRenew, tokenCall, grants } = this.tokens
    const mayNeedGrants = grants.isOnRequest || (canRenew && tokenCall === 0)
    if (mayNeedGrants) this.#addChannels([item])
    this.#items.set(publish, item)
    this.#size += text.length + publish.payload.length
    this.#firstEndMs = Math.min(this.#firstEndMs, endMs)
  }

  #listChannels(): readonly string[] {
    return [...this.#items.values()].flatMap((item) => item.guardedChannels)
  }

  /** Makes the following calls of the token function name the channels of these messages. */
  #addChannels(items: readonly QueuedMessage[]): void {
    for (const channel of items.flatMap((item) => item.guardedChannels)) this.tokens.addPublished(channel)
  }

  /** Makes the messages that a node has named wait for a call of the token function, or all if it has named none. */
  #waitForCall(call: number, named: readonly QueuedMessage[]): void {
    if (named.length === 0) this.#awaitedCall = call
    for (const item of named) item.awaitedCall = call
  }

  /** True if a message must wait for the token function. */
  #awaitsToken(item: QueuedMessage): boolean {
    const { tokens } = this
    if (Math.max(item.awaitedCall, this.#awaitedCall) > tokens.tokenCall) return true
    if (!tokens.grants.isOnRequest) return false
    // No call can name all channels of such a message, and a node refuses it with advice.
    if (item.guardedChannels.length > publishedChannelLimits.maxCount) return false
    return item.guardedChannels.some((channel) => tokens.awaitsGrant(channel))
  }

  /**
   * Moves the messages that wait for a failing token function to the end of the queue. Otherwise an outage of the
   * application would also stop the channels that are granted already. The messages of each channel keep their order.
   */
  #letOthersPass(): void {
    const [oldest] = this.#items.values()
    if (!oldest || !this.#awaitsToken(oldest)) return
    const blockedChannels = new Set<string>()
    const waiting = [...this.#items.values()].filter((item) => {
      const { guardedChannels } = item
      const waits = this.#awaitsToken(item) || guardedChannels.some((channel) => blockedChannels.has(channel))
      if (waits) for (const channel of guardedChannels) blockedChannels.add(channel)
      return waits
    })

    // Sequence numbers must be sent in order, so the messages that have one get a key instead.
    if (waiting.some(isNumbered)) this.#retireProducer()
    this.#forbiddenMs = Number.POSITIVE_INFINITY
    for (const item of waiting) {
      this.#items.delete(item.publish)
      this.#items.set(item.publish, item)
    }
  }

  /** Removes a message from the queue. Returns false if the message has already been resolved or rejected. */
  #remove({ publish, text }: QueuedMessage): boolean {
    if (!this.#items.delete(publish)) return false
    this.#size -= text.length + publish.payload.length
    return true
  }

  /**
   * Rejects the given publish, or all pending publishes, with `error`. A message that may have been stored is rejected
   * with UnknownOutcomeError instead.
   */
  cancel(error: unknown, publish?: PublishCall): void {
    if (publish) {
      const item = this.#items.get(publish)
      if (item) this.#reject(item, error)
    } else {
      for (const item of this.#items.values()) this.#reject(item, error)
    }
  }

  /** Rejects the messages that have timed out, and sends the next batches if they are due. */
  evaluate(): void {
    const { network } = this
    const failover = this.#failover
    if (this.#firstEndMs <= network.now.ms) this.#expire()
    if (this.isEmpty) {
      failover.reset()
      if (this.#refusedBatch.size > 0) this.#refusedBatch.clear()
      this.#firstEndMs = Number.POSITIVE_INFINITY
      this.#forbiddenMs = Number.POSITIVE_INFINITY
      return
    }
    // This makes the state machine run again when the next message may time out.
    network.isDue(this.#firstEndMs)

    if (this.tokens.hasFailed && this.#requests.length === 0) this.#letOthersPass()
    if (this.#maySendOldest() && !this.#shouldLinger()) {
      const attempt = failover.nextAttempt()
      if (attempt) this.#send(attempt, this.#selectBatch(0))
    }
    this.#pipelineSecondRequest()
  }

  /**
   * True if no request is in flight, or only a request that was pipelined behind a refused batch. The node holds that
   * request until the rest of the refused batch arrives, so the client must not wait for its response.
   */
  #maySendOldest(): boolean {
    if (this.#requests.length === 0) return true
    const [oldest] = this.#items.values()
    if (!oldest || !this.#refusedBatch.has(oldest)) return false
    return !this.#requests.some(({ open }) => open.has(oldest))
  }

  /** If one request is in flight and a full batch is waiting, sends that batch without waiting for the response. */
  #pipelineSecondRequest(): void {
    const first = this.#requests[0]
    if (!first || this.#requests.length > 1 || !this.#mayOverlap) return
    // Behind a request that still waits for its connection, the second one would time out, and lose its connection too.
    if (!mayHaveArrived(first.exchange) || this.network.now.ms < this.#overlapFromMs) return
    // The node keeps the two requests in order by their sequence numbers. So the first request must end, and the second
    // must begin, with a message that has a sequence number instead of an idempotency key.
    if (first.batch.at(-1)?.number === undefined) return
    const waitingCount = this.#items.size - first.open.size
    if (waitingCount < first.batch.length) return

    const batch = this.#selectBatch(first.open.size)
    if (this.#isFull(batch, first) && batch[0]?.key === undefined) this.#send(first.attempt, batch, first)
  }

  /**
   * True if the next request should wait for more messages. At most one request is sent in each interval of `lingerMs`,
   * unless a batch is full, or a message would lose more than half of its remaining time. The intervals are aligned to
   * the wall clock, so that the requests of all publishers arrive together, and share a round of replication.
   */
  #shouldLinger(): boolean {
    const { network } = this
    const isFull = this.#items.size >= this.#batchCount || this.#size >= this.#batchSize
    const lingerLeftMs = this.#lingerEndMs - network.now.ms
    const timeLeftAfterwardsMs = this.#firstEndMs - this.#lingerEndMs
    const isUrgent = timeLeftAfterwardsMs < lingerLeftMs
    return !isFull && !isUrgent && !network.isDue(this.#lingerEndMs)
  }

  /** The current limit on the size of a request, in characters. It is lower on a slow link. */
  get #batchSize(): number {
    const { provenSize, uploadRate } = this.network
    return Math.min(outboxLimits.batchSize, Math.max(provenSize, uploadRate * outboxLimits.batchMs))
  }

  /** True if no further message could be added to this batch, so that there is no reason to delay sending it. */
  #isFull(batch: readonly QueuedMessage[], previous: PublishRequest): boolean {
    if (batch.length >= this.#batchCount) return true
    // If the batch leaves messages in the queue, something else has ended it, such as the size limit.
    const leavesRest = previous.open.size + batch.length < this.#items.size
    return batch.length > 0 && leavesRest
  }

  /**
   * Returns the body of the request for a batch, and gives a sequence number to each message that needs one. `previous`
   * is the request behind which this request is pipelined.
   */
  #encodeBatch(batch: readonly QueuedMessage[], previous: PublishRequest | undefined): string {
    const producer = this.#producer
    let body = '{"messages":['
    let separator = ''
    for (const item of batch) {
      if (item.key === undefined) item.number ??= producer.next++
      const start = item.key === undefined ? '{' : `{"key":${JSON.stringify(item.key)},`
      body += `${separator}${start}${item.text}${encodePayload(item.publish.payload)}}`
      separator = ','
    }
    body += `]${batch[0]?.requestOptions}`

    const { grants } = this.tokens
    const tokens = grants.isOnRequest ? batch.flatMap((item) => grants.select('publish', item.guardedChannels)) : []
    if (tokens.length > 0) body += encodeFields({ tokens: [...new Set(tokens)] })

    const sequence = batch.find(isNumbered)?.number
    if (sequence !== undefined) {
      producer.id ??= this.#createProducerId()
      body += `,"producer":"${producer.id}","sequence":${sequence}`
      if (previous) body += encodeFields({ acked_below: previous.batch.find(isNumbered)?.number })
    }
    return `${body}}`
  }

  /**
   * Returns a new producer id. It includes the wall-clock time and the nanoseconds of the monotonic time, because
   * processes that were restored from one snapshot may generate identical random numbers.
   */
  #createProducerId(): string {
    const { wall, ms } = this.network.now
    const nanoseconds = Math.floor((ms % 1) * 1e6)
    return `${this.createId()}-${Math.floor(wall)}-${nanoseconds}`
  }

  /** Sends a batch as one request. `previous` is the request behind which this request is pipelined. */
  #send(attempt: Attempt, batch: readonly QueuedMessage[], previous?: PublishRequest): void {
    if (batch.length === 0) return
    const { network, lingerMs } = this
    const { wall, ms: sentMs } = network.now
    const path = `${network.path}/publish`
    const payloads = batch.filter(isBinary).map(({ publish }) => publish.payload as Uint8Array)
    const content = { path, body: this.#encodeBatch(batch, previous), payloads }

    const inFlightCount = batch.length + (previous?.open.size ?? 0)
    const mayNextLinger = lingerMs > 0 && inFlightCount >= this.#items.size
    this.#lingerEndMs = mayNextLinger ? sentMs + lingerMs - (wall % lingerMs) : 0

    const failed = (failure: Failure): void => {
      if (failure.partial) this.#resolve(request, failure.partial as PublishResponse, failure.errors)
      else this.#onFailure(request, failure)
    }
    const answered = (reply: HttpReply): void => {
      const response = parseJson(reply.text) as PublishResponse | undefined
      network.measureUpload(exchange, network.now.ms - sentMs)
      // Check the response's shape, because a proxy may respond with status 200 and a page of its own.
      const results = response?.versions ?? response?.message_ids
      const expectedType = response?.versions ? 'number' : 'string'
      // A complete response has a result for the batch's last message, too.
      const hasAllResults = typeof results?.[batch.length - 1] === expectedType
      if (response && hasAllResults) this.#resolve(request, response)
      else failed(parseErrorReply(path, reply))
    }
    // A retry goes over HTTP, which can reach another node behind a load balancer, and has the current cookies.
    const socket = this.#failover.isRetrying ? undefined : this.publishSocket?.select(attempt, measureRequest(content))
    const { attemptTimeoutMs } = network.options
    const listener = { onResponse: answered, onFailure: failed }
    const exchange = socket
      ? network.publishOn(socket, content, attemptTimeoutMs, listener)
      : network.fetch(attempt, content, attemptTimeoutMs, listener)
    const { tokenCall } = this.tokens
    const request: PublishRequest = {
      attempt,
      batch,
      open: new Set(batch),
      exchange,
      tokenCall,
      follows: previous?.batch.at(-1),
    }
    this.#requests.push(request)
  }

  /** Rejects the messages that have timed out, and sets the time of the next scan. */
  #expire(): void {
    this.#firstEndMs = Number.POSITIVE_INFINITY
    for (const item of this.#items.values()) {
      if (item.endMs <= this.network.now.ms) this.#reject(item)
      else this.#firstEndMs = Math.min(this.#firstEndMs, item.endMs)
    }
    // The longer the publish queue, the less often it is scanned for timed-out messages. Otherwise a long queue, in
    // which some message is always timing out, would be scanned constantly. A full queue is scanned every 100 ms.
    const pauseMs = Math.floor(this.#items.size / outboxLimits.scanRate)
    this.#firstEndMs = Math.max(this.#firstEndMs, this.network.now.ms + pauseMs)
  }

  /**
   * Returns the next batch of messages to send. `skip` is the number of queued messages that are already in flight.
   * If the client is retrying or falling behind, messages that are about to time out are rejected rather than sent,
   * because they would time out in flight with an unknown outcome. A client that is behind gets slow responses, so a
   * message then needs `attemptTimeoutMs` or half of its total timeout. A message that an earlier attempt may have
   * stored is still sent, because its outcome is unknown already.
   */
  #selectBatch(skip: number): readonly QueuedMessage[] {
    const batch: QueuedMessage[] = []
    const { now, options } = this.network
    const maxSize = this.#batchSize
    const isBehind = this.#failover.isOverloaded || this.#items.size > this.#batchCount || this.#size > maxSize
    const isInTrouble = isBehind || this.#failover.isRetrying
    let size = 0
    let channelCount = 0
    let index = 0
    let expectedNumber: number | undefined
    const { grants } = this.tokens
    const batchGrants = grants.isOnRequest ? new Set<string>() : undefined
    for (const item of this.#items.values()) {
      index++
      if (index <= skip) continue

      const timeoutMs = item.publish.options.timeoutMs ?? options.publishTimeoutMs
      const neededMs = isBehind ? Math.min(options.attemptTimeoutMs, timeoutMs / 2) : computeMinAttemptMs(timeoutMs)
      const isAboutToTimeOut = item.endMs - now.ms < neededMs
      if (isInTrouble && isAboutToTimeOut && !item.inDoubt) {
        // Stop here if the message that is about to be rejected already has a sequence number, and another request is
        // in flight. Rejecting such a message makes the client switch to a new producer id, which is unsafe until that
        // request has finished.
        if (skip > 0 && item.number !== undefined) return []
        this.#reject(item)
        continue
      }

      if (this.#awaitsToken(item)) break
      if (batchGrants) for (const grant of grants.select('publish', item.guardedChannels)) batchGrants.add(grant)

      // The first message is always taken, however large it is.
      const first = batch[0]
      size += item.text.length + item.publish.payload.length + itemOverhead
      const { channel } = item.publish
      channelCount += Array.isArray(channel) ? channel.length : 1
      if (first) {
        const exceedsLimit =
          batch.length >= this.#batchCount || channelCount > outboxLimits.batchCount || size > maxSize
        if (
          exceedsLimit ||
          (batchGrants?.size ?? 0) > outboxLimits.maxGrants ||
          item.requestOptions !== first.requestOptions
        )
          break
        // When resending messages from a refused batch, do not mix in newer messages. A newer message could be invalid
        // too and get the batch refused again, so the older messages might never be stored.
        if (this.#refusedBatch.has(first) && !this.#refusedBatch.has(item)) break
      }

      // End the batch if the next message's sequence number is not consecutive, because one request can carry only
      // consecutive numbers. Numbers are missing from the queue when a later request was confirmed before an earlier
      // one.
      if (item.key === undefined) {
        const number = item.number ?? Math.max(this.#producer.next, expectedNumber ?? 0)
        if (expectedNumber !== undefined && number !== expectedNumber) break
        expectedNumber = number + 1
      }
      batch.push(item)
    }
    return batch
  }

  /** Ends a request that has not succeeded. `inDoubt` is true if a node may have stored its messages nevertheless. */
  #end(request: PublishRequest, inDoubt: boolean): void {
    this.#mayOverlap = false
    this.#lingerEndMs = 0
    this.#requests = this.#requests.filter((each) => each !== request)
    this.network.abort(request.exchange)
    if (!inDoubt) return

    for (const item of request.batch) item.inDoubt = true
    // Forget the request size that earlier uploads have shown to be safe, so that the next batches are smaller. This
    // request may have timed out because it was too large.
    this.network.provenSize = 0
  }

  /** Handles a failed request: its messages stay in the queue for a retry, unless their refusal is final. */
  #onFailure(request: PublishRequest, failure: Failure): void {
    const { attempt, batch } = request
    const failover = this.#failover
    this.#end(request, failure.inDoubt === true)
    // The messages are sent again immediately, and that request shows whether the node has failed.
    if (failure.isSocketLost) return
    if (failure.isTimeout && request.follows) {
      this.#overlapFromMs = this.network.now.ms + outboxLimits.noOverlapMs
      // The request has got no new connection. Stay with this node, where the previous request's connection is free.
      if (!failure.inDoubt) return
    }
    // Act on a failed publish request only if it carries the oldest pending message. A later, pipelined request may
    // have failed merely because the earlier request did, and its messages will be resent anyway.
    const [oldest] = this.#items.values()
    if (!oldest || !request.open.has(oldest)) return

    const isBlocked = !failure.isFromNode && batch.length > 1 && mayBeTooLarge(failure, request.exchange.size)
    if (failure.isRefusal || isBlocked) this.#refusedBatch = request.open
    if (isBlocked) {
      this.#batchCount = Math.floor(batch.length / 2)
      return
    }

    const nowMs = this.network.now.ms
    const { code, reason, errors } = failure
    const namesForbidden = code === 'forbidden' && errors !== undefined
    const named = errors?.flatMap(({ index }) => batch[index] ?? []) ?? []
    const suspects = named.length > 0 ? named : batch
    if (code === 'forbidden' && this.tokens.canRenew) {
      this.#addChannels(suspects)
      // After a removal, only the application can say whether the user has lost access, or was granted it again.
      // That may concern any message of the batch, whatever the first error is.
      const retryAfterMs = Math.max(
        failure.retryAfterMs ?? 0,
        ...(errors ?? []).map((each) => 1000 * (each.retry_after ?? 0)),
      )
      if (retryAfterMs > 0) {
        const awaitedCall = this.tokens.replace(request.tokenCall, retryAfterMs)
        this.#waitForCall(awaitedCall, named)
        return
      }
    }
    const areDenied = named.length > 0 && named.every((item) => this.tokens.hasJustDenied(item.guardedChannels))
    if (namesForbidden && (areDenied || nowMs < this.#noRetryUntilMs)) {
      this.#onRefused(batch, new RefusedError(code, reason, 403, attempt.server), failure)
      return
    }
    if (namesForbidden) this.#forbiddenMs = Math.min(this.#forbiddenMs, nowMs)

    const firstEndMs = Math.min(...batch.map(({ endMs }) => endMs))
    const refusal = failover.recordFailure(attempt, failure, firstEndMs)
    if (refusal) {
      const awaitedCall = failover.requestNewerToken(refusal, suspects)
      if (awaitedCall > 0) {
        this.#waitForCall(awaitedCall, named)
        return
      }
      this.#onRefused(batch, refusal, failure)
      const haveOthersWaited = namesForbidden && !this.isEmpty
      if (haveOthersWaited) this.#noRetryUntilMs = nowMs + outboxLimits.noRetryFactor * (nowMs - this.#forbiddenMs)
      this.#forbiddenMs = Number.POSITIVE_INFINITY
      return
    }

    const haveAllNodesFailed = failover.rounds > 0
    if (haveAllNodesFailed && !this.#hasReported) {
      const { reason } = failover
      this.#hasReported = true
      this.network.notify(() => this.onRetry(reason))
    }
  }

  /**
   * Handles a refused batch by rejecting the messages that the node has listed as errors. If the node has listed no
   * messages, halves the batch size until the invalid message is sent alone.
   */
  #onRefused(batch: readonly QueuedMessage[], refusal: RefusedError, { errors = [], maxBytes }: Failure): void {
    if (maxBytes !== undefined && batch.some(({ publish }) => measureLargeMessage(publish) > maxBytes))
      this.#tooLarge = { maxBytes, refusal, untilMs: this.network.now.ms + outboxLimits.tooLargeMs }

    // Select the per-message errors that are final. A `forbidden` error is final only if it is also the error of the
    // whole batch, because only in that case has the client already retried with a newer token.
    const isFinal = (code: string): boolean => code !== 'forbidden' || code === refusal.code
    const named = errors.filter(({ index, code }) => batch[index] && isFinal(code))
    if (named.length > 0) {
      this.#refuseNamed(batch, named, refusal.server)
    } else if (batch.length > 1 && singleMessageStatuses.has(refusal.status)) {
      this.#batchCount = Math.floor(batch.length / 2)
    } else {
      for (const item of batch) this.#refuseOne(item, refusal)
      // The cause was not the size of the batches, so the other messages need no lower limit.
      this.#batchCount = outboxLimits.batchCount
    }
    if (refusal.code !== 'key_conflict') this.#endRequestBehind(batch)
  }

  /**
   * Ends the request that is pipelined behind a refused batch, if the batch's last message will never be stored. The
   * node would wait for that message in vain, and then refuse the request. Do not call this after a `key_conflict`,
   * which may mean that the node has another message with that sequence number.
   */
  #endRequestBehind(batch: readonly QueuedMessage[]): void {
    const [request] = this.#requests
    const last = batch.at(-1)
    if (!last || request?.follows !== last) return
    const isNeverStored = !last.inDoubt && !this.#items.has(last.publish)
    if (isNeverStored) this.#end(request, false)
  }

  /** Handles the messages of a batch that a node has listed in `errors`, each with its own error. */
  #refuseNamed(batch: readonly QueuedMessage[], errors: readonly BatchError[], server: string): void {
    for (const { index, code, message, status } of errors) {
      const item = batch[index]
      if (item) this.#refuseOne(item, new RefusedError(code, message, status, server))
    }
  }

  /** Rejects a refused message, unless a retry under a new producer id can help. */
  #refuseOne(item: QueuedMessage, refusal: RefusedError): void {
    this.#failover.reset()

    // Detect a clone of this process, such as one restored from a snapshot. For a message without an idempotency key,
    // the error `key_conflict` means that another process has published a different message with this client's producer
    // id and sequence number.
    const isUsedByClone = refusal.code === 'key_conflict' && item.publish.options.key === undefined
    if (isUsedByClone && !item.inDoubt && !item.isRenumbered) {
      if (item.number !== undefined) this.#retireProducer()
      item.key = undefined
      item.isRenumbered = true
    } else this.#reject(item, refusal)
  }

  /**
   * Resolves the promises of the messages in a successful publish request. The messages listed in the response's
   * `errors` were not stored, and are handled as refused.
   */
  #resolve(request: PublishRequest, response: PublishResponse, errors: readonly BatchError[] = []): void {
    const { attempt, batch } = request
    const { message_ids: ids, versions, replicas, duplicates } = response
    const repeated = duplicates && new Set(duplicates)
    this.#requests = this.#requests.filter((each) => each !== request)
    this.#failover.recordSuccess(attempt.server)
    this.#forbiddenMs = Number.POSITIVE_INFINITY
    this.#batchCount = Math.min(outboxLimits.batchCount, Math.ceil(this.#batchCount * 1.5))
    // Turn off pipelining after a node has refused a batch, because more invalid messages may follow. A request that is
    // pipelined behind a refused batch only waits at the node.
    this.#mayOverlap = this.#batchCount === outboxLimits.batchCount && this.#refusedBatch.size === 0

    // Remove each stored message from the queue, and note which promises to resolve. Two kinds of message are skipped:
    // those that the node has refused, and those that a timeout or cancellation has already removed from the queue.
    const shouldResolve = batch.map((item, i) => {
      const isRefused = errors.some(({ index }) => index === i)
      return !isRefused && this.#remove(item)
    })
    // Replace the Map with a copy, to make garbage collection cheaper. When a Map grows, V8 links its old hash table to
    // the new one. If an old table has reached the old generation, this chain keeps all later messages alive until a
    // full collection, which costs a busy publisher a quarter of its time. A new Map starts a new chain. A large Map is
    // not copied, so that the work per message stays constant.
    if (this.#items.size <= 4 * batch.length) this.#items = this.isEmpty ? new Map() : new Map(this.#items)
    this.#refuseNamed(batch, errors, attempt.server)

    this.network.notify(() =>
      batch.forEach(({ publish }, i) => {
        if (!shouldResolve[i]) return
        const published = versions ? { id: '', version: versions[i], replicas } : { id: ids?.[i] ?? '', replicas }
        // Tell the application that its message was a duplicate only if it supplied an idempotency key. Without a key,
        // a duplicate merely results from an automatic retry by this client.
        const isDuplicate = publish.options.key !== undefined && repeated?.has(i)
        publish.resolve(isDuplicate ? { ...published, duplicate: true } : published)
      }),
    )
    if (this.isEmpty) this.#hasReported = false
  }

  /**
   * Rejects a publish with `reason`, or with a timeout error if no reason is given. A message that may have been stored
   * is rejected with UnknownOutcomeError instead.
   */
  #reject(item: QueuedMessage, reason?: unknown): void {
    if (item.number !== undefined) this.#retireProducer()
    const { publish, key } = item
    if (!this.#remove(item)) return
    const request = this.#requests.find(({ open }) => open.has(item))
    request?.open.delete(item)

    if (request && mayHaveArrived(request.exchange)) item.inDoubt = true
    else if (request) this.#abortUnsentRequest(request, reason === undefined)
    const { inDoubt } = item
    let error = reason ?? this.#failover.createTimeoutError(inDoubt, key)
    if (reason !== undefined && inDoubt)
      error = new UnknownOutcomeError(getErrorMessage(reason), key, { cause: reason })
    if (request?.open.size === 0) this.#end(request, true)
    this.network.notify(() => publish.reject(error))
  }

  /**
   * Aborts a request that is still waiting for its connection, because it would otherwise deliver a message that was
   * reported as not stored. The other messages of the request are sent again.
   */
  #abortUnsentRequest(request: PublishRequest, hasTimedOut: boolean): void {
    this.#end(request, false)
    // Try another node next. Otherwise a steady flow of timeouts could keep the client at an unreachable node.
    if (hasTimedOut) this.#failover.recordFailure(request.attempt, { reason: 'no connection in time' })
  }

  /**
   * Clears the producer id, under which the client numbers its messages for deduplication. `#encodeBatch` creates a new
   * id when it next sends a numbered message. Pending messages that already have a sequence number get an idempotency
   * key made of the old id and that number. The old id must be given up in two cases:
   * 1. A clone of this process, restored from a snapshot, may be using the old id.
   * 2. The client has given up on a message that may have been stored. The application may retry it much later, so the
   *    cluster must still recognize its sequence number then. Further requests under the old id would allow the cluster
   *    to forget the number.
   */
  #retireProducer(): void {
    for (const item of this.#items.values()) {
      // Stop at the first queued message that was never sent. Messages get their sequence numbers when they are first
      // sent, in queue order, so the remaining messages have none.
      const wasNeverSent = item.number === undefined && item.key === undefined && !item.isRenumbered
      if (wasNeverSent) break
      if (item.number !== undefined) item.key = `carillon:${this.#producer.id}:${item.number}`
      item.number = undefined
    }
    this.#producer = { id: undefined, next: 0 }
  }
}

/** Serializes the properties that precede a message's payload in a request. See `QueuedMessage.text`. */
export const encodeProperties = ({ channel, payload, options, presence }: PublishCall): string => {
  const { traceparent, ttlMs } = options
  const channelField = Array.isArray(channel) ? '"channels":' : '"channel":'
  const target = `${channelField}${JSON.stringify(channel) ?? null}`
  const isJson = typeof payload === 'string'
  const hasOptional = traceparent ?? ttlMs ?? presence
  if (!hasOptional && isJson) return `${target},"message":`
  const { field = isJson ? 'message' : 'bytes', ...member } = presence ?? {}
  return `${target}${encodeFields({ traceparent, ttl: ttlMs && ttlMs / 1000, ...member })},"${field}":`
}

/** Returns what stands for a payload in the JSON of a request. The bytes of a binary message follow that JSON. */
export const encodePayload = (payload: Payload): string | number =>
  typeof payload === 'string' ? payload : payload.length

const isBinary = ({ publish }: QueuedMessage): boolean => typeof publish.payload !== 'string'

/**
 * Returns a message's size in UTF-8 bytes if it exceeds `outboxLimits.batchSize`, and so needs a request of its own.
 * Returns 0 for any other message: those are always sent, so encoding them here would only cost time.
 */
const measureLargeMessage = ({ payload }: PublishCall): number => {
  if (payload.length <= outboxLimits.batchSize) return 0
  return typeof payload === 'string' ? encodeUtf8(payload).length : payload.length
}

const createNotJsonError = (what: string): RefusedError =>
  new RefusedError('bad_message', `a message must be a JSON object, and this one ${what}`, 0, '')

/**
 * A `JSON.stringify` replacer that refuses values that JSON would drop or distort, such as a Map. A Date becomes its
 * ISO string.
 */
function refuseLossyValue(this: { readonly [name: string]: unknown }, name: string, value: unknown): unknown {
  const original = this[name]
  // Validate the original value, not the result of its `toJSON` method, where that result would hide a problem:
  // `toJSON` turns a Buffer into a list of numbers, and an invalid Date into null.
  const mayHideProblem = ArrayBuffer.isView(original) || original instanceof Error || value === null
  const judged = mayHideProblem ? original : value
  // The type's name is the `Map` in `[object Map]`.
  const kind = Object.prototype.toString.call(judged).slice(8, -1)
  const isFine = /^(Object|Array|String|Boolean|Null|Undefined)$/.test(kind) || Number.isFinite(judged)
  if (isFine) return value

  const subject = name === '' ? 'is' : `has "${name}", which is`
  const description = /Number|Date/.test(kind) ? judged : `of type ${kind}`
  const advice = /Array|View|Blob|File/.test(kind)
    ? ': publish a Uint8Array as a message of its own, or use base64 text'
    : ''
  throw createNotJsonError(`${subject} ${description}${advice}`)
}

/** How many levels of nesting `isPlain` inspects. A deeper or circular value counts as not plain. */
const maxPlainDepth = 4

/**
 * True if the value consists only of plain JSON types. Such a value is serialized without the validating replacer
 * function, which makes `JSON.stringify` three times slower.
 */
const isPlain = (value: unknown, depth: number): boolean => {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return true
  if (typeof value !== 'object') return Number.isFinite(value)
  if (depth === 0) return false
  const isPlainContainer = Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype
  if (!isPlainContainer) return false
  return Object.values(value).every((each) => isPlain(each, depth - 1))
}

/** How deeply a message may be nested. A node accepts 64 levels, of which the batch around the message takes three. */
const maxDepth = 61

const isDeeperThan = (value: unknown, levels: number): boolean => {
  if (typeof value !== 'object' || value === null) return false
  return levels === 0 || Object.values(value).some((each) => isDeeperThan(each, levels - 1))
}

/** Throws if a node would refuse this JSON text for its depth, which would cost its whole batch a round trip. */
const checkDepth = (json: string): void => {
  // Most messages have too few brackets to be too deep, and need not be parsed.
  const bracketCount = json.split(/[[{]/, maxDepth + 2).length - 1
  const isTooDeep = bracketCount > maxDepth && isDeeperThan(parseJson(json), maxDepth)
  if (isTooDeep) throw new RefusedError('bad_json', `the message is nested deeper than ${maxDepth} levels`, 0, '')
}

/**
 * Serializes a message to JSON. Throws RefusedError if the message is not an object, is nested too deeply, or contains
 * values that JSON cannot carry.
 */
export const encodeMessage = (message: unknown): string => {
  let json: string | undefined
  try {
    if (isPlain(message, maxPlainDepth)) json = JSON.stringify(message)
    else {
      json = JSON.stringify(message, refuseLossyValue)
      if (json) checkDepth(json)
    }
  } catch (error) {
    throw error instanceof RefusedError
      ? error
      : createNotJsonError(`cannot be written as JSON: ${getErrorMessage(error)}`)
  }
  if (!json?.startsWith('{')) throw createNotJsonError('is not an object: wrap the value in an object, as in { value }')
  return json
}

/**
 * Returns the text if it is exactly one JSON object, and throws otherwise. The text is inserted verbatim into a request
 * body, so anything else could inject JSON into that request.
 */
export const checkJson = (json: unknown): string => {
  const isObject = typeof json === 'string' && /^\s*\{/.test(json) && parseJson(json) !== undefined
  if (!isObject) throw createNotJsonError('is not the JSON text of an object')
  // Refuse a lone surrogate, because encoding it as UTF-8 would silently replace it.
  if (/\p{Cs}/u.test(json)) throw createNotJsonError('is not valid Unicode')
  checkDepth(json)
  return json
}

const isNumbered = ({ number }: QueuedMessage): boolean => number !== undefined

/** Encodes the fields that are not undefined as JSON properties, each preceded by a comma. */
const encodeFields = (fields: { readonly [name: string]: unknown }): string => {
  let members = ''
  for (const name in fields) {
    if (fields[name] !== undefined) members += `,"${name}":${JSON.stringify(fields[name])}`
  }
  return members
}
