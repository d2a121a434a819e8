// Runs the recipes and the React hooks as they are printed, in one browser and on one cluster: after a closed tab,
// while nodes are killed, and through an outage from which the nodes return empty.
import { build } from 'esbuild'
import type { Page } from 'playwright-core'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { serve } from '../../support/serve.js'
import { until, waitLimitMs } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { blockWith, read, readExample } from './markdown.js'
import { reactProjectWith } from './project.js'

const document = 'docs/guides/recipes.md'
const recipe = (text: string): string => blockWith(document, text)

const components = ['Room', 'Metrics', 'Notifications', 'Wave', 'OfflineBanner']

/** Bundles the components of the guide to React. They use the page's client. */
const bundleHooks = async (t: Test): Promise<string> => {
  const files = components.map((name) => [`${name}.tsx`, blockWith('docs/guides/react.md', `function ${name}(`)])
  files.push(['board.tsx', readExample('live-cursors/board.tsx')])
  const contents = `${components.map((name) => `import { ${name} } from './${name}.tsx'`).join('\n')}
    import { Board } from './board.tsx'
    import { CarillonProvider } from 'carillon/react'
    import { createRoot } from 'react-dom/client'
    createRoot(document.querySelector('main')).render(
      <CarillonProvider bus={bus} user="ann">
        <Board id="1" userId="ann" /><Notifications userId="17" /><Metrics /><Room id="2" /><Wave id="2" /><OfflineBanner />
      </CarillonProvider>)`
  const stdin = { contents, loader: 'tsx', resolveDir: reactProjectWith(t, Object.fromEntries(files)) } as const
  return (await build({ stdin, bundle: true, write: false, jsx: 'automatic' })).outputFiles[0]?.text ?? ''
}

const shows = (page: Page, selector: string, text: string) =>
  until(`${selector} shows ${text}`, async () => `${await page.locator(selector).allTextContents()}` === text)

test('the recipes stay correct', async (t) => {
  const retention = [...read(document).matchAll(/`(--channel-retention) '(.*?)'`/g)].flatMap((match) => match.slice(1))
  const cluster = await ProcessCluster.launch(3, [...retention, ...suspectFlags, '--cors-origin', '*'])
  t.teardown(() => cluster.stop())
  const servers = JSON.stringify(cluster.urls)

  const database = { titles: [] as string[], percent: 0, isDown: false, failures: 0 }
  const parts = ["subscribe('user:17'", "subscribe('job:42'", 'showMetrics'].map((text) => `{${recipe(text)}}`)
  const files: Record<string, string> = {
    '/carillon.js': readText('dist/client/carillon.js'),
    '/hooks.js': await bundleHooks(t),
    '/': `<output></output><progress max="100" value="0"></progress><pre></pre><main></main>
      <script type="module">
        import { connect } from '/carillon.js'
        window.bus = connect({ servers: ${servers} })
        ${parts.join('\n')}
      </script>
      <script type="module" src="/hooks.js"></script>`,
    '/chat': readExample('recipes/chat.html')
      .replace('http://127.0.0.1:7400/carillon.js', '/carillon.js')
      .replace("['http://127.0.0.1:7400']", servers),
  }
  const { host } = await serve(t, ({ url = '' }, response) => {
    const api = { '/api/notifications': database.titles, '/api/jobs/42': { percent: database.percent } }[url]
    if (api && database.isDown) response.writeHead(500).end(`{"error":${++database.failures}}`)
    else if (api) response.end(JSON.stringify(api))
    else response.setHeader('Content-Type', url.endsWith('.js') ? 'text/javascript' : 'text/html').end(files[url])
  })

  const context = await (await launch(t)).newContext()
  context.setDefaultTimeout(waitLimitMs)
  await context.clock.install()
  const errors: string[] = []
  context.on('weberror', (error) => errors.push(error.error().message))
  const open = async (path: string): Promise<Page> => {
    const page = await context.newPage()
    await page.goto(`http://${host}${path}`)
    return page
  }

  // The backend. The test runs its timer by hand, and can end its retries, as a long outage would.
  let bus = connect({ servers: cluster.urls })
  const cacheBus = connect({ servers: cluster.urls })
  t.teardown(() => Promise.all([bus.close(), cacheBus.close()]))
  let failedPublishes = 0
  const run = (code: string): void =>
    Function(
      'bus',
      'console',
      'setInterval',
      code,
    )(bus, { error: () => failedPublishes++ }, (tick: () => void) => tick())
  const work = (title: string, percent: number): void => {
    database.titles.push(title)
    database.percent = percent
    run(recipe("publish('user:17'"))
    run(recipe("publish('job:42'").replace('75', `${percent}`))
    run(recipe("publish('metric:orders'").replace('120', `${percent}`))
  }
  const server: { cache: Map<string, unknown>; isLive(): boolean } = Function(
    'bus',
    `${recipe("subscribe('cache'")}; return { cache, isLive: () => isLive }`,
  )(cacheBus)

  const showsDatabase = async (page: Page): Promise<void> => {
    await shows(page, 'output', database.titles.join(', '))
    await shows(page, 'main ul li', database.titles.join())
    await page.waitForSelector(`progress[value="${database.percent}"]`)
  }
  const showsAll = async (page: Page): Promise<void> => {
    await showsDatabase(page)
    await shows(page, 'pre', `metric:orders ${database.percent}`)
    await shows(page, 'main data', `${database.percent}`)
    await page.waitForSelector('pre[style="opacity: 1;"]')
  }
  const waves: string[] = []
  const wave = async (page: Page): Promise<void> => {
    await page.click('main button')
    waves.push('Hello!')
    await shows(page, 'main ol li', `${waves}`)
    await shows(page, 'main h2', 'Online: ann')
    // These nodes check no tokens, so the position has no sender, and counts as another user's.
    await until('the cursor is shown', async () => {
      for (const x of [50, 60]) await page.mouse.move(x, 200)
      return await page.locator('span[style*=translate]').count().then(Boolean)
    })
  }
  const invalidates = async (): Promise<void> => {
    await until('the cache is live', server.isLive)
    server.cache.set('product:5', 'old')
    await bus.publish('cache', { key: 'product:5' })
    await until('the entry is gone', () => !server.cache.has('product:5'))
  }
  const said: string[] = []
  const say = async (page: Page, text: string): Promise<void> => {
    said.push(`guest: ${text}`)
    await page.fill('input', text)
    await page.press('input', 'Enter')
  }

  let [page, chat] = [await open('/'), await open('/chat')]

  await t.test('after a closed tab', async () => {
    work('first', 10)
    await showsAll(page)
    await wave(page)
    await say(chat, 'hello')
    await shows(chat, 'li', `${said}`)
    await Promise.all([page.close(), chat.close()])
    work('while closed', 20)
    await bus.publish('chat:1', { name: 'bo', text: 'while closed' })
    said.push('bo: while closed')
    page = await open('/')
    chat = await open('/chat')
    await showsAll(page)
    await shows(chat, 'li', `${said}`)
    await invalidates()
  })

  await t.test('while each node is killed in turn', async () => {
    for (const [i, node] of cluster.nodes.entries()) {
      await node.kill()
      work(`without ${node.name}`, 30 + i)
      await say(chat, `without ${node.name}`)
      await showsAll(page)
      await wave(page)
      await shows(chat, 'li', `${said}`)
      await invalidates()
      node.start()
      await cluster.joined()
    }
  })

  await t.test('while all nodes are down', async (t) => {
    await bus.publish('metric:old', { value: 1 })
    await shows(page, 'main data', `${database.percent},1`)
    server.cache.set('product:5', 'old')
    await cluster.stop()
    await page.waitForSelector('pre[style="opacity: 0.4;"]')
    await until('the cache is bypassed', () => !server.isLive())
    t.equal(server.cache.size, 0)

    work('never published', 100)
    await bus.close()
    await until('the backend has logged its three publishes', () => failedPublishes === 3)
    await say(chat, 'never sent')
    await shows(page, 'main [role=status]', 'Reconnecting…')
    await page.click('main button')
    await context.clock.fastForward(31_000)
    await page.waitForSelector('progress[value="100"]')
    await chat.waitForSelector('li:text("Delivery not confirmed: never sent")')
    await shows(page, 'main button', 'Not confirmed. Try again')
    const late = await open('/')
    await t.resolves(showsDatabase(late), 'a tab that opens now shows the data of the API')
    await late.close()
  })

  await t.test('after the nodes have returned empty, although the API fails at first', async (t) => {
    database.isDown = true
    for (const node of cluster.nodes) node.start()
    await cluster.joined()
    bus = connect({ servers: cluster.urls })
    await shows(page, 'pre', '')
    await shows(page, 'main data', '')
    await chat.waitForSelector('li:text("Some messages are missing here.")')
    await until('the API has failed', () => database.failures >= 2)
    database.isDown = false
    run(recipe("publish('metric:orders'").replace('120', '100'))
    await showsAll(page)
    await shows(page, 'main em', 'Some messages are missing.')
    await shows(page, 'main [role]', '')
    await wave(page)
    await say(chat, 'back again')
    await shows(chat, 'li:last-child', 'guest: back again')
    await shows(chat, '#members', 'guest')
    await invalidates()
    t.strictSame(errors, [])
  })
})
