// Cross-origin resource sharing (CORS): decides which web apps may read a node's responses.
//
// `HttpRequest` gets the headers of every response and preflight from `Cors`, and the WebSocket route uses `Cors` to
// check the `Origin` of a browser. Only the origins in `--cors-origin` and those of the cluster's own status pages are
// allowed, and never with cookies.
import type { IncomingHttpHeaders } from 'node:http'
import { NodeError } from '../../../shared/errors.js'
import type { NodeHandle } from '../node-handle.js'
import { headerList } from '../response.js'

const anyPort = /:\*$/

/**
 * True if a value of `--cors-origin` is written as browsers send origins: in lower case, and without a path or a
 * default port.
 */
export const isOrigin = (value: string): boolean => {
  if (value === '*') return true
  const origin = value.replace(anyPort, '')
  if (/^https?:/i.test(origin)) return URL.canParse(origin) && new URL(origin).origin === origin
  // Mobile and desktop apps have origins with schemes of their own, such as `capacitor://localhost`.
  return /^[a-z][a-z0-9+.-]*:\/\/[^/?#\s]+$/.test(origin)
}

/**
 * Normalizes a host and port for comparison (RFC 9110, section 4.2.3): lower case, no final dot, and no default port.
 * Both 80 and 443 count as default, because a proxy may terminate TLS. Returns undefined for an invalid host.
 */
const parseHost = (host: string): string | undefined => {
  if (!URL.canParse(`http://${host}`)) return undefined
  const { hostname, port } = new URL(`http://${host}`)
  return `${hostname.replace(/\.$/, '')}:${port === '443' ? '' : port}`
}

/** Returns the hosts that the client originally asked for, according to the headers of its proxy. */
const forwardedHosts = (headers: IncomingHttpHeaders): readonly string[] => {
  const fromXForwardedHost = String(headers['x-forwarded-host'] ?? '').split(',')
  const fromForwarded = [...String(headers.forwarded ?? '').matchAll(/(?:^|[;,\s])host="?([^";,\s]+)/gi)]
  const { host = '', 'x-forwarded-port': port } = headers
  // Many proxies pass `Host` on without its port, and give the port in `X-Forwarded-Port`.
  const withForwardedPort = port === undefined ? [] : [`${host.replace(/:\d*$/, '')}:${port}`]
  return [
    ...fromXForwardedHost.map((name) => name.trim()),
    ...fromForwarded.map(([, name = '']) => name),
    ...withForwardedPort,
  ]
}

/**
 * True if a page with this origin was loaded from the host that the request asks for. If `isBehindProxy` is true, a
 * trusted proxy has sent the request, and the host may also come from `X-Forwarded-Host`, `X-Forwarded-Port` or
 * `Forwarded`.
 */
export const isSameOrigin = (origin: string, headers: IncomingHttpHeaders, isBehindProxy: boolean): boolean => {
  if (!/^https?:\/\//i.test(origin)) return false
  const originHost = parseHost(origin.replace(/^https?:\/\//i, ''))
  const hosts = [headers.host ?? '', ...(isBehindProxy ? forwardedHosts(headers) : [])]
  return originHost !== undefined && hosts.some((host) => parseHost(host) === originHost)
}

/**
 * Headers that tracing libraries add to a page's requests. Allowing them from the start spares those pages further
 * preflights.
 */
// biome-ignore format: a list of words reads better than a column
const tracingHeaders = [
  'b3', 'baggage', 'elastic-apm-traceparent', 'newrelic', 'sentry-trace', 'traceparent', 'tracestate',
  'uber-trace-id', 'x-amzn-trace-id', 'x-b3-flags', 'x-b3-parentspanid', 'x-b3-sampled', 'x-b3-spanid',
  'x-b3-traceid', 'x-correlation-id', 'x-datadog-origin', 'x-datadog-parent-id', 'x-datadog-sampling-priority',
  'x-datadog-trace-id', 'x-request-id',
]

const none: readonly string[] = []
const exposedHeaders = 'Retry-After'
const carillonHeaders = [
  'Authorization',
  'Content-Type',
  'Idempotency-Key',
  'Last-Event-ID',
  'Prefer',
  'X-Requested-With',
]
const commonHeaders: readonly string[] = [...carillonHeaders, ...tracingHeaders]
const commonHeaderNames = new Set(commonHeaders.map((name) => name.toLowerCase()))
const preflightCacheSeconds = '600'

/** Matches a valid name of a header (RFC 9110, section 5.1). */
const headerName = /^[\w!#$%&'*+.^`|~-]+$/

/**
 * Returns the headers that a page may send: the common ones, and any other that its preflight asks for. That is safe,
 * because the node ignores unknown headers.
 */
const allowedHeaders = (requested = ''): string => {
  const names = requested.split(',').map((name) => name.trim())
  const others = names.filter((name) => headerName.test(name) && !commonHeaderNames.has(name.toLowerCase()))
  return [...commonHeaders, ...others].join(', ')
}

/** The maximum number of refused origins that are logged, so that an attacker cannot flood the log. */
const maxReported = 100

/**
 * How long the origins of the cluster's own status pages are cached before they are derived from the list of nodes
 * again.
 */
const freshMs = 1000

/**
 * Returns the origins of pages that a node with this URL serves. A page on this machine may be opened by its address or
 * as `localhost`.
 */
const parseOrigins = (url: string): readonly string[] => {
  if (!URL.canParse(url)) return []
  const { origin, protocol, hostname, port } = new URL(url)
  // If a node's URL has no explicit port, do not allow its origin for CORS. Such a URL points to a proxy, whose site
  // may also serve unrelated pages. The node's own pages behind that proxy are same-origin, and need no CORS.
  if (port === '') return []
  return hostname.startsWith('127.') ? [origin, `${protocol}//localhost:${port}`] : [origin]
}

/**
 * Produces the CORS headers of responses. Error responses get them too, or a web app could not tell an error from a
 * network failure. Cookies are never allowed, because clients identify themselves with a header. Pages served by any
 * node of the cluster are allowed, so that an open status page can switch to another node when its own node crashes.
 */
export class Cors {
  /**
   * The values of `--cors-origin`. `*` stands for every origin, and `http://localhost:*` for every port of that host.
   * Browsers send `null` for pages without an origin, such as local files, and only `*` allows those.
   */
  #origins: ReadonlySet<string>
  #nodeOrigins: ReadonlySet<string> = new Set()
  #nodeOriginsMs = Number.NEGATIVE_INFINITY
  readonly #reported = new Set<string>()

  constructor(
    origins: readonly string[],
    private readonly node: Pick<NodeHandle, 'status' | 'report'>,
    /**
     * Whether status pages that were served by other nodes may call this port. False for the admin port, which allows
     * no cross-origin requests.
     */
    private readonly allowsNodes = true,
  ) {
    this.#origins = new Set(origins)
  }

  applyConfig(origins: readonly string[]): void {
    this.#origins = new Set(origins)
    this.#reported.clear()
  }

  /** True for the origins of `--cors-origin`, and for the pages that the cluster's own nodes serve. */
  allows(origin: string): boolean {
    const origins = this.#origins
    if (origins.has('*') || origins.has(origin)) return true
    const withAnyPort = `${origin.replace(/:\d+$/, '')}:*`
    return origins.has(withAnyPort) || this.#isNode(origin)
  }

  /**
   * True if the response to a request with these headers needs CORS headers, and so cannot be shared with other
   * clients.
   */
  needsHeaders({ origin }: IncomingHttpHeaders): boolean {
    return this.#origins.size > 0 || (origin !== undefined && this.#isNode(origin))
  }

  /**
   * Returns the CORS headers of the response to a request, as a list in which names and values alternate. An origin
   * that is not allowed gets no `Access-Control-Allow-Origin`, and is logged.
   */
  headers(requestHeaders: IncomingHttpHeaders): readonly string[] {
    const { origin } = requestHeaders
    if (this.#origins.has('*'))
      return ['Access-Control-Allow-Origin', '*', 'Access-Control-Expose-Headers', exposedHeaders]
    if (origin !== undefined && this.allows(origin))
      return ['Vary', 'Origin', 'Access-Control-Allow-Origin', origin, 'Access-Control-Expose-Headers', exposedHeaders]
    if (origin !== undefined) this.#report(origin, requestHeaders)
    // Send `Vary` even to a refused origin, because a cache must know that the response depends on the origin.
    return this.#origins.size === 0 ? none : ['Vary', 'Origin']
  }

  /** Returns the headers of the response to a CORS preflight. `allow` lists the methods of the route. */
  preflight(allow: string, requestHeaders: IncomingHttpHeaders): readonly string[] {
    if (!this.needsHeaders(requestHeaders)) return ['Allow', allow]
    return headerList({
      Allow: allow,
      'Access-Control-Allow-Methods': allow,
      'Access-Control-Allow-Headers': allowedHeaders(requestHeaders['access-control-request-headers']),
      'Access-Control-Max-Age': preflightCacheSeconds,
    })
  }

  /** True if some node of the cluster serves clients at this host and port. */
  isNodeAt(host = ''): boolean {
    return this.#isNode(`http://${host}`) || this.#isNode(`https://${host}`)
  }

  /**
   * Logs each refused origin once, with the option that would allow it. The operator would otherwise not learn of the
   * problem, because CORS errors appear only in the user's browser.
   */
  #report(origin: string, requestHeaders: IncomingHttpHeaders): void {
    if (this.#reported.size >= maxReported || this.#reported.has(origin)) return
    if (isSameOrigin(origin, requestHeaders, true)) return
    this.#reported.add(origin)
    const advice =
      origin === 'null'
        ? 'open the page over HTTP, not as a file'
        : `allow it with --cors-origin ${origin}; if it is the site's own, have the proxy pass on Host and X-Forwarded-Proto`
    this.node.report({ event: 'origin_refused', detail: { origin, advice } })
  }

  /**
   * True if this is the origin of a node's own pages. Nodes that are down count too, because their status page may
   * still be open.
   */
  #isNode(origin: string): boolean {
    if (!this.allowsNodes) return false
    const nowMs = performance.now()
    if (nowMs - this.#nodeOriginsMs >= freshMs) {
      this.#nodeOrigins = this.#readNodeOrigins()
      this.#nodeOriginsMs = nowMs
    }
    return this.#nodeOrigins.has(origin)
  }

  /** Returns the origins from which the members and observers of the cluster serve their pages. */
  #readNodeOrigins(): ReadonlySet<string> {
    try {
      const { members, observers = [] } = this.node.status()
      return new Set([...members, ...observers].flatMap(({ url }) => parseOrigins(url)))
    } catch (error) {
      // A node that is still starting has no status yet, and so knows no other nodes.
      if (error instanceof NodeError) return new Set()
      throw error
    }
  }
}
