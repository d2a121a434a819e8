// What a client knows about its cluster, with real nodes that come, go, fill up and differ.
import { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { type Client, type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import { Directory, DirectoryWatch, maxEarlyLists } from '../../../../src/server/http/directory.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { freePort, host } from '../../../support/free-port.js'
import { Inbox } from '../../../support/push-clients.js'
import { ask, expectStatus } from '../../../support/request.js'
import { agreed, joinList, poll, reload, secret, startNode, type TestOptions } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const withTokens = { auth: 'jwt', jwtSecret }
const quick = { secret, balance: 'off', limits: { http: { pushCheckMs: 20 } } } as const
const mint = () => signToken({ sub: 'ann', subscribe: '*', publish: '*' }, jwtSecret)

const open = (t: Test, { url }: NodeRuntime, options: Partial<ConnectOptions> = {}): Client => {
  const bus = connect({ ...unhurried, servers: [url], backoff: { firstMs: 5, maxMs: 50 }, ...options })
  t.teardown(() => bus.close())
  return bus
}

const join = async (t: Test, first: NodeRuntime, options: TestOptions = {}): Promise<NodeRuntime> => {
  const node = await startNode(t, { ...quick, join: joinList(first), ...options })
  await until('it has joined', () => first.ready && node.ready)
  return node
}

for (const transport of ['ws', 'sse'] as const) {
  test(`${transport}: an idle user learns of a new node without a request, and holds one connection`, async (t) => {
    const first = await startNode(t, { ...quick, ...withTokens })
    await join(t, first, withTokens)
    const bus = open(t, first, { transport, token: await mint(), pingIntervalMs: 3_600_000 })
    await bus.subscribe('a', () => {}).ready
    const second = await join(t, first, withTokens)
    await until('it knows the new node', () => bus.servers.includes(second.url))
    await until('the connection of the probe is closed', () => second.http.server.connections.size === 0)
    t.equal(first.http.server.connections.size, 1)
    t.equal(first.http.server.context.counters.requests, 1)
  })

  test(`${transport}: a client whose only URL is that of a full node finds another`, async (t) => {
    const full = await startNode(t, { ...quick, maxStreamingConnections: 2 })
    const other = await join(t, full)
    const clients = [1, 2, 3].map(() => open(t, full, { transport: transport === 'ws' ? 'auto' : transport }))
    await Promise.all(clients.map((bus) => bus.subscribe('a', () => {}).ready))
    t.not(other.http.server.pushRegistry.openCount, 0)
  })
}

for (const [what, differs] of [
  ['name', { cluster: 'other' }],
  ['secret', { secret: 'x'.repeat(32) }],
] as const)
  test(`a publisher keeps its list of nodes current, and stores nothing in a cluster of another ${what}`, async (t) => {
    const first = await startNode(t, { ...quick, listen: `${host}:${await freePort()}` })
    const bus = open(t, first, { pingIntervalMs: 20 })
    await bus.publish('warm', {})
    const second = await join(t, first, { listen: `${host}:${await freePort()}` })
    await until('it knows the new node', () => bus.publish('warm', {}).then(() => bus.servers.length === 2))
    await Promise.all([first.close(), second.close()])
    const foreign = await startNode(t, { ...quick, ...differs, listen: new URL(second.url).host })
    const published = bus.publish('a', {})
    await until('the foreign node has refused', () => (foreign.http.server.context.counters.requests ?? 0) > 3)
    t.not(foreign.http.server.context.counters.fastPath, 0, 'the id of the cluster does not slow a publish down')
    const own = await startNode(t, { ...quick, listen: new URL(first.url).host })
    await published
    const count = async (node: NodeRuntime) =>
      (await poll(node, { channels: ['a'], cursor: 'earliest', timeout: 0 })).messages.length
    t.equal(await count(foreign), 0)
    t.equal(await count(own), 1)
  })

test('a publisher that was idle during a rotation of the secret can still use a discovered node', async (t) => {
  const first = await startNode(t, quick)
  const others = [await join(t, first), await join(t, first)]
  const bus = open(t, first, { pingIntervalMs: 20 })
  await until('it knows all nodes', () => bus.publish('warm', {}).then(() => bus.servers.length === 3))
  await first.close()
  const folder = t.testdir({ both: `${'n'.repeat(32)}\n${secret}\n`, new: 'n'.repeat(32) })
  for (const file of ['both', 'new']) for (const node of others) await reload(node, { secretFile: `${folder}/${file}` })
  await t.resolves(bus.publish('a', {}))
})

test('a node that starts during a rotation has the id of each secret that it accepts', async (t) => {
  const { cluster } = JSON.parse(
    (await expectStatus(ask((await startNode(t, quick)).url, 'GET', '/cluster?server='))).text,
  )
  const folder = t.testdir({ both: `${'n'.repeat(32)}\n${secret}\n`, new: 'n'.repeat(32) })
  for (const [file, status] of [
    ['both', 200],
    ['new', 503],
  ] as const) {
    const node = await startNode(t, { secretFile: `${folder}/${file}` })
    await agreed([node])
    t.equal((await ask(node.url, 'GET', `/readyz?cluster=${cluster}`)).status, status)
  }
})

const key = 'a'.repeat(32)
for (const [what, line] of [
  ['lacks an API key', `${'b'.repeat(32)} publish=*`],
  ['gives an API key fewer permissions', `${key} subscribe=b publish=b`],
] as const)
  test(`a node that ${what} fails no publish and ends no subscription`, async (t) => {
    const folder = t.testdir({ good: `${key} subscribe=* publish=*`, odd: line })
    const good = await startNode(t, { ...quick, ...withTokens, apiKeyFile: `${folder}/good` })
    const odd = await join(t, good, { ...withTokens, apiKeyFile: `${folder}/odd` })
    const options = { servers: [good.url, odd.url], token: key, discover: false }
    for (const transport of ['auto', 'ws', 'sse', 'poll'] as const)
      for (let i = 0; i < 4; i++) {
        const ids = new Inbox<unknown>()
        await open(t, good, { ...options, transport }).subscribe('a', ({ id }) => ids.put(id)).ready
        const { id } = await open(t, good, options).publish('a', {})
        t.equal(await ids.nth(0), id)
      }
  })

test('a push connection reveals addresses only to those who know one, and gets the loads before it is moved', async (t) => {
  const node = await startNode(t, { ...quick, ...withTokens })
  const readUntilMoved = async (query: string, more = {}): Promise<string> => {
    const headers = { authorization: `Bearer ${await mint()}`, 'content-type': 'application/json', ...more }
    const body = JSON.stringify({ subscriptions: [{ subscription: 0, channels: ['a'] }] })
    const response = await expectStatus(
      fetch(`${node.url}/main/bus/events?${query}`, { method: 'POST', headers, body }),
    )
    for (const connection of [...node.http.server.pushRegistry.connections]) connection.move()
    let text = ''
    for await (const chunk of response.body ?? []) {
      text += Buffer.from(chunk)
      if (text.includes('moved')) break
    }
    return text
  }
  t.match(await readUntilMoved(`ping=9000&server=${node.url}`), /"nodes".*"subscribers":/)
  t.notMatch(await readUntilMoved(`server=${node.url}`), /"nodes"|"ping"/)
  t.notMatch(await readUntilMoved('ping=9000&server=https://example.com'), /"nodes"|"ping"/)
  const proxied = await readUntilMoved(`ping=9000&known=2&server=${node.url}`, { 'x-forwarded-for': '192.0.2.1' })
  t.notMatch(proxied, /"nodes"/)
  t.match(proxied, '{"type":"ping"}')
})

test('the list is built once for all push connections, and a limited number get a change before their ping', async (t) => {
  const status = (await startNode(t)).status()
  let builds = 0
  let lists = 0
  const options = { ...httpDefaults, pushCheckMs: 60_000 }
  const directory = new Directory(() => ({ ...status, ready: builds++ === 0 }), options)
  const watches = Array.from({ length: maxEarlyLists + 1 }, () => new DirectoryWatch(directory, 1e9, () => lists++))
  const laterMs = performance.now() + options.pushCheckMs
  for (const watch of watches) if (watch.check(laterMs)) watch.sendIfDue(laterMs)
  t.equal(lists - watches.length, maxEarlyLists)
  t.equal(builds, 2)
})

test('observers that all give an API key fewer permissions end no subscription and fail no publish', async (t) => {
  const folder = t.testdir({ good: `${key} subscribe=* publish=*`, odd: `${key} subscribe=b publish=b` })
  const member = await startNode(t, { ...quick, ...withTokens, apiKeyFile: `${folder}/good` })
  const odd = { ...quick, ...withTokens, apiKeyFile: `${folder}/odd`, observe: [member.address] }
  const observers = [await startNode(t, odd), await startNode(t, odd)]
  await until('both are listed', () => member.status().observers?.filter(({ weight }) => weight).length === 2)
  const bus = open(t, member, { token: key, pingIntervalMs: 300 })
  const statuses = new Inbox<string>()
  bus.subscribe('a', () => {}, { onStatus: ({ type }) => statuses.put(type) })
  t.equal(await statuses.nth(1), 'connected', 'it has come back')
  t.ok(observers.some(({ http }) => http.counters()['streams_opened']))
  await t.resolves(bus.publish('a', {}))
})
