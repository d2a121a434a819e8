import { fromText } from '../../api/poll.js'
import { decoded } from '../../api/routes.js'
import type { From } from '../../core/protocol.js'
import { checkChannel, refuse } from '../../json/fields.js'
import type { HttpOptions } from '../limits.js'

export interface Wanted {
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

/** `channel=a&channel=b&from=now|earliest|id`. The last event id counts before `from`. Other parameters are ignored. */
export const readQuery = (query: string, options: HttpOptions): Wanted => {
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
      if (from !== undefined) refuse('from stands there twice')
      from = fromText(textOf(value))
    } else if (value !== '' && isLastEventId(name)) {
      // The last one counts, because clients append theirs to the URL.
      lastEventId = textOf(value)
    }
  }
  return { channels: [...channels], from: lastEventId === '' ? from : fromText(lastEventId) }
}
