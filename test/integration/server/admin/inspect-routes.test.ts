// The figures, filters, limits and access rules of `/clients`, `/top` and `/history`, on real nodes.
import tap, { test } from 'tap'
import { signToken, type TokenClaims } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { clientLimits } from '../../../../src/server/admin/inspect/clients.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import type { ClientList, HistoryPage, Top } from '../../../../src/shared/inspection.js'
import { freePort, host } from '../../../support/free-port.js'
import { askAnew, expectStatus } from '../../../support/request.js'
import { startNode, startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

tap.jobs = 4
const jwtSecret = 'k'.repeat(32)
const access = { auth: 'jwt', jwtSecret } as const
const all = { subscribe: '*', publish: '*', tenants: '*', patterns: true }

const ask = async ({ http }: NodeRuntime, path: string, claims: TokenClaims, body?: object) =>
  askAnew(http.port, path, body, await signToken(claims, jwtSecret))
const get = async <T>(node: NodeRuntime, path: string): Promise<T> =>
  JSON.parse((await expectStatus(ask(node, path, { ...all, admin: true }))).text)
const clientOf = (t: { teardown(end: () => unknown): void }, { url }: NodeRuntime, sub: string, tenant = 'main') => {
  const bus = connect({
    ...unhurried,
    servers: [url],
    tenant,
    discover: false,
    token: () => signToken({ ...all, sub }, jwtSecret),
  })
  t.teardown(() => bus.close())
  return bus
}

test('the heavy channel is found among many, with its subscribers at other nodes', async (t) => {
  const [first, second] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const channels = Array.from({ length: 300 }, (_, i) => `user:${i}`)
  await expectStatus(ask(first, '/main/bus/publish', { ...all, sub: 'shop' }, { channels, message: {} }))
  await expectStatus(
    ask(first, '/main/bus/publish', { ...all, sub: 'Zoë' }, { channel: 'heavy', message: { x: 'x'.repeat(9999) } }),
  )
  await expectStatus(ask(first, '/other/bus/publish', { ...all, sub: 'shop' }, { channel: 'heavy', message: {} }))
  await clientOf(t, second, 'ann').subscribe(channels, () => {}).ready
  await clientOf(t, second, 'bob').subscribe({ channels: ['user:7'], patterns: ['hea*'] }, () => {}).ready
  await clientOf(t, first, 'bob', 'other').subscribe('user:7', () => {}).ready
  const queries = ['sort=bytes&limit=1', 'sort=subscribers&limit=1', 'channel=user:299', 'tenant=other']
  const [bytes, subscribers, exact, other] = await Promise.all(queries.map((each) => get<Top>(first, `/top?${each}`)))
  const figures = (rows: Top['channels'] = []) => rows.map((row) => `${row.name} ${row.messages} ${row.subscribers}`)
  t.strictSame(figures(bytes?.channels), ['heavy 1 1'])
  t.strictSame(figures(bytes?.users), ['Zoë 1 0'])
  t.strictSame(figures(bytes?.tenants), [' 2 2'])
  t.strictSame(figures(subscribers?.channels), ['user:7 1 2'])
  t.strictSame(figures(exact?.channels), ['user:299 1 1'])
  t.strictSame(figures(exact?.users), ['shop 1 0', 'ann 0 1'])
  t.strictSame(figures(other?.channels), ['heavy 1 0', 'user:7 0 1'])

  const list = (query: string): Promise<ClientList> => get(first, `/clients?${query}`)
  const found = async (query: string) => (await list(query)).clients.map(({ node, user }) => `${user} ${node}`)
  t.strictSame(await found('user=bob'), ['bob node-1', 'bob node-2'])
  t.strictSame(await found('tenant=other'), ['bob node-1'])
  t.strictSame(await found('channel=heavy'), ['bob node-2'])
  t.strictSame(await found('channel=user:29*'), ['ann node-2'])
  t.strictSame(await found('limit=1'), ['bob node-1'])
  t.equal((await list('limit=1')).total, 3)
  t.equal((await list('user=ann')).clients[0]?.channels.length, clientLimits.maxChannels)
  t.equal((await list('user=ann')).clients[0]?.channel_count, 300)
})

test('the rate also counts messages that are not retained', async (t) => {
  const node = await startNode(t, { ...access, channelRetention: ['fast=newest'] })
  const bus = clientOf(t, node, 'sensor')
  await bus.publish('large', { text: 'x'.repeat(1000) })
  const timer = setInterval(() => bus.publish('fast', {}).catch(() => {}), 20)
  t.teardown(() => clearInterval(timer))
  const top = await until('a rate', () =>
    get<Top>(node, '/top').then((top) => Number(top.channels[0]?.rate) > 1 && top),
  )
  t.equal(top.channels[0]?.name, 'fast')
  t.equal(top.users[0]?.rate, top.channels[0]?.rate)
})

test('the gaps and disconnects of a user are recorded', async (t) => {
  const node = await startNode(t, { ...access, retentionCount: 1 })
  const bus = clientOf(t, node, 'ann')
  for (const n of [1, 2]) await bus.publish('a', { n })
  await new Promise((resolve) => bus.subscribe('a', resolve, { from: 'earliest' }))
  await expectStatus(ask(node, '/main/bus/poll', { ...all, sub: 'ann' }, { channels: ['a'], cursor: 'earliest' }))
  await bus.close()
  const list = () => get<ClientList>(node, '/clients?user=ann')
  await until('the client has gone', async () => (await list()).total === 0)
  const events = (await list()).events.map(({ type, count, reason }) => `${count} ${type}: ${reason}`)
  t.strictSame(events, ['2 gap: evicted: a', '1 disconnect: the connection was closed'])
  const { gap, messages } = await get<HistoryPage>(node, '/history?channel=a')
  t.equal(gap, true)
  t.equal(messages[0]?.sender, 'ann')
})

test('only an admin may use these routes, and invalid queries are refused', async (t) => {
  const adminPort = await freePort()
  const node = await startNode(t, { ...access, adminListen: `${host}:${adminPort}` })
  for (const path of ['/clients', '/top', '/history?channel=a']) {
    t.equal((await askAnew(node.http.port, path)).status, 401)
    t.equal((await ask(node, path, all)).status, 403)
    t.equal((await askAnew(adminPort, path)).status, 403)
  }
  for (const claims of [{}, { subscribe: 'b' }, { subscribe: 'a', tenants: 'other' }])
    t.equal((await ask(node, '/history?channel=a', { admin: true, ...claims })).status, 403)
  const ofClients = ['sub=a', 'limit=0', 'limit=1001', 'tenant=%01', 'channel='].map((each) => `/clients?${each}`)
  for (const path of [...ofClients, '/top?sort=x', '/top?limit=101', '/history', '/history?channel=a&from=x'])
    t.equal((await ask(node, path, { ...all, admin: true })).status, 400, path)
})
