// Numbered subscriptions, which let one connection carry many subscriptions with separate cursors. WebSocket, SSE and
// long polling all use this file to parse subscriptions and to encode their frames. An error in one subscription ends
// only that subscription.

import { isBinary } from '../../../core/log/record.js'
import { countMessages } from '../../../core/results.js'
import type { Delivery, From } from '../../../core/step.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { NodeError } from '../../../shared/errors.js'
import type { Authorized } from '../../http/base-request.js'
import type { ErrorResponse } from '../../http/errors.js'
import type { HttpOptions } from '../../http/limits.js'
import { LongPoll } from '../../http/long-poll.js'
import type { PushConnection } from '../../http/push/connection.js'
import type { Format, SubscriptionTransport } from '../../http/push/subscription.js'
import type { HttpRequest } from '../../http/request.js'
import { json } from '../../http/response.js'
import { formatFrom, parseFrom } from '../../http/start-position.js'
import { FrameBatch, isCompressible } from '../../http/websocket/frame-batch.js'
import {
  envelopeReaders,
  Fields,
  isNull,
  readInteger,
  readList,
  readString,
  refuse,
  UnknownFieldError,
} from '../../json/fields.js'
import type { JsonReader } from '../../json/reader.js'
import { toByteString } from '../../json/to-byte-string.js'
import { type Output, RopeBuilder, wrapOutput } from '../../runtime/rope.js'
import {
  encodeEphemeral,
  encodeMessageEnd,
  encodeMessageStart,
  encodePayloadRest,
  readTokens,
  subscribeReaders,
} from '../subscribing.js'
import { SubscriptionQuota, SubscriptionSet, tooMany, type UnvalidatedSubscribeRequest } from '../subscription-set.js'
import { addBinaryFrame, addEphemeralFrame, type PreviousEphemeral } from './binary-frames.js'
import { type CompactLevel, encodeCompactHead, type Previous, readCompactLevel } from './compact.js'

/**
 * Reads the position from which a subscription starts: a cursor, or a keyword such as `earliest`. `null` means `now`.
 */
export const readFrom = (reader: JsonReader): From => {
  if (isNull(reader)) return 'now'
  if (reader.kind !== 'string') throw new NodeError('bad_cursor', 'cursor must be a string')
  return parseFrom(reader.string())
}

/** Reads the number that the client has given a subscription. */
export const readSubscriptionId = (reader: JsonReader): number =>
  readInteger(reader, 'subscription', { min: 0, max: Number.MAX_SAFE_INTEGER })

/** One numbered subscription of a request. */
export interface NumberedSubscribeRequest extends UnvalidatedSubscribeRequest {
  readonly subscription: number
  readonly from: From
}

const subscriptionReaders = {
  subscription: readSubscriptionId,
  channels: (reader: JsonReader) => readList(reader, 'channels', () => readString(reader, 'a channel')),
  from: readFrom,
  tokens: readTokens,
  ...subscribeReaders,
}

export const subscribeRequestFields = new Fields(subscriptionReaders)

export const subscribeFrameFields = new Fields({ ...envelopeReaders, ...subscriptionReaders })

const numberField = new Fields({ subscription: readSubscriptionId }, { isLenient: true })

/** How a transport delimits JSON frames. */
export interface Framing {
  /** Appends one frame, whose JSON is the concatenation of `before`, `middle` and `after`. */
  add(builder: RopeBuilder, before: ByteString, middle: ByteString, after: ByteString): void
  /** Wraps a group of frames for sending, for example in an HTTP chunk. */
  wrap(frames: Output): Output
  /** True if the frames are WebSocket messages, which a `FrameBatch` can compress and join. */
  readonly isWebSocket?: boolean
}

/**
 * Limits the cache of encoded frames to this many variants of one batch of messages. Each frame contains the number
 * that the client gave its subscription, so every distinct number needs its own variant. Most clients use the same few
 * numbers.
 */
const maxCached = 64

/**
 * Encodes deliveries as the frames of one transport. The frames of the latest delivery are cached, because the same
 * delivery often goes to many subscribers.
 */
export class Frames {
  #delivery: Delivery | undefined
  /** The channel and id of the last message of `#delivery`. Set only if the frames are compact. */
  #last: Previous | undefined
  /** The last ephemeral message of `#delivery`, without its payload. Set only if it has binary frames. */
  #lastEphemeral: PreviousEphemeral | undefined
  /**
   * The encodings of `#delivery`. They differ by the subscription's number, and by the previous messages to which
   * compact and binary frames refer.
   */
  #cached: {
    readonly previousId: string | undefined
    readonly previousEphemeral: PreviousEphemeral | undefined
    readonly subscription: number | undefined
    readonly body: Output | FrameBatch
  }[] = []
  /** The encoders for the values of `compact` and `binary`, which are created on first use. */
  readonly #variants = new Map<string, Frames>()

  constructor(
    private readonly framing: Framing,
    private readonly level?: CompactLevel,
    private readonly allowsBinary = false,
  ) {}

  /** Returns the encoder for the compact and binary frames that the client's query allows. */
  negotiate({ query }: HttpRequest): Frames {
    const level = readCompactLevel(query)
    const allowsBinary = query.split('&').includes('binary=1')
    if (!level && !allowsBinary) return this
    return this.#variants.getOrInsertComputed(
      `${level} ${allowsBinary}`,
      () => new Frames(this.framing, level, allowsBinary),
    )
  }

  /**
   * Builds one frame for a subscription. The frame has the fields `type` and `subscription`, followed by the properties
   * of `object`, which is the text of a JSON object.
   */
  encodeFrame(type: string, subscription: number | undefined, object: ByteString): Output {
    const builder = new RopeBuilder()
    addFrame(this.framing, builder, encodeFrameStart(type, subscription), object)
    return this.framing.wrap(builder.end())
  }

  /**
   * Returns the format of one subscription. It remembers the subscription's previous message, to which compact frames
   * refer.
   */
  createFormat(subscription: number | undefined): Format {
    let previous: Previous | undefined
    let previousEphemeral: PreviousEphemeral | undefined
    return {
      encodeDelivery: (delivery, at) => {
        // Refer to the subscriber's previous message only if it was on the same channel. Nearly all such subscribers
        // have the same previous message, and all other subscribers share the frames that refer to no message. So a
        // broadcast normally needs only two encodings.
        const isUseful = previous && previous.channel === delivery.messages[0]?.channel
        const isEphemeralUseful = previousEphemeral && previousEphemeral.channel === delivery.ephemeral?.[0]?.channel
        const body = this.#encodeDelivery(
          subscription,
          delivery,
          at,
          isUseful ? previous : undefined,
          isEphemeralUseful ? previousEphemeral : undefined,
        )
        previous = this.#last
        previousEphemeral = this.#lastEphemeral
        return body
      },
      encodeHeartbeat: (cursor) => {
        // Forget the previous message. Its id may be a slice of a long string, which an idle subscription would
        // otherwise keep in memory.
        previous = undefined
        return this.encodeFrame('heartbeat', subscription, encodeJson({ cursor }))
      },
    }
  }

  /**
   * Returns the frames of a delivery for one subscription, from the cache if another subscriber has needed the same
   * ones. `at` is the subscriber's cursor before the delivery, and the other arguments are the messages to which
   * the frames may refer.
   */
  #encodeDelivery(
    subscription: number | undefined,
    delivery: Delivery,
    at: string,
    previous: Previous | undefined,
    previousEphemeral: PreviousEphemeral | undefined,
  ): Output | FrameBatch {
    if (this.#delivery !== delivery) {
      const last = this.level ? delivery.messages.at(-1) : undefined
      this.#delivery = delivery
      this.#last = last && { channel: last.channel, id: last.id }
      this.#lastEphemeral = this.allowsBinary ? copyLastEphemeral(delivery) : undefined
      this.#cached = []
    }

    const previousId = previous?.id
    for (const each of this.#cached) {
      const hasSamePrevious = each.previousId === previousId && each.previousEphemeral === previousEphemeral
      if (each.subscription === subscription && hasSamePrevious) return each.body
    }

    const builder = new RopeBuilder()
    const batch = this.#createBatch(delivery)
    const binaryBatch = this.allowsBinary ? batch : undefined
    const style = { isCompact: this.level !== undefined, binaryBatch, previous, previousEphemeral }
    addDelivery(batch ?? this.framing, builder, subscription, delivery, at, style)
    const body = batch ?? this.framing.wrap(builder.end())
    // A gap frame has the subscriber's own cursor, so it cannot be shared.
    if (!delivery.gap && this.#cached.length < maxCached)
      this.#cached.push({ subscription, previousId, previousEphemeral, body })
    return body
  }

  /** Returns a batch if the frames of a delivery are WebSocket messages that may be compressed, joined or binary. */
  #createBatch(delivery: Delivery): FrameBatch | undefined {
    if (!this.framing.isWebSocket) return undefined
    const isJoined = this.level === 2 && countMessages(delivery) > 1
    if (isJoined) return new FrameBatch(true)
    const hasBinaryFrames = this.allowsBinary && (delivery.ephemeral !== undefined || delivery.messages.some(isBinary))
    return hasBinaryFrames || isCompressible(delivery) ? new FrameBatch() : undefined
  }
}

/** Returns what later frames may refer to. It has no payload, which an idle subscription would keep in memory. */
const copyLastEphemeral = ({ ephemeral }: Delivery): PreviousEphemeral | undefined => {
  const last = ephemeral?.at(-1)
  if (!last) return undefined
  const { channel, channels, producer, attributes } = last
  return { channel, producer, attributes, ...(channels && { channels }) }
}

/**
 * The subscriptions of one WebSocket or SSE connection, indexed by the numbers that the client has given them. Each
 * subscription is a `PushSubscription`, and all of them write to the connection's one socket.
 */
export class Subscriptions extends SubscriptionSet<number> {
  constructor(
    pushConnection: PushConnection,
    private readonly frames: Frames,
  ) {
    super(pushConnection)
  }

  /**
   * Starts a subscription, replacing any earlier subscription with the same number. A refusal is sent as an error
   * frame.
   */
  add(subscribeRequest: NumberedSubscribeRequest): void {
    const { subscription } = subscribeRequest
    const { socket, isClosed } = this.pushConnection
    if (isClosed) return
    // A client that resumes gets `subscribed`, its missed messages and `caught_up` in one packet.
    const isResuming = subscribeRequest.from !== 'now'
    if (isResuming) socket.cork()
    try {
      const opened = this.open(subscription, subscribeRequest, this.#createTransport(subscription))
      opened.subscription.follow(opened.authorized, subscribeRequest.from)
    } catch (error) {
      this.#refuse(subscription, this.pushConnection.request.toRefusal(error))
    } finally {
      if (isResuming) socket.uncork()
    }
  }

  /** Returns the callbacks that send the events of this subscription as frames with its number. */
  #createTransport(subscription: number): SubscriptionTransport {
    const { pushConnection, frames } = this
    return {
      format: frames.createFormat(subscription),
      onStarted: (cursor) =>
        pushConnection.write(frames.encodeFrame('subscribed', subscription, encodeJson({ cursor }))),
      onCaughtUp: (cursor) =>
        pushConnection.write(frames.encodeFrame('caught_up', subscription, encodeJson({ cursor }))),
      end: (refusal) => this.#refuse(subscription, refusal),
    }
  }

  /** Removes a subscription, and sends the client an error frame for it. */
  #refuse(subscription: number, refusal: ErrorResponse): void {
    const { request } = this.pushConnection
    this.remove(subscription)
    request.context.counters.recordRefusal(refusal, request.logContext)
    if (refusal.code === 'not_ready') this.pushConnection.wasRefused = true
    this.pushConnection.write(this.frames.encodeFrame('error', subscription, refusal.body))
  }
}

/**
 * Once a poll's response has reached this size, the results of the remaining subscriptions are left out. Their cursors
 * do not advance, so the next poll gets their messages.
 */
const maxResponseBytes = 2 ** 20

/** A long poll that carries several numbered subscriptions. Its response is a list of frames. */
export class PollOfMany extends LongPoll<NumberedSubscribeRequest> implements Framing {
  readonly #quota = new SubscriptionQuota(this.request)
  readonly #body = new RopeBuilder()
  #size = 0

  protected authorize(subscribeRequest: NumberedSubscribeRequest): Authorized {
    return this.#quota.acquire(subscribeRequest)
  }

  /**
   * Adds the frames of one subscription's result: an error, or its messages and then a heartbeat with its cursor.
   * Returns true if the response is full.
   */
  protected addResult({ subscription, from }: NumberedSubscribeRequest, result: Delivery | ErrorResponse): boolean {
    if ('status' in result) {
      this.request.context.counters.recordRefusal(result, this.request.logContext)
      addFrame(this, this.#body, encodeFrameStart('error', subscription), result.body)
    } else {
      const { cursor, more } = result
      addDelivery(this, this.#body, subscription, result, formatFrom(from))
      addFrame(this, this.#body, encodeFrameStart('heartbeat', subscription), encodeJson({ cursor, more }))
    }
    return this.#size >= maxResponseBytes
  }

  protected override respond(): void {
    this.request.respond(200, json, this.wrap(this.#body.end()))
  }

  /** Appends one frame to the response's JSON array, and counts its size. */
  add(builder: RopeBuilder, before: ByteString, middle: ByteString, after: ByteString): void {
    builder.add(this.#size > 0 ? `,${before}` : before)
    builder.add(middle)
    builder.add(after)
    this.#size += before.length + middle.length + after.length
  }

  wrap(frames: Output): Output {
    return wrapOutput('{"frames":[', frames, this.request.connection.isLeaving ? '],"moved":true}' : ']}')
  }
}

/** Fills in the defaults of a parsed subscription. Throws NodeError if it has no number. */
const toSubscribeRequest = ({
  subscription,
  channels = [],
  from = 'now',
  ...rest
}: Partial<NumberedSubscribeRequest>): NumberedSubscribeRequest =>
  subscription === undefined
    ? refuse('each item of subscriptions needs a number in the field subscription')
    : { subscription, channels, from, ...rest }

/** Returns a subscription that will be refused with `fault`. Throws NodeError if it is not JSON or has no number. */
const readFaulty = (reader: JsonReader, fault: unknown): NumberedSubscribeRequest => ({
  ...toSubscribeRequest(numberField.read(reader, 'a subscription', undefined)),
  fault,
})

/**
 * Parses a `subscribe` frame. If a field is invalid or unknown, the result has that error as `fault`, so that only this
 * subscription is refused.
 */
export const readSubscribeFrame = (reader: JsonReader, options: HttpOptions): NumberedSubscribeRequest =>
  reader.attempt(
    () => toSubscribeRequest(subscribeFrameFields.read(reader, 'a subscription', options)),
    (fault) => readFaulty(reader, fault),
  )

/**
 * Parses one subscription of an HTTP request. An invalid value, which may come from a user, refuses only this
 * subscription. An unknown field is a fault of the program, and refuses the whole request.
 */
const readSubscribeRequest = (reader: JsonReader, options: HttpOptions): NumberedSubscribeRequest =>
  reader.attempt(
    () => toSubscribeRequest(subscribeRequestFields.read(reader, 'a subscription', options)),
    (fault) => {
      if (fault instanceof UnknownFieldError) throw fault
      return readFaulty(reader, fault)
    },
  )

/** Parses the list `subscriptions` in the body of a long poll or an SSE request. */
export const readSubscriptions = (reader: JsonReader, options: HttpOptions): readonly NumberedSubscribeRequest[] => {
  const all = readList(reader, 'subscriptions', () => readSubscribeRequest(reader, options))
  // A request with too many subscriptions normally gets an error for each excess subscription only. Refuse the whole
  // request if it has more than twice the allowed number.
  if (all.length > 2 * options.maxSubscriptionsPerConnection) throw tooMany(options)
  return all.length > 0 ? all : refuse('subscriptions must not be empty')
}

/**
 * Returns the start of a frame's JSON. `subscription` is the number that the client gave the subscription. It is
 * undefined if the client subscribed through the WebSocket's URL, which assigns no number.
 */
const encodeFrameStart = (type: string, subscription: number | undefined): ByteString =>
  subscription === undefined ? `{"type":"${type}",` : `{"type":"${type}","subscription":${subscription},`

/** Appends a frame that begins with `start` and continues with the properties of the JSON object `object`. */
const addFrame = (framing: Framing | FrameBatch, builder: RopeBuilder, start: ByteString, object: ByteString): void => {
  // Drop the opening brace of `object`. If it has no properties, drop the comma at the end of `start`, too.
  const before = object === '{}' ? start.slice(0, -1) : start
  if (framing instanceof FrameBatch) framing.add(before + object.slice(1))
  else framing.add(builder, before, '', object.slice(1))
}

const encodeJson = (members: object): ByteString => toByteString(JSON.stringify(members))

/** Which short forms the frames of a delivery may have, and the messages to which the first ones may refer. */
interface FrameStyle {
  readonly isCompact?: boolean
  /** The batch that takes the frames, if the client accepts binary ones. */
  readonly binaryBatch?: FrameBatch | undefined
  readonly previous?: Previous | undefined
  readonly previousEphemeral?: PreviousEphemeral | undefined
}

/**
 * Appends the frames for a batch of messages. If the client has missed earlier messages, a `gap` frame comes first.
 * When messages follow the `gap` frame, it carries the client's unchanged cursor (`at`), so a client that disconnects
 * right after the `gap` frame is told about the gap again.
 */
const addDelivery = (
  framing: Framing | FrameBatch,
  builder: RopeBuilder,
  subscription: number | undefined,
  delivery: Delivery,
  at: string,
  style: FrameStyle = {},
): void => {
  const { isCompact, binaryBatch } = style
  let { previous, previousEphemeral } = style
  const { gap, messages, ephemeral, cursor } = delivery
  if (gap) {
    const members = { ...gap, cursor: messages.length > 0 ? at : cursor }
    addFrame(framing, builder, encodeFrameStart('gap', subscription), encodeJson(members))
  }

  const start = encodeFrameStart('message', subscription)
  for (const message of messages) {
    if (binaryBatch && isBinary(message)) {
      addBinaryFrame(binaryBatch, subscription ?? 0, message)
    } else {
      const head = isCompact && encodeCompactHead(subscription, message, previous)
      // Only `prefix` has the subscription's number, so all subscribers can share the compressed form of the rest.
      const prefix = head || start
      const fields = head ? '' : encodeMessageStart(message)
      const payload = encodePayloadRest(message)
      const end = encodeMessageEnd(message)
      if (framing instanceof FrameBatch)
        framing.addMessage(message, head ? 'compact' : 'plain', prefix, fields + payload + end)
      else framing.add(builder, prefix + fields, payload, end)
    }
    previous = message
  }

  if (!ephemeral) return
  for (const message of ephemeral) {
    if (binaryBatch) addEphemeralFrame(binaryBatch, subscription ?? 0, message, previousEphemeral)
    else if (framing instanceof FrameBatch) framing.addMessage(message, 'plain', start, encodeEphemeral(message))
    else framing.add(builder, start + encodeEphemeral(message), '', '')
    previousEphemeral = message
  }
}
