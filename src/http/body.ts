import { BusError } from '../core/errors.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import { type Inbound, inboundFull, type Sender } from './inbound.js'

/** Reading this much JSON may take a millisecond. */
const costlyBytes = 32 * 1024

/** True if a body of this size must wait for its turn. Hundreds of large bodies may be complete in the same moment. */
export const mustWait = (bytes: number, workQueue: WorkQueue): boolean =>
  bytes >= costlyBytes && workQueue.isOver(workQueue.untilMs())

/**
 * A request body that is being received. It is one buffer, not a list of chunks: each chunk costs a hundred bytes, and
 * a client could send one byte in each.
 */
export class Body {
  #bytes: Buffer = Buffer.alloc(0)
  #size = 0
  #claimed = 0

  constructor(
    private readonly max: number,
    private readonly inbound: Inbound,
    private readonly sender: Sender,
  ) {}

  add(chunk: Buffer): void {
    const size = this.#size + chunk.length
    if (size > this.max) throw new BusError('too_large', `the body is larger than ${this.max} bytes`)
    // Most bodies arrive in one chunk, which is kept without copying.
    if (this.#size === 0) this.#keep(chunk)
    else {
      if (size > this.#bytes.length) this.#grow(Math.min(this.max, 2 * size))
      this.#bytes.set(chunk, this.#size)
    }
    this.#size = size
  }

  /** Returns false and adds nothing if a limit is reached. */
  tryAdd(chunk: Buffer): boolean {
    try {
      this.add(chunk)
      return true
    } catch (error) {
      if (error instanceof BusError) return false
      throw error
    }
  }

  get size(): number {
    return this.#size
  }

  take(): Buffer {
    return this.#bytes.subarray(0, this.#size)
  }

  /** Frees the body, or leaves it to its new owner. */
  release(): void {
    this.inbound.add(this.sender, -this.#claimed)
    this.#claimed = 0
    this.#bytes = Buffer.alloc(0)
    this.#size = 0
  }

  #keep(chunk: Buffer): void {
    this.#claim(chunk.length)
    this.#bytes = chunk
  }

  #grow(capacity: number): void {
    this.#claim(capacity)
    const bytes = Buffer.allocUnsafe(capacity)
    bytes.set(this.take())
    this.#bytes = bytes
  }

  #claim(bytes: number): void {
    const { inbound, sender } = this
    const more = bytes - this.#claimed
    if (!inbound.hasRoom(sender, more)) throw new BusError('overloaded', inboundFull, { limit: 'inbound_bytes' })
    inbound.add(sender, more)
    this.#claimed = bytes
  }
}
