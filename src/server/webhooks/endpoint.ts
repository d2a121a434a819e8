// Posts requests to `--webhook-url`. They are signed according to the Standard Webhooks specification
// (https://www.standardwebhooks.com).
import { createHmac } from 'node:crypto'
import http from 'node:http'
import https from 'node:https'
import type { WebhookResponse } from '../../core/occupancy/webhook-feed.js'
import { getErrorMessage } from '../../shared/error-message.js'
import type { Secrets } from '../auth/secrets.js'
import { clock } from '../runtime/clock.js'

/**
 * - `timeoutMs`: how long the endpoint may take to respond.
 * - `connectionMs`: how long a connection is reused. Only a new connection notices a change of DNS.
 */
export const postLimits = { timeoutMs: 15_000, connectionMs: 30_000 }

/** A node's configuration. A reload replaces the secrets. */
export interface EndpointConfig {
  readonly options: { readonly webhookUrl: string }
  readonly secrets: Pick<Secrets, 'webhookKeys'>
}

export interface WebhookRequest {
  readonly id: string
  readonly body: string | Buffer
}

/** `reason` is for the log. It omits the URL, whose query may hold a credential. */
export type PostResult = WebhookResponse & { readonly reason: string }

/** One connection to the endpoint, for one request at a time. */
export class Endpoint {
  #request: AbortController | undefined
  /** Holds the connection to the endpoint until `#agentUntilMs`. */
  #agent: http.Agent | undefined
  #agentUntilMs = 0

  constructor(private readonly config: EndpointConfig) {}

  /** Aborts the current request. */
  close(): void {
    this.#request?.abort()
    this.#agent?.destroy()
  }

  async post(batch: WebhookRequest): Promise<PostResult> {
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
  #send(batch: WebhookRequest, signal: AbortSignal): Promise<http.IncomingMessage> {
    const { options, secrets } = this.config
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
const sign = ({ id, body }: WebhookRequest, keys: readonly Uint8Array[]): Record<string, string> => {
  const timestamp = `${Math.floor(clock.now().wall / 1000)}`
  const signatures = keys.map((key) =>
    createHmac('sha256', key).update(`${id}.${timestamp}.`).update(body).digest('base64'),
  )
  return {
    'webhook-id': id,
    'webhook-timestamp': timestamp,
    'webhook-signature': signatures.map((signature) => `v1,${signature}`).join(' '),
  }
}
