// The publishers of `carillon verify`, which `RunClients` creates. They publish over HTTP and WebSockets to random
// nodes, and record every attempt before it is sent, so that the checker knows of each message that a subscriber could
// receive.
import { randomUUID } from 'node:crypto'
import { RefusedError } from '../../sdk/client/core/errors.js'
import { AttemptError, requestNode } from '../../sdk/client/direct-request.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { ResultEvent } from './checker/history.js'
import { attemptTimeoutMs, computeChecksum, type RunContext, sleep, type VerifiedNode } from './context.js'
import type { Prng } from './prng.js'
import { PublishSocket } from './publish-socket.js'

/** Result of one attempt to publish. `isFinal` means that a retry would be refused, too. */
type AttemptOutcome = Pick<ResultEvent, 'outcome' | 'id' | 'replicas' | 'duplicate' | 'why'> & {
  readonly isFinal?: true
}

interface PublishedMessage {
  readonly message_id: string
  readonly replicas: number
  readonly duplicate?: true
}

interface SocketReply extends Partial<PublishedMessage> {
  readonly type: string
  readonly outcome?: string
  readonly error?: { readonly code: string; readonly message: string }
}

export interface PublisherOptions {
  readonly name: string
  readonly context: RunContext
  readonly random: Prng
  /** The average interval between two messages, in milliseconds. */
  readonly everyMs: number
  /**
   * True if this publisher makes retries idempotent with a producer id and sequence numbers, as the client libraries
   * do. False if it uses idempotency keys.
   */
  readonly isProducer: boolean
  readonly onMessage: () => void
}

/** The options for publishing one test message, such as whether to retry and how many replicas to require. */
interface PublishMode {
  /** True to retry until the message is acknowledged. False for a single attempt. */
  readonly retry: boolean
  readonly minReplicas: number
  /** True to publish the message again after it has been acknowledged. The node must then report a duplicate. */
  readonly repeat: boolean
  /** The second channel, if the message is published to two channels. */
  readonly also?: string
}

/**
 * An impossibly high value for a publish's minimum number of replicas. The test uses it for publishes that every node
 * must refuse.
 */
const tooManyReplicas = 256
/** The share of the attempts that go on a WebSocket. The others are HTTP requests. */
const socketShare = 0.5
const retryTimeoutMs = 30_000
const retryMs = { min: 10, max: 120 }

/** Publishes one message at a time to random nodes and records each attempt. */
export class CheckedPublisher {
  #count = 0
  #tries = 0
  /**
   * The producer id and sequence number by which nodes deduplicate retries of the current message. Present only if this
   * publisher uses sequence numbers rather than idempotency keys.
   */
  #numbering = { producer: randomUUID(), sequence: 0 }
  /** This publisher's WebSocket to each node, by URL. */
  readonly #sockets = new Map<string, PublishSocket>()
  #stopped = false
  #halted = false

  constructor(private readonly options: PublisherOptions) {}

  /** Publishes messages to random channels at random intervals, one at a time, until `stop` is called. */
  async run(): Promise<void> {
    const { name, context, random, everyMs, onMessage } = this.options
    let dueMs = performance.now() + random.between(0, everyMs)
    while (!this.#stopped) {
      // Schedule the next publish. After a stall, the publisher makes up for at most one second of missed publishes, so
      // that it does not flood the nodes.
      dueMs = Math.max(dueMs + random.exponential(everyMs), performance.now() - 1000)
      await sleep(Math.max(0, dueMs - performance.now()))

      const channel = random.pick(context.channels)
      const also = random.pick(context.channels)
      const isShared = also !== channel && random.chance(0.2)
      const mode = { ...this.#pickMode(), ...(isShared && { also }) }
      this.#count++
      const isAcknowledged = await this.publish(`${name}-${this.#count}`, channel, mode)

      // After giving up on a message, switch to a new producer id (the id under which messages are numbered for
      // deduplication), as the client libraries do.
      if (isAcknowledged) this.#numbering.sequence++
      else this.#numbering = { producer: randomUUID(), sequence: 0 }
      onMessage()
    }
    this.closeSockets()
  }

  closeSockets(): void {
    for (const socket of this.#sockets.values()) socket.close()
  }

  #getOrCreateSocket({ url }: VerifiedNode): PublishSocket {
    const socket = this.#sockets.get(url) ?? new PublishSocket(url, this.options.context)
    this.#sockets.set(url, socket)
    return socket
  }

  stop(): void {
    this.#stopped = true
  }

  /** Stops immediately, and also abandons the retries of the current message. */
  halt(): void {
    this.#stopped = true
    this.#halted = true
  }

  /** Publishes one message and records each attempt. Resolves with false if the message was never acknowledged. */
  async publish(message: string, channel: string, mode: PublishMode): Promise<boolean> {
    const text = createPayload(message, this.options.random)
    this.options.context.texts.set(message, text)
    const deadlineMs = performance.now() + retryTimeoutMs
    this.#tries = 0
    for (;;) {
      const { outcome, isFinal } = await this.#attempt(message, channel, text, mode)
      if (outcome === 'acknowledged') break
      const mayRetry = mode.retry && !isFinal
      const mustStop = this.#halted || performance.now() > deadlineMs
      if (!mayRetry || mustStop) return false
      await sleep(this.options.random.between(retryMs.min, retryMs.max))
    }
    if (mode.repeat) await this.#attempt(message, channel, text, mode)
    return true
  }

  /**
   * Picks how the next message is published. A quarter of the messages get a single attempt: 2 % require an impossible
   * number of replicas, 10 % require all members, and 13 % require one replica. The rest are retried until
   * acknowledged, and 7 % of all messages are then sent once more to test deduplication.
   */
  #pickMode(): PublishMode {
    const { random, context } = this.options
    const chance = random.next()
    if (chance < 0.02) return { retry: false, minReplicas: tooManyReplicas, repeat: false }
    if (chance < 0.12) return { retry: false, minReplicas: context.members.length, repeat: false }
    if (chance < 0.25) return { retry: false, minReplicas: 1, repeat: false }
    return { retry: true, minReplicas: 1, repeat: chance < 0.32 }
  }

  /**
   * Makes one attempt to publish the message named `message`, whose JSON is `text`, at a random node by HTTP or
   * WebSocket. The attempt is recorded in the history before it is sent, and its outcome afterwards.
   */
  async #attempt(message: string, channel: string, text: string, mode: PublishMode): Promise<AttemptOutcome> {
    const { minReplicas, retry, also } = mode
    const { name, context, random, isProducer } = this.options
    const node: VerifiedNode = random.pick(context.targets)
    const by = random.chance(socketShare) ? 'ws' : 'http'
    const attemptNumber = this.#tries
    this.#tries++

    // Include the channel name in the idempotency key to make the key unique to this test run. Other runs on the same
    // nodes use the same message names, but different channels.
    const hasKey = retry || random.chance(0.3)
    const keyed = hasKey ? { key: `${channel}/${message}` } : {}
    const dedupKey = isProducer ? this.#numbering : keyed
    const replicasField = minReplicas > 1 ? { minReplicas } : {}
    const sum = computeChecksum(text)
    const sent = { message, try: attemptNumber, publisher: name, node: node.name, by, channel, sum } as const
    context.recorder.add({ type: 'publish', ...sent, ...(also && { also }), ...dedupKey, ...replicasField })

    const minReplicasJson = minReplicas > 1 ? `,"min_replicas":${minReplicas}` : ''
    // Shuffle the message's list of channels, to test that a node recognizes a retry as a duplicate even if the
    // channels are in a different order.
    const target = also ? { channels: random.shuffled([channel, also]) } : { channel }
    // Build the body as text, because serializing the payload again would change its bytes.
    const unclosedJson = JSON.stringify({ ...target, ...dedupKey }).slice(0, -1)
    const body = `${unclosedJson},"message":${text}${minReplicasJson}}`

    const sending =
      by === 'ws' ? publishBySocket(this.#getOrCreateSocket(node), body) : publishByHttp(context, node, body)
    const outcome = await sending
    const { isFinal: _, ...result } = outcome
    context.recorder.add({ type: 'result', message, try: attemptNumber, ...result })
    return outcome
  }
}

/** Converts a node's acknowledgement of a publish to the outcome that the history records. */
const toAcknowledgedOutcome = ({ message_id: id, replicas, duplicate }: PublishedMessage): AttemptOutcome => ({
  outcome: 'acknowledged',
  id,
  replicas,
  ...(duplicate ? { duplicate } : {}),
})

/**
 * Publishes with one HTTP request to one node. A failure counts as `refused` only if the message was certainly not
 * stored, and otherwise as `unknown`.
 */
const publishByHttp = async (context: RunContext, { url }: VerifiedNode, body: string): Promise<AttemptOutcome> => {
  const { path, token } = context
  try {
    const { text } = await requestNode(url, { path: `${path}/publish`, body, token, timeoutMs: attemptTimeoutMs })
    return toAcknowledgedOutcome(JSON.parse(text))
  } catch (error) {
    const why = getErrorMessage(error)
    if (error instanceof RefusedError) return { outcome: 'refused', why, isFinal: true }
    if (error instanceof AttemptError && !error.failure.inDoubt) return { outcome: 'refused', why }
    return { outcome: 'unknown', why }
  }
}

/** Converts a WebSocket reply to a publish into an outcome. An error is a refusal, unless its outcome is `unknown`. */
const parseOutcome = (reply: SocketReply): AttemptOutcome => {
  const { message_id: id, replicas = 0, error, outcome } = reply
  if (reply.type === 'published' && id !== undefined)
    return toAcknowledgedOutcome({ ...reply, message_id: id, replicas })
  return { outcome: outcome === 'unknown' ? 'unknown' : 'refused', why: error?.message ?? reply.type }
}

/**
 * Publishes with one frame on a WebSocket. If the connection fails or times out, the outcome is `refused` before the
 * frame was sent, and `unknown` afterwards.
 */
const publishBySocket = async (socket: PublishSocket, body: string): Promise<AttemptOutcome> => {
  const result = await socket.publish(body)
  if ('text' in result) return parseOutcome(JSON.parse(result.text))
  return { outcome: result.isSent ? 'unknown' : 'refused', why: result.why }
}

/**
 * Creates a message with extra spaces, large numbers, escapes and duplicate keys, so that the checker notices if a node
 * re-serializes the JSON.
 */
const createPayload = (name: string, random: Prng): string => {
  const space = ' '.repeat(random.below(3))
  const odd = random.pick(['12345678901234567890', '1e2', '"\\u00e9é"', '{"a":1,"a":2}', '[ ]'])
  return `{${space}"n":${JSON.stringify(name)},${space}"odd":${odd},"pad":"${'x'.repeat(random.below(200))}"}`
}
