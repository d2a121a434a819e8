// WebSocket framing (RFC 6455). This file builds outgoing frames itself, so that one encoding serves all subscribers.
// The `ws` library parses incoming frames, but receives them one at a time, so that a connection can be paused between
// frames and its incomplete messages count towards the client's memory quota.
//
// Most clients send only short, unfragmented frames. This file parses such frames directly, so a socket needs no `ws`
// object until a different kind of frame arrives, or until the socket closes.

import { isUtf8 } from 'node:buffer'
import type { IncomingMessage } from 'node:http'
import { Duplex } from 'node:stream'
import type { WebSocket, WebSocketServer } from 'ws'
import { BusError } from '../../core/errors.js'
import { missing } from '../../core/log/missing.js'
import type { ConnectionHandler } from '../../http/connections/connection.js'
import { chargedHeadBytes, type HttpRequest } from '../../http/request.js'
import type { Stream } from '../../http/stream.js'
import { toByteString } from '../../json/latin1.js'
import { Frames } from './subscriptions.js'

/** The first header byte of a text frame and of a pong frame, with the FIN bit set and no extension bits. */
const [wholeText, wholePong] = [0x81, 0x8a]
const shortMax = 125
const mediumMax = 0xffff

/**
 * Returns the header of a text frame with a payload of `bytes` bytes. Servers do not mask frames (RFC 6455, section
 * 5.2).
 */
const encodeFrameHead = (bytes: number): string => {
  if (bytes <= shortMax) return String.fromCharCode(0x81, bytes)
  if (bytes <= mediumMax) return String.fromCharCode(0x81, 126, bytes >> 8, bytes & 0xff)
  const head = Buffer.alloc(10)
  head.set([0x81, 127])
  head.writeBigUInt64BE(BigInt(bytes), 2)
  return head.toString('latin1')
}

/** Encodes messages for subscribers as WebSocket text frames. */
export const frames = new Frames({
  add(builder, before, middle, after) {
    builder.add(encodeFrameHead(before.length + middle.length + after.length) + before)
    builder.add(middle)
    builder.add(after)
  },
  wrap: (body) => body,
})

/**
 * The heap memory that one Buffer object takes, whatever its length. `ws` keeps a Buffer for each part of an incomplete
 * message.
 */
const bufferBytes = 256
/**
 * How many buffers a partly received WebSocket message may occupy before further buffers count against the client's
 * memory quota. The fixed memory budget of each WebSocket covers this many.
 */
const freeBuffers = 4

/** The callbacks through which a `FrameReader` reports to its `WebSocketProtocol`. */
export interface FrameListener {
  /**
   * Receives a complete WebSocket message. `isLate` is true if the node is so overloaded that the message was queued
   * for too long and should be refused.
   */
  received(data: Buffer, isBinary: boolean, isLate?: boolean): void
  ponged(): void
  /** Called when the client has exceeded a limit. The connection is closed after this call. */
  overrun(error: unknown): void
  readonly stream: Stream
}

/**
 * A fake socket that the `ws` library is given instead of the real socket. It feeds `ws` one frame at a time, so that
 * the node can pause between frames and measure the memory of an incomplete message. Whatever `ws` writes goes straight
 * to the real socket, in order with the node's own frames.
 */
class WebSocketLink extends Duplex {
  /**
   * The WebSocket object of the `ws` library. Undefined until `ws` has written its upgrade response, which is discarded
   * because the node has already sent its own response.
   */
  ws: WebSocket | undefined
  readonly #request: HttpRequest

  constructor(request: HttpRequest) {
    super()
    this.#request = request
  }

  override _read(): void {}

  /**
   * Forwards output of the `ws` library to the real socket, and pauses input until that output has been sent. Otherwise
   * a flood of pings could pile up thousands of pongs in memory.
   */
  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    const { connection } = this.#request
    if (this.ws && !connection.ended) {
      connection.pause()
      connection.socket.write(chunk, () => connection.resume())
    }
    done()
  }

  override _final(done: () => void): void {
    this.#request.connection.end()
    done()
  }

  override _destroy(_error: Error | null, done: () => void): void {
    const { connection } = this.#request
    if (!connection.ended) connection.destroy()
    done()
  }
}

/** A fake upgrade request, which makes the `ws` library take over a WebSocket whose handshake is already complete. */
const upgrade = {
  method: 'GET',
  headers: { upgrade: 'websocket', 'sec-websocket-version': '13', 'sec-websocket-key': `${'A'.repeat(22)}==` },
} as unknown as IncomingMessage

/**
 * Splits a WebSocket's input into frames, and passes each complete message to the listener through the work queue,
 * which schedules clients fairly.
 */
export class FrameReader implements ConnectionHandler {
  readonly isBusy = false
  readonly isIdle = false
  /** The deadline by which the incomplete message must have arrived in full. */
  deadlineMs: number | undefined
  /** The header bytes of the current frame, collected until its length is known. */
  #head: number[] = []
  /** How many bytes of the current frame are still to come. Undefined until its length is known. */
  #missing: number | undefined
  /** True between the first and the last fragment of a message. */
  #isFragmented = false
  /** The number of bytes of the incomplete message that the `ws` library is buffering. */
  #keptBytes = 0
  /** The number of buffers in which the `ws` library holds the incomplete message. */
  #keptParts = 0
  #hold: ((bytes: number) => void) | undefined
  /** The size in bytes of the received WebSocket message that is queued for processing, or 0 if none is queued. */
  #waitingBytes = 0
  #link: WebSocketLink | undefined

  constructor(
    readonly request: HttpRequest,
    private readonly server: WebSocketServer,
    private readonly listener: FrameListener,
  ) {}

  /** False once either side has begun to close the WebSocket. */
  get isOpen(): boolean {
    const ws = this.#link?.ws
    return !this.request.connection.ended && (!ws || ws.readyState === ws.OPEN)
  }

  close(code: number, reason: string): void {
    if (!this.request.connection.ended) this.#openLink().ws?.close(code, reason)
  }

  /** Hands the parsing of this socket's incoming frames over to the `ws` library, for the rest of the connection. */
  #openLink(): WebSocketLink {
    if (this.#link) return this.#link
    const link = new WebSocketLink(this.request)
    this.#link = link
    this.server.handleUpgrade(upgrade, link, Buffer.alloc(0), (ws) => {
      link.ws = ws.on('message', (data, isBinary) => this.#pass(data as Buffer, isBinary))
      // Stop sending messages to the subscriber if the `ws` library reports an error. The library has then already sent
      // a close frame, which must be the last frame on the socket.
      ws.on('error', () => this.listener.stream.close()).on('pong', () => this.listener.ponged())
    })
    return link
  }

  /**
   * The fast path for incoming frames. Handles a complete, valid, unfragmented text or pong frame below 64 KiB, and
   * returns the frame's length in bytes. Returns undefined for any other input.
   */
  #readPlain(input: Buffer): number | undefined {
    const [first, second = 0] = input
    const isMedium = first === wholeText && second === 0xfe
    const start = isMedium ? 8 : 6
    const length = isMedium && input.length >= start ? input.readUInt16BE(2) : second - 0x80
    const lengthMax = Math.min(isMedium ? mediumMax : shortMax, this.request.context.options.frameBytes)
    if ((first !== wholeText && first !== wholePong) || length < 0 || length > lengthMax) return undefined
    if (start + length > input.length) return undefined
    const data = Buffer.allocUnsafe(length)
    for (let i = 0; i < length; i++) data[i] = (input[start + i] as number) ^ (input[start - 4 + (i & 3)] as number)
    if (first === wholePong) this.listener.ponged()
    else if (isUtf8(data)) this.#pass(data, false)
    else return undefined
    return start + length
  }

  read(bytes: Buffer, at: number, size: number): number {
    const plainBytes = this.#link ? undefined : this.#readPlain(bytes.subarray(at, size))
    const end = plainBytes === undefined ? this.#feed(bytes, at, size) : at + plainBytes
    this.#count()
    return end
  }

  /**
   * Passes the input to the `ws` library up to the end of the current frame, and returns the index of the first
   * unconsumed byte.
   */
  #feed(bytes: Buffer, at: number, size: number): number {
    let end = at
    while (this.#missing === undefined && end < size) {
      this.#head.push(bytes[end++] ?? missing())
      this.#missing = parseRemainingLength(this.#head)
    }
    const taken = Math.min(this.#missing ?? 0, size - end)
    end += taken
    if (this.#missing !== undefined) this.#missing -= taken
    if (this.#missing === 0) this.#endFrame()
    const isComplete = !this.#isFragmented && this.#head.length === 0
    this.#keptBytes = isComplete ? 0 : this.#keptBytes + end - at
    this.#keptParts = isComplete ? 0 : this.#keptParts + 1
    this.deadlineMs = isComplete ? undefined : (this.deadlineMs ?? this.#timeLimit())
    this.#openLink().emit('data', Buffer.from(bytes.subarray(at, end)))
    return end
  }

  #endFrame(): void {
    const [first = 0] = this.#head
    const isControl = (first & 0x08) !== 0
    if (!isControl) this.#isFragmented = (first & 0x80) === 0
    this.#head = []
    this.#missing = undefined
  }

  #timeLimit(): number {
    return performance.now() + this.request.context.options.bodyTimeoutMs
  }

  #pass(data: Buffer, isBinary: boolean): void {
    const { request } = this
    const { connection, context } = request
    if (request.tryNow(() => this.listener.received(data, isBinary))) return
    this.#waitingBytes = Math.max(1, data.length)
    connection.pause()
    const pass = (isLate = false): void => {
      // Pass the queued WebSocket message to the listener. Skip it if the client has exceeded a limit in the meantime,
      // which resets `#waitingBytes` to 0.
      if (this.#waitingBytes > 0) this.listener.received(data, isBinary, isLate)
      this.#waitingBytes = 0
      this.#count()
      connection.resume()
    }
    // Process the queued message even if the socket has closed meanwhile, because a client may close its socket without
    // waiting for the response to its last publish.
    context.workQueue.defer(pass, request.principal, { isAbandoned: false, shed: () => pass(true) })
  }

  /** Charges the client's memory quota for a message that is incomplete or waiting in the work queue. */
  #count(): void {
    const { request } = this
    const bytes = this.#keptBytes + this.#waitingBytes
    if (request.connection.ended || (bytes === 0 && !this.#hold)) return
    try {
      this.#hold ??= request.context.inbound.openAccount(request, (error) => this.#stop(error))
      this.#hold(bytes)
      const heapBytes = Math.max(0, this.#keptParts - freeBuffers) * bufferBytes
      if (!request.connection.holdHeap(chargedHeadBytes(request.head) + heapBytes))
        throw new BusError('overloaded', 'too many partial WebSocket messages are being received', {
          limit: 'request_memory',
        })
    } catch (error) {
      this.#stop(error)
    }
  }

  expire(): void {
    this.#stop(new BusError('timeout', 'a message did not arrive in time'))
  }

  /**
   * Reports the error and ends the connection immediately, to free its buffers. With a normal WebSocket close, the `ws`
   * library would keep them until the client replied.
   */
  #stop(error: unknown): void {
    this.#waitingBytes = 0
    this.listener.overrun(error)
    this.request.connection.end()
  }

  inputEnded(): void {
    if (this.#link) this.#link.push(null)
    else this.request.connection.end()
  }

  drained(): void {
    this.listener.stream.drained()
  }

  closed(): void {
    this.#hold?.(0)
    this.#link?.destroy()
    this.listener.stream.close()
  }
}

/** Wraps latin1 text, with one character for each byte, in a WebSocket text frame. */
export const encodeFrame = (text: string): string => encodeFrameHead(text.length) + text

/** Returns a WebSocket text frame that contains the object as JSON. */
export const jsonFrame = (members: object): string => encodeFrame(toByteString(JSON.stringify(members)))

/**
 * Returns how many bytes of a frame follow its length field (RFC 6455, section 5.2), or undefined if that field is
 * incomplete.
 */
const parseRemainingLength = (head: readonly number[]): number | undefined => {
  const [, second] = head
  if (second === undefined) return undefined
  const short = second & 0x7f
  const lengthBytes = short === 127 ? 8 : short === 126 ? 2 : 0
  if (head.length < 2 + lengthBytes) return undefined
  const length = lengthBytes === 0 ? short : head.slice(2).reduce((sum, byte) => sum * 256 + byte)
  return length + (second & 0x80 ? 4 : 0)
}
