// The WebSocket protocol at `/{tenant}/bus/socket`: the upgrade, and one `WebSocketProtocol` for each socket. A
// socket carries subscriptions, publishes and token renewals as JSON frames, and handles a client's frames in the order
// in which they arrive. Publishes and subscriptions go through the same code as their HTTP counterparts.

import { isPatternName, plainName } from '../../../core/channels/names.js'
import type { ByteString } from '../../../shared/byte-string.js'
import { type Code, errorRowOf, errorTable } from '../../../shared/errors.js'
import type { BaseRequest } from '../../http/base-request.js'
import type { Directory } from '../../http/directory.js'
import { checkReady, type ErrorResponse, shedding, toErrorResponse } from '../../http/errors.js'
import { promisesToResume } from '../../http/push/connection.js'
import type { PushRegistry } from '../../http/push/registry.js'
import type { EndReason, SubscriptionTransport } from '../../http/push/subscription.js'
import { refuseLastEventId } from '../../http/query-parameters.js'
import { checkBodySize, type HttpRequest, type Route } from '../../http/request.js'
import { encodeFrame } from '../../http/websocket/frames.js'
import { checkUpgrade, formatUpgrade, isWebSocketRequest, upgrade } from '../../http/websocket/upgrade.js'
import { envelopeReaders, Fields, readBoolean, readString, readStringOrInteger, refuse } from '../../json/fields.js'
import { JsonReader, TooManyValuesError } from '../../json/reader.js'
import { toByteString } from '../../json/to-byte-string.js'
import { encodeFrameHead } from '../../runtime/frame-head.js'
import { ClientSocket, createSocketContext, type SocketContext } from '../client-socket.js'
import { authorize } from '../subscribing.js'
import { type RawPayloads, splitBinaryRequest } from './binary-request.js'
import { KnownPublisher, publish, publishFrameFields, publishParsed } from './publish.js'
import { multiplexParameters, readQuery, subscribeParameters, type UrlSubscribeRequest } from './query.js'
import { isRepeatFrame, RepeatedPublish } from './repeated-publish.js'
import { Frames, readSubscribeFrame, readSubscriptionId, Subscriptions } from './subscriptions.js'

export const subprotocol = 'carillon.v1'

/** The close code for a binary frame of no known kind (RFC 6455, section 7.4.1). */
const unsupportedData = 1003

/** Returns the close code of an error. An error without its own is permanent, so the client is told not to retry. */
const closeCodeOf = (code: Code): number => errorRowOf(code).close ?? errorTable.bad_request.close

const maxId = 256

/** The bytes that a publish frame has in addition to the body of an HTTP request, apart from its id. */
const publishTypeBytes = '"type":"publish",'.length

/**
 * The headers of a publish frame. If the upgrade request's `Idempotency-Key` applied, every message on the socket would
 * get that same key, and count as a duplicate.
 */
const noHeaders = Object.freeze({})

/** The id that a client gives a request. The node's response carries the same id. */
type RequestId = string | number

const readRequestId = (reader: JsonReader): RequestId => {
  const id = readStringOrInteger(reader, 'id')
  return typeof id === 'number' || id.length <= maxId ? id : refuse(`an id is at most ${maxId} characters`)
}

const types = ['subscribe', 'unsubscribe', 'publish', 'authenticate'] as const

const readRequestType = (reader: JsonReader): (typeof types)[number] => {
  const text = readString(reader, 'type')
  return types.find((type) => type === text) ?? refuse(`type must be one of ${types.join(', ')}`)
}

const skipPayload = (reader: JsonReader): void => reader.skipAnyDepth()

const skipBatch = (reader: JsonReader): true => {
  skipPayload(reader)
  return true
}

/**
 * The fields that every request frame may have. Further fields depend on the request's type. The payloads of a publish
 * are checked later, so that a message that is nested too deeply is refused without closing the socket.
 */
export const requestFields = new Fields(
  {
    id: readRequestId,
    type: readRequestType,
    subscription: readSubscriptionId,
    ephemeral: (reader: JsonReader) => readBoolean(reader, 'ephemeral'),
    message: skipPayload,
    messages: skipBatch,
    state: skipPayload,
  },
  { isLenient: true },
)

type FrameFields = Partial<ReturnType<typeof requestFields.readBody>> & {
  /** The payloads of a binary request. */
  payloads?: RawPayloads
  /** For a repeat frame, the publish that it repeats, and its number among the repeats. */
  readonly repeat?: { readonly of: RepeatedPublish; readonly count: number }
}

export const tokenFields = new Fields({
  ...envelopeReaders,
  token: (reader: JsonReader) => readString(reader, 'token'),
})

export const unsubscribeFields = new Fields({ ...envelopeReaders, subscription: readSubscriptionId })

/** Splits a mixed list of channel names and patterns into the `channels` and `patterns` fields of a frame. */
const toChannelFields = (names: readonly string[]): object => {
  const patterns = names.filter(isPatternName).map(plainName)
  return patterns.length === 0
    ? { channels: names }
    : { channels: names.filter((name) => !isPatternName(name)), patterns }
}

/**
 * Builds a WebSocket frame that holds one JSON object: first the fields in `head`, then the fields of the JSON object
 * `body`.
 */
const encodeMergedFrame = (head: ByteString, body: ByteString): ByteString => encodeFrame(`{${head},${body.slice(1)}`)

const encodeIdField = (id: RequestId | undefined): ByteString =>
  id === undefined ? '' : `,"id":${typeof id === 'number' ? id : toByteString(JSON.stringify(id))}`

/** Returns a WebSocket text frame that contains the object as JSON. */
const encodeJsonFrame = (members: object): ByteString => encodeFrame(toByteString(JSON.stringify(members)))

/** Encodes messages for subscribers as WebSocket text frames. */
const frames = new Frames({
  add(builder, before, middle, after) {
    builder.add(encodeFrameHead(before.length + middle.length + after.length) + before)
    builder.add(middle)
    builder.add(after)
  },
  wrap: (body) => body,
  isWebSocket: true,
})

/** A ping without a payload (RFC 6455, section 5.5.2). */
const pingFrame = '\x89\x00'

/**
 * The format of the frames for a client that subscribed through the query string of the WebSocket's URL. Unlike other
 * frames, these carry no subscription number.
 */
const ownFormat = frames.createFormat(undefined)

const isPublisher = (query: string): boolean => query.split('&').includes('publisher=1')

/** One WebSocket, with its subscriptions and its requests. Responses carry the id of their request. */
class WebSocketProtocol extends ClientSocket<Subscriptions> implements SubscriptionTransport {
  /** The format of the primary subscription. */
  readonly format = ownFormat
  readonly isPublisher: boolean
  readonly #frames: typeof frames
  #publisher: KnownPublisher | undefined
  #repeated: RepeatedPublish | undefined
  /** Why the node has ended the socket, and the close code. The socket stays open until its publishes have responses. */
  #ending: { readonly refusal: ErrorResponse; readonly code: number } | undefined

  /** Creates the protocol handler of a new WebSocket. `request` is the HTTP upgrade request that opened it. */
  constructor(request: HttpRequest, context: SocketContext) {
    super(request, context, promisesToResume(request))
    this.isPublisher = isPublisher(request.query)
    this.#frames = frames.negotiate(request)
  }

  protected ping(): void {
    this.pushConnection.write(pingFrame)
  }

  /** Starts to serve the socket, and subscribes to the channels in the URL's query if there are any. */
  begin(query: UrlSubscribeRequest, directory: Directory): void {
    try {
      this.pushRegistry.add(this.pushConnection)
      this.pushConnection.watchNodes(directory, frames)
      const hasSubscription = query.channels?.length || query.patterns || query.member !== undefined
      if (!hasSubscription) return
      this.#checkMaySubscribe()
      this.pushConnection.startPrimary(this, authorize(this.request, query), query.from)
    } catch (error) {
      this.end(toErrorResponse(error))
    }
  }

  /** A publisher's socket overtakes the subscribers in a reconnect storm, and its user does not count as online. */
  #checkMaySubscribe(): void {
    if (this.isPublisher) refuse('a WebSocket with publisher=1 cannot subscribe: leave out that parameter')
  }

  onStarted(cursor: string, channels: readonly string[]): void {
    this.pushConnection.write(encodeJsonFrame({ type: 'subscribed', ...toChannelFields(channels), cursor }))
  }

  onCaughtUp(cursor: string): void {
    this.pushConnection.write(encodeJsonFrame({ type: 'caught_up', cursor }))
  }

  end(why: EndReason): void {
    if (why === 'slow') this.close(errorTable.timeout.close, 'too slow: reconnect with the last cursor')
    else this.#endWith(why)
  }

  /**
   * Handles one message from the client. A publish is executed even if the client closed the socket while the message
   * was queued.
   */
  onMessage(data: Buffer, isBinary: boolean, isLate: boolean): undefined {
    this.onPong()
    if (!isBinary) this.#onRequest(data, {}, isLate)
    else if (isRepeatFrame(data)) this.#onRepeat(data, isLate)
    else this.#onBinaryRequest(data, isLate)
  }

  #onBinaryRequest(data: Buffer, isLate: boolean): void {
    const [json, payloads] = splitBinaryRequest(data) ?? []
    if (json && payloads) this.#onRequest(json, { payloads }, isLate)
    else this.close(unsupportedData, 'frames must be JSON text, binary requests or repeats')
  }

  #onRepeat(data: Buffer, isLate: boolean): void {
    const repeated = this.#repeated
    if (!repeated) {
      this.close(unsupportedData, 'a repeat frame must follow a short ephemeral publish')
      return
    }
    repeated.count++
    const { id, count } = repeated
    this.#admit({ type: 'publish', id: `${id}+${count}`, repeat: { of: repeated, count } }, data, isLate)
  }

  /** Reads the common fields of a request's JSON into `fields`, and goes on with the request if they are valid. */
  #onRequest(data: Buffer, fields: FrameFields, isLate: boolean): void {
    try {
      requestFields.readBody(this.#read(data), undefined, fields)
      const { type = refuse('type is missing') } = fields
      const needed = type.endsWith('subscribe') ? 'subscription' : 'id'
      if (fields[needed] === undefined) refuse(`${type} needs ${needed}, a number that you choose`)
      if (fields.payloads && type !== 'publish') refuse('only a publish can be a binary request')
    } catch (error) {
      // Close the socket on a malformed request, because such a client would only send more of them. A publish that is
      // merely too large goes on, and is refused with the message that has caused it.
      const isLargePublish = error instanceof TooManyValuesError && fields.type === 'publish' && fields.id !== undefined
      if (!isLargePublish) {
        this.#endWith(this.request.toRefusal(error), fields.id, errorTable.bad_request.close)
        return
      }
    }

    // Even a refused publish is the one that later frames repeat, because the client does not wait for the refusal.
    if (fields.ephemeral) this.#repeated = RepeatedPublish.of(fields.id ?? 0, data)
    this.#admit(fields, data, isLate)
  }

  /** Handles a valid frame, now or after a check of the client's session, unless it comes too late. */
  #admit(fields: FrameFields, data: Buffer, isLate: boolean): void {
    // Refuse the publishes that arrive while earlier ones delay the close, or the socket might never close.
    const endReason = this.reader.isOpen ? this.#ending?.refusal : undefined
    const refusal = isLate ? shedding : endReason
    if (refusal && fields.type === 'publish') {
      this.#refuse(refusal, fields.id)
      return
    }

    const needsPermission = fields.type === 'subscribe' || fields.type === 'publish'
    if (needsPermission && this.mustCheckSession) void this.#handleWithCurrentSession(fields, data)
    else this.#handle(fields, data)
  }

  /**
   * Executes a request frame by its type. On a closing socket, only publishes are still executed. An error is sent with
   * the request's id, or closes the socket if the request has none.
   */
  #handle(fields: FrameFields, data: Buffer): void {
    const { type, id = 0, subscription = 0 } = fields
    const isClosing = this.#ending !== undefined || !this.reader.isOpen
    if (type !== 'publish' && isClosing) return
    try {
      if (type === 'subscribe') this.#addSubscription(data)
      else if (type === 'unsubscribe') this.#removeSubscription(subscription, data)
      else if (fields.repeat) this.#repeat(id, data, fields.repeat)
      else if (type === 'publish') this.#publish(id, data, fields)
      else void this.#authenticate(id, data)
    } catch (error) {
      if (fields.id === undefined) this.#endWith(this.request.toRefusal(error))
      else this.#refuse(this.request.toRefusal(error), id)
    }
  }

  /**
   * Checks the client's login session again, and then handles the frame. Later frames wait until the check has
   * finished.
   */
  async #handleWithCurrentSession(fields: FrameFields, data: Buffer): Promise<void> {
    const { request } = this
    request.connection.pause()
    try {
      await this.checkSession()
      this.#handle(fields, data)
    } catch (error) {
      if (this.reader.isOpen) this.#endWith(request.toRefusal(error), fields.id)
    } finally {
      request.connection.resume()
    }
  }

  #addSubscription(data: Buffer): void {
    this.#checkMaySubscribe()
    this.subscriptions ??= new Subscriptions(this.pushConnection, this.#frames)
    this.subscriptions.add(readSubscribeFrame(this.#read(data), this.request.context.options))
  }

  #removeSubscription(subscription: number, data: Buffer): void {
    unsubscribeFields.readBody(this.#read(data), undefined)
    this.subscriptions?.remove(subscription)
    this.pushConnection.write(encodeJsonFrame({ type: 'unsubscribed', subscription }))
  }

  /**
   * Replaces the connection's token. Later frames wait for the result. If the new token is refused, the old token stays
   * in effect.
   */
  async #authenticate(id: RequestId, data: Buffer): Promise<void> {
    const { request } = this
    request.connection.pause()
    try {
      const { token = refuse('token is needed') } = tokenFields.readBody(this.#read(data), undefined)
      await request.readmit('connect', token, this.pushConnection)
      this.pushConnection.write(encodeJsonFrame({ type: 'authenticated', id }))
      await this.subscriptions?.authorize()
    } catch (error) {
      this.#refuse(request.toRefusal(error), id)
    } finally {
      request.connection.resume()
    }
  }

  #read(data: Buffer): JsonReader {
    return new JsonReader(data, this.request.context.options).skipByteOrderMark()
  }

  /**
   * Publishes the messages of a frame, and responds with a `published` or an error frame with the same id. Ephemeral
   * messages get only an error, except for a batch on a publisher's socket: nothing else tells its client that the
   * connection is alive.
   */
  #publish(
    id: RequestId,
    data: Buffer,
    { ephemeral: isEphemeral = false, messages: isBatch, payloads }: FrameFields,
  ): void {
    const { node, options } = this.request.context
    const idField = encodeIdField(id)
    const isConfirmed = !isEphemeral || (isBatch && this.isPublisher)
    if (!isEphemeral) checkReady(node)
    const bytes = data.length + (payloads?.length ?? 0)
    checkBodySize(bytes - publishTypeBytes - idField.length, options.maxBatchBytes)
    this.publish(
      bytes,
      (request) =>
        publish(request, this.#read(data), noHeaders, publishFrameFields, this.#getPublisher(request), payloads),
      (result) => {
        if (typeof result !== 'string') this.#refuse(result, id, isEphemeral)
        else if (isConfirmed) this.#respond(encodeMergedFrame(`"type":"published"${idField}`, result))
        this.#closeIfDue()
      },
    )
  }

  /** Publishes the ephemeral message of a repeat frame, and responds only to a refusal. */
  #repeat(id: RequestId, frame: Buffer, { of, count }: NonNullable<FrameFields['repeat']>): void {
    const send = (request: BaseRequest): void => {
      const publisher = this.#getPublisher(request)
      request.isEphemeral = true
      publishParsed(request, of.expand(frame, count, publisher.context), noHeaders, publisher)
    }
    this.publish(frame.length, send, (result) => {
      if (typeof result !== 'string') this.#refuse(result, id, true)
      this.#closeIfDue()
    })
  }

  #getPublisher(request: BaseRequest): KnownPublisher {
    if (this.#publisher?.identity !== request.identity) this.#publisher = new KnownPublisher(request)
    return this.#publisher
  }

  /** Sends the response to a request, also after the subscriptions have ended. */
  #respond(frame: ByteString): void {
    if (!this.#ending) this.pushConnection.write(frame)
    else if (this.reader.isOpen) this.pushConnection.request.connection.write(frame)
  }

  /** Sends an error frame. The response to a request has the status that it would have over HTTP. */
  #refuse(refusal: ErrorResponse, id: RequestId | undefined, isEphemeral = false): void {
    this.countRefusal(refusal, isEphemeral)
    const fields = id === undefined ? '' : `${encodeIdField(id)},"status":${refusal.status}`
    this.#respond(encodeMergedFrame(`"type":"error"${fields}`, refusal.body))
  }

  /**
   * Sends an error frame with the full text, and ends the subscriptions. Closes the socket when the publishes in flight
   * have their responses, so that the client learns whether they were stored.
   */
  #endWith(refusal: ErrorResponse, id?: RequestId, code = closeCodeOf(refusal.code)): void {
    this.#refuse(refusal, id)
    this.#ending ??= { refusal, code }
    this.pushConnection.close()
    this.#closeIfDue()
  }

  #closeIfDue(): void {
    if (this.#ending && !this.isPublishing) this.close(this.#ending.code, this.#ending.refusal.message)
  }
}

/** The header of a close frame without a reason: its first byte, and the length of its payload, the close code. */
const closeFrameByte = 0x88
const closeCodeBytes = 2

/**
 * The frames that an overloaded node sends to shed a new WebSocket: an error frame, and a close frame with the code
 * 1013 (RFC 6455, section 5.5.1).
 */
const shedFrames =
  encodeMergedFrame('"type":"error"', shedding.body) +
  String.fromCharCode(
    closeFrameByte,
    closeCodeBytes,
    errorTable.overloaded.close >> 8,
    errorTable.overloaded.close & 0xff,
  )

/**
 * Sheds a WebSocket under overload by completing the handshake and then closing the socket. Browsers hide the HTTP
 * status of a failed upgrade, so a browser client could otherwise not distinguish overload from a proxy that blocks
 * WebSockets.
 */
const formatRefusal: Route['formatRefusal'] = (request, { limit }) =>
  limit === 'queue_delay' && isWebSocketRequest(request)
    ? formatUpgrade(request, [subprotocol]) + shedFrames
    : undefined

/** Returns the WebSocket route. */
export const socketRoute = (pushRegistry: PushRegistry, directory: Directory): Route => {
  const context = createSocketContext(pushRegistry, 'ws')
  const handle = (request: HttpRequest): void => {
    checkUpgrade(request)
    refuseLastEventId(request.headers, 'from')
    pushRegistry.checkCapacity(request)
    const query = readQuery(request.query, pushRegistry.options)
    upgrade(request, [subprotocol], () => {
      new WebSocketProtocol(request, context).begin(query, directory)
      request.dropHead()
    })
  }
  const parameters = [...subscribeParameters, ...multiplexParameters, 'publisher', 'binary', 'compress']
  return {
    path: '/{tenant}/bus/socket',
    methods: ['GET'],
    permission: 'connect',
    parameters,
    handle,
    formatRefusal,
    isPublisher,
  }
}
