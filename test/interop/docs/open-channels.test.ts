// Runs "Grant only the channels that are open" of docs/guides/channels-and-permissions.md in a browser, for a user with
// 500 boards. The nodes refuse headers above 8 KiB, like a proxy.
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { build } from 'esbuild'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { serve } from '../../support/serve.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { blockWith } from './markdown.js'
import { reactProjectWith, toJavaScript } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/channels-and-permissions.md', text)

const boards = Array.from({ length: 500 }, () => randomUUID())

/** Both pages have `show(ids)`, which opens exactly these boards. `seen` has the latest text or error of each board. */
const scripts = {
  react: `
    import { useSubscription } from 'carillon/react'
    import { flushSync } from 'react-dom'
    import { createRoot } from 'react-dom/client'
    import { Realtime } from './realtime.tsx'
    function Board({ id }) {
      const { messages, error, isLoading } = useSubscription('board:' + id + ':changes')
      seen[id] = error?.code ?? messages.at(-1)?.message.text ?? (isLoading ? undefined : 'ready')
    }
    const root = createRoot(document.querySelector('main'))
    const render = (ids) => <Realtime userId="ann" openBoards={ids}>{ids.map((id) => <Board key={id} id={id} />)}</Realtime>
    window.show = (ids) => flushSync(() => root.render(render(ids)))`,
  plain: `
    import { bus, openBoard } from './bus.ts'
    const open = new Map()
    window.show = (ids) => {
      for (const [id, close] of open) if (!ids.includes(id) && open.delete(id)) close()
      for (const id of ids.filter((each) => !open.has(each))) {
        const release = openBoard(id)
        const subscription = bus.subscribe('board:' + id + ':changes', ({ message }) => {
          seen[id] = message?.text ?? seen[id]
        })
        subscription.ready.then(() => (seen[id] = 'ready'), ({ code }) => (seen[id] = code))
        open.set(id, () => [release(), subscription.close()])
      }
    }`,
}

test('a user with 500 boards gets tokens for the open ones', async (t) => {
  const flags = ['--auth', 'jwt', '--cors-origin', '*', '--max-header-bytes', '8KiB', ...suspectFlags]
  const cluster = await ProcessCluster.launch(2, flags, [], secrets)
  t.teardown(() => cluster.stop())
  const withServers = (code: string): string => code.replace("['/push']", JSON.stringify(cluster.urls))
  const folder = reactProjectWith(t, {
    'route.js': toJavaScript(printed('findPermittedBoards')),
    'session.js': "export const currentUser = () => ({ id: 'ann' })",
    'boards.js': `const own = ${JSON.stringify(boards)}
      export const findPermittedBoards = (_, requested) => own.filter((id) => requested.includes(id))`,
    'realtime.tsx': withServers(printed('function Realtime')),
    'bus.ts': withServers(printed('function openBoard')),
    'react.jsx': scripts.react,
    'plain.jsx': scripts.plain,
  })
  process.env['CARILLON_JWT_SECRET'] = jwtSecret
  const { GET } = await import(join(folder, 'route.js'))
  const backend = connect({ ...unhurried, servers: cluster.urls, token: apiKey })
  t.teardown(() => backend.close())

  await t.test(
    'about 40 boards fit into a header of 8 KiB, in which a WebSocket encodes the token again',
    async (t) => {
      const sizeWith = async (count: number): Promise<number> => {
        const ids = boards.slice(0, count)
        const subscribe = ids.map((id) => `board:${id}:*`)
        const publish = ids.map((id) => `board:${id}:cursors`)
        return btoa(await signToken({ sub: 'ann', subscribe, publish }, jwtSecret)).length
      }
      t.strictSame([(await sizeWith(40)) < 8192, (await sizeWith(50)) < 8192], [true, false])
    },
  )

  let script = ''
  const { host } = await serve(t, async ({ url = '' }, response) => {
    if (url === '/main.js') return response.end(script)
    const html = '<main></main><script>seen = {}</script><script src="/main.js"></script>'
    if (!url.startsWith('/api/token')) return response.setHeader('Content-Type', 'text/html').end(html)
    // Further boards open while this request is in progress.
    await sleep(50)
    return response.end(await (await GET(new Request(`http://app${url}`))).text())
  })
  const browser = await launch(t)

  for (const name of Object.keys(scripts)) {
    await t.test(name, async (t) => {
      const options = { bundle: true, write: false, jsx: 'automatic' } as const
      script = (await build({ ...options, entryPoints: [join(folder, `${name}.jsx`)] })).outputFiles[0]?.text ?? ''
      const page = await openPage(t, browser)
      await page.goto(`http://${host}/`)
      const show = (ids: readonly string[]) => page.evaluate(`show(${JSON.stringify(ids)})`)
      /** Waits until each of these boards has left this state, and returns their different states. */
      const readAfter = (ids: readonly string[], earlier?: string) =>
        until(`no board is ${earlier}`, async () => {
          const seen = await page.evaluate<Record<string, string>>('seen')
          return ids.every((id) => seen[id] !== earlier) && [...new Set(ids.map((id) => seen[id]))]
        })
      const receives = async (ids: readonly string[], message: string): Promise<void> => {
        t.strictSame(await readAfter(ids), ['ready'], message)
        for (const id of ids) await backend.publish(`board:${id}:changes`, { text: 'hello' })
        t.strictSame(await readAfter(ids, 'ready'), ['hello'])
      }

      for (let i = 0; i < 100; i++) {
        await show(boards.slice(Math.max(0, i - 19), i + 1))
        await sleep(i % 30)
      }
      await receives(boards.slice(80, 100), 'the last 20 of 100 boards that were opened in quick succession')

      const foreign = [randomUUID(), '*']
      await show([...boards.slice(100, 101), ...foreign])
      t.strictSame(await readAfter(foreign), ['forbidden'])
      await receives(boards.slice(100, 101), 'a forbidden board does not affect another')

      await cluster.stop()
      await show(boards.slice(200, 205))
      for (const node of cluster.nodes) node.start()
      await cluster.joined()
      await receives(boards.slice(200, 205), 'boards that were opened while all nodes were down')
    })
  }
})
