// A subscription to the messages of one channel. It recovers what the client has missed, and then pushes new messages.
import { type Retention, retainsOnlyNewest } from '../../../core/channels/retention-rules.js'
import type { Delivery } from '../../../core/step.js'
import { NodeError } from '../../../shared/errors.js'
import type { Authorized } from '../../http/base-request.js'
import type { CompressibleOutput } from '../../http/push/subscription.js'
import type { Output } from '../../runtime/rope.js'
import type { Params } from './codec.js'
import { unsubscribeCodes } from './codes.js'
import { runReads } from './reads.js'
import { readBacklog, recover } from './recovery.js'
import { Subscription, type SubscriptionOwner } from './subscription.js'

/** The bit of a subscribe command's `flag` that asks for an error instead of `recovered: false`. */
const rejectUnrecovered = 2

export class ChannelSubscription extends Subscription {
  /** The fields of the subscribe reply that concern recovery, until that reply is written. */
  #recovery: object | undefined

  constructor(
    owner: SubscriptionOwner,
    channel: string,
    private readonly retention: Retention,
  ) {
    super(owner, channel)
  }

  /**
   * Starts the subscription. If the client asks for recovery, first reads the messages that it has missed, for the
   * subscribe reply.
   */
  async start(authorized: Authorized, params: Params): Promise<void> {
    const { pushSubscription } = this
    if (!params.recover) return pushSubscription.follow(authorized, 'now')

    const { context, logContext } = this.owner.request
    const { epoch = '', offset = 0, flag = 0 } = params
    const missed = await runReads(this.owner, this.channel, recover({ epoch, offset }, context.options))
    // The subscription's token may have expired or been revoked during the reads.
    if (pushSubscription.isClosed) return

    let backlog = missed
    if (!missed) {
      context.counters.events.add('gap', `not recovered: ${this.channel}`, logContext)
      const wantsError = (flag & rejectUnrecovered) !== 0
      if (wantsError && this.owner.rejectedPositions.rejectOnce(this.channel, { epoch, offset }))
        throw new NodeError('bad_cursor', 'unrecoverable position')
      // On a last-value channel, the recovery fails if a newer value has replaced the client's last message. The client
      // then gets the current value.
      if (retainsOnlyNewest(this.retention))
        backlog = await runReads(this.owner, this.channel, readBacklog('last', context.options))
    }

    await this.owner.inTurn(() => {
      if (pushSubscription.isClosed) return
      if (backlog?.messages.length) this.owner.checkBacklog()

      const publications = backlog?.messages.map((message) => this.owner.encoder.toPublication(message)) ?? []
      this.counts.delivered += publications.length
      const position = backlog && { epoch: backlog.epoch }
      this.#recovery = { ...position, was_recovering: true, recovered: missed !== undefined, publications }
      // The SDKs drop no repeats, so they get remembered ephemeral messages only where a rule says that these are values.
      const readsValues = backlog !== undefined && this.retention.kind === 'ephemeral'
      pushSubscription.follow(authorized, backlog ? { cursor: backlog.cursor } : 'now', readsValues)
    })
  }

  /** Writes the subscribe reply, with the starting position and any recovered messages. */
  onStarted(cursor: string): void {
    this.reply({ result: { recoverable: true, positioned: true, epoch: cursor, ...this.#recovery } })
    this.#recovery = undefined
  }

  onCaughtUp(): void {}

  /**
   * Encodes a delivery as pushes. The protocol has no gap event, so after a gap the client is told to subscribe again,
   * and the reply says whether it has lost messages.
   */
  encodeDelivery(delivery: Delivery): Output | CompressibleOutput {
    if (!delivery.gap) return this.owner.encoder.publications.get(delivery)

    // These messages are not sent. Cancel their count in the metrics, which `PushSubscription` is about to add.
    this.counts.delivered -= delivery.messages.length
    this.owner.pushUnsubscribe(this.channel, unsubscribeCodes.insufficient, 'insufficient state')
    return ''
  }
}
