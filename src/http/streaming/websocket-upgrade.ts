import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import { type ServerOptions, type WebSocket, WebSocketServer } from 'ws'
import { routeOf, type StreamRoute } from '../../api/routes.js'
import { BusError } from '../../core/errors.js'
import { refuse } from '../../json/fields.js'
import { anonymous, type Identity } from '../access/authenticator.js'
import { isSameOrigin } from '../access/cors.js'
import type { Connection } from '../connection.js'
import type { ServerContext } from '../context.js'
import { checkReady, errorResponseFor, methodNotAllowed } from '../errors.js'
import { checkHeaders } from '../headers.js'
import { endWithError } from '../raw-response.js'
import { readQuery } from './query.js'
import { WebSocketSession } from './websocket.js'

export const subprotocol = 'carillon.v1'

/** How long a client may take to confirm that the WebSocket closes. */
const closeMs = 2000

interface Upgrade {
  readonly request: IncomingMessage
  readonly socket: Socket
  readonly head: Buffer
  readonly connection: Connection
}

/**
 * Turns requests into WebSockets. Compression is never used, because it takes memory for each client and time for each
 * message.
 */
export class WebSocketUpgrades {
  readonly #webSocketServer: WebSocketServer

  constructor(private readonly server: ServerContext) {
    const options: ServerOptions & { readonly closeTimeout: number } = {
      noServer: true,
      clientTracking: false,
      perMessageDeflate: false,
      maxPayload: server.options.frameBytes,
      maxFragments: server.options.fragmentsMax,
      closeTimeout: closeMs,
      handleProtocols: (offered) => (offered.has(subprotocol) ? subprotocol : false),
    }
    this.#webSocketServer = new WebSocketServer(options)
    // Invalid upgrades get the same error responses as other requests.
    this.#webSocketServer.on('wsClientError', ({ message }: Error, socket, request) =>
      this.#refuse(socket as Socket, new BusError('bad_request', message), request),
    )
  }

  upgrade(upgrade: Upgrade): void {
    const { request, socket } = upgrade
    try {
      const route = this.#routeOf(upgrade)
      const admitted = this.#admit(upgrade, route)
      if (!(admitted instanceof Promise)) this.#open(upgrade, route, admitted)
      else {
        const open = (identity: Identity): void => this.#open(upgrade, route, identity)
        admitted.then(open).catch((error) => this.#refuse(socket, error, request))
      }
    } catch (error) {
      this.#refuse(socket, error, request)
    }
  }

  #routeOf({ request, connection }: Upgrade): StreamRoute {
    const { options, bus } = this.server
    checkHeaders(request, options)
    const route = routeOf(request.url ?? '', options)
    if (!route || 'view' in route || !('query' in route) || route.kind !== 'socket') {
      throw new BusError('not_found', 'nothing at this path can be upgraded')
    }
    if (request.method !== 'GET') throw methodNotAllowed(route.allow)
    if (connection.waiting > 0) refuse('an upgrade must wait for the answers before it')
    checkReady(bus)
    this.server.streams.checkRoom(route.database)
    this.server.allowedHosts.check(request.headers.host)
    this.#checkOrigin(request, connection)
    return route
  }

  /** Refuses pages of other origins. Browsers send no preflight before they open a WebSocket. */
  #checkOrigin({ headers }: IncomingMessage, { address }: Connection): void {
    const { origin } = headers
    const { cors, trustedProxies } = this.server
    if (origin === undefined || cors.allows(origin)) return
    if (isSameOrigin(origin, headers, trustedProxies.has(address))) return
    const advice = 'allow them with --cors-origin, or have the proxy pass on the Host header'
    throw new BusError('forbidden', `pages of this origin may not connect here: ${advice}`)
  }

  #admit({ request, connection }: Upgrade, { kind, database, query }: StreamRoute): Identity | Promise<Identity> {
    const { headers } = request
    const { address } = connection
    const { authenticator, trustedProxies } = this.server
    const clientAddress = trustedProxies.clientOf({ headers, address })
    return authenticator?.admit({ kind, database, headers, query, address, clientAddress }) ?? anonymous
  }

  #open({ request, socket, head, connection }: Upgrade, { query, database }: StreamRoute, identity: Identity): void {
    if (connection.ended) return
    this.server.streams.checkRoom(database, identity.subject)
    const { channels, from } = readQuery(query, this.server.options)
    // The library does not accept a list of protocols, although RFC 6455, section 4.2.1, allows one.
    request.headers.upgrade = 'websocket'
    this.#webSocketServer.handleUpgrade(request, socket, head, (ws: WebSocket) => {
      const session = new WebSocketSession(this.server, ws, connection, request, database, identity)
      session.begin(channels, from)
    })
  }

  #refuse(socket: Socket, error: unknown, { headers }: IncomingMessage): void {
    if (!(error instanceof BusError)) this.server.counters.internalError(error)
    socket.resume()
    endWithError(this.server, socket, errorResponseFor(error), headers)
  }
}
