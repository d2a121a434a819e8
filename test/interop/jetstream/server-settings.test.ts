// Limits, TLS settings and logins of nats-server. With each, a node works, or names the setting.
import { connect, nkeys } from '@nats-io/transport-node'
import tap, { type Test, test } from 'tap'
import { loadNats } from '../../../src/server/cluster/jetstream/nats.js'
import { scanRaw } from '../../../src/server/cluster/jetstream/pages.js'
import { Authority } from '../../support/certificates.js'
import { askAnew } from '../../support/request.js'
import { publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { manage, type NatsServer, startNats } from './nats.js'

tap.jobs = 2

const startLimited = async (t: Test, limits: string): Promise<NatsServer> => {
  const [server] = (await startNats(t)) as [NatsServer]
  await server.end()
  server.configure('max_mem:', `limits { ${limits} }, max_mem:`)
  await server.start()
  return server
}

test('a page has as many messages as max_request_batch allows', async (t) => {
  const server = await startLimited(t, 'max_request_batch: 5')
  const node = await startNode(t, { jetstream: server.url })
  await until('it is ready', () => node.ready)
  for (let n = 0; n < 12; n++) await publish(node, 'a', { n })

  const connection = await connect({ servers: server.url })
  t.teardown(() => connection.close())
  const access = { nats: await loadNats(), connection, manager: await manage(t, [server]) }
  const { page } = await scanRaw(access, 'carillon_main', 1, { batch: 1000, max_bytes: 2 ** 20 })
  t.equal(page.length, 5)
})

test('a node names a limit on duplicate_window that it exceeds', async (t) => {
  const server = await startLimited(t, 'duplicate_window: "10s"')
  const node = await startNode(t, { jetstream: server.url })
  await until('it is ready', () => node.ready)
  askAnew(node.http.port, '/main/bus/publish', { channel: 'a', message: {} }).catch(() => {})
  await t.resolves(until('the node warns', () => /duplicates window/.test(`${node.status().warnings}`)))
})

test('a node connects to a server with handshake_first', async (t) => {
  const authority = new Authority(t.testdir(), 'ca')
  const { cert, key } = authority.issue('nats', ['localhost'])
  const tls = `tls { cert_file: "${cert}", key_file: "${key}", handshake_first: true }`
  const [server] = (await startNats(t, 1, tls)) as [NatsServer]
  const node = await startNode(t, { jetstream: `tls://localhost:${server.port}`, jetstreamTlsCa: authority.file })
  await t.resolves(until('it is ready', () => node.ready))
})

test('a node logs in with a bare NKey', async (t) => {
  const user = nkeys.createUser()
  const [server] = (await startNats(t, 1, `authorization { users: [{ nkey: ${user.getPublicKey()} }] }`)) as [
    NatsServer,
  ]
  const folder = t.testdir({ seed: `${Buffer.from(user.getSeed())}\n` })
  const node = await startNode(t, { jetstream: server.url, jetstreamCredentials: `${folder}/seed` })
  await t.resolves(until('it is ready', () => node.ready))
})

test('the log names the options for a login that NATS no longer accepts', async (t) => {
  const [server] = (await startNats(t, 1, 'authorization { user: bus, password: first }')) as [NatsServer]
  const node = await startNode(t, { jetstream: server.url.replace('//', '//bus:first@') })
  await until('it is ready', () => node.ready)
  const reports = t.capture(node, 'report')
  await server.end()
  server.configure('first', 'second')
  await server.start()
  const isNamed = (): boolean => /Authorization Violation.*--jetstream-credentials/.test(JSON.stringify(reports.args()))
  await t.resolves(until('the log names them', isNamed))
})

for (const [setting, value] of [
  ['max_subscriptions', 2],
  ['max_payload', 300],
] as const)
  test(`a node names a ${setting} that it exceeds, and keeps running`, async (t) => {
    const [server] = (await startNats(t, 1, `${setting}: ${value}`)) as [NatsServer]
    const node = await startNode(t, { jetstream: server.url })
    await until('the node warns', () => `${node.status().warnings}`.includes(setting))
    t.notOk(node.draining)
  })
