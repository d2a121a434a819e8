import type { IncomingHttpHeaders } from 'node:http'
import type { Connection } from '../../../src/http/connections/connection.js'
import { httpDefaults as options } from '../../../src/http/limits.js'
import {
  BusRequest,
  type HttpRequest,
  type PollCommand,
  type PublishCommand,
  type RequestContext,
  type Route,
} from '../../../src/http/request.js'
import { JsonReader } from '../../../src/json/reader.js'

/** A request that keeps what its handler hands to the core. */
class KeptRequest extends BusRequest {
  command: PollCommand | PublishCommand | undefined

  override publish(command: PublishCommand): void {
    this.command = command
  }

  poll(command: PollCommand): void {
    this.command = command
  }

  protected succeed(): void {}

  refuse(): void {}
}

/** Returns what the handler hands to the core for a request with this body. Throws BusError if it refuses the request. */
export const commandOf = <Command extends PollCommand | PublishCommand>(
  handle: Route['handle'],
  body: string | Uint8Array,
  headers: IncomingHttpHeaders = {},
): Command => {
  const request = new KeptRequest({ options } as RequestContext, {} as Connection, headers, 'main')
  handle(request as unknown as HttpRequest, new JsonReader(Buffer.from(body as string), options))
  return request.command as Command
}
