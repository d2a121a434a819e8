// The routes with which an operator inspects users and channels. `Admin` mounts these routes, and admits only admins.
import type { Channels } from '../../../core/retention/channels.js'
import { rowLimits, topOrders } from '../../../shared/inspection.js'
import { checkReady } from '../../http/errors.js'
import { checkChannel, checkTenant } from '../../http/names.js'
import type { HttpRequest } from '../../http/request.js'
import type { HttpServer } from '../../http/server.js'
import { parseFrom } from '../../http/start-position.js'
import { refuse } from '../../json/fields.js'
import { listRevocations } from '../revoke.js'
import { defineClients, type Filter } from './clients.js'
import { readHistory } from './history.js'
import type { Surveys } from './surveys.js'
import { defineTop } from './top.js'

/** The parts of a node that the inspection routes use. */
export interface InspectedParts {
  readonly surveys: Surveys
  stores(): readonly Channels[]
}

/** The query parameter that each route has beside the common ones. */
const ownParameters = { clients: 'user', top: 'sort', revocations: 'user', history: 'from' }

type RouteName = keyof typeof ownParameters

/** Returns the query parameters of the inspection route with this path. */
export const listInspectionParameters = (path: string): readonly string[] => [
  'tenant',
  'channel',
  'limit',
  ownParameters[path.slice(1) as RouteName],
]

/** Parses the query. Returns the filter, and the value of the route's own parameter. */
const parseQuery = ({ query, context }: HttpRequest, route: RouteName) => {
  const [defaultLimit, maxLimit] = rowLimits[route]
  const parameters = new URLSearchParams(query)
  const repeated = listInspectionParameters(`/${route}`).find((name) => parameters.getAll(name).length > 1)
  if (repeated) refuse(`${repeated} is given twice`)

  const { tenant, channel, limit = defaultLimit, [ownParameters[route]]: extraValue } = Object.fromEntries(parameters)
  if (!/^[1-9]\d*$/.test(`${limit}`) || Number(limit) > maxLimit)
    refuse(`limit must be a whole number from 1 to ${maxLimit}`)
  if (tenant !== undefined) checkTenant(tenant, context.options)
  if (channel !== undefined) checkChannel(channel, context.options)
  return [{ tenant, channel, limit: Number(limit) } satisfies Filter, extraValue] as const
}

/**
 * The inspection handlers, by URL path. Each handler resolves with the JSON of the response, or fails with NodeError.
 */
export type Inspection = { readonly [path: string]: (request: HttpRequest) => Promise<object> }

/** Creates the handlers of `/clients`, `/top`, `/revocations` and `/history`. */
export const createInspection = (server: HttpServer, { surveys, stores }: InspectedParts): Inspection => {
  const surveyClients = defineClients(surveys, server)
  const surveyTop = defineTop(surveys, server, stores)
  return {
    '/clients': (request) => {
      const [filter, user] = parseQuery(request, 'clients')
      return surveyClients({ ...filter, user })
    },
    '/top': (request) => {
      const [filter, order = 'rate'] = parseQuery(request, 'top')
      const sort = topOrders.find((each) => each === order) ?? refuse(`sort must be one of ${topOrders.join(', ')}`)
      return surveyTop({ ...filter, sort })
    },
    '/revocations': (request) => {
      const [filter, user] = parseQuery(request, 'revocations')
      const { node, workQueue } = server.context
      checkReady(node)
      return workQueue.complete(listRevocations(node, surveys.ownName, { ...filter, user }))
    },
    '/history': async (request) => {
      const [{ tenant = 'main', channel, limit }, from = 'earliest'] = parseQuery(request, 'history')
      const channels = [channel ?? refuse('name a channel: /history?channel=…')]
      // Require the `subscribe` permission too. An API key that is meant only for monitoring, such as the key of
      // Prometheus, must not be able to read messages.
      request.tenant = tenant
      await request.authenticate('subscribe')
      request.authorizeChannels(channels)
      return readHistory(server.context, surveys.ownName, { tenant, channels, limit, from: parseFrom(from) })
    },
  }
}
