// Implements `/clients`, which shows who is connected. Each process lists its push connections and waiting long
// polls, and the process that received the request merges the lists.
import { Glob } from '../../../core/channels/glob.js'
import { isPatternName, plainName } from '../../../core/channels/names.js'
import type { ClientList, ConnectedClient } from '../../../shared/inspection.js'
import { HttpProtocol } from '../../http/protocol.js'
import type { PushConnection } from '../../http/push/connection.js'
import type { HttpRequest } from '../../http/request.js'
import type { HttpServer } from '../../http/server.js'
import type { Surveys } from './surveys.js'

/** Upper limits on the channels listed per client, the events per response, and the bytes of JSON per process. */
export const clientLimits = { maxChannels: 20, maxEvents: 50, maxBytes: 800_000 }

/** The filter of an admin query. In `channel`, each `*` matches any sequence of characters. */
export interface Filter {
  readonly user?: string | undefined
  readonly tenant?: string | undefined
  readonly channel?: string | undefined
  readonly limit: number
}

interface OpenClient {
  readonly request: HttpRequest
  readonly openedMs: number
  readonly subscriptions: readonly { readonly channels: readonly string[] }[]
  readonly pushConnection?: PushConnection
}

/**
 * Yields the push connections and waiting long polls of this process. Yields undefined for any other connection, so
 * that the caller can pause a long scan.
 */
function* listAll({ pushRegistry, connections }: HttpServer): Generator<OpenClient | undefined> {
  for (const pushConnection of pushRegistry.connections) {
    const { request, openedMs, subscriptions } = pushConnection
    yield { request, openedMs, subscriptions, pushConnection }
  }
  for (const { protocol } of connections) {
    const { request, openedMs = 0 } = protocol instanceof HttpProtocol ? protocol : {}
    yield request?.poll && { request, openedMs, subscriptions: request.poll.subscriptions }
  }
}

/**
 * Calls `visit` for each client of this process that matches the filter. The generator yields after each client, so
 * that a long scan does not block the event loop.
 */
export function* visitClients(
  server: HttpServer,
  filter: Filter,
  visit: (client: OpenClient) => void,
): Generator<void> {
  const { user, tenant, channel = '' } = filter
  const glob = new Glob(channel)
  const matches = (name: string): boolean =>
    glob.matches(plainName(name)) || (isPatternName(name) && new Glob(plainName(name)).matches(channel))
  for (const client of listAll(server)) {
    yield
    if (!client) continue
    if (user !== undefined && client.request.identity.publisher !== user) continue
    if (tenant !== undefined && client.request.tenant !== tenant) continue
    if (channel === '' || client.subscriptions.some(({ channels }) => channels.some(matches))) visit(client)
  }
}

/** The latest time that a `Date` can hold. A token may expire even later, and formatting that time would throw. */
const latestMs = 8.64e15

const toTime = (monotonicMs: number): string =>
  new Date(Math.min(latestMs, Date.now() - performance.now() + monotonicMs)).toISOString()

/** Describes one client for the response of `/clients`. */
const describeClient = ({ pushRegistry }: HttpServer, node: string, client: OpenClient): ConnectedClient => {
  const { request, pushConnection, subscriptions, openedMs } = client
  const { publisher: user, untilMs = Number.POSITIVE_INFINITY } = request.identity
  const pushed = pushConnection?.subscriptions ?? []
  // The transport's name is the one under which the registry keeps this connection's counters.
  const [transport = 'embedded'] =
    [...pushRegistry.counts].find(([, counts]) => counts === pushConnection?.counts) ?? []
  const firstChannels = subscriptions.flatMap(({ channels }) => channels.slice(0, clientLimits.maxChannels))
  return {
    node,
    user,
    address: request.clientAddress,
    tenant: request.tenant,
    transport: pushConnection ? transport : 'poll',
    channels: firstChannels.slice(0, clientLimits.maxChannels).map(plainName),
    channel_count: subscriptions.reduce((sum, { channels }) => sum + channels.length, 0),
    since: toTime(openedMs),
    behind_bytes: pushed.reduce(
      (sum, { skippedBytes }) => sum + skippedBytes,
      pushConnection?.socket.writableLength ?? 0,
    ),
    behind: pushed.some(({ channels, isCurrent }) => channels.length > 0 && !isCurrent),
    expires: Number.isFinite(untilMs) ? toTime(untilMs) : undefined,
  }
}

/**
 * Registers the handler for the cluster-wide query that lists connected clients, and returns the function that serves
 * `/clients`.
 */
export const defineClients = (surveys: Surveys, server: HttpServer): ((filter: Filter) => Promise<ClientList>) => {
  const { workQueue, counters } = server.context
  const startSurvey = surveys.define('clients', async (filter: Filter) => {
    const node = surveys.ownName
    const clients: ConnectedClient[] = []
    let total = 0
    let bytes = 0
    const visit = (client: OpenClient): void => {
      total++
      if (total > filter.limit || bytes > clientLimits.maxBytes) return
      const described = describeClient(server, node, client)
      bytes += Buffer.byteLength(JSON.stringify(described))
      clients.push(described)
    }
    await workQueue.complete(visitClients(server, filter, visit))
    const events = filter.user === undefined ? [] : counters.events.list(filter.user, filter.tenant)
    return { total, clients, events: events.map((event) => ({ node, ...event })) }
  })

  return async (filter) => {
    const { values, answered, missing } = await startSurvey(filter)
    const total = values.reduce((sum, value) => sum + value.total, 0)
    const clients = values.flatMap((value) => value.clients).slice(0, filter.limit)
    const all = values.flatMap((value) => value.events).sort((a, b) => a.time.localeCompare(b.time))
    // If the response has too many events (refusals, gaps and disconnects), keep those of the requested user and drop
    // those of unidentified clients first, because anybody can cause the latter.
    const latest = all.toSorted((a, b) => Number('user' in a) - Number('user' in b)).slice(-clientLimits.maxEvents)
    return { answered, missing, total, clients, events: all.filter((event) => latest.includes(event)) }
  }
}
