// The base class of `ChannelSubscription`, for the messages of a channel, and `RoomSubscription`, for the members of a
// presence room. Each is the transport of a `PushSubscription`, so backpressure and slow clients are handled as on the
// native transports.
import type { Delivery } from '../../../core/step.js'
import type { Authorized } from '../../http/base-request.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { PushConnection } from '../../http/push/connection.js'
import type {
  CompressibleOutput,
  Format,
  PushSubscription,
  SubscriptionTransport,
  TransportCounts,
} from '../../http/push/subscription.js'
import type { HttpRequest } from '../../http/request.js'
import type { FrameReader } from '../../http/websocket/frames.js'
import type { Output } from '../../runtime/rope.js'
import type { Params } from './codec.js'
import { toReplyError, toTokenRefusal, unsubscribeCodes } from './codes.js'
import type { Encoder } from './encoder.js'
import type { RejectedPositions } from './rejected-positions.js'

/** What a subscription needs of its connection. */
export interface SubscriptionOwner {
  readonly request: HttpRequest
  readonly reader: FrameReader
  readonly counts: TransportCounts
  readonly encoder: Encoder
  readonly pushConnection: PushConnection
  readonly rejectedPositions: RejectedPositions
  /**
   * Runs `work` when the work queue gives the client a turn, and the client has read its earlier replies. The promise
   * never settles if the socket closes first.
   */
  inTurn<Result>(work: () => Result | Promise<Result>): Promise<Result>
  /** Throws NodeError if the client's user has left too much unread, on all of its connections together. */
  checkBacklog(): void
  /** Closes the subscription to this channel, and pushes `unsubscribe` with this code. */
  pushUnsubscribe(channel: string, code: number, reason: string): void
}

/** The outcome of a subscribe command: a refusal, or the fields of the protocol's `SubscribeResult`. */
type Outcome = ErrorResponse | { readonly result: object }

export abstract class Subscription implements SubscriptionTransport, Format {
  readonly format = this
  /** Writes the reply to the subscribe command, which must precede all pushes. Undefined after that. */
  confirm: ((outcome: Outcome) => void) | undefined
  /** Delivers the messages, with this object as its transport. It is set before `start`. */
  declare pushSubscription: PushSubscription

  constructor(
    protected readonly owner: SubscriptionOwner,
    readonly channel: string,
  ) {}

  get counts(): TransportCounts {
    return this.owner.counts
  }

  /** Starts the deliveries. Rejects with a NodeError. */
  abstract start(authorized: Authorized, params: Params): Promise<void>
  abstract encodeDelivery(delivery: Delivery): Output | CompressibleOutput
  abstract onStarted(cursor: string): void
  abstract onCaughtUp(): void

  /** The protocol has no heartbeat for a subscription. */
  encodeHeartbeat(): Output {
    return ''
  }

  /**
   * Ends the subscription because of an error. If the subscribe command has no reply yet, the error is its reply.
   * Otherwise a temporary error makes the client reconnect, and any other is an `unsubscribe` push.
   */
  end(cause: ErrorResponse): void {
    const refusal = this.pushSubscription.grant ? toTokenRefusal(cause) : cause
    // Close the whole connection if the node is stopping or not ready, so that the client can reach another node. If
    // only the subscription ended, an SDK would subscribe again on the same connection.
    if (refusal.code === 'draining' || refusal.code === 'not_ready') this.owner.pushConnection.end(refusal)
    else if (this.confirm) this.reply(refusal)
    else if (toReplyError(refusal).temporary) this.owner.pushConnection.end(refusal)
    else {
      // If the subscription's token has ended, the code `insufficient` makes the SDK subscribe again. That command is
      // refused, and the SDK then fetches another token.
      const code = refusal.code === 'unauthorized' ? unsubscribeCodes.insufficient : unsubscribeCodes.server
      this.owner.pushUnsubscribe(this.channel, code, toReplyError(refusal).message)
    }
  }

  /** Replies to the subscribe command, unless that has been done already. */
  protected reply(outcome: Outcome): void {
    const { confirm } = this
    this.confirm = undefined
    confirm?.(outcome)
  }
}
