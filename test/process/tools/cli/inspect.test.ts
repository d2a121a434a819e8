// An operator looks for five planted causes of "user 42 got nothing", as docs/operations/troubleshooting.md describes,
// and at the top list.
import { once } from 'node:events'
import { connect } from 'node:net'
import tap, { test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { sign } from '../../../../src/server/auth/jwt.js'
import type { ClientList, Top } from '../../../../src/shared/inspection.js'
import { run } from '../../../support/cli.js'
import { host } from '../../../support/free-port.js'
import { clientAt, startWays, type Way } from '../../../support/kinds-of-nodes.js'
import { startProcess } from '../../../support/node-processes.js'
import { askAnew, expectStatus } from '../../../support/request.js'
import { joinList, startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const admin = await signToken({ sub: 'ops', admin: true, subscribe: '*', publish: '*' }, jwtSecret, { expiresIn: 3600 })
const ways = await startWays(tap, {}, [])
const [member, observer, workers] = ways.filter(({ transport }) => transport === 'ws') as [Way, Way, Way]

const portOf = ({ url }: { url: string }): number => Number(new URL(url).port)
const carillon = ({ url }: { url: string }, ...args: string[]) =>
  run([...args, '--server', url, '--timeout', '60'], '', { CARILLON_TOKEN: admin })
const get = async <T>(node: { url: string }, path: string): Promise<T> =>
  JSON.parse((await expectStatus(askAnew(portOf(node), path, undefined, admin))).text)
const publish = (node: { url: string }, channel: string, message: object) =>
  expectStatus(askAnew(portOf(node), '/main/bus/publish', { channel, message }, admin))
const untilListed = (node: { url: string }, user: string, holds: (list: ClientList) => boolean) =>
  until(`the list of ${user}`, async () => holds(await get(node, `/clients?user=${user}`)))

/** Opens an SSE connection that reads nothing after the head of the response. */
const openStream = async (t: { teardown(end: () => unknown): void }, node: { url: string }, sub: string) => {
  const token = await signToken({ sub, subscribe: '*' }, jwtSecret)
  const socket = connect(portOf(node), host).on('error', () => {})
  t.teardown(() => socket.destroy())
  socket.write(`GET /main/bus/events?channel=news HTTP/1.1\r\nHost: ${host}\r\nAuthorization: Bearer ${token}\r\n\r\n`)
  await once(socket, 'readable')
}

test('a misspelt channel is visible from a member, an observer and a worker', async (t) => {
  await untilListed(member, '42', ({ answered }) => answered.length === 5)
  for (const way of ways) clientAt(t, way, { sub: '42', subscribe: 'user:42' }).subscribe('user:42', () => {})
  await publish(member, 'users:42', { text: 'Grüße' })
  for (const way of [member, observer, workers])
    await untilListed(
      way,
      '42',
      ({ clients }) => clients.filter(({ channel_count: channelCount }) => channelCount).length === 9,
    )
  const list: ClientList = JSON.parse((await carillon(workers, 'clients', '--channel', 'user:42', '--json')).stdout)
  t.strictSame(list.missing, [])
  t.strictSame(new Set(list.clients.map(({ transport }) => transport)), new Set(['ws', 'sse', 'poll']))
  t.notMatch(JSON.stringify(list), /eyJhbGci/, 'no token')
  t.match(
    (await carillon(observer, 'clients', '--user', '42')).stdout,
    /worker \d +42 +127\S+ +main +ws .* none +\d+ \w+ \d{4}, \d\d:\d\d:\d\d +user:42\n/,
  )
  const { stdout } = await carillon(workers, 'top', '--channel', '*42*')
  t.match(stdout, /\nuser:42 +main +0 +0 +0 bytes +[6-9]\n/, 'a polling client may be between two polls')
  t.match(stdout, /\nusers:42 +main +\d +1 +\d+ bytes +0\n/)
  t.match((await carillon(observer, 'history', 'users:42')).stdout, /^\S+Z {2}ops {2}\{"message_id":.*"Grüße"\}\n$/)
})

test('clients lists the refusals for an expired token and a missing permission', async (t) => {
  const poll = (status: number, way: Way, token: string) =>
    expectStatus(askAnew(portOf(way), '/main/bus/poll', { channels: ['user:43'] }, token), status)
  await poll(401, workers, sign({ sub: '43', subscribe: '*', exp: 1000 }, Buffer.from(jwtSecret), {}))
  await poll(403, observer, await signToken({ sub: '43', subscribe: 'news' }, jwtSecret))
  await poll(401, member, sign({ sub: '43', subscribe: '*', exp: 1000 }, Buffer.from('x'.repeat(32)), {}))
  const { stdout } = await carillon(member, 'clients', '--user', '43')
  t.match(stdout, /^0 clients connected/)
  t.match(stdout, / 43 .* refusal +1 +unauthorized: the token has expired\n/)
  t.match(stdout, / 43 .* refusal +1 +forbidden: the token or API key has no permission to subscribe to "user:43"\n/)
  t.match(stdout, /\(unknown\).*the signature of the token is invalid/, 'a forged token names nobody')
})

test('clients shows a slow subscriber, and a refusal by a full node', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret, maxStreamingConnections: 1 })
  await openStream(t, node, 'slow')
  await openStream(t, node, 'late')
  t.match(
    (await carillon(node, 'clients', '--user', 'late')).stdout,
    /refusal +1 +overloaded \(limit streaming_connections\)/,
  )
  const floodUntil = (holds: (list: ClientList) => boolean) =>
    until('the reader is too slow', async () => {
      await publish(node, 'news', { text: 'x'.repeat(500_000) })
      return holds(await get(node, '/clients?user=slow'))
    })
  await floodUntil(({ clients }) =>
    clients.some(({ behind_bytes: behindBytes, behind: isBehind }) => behindBytes > 0 && isBehind),
  )
  await floodUntil(({ total }) => total === 0)
  t.match((await carillon(node, 'clients', '--user', 'slow')).stdout, /disconnect +1 +the client reads too slowly/)
})

test('history prints all pages, and says that the beginning is lost', async (t) => {
  const node = await startNode(t, { retentionCount: 250 })
  const messages = Array.from({ length: 300 }, (_, n) => ({ channel: 'a', message: { n } }))
  await expectStatus(askAnew(portOf(node), '/main/bus/publish', { messages }))
  const { stdout, code } = await carillon(node, 'history', 'a', '--json')
  const [gap, ...lines] = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  t.equal(code, 0)
  t.strictSame(gap, { gap: true })
  t.strictSame(
    lines.map(({ message }) => message.n),
    messages.slice(50).map(({ message }) => message.n),
  )
  t.match((await carillon(node, 'history', 'a')).stdout, /^Gap: earlier messages were evicted/)
  t.match((await carillon(node, 'history', 'a*')).stderr, /0 messages.*not a pattern/)
})

test('clients and top name a node that does not respond', async (t) => {
  const node = await startNode(t, { name: 'awake' })
  const hung = await startProcess(t, ['--name', 'hung', '--join', ...joinList(node)])
  await hung.answers('/readyz', 200)
  hung.cli.process.kill('SIGSTOP')
  const { code, stderr } = await carillon(node, 'clients')
  t.equal(code, 1)
  t.match(stderr, /No response from hung/)
  t.strictSame((await get<Top>(node, '/top')).missing, ['hung'])
})
