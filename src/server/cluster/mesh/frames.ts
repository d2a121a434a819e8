// The WebSocket frames of a link that need no help from the `ws` library: whole binary messages, with no mask or a mask
// of zeros. Nodes send nearly all their messages that way.
import type { Duplex } from 'node:stream'
import {
  encodeFrameHead,
  findPayloadStart,
  maskBit,
  maskBytes,
  readPayloadLength,
  wholeBinary,
} from '../../runtime/frame-head.js'
import { BufferedSocket, type Receiver } from '../../runtime/socket-internals.js'

/** Returns the size of the frame for a payload of this size. Frames from the dialling side also carry a mask. */
export const sizeOfFrame = (payloadBytes: number, isMasked: boolean): number =>
  encodeFrameHead(payloadBytes).length + (isMasked ? maskBytes : 0) + payloadBytes

/** Wraps a payload in a binary frame. The mask is zero, which leaves the payload as it is. */
export const createFrame = (payload: Uint8Array, isMasked: boolean): Buffer => {
  const head = encodeFrameHead(payload.length, true)
  const start = head.length + (isMasked ? maskBytes : 0)
  const frame = Buffer.allocUnsafe(start + payload.length)
  for (let i = 0; i < start; i++) frame[i] = i < head.length ? head.charCodeAt(i) : 0
  if (isMasked) frame[1] = head.charCodeAt(1) | maskBit
  frame.set(payload, start)
  return frame
}

export interface MessageListener {
  /** Called whenever bytes have arrived, even if they complete no frame. */
  onInput(): void
  /** Receives a message in `bytes`, from `start` to `end`. They are valid only during the call. */
  onMessage(bytes: Buffer, start: number, end: number): void
}

/**
 * Takes messages straight out of the read buffer that all sockets share. Everything else goes to the `ws` library as a
 * copy, in the same order: other kinds of frames, frames that arrive in several reads, and all frames of the handshake.
 */
export class FrameSplitter implements Receiver {
  listener: MessageListener | undefined
  /** How many bytes of the current frame `ws` has yet to get. */
  #missing = 0
  /** The start of a header that the last read has cut off. */
  #head: Buffer | undefined

  /** Must be called before the first frame arrives. `ws` keeps reading any other socket, such as one with TLS. */
  constructor(private readonly socket: Duplex) {
    if (socket instanceof BufferedSocket && socket.readableLength === 0) socket.receiver = this
  }

  onData(input: Buffer, inputSize: number): void {
    const bytes = this.#head ? Buffer.concat([this.#head, input.subarray(0, inputSize)]) : input
    const size = this.#head ? bytes.length : inputSize
    this.#head = undefined
    this.listener?.onInput()
    let at = 0
    while (at < size) at = this.#missing > 0 ? this.#passOn(bytes, at, size) : this.#readFrame(bytes, at, size)
  }

  /** Reads the frame that begins at `at`, and returns where the remaining input begins. */
  #readFrame(bytes: Buffer, at: number, size: number): number {
    const start = at + findPayloadStart(bytes[at + 1] ?? 0)
    if (start > size) {
      this.#head = Buffer.from(bytes.subarray(at, size))
      return size
    }

    const end = start + readPayloadLength(bytes, at)
    const isMasked = ((bytes[at + 1] as number) & maskBit) !== 0 && bytes.readUInt32BE(start - maskBytes) !== 0
    const isWhole = bytes[at] === wholeBinary && end <= size
    if (this.listener && isWhole && !isMasked) {
      this.listener.onMessage(bytes, start, end)
      return end
    }
    this.#missing = end - at
    return this.#passOn(bytes, at, size)
  }

  #passOn(bytes: Buffer, at: number, size: number): number {
    const part = Buffer.from(bytes.subarray(at, Math.min(size, at + this.#missing)))
    this.#missing -= part.length
    this.socket.emit('data', part)
    return at + part.length
  }
}
