// Parses the query string of an SSE or WebSocket request, which names the channels and the position to start from.
import type { From } from '../../../core/step.js'
import type { HttpOptions } from '../../http/limits.js'
import { checkChannel } from '../../http/names.js'
import { isLastEventId } from '../../http/query-parameters.js'
import { decodePart } from '../../http/router.js'
import { parseFrom } from '../../http/start-position.js'
import { refuse } from '../../json/fields.js'
import type { SubscribeRequest } from '../subscribing.js'

/** The channels, patterns, room membership and start position in the query string of an SSE or WebSocket request. */
export interface UrlSubscribeRequest extends SubscribeRequest {
  readonly from: From | undefined
}

/** Decodes one value of a query string, in which a space may be written as `+`. */
export const decodeQueryValue = (part: string): string => decodePart(part.replaceAll('+', '%20'))

/** The parameters of a URL that can open a subscription. A proxy may add `resumes`. */
export const subscribeParameters = [
  'channel',
  'pattern',
  'from',
  'lastEventId',
  'member',
  'presence_session',
  'info',
  'ticket',
  'resumes',
]

/** The parameters of a connection with numbered subscriptions. */
export const multiplexParameters = ['compact', 'ping', 'known', 'server']

/** True for the parameters that may be given only once. */
const isSingleValued = (name: string) =>
  name === 'from' || name === 'member' || name === 'presence_session' || name === 'info'

/**
 * Parses a query of the form
 * `channel=a&channel=b&pattern=c*&member=ann&presence_session=x&info={}&from=now|earliest|last|id`. A parameter with
 * the last event id takes priority over `from`. The names of the parameters have been checked.
 */
export const readQuery = (query: string, options: HttpOptions): UrlSubscribeRequest => {
  const channels = new Set<string>()
  const patterns: string[] = []
  const singleValues: { from?: string; member?: string; presence_session?: string; info?: string } = {}
  let lastEventId = ''

  for (const pair of query.split('&')) {
    const [name = '', ...rest] = pair.split('=')
    const value = rest.join('=')
    if (name === 'channel') {
      channels.add(checkChannel(decodeQueryValue(value), options))
      if (channels.size > options.maxChannelsPerRequest) refuse(`at most ${options.maxChannelsPerRequest} channels`)
    } else if (name === 'pattern') patterns.push(decodeQueryValue(value))
    else if (isSingleValued(name)) {
      if (singleValues[name] !== undefined) refuse(`${name} is given twice`)
      singleValues[name] = decodeQueryValue(value)
    } else if (value !== '' && isLastEventId(name)) {
      // If the last event id is given several times, use the final value, because a reconnecting client appends its
      // current id to the original URL.
      lastEventId = decodeQueryValue(value)
    }
  }

  const from = lastEventId || singleValues.from
  const hasNames = channels.size > 0 || patterns.length > 0
  const hasDetails =
    from !== undefined || singleValues.info !== undefined || singleValues.presence_session !== undefined
  // Otherwise a position in the URL of a WebSocket would seem to apply to the subscriptions of its frames.
  if (hasDetails && !hasNames) refuse('from, info and presence_session in a URL need a channel or a pattern there')

  return {
    ...singleValues,
    channels: [...channels],
    ...(patterns.length > 0 && { patterns }),
    from: from === undefined ? undefined : parseFrom(from),
  }
}
