import { createReadStream } from 'node:fs'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import type { Page } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import type { TransportName } from '../../../src/sdk/client/core/options.js'
import { connect } from '../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { secret as jwtSecret, mint } from '../../support/auth-server.js'
import { fromRoot } from '../../support/paths.js'
import { startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { discard, launch, openPage } from './view.js'

const browser = await launch(tap)

/** Results that the page's script leaves for the test. */
interface World {
  seen: string[]
  statuses: { type: string; server: string }[]
  error: string
}

const page = (
  servers: readonly string[],
  transport: TransportName,
  token = '',
): string => `<!doctype html><title>a page</title>
<script type="module">
  import { connect } from '/carillon.js'
  window.seen = []
  window.statuses = []
  window.error = ''
  try {
    const bus = connect({ servers: ${JSON.stringify(servers)}, transport: '${transport}', pingIntervalMs: 500, ...${JSON.stringify(token && { token })} })
    const onStatus = (status) => window.statuses.push(status)
    const subscription = bus.subscribe(['a'], (event) => void window.seen.push(event.message?.n ?? event.type), { onStatus })
    subscription.done.catch((error) => { window.error = String(error) })
    await subscription.ready
    await bus.publish('a', { n: 'from the page' })
  } catch (error) {
    window.error = String(error)
  }
</script>`

/** Serves the page and the client library from another origin than the nodes. */
const serve = async (t: Test, folder: string, html: () => string): Promise<string> => {
  const server: Server = createServer(({ url = '' }, response) => {
    if (/^\/\w+\.js$/.test(url)) {
      response.setHeader('content-type', 'text/javascript')
      createReadStream(join(folder, url)).pipe(response)
    } else response.setHeader('content-type', 'text/html').end(html())
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => {
    server.closeAllConnections()
    server.close()
  })
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}

const worldOf = (at: Page): Promise<World> =>
  at.evaluate(() => {
    const { seen, statuses, error } = globalThis as unknown as World
    return { seen, statuses, error }
  })

const leave = async (nodes: readonly NodeRuntime[], url: string): Promise<void> => {
  await nodes.find((node) => node.url === url)?.close()
}

test('a browser fails over to the next node on every transport', async (t) => {
  const folder = fromRoot('dist/client')
  for (const transport of ['poll', 'sse', 'ws'] as const) {
    const nodes = await startNodes(t, 3, { corsOrigin: ['*'] })
    const servers = nodes.map(({ url }) => url)
    const tab = await openPage(t, browser)
    await tab.goto(await serve(t, folder, () => page(servers, transport)))
    const shows = (n: string): Promise<World> =>
      until(`${transport} shows ${n}`, async () => {
        const world = await worldOf(tab)
        if (world.error) throw new Error(world.error)
        return world.seen?.includes(n) && world
      })
    const { statuses } = await shows('from the page')
    const first = statuses[0]?.server ?? ''
    const bus = connect({ servers: servers.filter((url) => url !== first) })
    t.teardown(() => bus.close())
    await bus.publish('a', { n: 'before' })
    await shows('before')
    await leave(nodes, first)
    await bus.publish('a', { n: 'after' })
    const world = await shows('after')
    t.strictSame(world.seen, ['from the page', 'before', 'after'], transport)
    t.match(world.statuses.at(-1), { type: 'connected' })
    t.not(world.statuses.at(-1)?.server, first)
    discard(tab)
  }
})

test('a browser with a token fails over to the next node on a WebSocket', async (t) => {
  const nodes = await startNodes(t, 3, { corsOrigin: ['*'], auth: 'jwt', jwtSecret })
  const servers = nodes.map(({ url }) => url)
  const token = await mint({ subscribe: ['a'], publish: ['a'] })
  const tab = await openPage(t, browser)
  await tab.goto(await serve(t, fromRoot('dist/client'), () => page(servers, 'ws', token)))
  const shows = (n: string): Promise<World> =>
    until(`it shows ${n}`, async () => {
      const world = await worldOf(tab)
      if (world.error) throw new Error(world.error)
      return world.seen?.includes(n) && world
    })
  const { statuses } = await shows('from the page')
  const first = statuses[0]?.server ?? ''
  const bus = connect({ servers: servers.filter((url) => url !== first), token })
  t.teardown(() => bus.close())
  await leave(nodes, first)
  await bus.publish('a', { n: 'after' })
  t.strictSame((await shows('after')).seen, ['from the page', 'after'])
})

test('a page publishes on the WebSocket of its subscriptions, or on one of its own', async (t) => {
  const [node] = await startNodes(t, 1, { corsOrigin: ['*'] })
  const url = await serve(t, fromRoot('dist/client'), () => '<!doctype html><title>a page</title>')
  const tab = await openPage(t, browser)
  await tab.goto(url)
  const counts = await tab.evaluate(async (server) => {
    const library = '/carillon.js'
    const bus = (await import(library)).connect({ servers: [server], discover: false, token: 'any' })
    const { fetch } = globalThis
    let posts = 0
    globalThis.fetch = (...request) => {
      posts++
      return fetch(...request)
    }
    // The text is compressed, and has several bytes for each character.
    const countPosts = async (): Promise<number> => {
      const before = posts
      await bus.publish('a', { text: '€'.repeat(5000) })
      return posts - before
    }
    const subscription = bus.subscribe('other')
    await subscription.ready
    const subscribed = await countPosts()
    await subscription.close()
    const first = await countPosts()
    while ((await countPosts()) > 0);
    return [subscribed, first]
  }, node?.url)
  t.strictSame(counts, [0, 1])
})

test('a page publishes with its current cookie, and not with the one that has opened its WebSocket', async (t) => {
  const [node] = await startNodes(t, 1, { auth: 'jwt', jwtSecret })
  const tokens = await Promise.all(
    ['ann', 'bob'].map((sub) => mint({ sub, publish: 'a', subscribe: 'a', sender: true })),
  )
  const tab = await openPage(t, browser)
  await tab.goto(`${node?.url}/carillon.js`)
  const results = await tab.evaluate(async ([ann, bob]) => {
    const { document } = globalThis as unknown as { document: { cookie: string } }
    const library = '/carillon.js'
    const bus = (await import(library)).connect({ servers: ['/'], discover: false })
    document.cookie = `carillon=${ann}`
    const received = Promise.withResolvers<{ sender: string }>()
    await bus.subscribe('a', received.resolve).ready

    document.cookie = `carillon=${bob}`
    await bus.publish('a', {})
    const { sender } = await received.promise

    document.cookie = 'carillon=; max-age=0'
    const signedOut = await bus.publish('a', {}).catch((error: unknown) => error)
    return { sender, status: signedOut.status }
  }, tokens)
  t.strictSame(results, { sender: 'bob', status: 401 })
})
