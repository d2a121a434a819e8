// Posts the batches of `core/occupancy/webhook-feed.ts` to `--webhook-url`, one at a time. They are signed according to
// the Standard Webhooks specification (https://www.standardwebhooks.com).
import { createHmac } from 'node:crypto'
import type { OccupancyTracker } from '../core/occupancy/tracker.js'
import { type WebhookBatch, WebhookFeed } from '../core/occupancy/webhook-feed.js'
import type { NodeHandle } from '../http/node-handle.js'
import { clock } from '../runtime/clock.js'
import { messageOf } from '../runtime/error-message.js'
import type { LiveConfig } from './live-config.js'

/**
 * - `timeoutMs`: how long the endpoint may take to respond.
 * - `checkMs`: the interval at which the feed is asked for a batch.
 * - `busyCheckMs`: that interval while the feed has work left. The pause leaves the CPU to messages.
 */
export const postLimits = { timeoutMs: 15_000, checkMs: 200, busyCheckMs: 10 }

const paused = 'webhooks are paused until all nodes track the same channels and users'

export class WebhookSender {
  readonly #feed: WebhookFeed
  #timer: NodeJS.Timeout | undefined
  #request: AbortController | undefined
  #isClosed = false
  /** Why the last request has failed. It omits the URL, whose query may hold a credential. */
  #reason = ''

  constructor(
    private readonly node: Pick<NodeHandle, 'health' | 'report'> & { readonly config: LiveConfig },
    tracker: OccupancyTracker,
  ) {
    this.#feed = new WebhookFeed(tracker)
    this.#check()
  }

  /** The warning for `carillon doctor`, if this node should deliver webhooks and cannot. */
  get failure(): string | undefined {
    if (this.#feed.isSender && this.node.health?.hasTrackingMismatch) return paused
    return this.#feed.failures > 0 ? `webhooks fail (${this.#reason}): check the endpoint of --webhook-url` : undefined
  }

  get gauges(): { readonly [name: string]: number } {
    return { webhook_sender: Number(this.#feed.isSender), webhook_failing: Number(this.failure !== undefined) }
  }

  /** Aborts the current request. Nothing is lost: the node that takes over first sends the whole occupancy state. */
  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
    this.#request?.abort()
  }

  /** Posts the feed's next batch, if it has one, and schedules the next check. */
  #check(): void {
    const batch = this.#feed.next(clock.now().ms, this.node.health?.hasTrackingMismatch)
    if (batch) void this.#deliver(batch)
    this.#checkIn(this.#feed.isBehind ? postLimits.busyCheckMs : postLimits.checkMs)
  }

  #checkIn(delayMs: number): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.#check(), delayMs).unref()
  }

  /** Posts a batch, and tells the feed the result. Logs when webhooks begin to fail, and when they work again. */
  async #deliver(batch: WebhookBatch): Promise<void> {
    const { status, reason } = await this.#post(batch)
    if (this.#isClosed) return

    const wasFailing = this.#feed.failures > 0
    this.#feed.settle(status, clock.now().ms)
    this.#reason = reason
    const isFailing = this.#feed.failures > 0
    if (isFailing && !wasFailing) this.node.report({ event: 'webhook_failed', detail: { reason } })
    if (wasFailing && !isFailing) this.node.report({ event: 'webhook_delivered' })

    this.#checkIn(postLimits.busyCheckMs)
  }

  /**
   * Posts a signed batch. Resolves with the response's status, or 0 if there is no response, and a text for the log.
   */
  async #post(batch: WebhookBatch): Promise<{ status: number; reason: string }> {
    const { options, secrets } = this.node.config
    const request = new AbortController()
    const timer = setTimeout(() => request.abort(`no response in ${postLimits.timeoutMs} ms`), postLimits.timeoutMs)
    this.#request = request
    try {
      const { status, body } = await fetch(options.webhookUrl, {
        method: 'POST',
        headers: { 'content-type': 'application/json', ...sign(batch, secrets.webhookKeys ?? []) },
        body: batch.body,
        redirect: 'manual',
        signal: request.signal,
      })
      // Never read the body, which a hostile endpoint could make endless.
      body?.cancel().catch(() => {})
      return { status, reason: `status ${status}` }
    } catch (error) {
      // `fetch` wraps the network error in `cause`. If the host has several addresses, that error has only a code, and
      // no message.
      const cause = Object(error).cause ?? error
      return { status: 0, reason: messageOf(cause) || `${cause.code}` }
    } finally {
      clearTimeout(timer)
    }
  }
}

/**
 * Returns the headers of one delivery attempt. They have one signature for each key, so that during a key rotation the
 * endpoint can verify the request with either key.
 */
const sign = ({ id, body }: WebhookBatch, keys: readonly Uint8Array[]): Record<string, string> => {
  const timestamp = `${Math.floor(clock.now().wall / 1000)}`
  const signatures = keys.map((key) => createHmac('sha256', key).update(`${id}.${timestamp}.${body}`).digest('base64'))
  return {
    'webhook-id': id,
    'webhook-timestamp': timestamp,
    'webhook-signature': signatures.map((signature) => `v1,${signature}`).join(' '),
  }
}
