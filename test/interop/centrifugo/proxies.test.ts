import { test } from 'tap'
import { Sdk } from '../../support/centrifugo.js'
import { publish, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { proxies, startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'

for (const proxy of proxies)
  test(`behind ${proxy}, an SDK loses nothing when it is moved, and when its node stops`, async (t) => {
    const nodes = await startNodes(t, 3)
    const url = await startProxy(
      Site.bare(t),
      proxy,
      nodes.map((node) => node.url),
    )
    const subscription = await new Sdk(t, url, 'protobuf').subscribe('a')
    const findHome = () =>
      until('a node has the client', () => nodes.find(({ http }) => http.server.pushRegistry.openCount))
    let n = 0
    for (const action of ['move', 'stop']) {
      const home = await findHome()
      const other = nodes.find((node) => node !== home) ?? home
      await publish(other, 'a', { n: n++ })
      await subscription.numbers(n)
      const { length } = subscription.confirmations.items
      if (action === 'move') home.http.server.move({ pushConnections: 1 })
      else await home.close()
      await publish(other, 'a', { n: n++ })
      t.match(await subscription.confirmations.nth(length), { recovered: true }, action)
    }
    t.strictSame(await subscription.numbers(4), [0, 1, 2, 3])
  })
