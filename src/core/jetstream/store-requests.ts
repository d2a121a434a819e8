import type { NewMessage } from '../log/record.js'
import { detachMessage, sizeOfAll } from '../log/store/entry.js'
import { type PendingPublish, PendingPublishes } from '../pending-publishes.js'
import type { Outcome } from '../protocol.js'
import type { PublishLog } from '../publishing.js'
import type { Database } from './database.js'
import type { Batch, DatabaseEvent, LogRequest } from './port.js'
import type { CommittedMessage } from './stream-log.js'

/** Pause before a request that certainly failed is sent again. */
const retryMs = 200

/** A request to store one publish. */
interface StoreRequest {
  readonly publish: PendingPublish
  readonly request: Extract<LogRequest, { is: 'store' }>
  readonly bytes: number
  /** It was answered, but the messages may be stored all the same. */
  maybeStored: boolean
  /** When it is sent again. */
  retryAtMs: number
  /** Why the last attempt failed. */
  reason: string
}

/**
 * Stores publishes in the stream, and repeats requests that failed. A publish gets its result when its message is read
 * back, because only the order tells which keys are repeated.
 */
export class StoreRequests implements PublishLog {
  readonly pending: PendingPublishes
  bytes = 0
  readonly #requests = new Map<number, StoreRequest>()
  /** Those that certainly failed, or may have, and are sent again after a pause. */
  readonly #retries = new Set<StoreRequest>()
  #number = 0

  constructor(readonly database: Database) {
    const { results, options } = database.context
    const timedOut = (publish: PendingPublish) => this.#timedOut(publish)
    this.pending = new PendingPublishes({ results, timeoutMs: options.publishTimeoutMs, timedOut })
  }

  /** When the next request is sent again. */
  get nextMs(): number {
    let nextMs = Number.POSITIVE_INFINITY
    for (const { retryAtMs } of this.#retries) nextMs = Math.min(nextMs, retryAtMs)
    return nextMs
  }

  append(publish: PendingPublish, messages: readonly NewMessage[]): void {
    const { name, context, follow } = this.database
    const fresh = publish.fresh.map((i) => detachMessage(messages[i] as NewMessage))
    const number = ++this.#number
    const token = `${context.self}${number}`
    const batch = { token, seen: follow.next - 1, messages: fresh }
    const request = { is: 'store', database: name, ticket: number, id: token, batch } as const
    const bytes = sizeOfAll(messages)
    publish.firstSeq = number
    this.#requests.set(number, { publish, request, bytes, maybeStored: false, retryAtMs: 0, reason: '' })
    this.pending.add(publish)
    this.bytes += bytes
    context.results.emit({ type: 'log', request })
  }

  /** The messages of a batch were read from the stream. */
  committed({ token }: Batch, messages: readonly CommittedMessage[], copies: number): void {
    const { self } = this.database.context
    const stored = token.startsWith(self) ? this.#requests.get(Number(token.slice(self.length))) : undefined
    if (!stored) return
    for (const [i, { entry, first }] of messages.entries()) stored.publish.confirm(i, entry, first)
    this.#settle(stored, stored.publish.outcome(copies))
  }

  heard(event: DatabaseEvent): void {
    if (event.is !== 'stored' && event.is !== 'unstored') return
    const stored = this.#requests.get(event.ticket)
    if (!stored) return
    if (event.is === 'unstored') this.#failed(stored, event)
    else {
      this.#retries.delete(stored)
      stored.maybeStored = true
      // The request would have ended with the message that this node read, so this message is in another stream.
      if (event.seq < this.database.follow.next) this.database.follow.open()
    }
  }

  #failed(stored: StoreRequest, { reason, sure, code }: Extract<DatabaseEvent, { is: 'unstored' }>): void {
    stored.reason = reason
    stored.maybeStored ||= !sure
    if (code !== undefined && !stored.maybeStored) this.#settle(stored, { ok: false, code, reason, unknown: false })
    else {
      stored.retryAtMs = this.database.context.results.nowMs + retryMs
      this.#retries.add(stored)
    }
  }

  retry(nowMs: number): void {
    const { results } = this.database.context
    const duplicateMs = this.database.follow.stream?.duplicateMs ?? 0
    for (const stored of this.#retries) {
      if (stored.retryAtMs > nowMs) continue
      this.#retries.delete(stored)
      // JetStream recognizes a repeated request only for a while.
      const isRecognized = nowMs - stored.publish.sinceMs <= duplicateMs / 2
      if (stored.maybeStored && !isRecognized) continue
      results.emit({ type: 'log', request: stored.request })
    }
  }

  #settle(stored: StoreRequest, outcome: Outcome): void {
    this.#remove(stored)
    this.pending.settle(stored.publish, outcome)
  }

  #remove(stored: StoreRequest): void {
    this.#requests.delete(stored.publish.firstSeq)
    this.#retries.delete(stored)
    this.bytes -= stored.bytes
  }

  #timedOut({ firstSeq }: PendingPublish): Outcome {
    const stored = this.#requests.get(firstSeq)
    const hasFailed = stored !== undefined && this.#retries.has(stored) && !stored.maybeStored
    if (stored) this.#remove(stored)
    const why = stored?.reason ? ` (${stored.reason})` : ''
    if (hasFailed) {
      const reason = `JetStream does not take the message${why}; nothing was published`
      return { ok: false, code: 'not_ready', reason, unknown: false }
    }
    const reason = `JetStream has not confirmed the message in time${why}; it may yet be delivered: retry with the same key`
    return { ok: false, code: 'outcome_unknown', reason, unknown: true }
  }
}
