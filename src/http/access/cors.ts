import type { IncomingHttpHeaders } from 'node:http'
import type { InnerBus } from '../../core/bus.js'
import { BusError } from '../../core/errors.js'

const anyPort = /:\*$/

/**
 * Origins whose pages may use this node. `*` stands for every origin, and `http://localhost:*` for every port of that
 * host. Browsers send `null` for pages without an origin, such as local files; only `*` allows them.
 */
export class Origins {
  readonly isEmpty: boolean
  readonly all: boolean
  readonly #names: ReadonlySet<string>

  constructor(names: readonly string[]) {
    this.isEmpty = names.length === 0
    this.all = names.includes('*')
    this.#names = new Set(names)
  }

  has(origin: string): boolean {
    return this.all || this.#names.has(origin) || this.#names.has(`${origin.replace(/:\d+$/, '')}:*`)
  }
}

/** The form of an entry, as browsers send origins: without a path or a default port, in lower case. */
export const isOrigin = (value: string): boolean => {
  if (value === '*') return true
  const origin = value.replace(anyPort, '')
  if (/^https?:/i.test(origin)) return URL.canParse(origin) && new URL(origin).origin === origin
  // Apps have schemes of their own.
  return /^[a-z][a-z0-9+.-]*:\/\/[^/?#\s]+$/.test(origin)
}

/**
 * Returns host and port in the form in which they are compared (RFC 9110, section 4.2.3): in lower case, without a
 * final dot and without a default port. A proxy that ends TLS may name either default port. Returns undefined if the
 * text is no host.
 */
const placeOf = (host: string): string | undefined => {
  if (!URL.canParse(`http://${host}`)) return undefined
  const { hostname, port } = new URL(`http://${host}`)
  return `${hostname.replace(/\.$/, '')}:${port === '443' ? '' : port}`
}

/** Returns the hosts that the client requested, as its proxy reports them. */
const forwardedHosts = (headers: IncomingHttpHeaders): readonly string[] => {
  const names = String(headers['x-forwarded-host'] ?? '').split(',')
  const standard = [...String(headers.forwarded ?? '').matchAll(/(?:^|[;,\s])host="?([^";,\s]+)/gi)]
  const { host = '', 'x-forwarded-port': port } = headers
  // Many proxies pass the name on without its port.
  const ported = port === undefined ? [] : [`${host.replace(/:\d*$/, '')}:${port}`]
  return [...names.map((name) => name.trim()), ...standard.map(([, name = '']) => name), ...ported]
}

/**
 * True if a page of this origin comes from the requested host. `isBehindProxy`: a trusted proxy sent the request, so
 * its X-Forwarded-Host, X-Forwarded-Port and Forwarded count, too.
 */
export const isSameOrigin = (origin: string, headers: IncomingHttpHeaders, isBehindProxy: boolean): boolean => {
  if (!/^https?:\/\//i.test(origin)) return false
  const place = placeOf(origin.replace(/^https?:\/\//i, ''))
  const hosts = [headers.host ?? '', ...(isBehindProxy ? forwardedHosts(headers) : [])]
  return place !== undefined && hosts.some((host) => host !== '' && placeOf(host) === place)
}

/** Headers that tracing libraries add to each request. Their values always differ. */
// biome-ignore format: a list of words reads better than a column
const tracingHeaders = [
  'b3', 'baggage', 'elastic-apm-traceparent', 'newrelic', 'sentry-trace', 'traceparent', 'tracestate',
  'uber-trace-id', 'x-amzn-trace-id', 'x-b3-flags', 'x-b3-parentspanid', 'x-b3-sampled', 'x-b3-spanid',
  'x-b3-traceid', 'x-correlation-id', 'x-datadog-origin', 'x-datadog-parent-id', 'x-datadog-sampling-priority',
  'x-datadog-trace-id', 'x-request-id',
]

const none: readonly string[] = []
const exposed = 'Retry-After'
const own = ['Authorization', 'Content-Type', 'Idempotency-Key', 'Last-Event-ID', 'Prefer', 'X-Requested-With']
const common: readonly string[] = [...own, ...tracingHeaders]
const known = new Set(common.map((name) => name.toLowerCase()))
const cachedSeconds = '600'

/**
 * Returns the headers that a page may send: the common ones, and any other that it requests. Libraries add headers to
 * every request, and the node ignores unknown ones.
 */
const allowedHeaders = (wanted = ''): string => {
  const names = wanted.split(',').map((name) => name.trim())
  const others = names.filter((name) => /^[\w!#$%&'*+.^`|~-]+$/.test(name) && !known.has(name.toLowerCase()))
  return [...common, ...others].join(', ')
}

/** Refused origins that are logged. */
const reportedMax = 100

/** Maximum age of the list of nodes. */
const freshMs = 1000

/** Returns the origins of pages at this URL. A page on this machine may be opened by address or as localhost. */
const originsOf = (url: string): readonly string[] => {
  if (!URL.canParse(url)) return []
  const { origin, protocol, hostname, port } = new URL(url)
  // A default port belongs to a proxy, whose site may hold other pages. Its own pages have the same origin anyway.
  if (port === '') return []
  return hostname.startsWith('127.') ? [origin, `${protocol}//localhost:${port}`] : [origin]
}

/**
 * Decides which pages may read responses. Errors have the headers, too: without them, a page could not distinguish an
 * error from a network failure. Credentials are never allowed, because clients identify themselves by a header. Pages
 * of the nodes themselves are allowed, because the status page continues at another node when its own node dies.
 */
export class Cors {
  #origins: Origins
  #nodeOrigins: ReadonlySet<string> = new Set()
  #nodeOriginsMs = Number.NEGATIVE_INFINITY
  readonly #reported = new Set<string>()

  constructor(
    origins: readonly string[],
    private readonly bus: Pick<InnerBus, 'status' | 'report'>,
    /** False for a port that no page of another origin may use. */
    private readonly allowsNodes = true,
  ) {
    this.#origins = new Origins(origins)
  }

  renew(origins: readonly string[]): void {
    this.#origins = new Origins(origins)
    this.#reported.clear()
  }

  /** True for the origins of `--cors-origin`, and for pages of the nodes. */
  allows(origin: string): boolean {
    return this.#origins.has(origin) || this.#isNode(origin)
  }

  /** True if responses to a request with these headers need CORS headers. */
  needsHeaders({ origin }: IncomingHttpHeaders): boolean {
    return !this.#origins.isEmpty || (origin !== undefined && this.#isNode(origin))
  }

  headers(asking: IncomingHttpHeaders): readonly string[] {
    const { origin } = asking
    if (this.#origins.all) return ['Access-Control-Allow-Origin', '*', 'Access-Control-Expose-Headers', exposed]
    if (origin !== undefined && this.allows(origin))
      return ['Vary', 'Origin', 'Access-Control-Allow-Origin', origin, 'Access-Control-Expose-Headers', exposed]
    if (origin !== undefined) this.#report(origin, asking)
    // Caches must know that the response depends on the origin even when this origin is refused.
    return this.#origins.isEmpty ? none : ['Vary', 'Origin']
  }

  /** Returns the headers of the response to a preflight request. */
  preflight(allow: string, asking: IncomingHttpHeaders): readonly string[] {
    if (!this.needsHeaders(asking)) return ['Allow', allow]
    return [
      'Allow',
      allow,
      'Access-Control-Allow-Methods',
      allow,
      'Access-Control-Allow-Headers',
      allowedHeaders(asking['access-control-request-headers']),
      'Access-Control-Max-Age',
      cachedSeconds,
    ]
  }

  /** True if a node has this host and port. */
  isNodeAt(host = ''): boolean {
    return this.#isNode(`http://${host}`) || this.#isNode(`https://${host}`)
  }

  /** Logs each refused origin once. The browser tells only its user, and says nothing of the option. */
  #report(origin: string, asking: IncomingHttpHeaders): void {
    if (this.#reported.size >= reportedMax || this.#reported.has(origin) || isSameOrigin(origin, asking, true)) return
    this.#reported.add(origin)
    const advice =
      origin === 'null' ? 'open the page over HTTP, not as a file' : `allow it with --cors-origin ${origin}`
    this.bus.report({ event: 'origin_refused', detail: { origin, advice } })
  }

  /** Nodes that are down count, too, because their page may still be open. */
  #isNode(origin: string): boolean {
    if (!this.allowsNodes) return false
    const nowMs = performance.now()
    if (nowMs - this.#nodeOriginsMs >= freshMs) {
      this.#nodeOrigins = this.#readNodeOrigins()
      this.#nodeOriginsMs = nowMs
    }
    return this.#nodeOrigins.has(origin)
  }

  #readNodeOrigins(): ReadonlySet<string> {
    try {
      const { members, observers = [] } = this.bus.status()
      return new Set([...members, ...observers].flatMap(({ url }) => originsOf(url)))
    } catch (error) {
      // A starting node has no status yet.
      if (error instanceof BusError) return new Set()
      throw error
    }
  }
}
