// What a node reports about its cluster: settings that differ, uneven load, and members that have left.
import { test } from 'tap'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { reservePort } from '../../../../src/server/runtime/listening.js'
import { NodeClient } from '../../../support/node-client.js'
import { ask, expectStatus } from '../../../support/request.js'
import {
  agreed,
  graceful,
  joinList,
  reload,
  secret,
  startNode,
  startNodes,
  statusOf,
  type TestOptions,
} from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const limits = { monitor: { checkMs: 20, skewMs: 100 } }

const warningsOf = (node: NodeRuntime): string => String(node.status().warnings ?? '')

test('the settings are digested once for each reload, because a file may have megabytes', async (t) => {
  const node = (await startNode(t)) as unknown as { readonly settings: object }
  t.equal(node.settings, node.settings)
  t.ok(node.settings)
})

test('with access control, the admin port refuses to remove a node', async (t) => {
  const adminListen = `127.0.0.1:${await reservePort(0, '127.0.0.1')}`
  await startNode(t, { auth: 'jwt', jwtSecret: 'j'.repeat(32), adminListen })
  t.equal((await ask(`http://${adminListen}`, 'DELETE', '/cluster/members?name=b')).status, 403)
})

test('nodes warn of each setting that differs, and show no digest', async (t) => {
  const shared = { auth: 'jwt', jwtSecret: 'j'.repeat(32), apiKey: `${'t'.repeat(16)} admin`, secret, limits } as const
  const first = await startNode(t, { ...shared, name: 'a' })
  const differences: readonly (readonly [TestOptions, string])[] = [
    [{ auth: 'none', jwtSecret: '', apiKey: '' }, '--auth'],
    [{ jwtSecret: 'k'.repeat(32) }, 'the keys that verify tokens'],
    [{ apiKey: 'u'.repeat(16) }, 'the API keys'],
    [{ retentionSeconds: 60, corsOrigin: ['https://a.example'] }, '--cors-origin, --retention-seconds'],
  ]
  for (const [options, names] of differences) {
    const other = await startNode(t, { ...shared, ...options, name: 'b', join: joinList(first) })
    await until(`both warn of ${names}`, () =>
      [first, other].every((node) => warningsOf(node).includes(`in ${names}:`)),
    )
    await other.close()
    await until('the warning ends', () => warningsOf(first) === '')
  }
  const headers = { authorization: `Bearer ${'t'.repeat(16)}` }
  t.notMatch(await (await expectStatus(fetch(`${first.url}/cluster`, { headers }))).text(), /"settings"/)
})

test('a reload that makes the settings equal ends the warning', async (t) => {
  const first = await startNode(t, {
    name: 'a',
    secret,
    limits,
    corsOrigin: ['https://a.example', 'https://b.example'],
  })
  const own = { name: 'b', secret, limits, observe: [first.address] }
  const observer = await startNode(t, own)
  await until('the member warns', () => warningsOf(first).includes('those of b in --cors-origin'))
  await reload(observer, { ...own, corsOrigin: ['https://b.example', 'https://a.example'] })
  await until('the warning ends', () => warningsOf(first) === '')
})

test('with --balance off, no subscriber is moved, and a lasting skew is reported', async (t) => {
  const crowded = new NodeClient(t, await startNode(t, { name: 'a', secret, limits, balance: 'off' }))
  const empty = await startNode(t, { name: 'b', secret, limits, join: joinList(crowded.node) })
  await agreed([crowded.node, empty])
  const moves = t.capture(crowded.node.http.server, 'move')
  for (let i = 0; i < 10; i++) crowded.events('channel=a', ['Accept: text/event-stream'])
  await until('the other node shows it', () => empty.status().skew?.includes('(a 10, b 0)'))
  t.match((await ask(empty.url, 'GET', '/metrics')).text, /^carillon_subscriber_skew 1$/m)
  t.strictSame(moves.args(), [])
})

test('nodes that have left do not count towards the majority', async (t) => {
  const [first, second, ...others] = await startNodes(t, 4, { ...graceful, quorum: 2 })
  if (!first || !second) return
  for (const node of others) await node.close()
  await agreed([first, second])
  t.match((await statusOf(first)).members, [
    { state: 'alive' },
    { state: 'alive' },
    { state: 'left' },
    { state: 'left' },
  ])
  t.match((await ask(first.url, 'GET', '/metrics')).text, /^carillon_has_quorum 1$/m)
})

test('only an admin may remove a node, and never a running one', async (t) => {
  const node = await startNode(t, { name: 'a' })
  const remove = async (name: string, headers = {}): Promise<number> =>
    (await fetch(`${node.url}/cluster/members?name=${name}`, { method: 'DELETE', headers })).status
  t.equal(await remove('a'), 409)
  t.equal(await remove('b'), 404)
  t.equal(await remove('b', { 'x-forwarded-for': '192.0.2.1' }), 403)
  t.equal(await remove('b', { origin: 'http://localhost:3000' }), 403, 'a local web page is not an admin')
})

test('an observer that knows no member yet does not call itself the only node', async (t) => {
  const observer = await startNode(t, { name: 'o', secret, observe: ['127.0.0.1:1'] })
  t.equal(JSON.parse((await ask(observer.url, 'GET', '/cluster')).text).alone, false)
})
