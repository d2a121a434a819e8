// Last values, bans and ages on real NATS servers. test/slow-unit/core/jetstream/values.test.ts has the exact rules.

import tap, { type Test, test } from 'tap'
import { revocationTenant, valueTenantOf } from '../../../src/core/channels/names.js'
import { signToken } from '../../../src/index.js'
import { formatStreamName, formatSubject } from '../../../src/server/cluster/jetstream/streams.js'
import { clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { startProcess } from '../../support/node-processes.js'
import { askAnew } from '../../support/request.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { startNatsCluster } from './elections.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

tap.jobs = 2

const claims = { publish: '*', subscribe: '*', patterns: true, revoke: true }
const sensors = { patterns: 'sensor:*' }
const dayNanos = 86_400e9
const ignore = (): void => {}

const start = async (t: Test, servers: readonly NatsServer[], name: string, more: TestOptions = {}) => {
  const jetstream = { jetstream: urlsOf(servers), jetstreamReplicas: servers.length }
  const options = { ...jetstream, name, auth: 'jwt', jwtSecret, channelRetention: ['sensor:*=newest:30d'] }
  const node = await startNode(t, { ...options, ...more })
  await until(`${name} is ready`, () => node.ready)
  const bus = clientAt(t, { name, url: node.url, transport: 'ws' }, claims)
  const readValues = async (): Promise<unknown[]> => {
    const { messages, gap } = await bus.history(sensors, { from: 'last', connectTimeoutMs: waitLimitMs })
    return [...(gap ? [gap] : []), ...messages.map(({ id, message }) => [message['n'], id.split('..')[0]])]
  }
  return { node, bus, readValues }
}

test('bans and last values survive a stop of all nodes and servers, after their messages are deleted', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const nodes = await Promise.all(['a', 'b'].map((name) => start(t, servers, name)))
  const [a, b] = nodes as [(typeof nodes)[0], (typeof nodes)[0]]
  await Promise.all(Array.from({ length: 1200 }, (_, n) => a.bus.publish(`sensor:${n}`, { n })))
  // Both nodes write the same channels at the same time, so their saves conflict.
  for (let n = 0; n < 10; n++)
    await Promise.all(nodes.map(({ bus }, i) => bus.publish(`sensor:${n % 3}`, { n: `${n} at ${i}` })))
  await a.bus.publish('sensor:last', { n: -1 })
  t.match(await a.bus.revoke('eve', { ban: 'forever' }), { missing: { length: 0 } })
  const values = await a.readValues()
  t.equal(values.length, 1201)
  for (const { bus, node } of [a, b]) await bus.close().then(() => node.close())
  for (const tenant of ['main', revocationTenant]) await manager.streams.purge(formatStreamName('carillon', tenant))
  await Promise.all(servers.map((server) => server.end('SIGTERM')))

  const [later] = await Promise.all([start(t, servers, 'a'), ...servers.map((server) => server.start())])
  const token = await signToken({ sub: 'eve', publish: '*' }, jwtSecret)
  const reply = await askAnew(later.node.http.port, '/main/bus/publish', { channel: 'a', message: {} }, token)
  t.match(reply, { status: 401, text: /banned/ })
  t.strictSame(await later.readValues(), values)
})

test('a stream keeps its identity if NATS changes its creation time, but not if it is created again', async (t) => {
  const [server] = (await startNats(t)) as [NatsServer]
  const manager = await manage(t, [server])
  const names = ['main', revocationTenant].map((tenant) => formatStreamName('carillon', tenant))
  const first = await start(t, [server], 'first')
  const { id } = await first.bus.publish('sensor:1', { n: 1 })
  await first.bus.revoke('eve', { ban: 'forever' })
  await first.bus.close().then(() => first.node.close())
  // In NATS 2.9.10, a stream that is edited between two restarts gets the time of the first restart.
  for (const max_msg_size of [2 ** 20, 2 ** 21]) {
    await server.end('SIGTERM').then(() => server.start())
    await until('NATS is back', () => manager.getAccountInfo().catch(() => undefined))
    for (const name of names) await manager.streams.update(name, { max_msg_size })
  }
  for (const name of names) await manager.streams.purge(name)
  const second = await start(t, [server], 'second')
  t.ok(second.node.revocations?.hasUser('eve'))
  t.strictSame(await second.readValues(), [[1, id]])
  await second.bus.close().then(() => second.node.close())

  const { config } = await manager.streams.info('carillon_main')
  await manager.streams.delete(config.name)
  await manager.streams.add(config)
  const { bus } = await start(t, [server], 'third')
  await bus.publish('sensor:1', { n: 2 })
  t.match(await bus.history(sensors, { from: id }), { gap: { reason: 'unknown_cursor' }, messages: { length: 1 } })
})

test('a full stream evicts no value, and streams get the longest age of the rules', async (t) => {
  const servers = await startNats(t)
  const manager = await manage(t, servers)
  const daysOf = async (tenant: string): Promise<number> =>
    (await manager.streams.info(formatStreamName('carillon', tenant))).config.max_age / dayNanos
  const channelRetention = ['sensor:*=newest:1d', 'inbox=5:2d', 'brief=5:1s']
  const first = await start(t, servers, 'first', { channelRetention, jetstreamRetentionBytes: 2 ** 20 })
  const { id } = await first.bus.publish('sensor:1', { n: 1 })
  for (let i = 0; i < 15; i++) await first.bus.publish('chat', { text: 'x'.repeat(100_000) })
  t.strictSame([await daysOf('main'), await daysOf(valueTenantOf('main'))], [(2 * 1440 + 5) / 1440, 1])
  const { config } = await manager.streams.info(formatStreamName('carillon', valueTenantOf('main')))
  t.match(config.description, 'main (last values)')
  const second = await start(t, servers, 'second', { channelRetention: ['sensor:*=newest:99999d', 'inbox=5:4d'] })
  t.strictSame(await second.readValues(), [[1, id]])
  const isRaised = async () => (await daysOf('main')) > 4 && (await daysOf(valueTenantOf('main'))) > 99_998
  await until('the ages are raised', isRaised)
  await first.bus.publish('sensor:2', { n: 2 })
  t.equal((await first.readValues()).length, 2)
  t.ok((await daysOf('main')) > 4, 'no node lowers an age')
})

test('a stream keeps messages for one retention period longer than clients can read them', async (t) => {
  const servers = await startNats(t)
  const manager = await manage(t, servers)
  const secondsOf = async (): Promise<number> =>
    (await manager.streams.info(formatStreamName('carillon', 'main'))).config.max_age / 1e9
  await (await start(t, servers, 'first')).bus.publish('chat', {})
  t.equal(await secondsOf(), 600)
  await (await start(t, servers, 'second', { jetstreamRetentionSeconds: 3600 })).bus.publish('chat', {})
  await until('the age is raised', async () => (await secondsOf()) === 3900)
})

test('a node loads tenants and bans while NATS has no room for a stream or a message', async (t) => {
  const account =
    'accounts { A { jetstream { max_streams: 4, max_file: 2MB }, users: [{ user: u }] } }\nno_auth_user: u'
  const servers = await startNats(t, 1, account)
  const manager = await manage(t, servers)
  const small = { jetstreamRetentionBytes: 2 ** 20 }
  const first = await start(t, servers, 'first', small)
  await first.bus.publish('chat', { n: 1 })
  await manager.streams.add({ name: 'other', subjects: ['other'] })
  await t.rejects(manager.streams.add({ name: 'more' }), /maximum number of streams/)
  t.match(await first.bus.revoke('eve', { ban: 'forever' }), { missing: { length: 0 } })
  await manager.streams.purge(formatStreamName('carillon', revocationTenant))
  const fits = (bytes: number) => manager.jetstream().publish('other', new Uint8Array(bytes)).then(Boolean, ignore)
  for (const bytes of [100_000, 1000, 0]) while (await fits(bytes));
  const second = await start(t, servers, 'second', small)
  t.ok(second.node.revocations?.hasUser('eve'))
  t.match(await second.bus.history('chat', { from: 'earliest' }), { messages: { length: 1 } })
})

test('an expired value is deleted from NATS, and a missing permission is logged once', async (t) => {
  const permissions = 'permissions: { publish: { deny: ["$JS.API.STREAM.UPDATE.*"] } }'
  const servers = await startNats(t, 1, `authorization { users: [{ user: u, ${permissions} }] }\nno_auth_user: u`)
  const manager = await manage(t, servers)
  const flags = ['brief=newest:1s', 'kept=newest:1d'].flatMap((rule) => ['--channel-retention', rule])
  const node = await startProcess(t, ['--jetstream', urlsOf(servers), ...flags])
  await node.answers('/readyz', 200)
  for (const channel of ['brief', 'kept'])
    t.match(await askAnew(node.port, '/main/bus/publish', { channel, message: {} }), { status: 200 })
  const name = formatStreamName('carillon', valueTenantOf('main'))
  await until('one value is left', async () => (await manager.streams.info(name)).state.messages === 1)
  t.ok(
    await manager.streams.getMessage(name, { last_by_subj: formatSubject('carillon', valueTenantOf('main'), 'kept') }),
  )
  t.equal(node.cli.stderr.match(/STREAM\.UPDATE.*jetstream_denied/g)?.length, 1)
})
