import tap, { test } from 'tap'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from './view.js'

const browser = await launch(tap)

for (const transport of ['sse', 'poll'])
  test(`a browser that also publishes lets a TCP balancer choose again when it is moved: ${transport}`, async (t) => {
    const [old, added] = await startNodes(t, 2, { balance: 'off' })
    if (!old || !added) return
    const balancer = await TcpProxy.open(t)
    balancer.lay(old.http.port)
    const page = await openPage(t, browser)
    await page.goto(`http://127.0.0.1:${balancer.port}/livez`)
    await page.evaluate(`import('/carillon.js').then(({ connect }) => {
      window.seen = []
      window.bus = connect({ servers: [location.origin], transport: '${transport}', discover: false })
      return bus.subscribe('a', ({ message }) => seen.push(message.n)).ready
    })`)
    const { server } = old.http
    await until('the page waits for messages', () => old.status().gauges['subscriptions'] === 1)
    await page.evaluate("bus.publish('other', {})")
    balancer.lay(added.http.port)
    await until('the page is moved', () => {
      server.move({ pushConnections: 1, polls: 1 })
      return server.moved > 0
    })
    await until('the page is at the other node', () => added.http.server.subscribers === 1)
    await page.evaluate("bus.publish('a', { n: 1 })")
    await page.waitForFunction('seen.length > 0')
    t.strictSame(await page.evaluate('seen'), [1])
  })
