// Runs both versions of docs/examples/live-cursors in a browser, with the guide's claims and publish rate: while a
// node is killed, and through an outage.
import { join } from 'node:path'
import { build } from 'esbuild'
import type { Page } from 'playwright-core'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { clientAt, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { askAnew } from '../../support/request.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { blockWith, readExample } from './markdown.js'
import { reactProjectWith } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/ephemeral-messages.md', text)

/** The user `ann` gets the version for React, and all others the plain one. */
const main = `
  import { connect } from 'carillon/client'
  import { CarillonProvider } from 'carillon/react'
  import { createRoot } from 'react-dom/client'
  import { Board } from './board.tsx'
  import { shareCursors } from './cursors.ts'
  const user = location.hash.slice(1)
  const element = document.querySelector('main')
  const bus = connect({ servers, token: () => fetch('/token/' + user).then((response) => response.text()) })
  if (user === 'ann') {
    createRoot(element).render(<CarillonProvider bus={bus} user={user}><Board id="7" userId={user} /></CarillonProvider>)
  } else window.stop = shareCursors(bus, 'doc:7:cursors', user, element)`

test('each user sees the cursors of the others', async (t) => {
  const folder = reactProjectWith(t, {
    'carillon.toml': printed('publish-rate'),
    'board.tsx': readExample('live-cursors/board.tsx'),
    'cursor-sender.ts': readExample('live-cursors/cursor-sender.ts'),
    'cursors.ts': readExample('live-cursors/share-cursors.ts'),
    'main.jsx': main,
  })
  // The small burst makes the rate apply immediately.
  const flags = [
    '--auth',
    'jwt',
    '--cors-origin',
    '*',
    '--config',
    join(folder, 'carillon.toml'),
    '--publish-burst',
    '5',
  ]
  const cluster = await ProcessCluster.launch(3, [...flags, ...suspectFlags], [], secrets)
  t.teardown(() => cluster.stop())
  const bundling = { bundle: true, write: false, jsx: 'automatic' } as const
  const script = (await build({ ...bundling, entryPoints: [join(folder, 'main.jsx')] })).outputFiles[0]?.text

  const claims = JSON.parse(printed('"sender":true'))
  let viewerTokens = 0
  const { host } = await serve(t, async ({ url = '' }, response) => {
    const [, user] = /^\/token\/(\w+)/.exec(url) ?? []
    if (user === 'viewer') viewerTokens++
    const publish = user === 'viewer' ? [] : claims.publish
    if (user) return response.end(await signToken({ ...claims, sub: user, publish }, jwtSecret))
    if (url === '/main.js') return response.end(script)
    return response.setHeader('Content-Type', 'text/html').end(`<meta charset="utf-8"><body style="margin: 10px">
      <main style="position: relative; height: 400px"></main>
      <script>servers = ${JSON.stringify(cluster.urls)}</script><script src="/main.js"></script>`)
  })

  const browser = await launch(t)
  const errors: string[] = []
  const statuses = new Set<number>()
  const open = async (user: string): Promise<Page> => {
    const page = await openPage(t, browser)
    page.on('pageerror', (error) => errors.push(error.message))
    page.on('response', (response) => statuses.add(response.status()))
    await page.goto(`http://${host}/#${user}`)
    return page
  }
  const pages = { ann: await open('ann'), bo: await open('bo') }

  const readCursors = (page: Page): Promise<string> =>
    page.evaluate(
      `[...document.querySelectorAll('span')].map((each) => each.textContent + ' ' + each.style.translate).join()`,
    )
  /** Moves a pointer to this position until the other page shows that. On a busy machine, a position can expire. */
  const moves = (user: keyof typeof pages, other: Page, x: number) =>
    until(`${user} is at ${x}`, async () => {
      await pages[user].mouse.move(0, 20)
      await pages[user].mouse.move(x + 10, 60)
      await new Promise((resolve) => setTimeout(resolve, 300))
      return (await readCursors(other)) === `↖ ${user} ${x}px 50px`
    })
  const bothMove = async (x: number): Promise<void> => {
    await moves('ann', pages.bo, x)
    await moves('bo', pages.ann, x + 1)
  }
  const haveNoCursors = () =>
    until('no cursor is left', async () => `${await readCursors(pages.ann)}${await readCursors(pages.bo)}` === '')

  await t.test('a pointer that never rests stays within the publish rate', async (t) => {
    await bothMove(100)
    await Promise.all(Object.values(pages).map((page) => page.mouse.move(600, 300, { steps: 200 })))
    await bothMove(110)
    t.notOk(statuses.has(429))
  })

  await t.test('a user who may not publish stops trying', async (t) => {
    const viewer = await open('viewer')
    let isRefused = false
    viewer.on('console', (message) => {
      if (message.text().includes('permission')) isRefused = true
    })
    // On a busy machine, a position can time out before all nodes have refused it.
    await until('a position is refused', async () => {
      await viewer.mouse.move(0, 20)
      await viewer.mouse.move(50, 50)
      return isRefused
    })
    const tokensBefore = viewerTokens
    await viewer.mouse.move(500, 50, { steps: 60 })
    t.equal(viewerTokens, tokensBefore)
    await viewer.close()
  })

  await t.test(
    'a position that is no number is ignored, and one outside the board does not resize the page',
    async (t) => {
      const connectAs = (sub: string) =>
        clientAt(t, { name: '', url: cluster.urls[0] ?? '', transport: 'ws' }, { ...claims, sub })
      const [eve, far] = [connectAs('eve'), connectAs('far')]
      const measurePage = () => pages.ann.evaluate<number>('document.documentElement.scrollWidth')
      const width = await measurePage()
      // On a busy machine, a cursor can be gone before the test has looked.
      for (const page of [pages.bo, pages.ann]) {
        const cursors = await until('the second position is shown', async () => {
          await eve.publish('doc:7:cursors', { x: 'left', y: 1 })
          await far.publish('doc:7:cursors', { x: 9000, y: 1 })
          const shown = await readCursors(page)
          return shown.includes('far') ? shown : undefined
        })
        t.notMatch(cursors, 'eve')
      }
      t.equal(await measurePage(), width)
      await haveNoCursors()
    },
  )

  await t.test('a removal from the document covers its cursors', async (t) => {
    const node = { name: '', url: cluster.urls[0] ?? '', transport: 'ws' } as const
    const token = await signToken({ ...claims, sub: 'removed' }, jwtSecret)
    await clientAt(t, node, { revoke: true }).revoke('removed', { channels: 'doc:7' })
    const position = { channel: claims.publish[0], message: {}, ephemeral: true }
    t.equal((await askAnew(cluster.nodes[0]?.port ?? 0, '/main/bus/publish', position, token)).status, 403)
  })

  await t.test('while a node is down', async (t) => {
    await cluster.nodes[0]?.kill()
    await t.resolves(bothMove(200))
  })

  await t.test('while all nodes are down, the cursors go, and no movement is queued', async (t) => {
    await cluster.stop()
    await Promise.all(Object.values(pages).map((page) => page.mouse.move(700, 300, { steps: 60 })))
    await haveNoCursors()
    await new Promise((resolve) => setTimeout(resolve, 3000))

    for (const node of cluster.nodes) node.start()
    const watcher = clientAt(t, { name: '', url: cluster.urls[0] ?? '', transport: 'ws' }, claims)
    const heights: unknown[] = []
    await watcher.subscribe('doc:7:cursors', ({ message }) => heights.push(message?.['y']), { from: 'earliest' }).ready
    await bothMove(300)
    t.notOk(heights.includes(290), 'the last position of the outage is not sent afterwards')
  })

  await t.test('the plain version stops', async (t) => {
    await pages.bo.evaluate('stop()')
    t.equal(await readCursors(pages.bo), '')
    t.strictSame(errors, [])
  })
})
