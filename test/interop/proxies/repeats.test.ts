import { chmodSync } from 'node:fs'
import { EventSource } from 'eventsource'
import tap, { test } from 'tap'
import { type Answered, type Asked, FakeServer, type Script } from '../../support/fake-server.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { expectStatus, hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'
import { hasTrytonFile, proxies, startProxy, startTrytonProxy } from './proxy.js'

// The tests mostly wait for the pauses between attempts.
tap.jobs = 4

/** Nodes that take a request and then fail. Real nodes also send the length of an error. */
const failures: { readonly [name: string]: Answered | 'cut' } = {
  'closes the connection': 'cut',
  'responds with 503': { status: 503, headers: { 'Content-Length': '2' }, body: '{}' },
}

for (const proxy of proxies) {
  for (const [failure, answer] of Object.entries(failures)) {
    test(`${proxy}, and a node that ${failure}: only safe requests are repeated`, async (t) => {
      const bodies: string[] = []
      const nodes = await Promise.all(
        [1, 2, 3].map(() =>
          FakeServer.listen(({ path, body }) => {
            if (path.startsWith('/readyz')) return { status: 200, body: '{}' }
            bodies.push(body)
            return answer
          }),
        ),
      )
      t.teardown(() => Promise.all(nodes.map((node) => node.close())))
      const urls = nodes.map(({ url }) => url)
      const times = async (path: string, headers: Record<string, string> = {}): Promise<number> => {
        const body = JSON.stringify({ path, headers })
        const sent = { method: 'POST', body, headers: { 'Content-Type': 'application/json', ...headers } }
        const response = await fetch(url + path, sent).catch(() => undefined)
        t.not(response?.status, 200, `${path} fails`)
        return bodies.filter((each) => each === body).length
      }
      const url = await startProxy(Site.bare(t), proxy, urls)
      const [publish, notify, ...safe] = await Promise.all([
        times('/main/bus/publish'),
        times('/main/bus/notify'),
        times('/main/bus/publish', { 'Idempotency-Key': 'a' }),
        times('/main/bus/poll'),
        times('/main/bus'),
        times('/main/bus/events'),
      ])
      t.equal(publish, 1, 'a publish without a key')
      t.equal(notify, 1, 'a notification without a key')
      // Caddy passes a 503 on, as docs/operations/load-balancing.md says.
      const repeats = proxy !== 'caddy' || answer === 'cut'
      t.strictSame(
        safe.map((count) => count > 1),
        [repeats, repeats, repeats, repeats],
        'a publish with a key, a poll, a poll of Tryton, and a push connection of the library',
      )
    })
  }

  test(`${proxy} does not repeat a request that an overloaded node has shed`, async (t) => {
    const shed = ({ path, headers }: Asked): Answered => ({
      status: path.startsWith('/readyz') ? 200 : Number(headers['x-carillon-shed-status'] ?? 503),
      headers: { 'Content-Length': '2', 'Retry-After': '1' },
      body: '{}',
    })
    const node = await FakeServer.listen(shed)
    t.teardown(() => node.close())
    const urls = [node.url, node.url, node.url]
    const everything = await startProxy(Site.bare(t), proxy, urls)
    const paths = ['/publish', '/poll', '/events', ''].map((path) => `${everything}/main/bus${path}`)
    if (hasTrytonFile(proxy)) paths.push(`${await startTrytonProxy(Site.bare(t), proxy, urls)}/main/bus`)
    for (const url of paths) {
      const { status, headers } = await fetch(url, { method: 'POST', body: url, headers: { 'Idempotency-Key': 'a' } })
      const times = node.asked.filter(({ body }) => body === url).length
      t.strictSame([status, headers.get('retry-after'), times], [proxy === 'caddy' ? 503 : 429, '1', 1], url)
    }
  })

  test(`${proxy}: a publish without a key goes to a busy node if the others refuse the connection`, async (t) => {
    const isPoll = ({ path }: Asked): boolean => path.endsWith('/poll')
    const script: Script = (asked) => (isPoll(asked) ? 'hang' : { headers: { Connection: 'close' } })
    const survivor = await FakeServer.listen(script)
    // These have their own address, so that no other test gets their ports once they have stopped.
    const stopped = [await FakeServer.listen(script, '127.0.0.2'), await FakeServer.listen(script, '127.0.0.2')]
    const nodes = [...stopped, survivor]
    t.teardown(() => Promise.all(nodes.map((node) => node.close())))
    const urls = nodes.map(({ url }) => url)
    const url = await startProxy(Site.bare(t), proxy, urls)

    // A proxy prefers the node with the fewest open requests, and a stopped node has none.
    const polls = new AbortController()
    t.teardown(() => polls.abort())
    await until('the survivor holds a poll', () => {
      fetch(`${url}/main/bus/poll`, { method: 'POST', body: '{}', signal: polls.signal }).catch(() => undefined)
      return survivor.asked.some(isPoll)
    })
    await Promise.all(stopped.map((node) => node.close()))

    const bodies = ['1', '2', '3', '4', '5', '6']
    for (const body of bodies) {
      const response = await fetch(`${url}/main/bus/publish`, { method: 'POST', body })
      t.equal(response.status, 200, `publish ${body}: ${response.status} ${await response.text()}`)
    }
    const received = survivor.asked.filter(({ path }) => path.endsWith('/publish'))
    t.strictSame(received.map(({ body }) => body).sort(), bodies, 'each arrives once')
  })

  test(`${proxy} retries a publish with a key at another node if the first one hangs`, async (t) => {
    // The health checks pass, as they are assumed to do after a reload of the proxy.
    const hung: Script[] = []
    const nodes = await Promise.all(
      [1, 2, 3].map(() => {
        const script: Script = ({ method }) => {
          if (method !== 'POST') return {}
          hung[0] ??= script
          return hung[0] === script ? 'hang' : {}
        }
        return FakeServer.listen(script)
      }),
    )
    t.teardown(() => Promise.all(nodes.map((node) => node.close())))
    const urls = nodes.map(({ url }) => url)
    const url = await startProxy(Site.bare(t), proxy, urls)

    const sent = { method: 'POST', body: 'message', headers: { 'Idempotency-Key': 'a' } }
    t.equal((await fetch(`${url}/main/bus/publish`, sent)).status, 200)
    t.equal(nodes.filter(({ asked }) => asked.some(({ body }) => body === 'message')).length, 2)
  })

  test(`${proxy} passes on a batch of 7 MiB, with a key and without`, async (t) => {
    const node = await FakeServer.listen(() => ({}))
    t.teardown(() => node.close())
    const site = Site.bare(t)
    // The workers of nginx keep large bodies in this folder.
    chmodSync(site.folder, 0o755)
    const url = await startProxy(site, proxy, [node.url, node.url, node.url])
    const body = 'x'.repeat(7 * 2 ** 20)
    for (const headers of [{}, { 'Idempotency-Key': 'a' }])
      t.equal((await fetch(`${url}/main/bus/publish`, { method: 'POST', headers, body })).status, 200)
    t.equal(node.asked.filter((asked) => asked.body === body).length, 2)
  })

  test(`${proxy}: an EventSource reconnects after all nodes were down`, async (t) => {
    const cluster = await ProcessCluster.launch(1, suspectFlags)
    t.teardown(async () => {
      hangUp()
      await cluster.stop()
    })
    const [node] = cluster.nodes
    const url = await startProxy(Site.bare(t), proxy, [...cluster.urls, ...cluster.urls, ...cluster.urls])
    const source = new EventSource(`${url}/main/bus/events?channel=a`)
    t.teardown(() => source.close())
    let positions = 0
    let errors = 0
    source.addEventListener('position', () => positions++)
    source.addEventListener('error', () => errors++)
    const message = new Promise<string>((resolve) => source.addEventListener('message', ({ data }) => resolve(data)))
    await until('the push connection begins', () => positions === 1)
    await node?.stop()
    await until('it was refused several times', () => errors >= 4)
    t.not(source.readyState, source.CLOSED)
    node?.start()
    await until('the push connection begins again', () => positions === 2)
    const body = JSON.stringify({ channel: 'a', message: { n: 1 } })
    await expectStatus(
      fetch(`${node?.url}/main/bus/publish`, {
        method: 'POST',
        headers: { 'Content-Type': 'application/json' },
        body,
      }),
    )
    t.equal(JSON.parse(await message).message.n, 1)
  })
}
