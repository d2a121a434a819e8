import type { Readable } from 'node:stream'
import type { WebSocket } from 'ws'
import { type ErrorResponse, errorResponseOf } from '../../api/error-response.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'

/** Heap of one Buffer, whatever its length. */
const bufferBytes = 256
/** The limit for streams covers this many on each WebSocket. */
const freeBuffers = 4

const tooManyBytes = errorResponseOf('overloaded', 'too much is being received', { limit: 'inbound_bytes' })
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

/** Counts the memory of an incomplete message on a WebSocket: its bytes, and a Buffer for each fragment and chunk. */
export class WebSocketInput {
  #bytes = 0
  #heapBytes = 0

  constructor(
    private readonly server: ServerContext,
    private readonly connection: Connection,
    private readonly ws: WebSocket,
    private readonly refuse: (refusal: ErrorResponse) => void,
  ) {
    ws.on('message', this.#releaseBytes).on('close', this.#releaseBytes)
  }

  readonly received = (chunk: Buffer): void => {
    const { ws, connection } = this
    const { inbound, connections } = this.server
    const { requestMemory } = connections
    const receiver = (ws as { _receiver?: Receiver })._receiver
    const buffers = (receiver?._fragments?.length ?? 0) + (receiver?._buffers?.length ?? 0)
    // A fragment keeps its whole chunk alive, so control frames between fragments count, too.
    if (buffers === 0 || ws.readyState === ws.CLOSED) this.#releaseBytes()
    else if (inbound.hasRoom(chunk.length)) {
      inbound.claim(chunk.length)
      this.#bytes += chunk.length
    } else this.#stop(tooManyBytes)

    requestMemory.release(connection, this.#heapBytes)
    this.#heapBytes = Math.max(0, buffers - freeBuffers) * bufferBytes
    if (this.#heapBytes === 0) return
    requestMemory.claim(connection, this.#heapBytes)
    if (requestMemory.isFull(connection, true)) this.#stop(tooManyParts)
    if (requestMemory.isOverfull(connection, true)) ws.terminate()
  }

  /** The library would keep further input until the client answers the close frame. */
  #stop(refusal: ErrorResponse): void {
    if (this.ws.readyState === this.ws.OPEN) this.refuse(refusal)
    this.ws.pause()
  }

  readonly #releaseBytes = (): void => {
    this.server.inbound.release(this.#bytes)
    this.#bytes = 0
  }
}
