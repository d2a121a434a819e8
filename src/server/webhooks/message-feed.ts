// Posts the messages of one tenant, in order and one request at a time. README.md has the rules.
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { bodyRefusals, computeBackoffMs, limitRetryAfter } from '../../core/occupancy/webhook-backoff.js'
import { webhookLimits } from '../../core/occupancy/webhook-feed.js'
import type { Delivery } from '../../core/step.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { Report } from '../../shared/report.js'
import type { PageQuery } from '../http/read-page.js'
import type { Endpoint, PostResult } from './endpoint.js'
import { createBatch, type MessageBatch } from './message-batch.js'

/** The most messages that are read for one request. */
const maxPageMessages = 1000

/** The statuses that say nothing about a request's messages. 0 stands for no response. */
const outages = new Set([0, 401, 404, 429, 502, 503, 504])

export interface FeedContext {
  /** The patterns, in the form that the core takes. */
  readonly channels: readonly string[]
  /** How long a read waits for messages. It then returns a current cursor. */
  readonly waitMs: number
  read(query: PageQuery): Promise<Delivery>
  createEndpoint(): Endpoint
  /** Runs a task when it is the tenant's turn to make a request. */
  inTurn(tenant: string, signal: AbortSignal, task: () => Promise<void>): Promise<void>
  onAccepted(tenant: string, batch: MessageBatch): void
  report(report: Report): void
}

export interface FeedFailure {
  readonly reason: string
  /** The id of the message that blocks all later ones, if a request with only that message has failed. */
  readonly id?: string | undefined
}

export class MessageFeed {
  /** What the endpoint has received. Undefined until it has accepted a batch. */
  position: string | undefined
  /** True if the endpoint has accepted a batch since `position` was saved. */
  hasProgress = false
  failure: FeedFailure | undefined
  #from: PageQuery['from']
  #limit = maxPageMessages
  #failures = 0
  #pauseMs = 0
  readonly #endpoint: Endpoint
  readonly #closed = new AbortController()

  constructor(
    readonly tenant: string,
    position: string | undefined,
    private readonly context: FeedContext,
  ) {
    this.position = position
    this.#from = position === undefined ? 'earliest' : { cursor: position }
    this.#endpoint = context.createEndpoint()
  }

  /** Aborts the current request, and ends `run`. */
  close(): void {
    this.#closed.abort()
    this.#endpoint.close()
  }

  async run(): Promise<void> {
    const { signal } = this.#closed
    while (!signal.aborted) {
      this.#pauseMs = 0
      try {
        await this.#postNext()
      } catch (error) {
        if (!signal.aborted) this.#backOff({ reason: `the messages cannot be read: ${getErrorMessage(error)}` })
      }
      await (this.#pauseMs > 0 ? sleep(this.#pauseMs, undefined, { ref: false }) : nextTurn())
    }
  }

  /** Waits for a message, and posts it with those that follow. */
  async #postNext(): Promise<void> {
    const first = await this.#read({ limit: 1, waitMs: this.context.waitMs })
    if (first.messages.length === 0 && !first.gap) this.#advance(first.cursor)
    else await this.context.inTurn(this.tenant, this.#closed.signal, () => this.#postPage())
  }

  #read(query: Pick<PageQuery, 'limit' | 'waitMs'>): Promise<Delivery> {
    const { channels } = this.context
    return this.context.read({
      tenant: this.tenant,
      channels,
      from: this.#from,
      bytes: webhookLimits.batchBytes,
      ...query,
    })
  }

  /** A retry reads its messages again, so it has none that have expired or were purged meanwhile. */
  async #postPage(): Promise<void> {
    const page = await this.#read({ limit: this.#limit })
    const batch = createBatch(this.tenant, page, this.position !== undefined)
    if (!batch) return this.#advance(page.cursor)
    // The page is too large for one request, so read fewer messages. Cutting it here would mean continuing from a
    // message's id, which does not record that the page's gap has been posted. The endpoint would get that gap again.
    if ('fittingCount' in batch) {
      this.#limit = batch.fittingCount
      return this.#postPage()
    }

    this.#closed.signal.throwIfAborted()
    const result = await this.#endpoint.post(batch)
    this.#closed.signal.throwIfAborted()
    if (result.status >= 200 && result.status < 300) this.#accept(batch)
    else this.#retry(batch, result)
  }

  #advance(cursor: string): void {
    this.#from = { cursor }
    if (this.position !== undefined) this.position = cursor
    this.failure = undefined
    this.#failures = 0
  }

  #accept(batch: MessageBatch): void {
    if (this.failure) this.context.report({ event: 'webhook_delivered', detail: { tenant: this.tenant } })
    this.position = batch.cursor
    this.hasProgress = true
    this.#advance(batch.cursor)
    // The next page grows only as far as it will probably fit, so that it need not be read twice.
    const growth = Math.min(2, webhookLimits.batchBytes / batch.body.length)
    this.#limit = Math.min(maxPageMessages, Math.max(this.#limit, Math.floor(growth * batch.messages.length)))
    this.context.onAccepted(this.tenant, batch)
  }

  /** Halves the batch, which gets past a limit on size or time, and singles out a message that the endpoint refuses. */
  #retry({ messages }: MessageBatch, { status, reason, retryAfterMs = 0 }: PostResult): void {
    this.#limit = Math.max(1, Math.floor(messages.length / 2))
    const mayBeTooLarge = messages.length > 1 && bodyRefusals.has(status)
    const alone = messages.length === 1 && !outages.has(status) ? messages[0] : undefined
    if (!mayBeTooLarge) this.#backOff({ reason, id: alone?.id }, alone?.channel)
    this.#pauseMs = Math.max(this.#pauseMs, limitRetryAfter(retryAfterMs))
  }

  /** Logs the first failure, and each message that fails on its own. */
  #backOff(failure: FeedFailure, channel?: string): void {
    const isNew = !this.failure || (failure.id !== undefined && failure.id !== this.failure.id)
    if (isNew) this.context.report({ event: 'webhook_failed', detail: { ...failure, tenant: this.tenant, channel } })
    this.failure = failure
    this.#pauseMs = computeBackoffMs(this.#failures)
    this.#failures++
  }
}
