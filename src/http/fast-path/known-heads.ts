import type { IncomingHttpHeaders } from 'node:http'
import { type BusRoute, routeOf } from '../../api/routes.js'
import { isJson, tracingHeaders } from '../headers.js'
import type { HttpOptions } from '../limits.js'

/** Request line and headers of a request that the fast path knows. */
export interface RequestHead {
  readonly route: BusRoute
  readonly headers: IncomingHttpHeaders
  /** Length of the body. */
  readonly length: number
  /** Length of the head, including the empty line at its end. */
  readonly size: number
  /** The head itself. Empty if it must not be cached. */
  readonly text: string
}

/** The end of a head. */
export const headEnd = '\r\n\r\n'

/** Common heads are shorter. Node:http parses longer ones. */
const textMax = 2048
const cachedMax = 1024
/** Maximum length of a head, including the empty line at its end. */
export const maxHeadLength = textMax + headEnd.length

const requestLine = /^POST (\/(\w[\w.~-]*)\/\/?bus(?:\/poll|\/publish)?) HTTP\/1\.1$/
const headerLine = /^([\w-]+): ([!-~](?:[ -~]*[!-~])?)$/
const hosts = /^[\w.:[\]-]+$/
const lengths = /^(?:0|[1-9]\d{0,8})$/

/** Headers that affect neither the length of the request nor the connection. */
// biome-ignore format: a list of words reads better than a column
const harmless: ReadonlySet<string> = new Set([
  'accept', 'accept-encoding', 'accept-language', 'authorization', 'cache-control', 'cookie', 'dnt', 'forwarded',
  'idempotency-key', 'origin', 'pragma', 'prefer', 'priority', 'referer', 'sec-ch-ua', 'sec-ch-ua-mobile',
  'sec-ch-ua-platform', 'sec-fetch-dest', 'sec-fetch-mode', 'sec-fetch-site', 'user-agent', 'via',
  'x-forwarded-for', 'x-forwarded-host', 'x-forwarded-proto', 'x-real-ip', 'x-requested-with',
  ...tracingHeaders,
])

const isFit = (name: string, value: string): boolean => {
  if (name === 'host') return hosts.test(value)
  if (name === 'content-length') return lengths.test(value)
  if (name === 'content-type') return isJson(value)
  if (name === 'connection') return value.toLowerCase() === 'keep-alive'
  return harmless.has(name)
}

/** False for a host name that node:http refuses. It is called once for each text of a head. */
export type IsAllowedHost = (host: string) => boolean

/** Returns undefined if a header is unknown, repeated or written in an unusual way. */
const headersOf = (lines: readonly string[]): IncomingHttpHeaders | undefined => {
  const headers: IncomingHttpHeaders = {}
  for (const line of lines) {
    const [, given = '', value = ''] = headerLine.exec(line) ?? []
    const name = given.toLowerCase()
    if (!isFit(name, value) || headers[name] !== undefined) return undefined
    headers[name] = value
  }
  return headers
}

const unkept = ['authorization', 'cookie', 'idempotency-key', ...tracingHeaders]

/** False for heads with secrets, and for heads that differ with each request. */
const isKept = (headers: IncomingHttpHeaders): boolean => !unkept.some((name) => headers[name] !== undefined)

const parseHead = (text: string, options: HttpOptions, isAllowed: IsAllowedHost): RequestHead | undefined => {
  const [first = '', ...lines] = text.split('\r\n')
  const [, target = '', database = ''] = requestLine.exec(first) ?? []
  if (target === '' || target.length > options.urlBytes || database.length > options.channelBytes) return undefined
  const headers = lines.length > options.headersMax ? undefined : headersOf(lines)
  if (headers?.host === undefined || headers['content-type'] === undefined) return undefined
  if (headers['content-length'] === undefined || !isAllowed(headers.host)) return undefined
  const length = Number(headers['content-length'])
  const route = routeOf(target, options)
  if (!route || !('action' in route) || length > route.bodyBytes) return undefined
  // Copy the string, because a substring keeps the whole input in memory.
  const kept = isKept(headers) ? Buffer.from(text + headEnd, 'latin1').toString('latin1') : ''
  return { route, headers, length, size: text.length + headEnd.length, text: kept }
}

/**
 * Recognises the heads of the most frequent requests. Node:http parses everything that is not written exactly as most
 * clients write it. So no input has two meanings. Clients repeat their heads, so known ones are cached.
 */
export class KnownHeads {
  readonly #textMax: number
  readonly #known = new Map<string, RequestHead>()

  constructor(
    private readonly options: HttpOptions,
    private readonly isAllowedHost: IsAllowedHost = () => true,
  ) {
    this.#textMax = Math.min(textMax, options.headerBytes - 1)
  }

  /** Looks up a head with the empty line at its end. `text` is latin1. */
  of(text: string): RequestHead | undefined {
    if (text.length > this.#textMax + headEnd.length) return undefined
    const known = this.#known.get(text)
    if (known) return known
    const shape = parseHead(text.slice(0, -headEnd.length), this.options, this.isAllowedHost)
    if (shape && shape.text !== '') this.#keep(shape)
    return shape
  }

  /** The allowed host names may have changed. */
  forget(): void {
    this.#known.clear()
  }

  #keep(shape: RequestHead): void {
    if (this.#known.size >= cachedMax) this.#known.clear()
    this.#known.set(shape.text, shape)
  }
}
