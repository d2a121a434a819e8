import { checkDatabase, refuse } from '../json/fields.js'
import type { HttpOptions } from './limits.js'

export interface Routable {
  /** A path such as `/livez`, or one that begins with `/{database}`. There are no other parameters. */
  readonly path: string
  /** Other spellings of the path. The first group is the database. */
  readonly alias?: RegExp
}

/** What the URL of a request names. */
export interface Target<Route> {
  readonly route: Route
  /** Empty for the routes of the node itself. */
  readonly database: string
  /** The text after the question mark. */
  readonly query: string
}

/** Decodes a part of a URL. Characters outside of ASCII must be percent-encoded, because their encoding is unknown. */
export const decoded = (part: string): string => {
  if (/[^!-~]/.test(part)) return refuse('the target is not percent-encoded UTF-8')
  try {
    return part.includes('%') ? decodeURIComponent(part) : part
  } catch {
    return refuse('the target is not percent-encoded UTF-8')
  }
}

/** Splits `/path?query` or `http://host/path?query`. Every server must accept both. */
const split = (url: string): { readonly path: string; readonly query: string } => {
  const local = url.startsWith('/') ? url : url.replace(/^https?:\/\/[^/?#]*/i, '')
  const mark = local.indexOf('?')
  return mark < 0
    ? { path: local || '/', query: '' }
    : { path: local.slice(0, mark) || '/', query: local.slice(mark + 1) }
}

const anyDatabase = '/{database}'

/** Finds the route of a URL. */
export class Router<Route extends Routable> {
  readonly #ofNode = new Map<string, Route>()
  /** By the path after the database. */
  readonly #ofDatabases = new Map<string, Route>()

  constructor(private readonly options: HttpOptions) {}

  get routes(): readonly Route[] {
    return [...this.#ofNode.values(), ...this.#ofDatabases.values()]
  }

  add(routes: readonly Route[]): void {
    for (const route of routes) {
      if (route.path.startsWith(anyDatabase)) this.#ofDatabases.set(route.path.slice(anyDatabase.length), route)
      else this.#ofNode.set(route.path, route)
    }
  }

  /** Returns undefined for an unknown path. Throws BusError if the name of the database is invalid. */
  find(url: string): Target<Route> | undefined {
    const { path, query } = split(url)
    const own = this.#ofNode.get(path)
    if (own) return { route: own, database: '', query }
    const end = path.startsWith('/') ? path.indexOf('/', 1) : -1
    const exact = end < 0 ? undefined : this.#ofDatabases.get(path.slice(end))
    const route = exact ?? this.routes.find(({ alias }) => alias?.test(path))
    if (!route) return undefined
    const database = exact ? path.slice(1, end) : (route.alias?.exec(path)?.[1] ?? '')
    return { route, database: checkDatabase(decoded(database), this.options), query }
  }

  /** Describes an unknown path. Names the right one if only its beginning is wrong, as in `/bus/publish`. */
  describeUnknown(url: string): string {
    const name = split(url).path.split('/').filter(Boolean).at(-1)
    const meant = [...this.#ofDatabases.keys()].find((path) => path.endsWith(`/${name}`))
    return `there is nothing at this path${meant ? `; use /main${meant}, where main is the database` : ''}`
  }
}
