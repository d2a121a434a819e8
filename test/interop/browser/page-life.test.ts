import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { startNode, statusOf } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launchPlain } from './view.js'

// What a page does when the user leaves it and returns, and when the browser freezes it.

/** Playwright cannot look into a page that has come back from the cache, so the page reports through its status. */
const pageFor = (node: string, transport: string): string => `<!doctype html>
  <script type="module">
    import { connect } from '${node}/carillon.js'
    const bus = connect({ servers: ['${node}'], transport: '${transport}' })
    const room = bus.presence('room', { member: 'ann' })
    const seen = []
    let isRestored = false
    addEventListener('pageshow', ({ persisted }) => { isRestored = persisted })
    await bus.subscribe('news', ({ message }) => room.update({ seen: (seen.push(message?.n), seen), isRestored })).ready
    await room.update({ seen, isRestored })
  </script>`

test('a page that is left or frozen is in no room, and misses nothing', async (t) => {
  const browser = await launchPlain(t)
  t.jobs = 3
  for (const transport of ['ws', 'sse', 'poll'])
    t.test(transport, async (t) => {
      const server = createServer(({ url }, response) => {
        const other = '<!doctype html><p>Another page'
        response.setHeader('Content-Type', 'text/html').end(url === '/' ? pageFor(node.url, transport) : other)
      })
      await once(server.listen(0, '127.0.0.1'), 'listening')
      t.teardown(() => server.close())
      const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
      const node = await startNode(t, { corsOrigin: [origin], presenceTimeout: 300 })
      const bus = connect({ servers: [node.url], transport: 'ws' })
      t.teardown(() => bus.close())
      const room = bus.presence('room')
      const shows = (seen: readonly number[], isRestored: boolean) => {
        const text = JSON.stringify({ seen, isRestored })
        return until(text, () => JSON.stringify(room.members[0]?.state) === text)
      }
      const leaves = async (why: string): Promise<void> => {
        const sinceMs = performance.now()
        await until(why, () => room.count === 0)
        t.comment(`${why}: out of the room after ${Math.round(performance.now() - sinceMs)} ms`)
      }
      const subscribers = async () => (await statusOf(node)).gauges['subscribers']
      // A page that stops between two polls has no connection to close, and stays for the presence timeout.
      const isWaiting = () => until('the page waits', async () => (await subscribers()) === 3)

      const page = await browser.newPage()
      const devTools = await page.context().newCDPSession(page)
      await page.goto(origin)
      await shows([], false)
      await bus.publish('news', { n: 1 })
      await shows([1], false)

      await isWaiting()
      await devTools.send('Page.setWebLifecycleState', { state: 'frozen' })
      await leaves('frozen')
      if (transport === 'ws') t.equal(await subscribers(), 2, 'its other subscription stays')
      await devTools.send('Page.setWebLifecycleState', { state: 'active' })
      await shows([1], false)
      t.pass('it returns with its status')

      await isWaiting()
      await page.goto(`${origin}/other`)
      await leaves('left')
      t.equal(await subscribers(), 1, 'only the watcher is connected')
      for (const n of [2, 3]) await bus.publish('news', { n })
      await devTools.send('Runtime.evaluate', { expression: 'history.back()' })
      await shows([1, 2, 3], true)
      t.pass('it comes from the cache, and has every message')
    })
})
