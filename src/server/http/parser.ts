// Uses node:http to parse the requests that the fast path cannot handle. node:http only parses: the node still manages
// the connection and writes the response.
import { createServer, type IncomingHttpHeaders, type IncomingMessage, type Server } from 'node:http'
import { Duplex } from 'node:stream'
import { NodeError } from '../../shared/errors.js'
import { connectionCosts } from './connections/memory.js'
import type { HttpOptions } from './limits.js'

/** The request line and the headers of an HTTP request. */
export interface RequestHead {
  readonly method: string
  /** The path and the query string, exactly as the client sent them. */
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly isHttp10: boolean
  /** True if the connection must be closed after the response to this request. */
  readonly isLast: boolean
  /** The length of the body in bytes, or `unknownLength` if it is chunked. */
  readonly length: number
  /** The size of the head in bytes. If node:http has parsed it, this is the heap memory that its strings take. */
  readonly size: number
}

/**
 * The length of a body whose end is not known. It exceeds every limit, and stays the same when bytes are subtracted.
 */
export const unknownLength = Number.POSITIVE_INFINITY

/** The heap memory that each header name and value takes in addition to its characters. */
const stringOverheadBytes = 32

/**
 * Converts a request that node:http has parsed to a `RequestHead`, and decides whether its connection may stay open.
 */
export const toRequestHead = ({
  method = '',
  url = '',
  headers,
  rawHeaders,
  httpVersion,
}: IncomingMessage): RequestHead => {
  const { connection = '', upgrade = '', 'transfer-encoding': encoding, 'content-length': length = 0 } = headers
  const isHttp10 = httpVersion !== '1.1'
  const staysOpen = isHttp10 ? /\bkeep-alive\b/i.test(connection) && !encoding : !/\bclose\b/i.test(connection)
  // Close the connection if a WebSocket upgrade or a CONNECT is refused. Further bytes may be meant for the other
  // protocol, and must not be read as an HTTP request.
  const switchesProtocol = method === 'CONNECT' || /^websocket$/i.test(upgrade)
  return {
    method,
    url,
    headers,
    isHttp10,
    isLast: !staysOpen || switchesProtocol,
    // node:http has already checked that there is only one `Content-Length`, and that it is a number.
    length: encoding ? unknownLength : Number(length),
    size: rawHeaders.reduce((bytes, text) => bytes + text.length + stringOverheadBytes, url.length),
  }
}

/**
 * Advice that is added to the error message when a request's URL or headers are too long, which usually means that the
 * URL lists many channels.
 */
const manyChannelsAdvice = 'To subscribe to many channels, send them to POST /{tenant}/bus/poll or over a WebSocket'

const tooLarge = (message: string): NodeError => new NodeError('headers_too_large', message)

/** True if this item of `rawHeaders`, in which names and values alternate, is the name of a `Host` header. */
const isHostName = (text: string, index: number): boolean =>
  index % 2 === 0 && text.length === 4 && text.toLowerCase() === 'host'

/** Returns an error for a request that node:http has accepted, but that exceeds our limits or is ambiguous. */
export const findFault = (
  request: IncomingMessage,
  { maxHeaders, maxUrlBytes }: HttpOptions,
): NodeError | undefined => {
  const { rawHeaders, headers, url = '', httpVersion } = request
  if (rawHeaders.length / 2 > maxHeaders) return tooLarge(`at most ${maxHeaders} header lines`)
  if (url.length > maxUrlBytes)
    return tooLarge(`the target is longer than ${maxUrlBytes} bytes (--max-url-bytes). ${manyChannelsAdvice}`)
  // Accept only `chunked`. With any other `Transfer-Encoding`, node:http and this node could disagree about where the
  // body ends.
  if (!/^chunked$/i.test(headers['transfer-encoding'] ?? 'chunked'))
    return new NodeError('bad_request', 'Transfer-Encoding must be chunked')
  // Require exactly one `Host` header. Otherwise a proxy and this node could disagree about which host the request is
  // for (RFC 9112, section 3.2).
  const hosts = rawHeaders.filter(isHostName).length
  if (hosts === 0 && httpVersion === '1.1') return new NodeError('bad_request', 'the Host header is missing')
  return hosts > 1 ? new NodeError('bad_request', 'there are two Host headers') : undefined
}

export const notHttp = 'this is not HTTP/1.1'

/** Translates a parse error of node:http into the error for the client. */
const toNodeError = ({ code }: NodeJS.ErrnoException, { maxHeaderBytes, maxHeaders }: HttpOptions): NodeError => {
  if (code === 'HPE_HEADER_OVERFLOW') {
    const message = `the request line and the headers are longer than ${maxHeaderBytes} bytes (--max-header-bytes)`
    return tooLarge(`${message} or ${maxHeaders} lines. ${manyChannelsAdvice}`)
  }
  if (code === 'HPE_CHUNK_EXTENSIONS_OVERFLOW') return new NodeError('too_large', 'the chunk extensions are too long')
  return new NodeError('bad_request', notHttp)
}

export const lineFeed = 0x0a
export const carriageReturn = 0x0d

/**
 * The most bytes that node:http parses in one call. A body may consist of thousands of tiny chunks, which must not
 * block other clients.
 */
const maxChunkBytes = 4096

/**
 * The maximum number of empty lines in a chunked request body. Each one costs a separate call of the parser, because
 * the request could end at any empty line, so the input is split there.
 */
export const maxEmptyLines = 10_000

/**
 * Returns the length of the input up to and including its first empty line, which is where a head or a chunked body may
 * end.
 */
const measureChunk = (bytes: Buffer): number => {
  let lineStart = 0
  while (lineStart < bytes.length) {
    if (bytes[lineStart] === lineFeed) return lineStart + 1
    if (bytes[lineStart] === carriageReturn) return Math.min(bytes.length, lineStart + 2)
    const lineEnd = bytes.indexOf(lineFeed, lineStart)
    if (lineEnd < 0) break
    lineStart = lineEnd + 1
  }
  return bytes.length
}

/**
 * A fake connection through which node:http parses exactly one request: its head, and its body if the body is chunked.
 * node:http never sees the next request, sends no response, and applies no time limits.
 */
export class RequestParser extends Duplex {
  /** The parsed request head, once it is complete. */
  head: RequestHead | undefined
  /** Stands in for `head` if node:http refuses it. Its `X-Forwarded-For` decides which address is charged. */
  fallbackHead: RequestHead | undefined
  /**
   * The error to send if the request is malformed, and otherwise undefined. After such an error, nothing further can be
   * read from the connection.
   */
  fault: NodeError | undefined
  request: IncomingMessage | undefined
  #emptyLines = 0
  #fedBytes = 0

  /**
   * Creates a parser for one HTTP request. `server` is the node:http server that does the parsing, and must come from
   * `createParserServer`.
   */
  constructor(
    server: Server,
    private readonly maxHeaderBytes: number,
  ) {
    super()
    server.emit('connection', this)
  }

  /** The memory of this parser. node:http holds an incomplete head up to twice, but does not hold a body. */
  get bytes(): number {
    return connectionCosts.parser + 2 * Math.min(this.#fedBytes, this.maxHeaderBytes)
  }

  override _read(): void {}

  /**
   * Parses the next chunk of the input, starting at index `at`, and returns the index of the first byte that it has not
   * consumed.
   */
  feed(bytes: Buffer, at: number, size: number): number {
    const limit = Math.min(size, at + maxChunkBytes)
    const end = at + measureChunk(bytes.subarray(at, limit))
    const endsAtEmptyLine = end < limit
    if (endsAtEmptyLine) {
      this.#emptyLines++
      if (this.#emptyLines > maxEmptyLines)
        this.fault = new NodeError('too_large', 'the body has too many empty lines: send it with Content-Length')
    }
    this.#fedBytes += end - at
    this.emit('data', bytes.subarray(at, end))
    return end
  }
}

/** Creates the node:http server that all parsers of a port share. It never listens, and only parses. */
export const createParserServer = (options: HttpOptions): Server => {
  const server = createServer({
    maxHeaderSize: options.maxHeaderBytes,
    requireHostHeader: false,
    insecureHTTPParser: false,
  })
  server.maxHeadersCount = options.maxHeaders
  const parsed = (request: IncomingMessage): void => {
    const parser = request.socket as Duplex as RequestParser
    parser.request = request
    parser.head = toRequestHead(request)
    parser.fault = findFault(request, options)
  }
  for (const event of ['request', 'checkContinue', 'checkExpectation', 'connect']) server.on(event, parsed)
  return server.on('clientError', (error, parser: RequestParser) => {
    parser.fault = toNodeError(error, options)
  })
}
