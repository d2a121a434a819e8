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

/**
 * Parses the common query parameters, and the route's own parameter, whose name is `extra`. Returns the filter and the
 * value of that parameter. An unknown parameter is refused, because ignoring a misspelled filter would give a
 * misleading result.
 */
const parseQuery = ({ query, context }: HttpRequest, route: keyof typeof rowLimits, extra: string) => {
  const [defaultLimit, maxLimit] = rowLimits[route]
  const {
    tenant,
    channel,
    limit = defaultLimit,
    [extra]: extraValue,
    ...rest
  } = Object.fromEntries(new URLSearchParams(query))
  if (Object.keys(rest).length > 0) refuse(`the parameters are tenant, channel, limit and ${extra}`)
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
      const [filter, user] = parseQuery(request, 'clients', 'user')
      return surveyClients({ ...filter, user })
    },
    '/top': (request) => {
      const [filter, order = 'rate'] = parseQuery(request, 'top', 'sort')
      const sort = topOrders.find((each) => each === order) ?? refuse(`sort must be one of ${topOrders.join(', ')}`)
      return surveyTop({ ...filter, sort })
    },
    '/revocations': (request) => {
      const [filter, user] = parseQuery(request, 'revocations', 'user')
      const { node, workQueue } = server.context
      checkReady(node)
      return workQueue.complete(listRevocations(node, surveys.ownName, { ...filter, user }))
    },
    '/history': async (request) => {
      const [{ tenant = 'main', channel, limit }, from = 'earliest'] = parseQuery(request, 'history', 'from')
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
