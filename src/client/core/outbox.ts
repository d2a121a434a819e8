import { CarillonError, RefusedError, UnknownOutcomeError } from './errors.js'
import { Failover } from './failover.js'
import { type Failure, failureOfReply, type HttpReply, messageOf, parseJson } from './failure.js'
import type { Attempt, Exchange, Network } from './network.js'
import type { Tokens } from './tokens.js'

export interface PublishOptions {
  /**
   * Idempotency key of 1 to 256 bytes. Within the retention time, a message is delivered once per key. The client's own
   * retries need no key. Give one if your program may publish the same message again, for instance after a restart.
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
  /** Milliseconds after which nobody receives the message any more, from when a node accepts it. That is no gap. */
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
  /** Set for a state or a leave of this member. `json` is then the value of that field. */
  readonly presence?: readonly [field: 'state' | 'leave', member: string, session: string] | undefined
  readonly options: PublishOptions
  resolve(published: Published): void
  reject(error: unknown): void
}

interface Item {
  readonly publish: Publish
  /** The application's idempotency key, or the key that `#retireProducer` has made of the message's sequence number. */
  key: string | undefined
  /** Its number among the messages of the current producer, once it was sent. */
  number: number | undefined
  /** The members of the message's JSON object without its key, up to the colon before its content. */
  readonly text: string
  /** JSON members that apply to a whole request. Only messages with equal ones share a request. */
  readonly terms: string
  readonly endMs: number
  /** True if an earlier attempt may have stored it. */
  inDoubt: boolean
  /** True if it was refused for a missing right, and a newer token was asked for. */
  hasRenewed: boolean
}

/** Characters of a message in a request beside its `text` and content, if it has a short key. */
const itemOverhead = 53

const isNumbered = ({ number }: Item): boolean => number !== undefined

/** Returns the defined fields as JSON members, each after a comma. */
const toMembers = (fields: { readonly [name: string]: unknown }): string => {
  let members = ''
  for (const name in fields) if (fields[name] !== undefined) members += `,"${name}":${JSON.stringify(fields[name])}`
  return members
}

export const outboxLimits = {
  /** Messages in one request. Nodes accept 1,000. */
  batchCount: 1000,
  /** Characters in one request. A longer message is sent alone. */
  batchSize: 2 ** 20,
  /** A request also holds no more than the uplink is expected to carry in this time. */
  batchMs: 1000,
  /** Waiting messages. */
  queueCount: 100_000,
}

interface PublishResponse {
  readonly message_ids: readonly string[]
  readonly copies: number
  /** Indexes of the duplicates in the batch. */
  readonly duplicates?: readonly number[]
}

/** A request that has no response yet. */
interface Request {
  readonly attempt: Attempt
  readonly batch: readonly Item[]
  /** Those of its messages that have no result yet. */
  readonly open: Set<Item>
  readonly exchange: Exchange
}

/** Statuses that one invalid message of a batch can cause. */
const causedByOne = new Set([400, 403, 409, 413])

/**
 * Publishes messages in order, and each of them once, however often a request is repeated.
 *
 * The client is a producer that numbers its messages, and the cluster drops a number that it has stored. Messages that
 * are published while a request is in progress form the next request. If they fill it, it is sent at once, and the node
 * holds it back until the one before is stored.
 */
export class Outbox {
  /** Messages without a result, in order. */
  readonly #items = new Map<Publish, Item>()
  /** At most two requests, in their order. */
  #requests: Request[] = []
  /** The id is empty until the first message needs it. */
  #producer = { id: '', next: 0 }
  /** False after a failure, until a request has succeeded and the batches have their full size again. */
  #mayOverlap = true
  readonly #failover: Failover
  /** Lowered while the client looks for the message that has caused the refusal of a batch. */
  #batchCount = outboxLimits.batchCount
  /** No message has an earlier time limit. */
  #firstEndMs = Number.POSITIVE_INFINITY
  #hasReported = false

  constructor(
    private readonly network: Network,
    tokens: Tokens,
    private readonly createId: () => string,
    private readonly onTrouble: (why: string) => void,
  ) {
    this.#failover = new Failover(network, tokens)
  }

  get isEmpty(): boolean {
    return this.#items.size === 0
  }

  add(publish: Publish): void {
    const { network } = this
    const { channel, options } = publish
    const { key, traceparent, ttlMs, ack, minCopies, timeoutMs = network.options.publishMs } = options
    if (this.#items.size >= outboxLimits.queueCount) {
      network.notify(() => publish.reject(new CarillonError('queue_full', 'too many messages wait to be published')))
      return
    }
    const target = `${Array.isArray(channel) ? '"channels":' : '"channel":'}${JSON.stringify(channel) ?? null}`
    const [field = 'message', member, session] = publish.presence ?? []
    const more =
      (traceparent ?? ttlMs ?? member) ? toMembers({ traceparent, ttl: ttlMs && ttlMs / 1000, member, session }) : ''
    const text = `${target}${more},"${field}":`
    const terms = (ack ?? minCopies) === undefined ? '' : toMembers({ ack, min_copies: minCopies })
    const endMs = network.now.ms + timeoutMs
    this.#items.set(publish, { publish, key, number: undefined, text, terms, endMs, inDoubt: false, hasRenewed: false })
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
    const attempt = this.#requests.length > 0 ? undefined : failover.next()
    if (attempt) this.#send(attempt, this.#nextBatch(0))
    const [first, second] = this.#requests
    // The node recognizes the previous request by the number of its last message.
    if (!first || second || !this.#mayOverlap || first.batch.at(-1)?.number === undefined) return
    const batch = this.#items.size - first.open.size < first.batch.length ? [] : this.#nextBatch(first.open.size)
    if (this.#isFull(batch, first) && batch[0]?.key === undefined) this.#send(first.attempt, batch, first)
  }

  /** True if no further message could join this batch, so that it gains nothing by waiting. */
  #isFull(batch: readonly Item[], previous: Request): boolean {
    return (
      batch.length >= this.#batchCount || (batch.length > 0 && previous.open.size + batch.length < this.#items.size)
    )
  }

  #send(attempt: Attempt, batch: readonly Item[], previous?: Request): void {
    const { network } = this
    const producer = this.#producer
    const path = `${network.path}/publish`
    const parts: string[] = []
    for (const item of batch) {
      if (item.key === undefined) item.number ??= producer.next++
      const start = item.key === undefined ? ',{' : `,{"key":${JSON.stringify(item.key)},`
      parts.push(start, item.text, item.publish.json, '}')
    }
    const [sequence, settled] = [batch, previous?.batch].map((items) => items?.find(isNumbered)?.number)
    if (sequence !== undefined) producer.id ||= this.createId()
    const numbering = sequence === undefined ? '' : toMembers({ producer: producer.id, sequence, settled })
    parts[0] = `{"messages":[${parts[0]?.slice(1)}`
    parts.push(`]${batch[0]?.terms}${numbering}}`)
    const body = parts.join('')
    const sentMs = network.now.ms
    const failed = (failure: Failure): void => this.#failed(request, failure)
    const answered = (reply: HttpReply): void => {
      const response = parseJson(reply.text) as PublishResponse | undefined
      network.measureUpload(exchange, network.now.ms - sentMs)
      // A proxy may answer with a page of its own.
      if (typeof response?.message_ids?.[batch.length - 1] === 'string') this.#resolve(request, response)
      else failed(failureOfReply(path, reply))
    }
    const exchange = network.fetch(attempt, { path, body }, network.options.attemptMs, { answered, failed })
    const request: Request = { attempt, batch, open: new Set(batch), exchange }
    this.#requests.push(request)
  }

  #expire(): void {
    this.#firstEndMs = Number.POSITIVE_INFINITY
    for (const item of this.#items.values()) {
      if (item.endMs <= this.network.now.ms) this.#reject(item)
      else this.#firstEndMs = Math.min(this.#firstEndMs, item.endMs)
    }
  }

  /** Returns the messages for a request, without the first `skip` ones. */
  #nextBatch(skip: number): readonly Item[] {
    const batch: Item[] = []
    const sizeMax = Math.min(outboxLimits.batchSize, this.network.uploadRate * outboxLimits.batchMs)
    let size = 0
    let index = 0
    let expected: number | undefined
    for (const item of this.#items.values()) {
      if (index++ < skip) continue
      const [first] = batch
      size += item.text.length + item.publish.json.length + itemOverhead
      if (first && (batch.length >= this.#batchCount || item.terms !== first.terms || size > sizeMax)) break
      // Numbers are consecutive within a request. A later request may have been confirmed before an earlier one.
      if (item.key === undefined) {
        const number = item.number ?? Math.max(this.#producer.next, expected ?? 0)
        if (number !== (expected ?? number)) break
        expected = number + 1
      }
      batch.push(item)
    }
    return batch
  }

  #end(request: Request, inDoubt: boolean): void {
    this.#mayOverlap = false
    this.#requests = this.#requests.filter((each) => each !== request)
    this.network.abort(request.exchange)
    if (inDoubt) for (const item of request.batch) item.inDoubt = true
  }

  #failed(request: Request, failure: Failure): void {
    const { attempt, batch } = request
    const failover = this.#failover
    this.#end(request, failure.inDoubt === true)
    // It may have failed only because the request before it did. It is repeated when its turn has come.
    const [oldest] = this.#items.values()
    if (!oldest || !request.open.has(oldest)) return
    const refusal = failover.failed(attempt, failure, Math.min(...batch.map(({ endMs }) => endMs)))
    if (refusal && failover.retriesWithNewerToken(refusal, batch)) return
    if (refusal && batch.length > 1 && causedByOne.has(refusal.status)) this.#batchCount = batch.length >> 1
    else if (refusal) for (const item of batch) this.#reject(item, refusal)
    else if (failover.rounds > 0 && !this.#hasReported) {
      const { why } = failover
      this.#hasReported = true
      this.network.notify(() => this.onTrouble(why))
    }
  }

  #resolve(request: Request, response: PublishResponse): void {
    const { attempt, batch } = request
    const { message_ids: ids, copies, duplicates } = response
    const repeated = new Set(duplicates)
    this.#requests = this.#requests.filter((each) => each !== request)
    this.network.pool.worked(attempt.server)
    this.#failover.reset()
    this.#batchCount = Math.min(outboxLimits.batchCount, Math.ceil(this.#batchCount * 1.5))
    this.#mayOverlap = this.#batchCount === outboxLimits.batchCount
    const open = batch.map(({ publish }) => this.#items.delete(publish))
    this.network.notify(() =>
      batch.forEach(({ publish }, i) => {
        const published = { message_id: ids[i] ?? '', copies }
        // Without a key of the application, a duplicate is the client's own retry, so it is not reported.
        const isDuplicate = publish.options.key !== undefined && repeated.has(i)
        if (open[i]) publish.resolve(isDuplicate ? { ...published, duplicate: true } : published)
      }),
    )
    if (this.isEmpty) this.#hasReported = false
  }

  /** A message that may be stored is never called refused. Without `reason`, its time is over. */
  #reject(item: Item, reason?: unknown): void {
    if (item.number !== undefined) this.#retireProducer()
    const { publish, key } = item
    if (!this.#items.delete(publish)) return
    const request = this.#requests.find(({ open }) => open.delete(item))
    const inDoubt = item.inDoubt || request !== undefined
    let error = reason ?? this.#failover.timedOut(inDoubt, key)
    if (reason !== undefined && inDoubt) error = new UnknownOutcomeError(messageOf(reason), key, { cause: reason })
    if (request?.open.size === 0) this.#end(request, true)
    this.network.notify(() => publish.reject(error))
  }

  /**
   * A numbered message has ended without confirmation, and may be published again much later. The cluster must remember
   * its id until then, so this producer never settles another number. Its open messages go on with keys that name theirs.
   */
  #retireProducer(): void {
    for (const item of this.#items.values()) {
      if (item.number !== undefined) item.key = `carillon:${this.#producer.id}:${item.number}`
      item.number = undefined
    }
    this.#producer = { id: '', next: 0 }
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

/** True if the value needs no closer look. `JSON.stringify` is three times as fast without a replacer. */
const isPlain = (value: unknown, depth: number): boolean => {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return true
  if (typeof value !== 'object') return Number.isFinite(value)
  if (depth === 0 || !(Array.isArray(value) || Object.getPrototypeOf(value) === Object.prototype)) return false
  return Object.values(value).every((each) => isPlain(each, depth - 1))
}

/** Returns the message as JSON text. Throws RefusedError if it is not an object, or would not arrive as it is. */
export const jsonOf = (message: unknown): string => {
  let json: string | undefined
  try {
    json = isPlain(message, 4) ? JSON.stringify(message) : JSON.stringify(message, unchanged)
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
