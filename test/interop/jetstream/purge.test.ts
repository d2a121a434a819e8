// A purge on a real NATS server. test/scenarios/jetstream-purges.ts has the exact rules.
import { test } from 'tap'
import { valueTenantOf } from '../../../src/core/channels/names.js'
import { eraseLimits } from '../../../src/core/jetstream/eraser.js'
import type { Selection } from '../../../src/sdk/client/index.js'
import { formatStreamName, formatSubject } from '../../../src/server/cluster/jetstream/streams.js'
import { clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNatsCluster } from './elections.js'
import { manage, startNats, urlsOf } from './nats.js'

eraseLimits.graceMs = 0

for (const [jetstreamReplicas, channelRetention] of [
  [1, []],
  [3, ['value:*=newest:1m']],
] as const)
  test(`NATS frees the purged subjects, and a restarted node gives only their subscribers a gap (replicas: ${jetstreamReplicas})`, async (t) => {
    const servers = jetstreamReplicas > 1 ? (await startNatsCluster(t)).servers : await startNats(t)
    const { streams } = await manage(t, servers)
    const start = async (name: string) => {
      const storage = {
        jetstream: urlsOf(servers),
        retentionSeconds: 2,
        jetstreamRetentionSeconds: 3600,
        jetstreamReplicas,
      }
      const node = await startNode(t, { ...storage, name, auth: 'jwt', jwtSecret, channelRetention })
      await until(`${name} is ready`, () => node.ready)
      const claims = { publish: '*', subscribe: '*', patterns: true, purge: true }
      return { node, bus: clientAt(t, { name, url: node.url, transport: 'ws' }, claims) }
    }
    const first = await start('first')
    const { id: from } = await first.bus.publish('other', { n: 0 })
    const purged = ['plain', 'user:1', `user:${'long'.repeat(50)}`, 'value:1']
    for (let n = 1; n <= 8; n++)
      for (const channel of [purged[n % 4] ?? '', 'other']) await first.bus.publish(channel, { n })
    await first.bus.publish(['user:1', 'other'], { n: 9 })
    await first.bus.purge({ channels: ['plain', 'value:1'], patterns: 'user:*' })
    await first.bus.publish('user:1', { n: 10 })
    const subjectsOf = async (tenant: string) =>
      (await streams.info(formatStreamName('carillon', tenant), { subjects_filter: '>' })).state.subjects ?? {}
    await until('the subjects are purged', async () => {
      const subjects = await subjectsOf('main')
      return purged.map((channel) => subjects[formatSubject('carillon', 'main', channel)] ?? 0).join() === '0,1,0,0'
    })
    const values = valueTenantOf('main')
    await until(
      'the value is deleted',
      async () => !(await subjectsOf(values))[formatSubject('carillon', values, 'value:1')],
    )
    const { config } = await streams.info(formatStreamName('carillon', values))
    t.ok(
      (config.max_age || Number.POSITIVE_INFINITY) > 3600e9,
      'the markers are saved for longer than the age of the stream',
    )
    await first.bus.close().then(() => first.node.close())

    const { bus } = await start('second')
    const read = async (selection: Selection): Promise<string> => {
      const { messages, gap } = await bus.history(selection, { from })
      return [...(gap ? [gap.reason] : []), ...messages.map(({ message }) => message['n'])].join(' ')
    }
    t.equal(await read({ channels: 'other' }), '1 2 3 4 5 6 7 8 9', 'by lookups')
    t.equal(await read({ patterns: 'o*' }), '1 2 3 4 5 6 7 8 9', 'by a scan')
    t.equal(await read({ channels: 'user:1' }), 'purged 10')
    t.equal(await read({ channels: 'plain' }), 'purged')
    t.equal(await read({ patterns: '*' }), 'purged 1 2 3 4 5 6 7 8 9 10')
    await bus.publish('user:new', { n: 11 })
    const { gap, messages } = await bus.history('user:new', { from: 'earliest' })
    t.strictSame([gap, messages.length], [undefined, 1], 'a new channel of a purged pattern has no gap')
  })

test('NATS overwrites purged messages and values, also after their rule is removed, and markers follow a raised age', async (t) => {
  const servers = await startNats(t)
  const { streams } = await manage(t, servers)
  const isOnDisk = (text: string): boolean => servers.some((server) => server.hasOnDisk(text))
  const start = async (name: string, channelRetention: string[]) => {
    const storage = { jetstream: urlsOf(servers), retentionSeconds: 1, jetstreamRetentionSeconds: 3600 }
    const node = await startNode(t, { ...storage, name, auth: 'jwt', jwtSecret, channelRetention })
    await until(`${name} is ready`, () => node.ready)
    return { node, bus: clientAt(t, { name, url: node.url, transport: 'ws' }, { publish: '*', purge: true }) }
  }
  const main = formatStreamName('carillon', 'main')
  const first = await start('first', ['value:*=newest:2h'])
  await first.bus.publish('value:kept', { text: 'kept-value' })
  for (const name of ['value:1', `value:2:${'long'.repeat(50)}`])
    await first.bus.publish(name, { text: 'secret-value' })
  await first.bus.close().then(() => first.node.close())
  // The values are now only saved, as if their messages had expired.
  await streams.purge(main)

  const { bus } = await start('second', [])
  await bus.publish('other', { text: 'kept-message' })
  for (let i = 0; i < 2; i++) await bus.publish('user:1', { text: 'secret-message' })
  await until('all are on disk', () => isOnDisk('secret-value') && isOnDisk('secret-message'))
  await bus.purge({ channels: ['user:1', 'value:1'], patterns: 'value:2:*' })
  await until('they are overwritten', () => !isOnDisk('secret-'))
  t.ok(isOnDisk('kept-value') && isOnDisk('kept-message'))

  const max_age = 86_400e9
  await streams.update(main, { max_age })
  const values = formatStreamName('carillon', valueTenantOf('main'))
  await until('the markers outlast the messages', async () => (await streams.info(values)).config.max_age > max_age)
})

test('NATS overwrites a purged value that a node holds without waiting for the deduplication window', async (t) => {
  const servers = await startNats(t)
  const options = { jetstream: urlsOf(servers), channelRetention: ['value:*=newest:2h'] }
  const node = await startNode(t, { ...options, auth: 'jwt', jwtSecret })
  await until('it is ready', () => node.ready)
  const bus = clientAt(t, { name: node.name, url: node.url, transport: 'ws' }, { publish: '*', purge: true })
  await bus.publish('value:kept', {})
  await bus.publish('value:1', { text: 'secret-value' })
  const { streams } = await manage(t, servers)
  await streams.purge(formatStreamName('carillon', 'main'))
  await until('it is on disk', () => servers[0]?.hasOnDisk('secret-value'))
  await bus.purge({ channels: 'value:1' })
  await t.resolves(until('it is overwritten', () => !servers[0]?.hasOnDisk('secret-value')))
})
