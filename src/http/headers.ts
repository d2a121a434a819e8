import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { BusError } from '../core/errors.js'
import { refuse } from '../json/fields.js'
import type { Connection } from './connection.js'
import { type ErrorResponse, errorResponseOf } from './errors.js'
import type { HttpOptions } from './limits.js'

/** Returns the size of the request line and the headers, in bytes. */
export const headBytesOf = ({ url = '', rawHeaders }: IncomingMessage): number =>
  rawHeaders.reduce((bytes, text) => bytes + text.length, url.length)

/** Headers that tracing libraries add to each request. Their values always differ. */
// biome-ignore format: a list of words reads better than a column
export const tracingHeaders = [
  'b3', 'baggage', 'elastic-apm-traceparent', 'newrelic', 'sentry-trace', 'traceparent', 'tracestate',
  'uber-trace-id', 'x-amzn-trace-id', 'x-b3-flags', 'x-b3-parentspanid', 'x-b3-sampled', 'x-b3-spanid',
  'x-b3-traceid', 'x-correlation-id', 'x-datadog-origin', 'x-datadog-parent-id', 'x-datadog-sampling-priority',
  'x-datadog-trace-id', 'x-request-id',
]

/** Advice for clients that name many channels in the URL. */
const manyChannelsAdvice = 'To subscribe to many channels, send them to POST /{database}/bus/poll or over a WebSocket'

/** Checks limits that node:http does not check. Throws BusError. */
export const checkHeaders = (request: IncomingMessage, { headersMax, urlBytes }: HttpOptions): void => {
  // Node:http keeps one line more than allowed, so that an excess is visible here.
  if (request.rawHeaders.length / 2 > headersMax) {
    throw new BusError('headers_too_large', `at most ${headersMax} header lines`)
  }
  if ((request.url ?? '').length > urlBytes) {
    const message = `the target is longer than ${urlBytes} bytes (--max-url-bytes). ${manyChannelsAdvice}`
    throw new BusError('headers_too_large', message)
  }
}

/** Requires exactly one Host header, or none before HTTP/1.1 (RFC 9112, section 3.2). */
const checkHost = ({ httpVersion, rawHeaders }: IncomingMessage): void => {
  const count = rawHeaders.filter((text, i) => i % 2 === 0 && text.length === 4 && text.toLowerCase() === 'host').length
  if (count === 0 && httpVersion === '1.1') refuse('the Host header is missing')
  if (count > 1) refuse('there are two Host headers')
}

/** Stops reading after an ambiguous request, or when too many requests wait on the connection. Throws BusError. */
export const checkPlace = (request: IncomingMessage, connection: Connection, { pipelineMax }: HttpOptions): void => {
  try {
    // Otherwise a proxy could assign the request to another host.
    checkHost(request)
    if (connection.pending.length > pipelineMax) {
      throw new BusError('too_many_requests', 'too many requests wait on this connection', { limit: 'pipeline' })
    }
  } catch (error) {
    connection.stopReading()
    throw error
  }
}

const jsonType = /^application\/(?:[\w.-]+\+)?json\s*(?:;|$)/i
const otherCharset = /;\s*charset\s*=\s*(?!"?utf-?8"?\s*(?:;|$))/i

/** JSON is always UTF-8 (RFC 8259). Another charset is refused. */
export const isJson = (type: string): boolean => jsonType.test(type) && !otherCharset.test(type)

/**
 * Accepts only uncompressed JSON up to this length. Browsers send a preflight request before JSON for another site.
 * With other types every page could publish here.
 */
export const checkPayload = ({ headers }: IncomingMessage, bytesMax: number): void => {
  const { 'content-encoding': encoding, 'content-type': type = '' } = headers
  if (encoding !== undefined && encoding.toLowerCase() !== 'identity') {
    throw new BusError('unsupported_encoding', 'the body must not be compressed')
  }
  if (!isJson(type)) throw new BusError('unsupported_media_type', 'the body must be application/json, in UTF-8')
  if (lengthOf(headers) > bytesMax) {
    throw new BusError('too_large', `the body is larger than ${bytesMax} bytes`)
  }
}

/** Node:http has checked that there is only one length, and that it is a number. */
const lengthOf = (headers: IncomingHttpHeaders): number => Number(headers['content-length'] ?? 0)

/** Returns the maximum length of the body. */
export const bodyMax = ({ headers }: IncomingMessage, bytesMax: number): number =>
  headers['transfer-encoding'] === undefined ? lengthOf(headers) : bytesMax

/** Returns how many bytes of the body may still arrive. `whole`: all have arrived. */
export const restOf = ({ headers }: IncomingMessage, whole: boolean): number => {
  if (whole) return 0
  // After a refusal, a client that waits for `100 Continue` may send the body or not. Where the next request starts is
  // unknown.
  if (headers['transfer-encoding'] !== undefined || headers.expect !== undefined) return Number.POSITIVE_INFINITY
  return lengthOf(headers)
}

/** Turns an error of node:http's parser into a refusal. */
export const parseErrorResponse = (
  { code = '' }: NodeJS.ErrnoException,
  { headerBytes }: HttpOptions,
): ErrorResponse => {
  if (code === 'HPE_HEADER_OVERFLOW') {
    const message = `the request line and the headers are longer than ${headerBytes} bytes (--max-header-bytes)`
    return errorResponseOf('headers_too_large', `${message}. ${manyChannelsAdvice}`)
  }
  if (code === 'HPE_CHUNK_EXTENSIONS_OVERFLOW') return errorResponseOf('too_large', 'the chunk extensions are too long')
  if (code === 'ERR_HTTP_REQUEST_TIMEOUT') return errorResponseOf('timeout', 'the request did not arrive in time')
  return errorResponseOf('bad_request', 'this is not HTTP/1.1')
}
