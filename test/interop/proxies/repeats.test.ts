import { EventSource } from 'eventsource'
import tap, { type Test, test } from 'tap'
import { type Answered, FakeServer } from '../../support/fake-server.js'
import { TestProcesses } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { ask, hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'

tap.setTimeout(180_000)

const proxies = [
  ['nginx', 'nginx.conf'],
  ['haproxy', 'haproxy.cfg'],
] as const

const open = (t: Test, proxy: 'nginx' | 'haproxy', file: string, urls: readonly string[]): Promise<string> => {
  const text = readText('test/interop/proxies', file)
  return Site.bare(t)[proxy](urls, urls[0] ?? '', text)
}

/** Nodes that take a request and then fail. */
const failures: { readonly [name: string]: Answered | 'cut' } = {
  'closes the connection': 'cut',
  'answers 503': { status: 503, body: '{}' },
}

for (const [proxy, file] of proxies) {
  for (const [failure, answer] of Object.entries(failures)) {
    test(`${proxy}, and a node that ${failure}: only safe requests are repeated`, async (t) => {
      const paths: string[] = []
      const nodes = await Promise.all(
        [1, 2, 3].map(() =>
          FakeServer.listen(({ path }) => {
            if (path === '/readyz') return { status: 200, body: '{}' }
            paths.push(path)
            return answer
          }),
        ),
      )
      t.teardown(() => Promise.all(nodes.map((node) => node.close())))
      const urls = nodes.map(({ url }) => url)
      const url = await open(t, proxy, file, urls)
      const times = async (path: string, headers: Record<string, string> = {}): Promise<number> => {
        paths.length = 0
        const sent = { method: 'POST', body: '{}', headers: { 'Content-Type': 'application/json', ...headers } }
        await fetch(url + path, sent).catch(() => undefined)
        return paths.length
      }
      t.equal(await times('/main/bus/publish'), 1, 'a publish without a key')
      t.equal(await times('/main/bus/notify'), 1, 'a notification without a key')
      t.ok((await times('/main/bus/publish', { 'Idempotency-Key': 'a' })) > 1, 'a publish with a key')
      t.ok((await times('/main/bus/poll')) > 1, 'a poll')
      t.ok((await times('/main/bus')) > 1, 'a poll of Tryton')
    })
  }

  test(`${proxy}: an EventSource reconnects after all nodes were away`, async (t) => {
    const cluster = await TestProcesses.launch(1)
    t.teardown(async () => {
      hangUp()
      await cluster.stop()
    })
    const [node] = cluster.nodes
    const url = await open(
      t,
      proxy,
      file,
      [1, 2, 3].map(() => node?.url ?? ''),
    )
    const source = new EventSource(`${url}/main/bus/events?channel=a`)
    t.teardown(() => source.close())
    let positions = 0
    let errors = 0
    source.addEventListener('position', () => positions++)
    source.addEventListener('error', () => errors++)
    const message = new Promise<string>((resolve) => source.addEventListener('message', ({ data }) => resolve(data)))
    await until('the stream begins', () => positions === 1)
    await node?.stop()
    await until('it was refused several times', () => errors >= 4, 60_000)
    t.not(source.readyState, source.CLOSED)
    node?.start()
    await until('the stream begins again', () => positions === 2, 60_000)
    await ask(node?.url ?? '', 'POST', '/main/bus/publish', { channel: 'a', message: { n: 1 } })
    t.equal(JSON.parse(await message).message.n, 1)
  })
}
