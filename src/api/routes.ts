import type { Kind } from '../http/access/authenticator.js'
import type { HttpOptions } from '../http/limits.js'
import { checkDatabase, refuse } from '../json/fields.js'
import { notify } from './notify.js'
import { poll, pollForTryton } from './poll.js'
import { publish } from './publish.js'
import type { Action } from './request.js'

interface Allowed {
  readonly methods: readonly string[]
  /** The same for the header `Allow`. */
  readonly allow: string
}

/** A document or page of the node. */
export interface ViewRoute extends Allowed {
  readonly view: View
  /** The text after the question mark. */
  readonly query: string
}

/** A request to the bus. */
export interface BusRoute extends Allowed {
  readonly kind: Kind
  readonly action: Action
  readonly database: string
  readonly bodyBytes: number
}

/** A request for a ticket, which replaces a token in a URL. */
export interface TicketRoute extends Allowed {
  readonly kind: 'ticket'
  readonly database: string
}

/** A stream, which lasts as long as the connection. */
export interface StreamRoute extends Allowed {
  readonly kind: Kind
  readonly database: string
  /** The text after the question mark. */
  readonly query: string
}

export type Route = ViewRoute | BusRoute | StreamRoute | TicketRoute

const viewing = { methods: ['GET', 'HEAD'], allow: 'GET, HEAD, OPTIONS' }
const upgrading = { methods: ['GET'], allow: 'GET, OPTIONS' }
const asking = { methods: ['POST'], allow: 'POST, OPTIONS' }

const viewPaths = {
  '/': 'page',
  '/example': 'example',
  '/carillon.js': 'client',
  '/livez': 'livez',
  '/readyz': 'readyz',
  '/cluster': 'cluster',
  '/channels': 'channels',
  '/metrics': 'metrics',
  '/openapi.yaml': 'openapi',
} as const

export type View = (typeof viewPaths)[keyof typeof viewPaths] | 'stop'

const views: ReadonlyMap<string, View> = new Map(Object.entries(viewPaths))

const operations: ReadonlyMap<string | undefined, { readonly kind: Kind; readonly action: Action }> = new Map([
  [undefined, { kind: 'bus', action: pollForTryton }],
  ['poll', { kind: 'poll', action: poll }],
  ['publish', { kind: 'publish', action: publish }],
  ['notify', { kind: 'notify', action: notify }],
])

const streams: ReadonlyMap<string | undefined, Omit<StreamRoute, 'database' | 'query'>> = new Map([
  ['events', { ...viewing, kind: 'events' }],
  ['socket', { ...upgrading, kind: 'socket' }],
])

/** The methods in the response to `OPTIONS *` (RFC 9110, section 9.3.7). */
export const allMethods = 'GET, HEAD, POST, OPTIONS'

const busPath = (name: string | undefined): string => `/{database}/bus${name === undefined ? '' : `/${name}`}`

/** All routes. A test compares them with docs/openapi.yaml. */
export const routes: readonly { readonly path: string; readonly methods: readonly string[] }[] = [
  ...[...views.keys()].map((path) => ({ path, methods: viewing.methods })),
  ...[...operations.keys()].map((name) => ({ path: busPath(name), methods: asking.methods })),
  { path: busPath('ticket'), methods: asking.methods },
  ...[...streams].map(([name, { methods }]) => ({ path: busPath(name), methods })),
]

/** Returns the path of `/path?query` or `http://host/path?query`. Every server must accept both. */
const pathOf = (target: string): string => {
  const path = target.startsWith('/') ? target : target.replace(/^https?:\/\/[^/?#]*/i, '')
  const end = path.indexOf('?')
  return (end < 0 ? path : path.slice(0, end)) || '/'
}

const queryOf = (target: string): string => {
  const start = target.indexOf('?')
  return start < 0 ? '' : target.slice(start + 1)
}

/** Decodes a path segment. Other characters than ASCII must be percent-encoded, because their encoding is unknown. */
export const decoded = (segment: string): string => {
  if (/[^!-~]/.test(segment)) return refuse('the target is not percent-encoded UTF-8')
  try {
    return segment.includes('%') ? decodeURIComponent(segment) : segment
  } catch {
    return refuse('the target is not percent-encoded UTF-8')
  }
}

/**
 * The path of the bus as trytond accepts it: with repeated slashes and percent-encoded letters. Tryton's desktop
 * clients 6.6 to 7.6 request `/tryton//bus`.
 */
const busPaths = /^\/+([^/]+)\/+(?:b|%62)(?:u|%75)(?:s|%73)$/

/** Describes an unknown path. Names the right one if only its beginning is wrong, as in `/bus/publish`. */
export const unknownPath = (target: string): string => {
  const name = pathOf(target).split('/').filter(Boolean).at(-1)
  const isKnown = name !== undefined && (operations.has(name) || streams.has(name))
  return `there is nothing at this path${isKnown ? `; use /main/bus/${name}, where main is the database` : ''}`
}

/** Returns undefined for an unknown path. */
export const routeOf = (target: string, options: HttpOptions): Route | undefined => {
  const path = pathOf(target).replace(busPaths, '/$1/bus')
  if (path === '/example/stop') return { ...asking, view: 'stop', query: queryOf(target) }
  const view = views.get(path)
  if (view) return { ...viewing, view, query: queryOf(target) }
  const [root, database = '', bus, name, ...more] = path.split('/')
  if (root !== '' || bus !== 'bus' || more.length > 0) return undefined
  const stream = streams.get(name)
  if (stream) return { ...stream, database: checkDatabase(decoded(database), options), query: queryOf(target) }
  if (name === 'ticket') return { ...asking, kind: name, database: checkDatabase(decoded(database), options) }
  const operation = operations.get(name)
  if (!operation) return undefined
  return {
    ...asking,
    ...operation,
    database: checkDatabase(decoded(database), options),
    bodyBytes: operation.kind === 'publish' ? options.batchBytes : options.bodyBytes,
  }
}
