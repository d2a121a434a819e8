// What a node that is full, or whose access settings differ, tells clients, proxies and operators.
import { type Test, test } from 'tap'
import { adminSettings } from '../../src/server/auth/api-key-lines.js'
import type { NodeRuntime } from '../../src/server/node/node.js'
import { secret as jwtSecret, mint } from '../support/auth-server.js'
import { run } from '../support/cli.js'
import { NodeClient } from '../support/node-client.js'
import { startProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { agreed, joinList, reload, secret, startNode, startNodes, type TestOptions } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const limits = { monitor: { checkMs: 20, reloadGraceMs: 0 } }
const token = 'the-key-of-the-backend'
const shared = { auth: 'jwt', jwtSecret, apiKey: `${token} ${adminSettings}`, secret, limits } as const
const otherSecret = 'k'.repeat(32)

const statusAt = async ({ http }: NodeRuntime, path = '/readyz?balance'): Promise<number> =>
  (await askAnew(http.port, path)).status
const ownInfo = (node: NodeRuntime) => node.status().members.find(({ self }) => self)
const publishAt = ({ url }: NodeRuntime, key: string, more = {}): Promise<Response> => {
  const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json', ...more }
  return fetch(`${url}/main/bus/publish`, { method: 'POST', headers, body: '{"channel":"a","message":{}}' })
}

const startPair = async (t: Test, options: TestOptions) => {
  const older = await startNode(t, { ...shared, name: 'older' })
  const newer = await startNode(t, { ...shared, ...options, name: 'newer', join: joinList(older) })
  await agreed([older, newer])
  return { older, newer }
}

test('a node that lacks a key refers clients to the others from its first moment', async (t) => {
  const revokedTokens = `${t.testdir({ revoked: 'sub eve\n' })}/revoked`
  const { older, newer } = await startPair(t, { apiKey: '', revokedTokens, limits: { monitor: { checkMs: 600_000 } } })
  const refusal = await publishAt(newer, token)
  t.equal(refusal.status, 503)
  t.equal(refusal.headers.get('connection'), 'close')
  t.equal(refusal.headers.get('x-accel-redirect'), null)
  const forNginx = await publishAt(newer, token, { 'x-carillon-redirect': '1' })
  t.equal(forNginx.headers.get('x-accel-redirect'), '@carillon_next')
  t.equal(await statusAt(newer, '/readyz'), 200, 'a rolling update goes on')
  t.equal(await statusAt(newer, '/metrics'), 401, 'no other node could show its state')
  const statusFor = async (...args: Parameters<typeof mint>) => (await publishAt(newer, await mint(...args))).status
  t.equal(await statusFor({ publish: ['a'] }), 200, 'it serves those it knows')
  t.equal(await statusFor({ publish: ['b'] }), 403)
  t.equal(await statusFor({ publish: ['a'] }, { expires: -3600 }), 401, 'expired')
  t.equal(await statusFor({ publish: ['a'], sub: 'eve' }), 401, 'revoked')
  t.equal((await publishAt(older, 'wrong-everywhere')).status, 401)
})

const differences: readonly TestOptions[] = [
  { auth: 'none', jwtSecret: '', apiKey: '' },
  { jwtSecret: otherSecret },
  { jwtIssuer: 'a' },
  { jwtAudience: 'a' },
  { apiKey: '' },
  { corsOrigin: ['https://a.example'] },
]
for (const options of differences)
  test(`a node with another ${Object.keys(options)[0]} is taken out of rotation`, async (t) => {
    const { older, newer } = await startPair(t, options)
    t.equal(await statusAt(newer), 503)
    t.equal(ownInfo(newer)?.weight, 0)
    await until('the older node stops rebalancing', () => older.status().warnings && !older.monitor.mayMove)
    t.equal(await statusAt(older), 200)
  })

test('other settings do not cost a node its clients', async (t) => {
  const revokedTokens = `${t.testdir({ revoked: 'sub eve\n' })}/revoked`
  const { newer } = await startPair(t, { retentionSeconds: 60, revokedTokens })
  await until('it has compared the settings', () => newer.status().warnings && newer.monitor.mayMove)
  t.equal(await statusAt(newer), 200)
})

test('the doctor says why a node is out of rotation, and a remaining node takes clients whatever its settings', async (t) => {
  const { older, newer } = await startPair(t, { jwtSecret: otherSecret })
  const { stdout } = await run(['doctor', '--server', older.url], '', { CARILLON_TOKEN: token })
  t.match(stdout, /^error +newer: it gets no new clients/m)
  await agreed([older, newer, await startNode(t, { ...shared, jwtSecret: 'j'.repeat(32), join: joinList(older) })])
  await older.close()
  await until('it takes clients', async () => (await statusAt(newer)) === 200)
})

test('during a rolling rotation every node serves, and proxies use the majority', async (t) => {
  const nodes = await startNodes(t, 3, shared)
  const jwtSecretFile = `${t.testdir({ secrets: `${jwtSecret}\n${otherSecret}\n` })}/secrets`
  const user = await mint({ publish: ['a'] })
  for (const [i, expected] of ['503,200,200', '200,200,503', '200,200,200'].entries()) {
    await reload(nodes[i] as NodeRuntime, { ...shared, jwtSecret: '', jwtSecretFile })
    await until(expected, async () => String(await Promise.all(nodes.map((node) => statusAt(node)))) === expected)
    for (const node of nodes) t.equal((await publishAt(node, user)).status, 200)
  }
})

test('a node that has just reloaded waits for the others, unless it already had an auth mismatch', async (t) => {
  const { newer } = await startPair(t, { apiKey: '', limits: { monitor: { reloadGraceMs: 600_000 } } })
  const statusAfter = async (options: TestOptions): Promise<number> => {
    await reload(newer, { ...shared, ...options })
    newer.monitor.announce()
    return statusAt(newer)
  }
  t.equal(await statusAfter({ apiKey: '' }), 503)
  t.equal(await statusAfter({}), 200)
  t.equal(await statusAfter({ apiKey: '' }), 200)
})

test('if all nodes differ, each serves those it knows, and the oldest stays with the proxy', async (t) => {
  const { older, newer } = await startPair(t, { apiKey: `${token}-1` })
  const third = await startNode(t, { ...shared, apiKey: `${token}-2`, join: joinList(older) })
  await agreed([older, newer, third])
  for (const [i, node] of [newer, third].entries()) t.equal((await publishAt(node, `${token}-${i + 1}`)).status, 200)
  older.monitor.announce()
  t.equal(await statusAt(older), 200)
})

test('a full node is taken out of rotation only while the others have capacity for its subscribers', async (t) => {
  const small = new NodeClient(t, await startNode(t, { secret, limits, maxStreamingConnections: 10 }))
  await agreed([small.node])
  const fill = async (): Promise<void> => {
    for (let i = 0; i < 9; i++) await small.events('channel=a').events.first(1)
  }
  await fill()
  await until('it is full', () => ownInfo(small.node)?.weight === 0)
  const { stdout } = await run(['doctor', '--server', small.url])
  t.match(
    stdout,
    /^error .*: it has reached its limit of streaming_connections, .* raise --max-streaming-connections\.$/m,
  )
  t.match(stdout, /^error +http\S+ has reached its streaming_connections limit/m)
  t.notMatch(stdout, /not ready|lack capacity for about/)
  t.equal(await statusAt(small.node), 200, 'alone')
  t.equal((await fetch(`${small.url}/main/bus/events?channel=a`)).headers.get('connection'), 'close')
  const other = new NodeClient(
    t,
    await startNode(t, { secret, limits, maxStreamingConnections: 11, join: joinList(small.node) }),
  )
  await agreed([small.node, other.node])
  // The node has ended its connections while it waited for a second member.
  await fill()
  await until('it is out of rotation', async () => (await statusAt(small.node)) === 503)
  other.events('channel=a')
  await until('it is needed again', async () => (await statusAt(small.node)) === 200)
  t.equal(small.node.monitor.shortfall, 0)
  for (let i = 0; i < 3; i++) other.events('channel=a')
  await until('neither may fail', () => small.node.monitor.shortfall === 3 && other.node.monitor.shortfall === 4)
  t.match(
    (await run(['doctor', '--server', small.url])).stdout,
    /^warning +If \S+ fails, .* lack capacity for about 4 of/m,
  )
  const { text } = await askAnew(small.node.http.port, '/metrics')
  for (const line of ['limit{limit="streaming_connections"} 10', 'subscriber_capacity_remaining 0'])
    t.match(text, `\ncarillon_${line}\n`)
})

for (const [name, options] of Object.entries({
  memory: { limits: { ...limits, core: { maxMemory: 100_000 } } },
  subscribers: { limits: { ...limits, core: { maxSubscribers: 20 } } },
  connections: { limits, maxConnections: 20 },
}))
  test(`a node is full at its limit of ${name}`, async (t) => {
    const server = new NodeClient(t, await startNode(t, options))
    t.equal(ownInfo(server.node)?.weight, 1)
    for (let i = 0; i < 30; i++) server.events('channel=a')
    await until('it is full', () => ownInfo(server.node)?.weight === 0)
    t.match(server.node.status().warnings?.join(), `reached its limit of ${name},`)
  })

test('workers add up their capacity, and share the health of their node', async (t) => {
  const older = await startNode(t, shared)
  const folder = t.testdir({ secret, jwtSecret })
  const access = ['--secret-file', `${folder}/secret`, '--auth', 'jwt', '--jwt-secret-file', `${folder}/jwtSecret`]
  const node = await startProcess(t, [
    ...access,
    '--workers',
    '2',
    '--max-streaming-connections',
    '10',
    '--join',
    ...joinList(older),
  ])
  await node.workers(2)
  await node.answers('/readyz', 200)
  t.match(await node.tryPublish(token), { status: 503, text: /auth_unavailable/ })
  await until('it has capacity for 18', () =>
    older.status().members.some((it) => it.processes === 2 && it.capacity === 18),
  )
})
