// The sockets of a load generator. The client library uses them instead of `fetch` and the `ws` package, which would
// need more CPU time than the nodes under test. The library's batching and failover are unchanged.

import { connect, type Socket } from 'node:net'
import { connect as connectTls, TLSSocket } from 'node:tls'
import type { Received } from '../src/sdk/client/core/event.js'
import { type Failure, parseErrorFrame, parseErrorReply } from '../src/sdk/client/core/failure.js'
import {
  type ConnectEffect,
  type Emit,
  type FetchEffect,
  type Io,
  type OpenIo,
  subprotocol,
} from '../src/sdk/client/io.js'
import { describeNetworkError } from '../src/sdk/client/node-errors.js'
import type { ByteString } from '../src/shared/byte-string.js'

/**
 * A failed request or push connection. If a node refused it because of a limit, `limit` is the name of that limit.
 */
export interface RequestFailure extends Failure {
  readonly url: string
  readonly limit: string | undefined
}

/**
 * Creates the network layer of one load generator process, which reuses idle connections for requests. `onFailure` is
 * called for every failure, including failures that the client library hides by retrying.
 */
export const createNetwork = (onFailure: (failure: RequestFailure) => void): OpenIo => {
  const pools = new Map<string, LeanConnection[]>()
  return (effect, emit) => {
    const pathAt = effect.url.indexOf('/', 'https://'.length)
    const origin = effect.url.slice(0, pathAt).replace(/^ws/, 'http')
    const idle = pools.get(origin) ?? []
    pools.set(origin, idle)
    const reused = effect.type === 'fetch' ? idle.pop() : undefined
    const connection = reused ?? new LeanConnection(new URL(origin), idle, onFailure)
    return connection.request(effect, effect.url.slice(pathAt), emit)
  }
}

/** One request and the part of its response that has been read. */
interface OpenRequest {
  readonly effect: FetchEffect | ConnectEffect
  readonly emit: Emit
  /** The response's status line and headers. Empty until they have been received completely. */
  head: ByteString
  status: number
  /** The length of the response body in bytes, or undefined with chunked transfer encoding. */
  length: number | undefined
  body: ByteString
}

/** All sockets read into this buffer, which saves an allocation for each read. */
const readBuffer = Buffer.allocUnsafe(2 ** 16)

const opcodes = { text: 1, binary: 2, close: 8, ping: 9, pong: 10 }
/** The bits of a WebSocket frame's first byte that hold the opcode, and the bit that marks a message's last frame. */
const opcodeBits = 0x0f
const finalBit = 0x80
/** The bit of a WebSocket frame's second byte that says that a masking key follows. Clients must set it. */
const maskBit = 0x80
const zeroMaskingKey = [0, 0, 0, 0]

/**
 * Returns the size of an unmasked WebSocket frame's header, given the length field in its second byte. The values 126
 * and 127 mean that the real length follows in two or eight more bytes.
 */
const frameHeaderBytes = (shortLength: number): number => {
  if (shortLength < 126) return 2
  return shortLength === 126 ? 4 : 10
}

/** An HTTP/1.1 connection that carries one request at a time, an SSE response, or a WebSocket. */
class LeanConnection {
  readonly #socket: Socket
  /** Received bytes that are not processed yet. */
  #input: ByteString = ''
  #exchange: OpenRequest | undefined

  /** Connects to `server`. Between requests, the connection waits in the pool `idle` to be reused. */
  constructor(
    private readonly server: URL,
    private readonly idle: LeanConnection[],
    private readonly onFailure: (failure: RequestFailure) => void,
  ) {
    const isTls = server.protocol === 'https:'
    const host = server.hostname.replace(/^\[|\]$/g, '')
    const callback = (length: number): boolean => {
      this.#read(readBuffer.toString('latin1', 0, length))
      return true
    }
    const port = Number(server.port) || (isTls ? 443 : 80)
    const options = { host, port, onread: { buffer: readBuffer, callback } }
    // The TLS server name (SNI) must not be an IP address.
    const isIpAddress = /^[\d.]+$|:/.test(host)
    const servername = isIpAddress ? '' : host
    this.#socket = isTls ? connectTls({ ...options, servername }) : connect(options)
    this.#socket.setNoDelay()
    this.#socket.on('error', (error) => this.#fail(error)).on('close', () => this.#fail('the connection was closed'))
  }

  /** Sends an HTTP request or a WebSocket upgrade on this connection. The response is reported to `emit`. */
  request(effect: FetchEffect | ConnectEffect, path: string, emit: Emit): Io {
    const exchange = { effect, emit, head: '', status: 0, length: undefined, body: '' }
    this.#exchange = exchange
    const { method, headers, body = '' } = effect.type === 'fetch' ? effect : describeUpgrade(effect)
    let head = `${method} ${path} HTTP/1.1\r\nhost: ${this.server.host}\r\n`
    for (const name in headers) head += `${name}: ${headers[name]}\r\n`
    if (body !== '') head += `content-length: ${Buffer.byteLength(body)}\r\n`
    this.#socket.write(`${head}\r\n${body}`)
    const abort = (): void => {
      if (this.#exchange === exchange) this.#close()
    }
    const send: Io['send'] = ({ text, bytes }) =>
      this.#sendFrame(bytes ? opcodes.binary : opcodes.text, bytes ?? Buffer.from(text))
    return { send, abort }
  }

  /**
   * Processes received bytes: first the response's headers, and then its body or, after an upgrade, WebSocket frames.
   */
  #read(bytes: ByteString): void {
    const exchange = this.#exchange
    this.#input += bytes
    if (!exchange) return
    if (exchange.head === '') {
      const isHeadComplete = this.#readHead(exchange)
      if (!isHeadComplete) return
    }

    if (exchange.status === 101) this.#readFrames(exchange)
    else this.#readBody(exchange)
  }

  /** Parses the response's status line and headers. Returns false if they are still incomplete. */
  #readHead(exchange: OpenRequest): boolean {
    const end = this.#input.indexOf('\r\n\r\n')
    if (end < 0) return false
    exchange.head = this.#consume(0, end, '\r\n\r\n'.length)
    exchange.status = Number(exchange.head.slice('HTTP/1.1 '.length, 'HTTP/1.1 200'.length))
    const length = /\ncontent-length: *(\d+)/i.exec(exchange.head)?.[1]
    exchange.length = length === undefined ? undefined : Number(length)
    if (exchange.status === 101) exchange.emit({ type: 'opened', io: exchange.effect.io })
    return true
  }

  /**
   * Reads the part of the response body that has arrived. SSE events are passed on immediately. Any other response is
   * reported once it is complete, and the connection then returns to the idle pool unless the server closes it.
   */
  #readBody(exchange: OpenRequest): void {
    const { effect, status, length, head, emit } = exchange
    let isComplete = length !== undefined && this.#input.length >= length
    if (isComplete) exchange.body = this.#consume(0, this.#input.length)

    // Without a content length, the body arrives in chunks. Each chunk begins with a line that gives its size.
    while (length === undefined && !isComplete) {
      const start = this.#input.indexOf('\r\n') + 2
      const size = Number.parseInt(this.#input, 16)
      const isChunkComplete = start > 1 && this.#input.length >= start + size + 2
      if (!isChunkComplete) break
      exchange.body += this.#consume(start, size, 2)
      isComplete = size === 0
    }

    const isSse = effect.type === 'fetch' && effect.isStream && status === 200
    if (isSse) {
      const lines = exchange.body.split('\n')
      exchange.body = lines.pop() ?? ''
      const data = lines.filter((line) => line.startsWith('data: ')).map((line) => line.slice('data: '.length))
      this.#emitFrames(exchange, data)
      if (isComplete) this.#fail('the stream ended')
    } else if (isComplete) {
      const reply = { status, text: exchange.body }
      this.#exchange = undefined
      if (/\nconnection: *close/i.test(head)) this.#close()
      else this.idle.push(this)
      if (status >= 300) this.#report(exchange, parseErrorReply('', reply), reply.text)
      emit({ type: 'response', io: effect.io, reply })
    }
  }

  /** Reads WebSocket frames (RFC 6455, section 5.2). A node neither masks nor fragments them. */
  #readFrames(exchange: OpenRequest): void {
    const texts: Received[] = []
    let isClosed = false
    while (this.#input.length >= 2) {
      const opcode = this.#input.charCodeAt(0) & opcodeBits
      const shortLength = this.#input.charCodeAt(1)
      const start = frameHeaderBytes(shortLength)
      let size = shortLength < 126 ? shortLength : 0
      for (let i = 2; i < start; i++) size = size * 256 + this.#input.charCodeAt(i)
      // `size` is NaN while the header is incomplete.
      const isFrameComplete = this.#input.length >= start + size
      if (!isFrameComplete) break

      const payload = this.#consume(start, size)
      if (opcode === opcodes.text) texts.push(payload)
      else if (opcode === opcodes.binary) texts.push(Buffer.from(payload, 'latin1'))
      else if (opcode === opcodes.ping) this.#sendFrame(opcodes.pong, Buffer.from(payload, 'latin1'))
      else if (opcode === opcodes.close) isClosed = true
    }
    this.#emitFrames(exchange, texts)
    if (isClosed) this.#fail('the node closed the WebSocket')
  }

  /**
   * Passes received WebSocket frames or SSE events to the client. An error among them is also reported to `onFailure`.
   */
  #emitFrames(exchange: OpenRequest, texts: readonly Received[]): void {
    // Only the last frame can be an error, because an error ends the connection's only subscription.
    const last = texts.at(-1)
    if (typeof last === 'string' && last.includes('"error":{'))
      this.#report(exchange, parseErrorFrame(JSON.parse(last)), last)
    if (last) exchange.emit({ type: 'frames', io: exchange.effect.io, texts })
  }

  /** Sends a WebSocket frame of less than 64 KiB. The masking key is zero, which leaves the payload unchanged. */
  #sendFrame(opcode: number, payload: Uint8Array): void {
    const { length } = payload
    // A length field of 126 means that the real length follows in two more bytes.
    const size = length < 126 ? [maskBit | length] : [maskBit | 126, length >> 8, length & 255]
    this.#socket.write(Buffer.concat([Buffer.from([finalBit | opcode, ...size, ...zeroMaskingKey]), payload]))
  }

  /**
   * Returns `size` bytes of the input, starting at `start`. Discards the input up to their end, plus `trailing` more
   * bytes.
   */
  #consume(start: number, size: number, trailing = 0): ByteString {
    const part = this.#input.slice(start, start + size)
    this.#input = this.#input.slice(start + size + trailing)
    return part
  }

  #report({ effect }: OpenRequest, failure: Failure, text = ''): void {
    this.onFailure({ ...failure, url: effect.url, limit: /"limit":"(\w+)"/.exec(text)?.[1] })
  }

  /** Closes the connection. If a request is in progress, reports its failure to `onFailure` and to the client. */
  #fail(error: unknown): void {
    const exchange = this.#exchange
    this.#close()
    if (!exchange) return
    const failure = describeNetworkError(exchange.effect.url, error)
    this.#report(exchange, failure)
    exchange.emit({ type: 'failed', io: exchange.effect.io, failure })
  }

  /**
   * Closes the connection with a TCP reset if possible. After a regular close, the port would stay in TIME_WAIT for a
   * minute.
   */
  #close(): void {
    const socket = this.#socket
    this.#exchange = undefined
    if (this.idle.includes(this)) this.idle.splice(this.idle.indexOf(this), 1)
    if (socket instanceof TLSSocket || socket.readyState !== 'open') socket.destroy()
    else socket.resetAndDestroy()
  }
}

/** Returns the request that opens a WebSocket. As in browsers, the token travels as a subprotocol. */
const describeUpgrade = ({ token }: ConnectEffect): Pick<FetchEffect, 'method' | 'headers' | 'body'> => {
  const credentials = token && `, carillon.token.${Buffer.from(token).toString('base64url')}`
  const headers = {
    connection: 'Upgrade',
    upgrade: 'websocket',
    'sec-websocket-version': '13',
    'sec-websocket-key': `${'A'.repeat(22)}==`,
    'sec-websocket-protocol': subprotocol + credentials,
  }
  return { method: 'GET', headers, body: undefined }
}
