import tap, { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { mint, secret as signing } from '../../support/auth-server.js'
import { freePort, host } from '../../support/free-port.js'
import { TestProcess } from '../../support/node-processes.js'
import { joinList, namesInView, publish, secret, startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, View } from './view.js'

/** One browser for all tests. */
const browser = await launch(tap)

/** One node in a separate process, which can be killed, and two in this one. */
const three = async (t: Test): Promise<{ node: TestProcess; other: string }> => {
  const second = await startNode(t, { name: 'node-2', secret })
  const join = second.address
  const others = [second, await startNode(t, { name: 'node-3', secret, join: joinList(second) })]
  const [port, peerPort] = [await freePort(), await freePort()]
  const addresses = ['--listen', `${host}:${port}`, '--peer-listen', `${host}:${peerPort}`, '--join', join]
  const node = new TestProcess({
    name: 'node-1',
    port,
    peerPort,
    args: [...addresses, '--name', 'node-1'],
    env: {
      CARILLON_SECRET: secret,
    },
  })
  t.teardown(() => node.kill())
  node.start()
  await until('one view of three', () => others.every((node) => namesInView(node).length === 3))
  await until('it is ready', () => node.joined(3))
  return { node, other: others[0]?.url ?? '' }
}

test('the status page follows a channel, and continues when the node that served it is killed', async (t) => {
  const { node, other } = await three(t)
  const bus = connect({ servers: [other] })
  t.teardown(() => bus.close())
  const view = await View.open(browser, node.url)
  await view.shows('#sentence', /^All 3 nodes are ready\.$/)
  t.equal(await view.page.locator('#picture g.node.ready').count(), 3)
  await until('all links', async () => (await view.page.locator('#picture g.link.up').count()) === 3)
  await view.follow('bells')
  await view.shows('#follow-news', /^Connected to node-\d$/)
  await bus.publishText('bells', '{"text":"before","n":12345678901234567890}')
  await view.shows('#tail li', /\{"text":"before","n":12345678901234567890\}/)
  await view.shows('#channel-rows th', /^bells$/)

  await node.kill()
  await view.draws('node-1', 'down')
  await view.shows('#sentence', /^2 of 3 nodes ready: node-1 is down\.$/)
  t.match(await view.page.title(), /^2\/3/)
  for (const colorScheme of ['light', 'dark'] as const) {
    await view.page.emulateMedia({ colorScheme })
    t.strictSame(await view.flaws(), [], colorScheme)
  }
  t.match(await view.page.locator('#seen-from').textContent(), /node-[23]$/, 'another one is asked')
  await bus.publish('bells', { text: 'after' })
  await view.shows('#tail li', /"after"/)
  t.equal(await view.page.locator('#tail li').count(), 2, 'each once')
  await bus.publish('bells', new Uint8Array([0, 171, 255]))
  await view.shows('#tail li', /binary, 3 bytes: 00 ab ff$/)

  node.start()
  await view.shows('#sentence', /^All 3 nodes are ready\.$/)
  await view.draws('node-1', 'ready')
  const row = view.page.locator('#node-rows tr', { hasText: 'node-1' })
  await row.locator('[data-title=Memory]', { hasText: /^\d+ MiB$/ }).waitFor()
  await row.locator('[data-title=Uptime]', { hasText: /^\d/ }).waitFor()
  await row.locator('[data-title=Version]', { hasText: /^\d+\.\d+/ }).waitFor()
  await view.shows('#charts figcaption', /^Subscribers1$/)
  t.strictSame(view.errors, [])
  view.close()
})

test('pages of members and of observers show observers as ready', async (t) => {
  const first = await startNode(t, { name: 'node-1', secret })
  const second = await startNode(t, { name: 'node-2', secret, join: joinList(first) })
  const observer = await startNode(t, { name: 'web-1', secret, observe: [second.address] })
  const other = await startNode(t, { name: 'web-2', secret, observe: [second.address] })
  await until('the observers are ready', () => observer.ready && other.ready)
  for (const { url } of [first, observer]) {
    const view = await View.open(browser, url)
    await view.shows('#sentence', /^All 2 nodes and 2 observers are ready\.$/)
    await view.shows('#node-rows tr', /web-2ready \(observer\)/)
    await until('one link for each observer', async () => (await view.page.locator('#picture g.link').count()) === 3)
    view.close()
  }
})

test('with access control, the status page explains refusals and accepts a token', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret: signing, name: 'node-1' })
  const view = await View.open(browser, node.url)
  await view.shows('#sentence', /Enter a token/)
  t.ok(await view.page.isVisible('#token-form'))
  const use = async (token: string): Promise<void> => {
    if (!(await view.page.isVisible('#token-form'))) await view.page.click('#token-button')
    await view.page.fill('#token', token)
    await view.page.click('#token-form button.main')
  }
  await use(await mint({ publish: ['other'], subscribe: ['a'], admin: true }))
  await view.shows('#sentence', /The node is ready\./)
  await view.follow('b')
  await view.shows('#follow-news', /403 forbidden: .*the token or API key has no permission to subscribe to "b"/)
  await use(await mint({ publish: ['a'], subscribe: ['a'], admin: true }))
  await view.follow('a')
  await view.shows('#follow-news', /^Connected to node-1$/)
  const bus = connect({ servers: [node.url], token: await mint({ publish: ['a'] }) })
  await bus.publish('a', { text: 'hello' })
  await bus.close()
  await view.shows('#tail li', /\{"text":"hello"\}/)
  t.match(
    await view.page.evaluate('JSON.stringify([localStorage.length, document.cookie, location.href])'),
    /^\[0,"","[^?#]*"\]$/,
  )
  await view.page.reload()
  await view.shows('#token-button', /Token ✓/)
  await view.page.click('#token-button')
  await view.page.click('#forget')
  t.equal(await view.page.evaluate('sessionStorage.length'), 0)
  t.strictSame(view.errors, [])
  view.close()

  const away = await View.open(browser, node.url, { extraHTTPHeaders: { 'X-Forwarded-For': '10.0.0.1' } })
  await away.shows('#sentence', /Enter a token/)
  await away.page.waitForSelector('#token-form')
  t.equal(await away.page.textContent('#token-news'), '', 'the form opens without an error')
  await away.page.fill('#token', 'wrong')
  await away.page.click('#token-form button.main')
  await away.shows('#token-news', /^Access denied: \w/)
  await away.page.fill('#token', await mint({ subscribe: ['a'] }))
  await away.page.click('#token-form button.main')
  await away.shows('#partial', /Limited view/)
  await away.shows('#channel-news', /^403 forbidden: only an admin may see this/)
  await away.page.click('#token-button')
  await away.page.fill('#token', await mint({ admin: true }))
  await away.page.click('#token-form button.main')
  await away.shows('#sentence', /The node is ready\./)
  await away.shows('#node-rows th', /^node-1$/)
  await away.page.reload()
  await away.shows('#node-rows th', /^node-1$/)
  t.notOk(await away.page.isVisible('#token-form'), 'the token is sent from the first time on')
  t.strictSame(away.errors, [])
  away.close()
})

const hostile = [
  '<img src=x onerror=alert(1)>',
  '"><script>alert(1)</script>',
  'abc\u202egnp.exe',
  `${'w'.repeat(256)}`,
  '{{1+1}}',
  '__proto__',
]

test('channel names and messages are shown as text, never as HTML', async (t) => {
  const node = await startNode(t, { name: `<b onclick=alert(1)>${'n'.repeat(100)}` })
  const view = await View.open(browser, node.url, { viewport: { width: 360, height: 740 } })
  for (const name of hostile)
    await publish(node, name, { text: `${name}</code><script>alert(2)</script>`, [name]: name })
  await view.shows('#channel-rows th', /^__proto__$/)
  const names = await view.page.locator('#channel-rows th').allTextContents()
  t.strictSame([...names].sort(), hostile.map((name) => name.replace('\u202e', '\\u202e')).sort())
  for (const name of hostile.slice(0, 3)) {
    const seen = name.replace('\u202e', '\\u202e')
    await view.page.locator('#channel-rows button', { hasText: seen }).click()
    await view.page.locator('#tail li', { hasText: '<script>alert(2)</script>' }).waitFor()
    t.equal(await view.page.inputValue('#channel'), seen)
  }
  await publish(node, 'large', { text: 'x'.repeat(2 ** 20 - 100) })
  await view.follow('large')
  await view.shows('#tail li', /x{100} … \(1024 KiB in total\)$/)
  await view.follow('busy')
  await view.shows('#follow-news', /^Connected/)
  await Promise.all(Array.from({ length: 400 }, (_, n) => publish(node, 'busy', { n })))
  await publish(node, 'busy', { n: 'last' })
  await view.shows('#tail li', /"last"/)
  t.equal(await view.page.locator('#tail li').count(), 200)
  t.equal(await view.page.locator('img, iframe, body > script + script').count(), 0)
  t.equal(await view.overhang(), 0, 'and nothing sticks out')
  t.strictSame(view.errors, [])
  view.close()
})

test('the status page follows a pattern from the newest message of each channel', async (t) => {
  const node = await startNode(t)
  for (const n of [1, 2]) await publish(node, 'user:a', { n })
  const view = await View.open(browser, node.url)
  await view.follow('user:*')
  await view.shows('#tail li', /user:a +\{"n":2\}/)
  await publish(node, 'user:b', { n: 3 })
  await view.shows('#tail li', /user:b +\{"n":3\}/)
  t.equal(await view.page.locator('#tail li').count(), 2)
  await view.page.click('#stop')
  t.notOk(await view.page.isVisible('#tail'))
  t.strictSame(view.errors, [])
  view.close()
})

test('the status page works on a phone, in dark mode, with a keyboard and with a screen reader', async (t) => {
  for (const [colorScheme, width] of [
    ['light', 1280],
    ['dark', 360],
  ] as const) {
    // Each round needs a node without channels, because a listed channel is one more stop for the Tab key.
    const node = await startNode(t, { name: 'node-1' })
    const view = await View.open(browser, node.url, { colorScheme, viewport: { width, height: 740 } })
    await view.shows('#sentence', /The node is ready\./)
    const keys = view.page.keyboard
    for (let i = 0; i < 4; i++) await keys.press('Tab')
    t.equal(await view.page.evaluate('document.activeElement.id'), 'channel')
    await keys.type(`keys-${colorScheme}`)
    await keys.press('Enter')
    await view.shows('#follow-news', /^Connected to node-1$/)
    await publish(node, `keys-${colorScheme}`, { text: 'typed' })
    await view.shows('#tail li', /\{"text":"typed"\}/)
    await view.shows('#channel-rows th', new RegExp(`keys-${colorScheme}`))
    await view.page.click('#token-button')
    t.strictSame(await view.flaws(), [], `${colorScheme}, ${width} pixels wide`)
    t.equal(await view.overhang(), 0)
    const ground = await view.page.evaluate('getComputedStyle(document.body).backgroundColor')
    t.equal(ground, colorScheme === 'dark' ? 'rgb(13, 17, 23)' : 'rgb(243, 245, 248)')
    t.strictSame(view.errors, [])
    view.close()
  }
})

test('the status page ranks the channels of the cluster, and finds a user at another node', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const [first, second] = await startNodes(t, 2, { auth: 'jwt', jwtSecret })
  const token = await signToken({ sub: '<b>42', subscribe: 'user:*', publish: '*', admin: true }, jwtSecret)
  const bus = connect({ servers: [second?.url ?? ''], discover: false, token, onError: () => {} })
  t.teardown(() => bus.close())
  await Promise.all(Array.from({ length: 150 }, (_, i) => bus.publish(`user:${i}`, {})))
  await bus.publish('heavy', { text: 'x'.repeat(10_000) })
  await bus.subscribe('user:42', () => {}).ready
  await t.rejects(bus.subscribe('secret', () => {}).ready)
  const view = await View.open(browser, first?.url ?? '')
  await view.page.fill('#token', token)
  await view.page.keyboard.press('Enter')
  await view.shows('#channel-rows tr:first-child th', /^heavy$/)
  await view.shows('#top-tables', /<b>42/)
  await view.page.selectOption('#sort', 'subscribers')
  await view.shows('#channel-rows tr:first-child th', /^user:42$/)
  await view.page.fill('#user', '<b>42')
  await view.page.keyboard.press('Enter')
  await view.shows('#user-news', /^1 client connected\.$/)
  await view.shows('#user-tables', /node-2<b>42.*user:42.*no permission to subscribe to "secret"/)
  for (const width of [1280, 360]) {
    await view.page.setViewportSize({ width, height: 740 })
    t.strictSame(await view.flaws(), [])
    t.equal(await view.overhang(), 0)
  }
  view.close()
})

test('at --admin-listen, the status page shows the state and names the client port', async (t) => {
  const admin = `${host}:${await freePort()}`
  const node = await startNode(t, { name: 'node-1', adminListen: admin })
  const view = await View.open(browser, `http://${admin}`)
  await view.shows('#sentence', /The node is ready\./)
  await publish(node, 'a', {})
  await view.shows('#channel-rows th', /^a$/)
  await view.follow('a')
  await view.shows('#follow-news', new RegExp(`Open this page at ${node.url} instead`))
  t.strictSame(
    view.errors.filter((error) => !/blocked by CORS policy|^WebSocket connection .* 404$/.test(error)),
    [],
  )
  view.close()
})

test('the footer of the status page shows only links that work', async (t) => {
  const admin = `${host}:${await freePort()}`
  const guarded = { auth: 'jwt', jwtSecret: signing } as const
  const cases = [
    [(await startNode(t)).url, 'Live demo,Status as JSON,Metrics,OpenAPI'],
    [(await startNode(t, { ...guarded, adminListen: admin })).url, 'OpenAPI'],
    [`http://${admin}`, 'Status as JSON,Metrics,OpenAPI'],
    [(await startNode(t, { ...guarded, example: true })).url, 'Live demo,OpenAPI'],
  ] as const
  for (const [url, expected] of cases) {
    const view = await View.open(browser, url)
    const links = view.page.locator('footer a:visible')
    if (/token/.test(await view.shows('#sentence', /ready|token/))) {
      t.equal(`${await links.allTextContents()}`, expected, 'before the login')
      await view.page.fill('#token', await mint({ admin: true }))
      await view.page.keyboard.press('Enter')
      await view.shows('#sentence', /ready/)
    }
    t.equal(`${await links.allTextContents()}`, expected)
    for (const link of await links.all()) t.ok((await fetch(`${url}/${await link.getAttribute('href')}`)).ok)
    view.close()
  }
})

test('an open status page finds nodes that join later', async (t) => {
  const founder = await startNode(t, { name: 'node-1', secret })
  const port = new URL(founder.url).port
  const view = await View.open(browser, `http://localhost:${port}`)
  await view.shows('#sentence', /The node is ready/)
  await startNode(t, { name: 'node-2', secret, join: joinList(founder) })
  await view.shows('#sentence', /^All 2 nodes are ready\.$/)
  t.strictSame(view.errors, [])
  view.close()
})
