import { parseJson } from './failure.js'

/** A message whose type the program has not named. */
export interface Content {
  // biome-ignore lint/suspicious/noExplicitAny: like the result of JSON.parse
  readonly [name: string]: any
}

export interface Message<Body = Content, Channel extends string = string> {
  readonly type: 'message'
  /** Of a message on several channels: the first in alphabetical order that this subscription includes. */
  readonly channel: Channel
  /** Present if the subscription includes several channels of this message. */
  readonly channels?: readonly string[]
  /** The published object, with the id that the node added. */
  readonly message: Body & { readonly message_id: string }
  /** Id of the message. It is also a cursor: reading from it returns the messages after this one. */
  readonly id: string
  /** True if the message belongs before earlier ones. It comes from the other side of a network split. */
  readonly late: boolean
  /** Trace of the publisher (W3C Trace Context). */
  readonly traceparent?: string
  /** The verified `sub` of the publisher's token. Present only if that token has the claim `"sender": true`. */
  readonly sender?: string
  /** The JSON of `message` exactly as published. Present only with the option `text`. */
  readonly text?: string
}

/** Reports that messages are missing at this position. */
export interface Gap {
  readonly type: 'gap'
  /**
   * `evicted`: no longer kept. `unknown_origin`: the cursor comes from nodes that this cluster does not know.
   * `other_log`: the cursor comes from another log.
   */
  readonly reason: string
  /** Id of the oldest message that is still kept. */
  readonly oldest?: string
  // These let a handler destructure any event.
  readonly channel?: undefined
  readonly message?: undefined
  readonly id?: undefined
}

/** An event of a subscription. */
export type Event<Body = Content> = Message<Body> | Gap

/** What a node sends on any transport. Each type has some of these members. */
export interface Frame
  extends Partial<
    Pick<Message, 'channel' | 'channels' | 'message' | 'late' | 'traceparent' | 'sender'> &
      Pick<Gap, 'reason' | 'oldest'>
  > {
  readonly type?: string
  readonly subscription?: number
  /** Of the request that this frame answers. */
  readonly id?: unknown
  readonly cursor?: string
  /** In the heartbeat of a poll: true if its cursor is not the present. */
  readonly more?: boolean
  readonly error?: { readonly code?: string; readonly message?: string }
  readonly retry_after?: number
}

/** Returns undefined for text that no node sends. A subscription must not take its cursor from such text. */
export const frameOf = (text: string): Frame | undefined => {
  const frame = parseJson(text) as Frame | null | undefined
  const cursor = frame?.type === 'message' ? frame.message?.message_id : (frame?.cursor ?? '')
  return (typeof frame?.type === 'string' || frame?.error) && typeof cursor === 'string' ? frame : undefined
}

/** Returns the event in a frame, if it has one. With the `text` of the frame, a message gets its own text. */
export const eventOf = (frame: Frame, text: string | undefined): Event | undefined => {
  const { type, channel = '', channels, message, late = false, traceparent, sender, reason = '', oldest } = frame
  if (type === 'gap') return { type, reason, ...(oldest !== undefined && { oldest }) }
  if (type !== 'message' || !message) return undefined
  const own = text === undefined ? undefined : memberOf(text, 'message')
  const event = { type, channel, message, id: message.message_id, late } as const
  if ((channels ?? traceparent ?? sender ?? own) === undefined) return event
  const attributes = { ...(traceparent && { traceparent }), ...(sender && { sender }) }
  return { ...event, ...(channels && { channels }), ...attributes, ...(own && { text: own }) }
}

// The functions below extract parts of JSON text that `JSON.parse` has accepted, without changing a byte.
// Parsing and serializing would change numbers beyond 2^53 and drop repeated keys.

/** Returns the texts between the commas and colons of an array or object: its elements, or names and values in turn. */
const partsOf = (text: string): readonly string[] => {
  const parts: string[] = []
  let depth = 0
  let start = 0
  for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g)) {
    if (token === '[' || token === '{') depth++
    if (depth === 1 && token.length === 1) {
      parts.push(text.slice(start, index).trim())
      start = index + 1
    }
    if (token === ']' || token === '}') depth--
  }
  return parts.filter(Boolean)
}

/** Returns the text of a member of an object that a node has written. */
export const memberOf = (text: string, name: string): string | undefined => {
  const parts = partsOf(text)
  return parts.find((_, i) => i % 2 === 1 && parts[i - 1] === `"${name}"`)
}

/** Returns the text of each element of the array in the member `name`. */
export const elementsOf = (text: string, name: string): readonly string[] => partsOf(memberOf(text, name) ?? '')
