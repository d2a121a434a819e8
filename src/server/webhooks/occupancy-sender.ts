// Posts the batches of `core/occupancy/webhook-feed.ts` to `--webhook-url`, one at a time.
import type { OccupancyTracker } from '../../core/occupancy/tracker.js'
import { type WebhookBatch, WebhookFeed } from '../../core/occupancy/webhook-feed.js'
import type { NodeHandle } from '../http/node-handle.js'
import { clock } from '../runtime/clock.js'
import { Endpoint, type EndpointConfig } from './endpoint.js'

/**
 * - `checkMs`: the interval at which the feed is asked for a batch.
 * - `busyCheckMs`: that interval while the feed has work left. The pause leaves the CPU to messages.
 */
const intervals = { checkMs: 200, busyCheckMs: 10 }

const paused = 'webhooks are paused until all nodes track the same channels and users'

export class OccupancySender {
  readonly #feed: WebhookFeed
  readonly #endpoint: Endpoint
  #timer: NodeJS.Timeout | undefined
  #isClosed = false
  /** Why the last request has failed. */
  #reason = ''

  constructor(
    private readonly node: Pick<NodeHandle, 'health' | 'report'>,
    config: EndpointConfig,
    tracker: OccupancyTracker,
  ) {
    this.#feed = new WebhookFeed(tracker)
    this.#endpoint = new Endpoint(config)
    this.#check()
  }

  /** The warning for `carillon doctor`, if this node should deliver webhooks and cannot. */
  get failure(): string | undefined {
    if (this.#feed.isSender && this.node.health?.hasTrackingMismatch) return paused
    const { failures, refusedBatch } = this.#feed
    if (failures === 0) return undefined
    // Only the log has the event itself, because the admin port shows warnings without authentication.
    const advice = refusedBatch
      ? `the batch ${refusedBatch.id} has only one event, and blocks all later events: find it in this node's log (webhook_failed), and let it pass the endpoint of --webhook-url and its firewall`
      : 'check the endpoint of --webhook-url'
    return `webhooks fail (${this.#reason}): ${advice}`
  }

  get isSender(): boolean {
    return this.#feed.isSender
  }

  /** Aborts the current request. Nothing is lost: the node that takes over first sends the whole occupancy state. */
  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
    this.#endpoint.close()
  }

  /** Posts the feed's next batch, if it has one, and schedules the next check. */
  #check(): void {
    const batch = this.#feed.next(clock.now().ms, this.node.health?.hasTrackingMismatch)
    if (batch) void this.#deliver(batch)
    this.#checkIn(this.#feed.isBehind ? intervals.busyCheckMs : intervals.checkMs)
  }

  #checkIn(delayMs: number): void {
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => this.#check(), delayMs).unref()
  }

  /** Posts a batch, and tells the feed the result. Logs when webhooks begin to fail, and when they work again. */
  async #deliver(batch: WebhookBatch): Promise<void> {
    const { reason, ...response } = await this.#endpoint.post(batch)
    if (this.#isClosed) return

    const wasFailing = this.#feed.failures > 0
    const refusedBefore = this.#feed.refusedBatch
    this.#feed.settle(response, clock.now().ms)
    this.#reason = reason
    const isFailing = this.#feed.failures > 0
    const isNewlyRefused = this.#feed.refusedBatch === batch && refusedBefore !== batch
    if (isNewlyRefused)
      this.node.report({ event: 'webhook_failed', detail: { reason, id: batch.id, body: batch.body } })
    else if (isFailing && !wasFailing) this.node.report({ event: 'webhook_failed', detail: { reason } })
    if (wasFailing && !isFailing) this.node.report({ event: 'webhook_delivered' })

    this.#checkIn(intervals.busyCheckMs)
  }
}
