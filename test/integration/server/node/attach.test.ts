// A node that is attached to the HTTP server of an application: the kinds of servers, and the sessions of
// `authenticate`.

import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type RequestOptions, request } from 'node:http'
import { createConnection, type Socket } from 'node:net'
import { join } from 'node:path'
import { text as textOf } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import type { Authenticate, NodeOptions, TokenClaims } from '../../../../src/index.js'
import { Client } from '../../../../src/sdk/client/client.js'
import { type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import { createNetworkIo } from '../../../../src/sdk/client/io.js'
import { describeNetworkError } from '../../../../src/sdk/client/node-errors.js'
import { advanceClocks } from '../../../support/clock.js'
import { Inbox } from '../../../support/push-clients.js'
import { scratchFolder } from '../../../support/scratch-folder.js'
import { serve } from '../../../support/serve.js'
import { embed, graceful } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const json = { 'content-type': 'application/json' }
const message = '{"channel":"a","message":{}}'

const send = async (options: RequestOptions, ...parts: string[]): Promise<IncomingMessage> => {
  const outgoing = request({ agent: false, ...options }).on('error', () => {})
  for (const part of parts) outgoing.write(part)
  return (await once(outgoing.end(), 'response'))[0]
}

const open = (t: Test, options: ConnectOptions): Client => {
  const bus = connect({ ...unhurried, onError: () => {}, backoff: { firstMs: 10, maxMs: 50 }, ...options })
  t.teardown(() => bus.close())
  return bus
}

/** Starts a program whose own routes all respond with 401. */
const startProgram = async (t: Test, options: NodeOptions = { insecure: true }) => {
  const { server, host } = await serve(t, (_, response) => response.writeHead(401).end())
  const node = await embed(t, options)
  node.attach(server)
  await node.whenReady()
  return { server, node, host, url: `http://${host}/push`, port: Number(host.split(':')[1]) }
}

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`a closed node responds with 503 until another node takes its path: ${transport}`, async (t) => {
    const { server, node, url } = await startProgram(t)
    const [statuses, events] = [new Inbox<string>(), new Inbox<string>()]
    const onStatus = ({ type }: { type: string }) => statuses.put(type)
    await open(t, { servers: [url], transport }).subscribe('a', ({ type }) => events.put(type), { onStatus }).ready
    await node.close()
    t.equal((await fetch(`${url}/main/bus/publish`, { method: 'POST', headers: json, body: message })).status, 503)
    await statuses.first(5)
    const next = await embed(t, { insecure: true })
    next.attach(server)
    await next.publish('a', {})
    await events.find((type) => type === 'message')
    t.notOk(statuses.items.includes('ended'))
  })

test('a server on a Unix socket serves requests and WebSockets', async (t) => {
  const socketPath = join(scratchFolder(), 's')
  const server = createServer().listen(socketPath)
  t.teardown(() => server.close())
  const addresses = new Set<string>()
  const authenticate: Authenticate = ({ address }) => addresses.add(address) && { subscribe: 'a', publish: 'a' }
  const node = await embed(t, { authenticate, trustProxy: ['127.0.0.1'] })
  node.attach(server)
  await node.whenReady()
  const socket = new WebSocket(`ws+unix:${socketPath}:/push/main/bus/socket?channel=a`)
  t.match(String(await once(socket, 'message')), /"subscribed"/)
  const headers = { ...json, 'x-forwarded-for': '192.0.2.7' }
  t.equal(
    (await send({ socketPath, method: 'POST', path: '/push/main/bus/publish', headers }, message)).statusCode,
    200,
  )
  t.strictSame([...addresses], ['127.0.0.1', '192.0.2.7'])
})

test("the program's idle timeout and its listener for Expect do not apply to the node's path", async (t) => {
  const { server, port, url } = await startProgram(t)
  server.on('checkContinue', (_, response) => response.writeHead(417).end())
  // Unlike `server.setTimeout`, this cannot close a connection before its request has arrived.
  const setIdleTimeout = (event: unknown) => (event as { socket: Socket }).socket.setTimeout(50)
  subscribe('http.server.request.start', setIdleTimeout)
  t.teardown(() => unsubscribe('http.server.request.start', setIdleTimeout))
  const body = '{"channels":["a"],"timeout":0.3}'
  t.equal((await fetch(`${url}/main/bus/poll`, { method: 'POST', headers: json, body })).status, 200)
  const headers = { ...json, expect: '100-continue' }
  t.equal((await send({ port, method: 'POST', path: '/push/main/bus/publish', headers }, message)).statusCode, 200)
})

test('a request for a WebSocket that the server does not report as an upgrade is refused', async (t) => {
  const { server, host } = await startProgram(t)
  server.removeAllListeners('upgrade')
  t.match(await once(new WebSocket(`ws://${host}/push/main/bus/socket`), 'error'), [{ message: /response: 426/ }])
})

test('the longest path wins, whichever node was attached first', async (t) => {
  const { server, url } = await startProgram(t)
  const node = await embed(t, { insecure: true })
  node.attach(server, { path: '/a/b' })
  ;(await embed(t, { insecure: true })).attach(server, { path: '/a' })
  await node.whenReady()
  t.equal((await fetch(new URL('/a/b/readyz', url))).status, 200)
})

test('a body may come in chunks, and is refused if it is too large', async (t) => {
  const { port } = await startProgram(t)
  const options = { port, method: 'POST', path: '/push/main/bus/publish', headers: json }
  t.match(await textOf(await send(options, message.slice(0, 9), message.slice(9))), /message_id/)
  const poll = { ...options, path: '/push/main/bus/poll', headers: { ...json, connection: 'keep-alive' } }
  t.equal((await send(poll, ' '.repeat(2 ** 22))).statusCode, 413)
})

test('pipelined requests are answered in order, and a large response arrives whole', async (t) => {
  const { node, port, host } = await startProgram(t)
  const text = 'x'.repeat(900_000)
  await node.publish('large', { text })
  const socket = createConnection(port, '127.0.0.1')
    .setEncoding('latin1')
    .on('error', () => {})
  t.teardown(() => socket.destroy())
  const post = (path: string, body: string): string =>
    `POST /push/main/bus/${path} HTTP/1.1\r\nHost: ${host}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
  let received = ''
  socket.on('data', (part) => {
    received += part
  })
  socket.write(
    post('poll', '{"channels":["large"],"cursor":"earliest"}') + post('publish', message) + post('nothing', '{}'),
  )
  await until('three responses', () => received.includes('not_found'))
  t.strictSame(received.match(/HTTP\/1.1 \d+/g), ['HTTP/1.1 200', 'HTTP/1.1 200', 'HTTP/1.1 404'])
  t.ok(received.includes(text))
})

test('SSE is not chunked for a client that sends Connection: close', async (t) => {
  const { node, port } = await startProgram(t, { ...graceful, insecure: true })
  const path = '/push/main/bus/events?channel=a'
  const [closing, keptAlive] = await Promise.all(
    ['close', 'keep-alive'].map((connection) => send({ port, path, headers: { connection } })),
  )
  t.equal(closing?.headers['transfer-encoding'], undefined)
  t.equal(keptAlive?.headers['transfer-encoding'], 'chunked')
  keptAlive?.destroy()
  t.match((await Promise.all([textOf(closing as IncomingMessage), node.close()]))[0], /event: end/)
})

test('a WebSocket gets a channel that its session was just granted, without a new connection', async (t) => {
  const claims = { sub: 'ann', subscribe: ['news'] }
  const { host } = await startProgram(t, { authenticate: () => claims })
  const socket = new WebSocket(`ws://${host}/push/main/bus/socket`)
  const frames = new Inbox<object>()
  await once(
    socket.on('message', (data) => frames.put(JSON.parse(String(data)))),
    'open',
  )
  claims.subscribe.push('document')
  for (const [subscription, channel] of ['document', 'secret', 'news'].entries())
    socket.send(JSON.stringify({ type: 'subscribe', subscription, channels: [channel] }))
  t.match(await frames.first(3), [{ type: 'subscribed' }, { error: { code: 'forbidden' } }, { type: 'subscribed' }])
})

test('a new subscription on a WebSocket gets the current claims of its session', async (t) => {
  const claims = { sub: 'ann', subscribe: ['news', 'document', 'presence:*'], publish: '*', info: { name: 'Ann' } }
  const { url } = await startProgram(t, { authenticate: () => claims })
  const bus = open(t, { servers: [url] })
  await bus.subscribe('news').ready
  claims.info = { name: 'Dr. Ann' }
  const room = bus.presence('office', { member: 'ann' })
  t.strictSame((await until('the member', () => room.members[0])).info, claims.info)
  claims.subscribe = ['news', 'presence:*']
  await t.rejects(bus.subscribe('document').ready, { code: 'forbidden' })
})

test('publishes on a WebSocket follow the session, keep their order, and share its lookups', async (t) => {
  let [claims, calls]: [TokenClaims | undefined, number] = [{ subscribe: 'old', publish: 'old' }, 0]
  const authenticate = async () => {
    calls++
    await sleep(5)
    return claims
  }
  const { node, host } = await startProgram(t, { authenticate })
  const frames = new Inbox<{ type: string; id?: unknown }>()
  const socket = new WebSocket(`ws://${host}/push/main/bus/socket`)
  await once(
    socket.on('message', (data) => frames.put(JSON.parse(String(data)))),
    'open',
  )
  const publish = (id: string | number, channel: string) =>
    socket.send(JSON.stringify({ type: 'publish', id, channel, message: { id } }))
  socket.send('{"type":"subscribe","subscription":0,"channels":["old"]}')
  await frames.nth(0)

  claims = { publish: 'new' }
  const ids = Array.from({ length: 50 }, (_, i) => i)
  for (const id of ids) publish(id, 'new')
  publish('withdrawn', 'old')
  await frames.find(({ id }) => id === ids.at(-1))
  t.match(await frames.find(({ id }) => id === 'withdrawn'), { error: { code: 'forbidden' } })
  t.match(await frames.find((frame) => frame.type === 'error' && 'subscription' in frame), { subscription: 0 })
  t.strictSame(
    (await node.history('new')).messages.map(({ message }) => message['id']),
    ids,
  )
  t.ok(calls < 10, 'frames that arrive together need one lookup', { calls })

  claims = undefined
  publish('logged out', 'new')
  t.match(await frames.find(({ id }) => id === 'logged out'), { error: { code: 'unauthorized' } })
})

test('a web app that logs in without a reload gets the channels of its user', async (t) => {
  const sessions: { [cookie: string]: TokenClaims } = {
    guest: { subscribe: 'news' },
    ann: { sub: 'ann', subscribe: '*' },
  }
  const { url } = await startProgram(t, { authenticate: ({ headers }) => sessions[headers.cookie ?? ''] })
  let cookie = 'guest'
  const openSocket = (to: string, protocols: string[]) => new WebSocket(to, protocols, { headers: { cookie } }) as never
  const bus = new Client(
    { ...unhurried, servers: [url], onError: () => {} },
    createNetworkIo({ openSocket, describeFailure: describeNetworkError }),
  )
  t.teardown(() => bus.close())
  const statuses: string[] = []
  await bus.subscribe('news', { onStatus: ({ type }) => statuses.push(type) }).ready
  await t.rejects(bus.subscribe('user:ann').ready, { code: 'forbidden' })
  cookie = 'ann'
  await bus.subscribe('user:ann').ready
  t.strictSame(statuses, ['connected'])
})

test('a session whose user has changed makes the client connect again', async (t) => {
  let claims: TokenClaims = { subscribe: 'news' }
  const { url } = await startProgram(t, { authenticate: () => claims })
  const bus = open(t, { servers: [url], token: 'session-1' })
  await bus.subscribe('news').ready
  claims = { sub: 'ann', subscribe: '*' }
  await t.resolves(bus.subscribe('user:ann').ready)
})

test('claims that differ at every lookup do not keep a WebSocket from working', async (t) => {
  let calls = 0
  const permissions = { subscribe: ['news', 'presence:*'], publish: '*' }
  for (const differing of [() => ({ sub: `guest-${calls++}` }), () => ({ sub: 'ann', info: { seen: calls++ } })]) {
    const { server, url } = await startProgram(t, { authenticate: () => ({ ...permissions, ...differing() }) })
    let sockets = 0
    server.on('connection', () => sockets++)
    const bus = open(t, { servers: [url], token: 'session-1', discover: false })
    await bus.presence('office', differing().sub === 'ann' ? { member: 'ann' } : {}).ready
    await bus.subscribe('news').ready
    await t.rejects(bus.subscribe('secret').ready, { code: 'forbidden' })
    t.equal(sockets, 1)
    await bus.close()
  }
})

test('authenticate gets all headers with a new token on a WebSocket', async (t) => {
  const seen = new Inbox<unknown>()
  const authenticate: Authenticate = ({ headers }) => {
    seen.put([headers.authorization, headers['x-tenant']])
    return { subscribe: 'a' }
  }
  const { host } = await startProgram(t, { authenticate })
  const socket = new WebSocket(`ws://${host}/push/main/bus/socket`, { headers: { 'x-tenant': 'shop' } })
  await once(socket, 'open')
  socket.send('{"type":"authenticate","id":1,"token":"second"}')
  t.strictSame(await seen.nth(1), ['Bearer second', 'shop'])
})

test('the result of authenticate is read like the claims of a token, and an invalid one is logged', async (t) => {
  let result: unknown
  const reasons: string[] = []
  const warn = (fields: { reason?: string }, event: string) =>
    event === 'authenticate_failed' && reasons.push(`${fields.reason}`)
  const logger = { debug() {}, info() {}, warn, error: warn }
  const { url } = await startProgram(t, { authenticate: () => result as TokenClaims, logger, logLevel: 'warn' })
  const statusOf = async (given: unknown): Promise<number> => {
    result = given
    return (await fetch(`${url}/main/bus/publish`, { method: 'POST', headers: json, body: message })).status
  }
  const [publish, now] = ['a', Date.now() / 1000]
  t.equal(await statusOf({ publish, sub: { toJSON: () => 'an ObjectId' } }), 200)
  for (const times of [{ exp: now - 1 }, { nbf: now + 60 }]) t.equal(await statusOf({ publish, ...times }), 401)
  const invalid = [
    [{ publish, sub: 5n }, /claim sub is a BigInt/],
    [{ publish: 5 }, /claim publish must be/],
    [{ publish, sub: 'api-key' }, /reserved/],
    [{ publish, exp: new Date() }, /claim exp/],
    [true, /must return an object/],
  ] as const
  for (const [given, reason] of invalid) {
    t.equal(await statusOf(given), 503)
    t.match(reasons.at(-1), reason)
  }
  result = undefined
  await t.rejects(open(t, { servers: [url] }).publish('a', {}), /no valid session/)
})

test('a push connection ends with the claim exp of its session', async (t) => {
  const exp = Date.now() / 1000 + 10
  const { port } = await startProgram(t, { authenticate: () => ({ subscribe: 'a', exp }) })
  const response = await send({ port, path: '/push/main/bus/events?channel=a' })
  t.equal(response.statusCode, 200)
  advanceClocks(10_000)
  t.match(await textOf(response), /unauthorized/)
})
