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
import type { ByteString } from '../../../shared/byte-string.js'
import { createSizeError, NodeError } from '../../../shared/errors.js'
import { missing } from '../../../shared/missing.js'
import {
  compressedBit,
  encodeFrameHead,
  findLengthEnd,
  findPayloadStart,
  maskBit,
  maskBytes,
  maxMedium,
  maxShort,
  readPayloadLength,
  wholeBinary,
  wholeText,
} from '../../runtime/frame-head.js'
import type { ConnectionHandler } from '../connections/connection.js'
import type { PushConnection } from '../push/connection.js'
import { chargedHeadBytes, type HttpRequest } from '../request.js'
import { inflate, inflateStart, isPadded, maxCompressedBytes } from './deflate.js'
import { MessagePreview } from './preview.js'

/** The first header byte of a pong frame, with the FIN bit set and no extension bits. */
const wholePong = 0x8a
/** The bits of the first header byte that mark the last frame of a message, and a control frame such as a ping. */
const finalBit = 0x80
const controlBit = 0x08

/** The close codes for a message whose data is invalid, and for one that is too large (RFC 6455, section 7.4.1). */
const invalidData = 1007
const tooLarge = 1009

/** Wraps a payload in a WebSocket frame. */
export const encodeFrame = (text: ByteString, isBinary = false): ByteString =>
  encodeFrameHead(text.length, isBinary) + text

/**
 * The heap memory that one Buffer object takes, whatever its length. `ws` keeps a Buffer for each part of an incomplete
 * message.
 */
const bufferBytes = 256
/**
 * How many buffers a partly received WebSocket message may occupy before further buffers count against the client's
 * memory quota. The fixed memory budget of each WebSocket covers this many.
 */
const maxFreeBuffers = 4
/** While a message is being handled, this many bytes are not charged to the client's memory quota. */
const maxFreeBusyBytes = 2048

/** A complete WebSocket message as it has arrived. */
interface ReceivedMessage {
  readonly payload: Buffer
  readonly isBinary: boolean
  readonly isCompressed: boolean
}

/** The callbacks through which a `FrameReader` reports to the protocol that runs on its WebSocket. */
export interface FrameListener {
  /**
   * Receives a complete WebSocket message. `isLate` is true if the node is so overloaded that the message was queued
   * for too long and should be refused. If it returns a promise, which must not reject, later messages wait for it.
   */
  onMessage(data: Buffer, isBinary: boolean, isLate: boolean): Promise<void> | undefined
  onPong(payload: Buffer): void
  /** Called when a socket whose send buffer was full has sent everything. */
  onDrain(): void
  /** Called when the client has exceeded a limit. The connection is closed after this call. */
  onLimitExceeded(error: unknown): void
  readonly pushConnection: PushConnection
  /** Defined if the client has negotiated compression, and so may compress its messages. */
  readonly compression: object | undefined
  /** The time of `performance.now()` by which the client must authenticate. Undefined once it has. */
  readonly deadlineMs?: number | undefined
  /** The current size limit of a message in bytes, if it is below the port's `maxClientFrameBytes`. */
  readonly maxBytes?: number
  /** If defined, reading a longer WebSocket message stops after this many bytes, until `preview` allows the rest. */
  readonly previewBytes?: number | undefined
  /** Receives the start of a longer message. Resolves with true if the rest may be read, and must not reject. */
  preview?(start: Buffer): Promise<boolean>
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

  constructor(private readonly request: HttpRequest) {
    super()
  }

  override _read(): void {}

  /**
   * Forwards output of the `ws` library to the real socket, and pauses input until that output has been sent. Otherwise
   * a flood of pings could pile up thousands of pongs in memory.
   */
  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    const { connection } = this.request
    if (this.ws && !connection.ended) {
      connection.pause()
      connection.write(chunk, () => connection.resume())
    }
    done()
  }

  override _final(done: () => void): void {
    this.request.connection.end()
    done()
  }

  override _destroy(_error: Error | null, done: () => void): void {
    const { connection } = this.request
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
  /** The deadline by which the incomplete message must have arrived in full. */
  #deadlineMs: number | undefined
  /** The header bytes of the current frame, collected until its length is known. */
  #head: number[] = []
  /** How many bytes of the current frame are still to come. Undefined until its length is known. */
  #missing: number | undefined
  /** True between the first and the last fragment of a message. */
  #isFragmented = false
  /** The type of the incomplete message if it is compressed. The `ws` library is told that it is plain binary data. */
  #compressedType: 'text' | 'binary' | undefined
  /** The number of bytes of the incomplete message that the `ws` library is buffering. */
  #bufferedBytes = 0
  /** The size that the headers of the incomplete message's frames have announced. */
  #payloadBytes = 0
  /** The number of buffers in which the `ws` library holds the incomplete message. */
  #bufferedParts = 0
  /** Reports the buffered bytes to the client's memory quota. See `InboundQuota.openAccount`. */
  #chargeQuota: ((bytes: number) => void) | undefined
  /** The size in bytes of the received WebSocket message that is queued for processing, or 0 if none is queued. */
  #waitingBytes = 0
  /** The size in bytes of the message that the listener is still handling. Undefined if there is none. */
  #busyBytes: number | undefined
  #link: WebSocketLink | undefined
  /**
   * True while the `ws` library has input that it has not reported as a message or a control frame. That stays so after
   * an invalid frame, whose error it reports only later. No further frame may be handled then (RFC 6455, section 7.1.7).
   */
  #hasUnreportedInput = false
  #preview: MessagePreview | undefined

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

  /**
   * True until the client has authenticated. A stopping node closes such a connection as idle, because the registry of
   * push connections does not know it yet and so would not end it.
   */
  get isIdle(): boolean {
    return this.listener.deadlineMs !== undefined
  }

  get deadlineMs(): number | undefined {
    return this.listener.deadlineMs ?? this.#deadlineMs
  }

  /** Starts the closing handshake of the WebSocket, with this close code and reason. */
  close(code: number, reason: string): void {
    if (!this.request.connection.ended) this.#openLink().ws?.close(code, reason)
    // Stop waiting for the listener, so that the client's close frame is read.
    this.#finish()
  }

  /** Returns the link to the `ws` library, which parses all but the simple frames, and closes the socket. */
  #openLink(): WebSocketLink {
    if (this.#link) return this.#link
    const link = new WebSocketLink(this.request)
    this.#link = link
    this.server.handleUpgrade(upgrade, link, Buffer.alloc(0), (ws) => {
      link.ws = ws
      ws.on('message', (data, isBinary) => {
        const type = this.#compressedType
        this.#compressedType = undefined
        this.#dispatch({
          payload: data as Buffer,
          isBinary: isBinary && type !== 'text',
          isCompressed: type !== undefined,
        })
      })
      // Stop sending messages to the subscriber if the `ws` library reports an error. The library has then already sent
      // a close frame, which must be the last frame on the socket.
      ws.on('error', () => this.listener.pushConnection.close())
      ws.on('pong', (payload) => this.listener.onPong(payload))
      const onReported = (): void => {
        this.#hasUnreportedInput = false
      }
      ws.on('message', onReported).on('ping', onReported).on('pong', onReported)
    })
    return link
  }

  /**
   * The fast path for incoming frames. Handles a complete, valid, unfragmented message or pong below 64 KiB, and
   * returns the frame's length in bytes. Returns undefined for any other input.
   */
  #readPlain(input: Buffer): number | undefined {
    const markedByte = input[0] ?? 0
    const secondByte = input[1] ?? 0
    const isCompressed = this.#startsCompressed(markedByte)
    const firstByte = isCompressed ? markedByte - compressedBit : markedByte
    const isMessage = firstByte === wholeText || firstByte === wholeBinary
    if (!isMessage && firstByte !== wholePong) return undefined

    // A frame without a mask is invalid, and is left to `ws`.
    const payloadStart = findPayloadStart(secondByte)
    if ((secondByte & maskBit) === 0 || payloadStart > input.length) return undefined
    const maskStart = payloadStart - maskBytes
    const length = readPayloadLength(input, 0)
    const { maxBytes = this.request.context.options.maxClientFrameBytes, previewBytes = maxBytes } = this.listener
    if (length > Math.min(isMessage ? maxMedium : maxShort, previewBytes)) return undefined
    if (payloadStart + length > input.length) return undefined

    const data = Buffer.allocUnsafe(length)
    // Unmask the payload: each byte is XORed with the next byte of the four-byte masking key.
    for (let i = 0; i < length; i++)
      data[i] = (input[payloadStart + i] as number) ^ (input[maskStart + (i & 3)] as number)

    const isBinary = firstByte === wholeBinary
    if (firstByte === wholePong) this.listener.onPong(data)
    else if (isBinary || isCompressed || isUtf8(data)) this.#dispatch({ payload: data, isBinary, isCompressed })
    else return undefined
    return payloadStart + length
  }

  /**
   * True if a frame with this first byte starts a compressed message. On any other frame, and without the extension,
   * `compressedBit` is a protocol error, which `ws` reports.
   */
  #startsCompressed(firstByte: number): boolean {
    const unmarked = (firstByte | finalBit) ^ compressedBit
    const isMarkedMessage = unmarked === wholeText || unmarked === wholeBinary
    return isMarkedMessage && this.listener.compression !== undefined
  }

  /**
   * Consumes at most one frame, and returns the index of the remaining input. Simple frames are parsed directly, unless
   * the `ws` library is in the middle of a message, has met an invalid frame, or is closing the socket.
   */
  read(bytes: Buffer, at: number, size: number): number {
    const isBetweenMessages = !this.#link || (!this.#hasUnreportedInput && !this.#isFragmented && this.isOpen)
    const plainBytes = isBetweenMessages ? this.#readPlain(bytes.subarray(at, size)) : undefined
    const end = plainBytes === undefined ? this.#feed(bytes, at, size) : at + plainBytes
    this.charge()
    return end
  }

  /**
   * Passes the input to the `ws` library up to the end of the current frame, and returns the index of the first
   * unconsumed byte.
   */
  #feed(bytes: Buffer, at: number, size: number): number {
    const isFrameStart = this.#head.length === 0
    // Collect header bytes until the header's length field is complete. It tells how many bytes of the frame follow.
    let end = at
    while (this.#missing === undefined && end < size) {
      this.#head.push(bytes[end] ?? missing())
      end++
      this.#missing = parseRemainingLength(this.#head)
      this.#payloadBytes += Math.max(0, (this.#missing ?? 0) - maskBytes)
    }
    const { maxBytes = Number.POSITIVE_INFINITY, previewBytes = Number.POSITIVE_INFINITY } = this.listener
    if (this.#payloadBytes > maxBytes) {
      this.#stop(createSizeError(`a message is at most ${maxBytes} bytes`, maxBytes))
      return size
    }

    // Take as much of the frame as has arrived, but stop where the listener wants its preview.
    const untilPreview = previewBytes - (this.#preview?.text.length ?? 0)
    const consumedBytes = Math.min(this.#missing ?? 0, size - end, untilPreview)
    if (Number.isFinite(previewBytes) && !this.#isControl) {
      this.#preview ??= new MessagePreview()
      this.#preview.add(bytes.subarray(end, end + consumedBytes), consumedBytes === this.#missing)
    }
    end += consumedBytes
    if (this.#missing !== undefined) this.#missing -= consumedBytes
    if (this.#missing === 0) this.#endFrame()

    const isMessageComplete = !this.#isFragmented && this.#head.length === 0
    if (isMessageComplete) {
      this.#endMessage()
    } else {
      this.#bufferedBytes += end - at
      this.#bufferedParts++
      this.#deadlineMs ??= this.#timeLimit()
    }

    const part = Buffer.from(bytes.subarray(at, end))
    if (isFrameStart) this.#hideCompression(part)
    this.#hasUnreportedInput = true
    this.#openLink().emit('data', part)
    if (this.#preview?.text.length === previewBytes) void this.#showPreview(this.#preview)
    return end
  }

  /**
   * Rewrites the first byte of a compressed message, so that the `ws` library collects it as binary data. The library
   * would otherwise keep a decompressor for the connection, and inflate outside the work queue.
   */
  #hideCompression(frameStart: Buffer): void {
    const [firstByte = 0] = frameStart
    if (!this.#startsCompressed(firstByte)) return
    this.#compressedType = (firstByte | finalBit) === (wholeText | compressedBit) ? 'text' : 'binary'
    frameStart[0] = firstByte & finalBit ? wholeBinary : wholeBinary - finalBit
  }

  /**
   * Shows the start of a long message to the listener. If the listener refuses the message, the connection stays paused
   * until the client's deadline.
   */
  async #showPreview({ text }: MessagePreview): Promise<void> {
    const { connection } = this.request
    connection.pause()
    const received = Buffer.from(text, 'latin1')
    const start = this.#compressedType ? inflateStart(received, received.length) : received
    const mayContinue = await this.listener.preview?.(start)
    this.#preview = undefined
    if (!this.isOpen) connection.end()
    else if (mayContinue) connection.resume()
  }

  get #isControl(): boolean {
    return ((this.#head[0] ?? 0) & controlBit) !== 0
  }

  /** Resets the state for the next frame. A data frame without the FIN bit means that more fragments will follow. */
  #endFrame(): void {
    const [first = 0] = this.#head
    if (!this.#isControl) this.#isFragmented = (first & finalBit) === 0
    this.#head = []
    this.#missing = undefined
  }

  /** Resets the sizes and the deadline of the incomplete message, once its last frame has arrived. */
  #endMessage(): void {
    this.#payloadBytes = 0
    this.#bufferedBytes = 0
    this.#bufferedParts = 0
    this.#deadlineMs = undefined
    this.#preview = undefined
  }

  #timeLimit(): number {
    return performance.now() + this.request.context.options.bodyTimeoutMs
  }

  /** Passes a complete message to the listener: immediately if the node has time, or else through the work queue. */
  #dispatch(message: ReceivedMessage): void {
    const { request } = this
    const { connection, context } = request
    if (request.tryNow(() => this.#handle(message, false))) return

    // Count an empty message as one byte, because 0 means that no message is waiting.
    this.#waitingBytes = Math.max(1, message.payload.length)
    connection.pause()
    const pass = (isLate = false): void => {
      // Pass the queued WebSocket message to the listener. Skip it if the client has exceeded a limit in the meantime,
      // which resets `#waitingBytes` to 0.
      if (this.#waitingBytes > 0) this.#handle(message, isLate)
      this.#waitingBytes = 0
      this.charge()
      connection.resume()
    }
    // Process the queued message even if the socket has closed meanwhile, because a client may close its socket without
    // waiting for the response to its last publish.
    context.workQueue.defer(pass, request.principal, { isAbandoned: false, shed: () => pass(true) })
  }

  /**
   * Passes a message to the listener. If the listener handles it asynchronously, reading pauses until it has finished.
   */
  #handle(message: ReceivedMessage, isLate: boolean): void {
    const data = message.isCompressed ? this.#inflate(message) : message.payload
    if (!data) return
    const pending = this.listener.onMessage(data, message.isBinary, isLate)
    if (!pending || !this.isOpen) return
    this.#pauseFor(data.length)
    void pending.then(() => this.#finish())
  }

  /**
   * Inflates a message. That happens only in the client's turn, so the work queue charges the client for the time, and
   * a queued message stays small. Returns undefined if the message is refused, or must first be previewed.
   */
  #inflate(message: ReceivedMessage): Buffer | undefined {
    const { options } = this.request.context
    const maxPayloadBytes = maxCompressedBytes(options)
    if (message.payload.length > maxPayloadBytes) {
      this.#fail(tooLarge, `a compressed message is at most ${maxPayloadBytes} bytes; send it uncompressed`)
      return undefined
    }

    const { maxBytes = options.maxClientFrameBytes, previewBytes = maxBytes } = this.listener
    const data = inflate(message.payload, Math.min(previewBytes, maxBytes))
    if (data === 'too_large' && previewBytes < maxBytes) void this.#previewCompressed(message, previewBytes)
    else if (data === 'too_large') this.#fail(tooLarge, `a message is at most ${maxBytes} bytes`)
    else if (data === 'invalid') this.#fail(invalidData, 'a compressed message is not valid DEFLATE data')
    else if (isPadded(message.payload, data))
      this.#fail(tooLarge, 'a compressed message is far longer than its content')
    else if (!message.isBinary && !isUtf8(data)) this.#fail(invalidData, 'a text message is not valid UTF-8')
    else if (this.#admits(data.length)) return data
    return undefined
  }

  /** Returns true if the client's memory quota has room for an inflated message. Otherwise ends the connection. */
  #admits(bytes: number): boolean {
    if (bytes <= maxFreeBusyBytes) return true
    this.#waitingBytes = bytes
    this.charge()
    const isAdmitted = this.#waitingBytes > 0
    this.#waitingBytes = 0
    return isAdmitted
  }

  /** Shows the start of a message that is long only when inflated, and handles the message if the listener allows it. */
  async #previewCompressed(message: ReceivedMessage, previewBytes: number): Promise<void> {
    this.#pauseFor(message.payload.length + previewBytes)
    const mayContinue = await this.listener.preview?.(inflateStart(message.payload, previewBytes))
    this.#finish()
    if (mayContinue && this.isOpen) this.#dispatch(message)
    this.charge()
  }

  /** Fails the connection (RFC 6455, section 7.1.7): sends a close frame, and reads nothing more. */
  #fail(code: number, reason: string): void {
    this.listener.pushConnection.close()
    this.close(code, reason)
    this.request.connection.end()
  }

  /** Pauses reading until `#finish` is called, while the listener holds this many bytes. */
  #pauseFor(bytes: number): void {
    this.#busyBytes = bytes
    this.request.connection.pause()
  }

  /** Resumes reading after the listener has handled a message asynchronously. */
  #finish(): void {
    if (this.#busyBytes === undefined) return
    this.#busyBytes = undefined
    this.charge()
    this.request.connection.resume()
  }

  /**
   * Releases the charged memory. The next charge opens a new account under the client's identity at that time. So a
   * client that has just authenticated is charged as its user from then on, and no longer as its address.
   */
  closeAccount(): void {
    this.#chargeQuota?.(0)
    this.#chargeQuota = undefined
  }

  /**
   * Charges the client's memory quota for a message that is incomplete, queued, or being handled.
   *
   * While the listener builds a large response, it passes the response's current size as `responseBytes`. Each call
   * replaces the previous size, and the charge ends when the listener has handled the current message.
   */
  charge(responseBytes = 0): void {
    const { request } = this
    const busyBytes = Math.max(0, (this.#busyBytes ?? 0) + responseBytes - maxFreeBusyBytes)
    const previewBytes = 2 * (this.#preview?.text.length ?? 0)
    const bytes = this.#bufferedBytes + this.#waitingBytes + busyBytes + previewBytes
    if (request.connection.ended) return
    if (bytes === 0 && !this.#chargeQuota) return

    try {
      this.#chargeQuota ??= request.context.inbound.openAccount(request, (error) => this.#stop(error))
      this.#chargeQuota(bytes)
      const heapBytes = Math.max(0, this.#bufferedParts - maxFreeBuffers) * bufferBytes
      if (!request.connection.tryChargeHeap(chargedHeadBytes(request.head) + heapBytes))
        throw new NodeError('overloaded', 'too many partial WebSocket messages are being received', {
          limit: 'request_memory',
        })
    } catch (error) {
      this.#stop(error)
    }
  }

  expire(): void {
    this.#stop(new NodeError('timeout', 'a message did not arrive in time'))
  }

  /**
   * Reports the error and ends the connection immediately, to free its buffers. With a normal WebSocket close, the `ws`
   * library would keep them until the client replied.
   */
  #stop(error: unknown): void {
    this.#waitingBytes = 0
    this.listener.onLimitExceeded(error)
    this.request.connection.end()
  }

  onInputEnd(): void {
    if (this.#link) this.#link.push(null)
    else this.request.connection.end()
  }

  onDrain(): void {
    this.listener.onDrain()
  }

  onClose(): void {
    this.closeAccount()
    this.#link?.destroy()
    this.listener.pushConnection.close()
  }
}

/**
 * Returns how many bytes of a frame follow its length field (RFC 6455, section 5.2), or undefined if that field is
 * incomplete.
 */
const parseRemainingLength = (head: readonly number[]): number | undefined => {
  const [, secondByte] = head
  if (secondByte === undefined || head.length < findLengthEnd(secondByte)) return undefined
  return readPayloadLength(head, 0) + (secondByte & maskBit ? maskBytes : 0)
}
