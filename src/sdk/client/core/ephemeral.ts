// How the client sends ephemeral messages.
import { maxRepeatedBytes } from '../../../shared/binary-frames.js'
import { encodeBinaryRequest, encodeRepeat } from './binary-frames.js'
import { encodeUtf8 } from './bytes.js'
import { CarillonError, RefusedError } from './errors.js'
import type { Frame } from './event.js'
import { parseErrorFrame, rateLimitCode } from './failure.js'
import { type Exchange, measureRequest, type Network, type SendEffect } from './network.js'
import { encodePayload, encodeProperties, type Outbox, PublishCall, type PublishOptions } from './outbox.js'
import { setNewest } from './set-newest.js'
import type { Tokens } from './tokens.js'

export const ephemeralClientLimits = {
  /** The default of `timeoutMs`. */
  timeoutMs: 5000,
  /** A frame with more characters goes over HTTP, because a node closes a WebSocket whose frame is too large. */
  maxFrameSize: 4096,
  /**
   * After this long without a message, the client takes a new producer id, because its process may have been cloned. It
   * waits longer while a message lives, because only a message of the same producer replaces that.
   */
  maxPauseMs: 10_000,
  /** How many messages on the WebSocket are remembered for their refusals. */
  maxSent: 100,
}

/** Throws TypeError if a publish has options that contradict `ephemeral`, or that need it. */
export const checkEphemeral = ({ ephemeral, key, ack, minReplicas, onError }: PublishOptions): void => {
  if (ephemeral && (key ?? ack ?? minReplicas) !== undefined)
    throw new TypeError('no node stores an ephemeral message: leave out key, ack and minReplicas')
  if (onError && !ephemeral) throw new TypeError('onError needs ephemeral: catch the rejection instead')
}

/** The open WebSocket of the client's subscriptions, or one that only publishes. */
export interface OpenSocket {
  readonly server: string
  readonly exchange: Exchange
}

export type ReportError = (error: CarillonError, onError: PublishOptions['onError']) => void

/** An error frame has no HTTP status. */
const statusByCode: { readonly [code: string]: number } = { forbidden: 403, too_many_requests: 429 }

/** The shortest producer id that a node accepts. It stores a longer one as a hash, which takes time for each message. */
const producerLength = 16

const unstored = { id: '', replicas: 0 }

/**
 * Sends ephemeral messages as frames on an open WebSocket, or else through an outbox of their own. On both routes, a
 * message has the client's producer id and a sequence number, by which nodes drop what arrives late or twice.
 */
export class EphemeralSender {
  #producer = ''
  #sequence = 0
  #addedWallMs = Number.NEGATIVE_INFINITY
  /** The time from `#addedWallMs` until the last of the producer's messages expires. */
  #remainingMs = 0
  /** The latest messages on the WebSocket, by their sequence numbers. */
  readonly #sent = new Map<string, readonly [publish: PublishCall, key: string]>()
  /** For each of the application's calls that waits in the outbox, its copy with a key. */
  readonly #queued = new WeakMap<PublishCall, PublishCall>()
  /** The latest message on a WebSocket, if a repeat frame may follow it. `fields` are those that a repeat keeps. */
  #last: { readonly effect: SendEffect; readonly fields: string; readonly sequence: number } | undefined

  constructor(
    private readonly network: Network,
    private readonly tokens: Tokens,
    readonly outbox: Outbox,
    private readonly createId: () => string,
    /** Passes an error to the application's `onError`. It is called only outside the steps of the state machine. */
    private readonly report: ReportError,
  ) {}

  /** Sends a message on `socket` immediately, or else queues it for a request and returns false. */
  add(publish: PublishCall, socket: OpenSocket | undefined): boolean {
    const { network } = this
    const { wall } = network.now
    const pauseMs = Math.abs(wall - this.#addedWallMs)
    const hasPaused = pauseMs > Math.max(ephemeralClientLimits.maxPauseMs, this.#remainingMs)
    this.#remainingMs = Math.max(this.#remainingMs - pauseMs, publish.options.ttlMs ?? 0)
    if (hasPaused) this.#producer = `${Math.floor(wall).toString(36)}${this.createId()}`.slice(0, producerLength)
    this.#addedWallMs = wall

    const sequence = this.#sequence++
    const key = `carillon:${this.#producer}:${sequence}`
    if (socket && this.#trySend(publish, sequence, socket.exchange)) {
      setNewest(this.#sent, `${sequence}`, [publish, key], ephemeralClientLimits.maxSent)
      network.notify(() => publish.resolve(unstored))
      return true
    }

    const keyed = this.#withKey(publish, key)
    this.#queued.set(publish, keyed)
    this.outbox.add(keyed)
    return false
  }

  /** Sends a message as a frame, and as a repeat frame if it can. Returns false if the message needs a request. */
  #trySend(publish: PublishCall, sequence: number, { io }: Exchange): boolean {
    const { payload } = publish
    const { effects, options } = this.network
    const grantsField = this.#encodeGrants(publish)
    const fields = `"ephemeral":true,"producer":"${this.#producer}",${grantsField}${encodeProperties(publish)}`
    const text = `{"type":"publish","id":"${sequence}","sequence":${sequence},${fields}${encodePayload(payload)}}`
    const payloads = typeof payload === 'string' ? [] : [payload]
    const isTooLarge = measureRequest({ body: text, payloads }) > ephemeralClientLimits.maxFrameSize
    const lacksBinary = payloads.length > 0 && !options.hasBinaryFrames
    if (grantsField === undefined || isTooLarge || lacksBinary) return false

    // The node counts the repeats that arrive, so none may follow a frame that was dropped.
    const last = this.#last
    const isRepeat =
      last?.effect.io === io && !last.effect.isDropped && last.fields === fields && last.sequence + 1 === sequence
    const bytes = isRepeat ? encodeRepeat(payload) : encodeBinaryRequest(text, payloads)
    const effect: SendEffect = { type: 'send', io, text, bytes, isEphemeral: true }
    const isRepeatable = isRepeat || (options.hasBinaryFrames && encodeUtf8(text).length <= maxRepeatedBytes)
    this.#last = isRepeatable ? { effect, fields, sequence } : undefined
    effects.push(effect)
    return true
  }

  /** Returns the field with the grants that a message needs, or undefined if it must wait for the token function. */
  #encodeGrants({ channel }: PublishCall): string | undefined {
    const { tokens } = this
    if (!tokens.grants.isOnRequest) return ''
    const channels = [channel].flat().map(String)
    if (channels.some((name) => tokens.awaitsGrant(name))) return undefined
    const grants = tokens.grants.select('publish', channels)
    return grants.length > 0 ? `"tokens":${JSON.stringify(grants)},` : ''
  }

  /** Returns a copy of a call that has a key, and whose failure goes to `onError` instead of the promise. */
  #withKey({ channel, payload, options, resolve }: PublishCall, key: string): PublishCall {
    const { timeoutMs = ephemeralClientLimits.timeoutMs, onError } = options
    const fail = (error: unknown): void => {
      const isIntended = !(error instanceof CarillonError) || error.code === 'closed' || options.signal?.aborted
      if (!isIntended) this.report(error, onError)
      resolve(unstored)
    }
    return new PublishCall(channel, payload, { ...options, key, timeoutMs }, resolve, fail)
  }

  cancel(reason: unknown, publish: PublishCall): void {
    const keyed = this.#queued.get(publish)
    if (keyed) this.outbox.cancel(reason, keyed)
  }

  /**
   * Handles the refusal of a message on the WebSocket. If the cause is load, the message is dropped. Otherwise the
   * outbox tries a newer token or another node, as for any publish, and reports what is final.
   */
  onErrorFrame(frame: Frame, { server }: OpenSocket): void {
    const { code = '', reason, status = statusByCode[code] ?? 503 } = parseErrorFrame(frame)
    // The id of a repeat frame is that of the frame that it repeats, a plus sign, and its number among the repeats.
    const [first, count = 0] = String(frame.id).split('+')
    const sent = this.#sent.get(`${Number(first) + Number(count)}`)
    const isLoad = code === rateLimitCode || code === 'overloaded'
    if (sent && !isLoad) {
      // The retry may go on the same socket, where the node would take it for the publish that is repeated.
      this.#last = undefined
      this.outbox.add(this.#withKey(...sent))
      return
    }
    const error = new RefusedError(code, reason, status, server)
    this.network.notify(() => this.report(error, sent?.[0].options.onError))
  }
}
