// Carillon below the path /push of a proxy, as docs/operations/load-balancing.md describes it.
import tap, { type Test, test } from 'tap'
import { FakeServer } from '../../support/fake-server.js'
import { startNode } from '../../support/test-nodes.js'
import { launch, View } from '../browser/view.js'
import { blockWith } from '../docs/markdown.js'
import { Site } from '../tryton/site.js'
import { type Edit, startProxy } from './proxy.js'

const guide = (text: string): string => blockWith('docs/operations/load-balancing.md', text)

const edits: { readonly [proxy in 'nginx' | 'haproxy']: Edit } = {
  nginx: (text) => text,
  haproxy: (text) => text.replaceAll(/^backend .*\n/gm, (line) => line + guide('replace-path')),
}

/** Starts the proxy before one node, and returns the URL below which it serves that node. */
const openBelowPath = async (t: Test, proxy: 'nginx' | 'haproxy', node: { readonly url: string }): Promise<string> => {
  const url = await startProxy(Site.bare(t), proxy, [node.url, node.url, node.url], edits[proxy])
  return `${url}/push`
}

const browser = await launch(tap)

for (const proxy of ['nginx', 'haproxy'] as const) {
  test(`the pages work below a path of ${proxy}`, async (t) => {
    const base = await openBelowPath(t, proxy, await startNode(t, { name: 'node-1' }))

    const example = await View.open(browser, `${base}/example`)
    await example.shows('.person h3 + p', /^Connected to /)
    await example.page.getByLabel('Message from Ann').fill('hello')
    await example.page.getByLabel('Message from Ann').press('Enter')
    await example.shows('.messages li', /hello/)
    t.strictSame(example.errors, [], 'the example')
    example.close()

    const status = await View.open(browser, `${base}/`)
    await status.shows('#sentence', /./)
    await status.follow('demo')
    await status.shows('#tail li', /hello/)
    t.strictSame(status.errors, [], 'the status page')
    status.close()
  })

  test(`below a path of ${proxy}, requests are retried and marked as they are without one`, async (t) => {
    const unavailable = { status: 503, headers: { 'Content-Length': '2' } }
    const node = await FakeServer.listen(({ path }) => (path.includes('/bus') ? unavailable : {}))
    t.teardown(() => node.close())
    const base = await openBelowPath(t, proxy, node)
    const countAttempts = (path: string): number => node.asked.filter((asked) => asked.path === path).length

    await fetch(`${base}/plain/bus/publish`, { method: 'POST', body: '{}' })
    t.equal(countAttempts('/plain/bus/publish'), 1, 'a publish without a key')

    await fetch(`${base}/keyed/bus/publish`, { method: 'POST', body: '{}', headers: { 'Idempotency-Key': 'a' } })
    t.ok(countAttempts('/keyed/bus/publish') > 1, 'a publish with a key')

    await fetch(`${base}/a%20b/bus/poll?from=%2F`, { method: 'POST', body: '{}' })
    t.ok(countAttempts('/a%20b/bus/poll?from=%2F') > 1, 'a poll, with its URI as the client has encoded it')

    const events = await fetch(`${base}/main/bus/events?channel=a`, { headers: { Accept: 'text/event-stream' } })
    t.ok(countAttempts('/main/bus/events?channel=a&resumes=1') > 1, 'an EventSource')
    t.equal(events.status, 200, 'which gets no error status')
  })
}

test('nginx passes all other paths to the application', async (t) => {
  const node = await FakeServer.listen(() => ({ body: 'node' }))
  const application = await FakeServer.listen(() => ({ body: 'application' }))
  t.teardown(() => Promise.all([node.close(), application.close()]))
  const locations = guide('location /push/').replace('http://127.0.0.1:3000', application.url)
  const edit: Edit = (text) => text.replace('    location / {\n', locations)
  const url = await startProxy(Site.bare(t), 'nginx', [node.url, node.url, node.url], edit)
  const readBody = async (path: string): Promise<string> => (await fetch(url + path)).text()

  for (const path of ['/', '/pushes', '/travel/bus', '/main/bus/events']) t.equal(await readBody(path), 'application')
  for (const path of ['/push/', '/push/carillon.js', '/push/main/bus/events']) t.equal(await readBody(path), 'node')
  t.strictSame(
    node.asked.map(({ path }) => path),
    ['/', '/carillon.js', '/main/bus/events'],
  )
})
