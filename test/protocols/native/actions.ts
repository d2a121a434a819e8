import type { IncomingHttpHeaders } from 'node:http'
import type { Action, ApiRequest, PollCommand, PublishCommand } from '../../../src/api/request.js'
import { anonymous } from '../../../src/http/access/authenticator.js'
import { httpDefaults as options } from '../../../src/http/limits.js'
import { JsonReader } from '../../../src/json/reader.js'

/** A request that keeps what its action hands to the core. */
class KeptRequest implements ApiRequest {
  readonly context = { options }
  readonly database = 'main'
  readonly identity = anonymous
  command: PollCommand | PublishCommand | undefined

  constructor(readonly headers: IncomingHttpHeaders) {}

  publish(command: PublishCommand): void {
    this.command = command
  }

  poll(command: PollCommand): void {
    this.command = command
  }
}

/** Returns what the action hands to the core for a request with this body. Throws BusError if it refuses the request. */
export const commandOf = <Command extends PollCommand | PublishCommand>(
  action: Action,
  body: string | Uint8Array,
  headers: IncomingHttpHeaders = {},
): Command => {
  const request = new KeptRequest(headers)
  action(request, new JsonReader(Buffer.from(body as string), options))
  return request.command as Command
}
