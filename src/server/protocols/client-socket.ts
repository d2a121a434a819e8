// What every protocol on a client's WebSocket shares: pings, publishes in flight, checks of a login session, the
// accounting of refusals, and closing. A front end extends `ClientSocket` with the format of its frames.

import type { WebSocketServer } from 'ws'
import { keepShapes } from '../../core/log/keep-shape.js'
import type { ByteString } from '../../shared/byte-string.js'
import { NodeError } from '../../shared/errors.js'
import { anonymous, type Identity } from '../http/access/authenticator.js'
import { BaseRequest } from '../http/base-request.js'
import type { ErrorResponse } from '../http/errors.js'
import type { ConnectionTransport } from '../http/push/connection.js'
import { PushConnection } from '../http/push/connection.js'
import type { PushRegistry } from '../http/push/registry.js'
import type { EndReason, TransportCounts } from '../http/push/subscription.js'
import type { HttpRequest } from '../http/request.js'
import { CompressionContext } from '../http/websocket/compressor.js'
import { EphemeralWindow } from '../http/websocket/ephemeral-window.js'
import { negotiateCompression } from '../http/websocket/extensions.js'
import { type FrameListener, FrameReader } from '../http/websocket/frames.js'
import { createFrameParser } from '../http/websocket/upgrade.js'

/** `#checkedBytes` before the first check. It is below every count of bytes, so that even the first frame needs one. */
const neverChecked = -1

/** What all WebSockets of one route share. */
export interface SocketContext {
  readonly pushRegistry: PushRegistry
  readonly counts: TransportCounts
  readonly parser: WebSocketServer
}

/** Creates what the WebSockets of one route share. `transport` names them in the metrics and in `carillon clients`. */
export const createSocketContext = (pushRegistry: PushRegistry, transport: string): SocketContext => ({
  pushRegistry,
  counts: pushRegistry.getOrCreateCounts(transport),
  parser: createFrameParser(pushRegistry.options),
})

/** Receives the body of the response to a successful publish, or the refusal. */
export type PublishListener = (result: ByteString | ErrorResponse) => void

/** A publish request that arrived as a frame on a WebSocket. */
class SocketPublish extends BaseRequest {
  constructor(
    { context, connection, headers, tenant }: HttpRequest,
    identity: Identity,
    private readonly address: string,
    private readonly done: PublishListener,
  ) {
    super(context, connection, headers, tenant)
    this.identity = identity
  }

  override get clientAddress(): string {
    return this.address
  }

  protected succeed(body: ByteString): void {
    this.done(body)
  }

  refuse(response: ErrorResponse): void {
    this.done(response)
  }
}

/** One client's WebSocket. */
export abstract class ClientSocket<Subscriptions extends { authorize(): Promise<void> }>
  implements ConnectionTransport, FrameListener
{
  readonly pushRegistry: PushRegistry
  readonly counts: TransportCounts
  readonly pushConnection: PushConnection
  readonly reader: FrameReader
  readonly compression: CompressionContext | undefined
  protected subscriptions: Subscriptions | undefined
  /** The number of publishes on this socket to which the node has not responded yet. */
  #publishing = 0
  /** The client's address, from its first publish on. */
  #address: string | undefined
  /** Resolves the promise of `awaitPipeline`. */
  #whenPublished: (() => void) | undefined
  /** True if the client has sent anything since the node last pinged it. */
  #isResponsive = true
  #ephemeralWindow: EphemeralWindow | undefined
  /**
   * How many bytes the socket had received when the client's login session was last verified. Frames within those bytes
   * are handled without verifying the session again.
   */
  #checkedBytes = neverChecked
  /** True once two consecutive checks of the client's login session have returned the same claims. */
  #hasStableSession = false

  /**
   * Takes over the connection of the upgrade request. `reconnects` is true if the client is known to reconnect, and can
   * then reach another node.
   */
  constructor(
    readonly request: HttpRequest,
    { pushRegistry, counts, parser }: SocketContext,
    private readonly reconnects: boolean,
  ) {
    this.pushRegistry = pushRegistry
    this.counts = counts
    const agreement = negotiateCompression(request)
    this.compression = agreement && new CompressionContext(pushRegistry.compressor, agreement.hasContextTakeover)
    this.pushConnection = new PushConnection(pushRegistry, request, this)
    this.reader = new FrameReader(request, parser, this)
    request.connection.protocol = this.reader
  }

  abstract onMessage(data: Buffer, isBinary: boolean, isLate: boolean): Promise<void> | undefined
  abstract end(why: EndReason): void
  protected abstract ping(): void

  /**
   * True if the node may close this WebSocket to move the client to a less loaded node. That requires a client that
   * reconnects, and that has no publish in progress, whose response would be lost.
   */
  get resumes(): boolean {
    return this.reconnects && this.#publishing === 0
  }

  protected get isPublishing(): boolean {
    return this.#publishing > 0
  }

  /** Records that the client is alive. Any frame shows that, but only a pong has a `payload`. */
  onPong(payload?: Buffer): void {
    this.#isResponsive = true
    if (payload) this.#ephemeralWindow?.onPong(payload)
  }

  getOrCreateEphemeralWindow(): EphemeralWindow {
    this.#ephemeralWindow ??= new EphemeralWindow()
    return this.#ephemeralWindow
  }

  /** Closes the WebSocket if nothing has arrived since the last ping, and otherwise sends another ping. */
  checkClient(): void {
    const { connection } = this.request
    if (!this.#isResponsive && !connection.isWaitingForNode) connection.destroy()
    this.#isResponsive = false
    this.compression?.releaseIfIdle()
    this.ping()
  }

  onDrain(): void {
    this.pushConnection.onDrain()
  }

  onLimitExceeded(error: unknown): void {
    this.end(this.request.toRefusal(error))
  }

  /**
   * True if `checkSession` must precede a subscribe or publish. Unlike the permissions in a token, those of a login
   * session can change at any time. One check covers all frames that had arrived when the check began.
   */
  protected get mustCheckSession(): boolean {
    const { identity, connection } = this.request
    return identity.sessionText !== undefined && connection.socket.bytesRead > this.#checkedBytes
  }

  /**
   * Checks the client's login session again, and ends the subscriptions that it no longer permits. Rejects with a
   * NodeError if the connection must end.
   */
  protected async checkSession(): Promise<void> {
    const { request } = this
    const { sessionText } = request.identity
    this.#checkedBytes = request.connection.socket.bytesRead
    try {
      await request.readmit('connect', undefined, this.pushConnection)
    } catch (error) {
      // The code `forbidden` usually means that the session's user or profile (`info`) has changed, so the client must
      // reconnect. But some sessions differ on every check, for example by a random guest id, and their clients would
      // reconnect forever. So if no two consecutive checks have ever agreed, keep the session's old claims. A socket
      // that only publishes needs no such exception, because its client falls back to HTTP.
      if (!(error instanceof NodeError && error.code === 'forbidden')) throw error
      const mustEnd = this.#hasStableSession || this.pushConnection.transport.isPublisher
      if (mustEnd) throw new NodeError('unauthorized', 'the permissions of the session have changed')
      return
    }

    if (request.identity.sessionText === sessionText) this.#hasStableSession = true
    else await this.subscriptions?.authorize()
  }

  /** Returns a promise if too many publishes are in flight. It resolves when another one may follow. */
  protected awaitPipeline(): Promise<void> | undefined {
    if (this.#publishing < this.request.context.options.maxPipeline) return undefined
    return new Promise((resolve) => {
      this.#whenPublished = resolve
    })
  }

  /**
   * Checks the client's credentials for a publish of `bytes` bytes, and calls `send`, which parses the messages and
   * passes them to `BaseRequest.publish`. `done` receives the outcome. Throws NodeError if too many publishes are in
   * flight.
   */
  protected publish(
    bytes: number,
    send: (request: BaseRequest) => void,
    done: PublishListener,
    identity = this.request.identity,
  ): void {
    const { context } = this.request
    if (this.#publishing >= context.options.maxPipeline) {
      const message = 'too many publishes are in flight on this WebSocket'
      throw new NodeError('too_many_requests', message, { limit: 'pipeline' })
    }

    this.#publishing++
    context.counters.requests++
    this.#address ??= this.request.clientAddress
    const request = new SocketPublish(this.request, identity, this.#address, (result) => {
      this.#publishing--
      if (typeof result !== 'string' && result.code === 'not_ready') this.pushConnection.wasRefused = true
      done(result)
      this.#whenPublished?.()
    })

    try {
      const pending = request.authenticate('publish', { known: identity })
      if (pending) pending.then(() => send(request)).catch((error) => request.failPublish(error, bytes))
      else send(request)
    } catch (error) {
      request.failPublish(error, bytes)
    }
  }

  /**
   * Counts and logs a refusal, and pauses a client that has exceeded its publish rate. The sender of an ephemeral
   * message waits for no response, so a pause would not slow it down, and would only delay its other requests.
   */
  protected countRefusal(refusal: ErrorResponse, isEphemeral = false): void {
    const { context, connection, logContext } = this.request
    context.counters.recordRefusal(refusal, logContext)
    const pauseMs = context.publishRate.pauseMs(refusal, connection.address)
    if (pauseMs === 0 || isEphemeral) return
    connection.pause()
    setTimeout(() => connection.resume(), pauseMs).unref()
  }

  /** Closes the WebSocket. The reason is shortened to fit into a close frame (RFC 6455, section 5.5). */
  protected close(code: number, reason = ''): void {
    this.pushConnection.close()
    this.reader.close(code, reason.replace(/[^ -~]/g, '?').slice(0, 100))
  }
}

keepShapes(new SocketPublish({} as HttpRequest, anonymous, '', () => {}))
