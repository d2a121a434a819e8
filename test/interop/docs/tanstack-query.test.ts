// Runs docs/examples/tanstack-query in Chromium, with TanStack Query and PostgreSQL. The tests hold back responses,
// tokens and publishes, so that each race happens for certain.
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { Page } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import { createDeferred } from '../../../src/sdk/client/deferred.js'
import { createTokenRoute } from '../../../src/sdk/token/index.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { pythons, run, source } from '../python/python.js'
import { readUser, shows, startServices, startWebServer } from './database-app.js'
import { readExample } from './markdown.js'
import { reactProjectWith, toJavaScript } from './project.js'

/**
 * `versions` records each version that the cache has had. `requests` numbers the loads of the board, and `received`
 * counts its messages.
 */
const main = `
  import { QueryClient, QueryClientProvider } from '@tanstack/react-query'
  import { CarillonProvider, useSubscription } from 'carillon/react'
  import { StrictMode } from 'react'
  import { createRoot } from 'react-dom/client'
  import { LiveBoard } from './live-board.tsx'
  window.client = new QueryClient()
  window.versions = []
  window.requests = 0
  const send = fetch
  window.fetch = (url, init) => send(url, init?.cache && url.includes('boards') ? { ...init, headers: { number: ++requests } } : init)
  window.readCache = () => client.getQueryData(['board', query.id, user])
  client.getQueryCache().subscribe(() => readCache() && versions.push(readCache().version))
  function Probe() {
    const { messages, isLoading } = useSubscription('board:' + query.id + ':changes')
    window.received = isLoading ? undefined : messages.length
  }
  window.root = createRoot(document.querySelector('main'))
  window.show = (user) => root.render(
    <StrictMode><QueryClientProvider client={client}><CarillonProvider servers={servers} user={user} tokenUrl="/api/token">
      <LiveBoard id={query.id} userId={user} /><Probe />
    </CarillonProvider></QueryClientProvider></StrictMode>)
  show(user)`

const { cluster, bus, databaseUrl, db, setRole } = await startServices(tap, readExample('tanstack-query/schema.sql'))

/** The tests change these fields. A response or a token waits for its promise. */
const faults = {
  response: undefined as Promise<void> | undefined,
  token: undefined as Promise<void> | undefined,
  /** Receives the backend's publishes in place of the nodes. */
  publishes: undefined as (() => Promise<unknown>)[] | undefined,
}
const faultyBus = {
  async publish(channel: string, message: object): Promise<unknown> {
    const publish = () => bus.publish(channel, message)
    return faults.publishes ? faults.publishes.push(publish) : await publish()
  },
}
Object.assign(globalThis, { backend: { db, bus: faultyBus } })

const folder = reactProjectWith(tap, {
  'main.jsx': main,
  'live-board.tsx': readExample('tanstack-query/live-board.tsx'),
  // Only one test has the periodic refetch, so that it cannot hide another bug.
  'use-board.ts': readExample('tanstack-query/use-board.ts').replace('60_000', 'Number(query.refetchMs ?? 0)'),
  'boards.js': toJavaScript(readExample('tanstack-query/boards.ts')),
  'backend.js': 'export const { db, bus } = globalThis.backend',
  'boards.py': readExample('tanstack-query/boards.py'),
  'backend.py': `import os, carillon, psycopg_pool
db = psycopg_pool.ConnectionPool(os.environ["DATABASE_URL"], open=True)
bus = carillon.Client(os.environ["SERVERS"], token=os.environ["API_KEY"])`,
})
const { loadBoard, changeCard } = await import(join(folder, 'boards.js'))

const listBoards = async (user: string): Promise<string[]> =>
  (await db.query('SELECT id FROM members WHERE user_id = $1', [user])).rows.map(({ id }) => id)

/** How often the API has read a board. */
let loads = 0
/** The highest number of a request for which it has done so. */
let lastRead = 0
const { openTab, errors } = await startWebServer(tap, {
  folder,
  servers: cluster.urls,
  tokenRoute: createTokenRoute({
    secret: jwtSecret,
    expiresIn: 5,
    user: (request) => readUser(request.headers.get('cookie')),
    authorize: async ({ user }) => {
      await faults.token
      return (await listBoards(user)).map((id) => ({ channel: `board:${id}` }))
    },
  }),
  api: async (request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://app')
    const [, , , id = '', , cardId] = pathname.split('/')
    const user = readUser(request.headers.cookie)
    if (searchParams.get('user_id') !== user) return response.writeHead(401).end()
    if (!(await listBoards(user)).includes(id)) return response.writeHead(403).end()
    if (cardId) return response.end(await changeCard(id, cardId, await json(request)))
    const held = faults.response
    const board = await loadBoard(id)
    loads++
    lastRead = Math.max(lastRead, Number(request.headers['number']))
    await held
    return response.end(JSON.stringify(board))
  },
})
const browser = await launch(tap)

/** Holds back the responses or the tokens that are requested from now on. Returns the function that releases them. */
const hold = (what: 'response' | 'token'): (() => void) => {
  const { promise, settle } = createDeferred()
  faults[what] = promise
  return () => settle()
}

/** Makes the changes, and returns their publishes, which have not been sent. */
const withoutPublishing = async (change: () => Promise<unknown>) => {
  const publishes: (() => Promise<unknown>)[] = []
  faults.publishes = publishes
  await change()
  faults.publishes = undefined
  return publishes
}

/** Creates a board with the card `a`, and a browser profile for its member. */
const createBoard = async (t: Test) => {
  Object.assign(faults, { response: undefined, token: undefined, publishes: undefined })
  const id = randomUUID()
  await db.query('INSERT INTO boards VALUES ($1)', [id])
  await setRole('ann', id, 'editor')
  const put = (title: string, list: string): Promise<void> => changeCard(id, title, { title, list })
  const remove = (title: string): Promise<void> => changeCard(id, title, null)
  await put('a', 'todo')

  const context = await browser.newContext()
  context.setDefaultTimeout(waitLimitMs)
  t.teardown(() => void context.close().catch(() => {}))
  const open = (query = {}) => openTab(context, 'ann', { id, ...query })

  /** Opens a tab, and waits until it has subscribed, and has loaded the board after that. */
  const openSettled = async (): Promise<Page> => {
    const release = hold('token')
    const page = await open()
    await page.waitForSelector('li')
    const before = loads
    release()
    await until('it has loaded again', () => loads > before)
    await isIdle(page)
    return page
  }
  return { id, put, remove, open, openSettled }
}

const isIdle = (page: Page) => page.waitForFunction('client.isFetching() === 0')
const hasReceived = (page: Page, count: number) => page.waitForFunction(`window.received === ${count}`)
const showsCards = (page: Page, ...cards: string[]) => shows(page, 'li', cards.map((card) => `${card} Finish`).join())

test('changes, deletes and a second tab need no load, also while each node is killed', async (t) => {
  const { put, remove, openSettled } = await createBoard(t)
  const tabs = [await openSettled(), await openSettled()] as const
  await tabs[0].click('button')
  for (const tab of tabs) await showsCards(tab, 'a: done')
  await until('the mutation has ended', () => tabs[0].evaluate<boolean>('client.isMutating() === 0'))

  const before = loads
  await remove('a')
  for (const node of cluster.nodes) {
    await node.kill()
    await put('b', node.name)
    for (const tab of tabs) await showsCards(tab, `b: ${node.name}`)
    node.start()
    await cluster.joined()
  }
  t.equal(loads, before)
})

test('no change is lost before the subscription or during the load, while no response has arrived', async (t) => {
  const { put, open } = await createBoard(t)
  const [releaseResponses, releaseToken] = [hold('response'), hold('token')]
  lastRead = 0
  const page = await open()
  /** Waits until the API has read the board for the tab's latest request, which must be a later one than `after`. */
  const hasRead = (after: number) =>
    until('the API has read the board', async () => {
      const latest = await page.evaluate<number>('requests')
      return latest > after && lastRead === latest && latest
    })
  const first = await hasRead(0)
  await put('a', 'done')

  releaseToken()
  await hasRead(first)
  await put('b', 'todo')
  await hasReceived(page, 1)

  hold('response')
  releaseResponses()
  await t.resolves(showsCards(page, 'a: done', 'b: todo'))
})

test('a refetch in flight undoes no change, and brings no deleted card back', async (t) => {
  const { put, remove, openSettled } = await createBoard(t)
  const page = await openSettled()
  const release = hold('response')
  const before = loads
  await page.evaluate('void client.invalidateQueries()')
  await until('the API has read the board', () => loads > before)
  await put('b', 'todo')
  await remove('a')
  await showsCards(page, 'b: todo')

  release()
  await isIdle(page)
  await showsCards(page, 'b: todo')
  const versions = await page.evaluate<number[]>('versions')
  t.strictSame(versions, versions.toSorted())
})

test('changes that arrive out of order or twice are applied in order, without a response', async (t) => {
  const { put, remove, openSettled } = await createBoard(t)
  const page = await openSettled()
  hold('response')
  const publishes = await withoutPublishing(async () => {
    await put('b', 'todo')
    await put('a', 'done')
    await remove('b')
  })
  for (const index of [2, 1]) await publishes[index]?.()
  await hasReceived(page, 2)
  t.match(await page.evaluate('readCache()'), { version: 1 })

  for (const index of [0, 0]) await publishes[index]?.()
  await hasReceived(page, 4)
  await showsCards(page, 'a: done')
  t.match(await page.evaluate('readCache()'), { version: 4 })
})

test('a change that is never published is loaded after the next one, or by the periodic refetch', async (t) => {
  const { put, open, openSettled } = await createBoard(t)
  const page = await openSettled()
  await withoutPublishing(() => put('a', 'done'))
  await put('b', 'todo')
  await showsCards(page, 'a: done', 'b: todo')

  const before = loads
  const polling = await open({ refetchMs: '200' })
  await hasReceived(polling, 0)
  await until('it has loaded more than it does at the start', () => loads > before + 3)
  await withoutPublishing(() => put('b', 'done'))
  await t.resolves(showsCards(polling, 'a: done', 'b: done'))
})

test('concurrent changes leave the cache equal to the database', async (t) => {
  const { id, put, remove, open } = await createBoard(t)
  const change = (i: number) => (i % 7 === 0 ? remove(`${i % 5}`) : put(`${i % 5}`, `${i}`))
  const changeMany = () => Promise.all(Array.from({ length: 200 }, (_, i) => change(i)))
  const [page] = await Promise.all([open(), changeMany()])
  await changeMany()
  await page.waitForFunction('readCache()?.version === 401')
  const list = ({ cards }: { cards: object[] }) => cards.map((card) => JSON.stringify(card)).sort()
  t.strictSame(list(await page.evaluate('readCache()')), list(await loadBoard(id)))
})

test("after a restart of all nodes, the gap brings the outage's changes", async (t) => {
  const { openSettled } = await createBoard(t)
  const [writer, other] = [await openSettled(), await openSettled()]
  await cluster.stop()
  await withoutPublishing(async () => {
    await writer.click('button')
    await showsCards(writer, 'a: done')
  })
  await showsCards(other, 'a: todo')
  for (const node of cluster.nodes) node.start()
  await cluster.joined()
  await t.resolves(showsCards(other, 'a: done'))
})

test('the changes of the Python backend need no load, and it loads the same board', async (t) => {
  const { id, openSettled } = await createBoard(t)
  const page = await openSettled()
  hold('response')
  const script = `import json, boards
boards.change_card("${id}", "b", {"title": "b", "list": "todo"})
boards.change_card("${id}", "b", {"title": "b", "list": "done"})
boards.change_card("${id}", "a", None)
print(json.dumps(boards.load_board("${id}")))
boards.db.close()`
  const env = { DATABASE_URL: databaseUrl, SERVERS: cluster.urls.join(), API_KEY: apiKey, PYTHONPATH: source }
  const { stdout } = await run(pythons.current(), ['-B', '-c', script], { cwd: folder, env })
  await showsCards(page, 'b: done')
  t.strictSame(JSON.parse(stdout), await page.evaluate('readCache()'))
})

test('a board that is closed leaves the cache, because its user may lose access meanwhile', async (t) => {
  const { openSettled } = await createBoard(t)
  const page = await openSettled()
  await page.evaluate('root.unmount()')
  await t.resolves(page.waitForFunction('readCache() === undefined'))
})

test("a page neither saves nor shows its user's board after another user has signed in in a second tab", async (t) => {
  const { id, openSettled } = await createBoard(t)
  await setRole('bob', id, 'editor')
  const page = await openSettled()
  await openTab(page.context(), 'bob', { id })
  await page.click('button')
  await showsCards(page)
  t.match(await page.textContent('[role=alert]'), /no access/)
  t.match(await loadBoard(id), { cards: [{ list: 'todo' }] })
})

test("the next user of a page does not get the previous user's cached board", async (t) => {
  const { openSettled } = await createBoard(t)
  const page = await openSettled()
  await page.route('**/api/**', () => {})
  await page.evaluate("show('bob')")
  await t.resolves(showsCards(page))
})

test('a removed member loses the board', async (t) => {
  const { id, openSettled } = await createBoard(t)
  const page = await openSettled()
  await setRole('ann', id)
  await bus.revoke('ann', { channels: `board:${id}` })
  await showsCards(page)
  t.equal(await page.evaluate('readCache()'), undefined)
  t.match(await page.textContent('[role=alert]'), /has not granted/)
  t.strictSame(errors, [])
})
