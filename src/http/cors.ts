import type { IncomingHttpHeaders } from 'node:http'
import { isSameOrigin } from '../api/same-origin.js'
import type { Bus } from '../core/bus.js'
import { BusError } from '../core/errors.js'
import { tracingHeaders } from './headers.js'
import { Origins } from './origins.js'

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
    private readonly bus: Pick<Bus, 'status' | 'report'>,
  ) {
    this.#origins = new Origins(origins)
  }

  renew(origins: readonly string[]): void {
    this.#origins = new Origins(origins)
    this.#reported.clear()
  }

  /** True for the origins of `--cors-origin`. */
  allows(origin: string): boolean {
    return this.#origins.has(origin)
  }

  /** True if responses to a request with these headers need CORS headers. */
  needsHeaders({ origin }: IncomingHttpHeaders): boolean {
    return !this.#origins.isEmpty || (origin !== undefined && this.#isNode(origin))
  }

  headers(asking: IncomingHttpHeaders): readonly string[] {
    const { origin } = asking
    if (this.#origins.all) return ['Access-Control-Allow-Origin', '*', 'Access-Control-Expose-Headers', exposed]
    if (origin !== undefined && (this.#origins.has(origin) || this.#isNode(origin)))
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
