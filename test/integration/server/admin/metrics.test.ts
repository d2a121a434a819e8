// The route `/metrics`.
import { test } from 'tap'
import type { Delivery } from '../../../../src/core/step.js'
import { TestServer } from '../../../support/test-server.js'
import { numberAt } from '../../../unit/server/admin/metrics-text.js'

test('GET /metrics returns the counters of the port and the node in the format of Prometheus', async (t) => {
  const server = await TestServer.set(t)
  t.equal((await server.post('/main/bus/poll', '{')).status, 400)
  const delivery: Delivery = { messages: [], cursor: 'c' }
  server.node.answer(delivery)
  const reply = await server.ask('GET', '/metrics')
  t.equal(reply.status, 200)
  t.match(reply.headers.get('content-type'), /^text\/plain; version=0\.0\.4/)
  t.equal(numberAt(reply.body, 'carillon_http_refused_total{code="bad_json"}'), 1)
  t.equal(numberAt(reply.body, 'carillon_messages_published_total'), 7)
  t.equal((await server.ask('POST', '/metrics')).status, 405)
})

test('the first scrape reports no lag of the event loop, because none was measured yet', async (t) => {
  const { body } = await (await TestServer.set(t)).ask('GET', '/metrics')
  for (const kind of ['min', 'mean']) t.equal(numberAt(body, `nodejs_eventloop_lag_${kind}_seconds`), 0, kind)
})
