import { connect } from '@nats-io/transport-node'
import { test } from 'tap'
import { StreamConsumer } from '../../../src/backend/jetstream/consumer.js'
import { loadNats } from '../../../src/backend/jetstream/nats.js'
import { until } from '../../support/until.js'
import { manage, startNats, urlsOf } from './nats.js'

test('a probe finds a consumer gone only when it is', async (t) => {
  const servers = await startNats(t)
  const [manager, connection] = [await manage(t, servers), await connect({ servers: urlsOf(servers) })]
  t.teardown(() => connection.close())
  await manager.streams.add({ name: 'carillon_main', subjects: ['a'] })
  const events: string[] = []
  const consumer = new StreamConsumer({
    ...{ nats: await loadNats(), connection, manager, prefix: 'carillon' },
    ...{ type: 'read', tenant: 'main', epoch: 1, from: 1 },
    report: ({ type }) => events.push(type),
  })
  await consumer.start()
  t.equal(await consumer.probe(), false)
  await manager.streams.delete('carillon_main')
  await until('it is gone', () => consumer.probe())
  t.ok(events.includes('gone'))
})
