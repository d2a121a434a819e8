// Parses the heads of common requests without node:http, which would triple the cost of a publish or a poll.
import type { IncomingHttpHeaders } from 'node:http'
import type { ByteString } from '../../shared/byte-string.js'
import type { RequestHead } from './parser.js'
import { isBinaryType, isJson, type RequestContext, type Route, takesBytes } from './request.js'
import type { RouteMatch } from './router.js'

/** A request head that has passed all the checks that do not depend on who sent it. */
export interface KnownHead extends RequestHead {
  readonly target: RouteMatch<Route>
  /** The head exactly as it was received, so that the next request on the connection can be compared with it. */
  readonly text: ByteString
  /** The version of the options under which this head was checked. After a reload it must be checked again. */
  readonly generation: number
}

/** The empty line that ends a request head. */
const headEnd = '\r\n\r\n'
const headEndBytes = Buffer.from(headEnd)
const letterP = 0x50

/** The longest head that the fast path handles. Common heads are shorter, and node:http parses longer ones. */
export const maxText = 2048
const requestLine = /^POST (\/(\w[\w.~-]*)\/[\w/]+(?:\?[\w.~%&=:*+,/@-]+)?) HTTP\/1\.1$/
const jsonQuery = /^(?:cluster=[\d-]+)?$/
const headerLine = /^([A-Za-z\d-]+): ([!-~](?:[ -~]*[!-~])?)$/
const hostPattern = /^[\w.:[\]-]+$/
const upgradeLine = /^GET (\/\w[\w.~-]*\/[\w/]+(?:\?[\w.~%&=:*+,/@-]*)?) HTTP\/1\.1$/
const lengthPattern = /^(?:0|[1-9]\d{0,8})$/

/**
 * Headers that make the fast path leave a request to node:http, unless they have one of the simple values accepted
 * below. They can change where the request ends or how the connection behaves, except for `Set-Cookie`, which node:http
 * turns into an array. Names with `_` are also left to node:http, because some proxies treat `Transfer_Encoding` as
 * `Transfer-Encoding`.
 */
const critical = /^(?:transfer-encoding|content-.*|(?:proxy-)?connection|upgrade|expect|te|trailer|set-cookie)$/

/** True if this header of a POST request is simple enough for the fast path. */
const isSimpleHeader = (name: string, value: string): boolean => {
  if (name === 'host') return hostPattern.test(value)
  if (name === 'content-length') return lengthPattern.test(value)
  if (name === 'content-type') return isJson(value) || isBinaryType(value)
  if (name === 'connection') return value.toLowerCase() === 'keep-alive'
  return !critical.test(name)
}

/** True if this header of a WebSocket upgrade is simple enough for the fast path. */
const isSimpleUpgradeHeader = (name: string, value: string): boolean => {
  if (name === 'host') return hostPattern.test(value)
  if (name === 'connection') return /^(?:keep-alive, )?upgrade$/i.test(value)
  if (name === 'upgrade') return value === 'websocket'
  return !critical.test(name)
}

/**
 * Parses header lines. Returns undefined, which leaves the request to node:http, if a header is repeated, written in an
 * unusual way, or rejected by `isSimple`.
 */
const parseHeaders = (lines: readonly string[], isSimple: typeof isSimpleHeader): IncomingHttpHeaders | undefined => {
  const headers: IncomingHttpHeaders = {}
  for (const line of lines) {
    const match = headerLine.exec(line)
    const name = match?.[1]?.toLowerCase() ?? ''
    const value = match?.[2] ?? ''
    if (!match || !isSimple(name, value) || headers[name] !== undefined) return undefined
    headers[name] = value
  }
  return headers
}

type Context = Pick<RequestContext, 'options' | 'router' | 'allowedHosts'>

/**
 * Parses and checks the head of a POST request with a body. Returns undefined if the head is unusual, exceeds a
 * limit or names no suitable route. node:http then parses it, and the slow path produces any error response.
 */
const parseHead = (text: ByteString, context: Context, generation: number): KnownHead | undefined => {
  const { options, router, allowedHosts } = context
  const lines = text.slice(0, -headEnd.length).split('\r\n')
  const [, url = '', tenant = ''] = requestLine.exec(lines.shift() ?? '') ?? []
  if (url === '') return undefined
  if (url.length > options.maxUrlBytes || tenant.length > options.maxChannelBytes) return undefined
  if (lines.length > options.maxHeaders) return undefined

  const headers = parseHeaders(lines, isSimpleHeader)
  if (headers?.host === undefined || headers['content-type'] === undefined) return undefined
  if (headers['content-length'] === undefined || !allowedHosts.isAllowed(headers.host)) return undefined

  const length = Number(headers['content-length'])
  const target = router.find(url)
  if (!target?.route.bodyLimit || length > options[target.route.bodyLimit]) return undefined
  const isSimpleJson = isJson(headers['content-type']) && jsonQuery.test(target.query)
  if (!isSimpleJson && !takesBytes(target.route, { headers })) return undefined

  return {
    method: 'POST',
    url,
    headers,
    isHttp10: false,
    isLast: false,
    length,
    size: text.length,
    target,
    text,
    generation,
  }
}

/**
 * A fast parser for the most frequent requests. To prevent request smuggling, it accepts only heads that are written
 * exactly as common clients write them, which a proxy cannot interpret differently.
 */
export class FastPath {
  readonly #maxLength: number
  #generation = 0

  constructor(private readonly context: Context) {
    const { fastPath, maxHeaderBytes } = context.options
    this.#maxLength = fastPath ? Math.min(maxText, maxHeaderBytes - 1) + headEnd.length : 0
  }

  /**
   * Returns the request head that starts at index `at`, including its empty line, or '' if it is incomplete or too
   * long.
   */
  #readHeadText(bytes: Buffer, at: number, size: number): ByteString {
    const end = bytes.subarray(at, Math.min(size, at + this.#maxLength)).indexOf(headEndBytes)
    return end < 0 ? '' : bytes.toString('latin1', at, at + end + headEnd.length)
  }

  /**
   * Parses the head of a POST request, or returns undefined if node:http must parse it. Clients usually repeat the same
   * head, so the input is first compared with `last`, the connection's previous head.
   */
  parseHeadAt(bytes: Buffer, at: number, size: number, last: KnownHead | undefined): KnownHead | undefined {
    const isCurrent = last?.generation === this.#generation
    if (isCurrent && bytes.toString('latin1', at, Math.min(size, at + last.size)) === last.text) return last
    // Only a head that begins with the letter P can be a POST request.
    if (bytes[at] !== letterP) return undefined
    return parseHead(this.#readHeadText(bytes, at, size), this.context, this.#generation)
  }

  /**
   * Parses the head of a WebSocket upgrade, or returns undefined if node:http must do that. Its route is not checked
   * yet.
   */
  parseUpgradeAt(bytes: Buffer, at: number, size: number): RequestHead | undefined {
    const { maxUrlBytes, maxHeaders } = this.context.options
    const text = this.#readHeadText(bytes, at, size)
    const lines = text.slice(0, -headEnd.length).split('\r\n')
    const url = upgradeLine.exec(lines.shift() ?? '')?.[1]
    if (url === undefined) return undefined
    if (url.length > maxUrlBytes || lines.length > maxHeaders) return undefined

    const headers = parseHeaders(lines, isSimpleUpgradeHeader)
    if (!headers?.host || !headers.connection || !headers.upgrade) return undefined
    return { method: 'GET', url, headers, isHttp10: false, isLast: true, length: 0, size: text.length }
  }

  /** Invalidates all cached heads. It must be called when the options change. */
  invalidate(): void {
    this.#generation++
  }
}
