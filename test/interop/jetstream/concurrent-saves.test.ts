// Concurrent saves of last values for the same channels, on real NATS servers.
import { jetstreamManager } from '@nats-io/jetstream'
import { connect, type Msg } from '@nats-io/transport-node'
import tap, { type Test, test } from 'tap'
import { valueTenantOf } from '../../../src/core/channels/names.js'
import type { SavedValue } from '../../../src/core/jetstream-messages.js'
import { createJetStreamId } from '../../../src/core/log/node-id.js'
import { decodeValue, encodeValue } from '../../../src/server/cluster/jetstream/codec.js'
import { createConsumerConfig } from '../../../src/server/cluster/jetstream/consumer.js'
import { type JetStreamOptions, loadNats } from '../../../src/server/cluster/jetstream/nats.js'
import { formatStreamName, formatSubject } from '../../../src/server/cluster/jetstream/streams.js'
import { saveValues } from '../../../src/server/cluster/jetstream/values.js'
import { until, waitLimitMs } from '../../support/until.js'
import { leaderOf, startNatsCluster } from './elections.js'
import { type NatsServer, startNats } from './nats.js'

tap.jobs = 2

const tenant = 'main'
const stream = formatStreamName('carillon', valueTenantOf(tenant))
const subjectOf = (channel?: string): string => formatSubject('carillon', valueTenantOf(tenant), channel)

const valueAt = (channel: string, offset: number): SavedValue => ({
  stream: createJetStreamId(1e12, 1),
  offset,
  storedMs: 1,
  message: { tenant, channel, head: '', tail: '{}', lastValue: { untilMs: 2e12 } },
})

/** Connects to the servers as a node does, and creates the stream of saved values. */
const open = async (t: Test, servers: readonly NatsServer[]) => {
  const connection = await connect({ servers: servers.map(({ url }) => url), reconnectTimeWait: 100 })
  t.teardown(() => connection.close())
  const access = {
    nats: await loadNats(),
    connection,
    manager: await jetstreamManager(connection, { checkAPI: false }),
  }
  const options: Partial<JetStreamOptions> = {
    jetstreamPrefix: 'carillon',
    jetstreamReplicas: servers.length,
    jetstreamStorage: 'file',
    channelRetention: ['*=newest:1d'],
  }
  const request = { type: 'save', tenant, ticket: 1, expired: [], purgedBefore: [], serverMs: 1 } as const
  const save = (...values: SavedValue[]) => saveValues(access, options as JetStreamOptions, { ...request, values })
  const readOffset = async (channel: string) => {
    const last = await access.manager.streams.getMessage(stream, { last_by_subj: subjectOf(channel) })
    return last && decodeValue(last.data, tenant)?.offset
  }
  const send = connection.request.bind(connection)
  /** Calls `hook` before each request to `subject`. If it returns an error code, NATS seems to respond with that. */
  const intercept = (subject: string, hook: () => Promise<number | undefined>): void => {
    connection.request = async (to, ...rest) => {
      const err_code = to === subject && (await hook())
      return err_code ? ({ json: () => ({ error: { err_code, description: 'refused' } }) } as Msg) : send(to, ...rest)
    }
  }
  const overwrite = async (value: SavedValue): Promise<undefined> => {
    await send(subjectOf(value.message.channel), encodeValue(value), { timeout: waitLimitMs })
  }
  await until('the stream exists', () => save(valueAt('first', 1)).catch(() => undefined))
  return { save, readOffset, intercept, overwrite }
}

test('saves are ordered on three replicas', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const { save, readOffset, intercept, overwrite } = await open(t, servers)

  await t.test('the latest of several concurrent values is saved', async (t) => {
    for (let latest = 10; latest <= 200; latest += 10) {
      await Promise.all([0, 1, 2].map((older) => save(valueAt('a', latest - older), valueAt('b', latest + older - 2))))
      t.strictSame([await readOffset('a'), await readOffset('b')], [latest, latest])
    }
  })

  await t.test('a slow save does not replace a later value', async (t) => {
    await save(valueAt('e', 1))
    intercept(subjectOf('e'), () => overwrite(valueAt('e', 3)))
    await save(valueAt('e', 2))
    t.equal(await readOffset('e'), 3)
  })

  await t.test('replicas agree after concurrent first values and a crash', async (t) => {
    const { save, readOffset } = await open(t, servers)
    for (const channel of 'vwxyz') {
      await Promise.all([3, 2, 1].map((offset) => save(valueAt(channel, offset))))
      t.equal(await readOffset(channel), 3)
    }
    for (let offset = 4; offset < 20; offset++) await save(valueAt('v', offset))
    const leader = await leaderOf(manager, servers, stream)
    const follower = servers.find((server) => server !== leader) as NatsServer
    await follower.end('SIGKILL').then(() => follower.start())
    await until('a value is saved', () => save(valueAt('last', 1)).catch(() => undefined))

    // NATS places each consumer on a random replica.
    const seqs = new Map<string | undefined, number>()
    const askReplica = async (): Promise<boolean> => {
      const config = { ...createConsumerConfig(1), filter_subject: subjectOf('last') }
      const { name, cluster } = await manager.consumers.add(stream, config)
      const message = await (await manager.jetstream().consumers.get(stream, name)).next({ expires: 1000 })
      if (message) seqs.set(cluster?.leader, message.seq)
      return seqs.size === servers.length
    }
    await until('each replica has the value', () => askReplica().catch(() => false))
    t.equal(new Set(seqs.values()).size, 1, 'under the same sequence number')
  })
})

test('a slow save does not replace a later first value', async (t) => {
  const { save, readOffset, intercept, overwrite } = await open(t, await startNats(t))
  intercept(subjectOf('a'), () => overwrite(valueAt('a', 2)))
  await save(valueAt('a', 1))
  t.equal(await readOffset('a'), 2)
})

test('a conflict is retried, but not forever, and no other error is', async (t) => {
  const { save, readOffset, intercept } = await open(t, await startNats(t))
  const errors = [10071, 10164]
  intercept(subjectOf('a'), async () => errors.pop())
  await save(valueAt('a', 1))
  t.equal(await readOffset('a'), 1)
  errors.push(10077)
  await t.rejects(save(valueAt('a', 2)), /refused/)
  intercept(subjectOf('a'), async () => 10071)
  await t.rejects(save(valueAt('a', 2)), /took too long/)
})
