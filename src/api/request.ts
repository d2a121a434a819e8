import type { IncomingHttpHeaders } from 'node:http'
import type { Poll, Publish } from '../core/protocol.js'
import type { Identity } from '../http/access/authenticator.js'
import type { HttpOptions } from '../http/limits.js'
import type { JsonReader } from '../json/reader.js'

/** One message or many. */
export type PublishFormat = 'one' | 'many'

/** One message for Tryton's clients, or a page of messages. */
export type PollFormat = 'bus' | 'page'

/** A publish as the core takes it, without its publisher, and the format of the response. */
export interface PublishCommand extends Omit<Publish, 'type' | 'publisher'> {
  readonly format: PublishFormat
}

/** A poll as the core takes it, without its subscriber, and the format of the response. */
export interface PollCommand extends Omit<Poll, 'type' | 'subscriber' | 'bytes' | 'subscribed'> {
  readonly format: PollFormat
}

/** A request to the bus. It may have come through node:http, the fast path or a WebSocket. */
export interface ApiRequest {
  readonly context: { readonly options: HttpOptions }
  readonly database: string
  readonly headers: IncomingHttpHeaders
  /** The client that sent it. */
  readonly identity: Identity
  /** Checks the rights of the client and hands messages to the core. Throws BusError if the client may not publish. */
  publish(command: PublishCommand): void
  /** Hands a poll to the core. */
  poll(command: PollCommand): void
}

/**
 * Handles a request whose body has arrived, and throws BusError if it is refused. Returns a poll, so that the same
 * request can be repeated without parsing it again.
 */
// biome-ignore lint/suspicious/noConfusingVoidType: a publish returns nothing
export type Action = (request: ApiRequest, body: JsonReader) => PollCommand | void
