import type { TicketRoute, View, ViewRoute } from '../api/routes.js'
import { BusError } from '../core/errors.js'
import type { AllowedHosts } from '../http/access/allowed-hosts.js'
import type { Authenticator, AuthRequest } from '../http/access/authenticator.js'
import { isSameOrigin } from '../http/access/cors.js'
import { errorResponseFor } from '../http/errors.js'
import { json } from '../http/response.js'
import { isLoopback } from '../runtime/address.js'
import { page, trialExample } from './assets.js'
import { type AccessLevel, type AdminRoutes, privateViews, type ViewResponse } from './routes.js'

const forwarding = ['x-forwarded-for', 'forwarded', 'via', 'x-real-ip'] as const

/** True for clients on this machine. Proxies on this machine do not count, because their clients may be elsewhere. */
const isLocal = ({ address, headers }: AuthRequest): boolean =>
  isLoopback(address) && forwarding.every((name) => headers[name] === undefined)

/**
 * Returns the status page with the error status. Browsers cannot send a token with a typed URL, so the page asks for
 * the token. It contains nothing about the node.
 */
const loginPage = (error: unknown, { headers }: AuthRequest): ViewResponse => {
  const refusal = errorResponseFor(error)
  const isHere = refusal.status === 401 || refusal.status === 403
  if (!isHere || !/\btext\/html\b/i.test(headers.accept ?? '')) throw error
  const { body, headers: its } = page().plain(headers)
  return { status: refusal.status, refusal, headers: [...its, ...refusal.headers], body }
}

/**
 * Decides who sees the state of the node. With access control, these are admins and API keys; without it, programs on
 * the same machine. Other clients see only where the nodes are, which the client library needs.
 */
export class AdminAccess {
  /** Stops a node by its name. Only `carillon cluster` sets this. */
  stopNode: ((name: string) => void) | undefined

  constructor(
    private readonly adminRoutes: AdminRoutes,
    private readonly authenticator: Authenticator | undefined,
    private readonly allowedHosts: AllowedHosts,
  ) {}

  /** Rejects with a BusError if the client has no access. */
  async answer(route: ViewRoute | TicketRoute, caller: AuthRequest): Promise<ViewResponse> {
    if (!('view' in route)) return this.#issue(caller)
    const { view, query } = route
    if (this.stopNode && view === 'stop') return this.#stop(this.stopNode, query, caller)
    if (this.stopNode && view === 'example') return trialExample().answer(caller.headers)
    try {
      return await this.adminRoutes.show(route, caller.headers, await this.#accessLevel(view, caller))
    } catch (error) {
      if (view !== 'page') throw error
      return loginPage(error, caller)
    }
  }

  /** Lets only pages of this node stop nodes, opened on this machine. Pages of other sites can't forge these headers. */
  #stop(stopNode: (name: string) => void, query: string, caller: AuthRequest): ViewResponse {
    const { host, origin = '' } = caller.headers
    if (!isLocal(caller) || !this.allowedHosts.isSafe(host) || !isSameOrigin(origin, caller.headers, false))
      throw new BusError('forbidden', 'only a page of this node, opened on the machine itself, may do this')
    stopNode(new URLSearchParams(query).get('node') ?? '')
    return { headers: json, body: '{}' }
  }

  async #accessLevel(view: View, caller: AuthRequest): Promise<AccessLevel> {
    if (!privateViews.has(view)) return 'all'
    if (!this.authenticator) return this.#withoutToken(caller)
    const { isAdmin } = await this.authenticator.admit(caller)
    return isAdmin ? 'all' : 'some'
  }

  #withoutToken(caller: AuthRequest): AccessLevel {
    const { host } = caller.headers
    if (isLocal(caller) && this.allowedHosts.isSafe(host)) return 'all'
    this.allowedHosts.check(host)
    return 'some'
  }

  async #issue(caller: AuthRequest): Promise<ViewResponse> {
    const authenticator = this.authenticator
    if (!authenticator?.ticketFor) throw new BusError('not_found', 'there are no tickets here, as there are no tokens')
    const ticket = await authenticator.ticketFor(await authenticator.admit(caller))
    return { headers: json, body: JSON.stringify(ticket) }
  }
}
