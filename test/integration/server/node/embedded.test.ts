// A node inside an application: its options, events, sessions, and the HTTP server that it shares.
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { Agent, createServer, type IncomingMessage, request } from 'node:http'
import { createServer as createSecureServer, request as secureRequest } from 'node:https'
import { createConnection } from 'node:net'
import { text as textOf } from 'node:stream/consumers'
import { type Test, test } from 'tap'
import { WebSocket, WebSocketServer } from 'ws'
import { type Authenticate, createNode, type NodeOptions, type TokenClaims } from '../../../../src/index.js'
import { type Client, type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import { Authority } from '../../../support/certificates.js'
import { freePort } from '../../../support/free-port.js'
import { Inbox } from '../../../support/push-clients.js'
import { expectStatus } from '../../../support/request.js'
import { serve } from '../../../support/serve.js'
import { embed, embedCluster, graceful } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

// test/integration/sdk/client/client.test.ts runs the delivery tests of the client against an embedded and an attached
// node.

const open = (t: Test, options: ConnectOptions): Client => {
  const bus = connect({ ...unhurried, onError: () => {}, ...options })
  t.teardown(() => bus.close())
  return bus
}

const publish = (base: string, channel: string, headers: object = {}): Promise<Response> =>
  fetch(`${base}/main/bus/publish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify({ channel, message: {} }),
  })

test('a lone node has no port, and logs to the logger of the program', async (t) => {
  const lines: unknown[][] = []
  const at = (level: string) => (fields: object, event: string) => lines.push([level, event, fields])
  const logger = { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error') }
  const node = await embed(t, { logger, logLevel: undefined })
  await node.whenReady()
  t.match(node, { ready: true, url: /^$/, address: /^$/, peers: [node.name] })
  await node.publish('a', {})
  await node.close()
  t.match(lines[0], ['info', 'started', { at: node.name }])
  t.strictSame(new Set(lines.map(([level]) => level)), new Set(['info']))
  await t.rejects(node.publish('a', {}), { name: 'ClosedError' })
  await t.rejects(node.whenReady(), { name: 'ClosedError' })
})

test('the program has no limits for its rate and its subscriptions, and needs no token', async (t) => {
  const options = { auth: 'jwt', jwtSecret: 'k'.repeat(32), publishRate: 1, publishBurst: 1, tenant: 'shop' }
  const node = await embed(t, options)
  let count = 0
  await Promise.all(Array.from({ length: 1100 }, () => node.subscribe('a', () => count++).ready))
  for (let n = 0; n < 3; n++) await node.publish('a', { n })
  await until('all messages', () => count === 3300)
})

test('a loop of publishes lets timers run', async (t) => {
  const node = await embed(t)
  let hasFired = false
  setTimeout(() => {
    hasFired = true
  })
  while (!hasFired) await node.publish('a', {})
})

test('events report readiness and members, and calls wait until the node is ready', async (t) => {
  const peerListen = `127.0.0.1:${await freePort()}`
  const first = await embed(t, { name: 'first', peerListen: '127.0.0.1:0', join: [peerListen], quorum: 2 })
  const events = new Inbox<string>()
  for (const event of ['ready', 'unready'] as const) first.on(event, () => events.put(event))
  for (const event of ['peerJoined', 'peerLeft'] as const)
    first.on(event, (name) => name === 'first' || events.put(`${event} ${name}`))
  const [ready, published] = [first.whenReady(), first.publish('a', {})]
  t.equal(first.ready, false)
  const second = await embed(t, { name: 'second', peerListen, join: [first.address], quorum: 2 })
  await ready
  t.match(await published, { replicas: 2 })
  t.strictSame((await events.first(2)).toSorted(), ['peerJoined second', 'ready'])
  await second.close()
  t.strictSame((await events.first(4)).slice(2).toSorted(), ['peerLeft second', 'unready'])
})

test('an observer needs no port, and knows the members', async (t) => {
  const [member] = await embedCluster(t, 2)
  const observer = await embed(t, { observe: [member?.address ?? ''] })
  await observer.whenReady()
  const subscription = observer.subscribe('a')
  await subscription.ready
  await observer.publish('a', { n: 1 })
  t.match(await subscription[Symbol.asyncIterator]().next(), { value: { message: { n: 1 } } })
  await until('both members', () => observer.peers.join() === 'node-1,node-2')
})

test('nodes join after a message on very many channels was evicted', async (t) => {
  const [first] = await embedCluster(t, 2, { retentionCount: 1 })
  const channels = Array.from({ length: 1000 }, (_, i) => `user:${i}`)
  for (const n of [1, 2]) await first?.publish(channels, { n })
  const addresses = [first?.address ?? '']
  for (const options of [{ observe: addresses }, { join: addresses, peerListen: '127.0.0.1:0' }]) {
    const node = await embed(t, options)
    await until('it is ready', () => node.ready)
    t.match(await node.history('user:999'), { gap: { reason: 'evicted' }, messages: [{ message: { n: 2 } }] })
  }
})

test('invalid options are explained', async (t) => {
  const wrong: readonly (readonly [object, RegExp])[] = [
    [{ join: ['127.0.0.1:1'] }, /join needs peerListen/],
    [{ quorum: 2 }, /quorum needs peerListen/],
    [{ workers: 2 }, /carillon start/],
    [{ auth: 'jwt', authenticate: () => undefined }, /are mutually exclusive/],
    [{ listen: '0.0.0.0:0' }, /open to other machines/],
    [{ retentionCont: 1 }, /did you mean retentionCount/],
    [{ tenant: '' }, /tenant/],
    [{ authenticate: 'cookie' }, /authenticate must be a function/],
  ]
  for (const [options, words] of wrong) {
    const starting = createNode(options as NodeOptions)
    await t.rejects(starting, words)
    await t.rejects(starting, { name: 'CarillonError' })
  }
  const { server } = await serve(t)
  const [open, closed] = [await embed(t, { insecure: true }), await embed(t)]
  t.throws(() => closed.attach(server), /give the node authenticate, auth or insecure/)
  t.throws(() => open.attach(server, { path: 'push' }), /such as \/push/)
  t.throws(() => open.attach(server, '/live' as never), /options of attach must be an object/)
  t.throws(() => open.attach(server, { prefix: '/live' } as never), /attach has no option prefix: it has path/)
  t.throws(() => open.attach((() => {}) as never), /app\.listen\(\)/)
})

test('an attached node shares connections and upgrades with the program', async (t) => {
  const { server, host } = await serve(t)
  const node = await embed(t, { ...graceful, insecure: true })
  node.attach(server, { path: '/live/' })
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  t.teardown(() => agent.destroy())
  const sockets = new Set<unknown>()
  const get = async (path: string, headers = {}): Promise<string> => {
    const [reply] = (await once(request(`http://${host}${path}`, { agent, headers }).end(), 'response')) as [
      IncomingMessage,
    ]
    sockets.add(reply.socket)
    return textOf(reply)
  }
  // The HTTP client of Java offers HTTP/2 like this.
  for (const headers of [{}, { connection: 'Upgrade', upgrade: 'h2c' }])
    for (const path of ['/live/livez', '/lively', '/live/livez'])
      t.equal(await get(path, headers), path === '/lively' ? 'the program' : '{"status":"ok"}')
  t.equal(sockets.size, 1)
  t.strictSame(JSON.parse(await get('/live/cluster')).members, [], 'clients learn nothing about the nodes')

  new WebSocketServer({ server, path: '/own' }).on('connection', (socket) => socket.close(4000))
  t.equal((await once(new WebSocket(`ws://${host}/own`), 'close'))[0], 4000)
  const socket = new WebSocket(`ws://${host}/live/main/bus/socket?channel=a`)
  t.match(String(await once(socket, 'message')), /"subscribed"/)
  const events = await expectStatus(fetch(`http://${host}/live/main/bus/events?channel=a`))
  let streamed = ''
  const broken = t.rejects(async () => {
    for await (const chunk of events.body ?? []) streamed += Buffer.from(chunk)
  }, 'an SSE response is cut off, so that its client reconnects')
  const [[code]] = await Promise.all([once(socket, 'close'), node.close(), broken])
  t.equal(code, 1001)
  t.match(streamed, /event: end/)
  t.match(await get('/live/readyz'), /draining/, 'a closed node keeps its path')
})

test('a client that leaves an attached node ends its subscription', async (t) => {
  const { server, host } = await serve(t)
  const node = await embed(t, { insecure: true, listen: '127.0.0.1:0' })
  node.attach(server)
  const connections = async (): Promise<number> =>
    ((await (await expectStatus(fetch(`${node.url}/cluster`))).json()) as { gauges: { subscribers: number } }).gauges
      .subscribers
  const leaving = new AbortController()
  const { signal } = leaving
  await expectStatus(fetch(`http://${host}/push/main/bus/events?channel=a`, { signal }))
  const headers = { 'content-type': 'application/json' }
  fetch(`http://${host}/push/main/bus/poll`, { method: 'POST', headers, body: '{"channels":["a"]}', signal }).catch(
    () => {},
  )
  await until('two subscribers', async () => (await connections()) === 2)
  leaving.abort()
  await until('no subscriber', async () => (await connections()) === 0)
})

test('authenticate decides by the sessions of the program', async (t) => {
  const sessions = new Map<string, TokenClaims>([['id=ann', { sub: 'ann', subscribe: 'user:ann', publish: 'chat' }]])
  const authenticate: Authenticate = ({ headers: { cookie = '', authorization }, address }) => {
    if (cookie === 'id=broken') throw new Error('the tenant is down')
    return address === '127.0.0.1' ? sessions.get(authorization?.slice('Bearer '.length) ?? cookie) : undefined
  }
  const { server, host } = await serve(t)
  const node = await embed(t, { authenticate, authCacheTtl: 0, listen: '127.0.0.1:0' })
  node.attach(server)
  const cookie = 'id=ann'
  for (const base of [`http://${host}/push`, node.url]) {
    const statusOf = async (channel: string, headers: object) => (await publish(base, channel, headers)).status
    t.equal(await statusOf('chat', { cookie, origin: new URL(base).origin }), 200)
    t.equal(await statusOf('news', { cookie }), 403)
    t.equal(await statusOf('chat', { cookie: 'id=bo' }), 401)
    t.equal(await statusOf('chat', { cookie, origin: 'http://evil.example' }), 401)
    t.equal(await statusOf('chat', { cookie: 'id=broken' }), 503)
  }

  const socket = new WebSocket(`ws://${host}/push/main/bus/socket`, { headers: { cookie } })
  await once(socket, 'open')
  const chat = new Inbox<unknown>()
  await node.subscribe('chat', ({ message }) => chat.put(message?.['n'])).ready
  for (const n of [1, 2, 3]) socket.send(JSON.stringify({ type: 'publish', id: n, channel: 'chat', message: { n } }))
  t.strictSame(await chat.first(3), [1, 2, 3])

  const ended = ['ws', 'sse'].map((transport) => {
    const bus = open(t, { servers: [`http://${host}/push`], token: cookie, transport: transport as 'ws' })
    return bus.subscribe('user:ann', () => {})
  })
  await Promise.all(ended.map(({ ready }) => ready))
  sessions.set(cookie, { sub: 'ann', subscribe: 'other' })
  t.equal((await once(socket, 'close'))[0], 4401, 'open push connections are checked again')
  for (const { done } of ended) await t.rejects(done, { code: 'forbidden' })
})

test('a poll waits no longer than its session is trusted', async (t) => {
  const node = await embed(t, { authenticate: () => ({ subscribe: 'a' }), authCacheTtl: 1, listen: '127.0.0.1:0' })
  const body = '{"channels":["a"],"timeout":300}'
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
  t.match(await (await fetch(`${node.url}/main/bus/poll`, request)).json(), { messages: { length: 0 } })
})

test('a node attaches to a server with TLS, whose own pages may send cookies', async (t) => {
  const authority = new Authority(t.testdir({}), 'ca')
  const { cert, key } = authority.issue('program')
  const own = createSecureServer({ cert: readFileSync(cert), key: readFileSync(key) }, (_, reply) => reply.end('own'))
  const { server, host } = await serve(t, own)
  const node = await embed(t, { authenticate: ({ headers }) => (headers.cookie ? { subscribe: 'a' } : undefined) })
  node.attach(server)
  const options = { ca: authority.pem, headers: { cookie: 'id=1', origin: `https://${host}` } }
  const socket = new WebSocket(`wss://${host}/push/main/bus/socket?channel=a`, options)
  t.match(String(await once(socket, 'message')), /"subscribed"/)
  const headers = { connection: 'Upgrade', upgrade: 'h2c' }
  const [reply] = await once(secureRequest(`https://${host}/`, { ...options, headers }).end(), 'response')
  t.equal(await textOf(reply), 'own')
})

test('a POST that offers an upgrade keeps its body, on the routes of the program and of the node', async (t) => {
  const { server, host } = await serve(
    t,
    createServer(async (incoming, reply) => reply.end(await textOf(incoming))),
  )
  const node = await embed(t, { authenticate: () => ({ publish: 'a' }) })
  node.attach(server)
  const body = '{"channel":"a","message":{}}'
  const post = async (path: string, upgrade: string): Promise<string> => {
    const headers = { connection: 'Upgrade', upgrade, 'content-type': 'application/json' }
    const options = { method: 'POST', headers, agent: false }
    const [reply] = await once(request(`http://${host}${path}`, options).end(body), 'response')
    return textOf(reply)
  }
  for (const upgrade of ['h2c', 'websocket']) {
    t.equal(await post('/own', upgrade), body)
    t.match(await post('/push/main/bus/publish', upgrade), /message_id/)
  }
})

test('no client request crashes or blocks the program', async (t) => {
  const { server, host } = await serve(t)
  const node = await embed(t, { authenticate: () => new Promise(() => {}), limits: { auth: { authTimeout: 0.05 } } })
  for (const path of ['/push', '/other']) node.attach(server, { path })
  const headOf = async (path: string, ...lines: string[]): Promise<string> => {
    const socket = createConnection(Number(host.split(':')[1]), '127.0.0.1')
    t.teardown(() => socket.destroy())
    socket.write([`GET ${path} HTTP/1.1`, `Host: ${host}`, ...lines, '', ''].join('\r\n'))
    return String(await once(socket, 'data'))
  }
  t.match(await headOf('/push/livez', 'Trailer: x'), '200 OK')
  t.match(await headOf('/own', 'Connection: Upgrade', 'Upgrade: h2c'), 'the program', 'with two paths')
  t.match(await headOf('/push/main/bus/events?channel=a'), '503', 'authenticate has a time limit')
})

test('authenticate sees the token on every transport, and subscribers do not keep a server from closing', async (t) => {
  const { server, host } = await serve(t)
  const node = await embed(t, {
    authenticate: ({ headers }) => (headers.authorization === 'Bearer ann' ? { subscribe: 'news' } : undefined),
  })
  node.attach(server)
  for (const transport of ['ws', 'sse', 'poll'] as const) {
    const bus = open(t, { servers: [`http://${host}/push`], token: 'ann', transport })
    t.match(await new Promise((onStatus) => bus.subscribe('news', { onStatus })), { type: 'connected', transport })
  }
  await once(server.close(), 'close')
  t.match(await node.publish('news', {}), { replicas: 1 }, 'the node keeps running')
})

test("an embedded node refuses a message's own message_id", async (t) => {
  const node = await embed(t, {})
  await t.rejects(node.publish('a', { message_id: 'm' }), { code: 'bad_request', message: /rename/ })
})
