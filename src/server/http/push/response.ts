// A push connection that sends its messages in the body of an HTTP response, as server-sent events do.
import { type Output, wrapOutput } from '../../runtime/rope.js'
import type { ConnectionHandler } from '../connections/connection.js'
import { createErrorResponse, type ErrorResponse } from '../errors.js'
import type { HttpOptions } from '../limits.js'
import type { HttpRequest } from '../request.js'
import type { ConnectionTransport } from './connection.js'
import { PushConnection } from './connection.js'
import type { PushRegistry } from './registry.js'
import type { EndReason, Format, SubscriptionTransport, TransportCounts } from './subscription.js'

/** The format of an open-ended response: its headers, and the text of each event. */
export interface ResponseFormat extends Format {
  /**
   * The response's headers, with names and values alternating. They must say how the body ends: by `Connection: close`,
   * or in chunks.
   */
  readonly headers: readonly string[]
  /** Returns the first event of the response, which gives the client its starting cursor. */
  encodeStart(cursor: string, options: HttpOptions): Output
  encodeCaughtUp(cursor: string): Output
  /** Returns the last event of the response, which tells the client why it ends. */
  encodeEnd(why: ErrorResponse, options: HttpOptions): Output
}

export const formatOpenEndedHead = ({ context, headers }: HttpRequest, format: ResponseFormat): string =>
  context.responses.formatOpenEndedHead([...format.headers, ...context.cors.headers(headers)])

/**
 * A push connection that is sent as the response to a request. The response begins once the starting cursor is known,
 * and ends with the connection.
 */
export class PushResponse implements ConnectionTransport, SubscriptionTransport, ConnectionHandler {
  readonly isBusy = false
  readonly isIdle = false
  readonly pushConnection: PushConnection
  readonly #sinceMs = performance.now()
  #hasBegun = false
  resumes = false

  /** Throws NodeError if the node or this client already has too many push connections. */
  constructor(
    readonly request: HttpRequest,
    pushRegistry: PushRegistry,
    readonly format: ResponseFormat,
    readonly counts: TransportCounts,
  ) {
    this.pushConnection = new PushConnection(pushRegistry, request, this)
    pushRegistry.add(this.pushConnection)
    request.waiter = this.pushConnection
    // Make the connection check whether the client has already closed its sending side. If so, the response is ended,
    // because the client has probably gone.
    request.connection.proceed()
  }

  /**
   * Sends the response's status line and headers, followed by the text `first`. This normally happens in the
   * `onStarted` callback, once the starting cursor is known. For a connection without a primary subscription, the route
   * calls this method.
   */
  begin(first: Output): void {
    this.#hasBegun = true
    this.request.connection.protocol = this
    this.request.connection.proceed()
    this.pushConnection.write(wrapOutput(formatOpenEndedHead(this.request, this.format), first))
  }

  onStarted(cursor: string): void {
    this.begin(this.format.encodeStart(cursor, this.request.context.options))
    this.request.dropHead()
  }

  onCaughtUp(cursor: string): void {
    this.pushConnection.write(this.format.encodeCaughtUp(cursor))
  }

  /**
   * Periodically ends the response of a client that is in a presence room, to make it reconnect. A client
   * cannot answer pings on an HTTP response, so only a reconnect proves that it is still present. While the node
   * refuses new subscribers, the response stays open, because the client might not get in again.
   */
  checkClient(): void {
    const { options, workQueue } = this.request.context
    const { presenceTimeoutMs, heartbeatIntervalMs } = options
    const isDue = performance.now() - this.#sinceMs + heartbeatIntervalMs >= 2 * presenceTimeoutMs
    if (!this.pushConnection.hasMember || !isDue || workQueue.refusesSubscribers) return
    this.end(createErrorResponse('timeout', 'the SSE connection of a room member is closed periodically: reconnect'))
  }

  end(why: EndReason): void {
    const { connection, context } = this.request
    if (why === 'slow') connection.destroy()
    else if (this.#hasBegun) connection.endAfterDelay(this.format.encodeEnd(why, context.options))
    else this.request.refuse(why)
  }

  /** Discards further input, because a request that is pipelined behind an endless response can never be answered. */
  read(_bytes: Buffer, _at: number, size: number): number {
    return size
  }

  onInputEnd(): void {
    this.request.connection.close()
  }

  onDrain(): void {
    this.pushConnection.onDrain()
  }

  onClose(): void {
    this.pushConnection.close()
  }
}
