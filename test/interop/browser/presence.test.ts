import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { readExample } from '../docs/markdown.js'
import { launch, typeUntilShown, View } from './view.js'

test('two pages with the chat of the recipes see each other, and no leave while all nodes restart', async (t) => {
  let html = ''
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(html))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.teardown(() => server.close())
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  const cluster = await ProcessCluster.launch(3, ['--cors-origin', origin])
  t.teardown(() => cluster.stop())
  const browser = await launch(t)
  const open = (name: string, transport: string): Promise<View> => {
    html = readExample('recipes/chat.html')
      .replace('http://127.0.0.1:7400/carillon.js', `${cluster.urls[0]}/carillon.js`)
      .replace("['http://127.0.0.1:7400']", `${JSON.stringify(cluster.urls)}, transport: '${transport}'`)
      .replace('member: name,', 'member: name, onLeave: ({ id }) => left.push(id),')
      .replace('<script', '<script>left = []</script><script')
    return View.open(browser, `${origin}/?name=${name}`)
  }
  const bus = connect({ servers: cluster.urls })
  t.teardown(() => bus.close())
  await bus.publish('chat:1', { name: 'cy', text: 'earlier' })

  const ann = await open('ann', 'ws')
  await ann.shows('#members', /^ann$/)
  const bo = await open('bo', 'sse')
  for (const view of [ann, bo]) await view.shows('#members', /^ann, bo$/)
  await bo.shows('li', /^cy: earlier$/)
  await bo.page.reload()
  await bo.shows('#members', /^ann, bo$/)
  await typeUntilShown(bo.page.locator('input'), 'hello', ann.page.locator('#typing', { hasText: /^bo is typing/ }))

  for (const node of cluster.nodes) {
    await node.stop()
    node.start()
    await cluster.joined()
  }
  await bo.page.locator('input').press('Enter')
  await ann.shows('li', /^bo: hello$/)

  // A member that the restarts had dropped would leave before this one.
  const cy = await open('cy', 'ws')
  for (const view of [ann, bo]) await view.shows('#members', /^ann, bo, cy$/)
  await cy.page.close()
  for (const view of [ann, bo]) {
    await view.shows('#members', /^ann, bo$/)
    t.strictSame(await view.page.evaluate('left'), ['cy'])
    t.strictSame(await view.page.locator('li').allTextContents(), ['cy: earlier', 'bo: hello'])
  }
})
