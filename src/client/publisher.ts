import { CarillonError, ClosedError, RefusedError, UnknownOutcomeError, UnreachableError } from './errors.js'
import type { Retrier } from './retry.js'
import type { ClientContext } from './transport.js'

export interface BatchItem {
  /** The JSON members `"channel":…,"key":…,"message":…`, without braces. */
  readonly fields: string
  /** Options that apply to a whole request. Only messages with equal options share one. */
  readonly terms: string
  /** Time at which the publish fails. */
  readonly deadlineMs: number
}

const defaults = {
  /** Maximum messages in one request. The server accepts 1,000. */
  batchCount: 1000,
  /** Maximum characters in one request. A longer message is sent alone. */
  batchSize: 2 ** 20,
  /** Maximum waiting messages. */
  queueCount: 100_000,
}

/** The queue of messages to publish. It forms the requests. */
export class Outbox<Item extends BatchItem> {
  readonly #options: typeof defaults
  /** Batches to send again, before all waiting messages. */
  #returned: (readonly Item[])[] = []
  #waiting: Item[] = []

  constructor(options = defaults) {
    this.#options = options
  }

  /** Returns false if the queue is full. */
  add(item: Item): boolean {
    if (this.#waiting.length >= this.#options.queueCount) return false
    this.#waiting.push(item)
    return true
  }

  /** Removes and returns the next batch: waiting messages with equal options, up to the limits. */
  take(): readonly Item[] {
    const returned = this.#returned.shift()
    if (returned) return returned
    const { batchCount, batchSize } = this.#options
    const terms = this.#waiting[0]?.terms
    let count = 0
    let size = 0
    for (const item of this.#waiting) {
      size += item.fields.length
      if (count === batchCount || item.terms !== terms || (count > 0 && size > batchSize)) break
      count++
    }
    return this.#waiting.splice(0, count)
  }

  /** Splits a batch that was refused because of one message, to find that message. */
  halve(batch: readonly Item[]): void {
    const half = batch.length >> 1
    this.#returned.unshift(batch.slice(0, half), batch.slice(half))
  }

  /** Returns unsent messages to the front of the queue. */
  giveBack(batch: readonly Item[]): void {
    if (batch.length > 0) this.#returned.unshift(batch)
  }

  /** Removes and returns all messages. */
  empty(): readonly Item[] {
    const all = [...this.#returned.flat(), ...this.#waiting]
    this.#returned = []
    this.#waiting = []
    return all
  }
}

/** Returns the body of the request. A single message is not sent as a list, so its response reports a duplicate. */
export const bodyOf = (batch: readonly BatchItem[]): string => {
  const terms = batch[0]?.terms ?? ''
  if (batch.length === 1) return `{${batch[0]?.fields}${terms}}`
  return `{"messages":[${batch.map(({ fields }) => `{${fields}}`).join(',')}]${terms}}`
}

export interface PublishOptions {
  /**
   * Idempotency key of 1 to 256 bytes. Within the retention time, a message is delivered once per key.
   * Default: a random key.
   */
  readonly key?: string
  /** Trace of the message (W3C Trace Context), which subscribers receive. Ignored if malformed. */
  readonly traceparent?: string
  /**
   * `all` (default) waits until every member of the view holds the message. `local` does not wait: the message may be
   * lost with its node.
   */
  readonly ack?: 'all' | 'local'
  /** Refuses the message if the cluster has fewer nodes. */
  readonly minCopies?: number
  /** Time limit in milliseconds. */
  readonly timeoutMs?: number
}

export interface Published {
  readonly message_id: string
  /** Number of nodes that hold the message. */
  readonly copies: number
  /** True if the key was used before. `message_id` is then the id of the first message. */
  readonly duplicate?: true
}

interface Item extends BatchItem {
  readonly key: string
  /** True if the user gave the key. Only then can another message have it. */
  readonly isGiven: boolean
  inDoubt: boolean
  resolve(published: Published): void
  reject(error: Error): void
}

interface PublishResponse {
  readonly message_id?: string
  readonly message_ids?: readonly string[]
  readonly copies: number
  readonly duplicate?: boolean
  /** Indexes of the duplicates in the batch. */
  readonly duplicates?: readonly number[]
}

/** Returns the message ids of a publish response, or undefined if it is not from a node. */
const idsIn = (json: unknown): readonly string[] | undefined => {
  const {
    message_id: id,
    message_ids: ids = [id],
    copies,
  } = (json ?? {}) as { [Name in keyof PublishResponse]?: unknown }
  const isList = Array.isArray(ids) && ids.every((each) => typeof each === 'string')
  return isList && typeof copies === 'number' ? ids : undefined
}

/** Statuses that one invalid message of a batch can cause. */
const causedByOne = new Set([400, 403, 409, 413])

/**
 * Publishes messages in order. Only one request is in progress; messages published meanwhile form the next one.
 * The order is therefore kept even if a request is repeated at another node.
 */
export class Publisher {
  readonly #context: ClientContext
  readonly #retrier: Retrier
  readonly #onTrouble: ((why: string) => void) | undefined
  readonly #outbox = new Outbox<Item>()
  #running = false

  constructor(context: ClientContext, retrier: Retrier, onTrouble: ((why: string) => void) | undefined) {
    this.#context = context
    this.#retrier = retrier
    this.#onTrouble = onTrouble
  }

  /** Queues a message. `json` is its content. */
  publish(channel: string, json: string, options: PublishOptions): Promise<Published> {
    const { ports, signal } = this.#context
    if (signal.aborted) return Promise.reject(new ClosedError())
    const { key = ports.makeKey(), ack = 'all', minCopies = 1, traceparent } = options
    const trace = traceparent === undefined ? '' : `,"traceparent":${JSON.stringify(traceparent)}`
    return new Promise((resolve, reject) => {
      const item: Item = {
        fields: `"channel":${JSON.stringify(channel ?? null)},"key":${JSON.stringify(key)}${trace},"message":${json}`,
        terms: `${ack === 'all' ? '' : `,"ack":"${ack}"`}${minCopies > 1 ? `,"min_copies":${minCopies}` : ''}`,
        deadlineMs: ports.now() + (options.timeoutMs ?? this.#context.options.publishMs),
        key,
        isGiven: options.key !== undefined,
        inDoubt: false,
        resolve,
        reject,
      }
      if (!this.#outbox.add(item)) reject(new CarillonError('queue_full', 'too many messages wait to be published'))
      else if (!this.#running) this.#start()
    })
  }

  /** Starts at the end of this tick, so that messages of the same tick share a request. */
  #start(): void {
    this.#running = true
    queueMicrotask(() => void this.#run())
  }

  async #run(): Promise<void> {
    for (let batch = this.#outbox.take(); batch.length > 0; batch = this.#outbox.take()) {
      const tooLate = new UnreachableError('it waited too long to be sent')
      const live = this.#dropExpired(batch, this.#context.ports.now(), tooLate)
      if (live.length > 0) await this.#send(live)
    }
    this.#running = false
  }

  async #send(batch: readonly Item[]): Promise<void> {
    const { ports, path } = this.#context
    const deadlineMs = Math.min(...batch.map((item) => item.deadlineMs))
    try {
      const isAnswer = (json: unknown): boolean => idsIn(json)?.length === batch.length
      const request = { method: 'POST', path: `${path}/publish`, body: bodyOf(batch), isAnswer } as const
      const terms = { timeoutMs: deadlineMs - ports.now(), changes: true, onTrouble: this.#onTrouble }
      const { json } = await this.#retrier.ask(request, terms)
      this.#resolveAll(batch, json as PublishResponse)
    } catch (error) {
      this.#handleError(batch, deadlineMs, error)
    }
  }

  #resolveAll(batch: readonly Item[], response: PublishResponse): void {
    const { copies, duplicate, duplicates } = response
    const ids = idsIn(response) ?? []
    const before = new Set(duplicate ? [0] : duplicates)
    batch.forEach(({ isGiven, resolve }, i) => {
      const published = { message_id: ids[i] ?? '', copies }
      // With a generated key, a duplicate is a retry of the same message, so it is not reported.
      resolve(isGiven && before.has(i) ? { ...published, duplicate: true } : published)
    })
  }

  #handleError(batch: readonly Item[], deadlineMs: number, error: unknown): void {
    if (this.#context.signal.aborted) {
      for (const item of batch) item.inDoubt = true
      this.#rejectAll(batch)
      this.#rejectAll(this.#outbox.empty())
    } else if (error instanceof UnreachableError || error instanceof UnknownOutcomeError) {
      if (error instanceof UnknownOutcomeError) for (const item of batch) item.inDoubt = true
      this.#outbox.giveBack(this.#dropExpired(batch, deadlineMs, error))
    } else if (error instanceof RefusedError && batch.length > 1 && causedByOne.has(error.status)) {
      this.#outbox.halve(batch)
    } else for (const { reject } of batch) reject(error instanceof Error ? error : new Error(String(error)))
  }

  #rejectAll(items: readonly Item[]): void {
    for (const { inDoubt, key, reject } of items)
      reject(inDoubt ? new UnknownOutcomeError('the client was closed', key) : new ClosedError())
  }

  /** Rejects the expired messages with `error` and returns the others. */
  #dropExpired(batch: readonly Item[], nowMs: number, error: UnreachableError | UnknownOutcomeError): readonly Item[] {
    const isLive = ({ deadlineMs }: Item): boolean => deadlineMs > nowMs
    const [live, over] = [batch.filter(isLive), batch.filter((item) => !isLive(item))]
    for (const { inDoubt, key, reject } of over) reject(inDoubt ? new UnknownOutcomeError(error.why, key) : error)
    return live
  }
}
