// What the two kinds of subscription share: one to the messages of a channel, and one to the members of a presence
// room. Each is the transport of a `PushSubscription`, so backpressure and slow clients are handled as on the native
// transports.
import type { Delivery } from '../../core/step.js'
import type { Authorized } from '../../http/base-request.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { PushConnection } from '../../http/push/connection.js'
import type { PushRegistry } from '../../http/push/registry.js'
import type { Format, PushSubscription, SubscriptionTransport, TransportCounts } from '../../http/push/subscription.js'
import type { HttpRequest } from '../../http/request.js'
import type { FrameReader } from '../../http/websocket/frames.js'
import type { Output } from '../../runtime/rope.js'
import type { Params } from './codec.js'
import { toReplyError, unsubscribeCodes } from './codes.js'
import type { Encoder } from './encoder.js'

/** What a subscription needs of its connection. */
export interface SubscriptionOwner {
  readonly request: HttpRequest
  readonly reader: FrameReader
  readonly pushRegistry: PushRegistry
  readonly counts: TransportCounts
  readonly encoder: Encoder
  readonly pushConnection: PushConnection
  /** Runs `work` when it is the client's turn and it has read its replies. Never settles if the socket closes first. */
  inTurn<Result>(work: () => Result | Promise<Result>): Promise<Result>
  /** Throws NodeError if the client's user has left too much unread, on all of its connections together. */
  checkBacklog(): void
  /** Pushes `unsubscribe` with this code. The subscription must send nothing more. */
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

  /** Starts the deliveries. `earlier` is the subscription that this one replaces, if any. Rejects with a NodeError. */
  abstract start(authorized: Authorized, params: Params, earlier: unknown): Promise<void>
  abstract answer(delivery: Delivery): Output
  abstract heartbeat(cursor: string): Output
  abstract started(cursor: string): void
  abstract caughtUp(): void

  end(refusal: ErrorResponse): void {
    // An SDK would subscribe again on the same connection, where a node that is stopping or not ready cannot serve it.
    if (refusal.code === 'draining' || refusal.code === 'not_ready') this.owner.pushConnection.end(refusal)
    else if (this.confirm) this.reply(refusal)
    else {
      // After `insufficient`, the SDK subscribes again. An expired token is refused then, so it fetches another.
      const { temporary, message } = toReplyError(refusal)
      const mayReturn = temporary || refusal.code === 'unauthorized'
      this.pushSubscription.close()
      this.owner.pushUnsubscribe(this.channel, unsubscribeCodes[mayReturn ? 'insufficient' : 'server'], message)
    }
  }

  protected reply(outcome: Outcome): void {
    const { confirm } = this
    this.confirm = undefined
    confirm?.(outcome)
  }
}
