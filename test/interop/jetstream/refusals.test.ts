// A NATS that is too old, too small, too strict or split into domains. Each error names its cause.
import { connect, type NatsConnection } from '@nats-io/transport-node'
import tap, { type Test, test } from 'tap'
import { checkVersion, type JetStreamOptions, loadNats } from '../../../src/server/cluster/jetstream/nats.js'
import { openStream, toDescription } from '../../../src/server/cluster/jetstream/streams.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { freePort, host } from '../../support/free-port.js'
import { clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { startProcess } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { askAnew } from '../../support/request.js'
import { startNode, type TestOptions } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { manage, type NatsServer, startNats, urlsOf } from './nats.js'

tap.jobs = 2

const claims = { publish: '*', subscribe: '*', patterns: true, revoke: true, purge: true }
const withValues = { auth: 'jwt', jwtSecret, channelRetention: ['value:*=newest:1d'], jetstreamRetentionBytes: 2 ** 20 }

const start = async (t: Test, servers: readonly NatsServer[], name: string, options: TestOptions = {}) => {
  const node = await startNode(t, { jetstream: urlsOf(servers), name, ...options })
  await until(`${name} is ready`, () => node.ready)
  return node
}

const clientOf = (t: Test, { url }: NodeRuntime) => clientAt(t, { name: url, url, transport: 'ws' }, claims)

const publish = (node: NodeRuntime) => askAnew(node.http.port, '/main/bus/publish', { channel: 'a', message: {} })

const account = (limits: string): string =>
  `accounts { A { jetstream { ${limits} }, users: [{ user: u }] } }\nno_auth_user: u`

test('streams are replicated only from NATS 2.10.27 on', async (t) => {
  const at = (version: string) => ({ info: { version } }) as NatsConnection
  const versions = ['2.9.10', '2.10.3', '2.10.26', '2.10.27', '2.11.0-RC.1', '2.15.1', '3.0.0']
  t.strictSame(
    versions.filter((version) => checkVersion(at(version), 3)),
    versions.slice(0, 3),
  )
  const access = { nats: await loadNats(), connection: at('2.9.10'), manager: await manage(t, await startNats(t)) }
  const open = (jetstreamReplicas: number) => {
    const options = { jetstreamPrefix: 'carillon', jetstreamReplicas } as JetStreamOptions
    return openStream(access, options, { tenant: 'main', creates: false })
  }
  await t.rejects(open(3), /NATS 2.9.10 can lose data in replicated streams: upgrade NATS to 2.10.27/)
  await t.resolves(open(1))
})

test('in an account that requires size limits, values and bans are saved, and a full stream drops none', async (t) => {
  const servers = await startNats(t, 1, account('max_bytes_required: true, max_file: 10MB'))
  const first = await start(t, servers, 'first', withValues)
  const bus = clientOf(t, first)
  await bus.revoke('eve', { ban: 'forever' })
  const text = 'x'.repeat(100_000)
  for (let n = 0; n < 10; n++) await bus.publish(`value:${n}`, { text })
  const full = { code: 'quota_exceeded', message: /maximum bytes exceeded/ }
  await Promise.all([t.rejects(bus.publish('value:10', { text }), full), t.resolves(bus.publish('chat', {}))])
  await t.rejects(bus.publish('value:11', { text }), full)
  t.match(await bus.history('value:11', { from: 'last' }), { messages: { length: 0 } }, 'further values are not stored')
  await t.resolves(bus.publish('value:0', { text: 'short' }))
  t.match(`${first.status().warnings}`, full.message)
  await bus.close().then(() => first.close())

  const second = await start(t, servers, 'second', withValues)
  t.ok(second.revocations?.hasUser('eve'))
  const values = Array.from({ length: 10 }, (_, n) => `value:${n}`)
  t.match(await clientOf(t, second).history(values, { from: 'last' }), { messages: { length: 10 } })
})

test('a ban, a purge or a batch that NATS cannot save fails, and names the cause', async (t) => {
  const servers = await startNats(t, 1, account('max_streams: 2'))
  const { streams } = await manage(t, servers)
  // With the stream of revocations, this leaves no room for saved values.
  await streams.add({ name: 'carillon_main', subjects: ['carillon.db.main.*'] })
  const message = /maximum number of streams/
  const first = await start(t, servers, 'first', withValues)
  await t.rejects(clientOf(t, first).revoke('eve', { ban: 'forever' }), { message })
  await t.rejects(clientOf(t, first).purge({ channels: ['a', 'b'] }), { message })
  const second = await start(t, servers, 'second', { channelRetention: withValues.channelRetention })
  const messages = ['chat', 'value:1'].map((channel) => ({ channel, message: {} }))
  const { text } = await askAnew(second.http.port, '/main/bus/publish', { messages })
  t.match(JSON.parse(text), { outcome: 'partial', error: { message, errors: [{ index: 1, code: 'quota_exceeded' }] } })
})

test('a purge fails if its marker would be saved too briefly, and other values are still saved', async (t) => {
  const user = '{ user: u, permissions: { publish: { deny: ["$JS.API.STREAM.UPDATE.*"] } } }'
  const servers = await startNats(t, 1, `authorization { users: [${user}] }\nno_auth_user: u`)
  const ages = { channelRetention: ['value:*=newest:10m'], jetstreamRetentionSeconds: 3600 }
  const bus = clientOf(t, await start(t, servers, 'node', { ...withValues, ...ages }))
  await bus.publish('value:1', {})
  await t.rejects(bus.purge({ channels: 'a' }), { message: /Permissions Violation.*STREAM.UPDATE/ })
  await t.resolves(bus.publish('value:2', {}))
})

test('the permissions that the guide lists are enough', async (t) => {
  const [permissions] = /^permissions \{[^`]*/m.exec(readText('docs/integrations/jetstream.md')) ?? []
  const servers = await startNats(t, 1, `authorization { users: [{ user: u, ${permissions} }] }\nno_auth_user: u`)
  const node = await start(t, servers, 'node', { ...withValues, limits: { core: { retentionBytes: 1000 } } })
  const bus = clientOf(t, node)
  // NATS asks for a response to its flow control only after several megabytes.
  for (let n = 0; n < 12; n++) await bus.publish('a', { text: 'x'.repeat(200_000) })
  await bus.history('a', { from: 'earliest' })
  await bus.purge({ channels: 'a' })
  await bus.revoke('eve', { ban: 'forever' })
  t.notMatch(`${node.status().warnings}`, /permission/i)
})

test('a stream says whether its last message was deleted', async (t) => {
  const servers = await startNats(t)
  const manager = await manage(t, servers)
  const access = { nats: await loadNats(), connection: {} as NatsConnection, manager }
  const options: Partial<JetStreamOptions> = { jetstreamPrefix: 'carillon', jetstreamReplicas: 1, channelRetention: [] }
  await manager.streams.add({ name: 'carillon_main', subjects: ['carillon.db.main.*'] })
  for (let i = 0; i < 3; i++) await manager.jetstream().publish('carillon.db.main.a')
  for (const seq of [2, 3]) {
    await manager.streams.deleteMessage('carillon_main', seq)
    const stream = await openStream(access, options as JetStreamOptions, { tenant: 'main', creates: false })
    t.equal(stream?.lacksLast, seq === 3)
  }
})

test('a stream says how much time it spans once its size limit drops messages', async (t) => {
  const manager = await manage(t, await startNats(t))
  await manager.streams.add({ name: 'leases', subjects: ['a'], max_bytes: 2500 })
  const hasSpan: boolean[] = []
  for (let i = 0; i < 3; i++) {
    await manager.jetstream().publish('a', new Uint8Array(1000))
    hasSpan.push(Number(toDescription(await manager.streams.info('leases')).spanMs) >= 0)
  }
  t.strictSame(hasSpan, [false, false, true])
})

test('a limit of the account is named in the response, the log and the warnings', async (t) => {
  const servers = await startNats(t, 1, account('max_streams: 1'))
  const node = await startProcess(t, ['--jetstream', urlsOf(servers), '--channel-retention', 'value=newest:1d'])
  await node.answers('/readyz', 200)
  const send = (tenant: string, channel: string) =>
    askAnew(node.port, `/${tenant}/bus/publish`, { channel, message: {} })
  const text = /maximum number of streams/
  t.match(await send('main', 'value'), { status: 429, text })
  t.match(await send('other', 'a'), { status: 503, text })
  t.match(await send('main', 'a'), { status: 200 })
  t.match((await node.status())?.warnings, [text, text])
  await until('it is logged', () => /maximum number of streams.*jetstream_refused/.test(node.cli.stderr))
})

test('a missing permission is named in the response and the warnings', async (t) => {
  const user = '{ user: u, permissions: { publish: { deny: ["carillon.db.>"] } } }'
  const node = await start(t, await startNats(t, 1, `authorization { users: [${user}] }\nno_auth_user: u`), 'node')
  t.match(await publish(node), { status: 503, text: /Permissions Violation.*carillon.db.main.a/ })
  await until('it warns', () => /lacks the permission for carillon.db.main/.test(`${node.status().warnings}`))
})

/** Starts a hub and a leaf node, each with a JetStream domain of its own. */
const startDomains = async (t: Test, ofLeaf = '') => {
  const address = `${host}:${await freePort()}`
  const [hub] = (await startNats(t, 1, `leafnodes { listen: "${address}" }`)) as [NatsServer]
  const [leaf] = (await startNats(t, 1, `leafnodes { remotes: [{ url: "nats://${address}" }] }\n${ofLeaf}`)) as [
    NatsServer,
  ]
  for (const [domain, server] of Object.entries({ hub, leaf })) {
    await server.end()
    server.configure('jetstream {', `jetstream { domain: ${domain},`)
    server.configure('nats-1', domain)
    await server.start()
  }
  const connection = await connect({ servers: leaf.url })
  t.teardown(() => connection.close())
  await until('the leaf node reaches the hub', () => connection.request('$JS.hub.API.INFO').catch(() => undefined))
  return { hub, leaf }
}

test('a node does not serve a tenant whose stream is in another JetStream domain', async (t) => {
  const { hub, leaf } = await startDomains(t)
  const [a, b] = [await start(t, [hub], 'a'), await start(t, [leaf], 'b')]
  t.match(await publish(a), { status: 200 })
  const text = /node a uses another stream for main/
  const poll = () => askAnew(b.http.port, '/main/bus/poll', { channels: ['a'], timeout: 0 })
  await until('b refuses subscribers', async () => text.test((await poll()).text))
  t.match(await publish(b), { status: 503, text })
  t.match(b.status().warnings, [text])
})

test('with a subject mapping, a node on a leaf node uses the streams of the hub', async (t) => {
  const { hub, leaf } = await startDomains(t, 'mappings { "$JS.API.>": "$JS.hub.API.>" }')
  const options = { auth: 'jwt', jwtSecret, channelRetention: withValues.channelRetention }
  const nodes = [
    await start(t, [hub], 'a', options),
    await start(t, [leaf], 'b', { ...options, limits: { core: { retentionBytes: 1000 } } }),
  ]
  const clients = nodes.map((node) => clientOf(t, node))
  for (const bus of clients) await bus.publish('a', { text: 'x'.repeat(2000) })
  for (const bus of clients)
    await until('it has both', async () => (await bus.history('a', { from: 'earliest' })).messages.length === 2)
  t.strictSame(
    nodes.map((node) => node.status().warnings),
    [undefined, undefined],
  )
})

test('ephemeral messages are split to fit into max_payload, and one that cannot fit stops no node', async (t) => {
  const servers = await startNats(t, 1, 'max_payload: 16384')
  const [one, two] = await Promise.all([start(t, servers, 'one'), start(t, servers, 'two')])
  const received: unknown[] = []
  await clientOf(t, two).subscribe('a', ({ message }) => received.push(message?.['n'])).ready
  const sizes = [10_000, 10_000, 20_000, 10_000]
  const messages = sizes.map((size, n) => ({ channel: 'a', message: { n, text: 'x'.repeat(size) } }))
  await askAnew(one.http.port, '/main/bus/publish', { messages, ephemeral: true })
  await until('the last message arrives', () => received.includes(3))
  t.strictSame(received, [0, 1, 3])
})
