import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { mint, secret } from '../../support/auth-server.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { blockWith } from '../docs/markdown.js'
import { Site } from '../tryton/site.js'
import { proxies, startProxy } from './proxy.js'

for (const proxy of proxies) {
  test(`${proxy} passes on a long token of the library on each transport`, async (t) => {
    const { url } = await startNode(t, { auth: 'jwt', jwtSecret: secret })
    const servers = [await startProxy(Site.bare(t), proxy, [url, url, url])]
    // The token has 7 KB, and its subprotocol has more than 9 KB.
    const token = await mint({ subscribe: ['a'], padding: 'x'.repeat(5200) })
    for (const transport of ['ws', 'sse', 'poll'] as const) {
      const bus = connect({ servers, transport, token, discover: false })
      const status = await new Promise((onStatus) => bus.subscribe('a', { onStatus }))
      await bus.close()
      t.match(status, { type: 'connected', transport }, transport)
    }
  })
}

test('the access log of caddy leaves out the token of a WebSocket', async (t) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret: secret })
  const site = Site.bare(t)
  const log = blockWith('docs/operations/load-balancing.md', 'format filter')
  const proxy = await startProxy(site, 'caddy', [url, url, url], (text) => text.replace('\tencode', `${log}\tencode`))
  const bus = connect({ servers: [proxy], transport: 'ws', token: await mint({ subscribe: ['a'] }), discover: false })
  await bus.subscribe('a', () => {}).ready
  await bus.close()
  await until('caddy has logged the request', () => site.said.includes('/main/bus/socket'))
  t.notMatch(site.said, 'carillon.token')
})
