import { test } from 'tap'
import type { TransportName } from '../../src/client/index.js'
import { type Asked, json, refusal, type Said, Stream, World } from './world.js'

const two = { servers: ['http://a', 'http://b'] }
const page = '<!doctype html><title>Welcome</title>'

/** Answers of proxies, captive portals, other services and broken connections in place of a node. */
const strange: { readonly [name: string]: Said } = {
  ...Object.fromEntries(
    [300, 304, 400, 401, 402, 403, 404, 405, 406, 407, 409, 410, 413, 418, 421, 423, 451, 460, 499].map((status) => [
      `status ${status}`,
      { status, body: page },
    ]),
  ),
  ...Object.fromEntries(
    [500, 501, 502, 503, 505, 507, 508, 511, 520, 521, 522, 523, 524, 525, 526, 527, 530, 561, 599].map((status) => [
      `status ${status}`,
      { status, body: page },
    ]),
  ),
  'an error of another service': json({ error: { code: 404, message: 'no such route' } }, 404),
  'an error as text': json({ timestamp: 0, status: 404, error: 'Not Found' }, 404),
  'a page': { body: page, headers: { 'content-type': 'text/html' } },
  'a page after a redirect': { body: page, headers: { 'content-type': 'text/html' }, url: 'http://hotel/login' },
  nothing: { body: '' },
  'no content': { status: 204, body: '' },
  null: { body: 'null' },
  'a list': { body: '[]' },
  'half an answer': { body: '{"message_id":"c1","cop' },
  'JSON of another service': json({ status: 'ok' }),
  'ids for other messages': json({ message_ids: [], copies: 1 }),
  'ids that are numbers': json({ message_id: 1, copies: 1 }),
}

/** Server a gives the strange answer. Server b works. */
const worldOf = (said: Said, well: (asked: Asked) => Said | 'hang'): World => {
  const world = new World((asked) => (asked.server === 'http://a' ? said : well(asked)))
  // The client tries a first.
  world.prng = 0
  return world
}

const published = json({ message_id: 'c1', copies: 3 })

for (const [name, said] of Object.entries(strange)) {
  test(`publish, in place of an answer: ${name}`, async (t) => {
    const world = worldOf(said, () => published)
    const publishing = world.connect(two).publish('a', { n: 1 })
    await world.advance(1000)
    t.same(await publishing, { message_id: 'c1', copies: 3 }, 'goes on elsewhere')
    t.same(new Set(world.bodies().map(({ key }) => key)), new Set(['key-1']), 'under the same key')
    t.equal(world.asked.length, 2)
  })

  test(`publish, only one server, and always: ${name}`, async (t) => {
    const world = new World(() => said)
    const publishing = world.connect().publish('a', { n: 1 }, { timeoutMs: 2000 })
    const rejected = t.rejects(publishing, { name: /^(Refused|Unreachable|UnknownOutcome)Error$/ })
    await world.advance(2000)
    await rejected
    const status = said.status ?? 200
    if (status < 300 || status >= 500) await t.rejects(publishing, { name: 'UnknownOutcomeError', key: 'key-1' })
  })
}

const message = '{"channel":"a","message":{"message_id":"c1","n":1}}'

const wellPoll = ({ body }: Asked): Said | 'hang' =>
  body.includes('"c1"') ? 'hang' : { body: `{"messages":[${message}],"cursor":"c1"}` }

const wellEvents = (): Said => {
  const stream = new Stream()
  stream.push(`event: position\nid: c0\ndata: {"cursor":"c0"}\n\nid: c1\ndata: ${message}\n\n`)
  return { body: stream, headers: { 'content-type': 'text/event-stream' } }
}

const other = new Stream()
other.push('id: 7\ndata: {"channel":"a","message":{"message_id":"7"}}\n\n')

const endless = new Stream()
endless.push(`data: ${'x'.repeat(32 * 2 ** 20)}`)

const cases: readonly (readonly [TransportName, (asked: Asked) => Said | 'hang', { readonly [name: string]: Said }])[] =
  [
    ['poll', wellPoll, strange],
    [
      'sse',
      wellEvents,
      { ...strange, 'the stream of another service': { body: other }, 'an event without end': { body: endless } },
    ],
  ]

for (const [transport, well, answers] of cases) {
  test(`subscribe by ${transport}: tries another server after any answer of a proxy`, async (t) => {
    for (const [name, said] of Object.entries(answers)) {
      const world = worldOf(said, well)
      const subscription = world.connect({ ...two, transport }).subscribe('a', { from: 'earliest' })
      const reading = subscription[Symbol.asyncIterator]().next()
      await world.advance(2000)
      t.match(await reading, { value: { type: 'message', id: 'c1' } }, name)
      await subscription.close()
    }
  })
}

test('a refused request is final after all servers have refused it', async (t) => {
  for (const status of [400, 401, 413, 431]) {
    const world = new World(() => ({ status, body: page }))
    const publishing = t.rejects(world.connect(two).publish('a', {}), { name: 'RefusedError', status })
    const subscription = world.connect(two).subscribe('a')
    const subscribing = t.rejects(subscription.done, { name: 'RefusedError', status })
    await world.advance(5000)
    await Promise.all([publishing, subscribing])
  }
})

test('a body that is too large for a proxy is sent in smaller pieces', async (t) => {
  const world = new World(({ body }) => {
    const { messages }: { messages?: readonly unknown[] } = JSON.parse(body)
    if (messages) return { status: 413, body: page }
    return published
  })
  const client = world.connect()
  const all = Promise.all([1, 2, 3].map((n) => client.publish('a', { n })))
  await world.advance(1000)
  t.equal((await all).length, 3)
})

test('a redirect from HTTP to HTTPS: the same request is sent there, with its token', async (t) => {
  const world = new World(({ server, path, method, headers }) => {
    if (server === 'http://a') return { ...refusal(405, 'method_not_allowed'), url: `https://a${path}` }
    t.match([method, headers], ['POST', { authorization: 'Bearer secret' }])
    return published
  })
  t.same(await world.connect({ token: 'secret' }).publish('a', {}), { message_id: 'c1', copies: 3 })
})

test('a redirect to another host: the error names the URL to use', async (t) => {
  for (const [status, code] of [
    [405, 'method_not_allowed'],
    [401, 'unauthorized'],
  ] as const) {
    const world = new World(({ path }) => ({ ...refusal(status, code), url: `https://b/x${path}` }))
    await t.rejects(world.connect().publish('a', {}), {
      name: 'RefusedError',
      message: 'http://a refused: redirected to https://b/x, use that URL',
    })
    t.equal(world.asked.length, 1)
  }
})

test('a ticket for a socket that is no ticket', async (t) => {
  for (const body of [page, 'null', '{}', '{"ticket":1}']) {
    const world = worldOf({ body }, () => json({ ticket: 'x' }))
    world.socketHeaders = false
    const subscription = world.connect({ ...two, transport: 'ws', token: 'secret' }).subscribe('a')
    await world.advance(1000)
    t.match(world.sockets, [{ url: 'ws://b/main/bus/socket?ticket=x' }], body)
    await subscription.close()
  }
})

test('a WebSocket that a proxy refuses is opened at another server', async (t) => {
  for (const status of [200, 301, 400, 401, 403, 404, 426, 502, 521]) {
    const world = new World(() => 'hang')
    const subscription = world.connect({ ...two, transport: 'ws' }).subscribe('a')
    await world.settle()
    world.sockets[0]?.fail(`Unexpected server response: ${status}`)
    await world.advance(1000)
    t.equal(new Set(world.sockets.map(({ url }) => url)).size, 2, String(status))
    await subscription.close()
  }
})
