// Compact message frames, for clients that connect with `compact`. Such a frame omits what the subscription's
// previous message has already said: the channel, and most of the id. docs/reference/http-api.md defines the format.
import type { DeliveredMessage } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'

/** What a client remembers of a subscription's previous message. */
export type Previous = Pick<DeliveredMessage, 'channel' | 'id'>

/** The value of the parameter `compact`. Level 2 also joins the frames of a delivery into one WebSocket message. */
export type CompactLevel = 1 | 2

const levels: readonly CompactLevel[] = [1, 2]

export const readCompactLevel = (query: string): CompactLevel | undefined => {
  const parameters = query.split('&')
  return levels.find((level) => parameters.includes(`compact=${level}`))
}

const dot = 0x2e

/**
 * Returns the start of a message's compact frame, which the payload follows as in a plain frame. Returns undefined if
 * the message needs a plain frame.
 */
export const encodeCompactHead = (
  subscription: number | undefined,
  message: DeliveredMessage,
  previous: Previous | undefined,
): ByteString | undefined => {
  const { id, channel, channels, head } = message
  if (channel !== previous?.channel || id.length !== previous.id.length) return undefined
  // A compact frame has no place for a list of channels, and stands for a payload that begins with a `message_id`.
  if (channels || head !== '') return undefined

  // An id consists of parts that are separated by dots. Keep the dots, and keep each part only from its first character
  // that differs from the previous id. That works only if both ids have their dots in the same places.
  let changes = ''
  let differs = false
  for (let i = 0; i < id.length; i++) {
    const code = id.charCodeAt(i)
    const before = previous.id.charCodeAt(i)
    const isDot = code === dot
    const wasDot = before === dot
    if (isDot !== wasDot) return undefined
    if (isDot) differs = false
    else if (code !== before) differs = true
    if (differs || isDot) changes += id[i]
  }
  return `${subscription} ${changes} `
}

/**
 * Returns the compact start of each message of one subscription in the response to a poll, or undefined where a message
 * needs a plain frame. That response must stay JSON, so the result of `encodeCompactHead` becomes the name of a
 * property.
 */
export const encodeCompactPollHeads = (
  subscription: number,
  messages: readonly DeliveredMessage[],
): (string | undefined)[] =>
  messages.map((message, i) => {
    const head = encodeCompactHead(subscription, message, messages[i - 1])
    return head && `{"${head.trimEnd()}":{`
  })
