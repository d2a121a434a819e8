import { createServer, type IncomingHttpHeaders, type IncomingMessage, type Server } from 'node:http'
import { Duplex } from 'node:stream'
import { BusError } from '../core/errors.js'
import type { HttpOptions } from './limits.js'

/** The request line and the headers. */
export interface RequestHead {
  readonly method: string
  /** The path and the query, as they were sent. */
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly isHttp10: boolean
  /** True if the connection closes after the response. */
  readonly isLast: boolean
  /** Bytes of the body. Infinity if it comes in chunks. */
  readonly length: number
  /** Bytes of the head. For heads from node:http, this is the heap that they take. */
  readonly size: number
}

/** Heap of each name and value in a head, beside its text. */
const textBytes = 32

export const headOf = ({ method = '', url = '', headers, rawHeaders, httpVersion }: IncomingMessage): RequestHead => {
  const { connection = '', upgrade = '', 'transfer-encoding': encoding, 'content-length': length = 0 } = headers
  const isHttp10 = httpVersion !== '1.1'
  const staysOpen = isHttp10 ? /\bkeep-alive\b/i.test(connection) && !encoding : !/\bclose\b/i.test(connection)
  // The bytes after a refused WebSocket or tunnel may be meant for that, and must not be read as a request.
  const switches = method === 'CONNECT' || /^websocket$/i.test(upgrade)
  return {
    method,
    url,
    headers,
    isHttp10,
    isLast: !staysOpen || switches,
    // node:http has checked that there is only one length, and that it is a number.
    length: encoding ? Number.POSITIVE_INFINITY : Number(length),
    size: rawHeaders.reduce((bytes, text) => bytes + text.length + textBytes, url.length),
  }
}

/** Advice for clients that name many channels in the URL. */
const manyChannelsAdvice = 'To subscribe to many channels, send them to POST /{database}/bus/poll or over a WebSocket'

/** Checks what node:http leaves open. */
export const faultOf = (request: IncomingMessage, { headersMax, urlBytes }: HttpOptions): BusError | undefined => {
  const { rawHeaders, headers, url = '', httpVersion } = request
  if (rawHeaders.length / 2 > headersMax) return new BusError('headers_too_large', `at most ${headersMax} header lines`)
  if (url.length > urlBytes) {
    const message = `the target is longer than ${urlBytes} bytes (--max-url-bytes). ${manyChannelsAdvice}`
    return new BusError('headers_too_large', message)
  }
  // With any other value, node:http could end the body at another place than `headOf` does.
  if (!/^chunked$/i.test(headers['transfer-encoding'] ?? 'chunked'))
    return new BusError('bad_request', 'Transfer-Encoding must be chunked')
  // Otherwise a proxy could assign the request to another host (RFC 9112, section 3.2).
  const hosts = rawHeaders.filter((text, i) => i % 2 === 0 && text.length === 4 && text.toLowerCase() === 'host').length
  if (hosts === 0 && httpVersion === '1.1') return new BusError('bad_request', 'the Host header is missing')
  return hosts > 1 ? new BusError('bad_request', 'there are two Host headers') : undefined
}

export const notHttp = 'this is not HTTP/1.1'

const refusalOf = ({ code }: NodeJS.ErrnoException, { headerBytes }: HttpOptions): BusError => {
  if (code === 'HPE_HEADER_OVERFLOW') {
    const message = `the request line and the headers are longer than ${headerBytes} bytes (--max-header-bytes)`
    return new BusError('headers_too_large', `${message}. ${manyChannelsAdvice}`)
  }
  if (code === 'HPE_CHUNK_EXTENSIONS_OVERFLOW') return new BusError('too_large', 'the chunk extensions are too long')
  return new BusError('bad_request', notHttp)
}

export const lineFeed = 0x0a
export const carriageReturn = 0x0d

/** Bytes that node:http gets at a time. A body may consist of thousands of tiny chunks. */
const pieceMax = 4096

/** Each empty line in a body in chunks costs a call of node:http. */
export const emptyLinesMax = 10_000

/** Returns the length up to the first empty line. A head ends there, and so does a body in chunks. */
const pieceLength = (bytes: Buffer): number => {
  for (let line = 0; line < bytes.length; line = bytes.indexOf(lineFeed, line) + 1 || bytes.length) {
    if (bytes[line] === lineFeed) return line + 1
    if (bytes[line] === carriageReturn) return Math.min(bytes.length, line + 2)
  }
  return bytes.length
}

/**
 * Lets node:http parse one request: its head, and its body if that comes in chunks. node:http takes this stream for a
 * connection, and never sees the next request. Responses and time limits are ours.
 */
export class RequestParser extends Duplex {
  /** Set when the head is complete. */
  head: RequestHead | undefined
  /** Set if the request is malformed. The connection cannot be read any further then. */
  fault: BusError | undefined
  request: IncomingMessage | undefined
  #emptyLines = 0

  /** `server` comes from `createParserServer`. */
  constructor(server: Server) {
    super()
    server.emit('connection', this)
  }

  override _read(): void {}

  /** Parses a piece of the input from `at` on, and returns where the rest begins. */
  feed(bytes: Buffer, at: number, size: number): number {
    const limit = Math.min(size, at + pieceMax)
    const end = at + pieceLength(bytes.subarray(at, limit))
    if (end < limit && ++this.#emptyLines > emptyLinesMax)
      this.fault = new BusError('too_large', 'the body has too many empty lines: send it with Content-Length')
    this.emit('data', bytes.subarray(at, end))
    return end
  }
}

/** Creates the server of node:http that all parsers of a port share. It never listens. */
export const createParserServer = (options: HttpOptions): Server => {
  const server = createServer({
    maxHeaderSize: options.headerBytes,
    requireHostHeader: false,
    insecureHTTPParser: false,
  })
  // One line more than allowed makes an excess visible.
  server.maxHeadersCount = options.headersMax + 1
  const parsed = (request: IncomingMessage): void => {
    const parser = request.socket as Duplex as RequestParser
    parser.request = request
    parser.head = headOf(request)
    parser.fault = faultOf(request, options)
  }
  for (const event of ['request', 'checkContinue', 'checkExpectation', 'connect']) server.on(event, parsed)
  return server.on('clientError', (error, parser: RequestParser) => {
    parser.fault = refusalOf(error, options)
  })
}
