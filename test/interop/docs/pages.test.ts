import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Page } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import { connect } from '../../../src/client/index.js'
import { TestCluster } from '../../support/test-cluster.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { blockWith } from './markdown.js'

tap.setTimeout(240_000)

/** Returns a function that finds the first block with a text. The block then uses the given node. */
const blocksOf =
  (document: string, [node = '']: readonly string[]) =>
  (text: string): string =>
    blockWith(document, text).replace(/http:\/\/127\.0\.0\.1:740\d/g, node)

const incomplete = 'A part of this answer is missing.'

const newPage = async (t: Test): Promise<Page> => {
  const browser = await launch(t)
  return browser.newPage()
}

test('the parts of pages in the documents receive messages', async (t) => {
  const { urls } = await TestCluster.start(t, 1)
  const recipe = blocksOf('docs/recipes.md', urls)
  const parts =
    recipe("subscribe('user:17'") + recipe("subscribe('job:42'") + recipe("'metric:*'") + recipe("subscribe('answer:9'")
  const html = [
    '<progress max="100"></progress><pre></pre><output></output>',
    recipe('<script').replace('</script>', `${parts}</script>`),
  ].join('\n')
  const page = await newPage(t)
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(html))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  const bus = connect({ servers: urls })
  t.teardown(() => bus.close())
  let shown = ''
  page.on('console', (line) => {
    shown += line.text()
  })
  await page.addInitScript('window.alert = console.log')

  await bus.publish('job:42', { percent: 75 })
  for (const value of [1, 2]) await bus.publish('metric:orders', { value })
  await bus.publish('metric:open', { value: 7 })
  let index = 0
  const pieces = (count: number) =>
    Promise.all(Array.from({ length: count }, () => bus.publish('answer:9', { index: index++, text: 'x' })))
  await pieces(900)
  await page.goto(`http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  await until('the values', async () => (await page.textContent('pre')) === 'metric:orders 2\nmetric:open 7')
  await until('the answer', async () => (await page.textContent('output')) === 'x'.repeat(900))
  await pieces(600)
  await page.reload()
  await until('a sign of the gap', async () => (await page.textContent('output')) === incomplete)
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

test('the page for a language model shows no answer that lacks a piece, even without a gap', async (t) => {
  const { url } = await startNode(t, { retentionSeconds: 1 })
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  await bus.publish('answer:9', { index: 0, text: 'Do not ' })
  const page = await newPage(t)
  const isForgotten = () => bus.history('answer:9').then(({ messages, gap }) => messages.length === 0 && !gap)
  await until('the node has forgotten the beginning', isForgotten, 60_000)
  for (const [channel, indexes] of Object.entries({ 'answer:9': [1, 1], 'answer:10': [0, 2, 3] })) {
    await page.goto(`${url}/livez`)
    await page.evaluate(`import('/carillon.js').then(async ({ connect }) => {
      document.body.replaceChildren(document.createElement('output'))
      const bus = connect({ servers: [location.origin] })
      ${blockWith('docs/recipes.md', "subscribe('answer:9'").replace('answer:9', channel)}
      await pieces.ready
    })`)
    await Promise.all(indexes.map((index) => bus.publish(channel, { index, text: 'delete the files.' })))
    await t.resolves(
      until('the notice', async () => (await page.textContent('output')) === incomplete),
      channel,
    )
  }
})
