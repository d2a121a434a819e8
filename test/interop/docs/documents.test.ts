// Runs the application of docs/guides/channels-and-permissions.md in Chromium. Its nodes are behind the shipped nginx
// file, with a limit of 8 KiB for a header.
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { build } from 'esbuild'
import tap, { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { Sdk } from '../../support/centrifugo.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { serve } from '../../support/serve.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'
import { blockWith, readExample } from './markdown.js'
import { reactProjectWith, toJavaScript } from './project.js'

const printed = (code: string): string => blockWith('docs/guides/channels-and-permissions.md', code)

/**
 * `show(ids)` opens exactly these documents. The page's query has the user and the transport. Attempts have no time
 * limit, because the tests count requests, and a busy machine needs more than 5 s to render 100 documents.
 */
const main = `
  import { CarillonProvider, useSubscription } from 'carillon/react'
  import { StrictMode } from 'react'
  import { flushSync } from 'react-dom'
  import { createRoot } from 'react-dom/client'
  import { Document } from './document.tsx'
  import { bus } from './plain.js'
  const { user, transport, servers } = Object.fromEntries(new URLSearchParams(location.search))
  function Feed({ ids }) {
    const { messages, error, isLoading, retry } = useSubscription(ids.map((id) => 'doc:' + id))
    window.feed = { texts: messages.map(({ message }) => message.text), lost: error?.channels, isLoading, retry }
  }
  const root = createRoot(document.querySelector('main'))
  window.bus = bus
  window.show = (ids, feed = []) => flushSync(() => root.render(
    <StrictMode><CarillonProvider servers={[servers]} user={user} transport={transport} tokenUrl="/api/token"
      attemptTimeoutMs={Infinity} onError={() => {}}>
      {ids.map((id) => <section key={id} id={'d' + id}><Document userId={user} id={id} /></section>)}
      <Feed ids={feed} />
    </CarillonProvider></StrictMode>))`

const members = `
  export const roles = new Map()
  export const addMember = async (user, id) => roles.set(user + id, user === 'ann' ? 'editor' : 'reader')
  export const deleteMember = async (user, id) => roles.delete(user + id)
  export const findMemberships = async (user, ids) =>
    [...new Set(ids)].flatMap((id) => (roles.has(user + id) ? { id, role: roles.get(user + id) } : []))`

const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt', '--cors-origin', '*', ...suspectFlags], [], secrets)
tap.teardown(() => cluster.stop())
const site = Site.bare(tap)
// The workers of nginx write large bodies to this folder.
chmodSync(site.folder, 0o755)
const proxy = await startProxy(site, 'nginx', cluster.urls, (file) => file.replace('buffers 4 16k', 'buffers 4 8k'))
const backend = connect({ ...unhurried, servers: cluster.urls, token: apiKey })
tap.teardown(() => backend.close())
Object.assign(globalThis, { backend })
process.env['CARILLON_JWT_SECRET'] = jwtSecret

const folder = reactProjectWith(tap, {
  'route.js': toJavaScript(printed('createTokenRoute')),
  'guests.js': toJavaScript(printed('guestId').replace('@/session', '@/visitor')),
  'visitor.js': "export const currentUser = () => undefined\nexport const guestId = () => 'x7'",
  'sharing.js': toJavaScript(printed('function unshare')),
  'express.js': toJavaScript(readExample('permissions/express.js')),
  'permissions.js': 'export const authorize = ({ channels }) => channels',
  'server.js': `import express from 'express'
    import { tokens } from './express.js'
    const logIn = (request, response, next) => {
      response.locals.user = request.query.id && request.query
      next()
    }
    export const app = express().use(logIn, tokens)`,
  'by-hand.js': toJavaScript(readExample('permissions/issue-tokens.ts')),
  'mobile.js': readExample('mobile/subscription-token.js').replace(/^import .*/m, ''),
  'document.tsx': readExample('permissions/document.tsx'),
  'plain.js': printed('async token(').replace("'/push'", JSON.stringify(proxy)),
  'session.js': "export const currentUser = (request) => ({ id: request.headers.get('cookie').slice(5) })",
  'backend.js': 'export const bus = globalThis.backend',
  'members.js': members,
  'main.jsx': main,
})
const load = (name: string) => import(join(folder, name))
const [{ POST }, { share, unshare }, { addMember, roles }, { issueTokens }, { getToken }, { app }] = await Promise.all(
  ['route.js', 'sharing.js', 'members.js', 'by-hand.js', 'mobile.js', 'server.js'].map(load),
)
const options = { bundle: true, write: false, jsx: 'automatic' } as const
const { outputFiles } = await build({ ...options, entryPoints: [join(folder, 'main.jsx')] })

const callRoute = (user: string, body: string): Promise<Response> =>
  POST(new Request('http://app/', { method: 'POST', headers: { cookie: `user=${user}` }, body }))

let tokenRequests = 0
const { server, host } = await serve(tap, async (request, response) => {
  const { url = '', headers } = request
  const user = headers.cookie?.slice('user='.length) ?? ''
  const [, id] = /^\/api\/docs\/(.*)/.exec(url) ?? []
  if (url === '/main.js') return response.end(outputFiles[0]?.text)
  if (id) return response.writeHead(roles.has(user + id) ? 200 : 403).end('{"title":"Plan"}')
  if (url !== '/api/token')
    return response.setHeader('Content-Type', 'text/html').end('<main></main><script src="/main.js"></script>')
  tokenRequests++
  const routed = await callRoute(user, await text(request))
  // Further documents open while this response is on its way.
  await sleep(30)
  return response.writeHead(routed.status).end(await routed.text())
})

/** Stops the backend, and starts it again when `during` has finished. */
const restartBackend = async (during: () => Promise<void>): Promise<void> => {
  server.close().closeAllConnections()
  await during()
  await once(server.listen(Number(host.split(':')[1]), '127.0.0.1'), 'listening')
}

const browser = await launch(tap)

const openTab = async (t: Test, user: string, transport: string) => {
  const page = await openPage(t, browser)
  await page.context().addCookies([{ name: 'user', value: user, url: `http://${host}` }])
  const connections = { count: 0 }
  page.on('websocket', () => connections.count++)
  page.on(
    'request',
    (request) => request.url().includes('/bus/events') && request.method() === 'POST' && connections.count++,
  )
  await page.goto(`http://${host}/?${new URLSearchParams({ user, transport, servers: proxy })}`)
  const readAll = (): Promise<string[]> => page.locator('section').allTextContents()
  return {
    page,
    connections,
    show: (ids: readonly string[], feed: readonly string[] = []) =>
      page.evaluate(`show(${JSON.stringify(ids)}, ${JSON.stringify(feed)})`),
    shows: (id: string, expected: RegExp) =>
      until(`${user} sees ${expected}`, async () => expected.test((await page.textContent(`#d${id}`)) ?? '')),
    showsEverywhere: (expected: RegExp) =>
      until(`${user} sees ${expected} everywhere`, async () => (await readAll()).every((each) => expected.test(each))),
    type: (id: string) => page.locator(`#d${id} textarea`).pressSequentially('x'),
  }
}

type Tab = Awaited<ReturnType<typeof openTab>>

/** Typing is ephemeral, so a reader that is between two polls or subscriptions misses a keystroke. */
const typeUntilSeen = (writer: Tab, reader: Tab, id: string, expected: RegExp) =>
  until('the typing arrives', async () => {
    await writer.type(id)
    return expected.test((await reader.page.textContent(`#d${id}`)) ?? '')
  })

const createDocuments = async (count: number, ...users: readonly string[]): Promise<string[]> => {
  const ids = Array.from({ length: count }, () => randomUUID())
  for (const id of ids) for (const user of users) await addMember(user, id)
  return ids
}

for (const transport of ['ws', 'sse', 'poll']) {
  test(`${transport}: 100 open documents have presence and typing, and one is removed and shared again`, async (t) => {
    const ids = await createDocuments(100, 'ann', 'bob')
    const [first = '', last = ''] = [ids[0], ids.at(-1)]
    const [ann, bob] = await Promise.all([openTab(t, 'ann', transport), openTab(t, 'bob', 'ws')])
    tokenRequests = 0
    await ann.show(ids)
    await ann.showsEverywhere(/Plan.*ann \(editor\)/)
    t.equal(tokenRequests, 1, 'one request grants all')

    await bob.show([first, last])
    await ann.shows(last, /bob \(reader\)/)
    await bob.shows(last, /ann \(editor\)/)
    await typeUntilSeen(ann, bob, last, /Typing: ann/)

    await unshare('bob', first)
    await bob.shows(first, /^No access\.$/)
    await ann.shows(first, /Plan(?!.*bob)/)
    t.equal(bob.connections.count, 1, "the user's other documents keep their connection")
    await unshare('ann', first)
    await ann.shows(first, /^No access\.$/)
    await typeUntilSeen(bob, ann, last, /Typing: .*bob/)

    await share('ann', first)
    await ann.shows(first, /Plan.*ann \(editor\)/)
    await ann.show([first])
    await bob.shows(last, /Plan(?!.*ann \()/)
  })
}

test('while the backend restarts, open documents go on, a new one waits, and a failover needs no token', async (t) => {
  const [open = '', added = ''] = await createDocuments(2, 'ann', 'bob')
  const [ann, bob] = await Promise.all([openTab(t, 'ann', 'ws'), openTab(t, 'bob', 'sse')])
  for (const tab of [ann, bob]) await tab.show([open])
  await bob.showsEverywhere(/ann \(.*bob \(|bob \(.*ann \(/)

  tokenRequests = 0
  for (const node of cluster.nodes) {
    await node.kill()
    node.start()
    await cluster.joined()
  }
  await typeUntilSeen(ann, bob, open, /Typing: ann/)
  t.equal(tokenRequests, 0)

  await bob.shows(open, /Typing: $/)
  await restartBackend(async () => {
    await ann.show([open, added])
    await ann.shows(added, /^Reconnecting…$/)
    await typeUntilSeen(ann, bob, open, /Typing: ann/)
    await unshare('bob', open)
    await bob.shows(open, /^Reconnecting…Plan/)
  })
  await bob.shows(open, /^No access\.$/)
  await ann.shows(added, /^Planann \(editor\)/)
})

test('a hook for several documents drops the messages of a removed one, and goes on', async (t) => {
  const ids = await createDocuments(2, 'ann')
  const [lost = '', kept = ''] = ids
  const { page, show } = await openTab(t, 'ann', 'ws')
  const feedIs = (expected: object) =>
    until(`the feed is ${JSON.stringify(expected)}`, async () => {
      const feed = await page.evaluate<string>('JSON.stringify({ ...feed, isLoading: feed.isLoading || undefined })')
      return feed === JSON.stringify(expected)
    })
  await show([], ids)
  await feedIs({ texts: [] })
  await backend.publish(`doc:${lost}`, { text: 'secret' })
  await backend.publish(`doc:${kept}`, { text: 'one' })
  await feedIs({ texts: ['secret', 'one'] })

  await unshare('ann', lost)
  await backend.publish(`doc:${kept}`, { text: 'two' })
  await feedIs({ texts: ['one', 'two'], lost: [`doc:${lost}`] })
  await addMember('ann', lost)
  await page.evaluate('feed.retry()')
  await backend.publish(`doc:${lost}`, { text: 'three' })
  await feedIs({ texts: ['one', 'two', 'three'] })

  await unshare('ann', lost)
  await feedIs({ texts: ['one', 'two'], lost: [`doc:${lost}`] })
  await unshare('ann', kept)
  await feedIs({ texts: [], lost: [`doc:${kept}`] })
})

test('without React, the page gets its documents, but no pattern that it makes up', async (t) => {
  const [id] = await createDocuments(1, 'ann')
  const { page } = await openTab(t, 'ann', 'ws')
  const outcomeOf = (call: string) => page.evaluate(`bus.${call}.then(() => 'ok', ({ code }) => code)`)
  t.equal(await outcomeOf(`subscribe('doc:${id}').ready`), 'ok')
  t.equal(await outcomeOf(`publish('doc:${id}:typing', {})`), 'ok')
  t.equal(await outcomeOf(`publish('doc:${id}', {})`), 'forbidden')
  for (const target of ["'doc:other'", "'doc'", "'doc:*'", "{ patterns: '*' }", "'user:bob'"])
    t.equal(await outcomeOf(`subscribe(${target}, { onError() {} }).ready`), 'forbidden', target)
})

test("a visitor with a guest's ID gets the public channel, and no other", async (t) => {
  const guests = await load('guests.js')
  const token = async () => (await guests.POST(new Request('http://app/', { method: 'POST' }))).json()
  const bus = connect({ ...unhurried, servers: [proxy], token, onError: () => {} })
  t.teardown(() => bus.close())
  await t.resolves(bus.subscribe('news').ready)
  await t.rejects(bus.subscribe('user:ann').ready, { code: 'forbidden' })
  await t.rejects(bus.publish('news', {}), { code: 'forbidden' })
})

test('the route works in Express', async (t) => {
  const url = `http://${(await serve(t, app)).host}/api/token`
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: '{"channels":["a"]}' }
  t.equal((await fetch(url, request)).status, 401)
  t.match(await (await fetch(`${url}?id=ann`, request)).json(), { token: String, grants: { length: 1 } })
  t.equal((await fetch(`${url}?id=ann`, { method: 'POST' })).status, 200)
})

test('the route that is written by hand works too', async (t) => {
  const [id] = await createDocuments(1, 'ann')
  const token = ({ channels }: { channels: readonly string[] }) => issueTokens('ann', channels, jwtSecret)
  const bus = connect({ ...unhurried, servers: [proxy], token, onError: () => {} })
  t.teardown(() => bus.close())
  const room = bus.presence(`doc:${id}`, { member: 'ann' })
  await room.ready
  await bus.publish(`doc:${id}:typing`, {})
  await unshare('ann', id)
  await t.rejects(room.done, { code: 'forbidden' })
})

test("Centrifugo's SDK uses the same route, one channel at a time", async (t) => {
  const [id] = await createDocuments(1, 'ann')
  const { UnauthorizedError } = await import('centrifuge')
  const { fetch } = globalThis
  t.teardown(() => Object.assign(globalThis, { fetch }))
  Object.assign(globalThis, {
    UnauthorizedError,
    fetch: (url: string, init: RequestInit) =>
      url === '/api/token' ? callRoute('ann', `${init.body}`) : fetch(url, init),
  })
  const sdk = new Sdk(t, proxy, 'json', { getToken: () => getToken({}) })

  const room = await sdk.subscribe(`presence:doc:${id}`, { getToken })
  t.match(Object.values((await room.subscription.presence()).clients), [{ user: 'ann', connInfo: { role: 'editor' } }])
  const typing = await sdk.subscribe(`doc:${id}:typing`, { getToken })
  await typing.subscription.publish({})
  t.match(await typing.publications.nth(0), { info: { user: 'ann' } })
  t.match(await sdk.open('doc:other', { getToken }).events.find(({ type }) => type === 'unsubscribed'), {
    reason: 'unauthorized',
  })

  await unshare('ann', id)
  t.match(await typing.events.find(({ type }) => type === 'unsubscribed'), { reason: 'unauthorized' })
  await addMember('ann', id)
  typing.subscription.subscribe()
  await until('it is subscribed again', () => typing.subscription.state === 'subscribed')
})
