// The events of a subscription, and how they are read from the frames that a node sends.
import { frameSeparator } from '../../../shared/frame-separator.js'
import { parseJson } from '../../../shared/parse-json.js'
import { type BinaryFrame, type Payload, readBinaryFrames } from './binary-frames.js'
import { joinBytes } from './bytes.js'

/** The type of a message for which the application has not declared a type: any JSON object. */
export interface Content {
  // biome-ignore lint/suspicious/noExplicitAny: like the result of JSON.parse
  readonly [name: string]: any
}

export interface Message<Body = Content, Channel extends string = string> {
  readonly type: 'message'
  /**
   * The message's channel. If the message was published to several channels, this is the first in alphabetical order
   * among those that the subscription includes.
   */
  readonly channel: Channel
  /**
   * For a message that was published to several channels: those of them that this subscription covers. Present only if
   * the subscription covers more than one of them.
   */
  readonly channels?: readonly string[]
  /**
   * The published object, plus the `message_id` that the node added, or the `Uint8Array` of a binary message. Binary
   * and ephemeral messages lack that field.
   */
  readonly message: Body & { readonly message_id: string }
  /**
   * The id of the message. The id is also a cursor: pass it as the option `from` to resume after this message. An
   * ephemeral message has no id of its own, and repeats the subscription's cursor.
   */
  readonly id: string
  /** Present if the message was published as ephemeral. No node has stored it. */
  readonly ephemeral?: true
  /** For an ephemeral message: an opaque name of its sender, and its ascending number among that sender's messages. */
  readonly producer?: string
  readonly sequence?: number
  /** For an ephemeral message: the milliseconds from its arrival until it expires. */
  readonly ttlMs?: number
  /** Always false: messages never arrive out of order. */
  readonly late: boolean
  /** The publisher's `traceparent` header (W3C Trace Context), if the publisher sent one. */
  readonly traceparent?: string
  /** The verified `sub` of the publisher's token. Present only if that token has the claim `"sender": true`. */
  readonly sender?: string
  /** The JSON of `message` exactly as published. Present only with the option `text`, and not for bytes. */
  readonly text?: string
}

/** An event that tells the subscriber that messages are missing at this point, so that it can reload its state. */
export interface Gap {
  readonly type: 'gap'
  /**
   * Why messages are missing:
   * - `evicted`: the messages are no longer retained.
   * - `purged`: the messages were removed by `purge`.
   * - `unknown_cursor`: the subscription's cursor refers to nodes that this cluster does not know.
   * - `log_replaced`: the cursor comes from another cluster or another JetStream stream.
   * - `data_lost`: acknowledged messages may be gone. The nodes that held them died before the others had copied them,
   *   a majority restarted together or was removed, or two clusters met and one discarded its messages.
   */
  readonly reason: 'evicted' | 'purged' | 'unknown_cursor' | 'log_replaced' | 'data_lost' | (string & {})
  /** The id of the oldest message that is still retained. */
  readonly oldest?: string
  // A gap has no `channel`, `message` or `id`. These properties are declared only so that a TypeScript handler can
  // destructure any event.
  readonly channel?: undefined
  readonly message?: undefined
  readonly id?: undefined
}

/** An event that a subscription delivers: a message, or a gap that reports missing messages. */
export type BusEvent<Body = Content> = Message<Body> | Gap

/** A JSON frame that a node sends on any transport. The frame's `type` determines which fields are present. */
export interface Frame
  extends Partial<
    Pick<
      Message,
      'channel' | 'channels' | 'message' | 'traceparent' | 'sender' | 'ephemeral' | 'producer' | 'sequence'
    > &
      Pick<Gap, 'reason' | 'oldest'>
  > {
  readonly type?: string
  readonly subscription?: number
  /** The id of the client's request to which this frame responds. */
  readonly id?: unknown
  readonly cursor?: string
  /** The seconds until an ephemeral message expires. */
  readonly ttl?: number
  /** True for a binary message. `parseFrame` adds its `bytes`. */
  readonly binary?: true
  bytes?: Uint8Array
  /**
   * True if the node has more messages than fit into a long poll's response. Appears only in the heartbeat frame at the
   * end of that response.
   */
  readonly more?: boolean
  readonly error?: { readonly code?: string; readonly message?: string }
  readonly retry_after?: number
}

/**
 * Parses a frame. Returns undefined if the text does not look like a node's frame, so that the client never takes a
 * cursor from something like a proxy's error page. `payload` is given if the frame has arrived as a binary frame.
 */
export const parseFrame = (text: string, payload?: Payload): Frame | undefined => {
  const frame = parseJson(text) as Frame | null | undefined
  const hasTypeOrError = typeof frame?.type === 'string' || frame?.error
  if (!frame || !hasTypeOrError) return undefined
  // An ordinary message must have an id. In other frames, the cursor is optional.
  const cursor = frame.type === 'message' && !frame.ephemeral ? frame.message?.message_id : (frame.cursor ?? '')
  if (typeof cursor !== 'string') return undefined
  try {
    if (frame.binary) frame.bytes = (payload as Uint8Array | undefined) ?? joinBytes(atob(frame.message?.base64))
    return frame
  } catch {
    return undefined
  }
}

/** The content of a WebSocket message, or the data of a server-sent event. */
export type Received = string | Uint8Array

const isOneTextFrame = (data: Received): data is string => typeof data === 'string' && !data.includes(frameSeparator)

/** Returns the frames in these WebSocket messages, each of which may hold a whole delivery. */
export const splitFrames = (messages: readonly Received[]): readonly (string | BinaryFrame)[] =>
  messages.every(isOneTextFrame) ? messages : messages.flatMap(splitMessage)

/** Splits one WebSocket message. A malformed one becomes a text that `parseFrame` refuses. */
const splitMessage = (data: Received): readonly (string | BinaryFrame)[] => {
  try {
    return typeof data === 'string' ? data.split(frameSeparator) : readBinaryFrames(data)
  } catch {
    return ['']
  }
}

/** Matches the start of a compact frame: the number of its subscription, and how its id differs from the last id. */
const compactStart = /^(?:\{")?(\d+) ([^ "]+)(?: |":\{)/

/**
 * Turns a compact frame of a push connection or a poll into the plain frame that it stands for, and returns any other
 * text unchanged. `subscriptions` has the channel and id of each subscription's previous message.
 * docs/reference/http-api.md defines the format.
 */
export const expandFrame = (
  text: string,
  subscriptions: ReadonlyMap<number, { readonly lastChannel: string; readonly lastId: string }>,
): string => {
  const match = compactStart.exec(text)
  if (!match) return text
  const [start, number, changes = ''] = match
  const { lastChannel = '', lastId = '' } = subscriptions.get(Number(number)) ?? {}
  const message = `{"message_id":"${applyChanges(lastId, changes)}",${text.slice(start.length)}`
  return `{"type":"message","subscription":${number},"channel":${JSON.stringify(lastChannel)},"message":${message}`
}

/**
 * Replaces the end of each dot-separated part of an id with the corresponding part of `changes`. For example, the id
 * `abc.def` with the changes `x.yz` becomes `abx.dyz`. This runs for each message, so it avoids splitting into arrays.
 */
const applyChanges = (id: string, changes: string): string => {
  let result = ''
  let partStart = 0
  let changeStart = 0
  while (changeStart <= changes.length) {
    const partEnd = findPartEnd(id, partStart)
    const changeEnd = findPartEnd(changes, changeStart)
    const unchangedEnd = partEnd - (changeEnd - changeStart)
    result += id.slice(partStart, unchangedEnd) + changes.slice(changeStart, changeEnd)
    partStart = partEnd
    changeStart = changeEnd
  }
  return result
}

/** Returns the index after the next dot. If no dot follows, the text is treated as if it ended with a dot. */
const findPartEnd = (text: string, from: number): number => {
  const dot = text.indexOf('.', from)
  return dot === -1 ? text.length + 1 : dot + 1
}

/**
 * Converts a frame to a message or gap event, or returns undefined for other frames. If the frame's raw `text` is
 * given, the event also gets the message's original JSON text. `cursor` is the id for an ephemeral message.
 */
export const createEvent = (frame: Frame, text: string | undefined, cursor = ''): BusEvent | undefined => {
  const { type, channel = '', channels, message, traceparent, sender, ephemeral, reason = '', oldest } = frame
  if (type === 'gap') return { type, reason, ...(oldest !== undefined && { oldest }) }
  if (type !== 'message' || !message) return undefined

  const id = ephemeral ? cursor : message.message_id
  const event: { -readonly [Name in keyof Message]: Message[Name] } = { type, channel, message, id, late: false }
  const messageText = text && !frame.bytes && extractProperty(text, 'message')
  if (frame.bytes) event.message = frame.bytes as Message<Uint8Array>['message']
  if (channels) event.channels = channels
  if (traceparent) event.traceparent = traceparent
  if (sender) event.sender = sender
  if (ephemeral) {
    const { producer = '', sequence = 0, ttl = Number.POSITIVE_INFINITY } = frame
    Object.assign(event, { ephemeral, producer, sequence, ttlMs: Math.round(1000 * ttl) })
  }
  if (messageText) event.text = messageText
  return event
}

// The functions below extract parts of JSON text that `JSON.parse` has accepted, without changing a byte.
// Parsing and serializing would change numbers beyond 2^53 and drop repeated keys.

/** Splits the text of a JSON array into its elements, or the text of an object into alternating names and values. */
const splitJson = (text: string): readonly string[] => {
  const parts: string[] = []
  let depth = 0
  let start = 0
  // Match whole strings too, so that brackets and commas inside a string are skipped.
  for (const { 0: token, index } of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]/g)) {
    if (token === '[' || token === '{') depth++
    const isTopLevelPunctuation = depth === 1 && token.length === 1
    if (isTopLevelPunctuation) {
      parts.push(text.slice(start, index).trim())
      start = index + 1
    }
    if (token === ']' || token === '}') depth--
  }
  return parts.filter(Boolean)
}

/** Returns the JSON text of one property of an object, exactly as the node has sent it. */
export const extractProperty = (text: string, name: string): string | undefined => {
  const parts = splitJson(text)
  for (let i = 0; i < parts.length; i += 2) {
    if (parts[i] === `"${name}"`) return parts[i + 1]
  }
  return undefined
}

/** Returns the JSON text of each element of the array in the property `name`. */
export const extractElements = (text: string, name: string): readonly string[] =>
  splitJson(extractProperty(text, name) ?? '')
