// A subscription to the messages of one channel. It recovers what the client has missed, and then tracks the position
// that the client's SDK remembers, so that it can renew that position before it becomes useless.
import { type Retention, retainsOnlyNewest } from '../../../core/channels/retention-rules.js'
import type { Delivery } from '../../../core/step.js'
import { NodeError } from '../../../shared/errors.js'
import type { Authorized } from '../../http/base-request.js'
import type { Output } from '../../runtime/rope.js'
import type { Params } from './codec.js'
import { unsubscribeCodes } from './codes.js'
import { toPublication } from './encoder.js'
import { runReads } from './reads.js'
import { atEpoch, needsConfirmation, readBacklog, recover, resume, type SentPosition } from './recovery.js'
import { Subscription, type SubscriptionOwner } from './subscription.js'

/** The bit of a subscribe command's `flag` that asks for an error instead of `recovered: false`. */
const rejectUnrecovered = 2

/** An invalid cursor, from which no recovery succeeds. */
const lost = 'lost'

export class ChannelSubscription extends Subscription {
  /** The position that the client was last sent. See `ClientPosition`. */
  #epoch = ''
  #offset = atEpoch
  /** When the client must be told to subscribe again, so that it gets a fresh position. */
  #renewMs = 0
  /** Once the client has been told to subscribe again: its exact cursor, or `lost` after a gap. */
  #resumesAt: string | undefined
  /** The fields of the subscribe reply that concern recovery, until that reply is written. */
  #recovery: object | undefined
  /** True if the client must subscribe again right after the subscribe reply. See the function `needsConfirmation`. */
  #needsConfirmation = false

  constructor(
    owner: SubscriptionOwner,
    channel: string,
    private readonly retention: Retention,
    /**
     * The age at which the client's position is renewed. With a position that is this fresh, a client can be offline
     * for as long as the channel retains messages, and still recover.
     */
    private readonly positionAgeMs: number,
  ) {
    super(owner, channel)
  }

  /**
   * Starts the subscription. If the client asks for recovery, first reads the messages that it has missed, for the
   * subscribe reply. `earlier` is the subscription to this channel that the new one replaces, if any.
   */
  async start(authorized: Authorized, params: Params, earlier: unknown): Promise<void> {
    const { pushSubscription } = this
    if (!params.recover) return pushSubscription.follow(authorized, 'now')

    // Count the client in the channel's occupancy now, and not after the recovery. If this subscription replaces an
    // earlier one, the occupancy would otherwise drop while the recovery reads.
    pushSubscription.occupied = this.owner.request.occupy(authorized.channels, false)

    const { context, logContext } = this.owner.request
    const { epoch = '', offset = 0, flag = 0 } = params
    const reads =
      earlier instanceof ChannelSubscription
        ? resume({ epoch, offset }, earlier.#sent, context.options)
        : recover({ epoch, offset }, context.options)
    const missed = await runReads(this.owner, this.channel, reads)

    let backlog = missed
    if (!missed) {
      context.counters.events.add('gap', `not recovered: ${this.channel}`, logContext)
      if (flag & rejectUnrecovered) throw new NodeError('bad_cursor', 'unrecoverable position')
      // On a last-value channel, the recovery fails if a newer value has replaced the client's last message. The client
      // then gets the current value.
      if (retainsOnlyNewest(this.retention))
        backlog = await runReads(this.owner, this.channel, readBacklog('last', context.options))
    }

    await this.owner.inTurn(() => {
      // The subscription's token may have expired or been revoked during the reads.
      if (pushSubscription.isClosed) return
      if (backlog?.messages.length) this.owner.checkBacklog()

      const publications = backlog?.messages.map(toPublication) ?? []
      this.counts.delivered += publications.length
      this.#epoch = backlog?.epoch ?? ''
      this.#offset = publications.at(-1)?.offset ?? 0
      this.#recovery = { was_recovering: true, recovered: missed !== undefined, publications }
      this.#needsConfirmation = needsConfirmation(missed)
      pushSubscription.follow(authorized, backlog ? { cursor: backlog.cursor } : 'now')
    })
  }

  get #sent(): SentPosition {
    return { epoch: this.#epoch, offset: this.#offset, cursor: this.#resumesAt }
  }

  /** Writes the subscribe reply, with the starting position and any recovered messages. */
  onStarted(cursor: string): void {
    this.#epoch ||= cursor
    this.#renewMs = this.owner.pushRegistry.nowMs + this.positionAgeMs
    this.reply({ result: { recoverable: true, positioned: true, epoch: this.#epoch, ...this.#recovery } })
    this.#recovery = undefined
    if (this.#needsConfirmation) this.#resubscribe(cursor, 'position confirmation')
  }

  onCaughtUp(): void {}

  /**
   * Encodes a delivery as pushes, and remembers the client's new position. The protocol has no gap event, so after a
   * gap the client is told to subscribe again, and that recovery then fails.
   */
  encodeDelivery(delivery: Delivery): Output {
    if (this.#resumesAt !== undefined) {
      // The client has been told to subscribe again, so these messages are not sent. Cancel their count in the metrics,
      // which `PushSubscription` is about to add. They are counted when the next subscription delivers them.
      this.counts.delivered -= delivery.messages.length
      return ''
    }
    if (delivery.gap) return this.#resubscribe(lost, 'insufficient state')

    const { encoder, pushRegistry } = this.owner
    const { frames, offset } = encoder.publications.get(delivery)
    this.#offset = offset
    this.#renewMs = pushRegistry.nowMs + this.positionAgeMs
    return frames
  }

  /**
   * Keeps an idle client's position fresh. The protocol has no heartbeat with a position, so the client is told to
   * subscribe again once its position is old and differs from `cursor`.
   */
  encodeHeartbeat(cursor: string): Output {
    const isRenewing = this.#resumesAt !== undefined
    const hasThisCursor = this.#offset === atEpoch && this.#epoch === cursor
    const isFresh = this.owner.pushRegistry.nowMs < this.#renewMs
    if (isRenewing || hasThisCursor || isFresh) return ''
    return this.#resubscribe(cursor, 'position renewal')
  }

  /**
   * Tells the client to subscribe again. This subscription stays open but silent until it is replaced, so that the
   * client still counts in the channel's occupancy.
   */
  #resubscribe(cursor: string, reason: string): Output {
    this.#resumesAt = cursor
    this.owner.pushUnsubscribe(this.channel, unsubscribeCodes.insufficient, reason)
    return ''
  }
}
