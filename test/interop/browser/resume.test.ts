// A tab whose connections go silent while it is away. Its timeouts are infinite, so only the check can revive it.
// Neither browser can be told to hide a tab without a driver, so the page dispatches the events itself.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect as connectTcp, createServer as createRelay, type Socket } from 'node:net'
import { type Test, test } from 'tap'
import { host } from '../../support/free-port.js'
import { publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, showInFirefox } from './view.js'

const transports = ['ws', 'sse', 'poll']

/** Opens a relay to a node. `silence` stops its present connections without closing them. */
const openRelay = async (t: Test, port: number) => {
  const sockets: Socket[] = []
  const server = createRelay((near) => {
    const far = connectTcp(port, host)
    near.pipe(far).pipe(near)
    for (const socket of [near, far]) sockets.push(socket.on('error', () => {}))
  })
  await once(server.listen(0, host), 'listening')
  t.teardown(() => server.close() && sockets.map((socket) => socket.destroy()))
  const silence = () => sockets.map((socket) => socket.unpipe())
  return { url: `http://${host}:${(server.address() as AddressInfo).port}`, silence }
}

const pageFor = (node: string, relays: readonly string[]): string => `<!doctype html><script type="module">
  import { connect } from '${node}/carillon.js'
  const never = { idleTimeoutMs: Infinity, pollTimeoutMs: 300000, discover: false }
  const control = connect({ servers: ['${node}'] })
  await control.subscribe('signal', ({ message: { type } }) => (type === 'online' ? window : document).dispatchEvent(new Event(type))).ready
  for (const [i, transport] of ${JSON.stringify(transports)}.entries())
    connect({ ...never, transport, servers: [${JSON.stringify(relays)}[i]] })
      .subscribe('news', ({ message }) => fetch('/seen/' + transport + message.n), { from: 'earliest' })
</script>`

for (const browser of ['Chromium', 'Firefox'])
  test(`${browser} gets the missed messages when it returns, on every transport`, async (t) => {
    const node = await startNode(t, { corsOrigin: ['*'] })
    const relays = await Promise.all(transports.map(() => openRelay(t, Number(new URL(node.url).port))))
    const seen: string[] = []
    const server = createServer(({ url = '' }, response) => {
      if (url.startsWith('/seen/')) seen.push(url.slice(6))
      response.setHeader('Content-Type', 'text/html').end(
        pageFor(
          node.url,
          relays.map(({ url }) => url),
        ),
      )
    })
    await once(server.listen(0, host), 'listening')
    t.teardown(() => void server.close())
    const url = `http://${host}:${(server.address() as AddressInfo).port}`
    if (browser === 'Firefox') showInFirefox(t, url)
    else await (await (await launch(t)).newPage()).goto(url)
    const haveAll = (n: number) =>
      until(`message ${n}`, () => transports.every((each) => seen.includes(each + n)), 80_000)
    await publish(node, 'news', { n: 0 })
    await haveAll(0)
    for (const [i, type] of ['visibilitychange', 'online'].entries()) {
      for (const { silence } of relays) silence()
      await publish(node, 'news', { n: i + 1 })
      const sinceMs = performance.now()
      await publish(node, 'signal', { type })
      await haveAll(i + 1)
      t.comment(`${Math.round(performance.now() - sinceMs)} ms after ${type}`)
    }
    t.equal(seen.length, 9, 'each once')
  })
