import { LRUCache } from 'lru-cache'
import { BusError } from '../../core/errors.js'
import type { ErrorResponse } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import type { Identity } from './authenticator.js'
import type { TrustedProxies } from './client-address.js'

/** The number of messages that a client may publish at once, and the time for which it holds. */
interface Bucket {
  available: number
  atMs: number
}

type RateOptions = Pick<HttpOptions, 'publishRate' | 'publishBurst' | 'publishClients' | 'publishPauseMs'>

/** Tolerance for rounding errors. */
const tolerance = 1e-6

/**
 * Limits the rate of each client with a token bucket. A batch larger than the burst needs a full bucket, and the
 * client then waits for the rest.
 */
export class PublishRate {
  readonly #buckets: LRUCache<string, Bucket>

  constructor(
    private readonly options: RateOptions,
    private readonly proxies: TrustedProxies,
    private readonly now: () => number = () => performance.now(),
  ) {
    // Unlike `max`, this allocates nothing in advance.
    this.#buckets = new LRUCache({ maxSize: options.publishClients, sizeCalculation: () => 1 })
  }

  /** Number of clients with a bucket. */
  get clients(): number {
    return this.#buckets.size
  }

  /** Throws BusError `too_many_requests` if the client has to wait. The bucket then stays as it is. */
  charge(messages: number, { identity, client }: { readonly identity: Identity; readonly client: string }): void {
    if (identity.isServer) return
    const bucket = this.#bucketOf(client)
    const missing = Math.min(messages, this.options.publishBurst) - bucket.available
    if (missing > tolerance) throw this.#rateError(missing)
    bucket.available -= messages
  }

  /**
   * Returns how long a refusal holds up a connection from this address. Returns 0 for proxies, whose connections are
   * shared by many clients.
   */
  pauseMs({ limit }: Pick<ErrorResponse, 'limit'>, address: string): number {
    return limit === 'publish_rate' && !this.proxies.has(address) ? this.options.publishPauseMs : 0
  }

  /** Drops full buckets. */
  expire(): void {
    const nowMs = this.now()
    for (const [name, bucket] of [...this.#buckets]) {
      if (this.#available(bucket, nowMs) >= this.options.publishBurst) this.#buckets.delete(name)
    }
  }

  #available({ available, atMs }: Bucket, nowMs: number): number {
    const { publishRate, publishBurst } = this.options
    return Math.min(publishBurst, available + ((nowMs - atMs) / 1000) * publishRate)
  }

  #bucketOf(name: string): Bucket {
    const nowMs = this.now()
    const known = this.#buckets.get(name)
    if (known) {
      known.available = this.#available(known, nowMs)
      known.atMs = nowMs
      return known
    }
    const bucket = { available: this.options.publishBurst, atMs: nowMs }
    this.#buckets.set(name, bucket)
    return bucket
  }

  #rateError(missing: number): BusError {
    const { publishRate } = this.options
    const retryAfterSeconds = Math.max(1, Math.ceil(missing / publishRate - tolerance))
    const words = `at most ${publishRate} messages and joins a second are taken from one client`
    return new BusError('too_many_requests', words, { limit: 'publish_rate', retryAfterSeconds })
  }
}
