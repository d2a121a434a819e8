// One node with TLS, tokens and a heap of 192 MiB serves all tests of this file. Its shares are the defaults.
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import tap, { type Test, test } from 'tap'
import type { CounterName, GaugeName } from '../../src/core/metric-names.js'
import type { Status } from '../../src/core/status.js'
import { bearer, mint, secret } from '../support/auth-server.js'
import { Authority } from '../support/certificates.js'
import { freePort, host } from '../support/free-port.js'
import { limitsEnv } from '../support/limits.js'
import { TestProcess } from '../support/node-processes.js'
import { RawConnection, type Reply } from '../support/raw-connection.js'
import { expectStatus } from '../support/request.js'
import { until } from '../support/until.js'

const { cert, key } = new Authority(tap.testdir(), 'ca').issue('node')
RawConnection.tls = { cert: readFileSync(`${tap.testdirName}/ca.pem`, 'utf8'), key: '' }
const port = await freePort()
const node = new TestProcess({
  name: 'node',
  port,
  args: [
    ...['--listen', `${host}:${port}`, '--peer-listen', `${host}:0`],
    ...['--tls-cert', cert, '--tls-key', key, '--auth', 'jwt'],
    ...['--max-streaming-connections', '20', '--max-connections-per-address', '120'],
  ],
  env: {
    NODE_OPTIONS: '--max-old-space-size=192',
    CARILLON_JWT_SECRET: secret,
    ...limitsEnv({ core: { maxSubscribers: 100 }, http: { headerTimeoutMs: 300_000, bodyTimeoutMs: 300_000 } }),
  },
})
node.start()

const headersOf = async (sub: string): Promise<readonly string[]> => [
  bearer(await mint({ sub, subscribe: '*', admin: true })),
]
const [greedy, modest] = [await headersOf('greedy'), await headersOf('modest')]

const ask = async (path: string, body?: object, from = host): Promise<Reply> => {
  const connection = await RawConnection.open(port, from)
  connection.send(body ? 'POST' : 'GET', path, body && JSON.stringify(body), modest)
  return connection.reply().finally(() => connection.close())
}

const count = async (name: CounterName | GaugeName): Promise<number> => {
  const { status, body } = await ask('/cluster')
  const { counters, gauges }: Status = JSON.parse((await expectStatus({ status, text: body })).text)
  return { ...gauges, ...counters }[name] ?? 0
}

/** Another user may wait in the same tenant. */
const serves = async (t: Test): Promise<void> => {
  t.equal((await ask('/main/bus/poll', { channels: ['b'], timeout: 0.01 })).status, 200, 'others are served')
}

const open = (length: number): Promise<RawConnection[]> =>
  Promise.all(Array.from({ length }, () => RawConnection.open(port, '127.0.0.2')))

const leave = async (connections: readonly RawConnection[]): Promise<void> => {
  for (const connection of connections) connection.close()
  await until('the memory returns', async () => (await count('memory_bytes')) + (await count('streams')) === 0)
}

await until('ready', async () => (await ask('/readyz').catch(() => undefined))?.status === 200)

test('connections count before their handshake', async (t) => {
  const localAddress = '127.0.0.3'
  const silent = Array.from({ length: 120 }, () => connect({ port, host, localAddress }))
  await Promise.all(
    silent.map((socket) => new Promise((resolve) => socket.on('connect', resolve).on('error', resolve))),
  )
  const poll = () => ask('/main/bus/poll', { channels: ['b'], timeout: 0 }, localAddress)
  t.equal((await poll()).status, 503)
  t.equal(await count('limit_connections_per_address'), 1)
  await serves(t)
  for (const socket of silent) socket.destroy()
  await until('there is capacity again', async () => (await poll()).status === 200)
})

test('one user leaves polls to others in its tenant', async (t) => {
  const connections = await open(100)
  for (const connection of connections)
    connection.send('POST', '/main/bus/poll', '{"channels":["a"],"timeout":300}', greedy)
  await until(
    'all are taken or refused',
    async () => (await count('subscribers')) + (await count('limit_user_quota')) === 100,
  )
  t.equal(await count('subscribers'), 81)
  await serves(t)
  await leave(connections)
})

test('one user leaves push connections to others in its tenant, and gets its share back', async (t) => {
  for (let round = 0; round < 2; round++) {
    const connections = await open(20)
    const replies = await Promise.all(
      connections.map((connection) => connection.send('GET', '/main/bus/events?channel=a', undefined, greedy).reply()),
    )
    t.equal(replies.filter(({ status }) => status === 200).length, 17)
    t.equal((await ask('/main/bus/events?channel=a')).status, 200)
    await leave(connections)
  }
  t.equal(await count('limit_streaming_connections'), 6)
})

test('what comes behind a push connection or behind the last response is not retained', async (t) => {
  const more = Buffer.alloc(8 * 2 ** 20, 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n')
  const [streams, refused] = [await open(4), await open(4)]
  for (const connection of streams) connection.send('GET', '/main/bus/events?channel=a', undefined, greedy).write(more)
  for (const connection of refused) connection.send('POST', '/nowhere', 'x'.repeat(70_000)).write(more)
  await Promise.all(refused.map(({ closed }) => closed))
  await until('the push connections are open', async () => (await count('streams')) === streams.length)
  await serves(t)
  await leave(streams)
})

test('the node has not crashed', async (t) => {
  t.equal(node.cli.process.exitCode, null)
  await node.kill()
})
