import { channelsOf, fromOf } from '../../api/poll.js'
import { publish } from '../../api/publish.js'
import { BusError } from '../../core/errors.js'
import { Fields, refuse, textOf, wholeOf, wrongType } from '../../json/fields.js'
import { JsonReader } from '../../json/reader.js'
import type { AuthRequest, Identity, Kind } from '../access/authenticator.js'
import { BusRequest } from '../bus-request.js'
import type { ErrorResponse } from '../errors.js'
import type { WebSocketSession } from './websocket.js'

const idMax = 256

/** Chosen by the client. The response carries the same id. */
export type RequestId = string | number

const idOf = (reader: JsonReader): RequestId => {
  if (reader.kind === 'string') {
    const id = reader.string()
    return id.length <= idMax ? id : refuse(`an id is at most ${idMax} characters`)
  }
  if (reader.kind !== 'number') wrongType(reader, 'id must be a string or a whole number')
  return wholeOf(reader, 'id', { min: 0, max: Number.MAX_SAFE_INTEGER })
}

const typeOf = (reader: JsonReader): 'subscribe' | 'unsubscribe' | 'publish' => {
  const type = textOf(reader, 'type')
  return type === 'subscribe' || type === 'unsubscribe' || type === 'publish'
    ? type
    : refuse('type must be subscribe, unsubscribe or publish')
}

/** The fields of every request. Further ones depend on the type. */
export const requestFields = new Fields({ id: idOf, type: typeOf })

/** The other fields of `subscribe` and `unsubscribe`. */
export const channelFields = new Fields({ channels: channelsOf, from: fromOf })

/** Throws BusError if a socket would have too many channels. Duplicates matter near the limit only. */
export const checkCount = (current: readonly string[], more: readonly string[], max: number): void => {
  if (current.length + more.length <= max || new Set([...current, ...more]).size <= max) return
  throw new BusError('bad_request', `at most ${max} channels on a socket`)
}

/** One publish on a WebSocket. */
export class WebSocketPublish extends BusRequest {
  constructor(
    private readonly session: WebSocketSession,
    private readonly id: RequestId,
  ) {
    // Headers of the upgrade do not count. An idempotency key there would make all later messages duplicates.
    super(session.server, session.connection, {}, session.database)
  }

  override get clientAddress(): string {
    return this.session.clientAddress
  }

  protected override authRequest(kind: Kind): AuthRequest {
    return this.session.authRequest(kind)
  }

  begin(data: Buffer): void {
    this.context.counters.requests++
    try {
      const identity = this.authenticate('publish')
      if (!(identity instanceof Promise)) this.#publish(data, identity)
      else identity.then((known) => this.#publish(data, known)).catch((error) => this.fail(error))
    } catch (error) {
      this.fail(error)
    }
  }

  #publish(data: Buffer, identity: Identity): void {
    this.identity = identity
    publish(this, new JsonReader(data, this.context.options))
  }

  protected succeed(body: string): void {
    this.session.published(this.id, body)
  }

  refuse(response: ErrorResponse): void {
    this.session.notPublished(this.id, response)
  }

  /** A WebSocket gets messages from its stream, not from polls. */
  protected deliver(): void {}
}
