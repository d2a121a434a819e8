// A client port identifies the clients behind a trusted proxy.
import { test } from 'tap'
import { codeOf } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const message = '{"channel":"a","message":{}}'

test('the rate limit and the log know a client behind a proxy that writes ports', async (t) => {
  const options = { publishRate: 0.001, publishBurst: 1, publishPauseMs: 0, trustProxy: ['127.0.0.1'] }
  for (const odd of [[], ['X-Odd: 1']]) {
    const server = await TestServer.set(t, options)
    const from = (entry: string) => server.post('/main/bus/publish', message, [`X-Forwarded-For: ${entry}`, ...odd])
    t.equal((await from('203.0.113.2:4001')).status, 200)
    t.equal(codeOf(await from('203.0.113.2:4002')), 'too_many_requests')
    t.equal((await from('203.0.113.3:4001')).status, 200)
    await until('it is reported', () => server.node.reports.length > 0)
    t.match(server.node.reports[0], { event: 'http_client_error', detail: { address: '203.0.113.2' } })
  }
})
