import { connect } from '@nats-io/transport-node'
import { test } from 'tap'
import { JetStreamConsumer } from '../../../src/server/cluster/jetstream/consumer.js'
import { loadNats } from '../../../src/server/cluster/jetstream/nats.js'
import { ask } from '../../support/request.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { manage, startNats, urlsOf } from './nats.js'

test('a probe finds a consumer gone only when it is', async (t) => {
  const servers = await startNats(t)
  const [manager, connection] = [await manage(t, servers), await connect({ servers: urlsOf(servers) })]
  t.teardown(() => connection.close())
  await manager.streams.add({ name: 'carillon_main', subjects: ['a'] })
  const events: string[] = []
  const consumer = new JetStreamConsumer({
    ...{ nats: await loadNats(), connection, manager, prefix: 'carillon' },
    ...{ type: 'read', tenant: 'main', epoch: 1, from: 1 },
    report: ({ type }) => events.push(type),
  })
  await consumer.start()
  t.equal(await consumer.probe(), false)
  await manager.streams.delete('carillon_main')
  await until('it is gone', () => consumer.probe())
  t.ok(events.includes('consumerLost'))
})

test('a node probes one consumer of a server, and the others only if that one is gone', async (t) => {
  const started: JetStreamConsumer[] = []
  const probed: JetStreamConsumer[] = []
  let isGone = false
  const { start } = JetStreamConsumer.prototype
  t.capture(JetStreamConsumer.prototype, 'start', async function (this: JetStreamConsumer) {
    const result = await start.call(this)
    started.push(this)
    return result
  })
  t.capture(JetStreamConsumer.prototype, 'probe', function (this: JetStreamConsumer) {
    probed.push(this)
    return Promise.resolve(isGone && this.server === 'one')
  })
  const node = await startNode(t, { jetstream: urlsOf(await startNats(t)) })
  await until('it is ready', () => node.ready)
  for (const tenant of ['a', 'b', 'c'])
    await ask(node.url, 'POST', `/${tenant}/bus/publish`, { channel: 'a', message: {} })
  // Only the servers of a NATS cluster tell their names, so name them here.
  const [alone, ...together] = started.slice(-3)
  for (const each of started) each.server = undefined
  for (const each of together) each.server = 'one'
  Object.assign(alone ?? {}, { server: 'other' })
  probed.length = 0
  await until('two rounds of probes', () => probed.length >= 4)
  t.equal(new Set(probed).size, 2)
  probed.length = 0
  isGone = true
  await until('all are probed', () => new Set(probed).size === 3)
  // A round probes one consumer of each server, and then both consumers of the first server.
  t.equal(4 * probed.filter((each) => each === alone).length, probed.length, 'the other server gets no extra probe')
})
