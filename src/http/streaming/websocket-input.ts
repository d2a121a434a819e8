import type { Readable } from 'node:stream'
import type { WebSocket } from 'ws'
import { mustWait } from '../body.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'
import { type ErrorResponse, errorResponseOf } from '../errors.js'
import { type Client, inboundFull, senderOf } from '../inbound.js'

/** Heap of one Buffer, whatever its length. */
const bufferBytes = 256
/** The limit for streams covers this many on each WebSocket. */
const freeBuffers = 4

const tooSlow = errorResponseOf('timeout', 'a message did not arrive in time')
const tooManyBytes = errorResponseOf('overloaded', inboundFull, { limit: 'inbound_bytes' })
const tooManyParts = errorResponseOf('overloaded', 'too many parts of messages are being received', {
  limit: 'request_memory',
})

/** Private fields of `ws`, which has no public way to count them. `package.json` therefore names an exact version. */
interface Receiver {
  readonly _fragments?: readonly Buffer[]
  readonly _buffers?: readonly Buffer[]
}

/** Listens to `close`. The library would parse all unread input at once, and its messages would be ignored. */
export function discardInput(this: Readable): void {
  this.removeAllListeners('data').read(this.readableLength)
}

/** The session to which the input belongs. */
interface Owner extends Client {
  readonly server: ServerContext
  readonly connection: Connection
  readonly isOpen: boolean
  received(data: Buffer, isBinary: boolean): void
  /** Reads on, unless the session has a reason of its own to pause. */
  resumeReading(): void
  end(refusal: ErrorResponse): void
}

/**
 * Passes the messages of a WebSocket on, large ones in turns. It counts the memory of incomplete and waiting messages:
 * their bytes, and a Buffer for each fragment and chunk.
 */
export class WebSocketInput {
  /** Bytes of the incomplete message, and the end of its time. */
  #bytes = 0
  #timer: NodeJS.Timeout | undefined
  #heapBytes = 0
  /** Complete messages that wait for their turn. */
  #waiting = 0

  constructor(
    private readonly owner: Owner,
    private readonly ws: WebSocket,
  ) {
    ws.on('message', (data, isBinary) => this.#pass(data as Buffer, isBinary)).on('close', () => this.#release())
  }

  #pass(data: Buffer, isBinary: boolean): void {
    const { owner } = this
    const { inbound, workQueue } = owner.server
    this.#release()
    if (!owner.isOpen) return
    if (this.#waiting === 0 && !mustWait(data.length, workQueue)) {
      owner.received(data, isBinary)
      return
    }
    if (!this.#claim(data.length)) return
    this.#waiting++
    this.ws.pause()
    workQueue.later(() => {
      inbound.add(senderOf(this.owner), -data.length)
      this.#waiting--
      this.#countBuffers()
      owner.received(data, isBinary)
      if (this.#waiting === 0) owner.resumeReading()
    })
  }

  readonly received = (chunk: Buffer): void => {
    const { ws } = this
    // A fragment keeps its whole chunk alive, so control frames between fragments count, too.
    if (this.#incompleteBuffers === 0 || ws.readyState === ws.CLOSED) this.#release()
    else if (this.#claim(chunk.length)) {
      this.#bytes += chunk.length
      this.#timer ??= setTimeout(() => this.#stop(tooSlow), this.owner.server.options.bodyTimeoutMs).unref()
    }
    this.#countBuffers()
  }

  get #incompleteBuffers(): number {
    const receiver = (this.ws as { _receiver?: Receiver })._receiver
    return (receiver?._fragments?.length ?? 0) + (receiver?._buffers?.length ?? 0)
  }

  /** Returns false and ends the session if there is no room. */
  #claim(bytes: number): boolean {
    const { inbound } = this.owner.server
    const sender = senderOf(this.owner)
    const hasRoom = inbound.hasRoom(sender, bytes)
    if (hasRoom) inbound.add(sender, bytes)
    else this.#stop(tooManyBytes)
    return hasRoom
  }

  /** Stops counting the incomplete message. */
  #release(): void {
    if (this.#bytes === 0) return
    this.owner.server.inbound.add(senderOf(this.owner), -this.#bytes)
    this.#bytes = 0
    clearTimeout(this.#timer)
    this.#timer = undefined
  }

  #countBuffers(): void {
    const { connection, server } = this.owner
    const { requestMemory } = server.connections
    requestMemory.release(connection, this.#heapBytes)
    this.#heapBytes = Math.max(0, this.#incompleteBuffers + this.#waiting - freeBuffers) * bufferBytes
    if (this.#heapBytes === 0) return
    requestMemory.claim(connection, this.#heapBytes)
    if (requestMemory.isFull(connection, true)) this.#stop(tooManyParts)
    if (requestMemory.isOverfull(connection, true)) this.ws.terminate()
  }

  /** The library would keep further input until the client answers the close frame. */
  #stop(refusal: ErrorResponse): void {
    if (this.owner.isOpen) this.owner.end(refusal)
    this.ws.pause()
  }
}
