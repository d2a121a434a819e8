// Buffers request bodies that arrive in several parts, within a limit that all clients share.

import { createSizeError, displaced, NodeError, shareHint } from '../../../shared/errors.js'
import { Quota } from '../../../shared/quota.js'
import type { Identity } from '../access/authenticator.js'
import type { HttpOptions } from '../limits.js'

interface Sender {
  readonly tenant: string
  readonly identity: Identity
  readonly principal: string
}

/**
 * Counts the bytes of all request bodies and WebSocket messages that are still arriving, so that many incomplete ones
 * cannot fill the memory.
 */
export class InboundQuota {
  readonly #quota: Quota<(error: NodeError) => void>

  constructor(private readonly options: HttpOptions) {
    this.#quota = new Quota(options.maxInboundBytes, options)
  }

  get bytes(): number {
    return this.#quota.used
  }

  /**
   * Opens a memory account for one sender's incomplete request bodies. Returns a function with which the caller reports
   * how many bytes it currently buffers. That function throws NodeError if the bytes exceed the quota.
   *
   * `stop` is called if the sender is evicted to free memory for another client. It must release the buffered bytes.
   */
  openAccount({ tenant, identity, principal }: Sender, stop: (error: NodeError) => void): (bytes: number) => void {
    // Quotas are per tenant. A client without a user id could name any tenant, so its quota is per IP address. The
    // leading NUL character keeps an address from colliding with a tenant's name.
    const group = identity.user === undefined ? `\0${principal}` : tenant
    const quota = this.#quota
    let chargedBytes = 0
    return (bytes) => {
      if (bytes > chargedBytes && !this.#admits(group, bytes - chargedBytes, principal))
        throw new NodeError('overloaded', `too many request bodies are being received; ${shareHint}`, {
          limit: 'inbound_bytes',
        })

      quota.add(group, bytes - chargedBytes, principal)
      chargedBytes = bytes
      if (bytes > 0) quota.usageByPrincipal.track(principal, stop)
      else quota.usageByPrincipal.untrack(principal, stop)

      for (const stopOther of quota.reclaim()) stopOther(new NodeError(displaced.code, displaced.reason, displaced))
    }
  }

  /** True if a sender may buffer `bytes` more bytes. `group` is the tenant or address whose quota applies. */
  #admits(group: string, bytes: number, principal: string): boolean {
    const quota = this.#quota
    const { maxBatchBytes, maxHeaderBytes } = this.options
    // Always let a sender buffer one request of the largest allowed size, even if that exceeds its fair share of the
    // memory.
    const isWithinTotal = quota.used + bytes <= quota.max
    const isWithinOneRequest = quota.usedBy(group) + bytes <= maxBatchBytes + maxHeaderBytes
    if (isWithinTotal && isWithinOneRequest) return true
    return quota.admits(group, bytes, principal)
  }
}

const nothing = Buffer.alloc(0)

/**
 * A request body that is still arriving. It is kept in one growing buffer, because each entry in a list of chunks costs
 * a hundred bytes, and a client could send one byte at a time.
 */
export class RequestBody {
  #bytes = nothing
  #size = 0

  /**
   * `charge` is called with the buffer's size, and charges it to the sender's memory quota. `InboundQuota.openAccount`
   * creates that function. Without it, the body is not charged.
   */
  constructor(
    private readonly maxBytes: number,
    private readonly charge?: (bytes: number) => void,
  ) {}

  get bytes(): Buffer {
    return this.#bytes.subarray(0, this.#size)
  }

  /**
   * Appends a copy of the chunk. Throws NodeError if the body becomes too large, or the sender's share of memory is
   * used up.
   */
  add(chunk: Buffer): void {
    const size = this.#size + chunk.length
    if (size > this.maxBytes) throw createSizeError(`the body is larger than ${this.maxBytes} bytes`, this.maxBytes)
    if (size > this.#bytes.length) {
      const capacity = Math.min(this.maxBytes, 2 * size)
      this.charge?.(capacity)
      const bytes = Buffer.allocUnsafe(capacity)
      bytes.set(this.bytes)
      this.#bytes = bytes
    }
    this.#bytes.set(chunk, this.#size)
    this.#size = size
  }

  release(): void {
    this.charge?.(0)
  }
}
