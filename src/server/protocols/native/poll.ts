// The long poll of the native API: parses the body of `POST /{tenant}/bus/poll`, and formats the response.

import type { Delivery } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import { PollOfOne } from '../../http/long-poll.js'
import { refuseLastEventId } from '../../http/query-parameters.js'
import type { Route } from '../../http/request.js'
import { Fields, readInteger, readSeconds, refuse } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { type Output, RopeBuilder } from '../../runtime/rope.js'
import {
  authorize,
  clampWaitMs,
  encodeEphemeral,
  encodeMessageEnd,
  encodeMessageStart,
  encodePayloadRest,
  readChannels,
  subscribeReaders,
} from '../subscribing.js'
import { encodeCompactPollHeads } from './compact.js'
import { type NumberedSubscribeRequest, PollOfMany, readFrom, readSubscriptions } from './subscriptions.js'

export const pollFields = new Fields({
  channels: readChannels,
  cursor: readFrom,
  subscriptions: readSubscriptions,
  limit: (reader: JsonReader, { maxPollLimit }: HttpOptions) =>
    readInteger(reader, 'limit', { min: 1, max: maxPollLimit }),
  timeout: (reader: JsonReader) => readSeconds(reader, 'timeout'),
  // `compact` is a field of the body and not of the URL's query, because the fast path does not parse such queries.
  compact: (reader: JsonReader) => readInteger(reader, 'compact', { min: 0, max: 1 }),
  ...subscribeReaders,
})

/** Returns the number of seconds in the header `Prefer: wait=…` (RFC 7240). An invalid value is ignored. */
const parsePreferredWait = (prefer: string | string[] | undefined): number | undefined => {
  if (prefer === undefined) return undefined
  const digits = /(?:^|[,;])\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:[,;]|$)/i.exec(String(prefer))?.[1]
  return digits === undefined ? undefined : Number(digits)
}

/** Formats the JSON body of a poll's response. `heads` has the compact start of each message, where one can be used. */
const formatPage = (delivery: Delivery, heads?: readonly (string | undefined)[]): Output => {
  const { messages, ephemeral = [], cursor, gap, more } = delivery
  const body = new RopeBuilder()
  body.add('{"messages":[')
  for (const [i, message] of messages.entries()) {
    body.add((i > 0 ? ',' : '') + (heads?.[i] ?? `{${encodeMessageStart(message)}`))
    body.add(encodePayloadRest(message))
    body.add(encodeMessageEnd(message))
  }
  for (const [i, message] of ephemeral.entries())
    body.add(`${messages.length + i > 0 ? ',' : ''}{${encodeEphemeral(message)}`)
  body.add(`],"cursor":"${cursor}"`)
  if (gap) body.add(`,"gap":true,"reason":"${gap.reason}"`)
  if (gap?.oldest !== undefined) body.add(`,"oldest":"${gap.oldest}"`)
  body.add(more ? ',"more":true}' : '}')
  return body.end()
}

/** Formats a poll's response with compact messages. Its only subscription has the number 0. */
const formatCompactPage = (delivery: Delivery): Output =>
  formatPage(delivery, encodeCompactPollHeads(0, delivery.messages))

/** A long poll for several subscriptions, whose messages are compact frames where possible. */
class CompactPollOfMany extends PollOfMany {
  /** The compact starts of the messages that `addResult` is about to add, in reverse order. */
  #heads: (string | undefined)[] = []

  protected override addResult(subscribeRequest: NumberedSubscribeRequest, result: Delivery | ErrorResponse): boolean {
    if ('messages' in result)
      this.#heads = encodeCompactPollHeads(subscribeRequest.subscription, result.messages).reverse()
    return super.addResult(subscribeRequest, result)
  }

  override add(builder: RopeBuilder, before: ByteString, payload: ByteString, after: ByteString): void {
    // Of all frames, only ordinary messages have a separate payload.
    const compactHead = payload === '' ? undefined : this.#heads.pop()
    super.add(builder, compactHead ?? before, payload, after)
  }
}

/** Handles the long poll at `POST /{tenant}/bus/poll`, for one list of channels or for many subscriptions. */
export const poll: Route['handle'] = (request, body) => {
  const { context, headers, identity } = request
  const { defaultPollLimit, maxPollLimit, pollTimeoutMs, longPollTimeoutMs, presenceTimeoutMs } = context.options
  refuseLastEventId(headers, 'cursor')
  const fields = pollFields.readBody(body, context.options)
  const { cursor, subscriptions, limit = Math.min(defaultPollLimit, maxPollLimit), timeout, compact } = fields

  const seconds = timeout ?? parsePreferredWait(headers.prefer) ?? pollTimeoutMs / 1000
  // Shorten the long poll's wait if the client has joined a presence room. The client is listed as present for as long
  // as its poll is open, so a long wait would hide a lost network connection.
  const isMember = fields.member !== undefined || subscriptions?.some(({ member }) => member !== undefined)
  const maxWaitMs = isMember ? Math.min(longPollTimeoutMs, presenceTimeoutMs / 2) : longPollTimeoutMs
  const waitMs = clampWaitMs(Math.min(Math.round(seconds * 1000), maxWaitMs), identity)

  if (subscriptions) {
    const hasSingleSubscription = fields.channels || fields.patterns || cursor
    if (hasSingleSubscription) refuse('give either subscriptions, or channels and cursor')
    const memberField = fields.member ?? fields.presence_session ?? fields.info
    if (memberField !== undefined) refuse('put member, presence_session and info into an item of subscriptions')
    const Poll = compact ? CompactPollOfMany : PollOfMany
    new Poll(request, subscriptions, { limit, waitMs, bytes: context.options.maxPageBytes }).begin()
    return
  }
  const format = compact ? formatCompactPage : formatPage
  new PollOfOne(request, authorize(request, fields), cursor ?? 'now', { limit, waitMs }, format).begin()
}
