// The React hooks in Chromium, with React 18 and 19. Every page is rendered on the server, runs in StrictMode, and uses
// tokens that expire after three seconds.
import type { Route } from 'playwright-core'
import tap, { type Test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { startNode } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { type Bundles, bundle, openSite } from './site.js'

const browser = await launch(tap)
const allBundles = { 18: await bundle(18), 19: await bundle(19) }
const noErrors = [null, null, null]

const openBackend = async (t: Test, bundles: Bundles, servers: readonly string[]) => {
  const bus = connect({ ...unhurried, servers, token: apiKey })
  t.teardown(() => bus.close())
  return { bus, ...(await openSite(t, browser, bundles, servers)) }
}

/** A member that does not leave by itself stays for an hour, so a test sees whether a hook has left its room. */
const withOneNode = async (t: Test, bundles: Bundles, presenceGrace = 1800) => {
  const presence = { presenceGrace, presenceTimeout: 3600 }
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, jwtLeeway: 0, apiKey, corsOrigin: ['*'], ...presence })
  return await openBackend(t, bundles, [url])
}

for (const version of [18, 19] as const) {
  const bundles = allBundles[version]
  const test = (title: string, run: (t: Test) => Promise<void> | void) => tap.test(`React ${version}: ${title}`, run)

  test('server rendering connects to nothing, even with a path as the server', (t) => {
    const before = process.getActiveResourcesInfo()
    t.match(bundles.renderOnServer({ user: 'ann', board: 'b1', servers: ['/push'] }), /<output title="b1">idle/)
    t.strictSame(process.getActiveResourcesInfo(), before)
    t.end()
  })

  test('each message is shown once, while tokens expire, each node is killed, and all restart', async (t) => {
    const flags = ['--auth', 'jwt', '--jwt-leeway', '0', '--cors-origin', '*', ...suspectFlags]
    const cluster = await ProcessCluster.launch(3, flags, [], secrets)
    t.teardown(() => cluster.stop())
    const { bus, backend, openTab } = await openBackend(t, bundles, cluster.urls)
    const posts: string[] = []
    const post = (): Promise<unknown> => bus.publish('posts:b1', { text: `${posts.push(`${posts.length + 1}`)}` })
    await post()
    await bus.publish('metric:old', { text: 'old' })

    const ann = await openTab('ann')
    const bo = await openTab('bö')
    t.match(await ann.page.evaluate('version'), new RegExp(`^${version}\\.`))
    await ann.shows({ isLoading: false, posts, metrics: ['old'], members: ['ann fine', 'bö fine'] })

    for (const [x, node] of cluster.nodes.entries()) {
      await Promise.all([post(), node.kill(), post()])
      const tokens = backend.tokens + 2
      await until('tokens are renewed', async () => (await post()) && backend.tokens >= tokens)
      await until('the cursor moves', async () => {
        await bo.page.evaluate(`move({ x: ${x} })`)
        return await ann.page.evaluate<boolean>(`shown.cursors.join() === 'bö ${x}'`)
      })
      node.start()
      await cluster.joined()
    }
    for (const tab of [ann, bo]) await tab.shows({ posts, hasGap: false, status: 'connected', errors: noErrors })
    const handled = await ann.page.evaluate<unknown[]>('handled')
    t.equal(handled.length, posts.length - 1, 'the handler has got each new message once')

    await cluster.stop()
    await ann.shows({ status: 'waiting', errors: noErrors })
    backend.inbox = 'never published'
    for (const node of cluster.nodes) node.start()
    await cluster.joined()
    await post()
    await bus.publish('metric:new', { text: 'new' })
    await ann.shows({ status: 'connected', posts, hasGap: true, metrics: ['new'], inbox: 'never published for ann' })
    await ann.shows({ members: ['ann fine', 'bö fine'] })
    t.strictSame([ann.errors, await ann.reports()], [[], []])
  })

  test('no rendering and no handler gets anything of the previous channel', async (t) => {
    const { bus, openTab } = await withOneNode(t, bundles)
    const ann = await openTab('ann')
    const bo = await openTab('bo')
    await ann.shows({ isLoading: false, members: ['ann fine', 'bo fine'] })
    await bo.page.evaluate('move({ x: 1 })')
    await ann.shows({ cursors: ['bo 1'] })
    await Promise.all(['pause', 'b1'].map((text) => bus.publish('posts:b1', { text })))
    await ann.shows({ posts: ['pause', 'b1'] })
    await ann.page.evaluate('renders.length = 0')

    let isBusy = true
    const publishing = until('the board has changed', async () => {
      await Promise.all(['b1', 'b2'].map((board) => bus.publish(`posts:${board}`, { text: board })))
      return !isBusy
    })
    for (const board of ['b2', 'b1', 'b2', 'b1', 'b2']) {
      await ann.show({ board })
      await ann.shows({ board, isLoading: false })
    }
    isBusy = false
    await publishing

    await ann.shows({ members: ['ann fine'] })
    await bo.shows({ members: ['bo fine'] })
    const renders = await ann.renders()
    const isMixed = ({ board, posts, cursors, members }: (typeof renders)[number]): boolean =>
      board === 'b2' ? /b1|bo|pause/.test(`${posts} ${cursors} ${members}`) : posts.includes('b2')
    t.strictSame(renders.filter(isMixed), [])
    const handled = await ann.page.evaluate<string[][]>('handled')
    t.notSame(handled, [])
    t.strictSame(
      handled.filter(([board, channel]) => channel !== `posts:${board}`),
      [],
    )
    t.strictSame([...new Set(renders.map(({ status }) => status))], ['connected'], 'the connection stays open')

    await ann.show({ board: null })
    await ann.shows({ status: 'idle', isLoading: false, posts: [], members: [], inbox: null })
    t.strictSame([ann.errors, await ann.reports()], [[], []])
  })

  test('a new user sees nothing of the previous user, who leaves the room', async (t) => {
    const { bus, openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    const watcher = await openTab('cy')
    await tab.shows({ isLoading: false, inbox: 'empty for ann', members: ['ann fine', 'cy fine'] })
    await bus.publish('user:ann', { text: 'only for ann' })
    await tab.shows({ copied: ['only for ann'] })
    await tab.page.evaluate('void (globalThis.previous = { bus, move })')

    await tab.setSession('bo')
    await tab.show({ user: 'bo' })
    await tab.shows({ user: 'bo', isLoading: false, inbox: 'empty for bo', members: ['bo fine', 'cy fine'] })
    await tab.page.evaluate('previous.move({ x: 1 })')
    await tab.page.evaluate('move({ x: 2 })')
    await watcher.shows({ cursors: ['bo 2'] })

    const renders = (await tab.renders()).filter(({ user }) => user === 'bo')
    t.match(renders[0], { status: 'idle', isLoading: true })
    t.strictSame(renders[0]?.members, [])
    t.notMatch(JSON.stringify(renders), 'for ann')
    t.equal(await tab.page.evaluate('previous.bus.status.type'), 'closed')

    await tab.show({ isGone: true })
    await watcher.shows({ members: ['cy fine'] })
    t.equal(await tab.page.evaluate('bus.status.type'), 'closed', 'unmounting closes the client')
    t.strictSame(tab.errors, [])
  })

  test("the previous user's client closes if the user changes behind a Suspense fallback", async (t) => {
    const { openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false })
    await tab.page.evaluate('void (globalThis.previous = bus)')
    await tab.show({ isSuspended: true })
    await tab.page.waitForSelector('progress')
    t.not(await tab.page.evaluate('previous.status.type'), 'closed', 'a fallback alone closes nothing')

    await tab.setSession('bo')
    await tab.show({ user: 'bo', isSuspended: false })
    await tab.shows({ user: 'bo', isLoading: false, members: ['bo fine'] })
    t.equal(await tab.page.evaluate('previous.status.type'), 'closed')
  })

  if (version === 19)
    test("the application's own client does not become the user who signs in in a second tab", async (t) => {
      const { bus, openTab } = await withOneNode(t, bundles)
      const tab = await openTab('ann', { hasOwnBus: true })
      await bus.publish('posts:b1', { text: 'for members' })
      await tab.shows({ posts: ['for members'], inbox: 'empty for ann' })

      await tab.signInElsewhere('bo')
      await tab.shows({ status: 'waiting', posts: [], members: [], inbox: null })
      t.strictSame(await tab.reports(), ['other_user'])
      await tab.page.evaluate("void bus.publish('cursors:b1', { x: 1 })")

      await tab.signInElsewhere('ann')
      await tab.page.evaluate('bus.checkConnection()')
      await tab.shows({ posts: ['for members'], cursors: ['ann 1'], inbox: 'empty for ann' })
    })

  test("the refusal of the previous user's token request does not sign out the next user", async (t) => {
    const { openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false })
    const request = await new Promise<Route>((hold) => tab.page.route('**/api/token', hold, { times: 1 }))
    await tab.show({ isGone: true })
    await tab.page.waitForSelector('output', { state: 'detached' })
    await tab.setSession('bo')
    await request.fulfill({ status: 401 })
    await tab.show({ user: 'bo', isGone: false })
    await tab.shows({ user: 'bo', isLoading: false })
    t.strictSame(await tab.reports(), [])
  })

  test('a user is signed out if the token route refuses, redirects to a login page, or serves another user', async (t) => {
    const { bus, backend, openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false })
    const posts: string[] = []
    const reports: string[] = []
    for (const [signedOut, nextUser] of [['status'], ['redirect'], ['status', 'bo']] as const) {
      backend.signedOut = signedOut
      await tab.setSession(nextUser)
      await tab.shows({ status: 'waiting', posts: [], members: [], inbox: null })
      await bus.publish('posts:b1', { text: signedOut })
      posts.push(signedOut)
      reports.push('ann is signed out')
      if (nextUser) reports.push('other_user')
      await tab.setSession('ann')
      await tab.page.evaluate('bus.checkConnection()')
      await tab.shows({ status: 'connected', posts, inbox: 'empty for ann', errors: noErrors })
    }
    await tab.page.evaluate('move({ x: 1 })')
    await tab.shows({ cursors: ['ann 1'] })

    // No client may run while the cookie and the page disagree. The visitor's would get a token of Ann.
    await tab.show({ isGone: true })
    await tab.page.waitForSelector('output', { state: 'detached' })
    await tab.setSession(undefined)
    await tab.show({ user: null, isGone: false })
    await tab.shows({ user: null, status: 'waiting' })
    t.strictSame([tab.errors, await tab.reports()], [[], reports], 'a visitor is never signed out')
  })

  test('a signed-out page disconnects and moves no cursor, although its token is still valid', async (t) => {
    const { bus, backend, openTab } = await withOneNode(t, bundles, 0.5)
    backend.expiresIn = 3600
    const positions: unknown[] = []
    await bus.subscribe('cursors:b1', ({ message }) => void positions.push(message?.x)).ready
    const other = await openTab('bo')
    const tab = await openTab('ann')
    await other.shows({ members: ['ann fine', 'bo fine'] })

    // A channel without a grant makes the client call the token route.
    const askForToken = () => tab.page.evaluate("void bus.publish('unknown', {}).catch(() => {})")
    await tab.setSession(undefined)
    await askForToken()
    await other.shows({ members: ['bo fine'] })
    await tab.shows({ status: 'waiting' })
    await tab.page.evaluate('move({ x: 1 })')
    const outcome = "bus.publish('cursors:b1', { x: 0 }, { timeoutMs: 300 }).catch(({ code }) => code)"
    t.equal(await tab.page.evaluate(outcome), 'unreachable')

    await tab.setSession('ann')
    await askForToken()
    await other.shows({ members: ['ann fine', 'bo fine'] })
    await tab.page.evaluate('move({ x: 2 })')
    await until('a position arrives', () => positions.length > 0)
    t.strictSame(positions, [2])
  })

  test("a page notices the next user's tab, long before its token is due", async (t) => {
    const { backend, openTab } = await withOneNode(t, bundles)
    backend.expiresIn = 3600
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false, inbox: 'empty for ann' })

    await tab.setSession('bo')
    const second = await tab.page.context().newPage()
    await second.goto(tab.page.url().replace('%22ann%22', '%22bo%22'))
    await tab.shows({ status: 'waiting', inbox: null })
    t.strictSame(await tab.reports(), ['ann is signed out', 'other_user'])
    t.equal(await second.evaluate('localStorage.length'), 0)
  })

  test('a page whose first token is that of another user does not use it', async (t) => {
    const { openTab } = await withOneNode(t, bundles)
    const tab = await openTab('bo', { user: 'ann' })
    await tab.shows({ status: 'waiting', members: [], inbox: null })
    t.strictSame(await tab.reports(), ['ann is signed out', 'other_user'])
  })

  test('if the application closes the client, the hooks say so', async (t) => {
    const { openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false, inbox: 'empty for ann' })
    await tab.page.evaluate('bus.close()')
    await tab.shows({ status: 'closed', members: [], errors: ['closed', 'closed', 'closed'] })
    await tab.show({ board: 'b2' })
    await tab.shows({ board: 'b2', isLoading: false, errors: ['closed', 'closed', 'closed'] })
    t.strictSame(tab.errors, [])
  })

  test('a missing permission and a ban are shown, and a failed load is repeated', async (t) => {
    const { bus, backend, openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann', { board: 'secret' })
    await tab.shows({ errors: ['forbidden', 'forbidden', null], status: 'connected' })
    await tab.page.evaluate('reports.length = 0')
    await tab.page.evaluate('move({ x: 1 })')
    await until('the refusal is reported', async () => (await tab.reports()).includes('forbidden'))

    await tab.show({ board: 'b1' })
    await tab.shows({ isLoading: false, inbox: 'empty for ann', errors: noErrors })
    Object.assign(backend, { isDown: true, inbox: 'news' })
    await bus.publish('user:ann', { text: 'news' })
    await tab.shows({ inbox: 'empty for ann', errors: [null, null, '/api/inbox?board=b1 responded with status 500'] })
    backend.isDown = false
    await tab.shows({ inbox: 'news for ann', errors: noErrors })

    await bus.revoke('ann', { ban: 'forever' })
    await tab.shows({ status: 'idle', members: [], errors: ['unauthorized', 'unauthorized', 'unauthorized'] })
    t.equal(await tab.page.evaluate('bus.status.error.banned'), true)
    t.strictSame(tab.errors, [])
  })

  test('of many moves only the first and the last are published, and a resting cursor disappears', async (t) => {
    const { bus, openTab } = await withOneNode(t, bundles)
    const tab = await openTab('ann')
    await tab.shows({ isLoading: false })
    const published: unknown[] = []
    await bus.subscribe('cursors:b1', ({ message }) => published.push(message?.['x'])).ready
    await tab.page.evaluate('for (let x = 1; x <= 500; x++) move({ x })')
    await tab.shows({ cursors: ['ann 500'] })
    await until('the backend has the last move', () => published.includes(500))
    t.strictSame(published, [1, 500])
    await tab.page.clock.fastForward(60_000)
    await tab.shows({ cursors: [] })
  })

  if (version === 19)
    test('a hidden Activity leaves its room, and resumes its subscriptions when it is shown', async (t) => {
      const { bus, openTab } = await withOneNode(t, bundles)
      const ann = await openTab('ann')
      const bo = await openTab('bo')
      await ann.shows({ isLoading: false, members: ['ann fine', 'bo fine'] })
      await bus.publish('posts:b1', { text: 'before' })
      await ann.shows({ posts: ['before'] })
      await ann.show({ isHidden: true })
      await bo.shows({ members: ['bo fine'] })
      await bus.publish('posts:b1', { text: 'meanwhile' })
      await ann.show({ isHidden: false })
      await ann.shows({ posts: ['before', 'meanwhile'], errors: noErrors })
      await bo.shows({ members: ['ann fine', 'bo fine'] })
      t.equal((await ann.page.evaluate<unknown[]>('handled')).length, 2)
      t.strictSame(ann.errors, [])
    })
}
