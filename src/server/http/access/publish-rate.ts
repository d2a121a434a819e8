// Enforces `--publish-rate` for each user or address.
import { LRUCache } from 'lru-cache'
import { NodeError } from '../../../shared/errors.js'
import type { ErrorResponse } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import type { Identity } from './authenticator.js'
import type { TrustedProxies } from './client-address.js'

/**
 * The token bucket that limits one client's publish rate. It holds the number of messages that the client was still
 * allowed to publish at the time `atMs`.
 */
interface TokenBucket {
  available: number
  atMs: number
}

type RateOptions = Pick<HttpOptions, (keyof HttpOptions & `publish${string}`) | 'maxPublishClients'>

/** A shortfall below this many messages is ignored, because it is only a rounding error. */
const tolerance = 1e-6

/**
 * Limits the publish rate of each client with a token bucket. A batch that is larger than the bucket is accepted if the
 * bucket is full. The balance then goes negative, and the client must wait until it has recovered.
 */
export class PublishRate {
  readonly #buckets: LRUCache<string, TokenBucket>

  constructor(
    private readonly options: RateOptions,
    private readonly proxies: TrustedProxies,
    private readonly now: () => number = () => performance.now(),
  ) {
    // Use `maxSize` instead of `max`, because with `max` the cache would allocate all of its entries in advance.
    this.#buckets = new LRUCache({ maxSize: options.maxPublishClients, sizeCalculation: () => 1 })
  }

  /** The number of clients whose rate is currently tracked. */
  get clients(): number {
    return this.#buckets.size
  }

  /**
   * Charges a publish to the client's token bucket. The cost is `count` (the number of messages), or `bytes` divided by
   * `publishUnitBytes` if that is more. If the client must wait, this throws NodeError `too_many_requests` and charges
   * nothing. Ephemeral messages leave half of the bucket to ordinary ones.
   */
  charge(
    count: number,
    { identity, principal }: { identity: Identity; principal: string },
    bytes = 0,
    isEphemeral = false,
  ): void {
    if (identity.isServer) return
    const messages = Math.max(count, bytes / this.options.publishUnitBytes)
    const bucket = this.#openBucket(principal)
    const reserve = this.#computeReserve(isEphemeral)
    if (isEphemeral && messages > Math.max(1, reserve)) throw this.#ephemeralSizeError()
    const missing = Math.min(messages + reserve, this.options.publishBurst) - bucket.available
    if (missing > tolerance) throw this.#rateError(missing)
    bucket.available -= messages
  }

  /**
   * Charges an invalid request to the client's token bucket. This never throws, because the client must receive the
   * original error. A client whose balance is already negative is not charged, or a retry loop could lock it out for
   * hours.
   */
  chargeRefused({ principal }: { principal: string }, bytes: number, isEphemeral = false): void {
    if (this.options.publishRate === 0) return
    const bucket = this.#openBucket(principal)
    const spare = bucket.available - this.#computeReserve(isEphemeral)
    const messages = Math.max(1, bytes / this.options.publishUnitBytes)
    if (spare > 0) bucket.available -= isEphemeral ? Math.min(messages, spare) : messages
  }

  /** Returns the part of a bucket that a request must leave to ordinary messages. */
  #computeReserve(isEphemeral: boolean): number {
    return isEphemeral ? this.options.publishBurst / 2 : 0
  }

  /**
   * Returns how long to pause a connection from this address after its publish was refused for exceeding the rate
   * limit. A proxy's connections are never paused, because many clients share them.
   */
  pauseMs({ limit }: Pick<ErrorResponse, 'limit'>, address: string): number {
    return limit === 'publish_rate' && !this.proxies.has(address) ? this.options.publishPauseMs : 0
  }

  /** Forgets the clients whose buckets are full again, since a new bucket would be the same. */
  expire(): void {
    const nowMs = this.now()
    for (const [name, bucket] of [...this.#buckets]) {
      if (this.#available(bucket, nowMs) >= this.options.publishBurst) this.#buckets.delete(name)
    }
  }

  /** Returns how many messages a bucket allows at `nowMs`, including the refill since its last update. */
  #available({ available, atMs }: TokenBucket, nowMs: number): number {
    const { publishRate, publishBurst } = this.options
    return Math.min(publishBurst, available + ((nowMs - atMs) / 1000) * publishRate)
  }

  /** Returns a client's bucket, refilled up to the present. A new client gets a full bucket. */
  #openBucket(name: string): TokenBucket {
    const nowMs = this.now()
    const existing = this.#buckets.get(name)
    if (existing) {
      existing.available = this.#available(existing, nowMs)
      existing.atMs = nowMs
      return existing
    }
    const bucket = { available: this.options.publishBurst, atMs: nowMs }
    this.#buckets.set(name, bucket)
    return bucket
  }

  /** Creates the error for an ephemeral publish that would use the reserve even if the bucket were full. */
  #ephemeralSizeError(): NodeError {
    const advice = 'send fewer or smaller messages at a time, or raise --publish-burst'
    return new NodeError('too_large', `an ephemeral publish may use only half of the publish burst: ${advice}`)
  }

  /** Creates the error for a client whose bucket lacks `missing` messages. It says when the bucket will have them. */
  #rateError(missing: number): NodeError {
    const { publishRate, publishUnitBytes } = this.options
    const retryAfterSeconds = Math.max(1, Math.ceil(missing / publishRate - tolerance))
    const message = `at most ${publishRate} messages and joins a second are accepted from one client, and every ${publishUnitBytes} bytes count as a message`
    return new NodeError('too_many_requests', message, { limit: 'publish_rate', retryAfterSeconds })
  }
}
