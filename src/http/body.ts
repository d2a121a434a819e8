import type { Identity } from '../api/authenticator.js'
import type { HttpOptions } from '../api/limits.js'
import { Quota } from '../core/channels/usage.js'
import { EngineError, shareHint } from '../core/errors.js'
import type { WorkQueue } from '../runtime/work-queue.js'
import { customerOf } from './client-id.js'

/** Reading this much JSON may take a millisecond. */
const costlyBytes = 32 * 1024

/** True if a body of this size must wait for its turn. Hundreds of large bodies may be complete in the same moment. */
export const mustWait = (bytes: number, workQueue: WorkQueue): boolean =>
  bytes >= costlyBytes && workQueue.isOver(workQueue.untilMs())

/** The owner of a quota: a database and a subject in it, or an address. */
export interface Sender {
  readonly tenant: string
  readonly subject: string | undefined
}

export interface Client {
  readonly database: string
  readonly identity: Identity
  readonly clientAddress: string
}

/** A client without a subject counts by its address, because it could name any database. */
export const senderOf = (client: Client): Sender => {
  const { subject } = client.identity
  return { tenant: subject === undefined ? `\0${customerOf(client.clientAddress)}` : client.database, subject }
}

/** All bodies that the fast path receives before it authenticates. Without room, node:http authenticates first. */
export const unknownSender: Sender = { tenant: '\0', subject: undefined }

export const inboundFull = `too many bodies are being received; ${shareHint}`

/** Counts the bytes of all request bodies that are being received, so that many small ones cannot fill the memory. */
export class Inbound {
  readonly #quota: Quota

  constructor(private readonly options: HttpOptions) {
    this.#quota = new Quota(options.inboundBytes, options)
  }

  hasRoom({ tenant, subject }: Sender, bytes: number): boolean {
    if (bytes <= this.#quota.roomFor(tenant, subject)) return true
    // The largest request must fit, even if it is larger than a share.
    const { byDatabase } = this.#quota
    const { batchBytes, headerBytes } = this.options
    return byDatabase.used + bytes <= byDatabase.max && byDatabase.usedBy(tenant) + bytes <= batchBytes + headerBytes
  }

  /** `bytes` is negative for what is released. */
  add({ tenant, subject }: Sender, bytes: number): void {
    this.#quota.add(tenant, subject, bytes)
  }
}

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
    if (size > this.max) throw new EngineError('too_large', `the body is larger than ${this.max} bytes`)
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
      if (error instanceof EngineError) return false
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
    if (!inbound.hasRoom(sender, more)) throw new EngineError('overloaded', inboundFull, { limit: 'inbound_bytes' })
    inbound.add(sender, more)
    this.#claimed = bytes
  }
}
