import { CarillonError, RefusedError, UnknownOutcomeError } from './errors.js'
import { Failover } from './failover.js'
import { type Failure, failureOfReply, type HttpReply, messageOf, parseJson } from './failure.js'
import type { Attempt, Exchange, Network } from './network.js'
import type { Tokens } from './tokens.js'

export interface PublishOptions {
  /**
   * Idempotency key of 1 to 256 bytes. Within the retention time, a message is delivered once per key.
   * Default: a random key.
   */
  readonly key?: string | undefined
  /** Trace of the message (W3C Trace Context), which subscribers receive. Ignored if malformed. */
  readonly traceparent?: string | undefined
  /**
   * `all` (default) waits until every member of the view holds the message. `local` does not wait: the message may be
   * lost with its node.
   */
  readonly ack?: 'all' | 'local' | undefined
  /** Refuses the message if the cluster has fewer nodes. */
  readonly minCopies?: number | undefined
  /** Milliseconds after which nobody receives the message any more, from when a node accepts it. Its loss is no gap. */
  readonly ttlMs?: number | undefined
  /** Time limit in milliseconds, from the call on. */
  readonly timeoutMs?: number | undefined
  /** Ends the publish with the reason of the signal, or with `UnknownOutcomeError` if it may be stored. */
  readonly signal?: AbortSignal | undefined
}

export interface Published {
  readonly message_id: string
  /** Number of nodes that hold the message. */
  readonly copies: number
  /** True if the key was used before. `message_id` is then the id of the first message. */
  readonly duplicate?: true
}

export interface Publish {
  readonly channel: string | readonly string[]
  /** The message as JSON text. */
  readonly json: string
  readonly options: PublishOptions
  /** Used if the options have no key. */
  readonly randomKey: string
  resolve(published: Published): void
  reject(error: unknown): void
}

interface Item {
  readonly publish: Publish
  readonly key: string
  /** The JSON of the message with its channel and key. */
  readonly text: string
  /** JSON members that apply to a whole request. Only messages with equal ones share a request. */
  readonly terms: string
  readonly endMs: number
  /** True if an earlier attempt may have stored it. */
  inDoubt: boolean
}

export const outboxLimits = {
  /** Messages in one request. Nodes accept 1,000. */
  batchCount: 1000,
  /** Characters in one request. A longer message is sent alone. */
  batchSize: 2 ** 20,
  /** Waiting messages. */
  queueCount: 100_000,
}

interface PublishResponse {
  readonly message_ids: readonly string[]
  readonly copies: number
  /** Indexes of the duplicates in the batch. */
  readonly duplicates?: readonly number[]
}

/** Statuses that one invalid message of a batch can cause. */
const causedByOne = new Set([400, 403, 409, 413])

/**
 * Publishes messages in order. Only one request is in progress, and messages published meanwhile form the next one. So
 * the order also holds if a request is repeated at another node.
 */
export class Outbox {
  /** Messages without a result, in order. */
  readonly #items = new Map<Publish, Item>()
  /** Those of the request in progress. */
  #sent = new Set<Item>()
  #exchange: Exchange | undefined
  readonly #failover: Failover
  /** Lowered while the client looks for the message that has caused the refusal of a batch. */
  #batchCount = outboxLimits.batchCount
  /** No message has an earlier time limit. */
  #firstEndMs = Number.POSITIVE_INFINITY
  #hasReported = false

  constructor(
    private readonly network: Network,
    tokens: Tokens,
    private readonly onTrouble: (why: string) => void,
  ) {
    this.#failover = new Failover(network, tokens)
  }

  get isEmpty(): boolean {
    return this.#items.size === 0
  }

  add(publish: Publish): void {
    const { network } = this
    const { channel, json, options, randomKey } = publish
    const { key = randomKey, traceparent, ttlMs, ack, minCopies, timeoutMs = network.options.publishMs } = options
    if (this.#items.size >= outboxLimits.queueCount) {
      network.notify(() => publish.reject(new CarillonError('queue_full', 'too many messages wait to be published')))
      return
    }
    const target = Array.isArray(channel) ? { channels: channel } : { channel }
    const text = `${JSON.stringify({ ...target, key, traceparent, ttl: ttlMs && ttlMs / 1000 }).slice(0, -1)},"message":${json}}`
    const terms = JSON.stringify({ ack, min_copies: minCopies }).slice(1, -1)
    const endMs = network.now.ms + timeoutMs
    this.#items.set(publish, { publish, key, text, terms: terms && `,${terms}`, endMs, inDoubt: false })
    this.#firstEndMs = Math.min(this.#firstEndMs, endMs)
  }

  /** Ends one publish, or all, with this error unless they may be stored. */
  cancel(error: unknown, publish?: Publish): void {
    for (const item of publish ? [this.#items.get(publish)] : this.#items.values()) if (item) this.#reject(item, error)
  }

  evaluate(): void {
    const { network } = this
    const failover = this.#failover
    if (this.#firstEndMs <= network.now.ms) this.#expire()
    if (this.isEmpty) {
      failover.reset()
      this.#firstEndMs = Number.POSITIVE_INFINITY
      return
    }
    network.isDue(this.#firstEndMs)
    const attempt = this.#sent.size > 0 ? undefined : failover.next()
    if (attempt) this.#send(attempt, this.#nextBatch())
  }

  #send(attempt: Attempt, batch: readonly Item[]): void {
    const { network } = this
    const path = `${network.path}/publish`
    const body = `{"messages":[${batch.map(({ text }) => text)}]${batch[0]?.terms}}`
    const failed = (failure: Failure): void => this.#failed(attempt, batch, failure)
    const answered = (reply: HttpReply): void => {
      const response = parseJson(reply.text) as PublishResponse | undefined
      // A proxy may answer with a page of its own.
      if (typeof response?.message_ids?.[batch.length - 1] === 'string') this.#resolve(attempt, batch, response)
      else failed(failureOfReply(path, reply))
    }
    this.#sent = new Set(batch)
    this.#exchange = network.fetch(attempt, { path, body }, network.options.attemptMs, { answered, failed })
  }

  #expire(): void {
    this.#firstEndMs = Number.POSITIVE_INFINITY
    for (const item of this.#items.values()) {
      if (item.endMs <= this.network.now.ms) this.#reject(item)
      else this.#firstEndMs = Math.min(this.#firstEndMs, item.endMs)
    }
  }

  #nextBatch(): readonly Item[] {
    const batch: Item[] = []
    let size = 0
    for (const item of this.#items.values()) {
      const [first] = batch
      size += item.text.length
      if (first && (batch.length >= this.#batchCount || item.terms !== first.terms || size > outboxLimits.batchSize))
        break
      batch.push(item)
    }
    return batch
  }

  #failed(attempt: Attempt, batch: readonly Item[], failure: Failure): void {
    const failover = this.#failover
    const refusal = failover.failed(attempt, failure, Math.min(...batch.map(({ endMs }) => endMs)))
    this.#sent.clear()
    if (failure.inDoubt) for (const item of batch) item.inDoubt = true
    if (refusal && batch.length > 1 && causedByOne.has(refusal.status)) this.#batchCount = batch.length >> 1
    else if (refusal) for (const item of batch) this.#reject(item, refusal)
    else if (failover.rounds > 0 && !this.#hasReported) {
      const { why } = failover
      this.#hasReported = true
      this.network.notify(() => this.onTrouble(why))
    }
  }

  #resolve({ server }: Attempt, batch: readonly Item[], response: PublishResponse): void {
    const { message_ids: ids, copies, duplicates } = response
    const repeated = new Set(duplicates)
    this.#sent.clear()
    this.network.pool.worked(server)
    this.#failover.reset()
    this.#batchCount = Math.min(outboxLimits.batchCount, Math.ceil(this.#batchCount * 1.5))
    batch.forEach(({ publish }, i) => {
      // With a random key, a duplicate is a retry of the same message, so it is not reported.
      const isDuplicate = publish.options.key !== undefined && repeated.has(i)
      const published = { message_id: ids[i] ?? '', copies, ...(isDuplicate && { duplicate: true as const }) }
      if (this.#items.delete(publish)) this.network.notify(() => publish.resolve(published))
    })
    if (this.isEmpty) this.#hasReported = false
  }

  /** A message that may be stored is never called refused. Without `reason`, its time is over. */
  #reject(item: Item, reason?: unknown): void {
    const { publish, key } = item
    if (!this.#items.delete(publish)) return
    const wasSent = this.#sent.delete(item)
    const inDoubt = item.inDoubt || wasSent
    let error = reason ?? this.#failover.timedOut(inDoubt, key)
    if (reason !== undefined && inDoubt) error = new UnknownOutcomeError(messageOf(reason), key, { cause: reason })
    if (wasSent && this.#sent.size === 0) this.network.abort(this.#exchange)
    this.network.notify(() => publish.reject(error))
  }
}

const notJson = (what: string): RefusedError =>
  new RefusedError('bad_message', `a message must be a JSON object, and this one ${what}`, 0, '')

/** Refuses values that `JSON.stringify` would drop or change beyond recognition. A date becomes its ISO text. */
function unchanged(this: { readonly [name: string]: unknown }, name: string, value: unknown): unknown {
  const original = this[name]
  // A Buffer has `toJSON`, but subscribers would get a list of numbers. An invalid date would become null.
  const judged = ArrayBuffer.isView(original) || original instanceof Error || value === null ? original : value
  const kind = Object.prototype.toString.call(judged).slice(8, -1)
  const isFine = /^(Object|Array|String|Boolean|Null|Undefined)$/.test(kind) || Number.isFinite(judged)
  if (isFine) return value
  const advice = /Array|View|Blob|File/.test(kind) ? ': send bytes as base64 text' : ''
  throw notJson(
    `${name === '' ? 'is' : `has "${name}", which is`} ${/Number|Date/.test(kind) ? judged : `of type ${kind}`}${advice}`,
  )
}

/** Returns the message as JSON text. Throws RefusedError if it is not an object, or would not arrive as it is. */
export const jsonOf = (message: unknown): string => {
  let json: string | undefined
  try {
    json = JSON.stringify(message, unchanged)
  } catch (error) {
    throw error instanceof RefusedError ? error : notJson(`cannot be written as JSON: ${messageOf(error)}`)
  }
  if (!json?.startsWith('{')) throw notJson('is not an object: put the value into one, as in { value }')
  return json
}

/** Returns the text if it is one JSON object. Otherwise it could change the request around it. */
export const checkJson = (json: unknown): string => {
  const isObject = typeof json === 'string' && /^\s*\{/.test(json) && parseJson(json) !== undefined
  if (!isObject) throw notJson('is not the JSON text of an object')
  // Encoding as UTF-8 would replace half of a surrogate pair.
  if (/\p{Cs}/u.test(json)) throw notJson('is not valid Unicode')
  return json
}
