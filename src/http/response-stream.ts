import { type Body, framed } from '../runtime/rope.js'
import type { Protocol } from './connections/connection.js'
import { type ErrorResponse, errorResponseOf } from './errors.js'
import type { HttpOptions } from './limits.js'
import type { HttpRequest } from './request.js'
import { type End, type Format, Stream, type Streams, type StreamTransport, type TransportCounts } from './stream.js'

/** Everything that a `ResponseStream` writes. */
export interface ResponseFormat extends Format {
  /** Names and values in turn. They must say how the body ends: `Connection: close`, or chunks. */
  readonly headers: readonly string[]
  /** Returns the first text, with the start position. */
  started(cursor: string, options: HttpOptions): Body
  caughtUp(cursor: string): Body
  /** Returns the last text, which tells why the stream ends. */
  end(why: ErrorResponse, options: HttpOptions): Body
}

export const streamHead = ({ context, headers }: HttpRequest, format: ResponseFormat): string =>
  context.responses.streamHead([...format.headers, ...context.cors.headers(headers)])

/** A stream as the response to a request. It begins when its start position is known, and ends with the connection. */
export class ResponseStream implements StreamTransport, Protocol {
  readonly isBusy = false
  readonly isIdle = false
  readonly stream: Stream
  readonly #sinceMs = performance.now()
  #hasBegun = false
  resumes = false

  /** Throws BusError if there are too many streams. */
  constructor(
    private readonly request: HttpRequest,
    streams: Streams,
    readonly format: ResponseFormat,
    readonly counts: TransportCounts,
  ) {
    this.stream = new Stream(streams, request, this)
    streams.add(this.stream)
    request.stream = this.stream
    // Its client may have left already.
    request.connection.proceed()
  }

  /** Sends the head. `started` does that itself. */
  begin(first: Body): void {
    this.#hasBegun = true
    this.request.connection.protocol = this
    this.request.connection.proceed()
    this.stream.write(framed(streamHead(this.request, this.format), first))
  }

  started(cursor: string): void {
    this.begin(this.format.started(cursor, this.request.context.options))
  }

  caughtUp(cursor: string): void {
    this.stream.write(this.format.caughtUp(cursor))
  }

  /** A response has no ping. So a member must connect again now and then, to show that it is still there. */
  checkClient(): void {
    const { presenceTimeoutMs, heartbeatMs } = this.request.context.options
    if (this.stream.probedMs === undefined || performance.now() - this.#sinceMs + heartbeatMs < 2 * presenceTimeoutMs)
      return
    this.end(errorResponseOf('timeout', 'the stream of a member ends now and then: connect again'))
  }

  end(why: End): void {
    const { connection, context } = this.request
    if (why === 'slow') connection.destroy()
    else if (this.#hasBegun) connection.breakOff(this.format.end(why, context.options))
    else this.request.refuse(why)
  }

  /** Drops the input: a request behind the stream can never have its turn. */
  read(_bytes: Buffer, _at: number, size: number): number {
    return size
  }

  inputEnded(): void {
    this.request.connection.close()
  }

  drained(): void {
    this.stream.drained()
  }

  closed(): void {
    this.stream.close()
  }
}
