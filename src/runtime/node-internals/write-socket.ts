import { Socket } from 'node:net'
import { getSystemErrorName } from 'node:util'
import { type Body, detachScratch, plain, Rope, stringMax } from '../rope.js'

/** The undocumented object of node that stands for an unfinished write. */
interface WriteRequest {
  oncomplete?: (status: number) => void
  /** Keeps the buffer alive until it is written. */
  bytes?: Buffer
}

interface Handle {
  writeLatin1String(request: WriteRequest, text: string): number
  writeBuffer(request: WriteRequest, bytes: Buffer): number
  readonly writeQueueSize: number
}

interface StreamWrap {
  readonly WriteWrap: new () => WriteRequest
  readonly streamBaseState: { readonly [index: number]: number }
  readonly kLastWriteWasAsync: number
}

/**
 * Returns the undocumented functions that net.Socket writes with.
 * Undefined if they are missing or forbidden (`--permission`). Everything is then written through the stream.
 */
const streamWrap = (): StreamWrap | undefined => {
  try {
    const { binding } = process as unknown as { binding(name: string): Partial<StreamWrap> }
    const { WriteWrap, streamBaseState, kLastWriteWasAsync } = binding.call(process, 'stream_wrap')
    if (!WriteWrap || !streamBaseState || kLastWriteWasAsync === undefined) return undefined
    return { WriteWrap, streamBaseState, kLastWriteWasAsync }
  } catch {
    return undefined
  }
}

/** Writes to handles. Reuses one request object until a write does not finish at once. */
class HandleWriter {
  readonly #wrap: StreamWrap
  #request: WriteRequest

  constructor(wrap: StreamWrap) {
    this.#wrap = wrap
    this.#request = new wrap.WriteWrap()
  }

  /** Returns true if all is written, false if the write failed, and the request if the write continues. */
  write(handle: Handle, body: string | Buffer): WriteRequest | boolean {
    const request = this.#request
    const { streamBaseState, kLastWriteWasAsync, WriteWrap } = this.#wrap
    const isText = typeof body === 'string'
    const error = isText ? handle.writeLatin1String(request, body) : handle.writeBuffer(request, body)
    if (error !== 0) return false
    if (streamBaseState[kLastWriteWasAsync] === 0) return true
    this.#request = new WriteWrap()
    return request
  }
}

const wrap = streamWrap()
const handleWriter = wrap && new HandleWriter(wrap)

const failed = (status: number): Error | null =>
  status < 0
    ? Object.assign(new Error(`write ${getSystemErrorName(status)}`), { errno: status, syscall: 'write' })
    : null

/**
 * A socket that writes directly to its handle. A stream creates several objects for each write, to report its end.
 * 1. Writes bypass the stream only while it is empty, so the order is kept.
 * 2. Bytes that the system does not take at once go to the stream as an unfinished write. Backpressure therefore
 * works as usual.
 */
export class DirectSocket extends Socket {
  /** See `isClear`. */
  #isClear = false
  /** An unfinished write that the stream takes over in the next `_write`. */
  #unfinished: WriteRequest | undefined
  /** True while the stream waits for this write. */
  #isFinishing = false

  /**
   * True if the stream was open, empty and not full at the last check, and is unused since.
   * Reading the state of the stream itself is slow when thousands of sockets get the same message.
   */
  get isClear(): boolean {
    return this.#isClear
  }

  /** Writes latin1 text or a rope. Returns false if the socket is full, like `write`. */
  put(body: Body): boolean {
    const handle = this.#isClear ? this.#handle() : this.#checkHandle()
    if (!handleWriter || !handle || (typeof body === 'string' && body.length > stringMax))
      return this.write(plain(body), 'latin1')
    const bytes = body instanceof Rope ? body.borrow() : body
    const outcome = handleWriter.write(handle, bytes)
    // The stream repeats the failed write and reports its error.
    if (outcome === false) return this.write(plain(body), 'latin1')
    return outcome === true || this.#handOver(outcome, bytes, handle.writeQueueSize)
  }

  #handle(): Handle | undefined {
    return (this as unknown as { readonly _handle?: Handle | null })._handle ?? undefined
  }

  /** Returns the handle if writes may bypass the stream. */
  #checkHandle(): Handle | undefined {
    if (this.writableLength > 0 || this.#isFinishing || this.writableEnded || this.writableCorked > 0) return undefined
    this.#isClear = this.writable && !this.writableNeedDrain
    return this.#handle()
  }

  /** Passes the last `left` bytes of the body, which are not sent yet, to the stream. */
  #handOver(request: WriteRequest, body: string | Buffer, left: number): boolean {
    this.#unfinished = request
    if (typeof body !== 'string') {
      request.bytes = body
      detachScratch(body)
    }
    const rest = body.length - left
    return this.write(typeof body === 'string' ? body.slice(rest) : body.subarray(rest), 'latin1')
  }

  // Every use of the stream calls one of these methods first, unless an earlier write is unfinished.

  override cork(): void {
    this.#isClear = false
    super.cork()
  }

  override _final(done: (error?: Error | null) => void): void {
    this.#isClear = false
    super._final(done)
  }

  override _destroy(error: Error | null, done: (error?: Error | null) => void): void {
    this.#isClear = false
    super._destroy(error, done)
  }

  override _write(chunk: unknown, encoding: BufferEncoding, done: (error?: Error | null) => void): void {
    this.#isClear = false
    const request = this.#unfinished
    if (!request) {
      super._write(chunk, encoding, done)
      return
    }
    this.#unfinished = undefined
    this.#isFinishing = true
    request.oncomplete = (status) => {
      this.#isFinishing = false
      done(this.destroyed ? null : failed(status))
    }
  }
}

/** Writes latin1 text; false if the socket is full. */
export const put = (socket: Socket, body: Body): boolean =>
  socket instanceof DirectSocket ? socket.put(body) : socket.write(plain(body), 'latin1')

/** True if the socket is known to be open and not full, without checking its stream. */
export const isClear = (socket: Socket): boolean => socket instanceof DirectSocket && socket.isClear

/** True if the socket accepts no more bytes for now. */
export const isFull = (socket: Socket): boolean => !isClear(socket) && socket.writableNeedDrain

/** True if the system has taken all written bytes. */
export const isEmpty = (socket: Socket): boolean => isClear(socket) || socket.writableLength === 0
