import { test } from 'tap'
import { askAnew } from '../../support/request.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('on JetStream, a node with an auth configuration mismatch is taken out of rotation', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const older = await startNode(t, { jetstream, name: 'older', corsOrigin: ['*'] })
  await until('the first node is ready', () => older.ready)
  const newer = await startNode(t, { jetstream, name: 'newer' })
  await until('the second node is ready', () => newer.ready)
  await until('it is out of rotation', async () => (await askAnew(newer.http.port, '/readyz?balance')).status === 503)
  t.equal((await askAnew(older.http.port, '/readyz?balance')).status, 200)
})
