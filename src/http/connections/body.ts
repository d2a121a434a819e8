import { Quota } from '../../core/channels/usage.js'
import { BusError, shareHint } from '../../core/errors.js'
import type { Identity } from '../access/authenticator.js'
import { customerOf } from '../access/client-address.js'
import type { HttpOptions } from '../limits.js'

interface Sender {
  readonly database: string
  readonly identity: Identity
  readonly clientAddress: string
}

/** Counts the bytes of all bodies and WebSocket messages in transfer, so that many small ones cannot fill the memory. */
export class Inbound {
  readonly #quota: Quota

  constructor(private readonly options: HttpOptions) {
    this.#quota = new Quota(options.inboundBytes, options)
  }

  /**
   * Returns a function that sets how many bytes this sender holds. That function throws BusError if they do not fit.
   * A client without a subject counts by its address, because it could name any database.
   */
  accountOf({ database, identity: { subject }, clientAddress }: Sender): (bytes: number) => void {
    const tenant = subject === undefined ? `\0${customerOf(clientAddress)}` : database
    let held = 0
    return (bytes) => {
      if (bytes > held && !this.#hasRoom(tenant, subject, bytes - held))
        throw new BusError('overloaded', `too many bodies are being received; ${shareHint}`, { limit: 'inbound_bytes' })
      this.#quota.add(tenant, subject, bytes - held)
      held = bytes
    }
  }

  #hasRoom(tenant: string, subject: string | undefined, bytes: number): boolean {
    if (bytes <= this.#quota.roomFor(tenant, subject)) return true
    // The largest request must fit, even if it is larger than a share.
    const { byDatabase } = this.#quota
    const { batchBytes, headerBytes } = this.options
    return byDatabase.used + bytes <= byDatabase.max && byDatabase.usedBy(tenant) + bytes <= batchBytes + headerBytes
  }
}

const nothing = Buffer.alloc(0)

/**
 * A request body that is being received. It is one buffer, not a list of chunks: each chunk costs a hundred bytes, and
 * a client could send one byte in each.
 */
export class RequestBody {
  #bytes = nothing
  #size = 0

  /** `hold` comes from `Inbound.accountOf`. */
  constructor(
    private readonly maxBytes: number,
    private readonly hold: (bytes: number) => void,
  ) {}

  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#size)
  }

  /** Copies the chunk. Throws BusError if a limit is reached. */
  add(chunk: Buffer): void {
    const size = this.#size + chunk.length
    if (size > this.maxBytes) throw new BusError('too_large', `the body is larger than ${this.maxBytes} bytes`)
    if (size > this.#bytes.length) {
      const capacity = Math.min(this.maxBytes, 2 * size)
      this.hold(capacity)
      const bytes = Buffer.allocUnsafe(capacity)
      bytes.set(this.bytes)
      this.#bytes = bytes
    }
    this.#bytes.set(chunk, this.#size)
    this.#size = size
  }

  release(): void {
    this.hold(0)
  }
}
