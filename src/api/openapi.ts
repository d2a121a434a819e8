import { statuses } from '../http/errors.js'
import type { HttpOptions } from '../http/limits.js'
import { routes } from './routes.js'
import { ref, type Schema, schemasFor } from './schemas.js'

interface Described {
  readonly summary: string
  readonly body?: string
  readonly answer: Schema
  readonly parameters?: readonly Schema[]
  /** Error responses beyond those that every path has. */
  readonly statuses: readonly number[]
}

const text: Schema = { type: 'string' }

const json = (name: string): Schema => ({ 'application/json': { schema: ref(name) } })

const ok = (name: string): Schema => ({ description: 'Done.', content: json(name) })

const other = (description: string, type: string, schema = text): Schema => ({
  description,
  content: { [type]: { schema } },
})

const html = other('A page.', 'text/html')
const script = other('A module.', 'text/javascript')
const plain = other('Numbers.', 'text/plain')
const document = other('A document.', 'application/json', { type: 'object' })
const events = other('Server-sent events, as /asyncapi.json says.', 'text/event-stream')

const query = (name: string, schema: Schema, description: string): Schema => ({
  name,
  in: 'query',
  schema,
  description,
})

const header = (name: string, schema: Schema, description: string): Schema => ({
  ...query(name, schema, description),
  in: 'header',
})

const channel = query('channel', ref('Channels'), 'Once for each channel.')
const from = query('from', ref('From'), 'Where it begins.')
const lastIdInQuery = query('lastEventId', ref('From'), 'The same for clients that set no headers. Counts before from.')
const lastId = header('Last-Event-ID', ref('From'), 'Counts before the query.')
const key = header('Idempotency-Key', text, 'The same as key.')
const trace = 'W3C Trace Context: handed on with each message that has none of its own.'
const traceparent = header('traceparent', text, trace)
const prefer = header('Prefer', text, 'wait=N, as timeout.')
const database: Schema = {
  name: 'database',
  in: 'path',
  required: true,
  schema: ref('Channel'),
  description: 'A tenant.',
}

/** Error responses of requests with a body. */
const bodied = [400, 401, 403, 408, 413, 415, 421, 503]

/** Descriptions by path. The route table does not have them. */
const described: { readonly [path: string]: Described } = {
  '/': { summary: 'The state of the cluster, as a page', answer: html, statuses: [401, 403, 421] },
  '/example': { summary: 'A chat in one page', answer: html, statuses: [] },
  '/carillon.js': { summary: 'The client library for pages', answer: script, statuses: [] },
  '/tabs.js': { summary: 'One stream for all tabs of a page', answer: script, statuses: [] },
  '/livez': { summary: 'Does the process run?', answer: ok('Health'), statuses: [] },
  '/readyz': { summary: 'Is the node ready?', answer: ok('Health'), statuses: [503] },
  '/cluster': { summary: 'The state of the cluster', answer: ok('Cluster'), statuses: [401, 421, 503] },
  '/channels': {
    summary: 'The first 100 matching channels',
    answer: ok('ChannelList'),
    parameters: [query('match', { type: 'string' }, 'What the name has in it, whatever the case.')],
    statuses: [401, 403, 421, 503],
  },
  '/metrics': { summary: 'The state of the node, for Prometheus', answer: plain, statuses: [401, 403, 421, 503] },
  '/openapi.json': { summary: 'This document', answer: document, statuses: [] },
  '/asyncapi.json': { summary: 'Events and frames', answer: document, statuses: [] },
  '/{database}/bus': {
    summary: "Long-poll of Tryton's clients",
    body: 'Bus',
    answer: ok('BusMessage'),
    statuses: bodied,
  },
  '/{database}/bus/poll': {
    summary: 'Long-poll',
    body: 'Poll',
    answer: ok('Page'),
    parameters: [prefer],
    statuses: bodied,
  },
  '/{database}/bus/publish': {
    summary: 'Publish one message, or many, all or none',
    body: 'Publish',
    answer: ok('Published'),
    parameters: [key, traceparent],
    statuses: [...bodied, 409],
  },
  '/{database}/bus/notify': {
    summary: "A notification for Tryton's clients",
    body: 'Notify',
    answer: ok('PublishedOne'),
    parameters: [key, traceparent],
    statuses: [...bodied, 409],
  },
  '/{database}/bus/ticket': {
    summary: 'What stands for a token in a URL, for some seconds',
    answer: ok('Ticket'),
    statuses: [401, 403, 503],
  },
  '/{database}/bus/events': {
    summary: 'Server-sent events',
    answer: events,
    parameters: [channel, from, lastIdInQuery, lastId],
    statuses: [400, 401, 403, 421, 503],
  },
  '/{database}/bus/socket': {
    summary: 'WebSocket, subprotocol carillon.v1',
    answer: { description: 'Never: it is 101, or refused.' },
    parameters: [channel, from, lastIdInQuery],
    statuses: [400, 401, 403, 421, 426, 503],
  },
}

/** Error responses of every request. */
const everywhere = [400, 404, 405, 417, 429, 431]

const codesOf = (status: number): string =>
  Object.entries(statuses)
    .filter(([, each]) => each === status)
    .map(([code]) => code)
    .join(', ')

const refusals = (own: readonly number[]): Schema =>
  Object.fromEntries(
    [...new Set([...everywhere, ...own])]
      .sort()
      .map((status) => [`${status}`, { description: codesOf(status), content: json('Error') }]),
  )

const operation = (path: string, { summary, body, answer, parameters = [], statuses: own }: Described): Schema => ({
  summary,
  parameters: [...(path.startsWith('/{database}') ? [database] : []), ...parameters],
  ...(body === undefined ? {} : { requestBody: { required: true, content: json(body) } }),
  responses: {
    ...(path.endsWith('/socket') ? { 101: { description: 'A WebSocket.' } } : { 200: answer }),
    ...refusals(own),
  },
})

/** Describes every route with the limits of this node. Throws if a route has no description. */
export const openapi = (options: HttpOptions): Schema => ({
  openapi: '3.1.0',
  info: { title: 'Carillon', version: '1', description: 'A clustered, in-memory pub/sub engine.' },
  paths: Object.fromEntries(
    routes.map(({ path, methods }) => {
      const its = described[path]
      if (!its) throw new Error(`${path} is not described`)
      return [path, Object.fromEntries(methods.map((method) => [method.toLowerCase(), operation(path, its)]))]
    }),
  ),
  components: { schemas: schemasFor(options) },
})
