import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { build } from 'esbuild'
import type { Page } from 'playwright-core'
import tap, { test } from 'tap'
import { connect } from '../../../src/client/index.js'
import { suspectFlags } from '../../support/limits.js'
import { TestCluster, TestProcesses } from '../../support/node-processes.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { blockWith } from './markdown.js'
import { exampleProject } from './project.js'

/** Returns a function that finds the first block with a text. The block then uses the given node. */
const blocksOf =
  (document: string, [node = '']: readonly string[]) =>
  (text: string): string =>
    blockWith(document, text).replace(/http:\/\/127\.0\.0\.1:740\d/g, node)

const browser = await launch(tap)

test('the browser snippets of the recipes receive messages', async (t) => {
  const { urls } = await TestCluster.start(t, 1)
  const recipe = blocksOf('docs/guides/recipes.md', urls)
  const parts = recipe("subscribe('user:17'") + recipe("subscribe('job:42'") + recipe("'metric:*'")
  const html = [
    '<progress max="100"></progress><pre></pre>',
    recipe('<script').replace('</script>', `${parts}</script>`),
  ].join('\n')
  const page = await openPage(t, browser)
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(html))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  const bus = connect({ servers: urls })
  t.teardown(() => bus.close())
  let shown = ''
  page.on('console', (line) => {
    shown += line.text()
  })

  await bus.publish('job:42', { percent: 75 })
  for (const value of [1, 2]) await bus.publish('metric:orders', { value })
  await bus.publish('metric:open', { value: 7 })
  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  await until('the values', async () => (await page.textContent('pre')) === 'metric:orders 2\nmetric:open 7')
  await page.waitForSelector('progress[value="75"]')
  t.pass('a page that opens late shows the progress')
  for (const [channel, text] of Object.entries({ 'user:17': 'Your order has left' })) {
    await until(`the page shows a message of ${channel}`, async () => {
      await bus.publish(channel, { title: 'Your order has left' })
      return shown.includes(text)
    })
    t.pass(channel)
  }
})

/** Opens an empty page of a node, and runs a script that can use the client `bus`. */
const runInPage = async (page: Page, url: string, script: string): Promise<void> => {
  await page.goto(`${url}/livez`)
  await page.evaluate(`import('/carillon.js').then(async ({ connect }) => {
    document.body.innerHTML = '<pre></pre><progress></progress><main></main>'
    const bus = window.bus = connect({ servers: [location.origin] })
    ${script}
  })`)
}

test('the progress bar does not stay stuck if the last update is lost', async (t) => {
  const { url } = await startNode(t)
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  await bus.publish('job:42', { percent: 75 })
  const page = await openPage(t, browser)
  await page.clock.install()
  await runInPage(page, url, blockWith('docs/guides/recipes.md', "subscribe('job:42'"))
  await page.waitForSelector('progress[value="75"]')
  await page.clock.fastForward(60_000)
  await t.resolves(page.waitForSelector('progress:not([value])'))
})

test('after all nodes restart, the examples drop stale values', async (t) => {
  // The restarted node reports a gap for an old cursor only after its suspect timeout.
  const cluster = await TestProcesses.launch(1, suspectFlags)
  t.teardown(() => cluster.stop())
  const [url = ''] = cluster.urls
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  const contents = `
    import { createRoot } from 'react-dom/client'
    import { useLatest } from './web/hooks.ts'
    const Values = () => useLatest(window.bus, 'metric:*').map(({ value }) => value).join()
    createRoot(document.querySelector('main')).render(<Values />)`
  const stdin = { contents, loader: 'jsx', resolveDir: exampleProject(t) } as const
  const { outputFiles } = await build({ stdin, bundle: true, write: false, jsx: 'automatic' })
  const page = await openPage(t, browser)
  const shows = (selector: string, text: string) =>
    until(`${selector} shows ${text}`, async () => (await page.textContent(selector)) === text)

  await bus.publish('metric:old', { value: 1 })
  await bus.publish('job:42', { percent: 75 })
  const recipes = ["'metric:*'", "subscribe('job:42'"].map(blocksOf('docs/guides/recipes.md', [url]))
  await runInPage(page, url, recipes.join(''))
  await page.evaluate(outputFiles[0]?.text ?? '')
  await Promise.all([shows('pre', 'metric:old 1'), shows('main', '1')])
  await page.waitForSelector('progress[value="75"]')

  await cluster.nodes[0]?.kill()
  cluster.nodes[0]?.start()
  await cluster.joined()
  await bus.publish('metric:new', { value: 2 })
  await t.resolves(shows('pre', 'metric:new 2'), 'the dashboard recipe')
  await t.resolves(shows('main', '2'), 'the hook useLatest')
  await t.resolves(page.waitForSelector('progress:not([value])'), 'the progress bar')
})
