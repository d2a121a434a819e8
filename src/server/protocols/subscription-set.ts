// The subscriptions that share one connection: their limits, and the check of their permissions when the connection's
// token changes. An error in one subscription ends only that subscription.

import { NodeError } from '../../shared/errors.js'
import { type Authorized, checkAccess } from '../http/base-request.js'
import type { HttpOptions } from '../http/limits.js'
import { checkChannel } from '../http/names.js'
import type { PushConnection } from '../http/push/connection.js'
import type { PushSubscription, SubscriptionTransport } from '../http/push/subscription.js'
import type { HttpRequest } from '../http/request.js'
import { refuse } from '../json/fields.js'
import { authorize, type SubscribeRequest } from './subscribing.js'

/** What a client requests for one subscription. */
export interface UnvalidatedSubscribeRequest extends SubscribeRequest {
  /**
   * The channel names that one subscription requests, not validated yet. Validation happens after parsing, so that an
   * invalid name fails only this subscription and not the whole request.
   */
  readonly channels: readonly string[]
  /**
   * The error from parsing this subscription's fields, if any. Only this subscription is then refused, not the whole
   * request.
   */
  readonly fault?: unknown
}

/**
 * The subscriptions of one push connection, by the key under which the client knows them. Each subscription is a
 * `PushSubscription`, and all of them write to the connection's socket.
 */
export class SubscriptionSet<Key> {
  readonly #all = new Map<Key, PushSubscription>()
  readonly #quota: SubscriptionQuota

  constructor(protected readonly pushConnection: PushConnection) {
    this.#quota = new SubscriptionQuota(pushConnection.request)
  }

  get(key: Key): PushSubscription | undefined {
    return this.#all.get(key)
  }

  /**
   * Replaces the subscription with this key by a new one, which the caller starts with `PushSubscription.follow`.
   * Throws NodeError if the client lacks a permission or exceeds a limit.
   */
  open(
    key: Key,
    subscribeRequest: UnvalidatedSubscribeRequest,
    transport: SubscriptionTransport,
  ): { subscription: PushSubscription; authorized: Authorized } {
    this.remove(key)
    const authorized = this.#quota.acquire(subscribeRequest)
    const subscription = this.pushConnection.addSubscription(transport)
    subscription.channels = authorized.channels
    subscription.grant = authorized.grant
    subscription.grantBytes = authorized.grant?.heapBytes ?? 0
    this.#all.set(key, subscription)
    return { subscription, authorized }
  }

  /** Closes the subscription with this key, if there is one, and frees its share of the connection's limits. */
  remove(key: Key): void {
    const subscription = this.#all.get(key)
    if (!subscription) return
    this.#all.delete(key)
    this.#quota.release(subscription.channels)
    subscription.close()
  }

  /**
   * Ends the subscriptions that the connection's new token does not permit. The check yields to other work, because
   * there may be 10,000 channels to check.
   */
  async authorize(): Promise<void> {
    const { request } = this.pushConnection
    for (const subscription of this.#all.values()) {
      await new Promise<void>((resolve) => request.context.workQueue.defer(resolve, request.principal))
      if (subscription.isClosed) continue
      try {
        checkAccess(subscription.identity, subscription, request.tenant)
      } catch (error) {
        request.reportAccess('connected', subscription.channels, error)
        subscription.end(request.toRefusal(error))
      }
    }
  }
}

export const tooMany = ({
  maxSubscriptionsPerConnection: count,
  maxChannelsPerConnection: channels,
}: HttpOptions): NodeError =>
  new NodeError(
    'bad_request',
    `a connection allows at most ${count} subscriptions with ${channels} channels in total: use a second client`,
  )

/** Enforces the limits on the number of subscriptions and channels of one connection. */
export class SubscriptionQuota {
  #subscriptions = 0
  #channels = 0

  constructor(private readonly request: HttpRequest) {}

  /**
   * Counts a subscription against the connection's limits, and returns the channels that the client may read. Throws
   * NodeError if the client lacks a permission or exceeds a limit.
   */
  acquire(subscribeRequest: UnvalidatedSubscribeRequest): Authorized {
    const { channels: names, patterns = [] } = subscribeRequest
    const { options } = this.request.context
    if (subscribeRequest.fault) throw subscribeRequest.fault
    if (names.length > options.maxChannelsPerRequest) refuse(`at most ${options.maxChannelsPerRequest} channels`)
    const isFull = this.#subscriptions >= options.maxSubscriptionsPerConnection
    const totalChannels = this.#channels + names.length + patterns.length
    if (isFull || totalChannels > options.maxChannelsPerConnection) throw tooMany(options)

    const channels = [...new Set(names.map((name) => checkChannel(name, options)))]
    const grant = subscribeRequest.grant ?? this.request.admitGrants('subscribe', subscribeRequest.tokens)
    const authorized = authorize(this.request, { ...subscribeRequest, channels, grant })
    this.#subscriptions++
    this.#channels += authorized.channels.length
    return authorized
  }

  /** Stops counting a subscription with these channels against the connection's limits. */
  release(channels: readonly string[]): void {
    this.#subscriptions--
    this.#channels -= channels.length
  }
}
