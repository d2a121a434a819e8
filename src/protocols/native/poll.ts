// Long polls: the body of `POST /{database}/bus/poll`, and the query parameters that event streams and WebSockets
// share.
import type { Answer, From } from '../../core/step.js'
import type { HttpOptions } from '../../http/limits.js'
import { PollOfOne } from '../../http/long-poll.js'
import type { Route } from '../../http/request.js'
import { decoded } from '../../http/router.js'
import { parseFrom } from '../../http/stream.js'
import { checkChannel, Fields, readInteger, readSeconds, refuse } from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { type Output, RopeBuilder } from '../../runtime/rope.js'
import {
  authorize,
  endText,
  headText,
  type Interest,
  interestReaders,
  readChannels,
  waitWithin,
} from '../subscribing.js'
import { PollOfMany, readFrom, readSubscriptions } from './subscriptions.js'

export const pollFields = new Fields({
  channels: readChannels,
  cursor: readFrom,
  subscriptions: readSubscriptions,
  limit: (reader: JsonReader, { pollLimitMax }: HttpOptions) =>
    readInteger(reader, 'limit', { min: 1, max: pollLimitMax }),
  timeout: (reader: JsonReader) => readSeconds(reader, 'timeout'),
  ...interestReaders,
})

/** Returns the seconds in `Prefer: wait=…` (RFC 7240). An invalid value is ignored. */
const preferredWait = (prefer: string | string[] | undefined): number | undefined => {
  if (prefer === undefined) return undefined
  const digits = /(?:^|[,;])\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:[,;]|$)/i.exec(String(prefer))?.[1]
  return digits === undefined ? undefined : Number(digits)
}

const pageBody = ({ messages, cursor, gap, more }: Answer): Output => {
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
  body.add(more ? ',"more":true}' : '}')
  return body.end()
}

/** Handles the long poll at `POST /{database}/bus/poll`, for one list of channels or for many subscriptions. */
export const poll: Route['handle'] = (request, body) => {
  const { context, headers, identity } = request
  const { pollLimit, pollLimitMax, pollTimeoutMs, longPollTimeoutMs, presenceTimeoutMs } = context.options
  const fields = pollFields.readBody(body, context.options)
  const { cursor, subscriptions, limit = Math.min(pollLimit, pollLimitMax), timeout } = fields
  const seconds = timeout ?? preferredWait(headers.prefer) ?? pollTimeoutMs / 1000
  // A member whose network is gone stays present while its poll waits.
  const isMember = fields.member !== undefined || subscriptions?.some(({ member }) => member !== undefined)
  const waitMaxMs = isMember ? Math.min(longPollTimeoutMs, presenceTimeoutMs / 2) : longPollTimeoutMs
  const waitMs = waitWithin(Math.min(Math.round(seconds * 1000), waitMaxMs), identity)
  if (subscriptions) {
    if (fields.channels || fields.patterns || fields.member !== undefined || cursor)
      refuse('either subscriptions, or channels and cursor')
    new PollOfMany(request, subscriptions, { limit, waitMs, bytes: context.options.pageBytes }).begin()
    return
  }
  new PollOfOne(request, authorize(request, fields), cursor ?? 'now', { limit, waitMs }, pageBody).begin()
}

/** The channels, patterns, membership and start position in the query string of an event stream or WebSocket. */
export interface StreamQuery extends Interest {
  readonly from: From | undefined
}

/** Decodes one value of a query string, in which a space may be written as `+`. */
const decodeQueryValue = (part: string): string => decoded(part.replaceAll('+', '%20'))

/**
 * Clients that cannot set the header `Last-Event-ID` put the id into the query. `lastEventId` is the name that most of
 * them use; others write `lastEventID`, `last_event_id`, `Last-Event-ID` or `evs_last_event_id`.
 */
const isLastEventId = (name: string): boolean => /^(?:evs_)?last[-_]?event[-_]?id$/i.test(name)

/**
 * `channel=a&channel=b&pattern=c*&member=ann&session=x&info={}&from=now|earliest|last|id`. The last event id has priority over
 * `from`. Other parameters are ignored.
 */
export const readQuery = (query: string, options: HttpOptions): StreamQuery => {
  const channels = new Set<string>()
  const patterns: string[] = []
  const once: { from?: string; member?: string; session?: string; info?: string } = {}
  let lastEventId = ''
  for (const pair of query.split('&')) {
    const [name = '', ...rest] = pair.split('=')
    const value = rest.join('=')
    if (name === 'channel') {
      channels.add(checkChannel(decodeQueryValue(value), options))
      if (channels.size > options.channelsPerRequest) refuse(`at most ${options.channelsPerRequest} channels`)
    } else if (name === 'pattern') patterns.push(decodeQueryValue(value))
    else if (name === 'from' || name === 'member' || name === 'session' || name === 'info') {
      if (once[name] !== undefined) refuse(`${name} is given twice`)
      once[name] = decodeQueryValue(value)
    } else if (value !== '' && isLastEventId(name)) {
      // If the id is given several times, the last one counts, because clients append theirs to the original URL.
      lastEventId = decodeQueryValue(value)
    }
  }
  const from = lastEventId || once.from
  return {
    ...once,
    channels: [...channels],
    ...(patterns.length > 0 && { patterns }),
    from: from === undefined ? undefined : parseFrom(from),
  }
}
