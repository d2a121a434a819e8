// Maps the URL of a request to a route and a tenant.
import { detachString } from '../../core/log/block.js'
import { refuse } from '../json/fields.js'
import type { HttpOptions } from './limits.js'
import { checkTenant } from './names.js'

export interface Routable {
  /** A fixed path such as `/livez`, or one that begins with `/{tenant}`. Paths have no other parameters. */
  readonly path: string
  /**
   * A regular expression for alternative URL paths that also lead to this route. Its first capture group is the
   * tenant's name.
   */
  readonly alias?: RegExp
}

/** The route, the tenant and the query that the URL of a request names. */
export interface RouteMatch<Route> {
  readonly route: Route
  /** The tenant in the path, or the empty string for a route of the node itself, such as `/livez`. */
  readonly tenant: string
  /** The query string of the URL, without its question mark. */
  readonly query: string
}

/**
 * Decodes a percent-encoded part of a URL. Throws NodeError for raw characters outside of ASCII, because their encoding
 * is unknown. The result is a copy, so that a name does not keep the whole head of its request in memory.
 */
export const decodePart = (part: string): string => {
  if (/[^!-~]/.test(part)) return refuse('the target is not percent-encoded UTF-8')
  try {
    return part.includes('%') ? decodeURIComponent(part) : detachString(part)
  } catch {
    return refuse('the target is not percent-encoded UTF-8')
  }
}

/**
 * Splits a request target into path and query. It accepts both `/path?query` and `http://host/path?query`, as RFC 9112
 * requires.
 */
const split = (url: string): { readonly path: string; readonly query: string } => {
  const local = url.startsWith('/') ? url : url.replace(/^https?:\/\/[^/?#]*/i, '')
  const questionMark = local.indexOf('?')
  return questionMark < 0
    ? { path: local || '/', query: '' }
    : { path: local.slice(0, questionMark) || '/', query: local.slice(questionMark + 1) }
}

const anyTenant = '/{tenant}'

/** Finds the route of a URL. */
export class Router<Route extends Routable> {
  readonly #ofNode = new Map<string, Route>()
  /** The routes below `/{tenant}`, by the rest of their path. */
  readonly #ofTenants = new Map<string, Route>()

  constructor(private readonly options: HttpOptions) {}

  get routes(): readonly Route[] {
    return [...this.#ofNode.values(), ...this.#ofTenants.values()]
  }

  add(routes: readonly Route[]): void {
    for (const route of routes) {
      if (route.path.startsWith(anyTenant)) this.#ofTenants.set(route.path.slice(anyTenant.length), route)
      else this.#ofNode.set(route.path, route)
    }
  }

  /**
   * Returns the route for a URL, or undefined if its path is unknown. Throws NodeError if the name of its tenant is
   * invalid.
   */
  find(url: string): RouteMatch<Route> | undefined {
    const { path, query } = split(url)
    const nodeRoute = this.#ofNode.get(path)
    if (nodeRoute) return { route: nodeRoute, tenant: '', query }
    const route = this.findBelowTenant(path)
    if (!route) return undefined
    const tenant = route.alias?.exec(path)?.[1] ?? path.slice(1, path.indexOf('/', 1))
    return { route, tenant: checkTenant(decodePart(tenant), this.options), query }
  }

  /** Returns the route for a path that begins with a tenant, whose name is not checked. */
  findBelowTenant(path: string): Route | undefined {
    const tenantEnd = path.startsWith('/') ? path.indexOf('/', 1) : -1
    if (tenantEnd < 0) return undefined
    const exact = this.#ofTenants.get(path.slice(tenantEnd))
    return exact ?? this.routes.find(({ alias }) => alias?.test(path))
  }

  /**
   * Returns the error text for an unknown path. If the path ends like a known route, such as `/bus/publish` without a
   * tenant, the text suggests the right path.
   */
  describeUnknown(url: string): string {
    const name = split(url).path.split('/').filter(Boolean).at(-1)
    const meant = [...this.#ofTenants.keys()].find((path) => path.endsWith(`/${name}`))
    const advice = meant ? `; use /main${meant}, where main is the tenant` : ''
    return `there is nothing at this path${advice}`
  }
}
