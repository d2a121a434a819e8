import type { IncomingHttpHeaders } from 'node:http'
import type { View, ViewRoute } from '../api/routes.js'
import type { Bus } from '../core/bus.js'
import { BusError } from '../core/errors.js'
import type { ObserverStatus, Status } from '../core/protocol.js'
import type { ErrorResponse } from '../http/errors.js'
import type { HttpOptions } from '../http/limits.js'
import { json } from '../http/response.js'
import { bodyOf } from '../json/latin1.js'
import { version } from '../runtime/version.js'
import { client, example, openapi, page } from './assets.js'
import type { Snapshot } from './metrics.js'
import { Metrics } from './metrics.js'
import { Rates } from './rates.js'

/** The information that client libraries need. */
const directory = ({ ready, members, observers = [] }: Status): string =>
  JSON.stringify({
    ready,
    observers: observers.map(({ url, ready, subscribers }) => ({ url, ready, subscribers })),
    members: members.map(({ url, state, ready, inView, subscribers }) => ({ url, state, ready, inView, subscribers })),
  })

/** How much information a client may get. */
export type AccessLevel = 'all' | 'some'

const observerReason = ({ source, behindMs }: ObserverStatus): string => {
  const where = source === '' ? 'no node to follow is linked' : `it follows ${source}`
  return behindMs === undefined
    ? `the observer has not caught up yet: ${where}`
    : `the observer is ${(behindMs / 1000).toFixed(1)} s behind: ${where}`
}

const reasonOf = ({ log, refusals = [], observer }: Status): string => {
  if (observer?.source) return observerReason(observer)
  if (log.kind === 'jetstream' && log.reason) return log.reason
  const [refusal] = refusals
  if (refusal) return `no link with the node at ${refusal.address}: ${refusal.reason}`
  return observer ? observerReason(observer) : 'the node is joining'
}

const forAdminsOnly =
  'only an admin may see this: use an API key with the right admin (--token-file), a token with the claim admin, or --admin-listen'

/** Routes that need access to the node, not only to its health and its documents. */
export const privateViews: ReadonlySet<View> = new Set<View>(['page', 'metrics', 'cluster', 'channels'])

export interface ViewResponse {
  /** Default: 200. */
  readonly status?: number
  /** Set if the client was refused and this response tells it so. */
  readonly refusal?: ErrorResponse
  readonly headers: readonly string[]
  readonly body: string | Buffer
}

/** Responses about the node itself. `/livez` and `/readyz` work while the node is starting. */
export class AdminRoutes {
  /** True if workers serve the clients of this node, and none runs. */
  lacksWorkers = false
  readonly #rates = new Rates()
  readonly metrics: Metrics

  /** `look` returns the state of the node, which may consist of several processes. */
  constructor(
    private readonly bus: Bus,
    private readonly options: HttpOptions,
    private readonly look: () => Snapshot,
  ) {
    this.metrics = new Metrics(look)
  }

  show(
    { view, query }: ViewRoute,
    headers: IncomingHttpHeaders,
    level: AccessLevel,
  ): ViewResponse | Promise<ViewResponse> {
    if (level === 'some' && view !== 'cluster' && privateViews.has(view)) throw new BusError('forbidden', forAdminsOnly)
    switch (view) {
      case 'livez':
        return { headers: json, body: '{"status":"ok"}' }
      case 'readyz':
        return { headers: json, body: this.#readiness() }
      case 'cluster':
        return { headers: json, body: this.#cluster(level) }
      case 'metrics':
        return this.#told()
      case 'page':
        return page().answer(headers)
      case 'client':
        return client().answer(headers)
      case 'example':
        return example().answer(headers)
      case 'stop':
        throw new BusError('not_found', 'only a trial cluster, run by `carillon cluster`, has this')
      case 'channels':
        return this.#channels(query)
      case 'openapi':
        return openapi().answer(headers)
    }
  }

  /** Takes a sample of all counters, from which `/cluster` gets their rates. Call it at regular intervals. */
  sample(atMs: number): void {
    this.#rates.sample({ atMs, counts: this.look().status.counters })
  }

  #readiness(): string {
    const { ready, draining } = this.bus
    if (draining) throw new BusError('draining', 'the node is stopping')
    if (!ready) throw new BusError('not_ready', reasonOf(this.look().status))
    if (this.lacksWorkers) throw new BusError('not_ready', 'no worker runs; the log of the node says why')
    return '{"status":"ready"}'
  }

  #cluster(level: AccessLevel): string {
    const { status } = this.look()
    if (level === 'some') return bodyOf(directory(status))
    const rates = this.#rates.until({ atMs: performance.now(), counts: status.counters })
    const { connectionsMax: connections, streamsMax: streams } = this.options
    return bodyOf(JSON.stringify({ ...status, version, limits: { connections, streams }, rates }))
  }

  #channels(query: string): ViewResponse {
    const list = this.bus.listChannels(new URLSearchParams(query).get('match') ?? '')
    return { headers: json, body: bodyOf(JSON.stringify(list)) }
  }

  async #told(): Promise<ViewResponse> {
    const text = await this.metrics.text()
    return { headers: ['Content-Type', this.metrics.contentType, 'Cache-Control', 'no-store'], body: bodyOf(text) }
  }
}
