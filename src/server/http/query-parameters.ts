// Refuses a query string with a parameter that its route does not read, and likewise a position in a header.

import type { IncomingHttpHeaders } from 'node:http'
import { refuse, UnknownFieldError } from '../json/fields.js'
import { findMeantField } from '../json/meant-field.js'

/** The names of the query parameters that a route reads, or `any` for a page or another product's protocol. */
export type QueryParameters = readonly string[] | 'any'

/** The most cache busters in one URL. Each is compared with all known names, which takes time. */
export const maxCacheBusters = 4

/**
 * True if a query parameter carries the last event id, for clients that cannot set the header `Last-Event-ID`. Most
 * such clients name the parameter `lastEventId`; others use `lastEventID`, `last_event_id`, `Last-Event-ID` or
 * `evs_last_event_id`.
 */
export const isLastEventId = (name: string): boolean => /^(?:evs_)?last[-_]?event[-_]?id$/i.test(name)

/** The usual names of cache busters. A polyfill of `EventSource` has parameters that begin with `evs_`. */
const busterName = /^(?:[_\d].*|evs_.*|[rtv]|cb|ts|timestamp|rnd|rand(?:om)?|nonce|.*(?:cache|bust).*)$/i
/** The result of `Date.now()` or `Math.random()`. It marks a cache buster only in a GET request, which may be cached. */
const busterValue = /^(?:\d{13}|0\.\d{8,})$/
/** A start position other than `now`, or the start of a cursor. */
const positionValue = /^(?:earliest$|last(?:$|:|%3A)|1\.[\w-]{4,}\.)/i

/**
 * Throws `bad_request` if the query has a parameter that is neither one of `known` nor a cache buster. Every route
 * knows `cluster`. A probe refuses only a misspelt parameter, because a refusal takes a healthy node out of service.
 */
export const checkQuery = (
  query: string,
  known: QueryParameters = [],
  { isProbe = false, isGet = false } = {},
): void => {
  if (known === 'any') return
  let busterCount = 0

  for (const pair of query.split('&')) {
    const equalsAt = pair.indexOf('=')
    const name = equalsAt < 0 ? pair : pair.slice(0, equalsAt)
    if (pair === '' || name === 'cluster' || known.includes(name)) continue
    if (known.includes('lastEventId') && isLastEventId(name)) continue

    const value = pair.slice(name.length + 1)
    const isPosition = positionValue.test(value)
    const meant = isPosition && known.includes('from') ? 'from' : findMeantField(name, known)
    const isIgnorable = isProbe || busterName.test(name) || (isGet && busterValue.test(value))
    if (meant || isPosition || !isIgnorable) throw new UnknownFieldError('the URL', name, known, meant)

    busterCount++
    if (busterCount > maxCacheBusters) refuse(`a URL has at most ${maxCacheBusters} cache busters`)
  }
}

/** Throws `bad_request` if a request that does not read `Last-Event-ID` has it. `field` takes the position instead. */
export const refuseLastEventId = (headers: IncomingHttpHeaders, field: string): void => {
  if (headers['last-event-id']) refuse(`the header Last-Event-ID has no effect here: pass the position as ${field}`)
}
