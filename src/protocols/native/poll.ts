import type { Answer, From } from '../../core/protocol.js'
import type { HttpOptions } from '../../http/limits.js'
import type { PollCommand, Route } from '../../http/request.js'
import { decoded } from '../../http/router.js'
import { checkChannel, Fields, refuse, secondsOf, wholeOf } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { type Body, RopeBuilder } from '../../runtime/rope.js'
import { channelsOf, endText, headText, waitWithin } from '../subscribing.js'
import { fromOf, fromText, PollOfMany, subscriptionsOf } from './subscriptions.js'

export const pollFields = new Fields({
  channels: channelsOf,
  cursor: fromOf,
  subscriptions: subscriptionsOf,
  limit: (reader: JsonReader, { pollLimitMax }: HttpOptions) => wholeOf(reader, 'limit', { min: 1, max: pollLimitMax }),
  timeout: (reader: JsonReader) => secondsOf(reader, 'timeout'),
})

/** Returns the seconds in `Prefer: wait=…` (RFC 7240). An invalid value is ignored. */
const preferredWait = (prefer: string | string[] | undefined): number | undefined => {
  if (prefer === undefined) return undefined
  const digits = /(?:^|[,;])\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:[,;]|$)/i.exec(String(prefer))?.[1]
  return digits === undefined ? undefined : Number(digits)
}

const pageBody = ({ messages, cursor, gap }: Answer): Body => {
  const body = new RopeBuilder()
  body.add('{"messages":[')
  let separator = '{'
  for (const message of messages) {
    body.add(separator + headText(message))
    body.add(message.tail)
    body.add(endText(message))
    separator = ',{'
  }
  body.add(`],"cursor":"${cursor}"`)
  if (gap) body.add(`,"gap":true,"reason":"${gap.reason}"`)
  if (gap?.oldest !== undefined) body.add(`,"oldest":"${gap.oldest}"`)
  body.add('}')
  return body.end()
}

/** `POST /{database}/bus/poll` */
export const poll: Route['handle'] = (request, body) => {
  const { context, database, headers, identity } = request
  const { pollLimit, pollLimitMax, pollTimeoutMs, longPollTimeoutMs } = context.options
  const {
    channels,
    cursor,
    subscriptions,
    limit = Math.min(pollLimit, pollLimitMax),
    timeout,
  } = pollFields.readBody(body, context.options)
  const seconds = timeout ?? preferredWait(headers.prefer) ?? pollTimeoutMs / 1000
  const waitMs = waitWithin(Math.min(Math.round(seconds * 1000), longPollTimeoutMs), identity)
  if (subscriptions) {
    if (channels || cursor) refuse('either subscriptions, or channels and cursor')
    return void new PollOfMany(request, limit).begin(subscriptions, waitMs)
  }
  const command: PollCommand = {
    database,
    channels: request.authorizeChannels(channels ?? []),
    from: cursor ?? 'now',
    limit,
    waitMs,
    lenientMs: undefined,
    format: pageBody,
  }
  request.poll(command)
  return command
}

/** What a stream asks for in its query. */
interface StreamQuery {
  readonly channels: readonly string[]
  readonly from: From | undefined
}

/** Decodes a value as forms encode it. A space may be written as `+`. */
const textOf = (part: string): string => decoded(part.replaceAll('+', '%20'))

/**
 * Clients that cannot set the header `Last-Event-ID` put the id into the query. `lastEventId` is the name that most of
 * them use; others write `lastEventID`, `last_event_id`, `Last-Event-ID` or `evs_last_event_id`.
 */
const isLastEventId = (name: string): boolean => /^(?:evs_)?last[-_]?event[-_]?id$/i.test(name)

/** `channel=a&channel=b&from=now|earliest|id`. The last event id has priority over `from`. Other parameters are ignored. */
export const readQuery = (query: string, options: HttpOptions): StreamQuery => {
  const channels = new Set<string>()
  let from: From | undefined
  let lastEventId = ''
  for (const pair of query.split('&')) {
    const [name = '', ...rest] = pair.split('=')
    const value = rest.join('=')
    if (name === 'channel') {
      channels.add(checkChannel(textOf(value), options))
      if (channels.size > options.channelsPerRequest) refuse(`at most ${options.channelsPerRequest} channels`)
    } else if (name === 'from') {
      if (from !== undefined) refuse('from is given twice')
      from = fromText(textOf(value))
    } else if (value !== '' && isLastEventId(name)) {
      // The last one counts, because clients append theirs to the URL.
      lastEventId = textOf(value)
    }
  }
  return { channels: [...channels], from: lastEventId === '' ? from : fromText(lastEventId) }
}
