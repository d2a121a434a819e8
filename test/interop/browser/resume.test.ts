// A tab whose connections go silent while it is hidden behind another tab, or while the network changes. Its timeouts
// are infinite, so only the check can revive it. The browser fires `visibilitychange`; the page must fake `online`.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { type AddressInfo, connect as connectTcp, createServer as createRelay, type Socket } from 'node:net'
import { type Test, test } from 'tap'
import { host } from '../../support/free-port.js'
import { publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launchPlain, showInFirefox } from './view.js'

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
  let cover
  const actions = { hide: () => (cover = open('/cover')), show: () => cover.close(), online: () => dispatchEvent(new Event('online')) }
  await control.subscribe('actions', ({ message }) => actions[message.action]()).ready
  document.addEventListener('visibilitychange', () => fetch('/state/' + document.visibilityState))
  for (const [i, transport] of ${JSON.stringify(transports)}.entries())
    connect({ ...never, transport, servers: [${JSON.stringify(relays)}[i]] })
      .subscribe('news', ({ message }) => fetch('/seen/' + transport + message.n), { from: 'earliest' })
</script>`

type Open = (
  t: Test,
  url: string,
  tell: (action: string) => Promise<unknown>,
) => Promise<Record<'hide' | 'show', () => Promise<unknown>>>

const browsers: Record<string, Open> = {
  async Chromium(t, url) {
    const context = await launchPlain(t)
    const page = await context.newPage()
    await page.goto(url)
    return { hide: async () => (await context.newPage()).bringToFront(), show: () => page.bringToFront() }
  },
  // Firefox has no driver, so the page itself opens and closes the other tab.
  Firefox(t, url, tell) {
    showInFirefox(t, url)
    return Promise.resolve({ hide: () => tell('hide'), show: () => tell('show') })
  },
}

for (const [browser, open] of Object.entries(browsers))
  test(`${browser} gets the missed messages when it returns, on every transport`, async (t) => {
    const node = await startNode(t, { corsOrigin: ['*'] })
    const relays = await Promise.all(transports.map(() => openRelay(t, Number(new URL(node.url).port))))
    const seen: string[] = []
    const page = pageFor(
      node.url,
      relays.map(({ url }) => url),
    )
    let state = 'visible'
    const server = createServer(({ url = '' }, response) => {
      if (url.startsWith('/seen/')) seen.push(url.slice(6))
      if (url.startsWith('/state/')) state = url.slice(7)
      response.setHeader('Content-Type', 'text/html').end(url === '/' ? page : '')
    })
    await once(server.listen(0, host), 'listening')
    t.teardown(() => void server.close())
    const url = `http://${host}:${(server.address() as AddressInfo).port}`
    const tell = (action: string) => publish(node, 'actions', { action })
    const tab = await open(t, url, tell)
    const receives = (transport: string, n: number) =>
      until(`message ${n} by ${transport}`, () => seen.includes(transport + n))
    await publish(node, 'news', { n: 0 })
    for (const transport of transports) await receives(transport, 0)
    await tab.hide()
    await until('the tab is hidden', () => state === 'hidden')
    for (const [i, action] of ['show', 'online'].entries()) {
      for (const { silence } of relays) silence()
      await publish(node, 'news', { n: i + 1 })
      const sinceMs = performance.now()
      await (action === 'show' ? tab.show() : tell(action))
      await Promise.all(
        transports.map(async (transport) => {
          await receives(transport, i + 1)
          t.comment(`${transport}: ${Math.round(performance.now() - sinceMs)} ms after ${action}`)
        }),
      )
    }
    t.equal(state, 'visible')
    t.equal(seen.length, 9, 'each once')
  })
