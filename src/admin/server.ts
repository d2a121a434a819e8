import { createServer, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { createServer as createSecureServer, Server as SecureServer } from 'node:https'
import type { AddressInfo, Server as NetServer } from 'node:net'
import { allMethods, routeOf } from '../api/routes.js'
import { BusError } from '../core/errors.js'
import { type AllowedHosts, wrongHost } from '../http/access/allowed-hosts.js'
import type { Origin } from '../http/access/client-address.js'
import { type ErrorResponse, errorResponseFor, methodNotAllowed } from '../http/errors.js'
import type { HttpOptions } from '../http/limits.js'
import { json } from '../http/response.js'
import { listenToo } from '../runtime/listening.js'
import { clientPort, type Tls } from '../runtime/tls.js'
import { type AdminRoutes, privateViews, type ViewResponse } from './routes.js'

/** Only a few operators connect. */
const connectionsMax = 64

interface Parts {
  readonly adminRoutes: AdminRoutes
  readonly options: HttpOptions
  readonly allowedHosts: AllowedHosts
  readonly refused: (refusal: ErrorResponse, address: string) => void
  /** Called for each request for the state of the node. `error`: it was refused. */
  readonly audit: (origin: Origin, error?: Error) => void
  readonly tls?: Tls | undefined
}

/** `--admin-listen`: a port with the status of the node only. Everyone who can reach it has full access. */
export class AdminServer {
  readonly #server: Server
  /** Listen on the other addresses of the host and pass their connections to `#server`. */
  #others: readonly NetServer[] = []

  constructor(private readonly parts: Parts) {
    const { headerBytes, headerTimeoutMs, bodyTimeoutMs, keepAliveMs } = parts.options
    const options = {
      maxHeaderSize: headerBytes,
      headersTimeout: headerTimeoutMs,
      requestTimeout: bodyTimeoutMs,
      keepAliveTimeout: keepAliveMs,
    }
    const answer = (request: IncomingMessage, response: ServerResponse): void => void this.#answer(request, response)
    const { tls } = parts
    this.#server = tls ? createSecureServer({ ...options, ...clientPort(tls) }, answer) : createServer(options, answer)
    this.#server.maxConnections = connectionsMax
  }

  /** Listens on all addresses with the same port. */
  async listen(addresses: readonly string[], port: number): Promise<{ readonly port: number }> {
    const [first = '', ...others] = addresses
    const bound = await this.#listen(first, port)
    this.#others = await listenToo(this.#server, others, bound)
    return bound
  }

  #listen(host: string, port: number): Promise<{ readonly port: number }> {
    return new Promise((resolve, reject) => {
      this.#server.once('error', reject)
      this.#server.listen({ host, port }, () => resolve({ port: (this.#server.address() as AddressInfo).port }))
    })
  }

  renewTls(tls: Tls | undefined): void {
    if (tls && this.#server instanceof SecureServer) this.#server.setSecureContext(clientPort(tls))
  }

  close(): void {
    for (const server of [this.#server, ...this.#others]) server.close()
    this.#server.closeAllConnections()
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    request.resume()
    try {
      const { status = 200, headers, body } = await this.#show(request)
      response.writeHead(status, [...headers]).end(body, 'latin1')
    } catch (error) {
      const refusal = errorResponseFor(error)
      this.parts.refused(refusal, request.socket.remoteAddress ?? '')
      response.writeHead(refusal.status, [...json, ...refusal.headers]).end(refusal.body, 'latin1')
    }
  }

  #show({ method = '', url = '', headers, socket }: IncomingMessage): ViewResponse | Promise<ViewResponse> {
    const { adminRoutes, options, allowedHosts, audit } = this.parts
    if (method === 'OPTIONS' && url === '*') return { status: 204, headers: ['Allow', allMethods], body: '' }
    const route = routeOf(url, options)
    if (!route || !('view' in route)) throw new BusError('not_found', 'there is nothing at this path')
    if (method === 'OPTIONS') return { status: 204, headers: ['Allow', route.allow], body: '' }
    if (!route.methods.includes(method)) throw methodNotAllowed(route.allow)
    if (privateViews.has(route.view)) {
      const error = allowedHosts.isSafe(headers.host) ? undefined : wrongHost(headers.host)
      audit({ headers, address: socket.remoteAddress ?? '' }, error)
      if (error) throw error
    }
    return adminRoutes.show(route, headers, 'all')
  }
}
