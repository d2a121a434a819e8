// The routes of the native API below `/{tenant}/bus`.

import { NodeError } from '../../../shared/errors.js'
import type { Directory } from '../../http/directory.js'
import { unknownLength } from '../../http/parser.js'
import type { PushRegistry } from '../../http/push/registry.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { json } from '../../http/response.js'
import { refuse } from '../../json/fields.js'
import { poll } from './poll.js'
import { publish } from './publish.js'
import { publishBytes } from './publish-bytes.js'
import { eventsRoute } from './sse.js'
import { socketRoute } from './websocket.js'

/** The size of the shortest JSON object with a field. */
const minFieldBytes = '{"a":1}'.length

/** Judges a body by its headers. It is not read, because it would have to be buffered before the client is known. */
const mayHaveFields = ({ head, headers }: HttpRequest): boolean =>
  head.length === unknownLength ? headers['content-type'] !== undefined : head.length >= minFieldBytes

/**
 * Exchanges the request's access token for a ticket: a credential that expires within seconds, and so is safe to put
 * into a URL.
 */
const issueTicket = async (request: HttpRequest): Promise<void> => {
  const { authenticator } = request.context
  if (!authenticator?.issueTicket)
    throw new NodeError('not_found', 'this node does not use tokens, so it issues no tickets')
  await request.authenticate('ticket')
  if (mayHaveFields(request)) refuse('a ticket has the permissions of its token, and takes no fields: send no body')
  const ticket = await authenticator.issueTicket(request.identity).catch((error) => request.deny('ticket', error))
  request.reportAccess('ticket')
  request.respond(200, json, JSON.stringify(ticket))
}

const methods = ['POST']

/** Returns the routes of Carillon's native protocol: publish, long polling, SSE and WebSocket. */
export const nativeRoutes = (pushRegistry: PushRegistry, directory: Directory): readonly Route[] => [
  {
    path: '/{tenant}/bus/publish',
    methods,
    permission: 'publish',
    bodyLimit: 'maxBatchBytes',
    handle: publish,
    handleBytes: publishBytes,
  },
  { path: '/{tenant}/bus/poll', methods, permission: 'subscribe', bodyLimit: 'maxMessageBytes', handle: poll },
  {
    path: '/{tenant}/bus/ticket',
    methods,
    handle: (request) => void issueTicket(request).catch((error) => request.fail(error)),
  },
  eventsRoute(pushRegistry, directory),
  socketRoute(pushRegistry, directory),
]
