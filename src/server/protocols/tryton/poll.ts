// The long poll of Tryton's clients, and where it starts if the client has no message id.
//
// Such a poll gets the messages of the last `firstPollWindowMs`, so that a client survives an outage before its first
// message. But the desktop client also forgets its message id whenever a chat opens, and would show all popups of that
// window again. So a poll that has no id and names a chat gets a cutoff: it skips the popups from before that time.
// If it finds nothing to deliver, it gets a position message, whose id lets the client resume after a later outage.
//
// The node keeps no state for a client. While the client reads chat messages from before the cutoff, their ids carry
// the cutoff to its next poll, as `CURSOR@TIME`.
import { parseCursor } from '../../../core/log/cursor.js'
import { coreDefaults } from '../../../core/options.js'
import type { DeliveredMessage, Delivery, Effect, From } from '../../../core/step.js'
import type { Authorized } from '../../http/base-request.js'
import { PollOfOne, type PollTerms } from '../../http/long-poll.js'
import type { HttpRequest } from '../../http/request.js'
import type { PollFormat } from '../../http/response.js'
import { type Output, RopeBuilder } from '../../runtime/rope.js'
import { clampWaitMs, encodeMessageStart, encodePayloadRest } from '../subscribing.js'

/** Tryton's clients show the messages of all other channels as popups. */
const isChat = (channel: string): boolean => channel.startsWith('chat:')

/** Formats a poll's response as Tryton's clients expect it: one message, or nulls if there is none. */
const formatTrytonBody = ({ messages, gap }: Delivery): Output => {
  const [message] = messages
  if (!message) return '{"channel":null,"message":null}'
  const body = new RopeBuilder()
  body.add(`{${encodeMessageStart(message)}`)
  body.add(encodePayloadRest(message))
  body.add(gap ? ',"gap":true}' : '}')
  return body.end()
}

/**
 * The channel of position messages, for which no client has a callback. The desktop client adds the channel of any
 * message to its later polls, so this is one that trytond and `--auth trytond` drop from a poll.
 */
const positionChannel = 'user:none'

/** Like `formatTrytonBody`, but replaces the nulls with a position message: clients ignore it, but keep its id. */
const formatBodyOrPosition = (delivery: Delivery): Output => {
  if (delivery.messages.length > 0) return formatTrytonBody(delivery)
  const message = { message_id: delivery.cursor, type: 'position' }
  return JSON.stringify({ channel: positionChannel, message, ...(delivery.gap && { gap: true }) })
}

/**
 * Starts the poll of a Tryton client. An invalid `lastId` counts as none, because these clients cannot show an error.
 */
export const beginPoll = (request: HttpRequest, authorized: Authorized, lastId: string | undefined): void => {
  const { longPollTimeoutMs, firstPollWindowMs: recentMs, chatPopupWindowMs, positionWaitMs } = request.context.options
  const terms = { limit: 1, waitMs: clampWaitMs(longPollTimeoutMs, request.identity), lenientMs: recentMs }
  const [, cursor = lastId, carriedMs] = /^([^@]*)@(\d{1,15})$/.exec(lastId ?? '') ?? []
  const from = cursor === undefined ? { recentMs } : { cursor }

  const opensChat = authorized.channels.some(isChat) && !parseCursor(cursor ?? '', coreDefaults.maxCursorOrigins)
  if (!opensChat && carriedMs === undefined) {
    new PollOfOne(request, authorized, from, terms, formatTrytonBody).begin()
    return
  }

  // A carried cutoff may come from a node whose clock is ahead, and must not hide new popups.
  const cutoffMs = Math.min(Date.now() - chatPopupWindowMs, Number(carriedMs ?? Number.POSITIVE_INFINITY))
  const waitMs = opensChat ? Math.min(terms.waitMs, positionWaitMs) : terms.waitMs
  const format = opensChat ? formatBodyOrPosition : formatTrytonBody
  new PollWithCutoff(request, authorized, from, { ...terms, waitMs }, format, cutoffMs).begin()
}

/** A poll that skips the popups from before `cutoffMs`, which is a Unix time. */
class PollWithCutoff extends PollOfOne {
  /** A gap that came with a skipped popup. It is reported with the next message, or the position. */
  #gap: Delivery['gap']

  constructor(
    request: HttpRequest,
    authorized: Authorized,
    from: From,
    terms: PollTerms,
    format: PollFormat,
    private readonly cutoffMs: number,
  ) {
    super(request, authorized, from, { ...terms, showsProvenance: true }, format)
  }

  override settle(part: Parameters<PollOfOne['settle']>[0], effect: Effect): void {
    if (effect.type !== 'page') {
      super.settle(part, effect)
      return
    }

    this.#gap ??= effect.delivery.gap
    const gapField = this.#gap && { gap: this.#gap }
    const [message] = effect.delivery.messages
    if (!message) {
      super.settle(part, { ...effect, delivery: { ...effect.delivery, ...gapField } })
      return
    }

    const isOld = this.#isBeforeCutoff(message)
    if (isOld && !isChat(message.channel)) {
      // The poll continues through the work queue, so that other clients are served in between.
      super.settle(part, { type: 'deferred', subscribers: [part], cursor: message.id })
      return
    }

    const id = isOld ? `${message.id}@${this.cutoffMs}` : message.id
    const delivery = { ...effect.delivery, messages: [{ ...message, id }], ...gapField }
    super.settle(part, { ...effect, delivery })
  }

  /** A message without provenance has arrived while the poll was waiting. */
  #isBeforeCutoff({ provenance }: DeliveredMessage): boolean {
    return provenance !== undefined && Date.now() - provenance.ageMs < this.cutoffMs
  }
}
