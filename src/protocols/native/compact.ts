// Compact message frames, for clients that connect with `compact=1`. Such a frame omits what the subscription's
// previous message has already said: the channel, and most of the id. docs/reference/http-api.md defines the format.
import type { DeliveredMessage } from '../../core/step.js'

/** What a client remembers of a subscription's previous message. */
export type Previous = Pick<DeliveredMessage, 'channel' | 'id'>

const dot = 0x2e

/**
 * Returns the start of a message's compact frame, which the payload follows as in a plain frame. Returns undefined if
 * the message needs a plain frame.
 */
export const compactHead = (
  subscription: number | undefined,
  message: DeliveredMessage,
  previous: Previous | undefined,
): string | undefined => {
  const { id, channel, channels, head } = message
  if (channel !== previous?.channel || channels || head !== '' || id.length !== previous.id.length) return undefined
  let changes = ''
  let differs = false
  for (let i = 0; i < id.length; i++) {
    const code = id.charCodeAt(i)
    const before = previous.id.charCodeAt(i)
    if ((code === dot) !== (before === dot)) return undefined
    differs = code !== dot && (differs || code !== before)
    if (differs || code === dot) changes += id[i]
  }
  return `${subscription} ${changes} `
}

/**
 * Does the same for the messages of one subscription in the response to a poll. That response stays JSON, so the name
 * of a compact frame's first property says what the start of the frame says on a push connection.
 */
export const compactPollHeads = (subscription: number, messages: readonly DeliveredMessage[]): (string | undefined)[] =>
  messages.map((message, i) => {
    const head = compactHead(subscription, message, messages[i - 1])
    return head && `{"${head.trimEnd()}":{`
  })
