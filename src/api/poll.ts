import { BusError } from '../core/errors.js'
import type { Answer, DeliveredMessage, From } from '../core/protocol.js'
import type { Identity } from '../http/access/authenticator.js'
import type { HttpOptions } from '../http/limits.js'
import {
  checkChannel,
  Fields,
  isNull,
  refuse,
  secondsOf,
  textOf,
  textOrNone,
  wholeOf,
  wrongType,
} from '../json/fields.js'
import { bodyOf } from '../json/latin1.js'
import type { JsonReader } from '../json/reader.js'
import { type Body, RopeBuilder } from '../runtime/rope.js'
import type { Action, PollCommand, PollFormat } from './request.js'

export const channelsOf = (reader: JsonReader, options: HttpOptions): readonly string[] => {
  if (reader.kind !== 'array') wrongType(reader, 'channels must be a list of strings')
  reader.open()
  if (!reader.nextItem()) return []
  // Nearly always there is only one.
  const channels = [checkChannel(textOf(reader, 'a channel'), options)]
  while (reader.nextItem()) {
    if (channels.length === options.channelsPerRequest) refuse(`at most ${options.channelsPerRequest} channels`)
    channels.push(checkChannel(textOf(reader, 'a channel'), options))
  }
  return channels.length > 1 ? [...new Set(channels)] : channels
}

export const atLeastOne = (channels: readonly string[]): readonly string[] =>
  channels.length > 0 ? channels : refuse('channels must name one at least')

export const fromText = (text: string): From => (text === 'now' || text === 'earliest' ? text : { cursor: text })

export const fromOf = (reader: JsonReader): From => {
  if (isNull(reader)) return 'now'
  if (reader.kind !== 'string') throw new BusError('bad_cursor', 'cursor must be a string')
  return fromText(reader.string())
}

export const pollFields = new Fields({
  channels: channelsOf,
  cursor: fromOf,
  limit: (reader: JsonReader, { pollLimitMax }: HttpOptions) => wholeOf(reader, 'limit', { min: 1, max: pollLimitMax }),
  timeout: (reader: JsonReader) => secondsOf(reader, 'timeout'),
})

/** Returns the seconds in `Prefer: wait=…` (RFC 7240). An invalid value is ignored. */
const preferredWait = (prefer: string | string[] | undefined): number | undefined => {
  if (prefer === undefined) return undefined
  const digits = /(?:^|[,;])\s*wait\s*=\s*"?(\d{1,9})"?\s*(?:[,;]|$)/i.exec(String(prefer))?.[1]
  return digits === undefined ? undefined : Number(digits)
}

/** Ends the poll no later than the client's session or token. */
const waitWithin = (waitMs: number, { untilMs }: Identity): number =>
  untilMs === undefined ? waitMs : Math.min(waitMs, Math.max(0, untilMs - performance.now()))

/** `POST /{database}/bus/poll` */
export const poll: Action = (request, body) => {
  const { context, database, headers, identity } = request
  const { pollLimit, pollLimitMax, pollTimeoutMs, longPollTimeoutMs } = context.options
  const { channels = [], cursor, limit, timeout } = pollFields.readBody(body, context.options)
  const seconds = timeout ?? preferredWait(headers.prefer) ?? pollTimeoutMs / 1000
  const command: PollCommand = {
    database,
    channels: atLeastOne(identity.reads(channels)),
    from: cursor ?? 'now',
    limit: limit ?? Math.min(pollLimit, pollLimitMax),
    waitMs: waitWithin(Math.min(Math.round(seconds * 1000), longPollTimeoutMs), identity),
    lenientMs: undefined,
    format: 'page',
  }
  request.poll(command)
  return command
}

export const trytonFields = new Fields({
  // trytond also accepts a string.
  channels: (reader: JsonReader, options: HttpOptions) =>
    reader.kind === 'string' ? [checkChannel(reader.string(), options)] : channelsOf(reader, options),
  last_message: textOrNone,
})

/**
 * `POST /{database}/bus`, for Tryton's clients. An invalid id counts as none, because these clients cannot show an error.
 * A poll without channels is refused: after an empty answer, these clients would poll again at once.
 */
export const pollForTryton: Action = (request, body) => {
  const { context, database, identity } = request
  const { longPollTimeoutMs, firstPollWindowMs: recentMs } = context.options
  const { channels = [], last_message: cursor } = trytonFields.readBody(body, context.options)
  const command: PollCommand = {
    database,
    channels: atLeastOne(identity.reads(channels)),
    from: cursor === undefined ? { recentMs } : { cursor },
    limit: 1,
    waitMs: waitWithin(longPollTimeoutMs, identity),
    lenientMs: recentMs,
    format: 'bus',
  }
  request.poll(command)
  return command
}

/** Matches text that JSON writes unchanged. */
const unescaped = /^[ !#-[\]-~]*$/

const quoted = (text: string): string => (unescaped.test(text) ? `"${text}"` : bodyOf(JSON.stringify(text)))

/** Returns the channel and the beginning of a message, as members of an object. The tail follows as it was published. */
export const headText = ({ channel, head, id }: DeliveredMessage): string => {
  const name = `"channel":${quoted(channel)},"message":`
  return head === '' ? `${name}{"message_id":"${id}",` : `${name}${head}"${id}"`
}

/** Returns what follows the tail: the other members, and the end of the object. */
export const endText = ({ late, traceparent }: DeliveredMessage): string => {
  if (traceparent === undefined) return late ? ',"late":true}' : '}'
  return `${late ? ',"late":true' : ''},"traceparent":"${traceparent}"}`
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

const trytonBody = ({ messages, gap }: Answer): Body => {
  const [message] = messages
  if (!message) return '{"channel":null,"message":null}'
  const body = new RopeBuilder()
  body.add(`{${headText(message)}`)
  body.add(message.tail)
  body.add(gap ? ',"gap":true}' : '}')
  return body.end()
}

/** Returns the body of the response to a poll. */
export const pollBody = (format: PollFormat, answer: Answer): Body =>
  format === 'bus' ? trytonBody(answer) : pageBody(answer)
