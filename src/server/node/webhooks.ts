// Posts the batches of `core/occupancy/webhook-feed.ts` to `--webhook-url`, one at a time. They are signed according to
// the Standard Webhooks specification (https://www.standardwebhooks.com).
import { createHmac } from 'node:crypto'
import http from 'node:http'
import https from 'node:https'
import type { GaugeValues } from '../../core/metric-names.js'
import type { OccupancyTracker } from '../../core/occupancy/tracker.js'
import { type WebhookBatch, WebhookFeed, type WebhookResponse } from '../../core/occupancy/webhook-feed.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { NodeHandle } from '../http/node-handle.js'
import { clock } from '../runtime/clock.js'
import type { LiveConfig } from './live-config.js'

/**
 * - `timeoutMs`: how long the endpoint may take to respond.
 * - `checkMs`: the interval at which the feed is asked for a batch.
 * - `busyCheckMs`: that interval while the feed has work left. The pause leaves the CPU to messages.
 * - `connectionMs`: how long a connection is reused. Only a new connection notices a change of DNS.
 */
export const postLimits = { timeoutMs: 15_000, checkMs: 200, busyCheckMs: 10, connectionMs: 30_000 }

const paused = 'webhooks are paused until all nodes track the same channels and users'

export class WebhookSender {
  readonly #feed: WebhookFeed
  #timer: NodeJS.Timeout | undefined
  #request: AbortController | undefined
  /** Holds the connection to the endpoint until `#agentUntilMs`. */
  #agent: http.Agent | undefined
  #agentUntilMs = 0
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
    const { failures, refusedBatch } = this.#feed
    if (failures === 0) return undefined
    // Only the log has the event itself, because the admin port shows warnings without authentication.
    const advice = refusedBatch
      ? `the batch ${refusedBatch.id} has only one event, and blocks all later events: find it in this node's log (webhook_failed), and let it pass the endpoint of --webhook-url and its firewall`
      : 'check the endpoint of --webhook-url'
    return `webhooks fail (${this.#reason}): ${advice}`
  }

  get gauges(): GaugeValues {
    return { webhook_sender: Number(this.#feed.isSender), webhook_failing: Number(this.failure !== undefined) }
  }

  /** Aborts the current request. Nothing is lost: the node that takes over first sends the whole occupancy state. */
  close(): void {
    this.#isClosed = true
    clearTimeout(this.#timer)
    this.#request?.abort()
    this.#agent?.destroy()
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
    const { reason, ...response } = await this.#post(batch)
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

    this.#checkIn(postLimits.busyCheckMs)
  }

  /** Posts a signed batch. Resolves with the outcome, and a text for the log. */
  async #post(batch: WebhookBatch): Promise<WebhookResponse & { reason: string }> {
    const request = new AbortController()
    const timer = setTimeout(() => request.abort(`no response in ${postLimits.timeoutMs} ms`), postLimits.timeoutMs)
    this.#request = request
    try {
      const response = await this.#send(batch, request.signal)
      // Never wait for the body, which a hostile endpoint could make endless. If all of it has arrived with the
      // headers, the connection can be used again.
      response.resume()
      setImmediate(() => {
        if (!response.complete) response.destroy()
      })

      const { statusCode: status = 0, headers } = response
      const retryAfterMs = parseRetryAfter(headers['retry-after'], clock.now().wall)
      return { status, retryAfterMs, storedVersion: headers['stored-version']?.toString(), reason: `status ${status}` }
    } catch (error) {
      // If the host has several addresses, the error has only a code, and no message.
      return { status: 0, reason: getErrorMessage(error) || `${Object(error).code}` }
    } finally {
      clearTimeout(timer)
    }
  }

  /** Resolves when the response's headers have arrived. `fetch` is unsuitable: it reuses a busy connection for ever. */
  #send(batch: WebhookBatch, signal: AbortSignal): Promise<http.IncomingMessage> {
    const { options, secrets } = this.node.config
    const url = new URL(options.webhookUrl)
    const protocol = url.protocol === 'https:' ? https : http
    const agent = this.#getAgent(protocol)
    // Some firewalls refuse a request without Accept and User-Agent.
    const headers = {
      'content-type': 'application/json',
      accept: '*/*',
      'user-agent': 'node',
      ...sign(batch, secrets.webhookKeys ?? []),
    }
    return new Promise((resolve, reject) => {
      // A request that is still waiting for a proxy's tunnel does not report its abort.
      signal.addEventListener('abort', () => reject(signal.reason))
      const request = protocol.request(url, { method: 'POST', headers, agent, signal }, resolve)
      request.on('error', reject)
      request.end(batch.body)
    })
  }

  /** Returns the agent for the next request, and replaces it after `connectionMs`. */
  #getAgent({ Agent, globalAgent }: typeof http | typeof https): http.Agent {
    const nowMs = clock.now().ms
    if (this.#agent && nowMs < this.#agentUntilMs) return this.#agent
    this.#agent?.destroy()
    // The options of the global agent turn on keep-alive, and the proxy if NODE_USE_ENV_PROXY is set.
    this.#agent = new Agent(Reflect.get(globalAgent, 'options'))
    this.#agentUntilMs = nowMs + postLimits.connectionMs
    return this.#agent
  }
}

/** Returns the milliseconds of a `Retry-After` in seconds or as a date (RFC 9110, section 10.2.3), or else 0. */
export const parseRetryAfter = (header: string | undefined, wallMs: number): number => {
  if (header === undefined) return 0
  const ms = /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - wallMs
  return Number.isNaN(ms) ? 0 : Math.max(ms, 0)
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
