// A subscription to the messages of one channel. It recovers what the client has missed, and then tracks the position
// that the client's SDK remembers, so that it can renew that position before it becomes useless.
import type { Retention } from '../../core/channels/retention.js'
import type { Delivery } from '../../core/step.js'
import type { Authorized } from '../../http/base-request.js'
import type { Output } from '../../runtime/rope.js'
import { NodeError } from '../../shared/errors.js'
import type { Params } from './codec.js'
import { unsubscribeCodes } from './codes.js'
import { toPublication } from './encoder.js'
import { runReads } from './reads.js'
import { needsConfirmation, readBacklog, recover, resume, type SentPosition } from './recovery.js'
import { Subscription, type SubscriptionOwner } from './subscription.js'

/** The bit of a subscribe command's `flag` that asks for an error instead of `recovered: false`. */
const rejectUnrecovered = 2

/** An invalid cursor, from which no recovery succeeds. */
const lost = 'lost'

export class ChannelSubscription extends Subscription {
  #epoch = ''
  #offset = 0
  /** When the position must be renewed. */
  #renewMs = 0
  /** Once the client has been told to subscribe again: its exact cursor, or `lost` after a gap. */
  #resumesAt: string | undefined
  /** The fields of the subscribe reply that concern recovery, until that reply is written. */
  #recovery: object | undefined
  #needsConfirmation = false

  constructor(
    owner: SubscriptionOwner,
    channel: string,
    private readonly retention: Retention,
    /** The age at which a position is renewed. A client may then stay away for the whole age of its channel. */
    private readonly positionAgeMs: number,
  ) {
    super(owner, channel)
  }

  async start(authorized: Authorized, params: Params, earlier: unknown): Promise<void> {
    const { pushSubscription } = this
    if (!params.recover) return pushSubscription.follow(authorized, 'now')
    // Count the client before the recovery, in the same turn in which its earlier subscription has ended.
    pushSubscription.occupied = this.owner.request.occupy(authorized.channels, false)
    const { context, concerned } = this.owner.request
    const { epoch = '', offset = 0, flag = 0 } = params
    const missed = await runReads(
      this.owner,
      this.channel,
      earlier instanceof ChannelSubscription
        ? resume({ epoch, offset }, earlier.#sent, context.options)
        : recover({ epoch, offset }, context.options),
    )
    if (!missed) context.counters.events.add('gap', `not recovered: ${this.channel}`, concerned)
    if (!missed && flag & rejectUnrecovered) throw new NodeError('bad_cursor', 'unrecoverable position')
    // On a channel that retains only its newest message, that message may have replaced the client's last one.
    const backlog =
      missed ??
      (this.retention.isState ? await runReads(this.owner, this.channel, readBacklog('last', context.options)) : missed)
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

  started(cursor: string): void {
    this.#epoch ||= cursor
    this.#renewMs = this.owner.pushRegistry.nowMs + this.positionAgeMs
    this.reply({ result: { recoverable: true, positioned: true, epoch: this.#epoch, ...this.#recovery } })
    this.#recovery = undefined
    if (this.#needsConfirmation) this.#resubscribe(cursor, 'position confirmation')
  }

  caughtUp(): void {}

  answer(delivery: Delivery): Output {
    if (this.#resumesAt !== undefined) {
      // `PushSubscription` counts these messages as delivered, and so will the subscription that replaces this one.
      this.counts.delivered -= delivery.messages.length
      return ''
    }
    if (delivery.gap) return this.#resubscribe(lost, 'insufficient state')
    const { encoder, pushRegistry } = this.owner
    const { frames, offset } = encoder.publications.of(delivery)
    this.#offset = offset
    this.#renewMs = pushRegistry.nowMs + this.positionAgeMs
    return frames
  }

  /** The protocol has no heartbeat with a position. Only a new subscribe reply can bring the client a fresh cursor. */
  heartbeat(cursor: string): Output {
    const isCurrent = this.#resumesAt !== undefined || (this.#offset === 0 && this.#epoch === cursor)
    return isCurrent || this.owner.pushRegistry.nowMs < this.#renewMs
      ? ''
      : this.#resubscribe(cursor, 'position renewal')
  }

  /**
   * The subscription stays open but silent until it is replaced, so the client still counts in the channel's occupancy.
   */
  #resubscribe(cursor: string, reason: string): Output {
    this.#resumesAt = cursor
    this.owner.pushUnsubscribe(this.channel, unsubscribeCodes.insufficient, reason)
    return ''
  }
}
