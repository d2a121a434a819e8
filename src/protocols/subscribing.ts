import type { DeliveredMessage } from '../core/protocol.js'
import type { Identity } from '../http/access/authenticator.js'
import type { HttpOptions } from '../http/limits.js'
import { checkChannel, refuse, textOf, wrongType } from '../json/fields.js'
import { bodyOf } from '../json/latin1.js'
import type { JsonReader } from '../json/reader.js'

/** Reads a list of channels, and drops repeated ones. */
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

/** Ends the poll no later than the client's session or token. */
export const waitWithin = (waitMs: number, { untilMs }: Identity): number =>
  untilMs === undefined ? waitMs : Math.min(waitMs, Math.max(0, untilMs - performance.now()))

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
