// The routes of the native API below `/{tenant}/bus`.

import { NodeError } from '../../../shared/errors.js'
import type { Directory } from '../../http/directory.js'
import type { PushRegistry } from '../../http/push/registry.js'
import type { HttpRequest, Route } from '../../http/request.js'
import { json } from '../../http/response.js'
import { poll } from './poll.js'
import { publish } from './publish.js'
import { eventsRoute } from './sse.js'
import { socketRoute } from './websocket.js'

/**
 * Exchanges the request's access token for a ticket: a credential that expires within seconds, and so is safe to put
 * into a URL.
 */
const issueTicket = async (request: HttpRequest): Promise<void> => {
  const { authenticator } = request.context
  if (!authenticator?.issueTicket)
    throw new NodeError('not_found', 'this node does not use tokens, so it issues no tickets')
  await request.authenticate('ticket')
  const ticket = await authenticator.issueTicket(request.identity).catch((error) => request.deny('ticket', error))
  request.reportAccess('ticket')
  request.respond(200, json, JSON.stringify(ticket))
}

const methods = ['POST']

/** Returns the routes of Carillon's native protocol: publish, long polling, SSE and WebSocket. */
export const nativeRoutes = (pushRegistry: PushRegistry, directory: Directory): readonly Route[] => [
  { path: '/{tenant}/bus/publish', methods, permission: 'publish', bodyLimit: 'maxBatchBytes', handle: publish },
  { path: '/{tenant}/bus/poll', methods, permission: 'subscribe', bodyLimit: 'maxMessageBytes', handle: poll },
  {
    path: '/{tenant}/bus/ticket',
    methods,
    handle: (request) => void issueTicket(request).catch((error) => request.fail(error)),
  },
  eventsRoute(pushRegistry, directory),
  socketRoute(pushRegistry, directory),
]
