import type { IncomingHttpHeaders } from 'node:http'
import type { Delivery, Subscribe } from '../../../../../src/core/step.js'
import { BaseRequest, type PublishCommand } from '../../../../../src/server/http/base-request.js'
import type { Connection } from '../../../../../src/server/http/connections/connection.js'
import { httpDefaults as options } from '../../../../../src/server/http/limits.js'
import type { ResultHandler } from '../../../../../src/server/http/node-handle.js'
import type { HttpRequest, RequestContext, Route } from '../../../../../src/server/http/request.js'
import type { PollFormat } from '../../../../../src/server/http/response.js'
import { JsonReader } from '../../../../../src/server/json/reader.js'

/** A poll as the core takes it, and the format of its response. */
export type PollCommand = Subscribe & { readonly format: PollFormat }

/** A request that keeps what its handler hands to the core. */
class KeptRequest extends BaseRequest {
  command: PollCommand | PublishCommand | undefined
  readonly session = {}

  override get principal(): string {
    return ''
  }

  override publish(command: PublishCommand): void {
    this.command = command
  }

  deliver(_: Delivery, format: PollFormat): void {
    this.command = { ...(this.command as Subscribe), format }
  }

  protected succeed(): void {}

  refuse(): void {}
}

/** Returns what the handler hands to the core for a request with this body. Throws NodeError if it refuses. */
export const commandOf = <Command extends PollCommand | PublishCommand>(
  handle: Route['handle'],
  body: string | Uint8Array,
  headers: IncomingHttpHeaders = {},
): Command => {
  const step = (poll: Subscribe): void => {
    request.command = poll as PollCommand
    ;(poll.subscriber as ResultHandler).settle({
      type: 'page',
      subscribers: [],
      delivery: { messages: [], cursor: '' },
    })
  }
  const context = { options, node: { step }, workQueue: {} } as unknown as RequestContext
  const request = new KeptRequest(context, { proceed() {} } as Connection, headers, 'main')
  handle(request as unknown as HttpRequest, new JsonReader(Buffer.from(body as string), options))
  return request.command as Command
}
