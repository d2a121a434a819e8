// Browsers give up on an EventSource of another origin more easily than on one of their own, and Node.js knows no
// origins.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { freePort, host } from '../../support/free-port.js'
import { ProcessCluster, type TestProcess } from '../../support/node-processes.js'
import { hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { launch, openPage, showInFirefox } from '../browser/view.js'
import { readExample } from '../docs/markdown.js'
import { Site } from '../tryton/site.js'
import { proxies, startProxy } from './proxy.js'

/** What a page reports about one stream. `errors` counts those since its last message. */
interface Stream {
  readonly seen: readonly string[]
  readonly errors?: number
  readonly isClosed?: boolean
}

const path = '/main/bus/events?channel=news&from=earliest'

/**
 * A page with a plain EventSource behind each proxy, and the example event-source.js at the node itself.
 */
const createPage = (urls: ReadonlyMap<string, string>, node: string): string => `<script>
  ${readExample('clients/event-source.js').replace('export ', '')}
  const streams = { 'no proxy': { seen: [] } }
  listen('${node}${path}', ({ type, data }) => type === 'message' && streams['no proxy'].seen.push(JSON.parse(data).message.n))
  for (const [name, url] of ${JSON.stringify([...urls])}) {
    const source = new EventSource(url + '${path}')
    const stream = streams[name] = { seen: [], errors: 0 }
    source.onmessage = ({ data }) => {
      stream.seen.push(JSON.parse(data).message.n)
      stream.errors = 0
    }
    source.onerror = () => {
      stream.errors++
      stream.isClosed = source.readyState === EventSource.CLOSED
    }
  }
  const report = () =>
    fetch('', { method: 'POST', headers: { report: JSON.stringify(streams) } }).finally(() => setTimeout(report, 200))
  report()
</script>`

test('an EventSource of another origin resumes after no node was reachable', async (t) => {
  const port = await freePort()
  const origin = `http://${host}:${port}`
  // The pages can reach only the first node. The others keep the messages meanwhile.
  const cluster = await ProcessCluster.launch(3, ['--cors-origin', origin, '--balance', 'off'])
  const [node, keeper] = cluster.nodes as [TestProcess, TestProcess]
  const bus = connect({ servers: [keeper.url], discover: false })
  t.teardown(async () => {
    await bus.close()
    hangUp()
    await cluster.stop()
  })
  const urls = new Map<string, string>()
  for (const proxy of proxies) urls.set(proxy, await startProxy(Site.bare(t), proxy, [node.url, node.url, node.url]))

  const streams = new Map<string, Stream>()
  const page = createPage(urls, node.url)
  const server = createServer(({ url, headers: { report = '{}' } }, response) => {
    for (const [name, stream] of Object.entries<Stream>(JSON.parse(String(report))))
      streams.set(`${url?.slice(1)} behind ${name}`, stream)
    response.writeHead(200, { 'Content-Type': 'text/html', Connection: 'close' }).end(page)
  })
  await once(server.listen(port, host), 'listening')
  t.teardown(() => void server.close())
  showInFirefox(t, `${origin}/Firefox`)
  await (await openPage(t, await launch(t))).goto(`${origin}/Chromium`)
  await until('both browsers report', () => streams.size === 2 * (proxies.length + 1))
  const untilEach = (what: string, holds: (stream: Stream) => boolean) =>
    until(`each stream ${what}`, () => [...streams.values()].every((each) => each.isClosed || holds(each)))

  await bus.publish('news', { n: 'first' })
  await untilEach('is open', ({ seen }) => seen.length > 0)
  for (const fault of ['stop', 'kill'] as const) {
    await node[fault]()
    await bus.publish('news', { n: fault })
    await untilEach('has tried twice in vain', ({ errors }) => errors === undefined || errors >= 3)
    node.start()
    await untilEach('has resumed', ({ seen }) => seen.includes(fault))
  }
  for (const [name, { seen }] of streams) t.strictSame(seen, ['first', 'stop', 'kill'], name)

  for (const [proxy, url] of urls) {
    const { headers, body } = await fetch(url + path, { headers: { Origin: 'https://other.test' } })
    await body?.cancel()
    t.equal(headers.get('Access-Control-Allow-Origin'), null, `${proxy} opens no real stream to other origins`)
  }
})
