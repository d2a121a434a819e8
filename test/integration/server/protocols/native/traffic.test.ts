// The routes, requests, responses and events of a real node match the OpenAPI document.
import { test } from 'tap'
import { ephemeralLimits } from '../../../../../src/core/ephemeral/limits.js'
import { connect } from '../../../../../src/sdk/client/index.js'
import { httpDefaults } from '../../../../../src/server/http/limits.js'
import { advanceClocks } from '../../../../support/clock.js'
import { NodeClient } from '../../../../support/node-client.js'
import { ask, expectStatus } from '../../../../support/request.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { ajv, at, keysAt, type Part, text } from '../../../../unit/server/protocols/native/openapi.js'

/** Returns the schema errors, or null if there are none. */
const schemaErrors = (ref: unknown, value: unknown): unknown => {
  const validate = ajv.getSchema(`openapi${ref}`)
  if (!validate) return `${ref} is not described`
  return validate(value) ? null : { errors: validate.errors, value }
}

const bodySchema = (body: Part | undefined): unknown => body?.['content']?.['application/json']?.['schema']?.['$ref']

const requestErrors = (path: string, value: unknown): unknown =>
  schemaErrors(bodySchema(at('paths', path, 'post', 'requestBody')), value)

const responseErrors = (path: string, method: string, status: number, body: string): unknown => {
  const response = at('paths', path, method, 'responses', status >= 400 && status < 500 ? '4XX' : `${status}`)
  if (!response) return `${method} ${path} does not list ${status}`
  return bodySchema(response) ? schemaErrors(bodySchema(response), JSON.parse(body)) : null
}

/** The schema of the event type `gap` is `GapEvent`. */
const streamErrors = (kind: 'Event' | 'Frame', type: string, value: unknown): unknown =>
  schemaErrors(`#/components/schemas/${type.replace(/(?:^|_)(.)/g, (_, letter) => letter.toUpperCase())}${kind}`, value)

test('every route is described, and nothing else', async (t) => {
  const { router } = (await startNode(t)).http.server.context
  const described = keysAt('paths').flatMap((path) => keysAt('paths', path).map((method) => `${method} ${path}`))
  // Only trial clusters serve the requests of the example page.
  const served = router.routes
    .filter(({ path }) => !path.startsWith('/example/'))
    .flatMap(({ path, methods }) =>
      methods.filter((each) => each !== 'HEAD').map((each) => `${each.toLowerCase()} ${path}`),
    )
  t.strictSame(described.sort(), served.sort())
})

test('the responses of the admin routes match their schemas', async (t) => {
  const node = await startNode(t)
  const bus = connect({ servers: [node.url] })
  t.teardown(() => bus.close())
  await bus.subscribe('a', () => {}).ready
  await bus.publish('a', {})
  await expectStatus(ask(node.url, 'POST', '/main/bus/poll', {}), 400)
  const schemas = {
    '/clients': 'ClientList',
    '/clients?user=a': 'ClientList',
    '/history?channel=a': 'HistoryPage',
  }
  for (const [path, name] of Object.entries(schemas)) {
    const { text } = await expectStatus(ask(node.url, 'GET', path))
    t.equal(schemaErrors(`#/components/schemas/${name}`, JSON.parse(text)), null, path)
  }
})

test('an unknown path that ends like a known one names it', async (t) => {
  const { router } = (await startNode(t)).http.server.context
  for (const [target, words] of [
    ['/bus/publish', /^there is nothing at this path; use \/main\/bus\/publish,/],
    ['/events?channel=a', /use \/main\/bus\/events,/],
    ['/nowhere', /^there is nothing at this path$/],
    ['/', /^there is nothing at this path$/],
  ] as const)
    t.match(router.describeUnknown(target), words, target)
})

test('HTTP requests and responses match the OpenAPI document', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2 }))
  const first = await server.publish('old', { n: 0 })
  for (let n = 0; n < 5; n++) await server.publish('old', { n })
  const message = { n: 1, deep: [{}] }
  const requests: readonly (readonly [action: string, body: object, status: number])[] = [
    ['/publish', { channel: 'a', message }, 200],
    ['/publish', { channel: 'presence:a', member: 'ann', state: {} }, 200],
    ['/publish', { messages: [{ channel: 'presence:a', member: 'ann', presence_session: 'v', leave: true }] }, 200],
    ['/publish', { channel: 'a', message, key: 'k', ack: 'local', min_replicas: 1 }, 200],
    ['/publish', { channel: 'a', message, key: 'k' }, 200],
    ['/publish', { channel: 'b', message, key: 'k' }, 409],
    ['/publish', { messages: [{ channel: 'a', message, key: 'l' }], ack: 'all' }, 200],
    ['/publish', { messages: [{ channel: 'a', message, key: 'l' }] }, 200],
    ['/publish', { channel: 'a', message, min_replicas: 2 }, 503],
    ['/publish', { channel: '', message }, 400],
    ['/publish', { channel: 'a' }, 400],
    ['/publish', { messages: [{ channel: '', message }] }, 400],
    ['/publish', { messages: [] }, 400],
    ['/publish', { channel: 'a', message, ttl_ms: 5 }, 400],
    ['/publish', { messages: [{ channel: 'a', message, ttl_ms: 5 }] }, 400],
    ['/poll', { channels: ['a'], from: 'earliest' }, 400],
    ['/poll', { subscriptions: [{ subscription: 0, channels: ['a'], cursor: first }] }, 400],
    ['/notify', { title: 'x', user: 1, client_id: 'abc' }, 400],
    ['/poll', { channels: ['a'], cursor: 'earliest', timeout: 0, limit: 1 }, 200],
    ['/poll', { channels: ['nothing'], cursor: null, timeout: 0 }, 200],
    ['/poll', { channels: ['old'], cursor: first, timeout: 0 }, 200],
    ['/poll', { subscriptions: [{ subscription: 0, channels: ['old'], from: first }] }, 200],
    ['/poll', { subscriptions: [] }, 400],
    ['/poll', { channels: [] }, 400],
    ['/poll', { channels: ['a'], compact: 2 }, 400],
    ['/poll', { channels: ['a'], limit: 0 }, 400],
    ['/poll', { channels: ['a'], timeout: -1 }, 400],
    ['', { channels: ['a'], last_message: null }, 200],
    ['', { channels: 'a', last_message: null }, 200],
    ['', { channels: 'a', colour: 'red' }, 200],
    ['', { channels: ['old'], last_message: first }, 200],
    ['/notify', { title: 'x', body: null, priority: 0, user: 1 }, 200],
    ['/notify', { title: 'x', client: 'abc' }, 200],
    ['/notify', { title: 'x', client: 'abc', min_replicas: 2 }, 503],
    ['/notify', { title: 'x', priority: 4, user: 1 }, 400],
  ]
  for (const [action, body, status] of requests) {
    const path = `/{tenant}/bus${action}`
    const name = `${action} ${JSON.stringify(body)}`
    const reply = await ask(server.node.url, 'POST', `/main/bus${action}`, body)
    t.equal(reply.status, status, `${name}: ${reply.text}`)
    t.equal(responseErrors(path, 'post', status, reply.text), null, name)
    t.equal(requestErrors(path, body) === null, status !== 400, `${name}: accepted if it matches the schema`)
  }
  for (const path of keysAt('paths').filter((each) => !each.startsWith('/{tenant}') && each !== '/cluster/members')) {
    const reply = await ask(server.node.url, 'GET', path === '/history' ? `${path}?channel=a` : path, undefined)
    t.equal(reply.status, 200, path)
    t.equal(responseErrors(path, 'get', 200, reply.text), null, path)
  }
  t.equal((await ask(server.node.url, 'GET', '/openapi.yaml')).text, text)
})

test('an error names the limit in bytes that a message or a body has exceeded', async (t) => {
  const { url } = await startNode(t, { maxMessageBytes: 100_000 })
  const sized = (bytes: number) => ({ channel: 'a', message: { text: 'x'.repeat(bytes) } })
  const refuse = async (body: object) => {
    const reply = await expectStatus(ask(url, 'POST', '/main/bus/publish', body), 413)
    t.equal(responseErrors('/{tenant}/bus/publish', 'post', 413, reply.text), null)
    return JSON.parse(reply.text).error
  }
  t.has(await refuse(sized(100_000)), { max_bytes: 100_000 })
  t.has(await refuse({ messages: [sized(1), sized(100_000)] }), {
    max_bytes: 100_000,
    errors: [{ index: 1, max_bytes: 100_000 }],
  })
  t.has(await refuse({ ...sized(90_000), ephemeral: true }), { max_bytes: ephemeralLimits.maxMessageBytes })
})

test('events and frames match the OpenAPI document', async (t) => {
  const server = new NodeClient(t, await startNode(t, { ...graceful, retentionCount: 2 }))
  const first = await server.publish('a', { n: 0 })
  for (let n = 0; n < 5; n++) await server.publish('a', { n })
  const reader = server.events(`channel=a&from=${first}`)
  const client = server.socket(`?ping=1&channel=a&from=${first}`)
  const requests: readonly { readonly type: string; readonly [member: string]: unknown }[] = [
    { type: 'publish', id: 'p', channel: 'b', message: { n: 1 }, key: 'k' },
    { type: 'publish', id: 'again', channel: 'b', message: { n: 1 }, key: 'k' },
    { type: 'publish', id: 'many', messages: [{ channel: 'b', message: {} }], ack: 'local' },
    { type: 'publish', id: 'few', channel: 'b', message: {}, min_replicas: 5 },
    { type: 'subscribe', subscription: 0, channels: ['a'], from: first },
    { type: 'unsubscribe', subscription: 0 },
  ]
  for (const request of requests) {
    t.equal(streamErrors('Frame', request.type, request), null, JSON.stringify(request))
    await client.send(request)
  }
  await client.frames.find(({ type }) => type === 'unsubscribed')
  await reader.events.find(({ type }) => type === 'caught_up')
  await server.publish('b', {})
  advanceClocks(httpDefaults.heartbeatIntervalMs)
  await client.frames.find(({ type }) => type === 'heartbeat')
  await client.frames.find(({ type }) => type === 'ping')
  await reader.events.find(({ type }) => type === 'heartbeat')
  await server.node.close()
  await Promise.all([client.closed, reader.closed])
  for (const frame of client.frames.items)
    t.equal(streamErrors('Frame', frame.type, frame), null, JSON.stringify(frame))
  for (const { type, data } of reader.events.items) t.equal(streamErrors('Event', type, JSON.parse(data)), null, data)
  const types = (items: readonly { readonly type: string }[]): string[] =>
    [...new Set(items.map(({ type }) => type))].sort()
  t.strictSame(types(client.frames.items), [
    'caught_up',
    'error',
    'gap',
    'heartbeat',
    'message',
    'nodes',
    'ping',
    'published',
    'subscribed',
    'unsubscribed',
  ])
  t.strictSame(types(reader.events.items), ['caught_up', 'end', 'gap', 'heartbeat', 'message', 'position'])
})
