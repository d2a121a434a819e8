// The controls of the status page, and how it shows states that are rare in a real cluster.
import type { Route } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import { publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, View } from './view.js'

const browser = await launch(tap)

const open = async (t: Test) => {
  const node = await startNode(t, { name: 'node-1' })
  const view = await View.open(browser, node.url)
  t.teardown(() => view.close())
  await view.shows('#sentence.good', /^The node is ready\.$/)
  return { node, view, page: view.page }
}

test('the form for a token keeps the focus in place, and never leaves the token on the screen', async (t) => {
  const { page } = await open(t)
  const focused = () => page.evaluate('document.activeElement.id')
  t.equal(await page.getAttribute('#token-button', 'aria-label'), 'Token: not set')
  await page.click('#token-button')
  t.equal(await page.getAttribute('#token-button', 'aria-expanded'), 'true')
  t.equal(await focused(), 'token')
  await page.keyboard.type('secret\n')
  t.equal(await page.isVisible('#token-form'), false)
  t.equal(await page.inputValue('#token'), '')
  t.equal(await focused(), 'token-button')
  t.equal(await page.getAttribute('#token-button', 'aria-label'), 'Token: set')
})

test('the list of channels has figures, follows the filter, and says why it is empty', async (t) => {
  const { node, view, page } = await open(t)
  await view.shows('#channel-news:not(.bad)', /^No active channels yet\.$/)
  for (const channel of ['a', 'a', 'b']) await publish(node, channel, { channel })
  await view.shows('#channel-rows [data-title=Retained]', /^2$/)
  await page.fill('#filter', 'a')
  await page.press('#filter', 'Enter')
  await view.shows('#top-tables', /Top tenants on a/)
  t.equal(await page.isVisible('#tail'), false, 'the filter opens no live messages')
  await view.follow('a')
  await view.follow('b')
  await view.shows('#tail bdi', /^\{"channel":"b"\}$/)
  t.equal(await page.locator('#tail li').count(), 1, 'the former channel is gone')
  await page.fill('#filter', 'nothing')
  await view.shows('#channel-news', /^No matching channels/)
})

test('a channel keeps the focus and its button while the figures change', async (t) => {
  const { node, view, page } = await open(t)
  await publish(node, 'b', {})
  await page.selectOption('#sort', 'bytes')
  await page.focus('#channel-rows button:has-text("b")')
  await publish(node, 'b', {})
  await publish(node, 'c', { text: 'x'.repeat(999) })
  await view.shows('#channel-rows [data-title=Retained]', /^2$/)
  await view.shows('#channel-rows tr:first-child button', /^c$/)
  await page.keyboard.press('Enter')
  t.equal(await page.inputValue('#channel'), 'b')
})

test('a channel keeps the focus when it rises', async (t) => {
  const { node, view, page } = await open(t)
  await publish(node, 'b', {})
  await publish(node, 'c', { text: 'x'.repeat(99) })
  await page.selectOption('#sort', 'bytes')
  await view.shows('#channel-rows tr:first-child button', /^c$/)
  await page.focus('#channel-rows button:has-text("b")')
  await publish(node, 'b', { text: 'x'.repeat(999) })
  await view.shows('#channel-rows tr:first-child button', /^b$/)
  t.equal(await page.locator('#channel-rows tr:first-child button:focus').count(), 1)
})

test('a long name takes one line, on which its end is visible', async (t) => {
  const { node, view, page } = await open(t)
  const long = `response:${'user'.repeat(20)}:${crypto.randomUUID()}`
  for (const channel of ['a', long]) await publish(node, channel, {})
  await view.shows('#channel-rows th', new RegExp(`^${long}$`))
  await view.shows('#channel-rows th', /^a$/)
  for (const width of [1360, 900, 390]) {
    await page.setViewportSize({ width, height: 800 })
    const heights = "[...document.querySelectorAll('#channel-rows th')].map((cell) => cell.clientHeight)"
    const overflow =
      "[...document.querySelectorAll('#channel-rows th')].map((cell) => cell.scrollWidth - cell.clientWidth)"
    t.equal(new Set(await page.evaluate<number[]>(heights)).size, 1, `${width} pixels wide`)
    t.strictSame([await page.evaluate(overflow), await view.overhang()], [[0, 0], 0])
  }
})

test('the list of channels is requested less often while responses are slow, but not after a single stall', async (t) => {
  const { node, view, page } = await open(t)
  const requests: Route[] = []
  await page.goto('about:blank')
  await page.clock.install({ time: 0 })
  await page.clock.pauseAt(3_600_000)
  await page.route('**/top?*', (route) => void requests.push(route))
  await page.goto(node.url)
  const respondAfterTenSeconds = async (channel: string) => {
    const request = await until(`the page sends a request before it shows ${channel}`, () => requests.shift())
    await publish(node, channel, {})
    await page.clock.fastForward(10_000)
    await request.continue()
    await view.shows('#channel-rows th', new RegExp(`^${channel}$`))
  }
  await respondAfterTenSeconds('a')
  await page.clock.fastForward(2000)
  await respondAfterTenSeconds('b')
  await page.clock.fastForward(19_000)
  // A request that the page has already sent reaches the test before this request returns.
  await page.evaluate('fetch("cluster").then(() => {})')
  t.equal(requests.length, 0)
  await page.clock.fastForward(1000)
  await respondAfterTenSeconds('c')
})

test('the figures of a node stay on one line beside the picture', async (t) => {
  const { node, view, page } = await open(t)
  const version = '1.0.0-rc.9+abcdef0-dirty'
  const gauges = { resident_bytes: 1130 * 2 ** 20, uptime_seconds: 100 * 86_400 }
  await page.route('**/cluster', (route) => route.fulfill({ json: { ...node.status(), gauges, version } }))
  await view.shows('#node-rows [data-title=Memory]', /^1130 MiB$/)
  const countLines = `[...document.querySelectorAll('#node-rows td')].map((cell) => {
    const range = new Range()
    range.selectNodeContents(cell)
    return range.getClientRects().length
  })`
  for (const width of [1120, 1200]) {
    await page.setViewportSize({ width, height: 800 })
    t.strictSame(await page.evaluate(countLines), Array(8).fill(1), `${width} pixels`)
    t.equal(await view.overhang(), 0)
  }
})

test('the page shows warnings, workers, broken links and the loss of all nodes', async (t) => {
  const { node, view, page } = await open(t)
  t.equal(await page.textContent('#node-titles th'), 'Node')
  t.equal(await page.textContent('#node-rows .good'), 'ready')
  t.equal(await page.textContent('#node-rows [data-title=Subscribers]'), '0')
  t.equal(await page.textContent('#node-rows [data-title=Workers]'), 'none')
  t.equal(await page.textContent('#coverage'), '')
  const status = node.status()
  const report = (changes: object) =>
    page.route('**/cluster', (route) => route.fulfill({ json: { ...status, ...changes } }))

  await report({ warnings: ['it is full'], workers: [{ ready: true }, { ready: false }] })
  await view.shows('#sentence.warn', /^The node is ready\. Warning: it is full\.$/)
  await view.shows('#node-rows [data-title=Workers]', /^1 of 2$/)

  const [own] = status.members
  const other = (name: string, more: object) => ({ ...own, id: name, name, url: '', self: false, ...more })
  const members = [own, other('node-2', { unheard: [own?.id] }), other('node-3', { state: 'down', heard_ms: 5000 })]
  await report({ members, warnings: ['it is full'] })
  await view.shows('#sentence.bad', /^2 of 3 nodes ready: node-3 is down\.$/)
  t.equal(await page.textContent('#node-rows .bad'), 'down for 5 s')
  t.match(await page.textContent('#picture-title'), 'Broken links: 1.')
  t.strictSame(await page.locator('#picture .name').allTextContents(), ['node-1', 'node-2', 'node-3'])
  t.strictSame(await page.locator('#picture .note').allTextContents(), ['', '', 'down'])
  const labelYs = await Promise.all((await page.locator('#picture .name').all()).map((each) => each.getAttribute('y')))
  t.strictSame(labelYs.map(Number).map(Math.sign), [-1, 1, 1], 'labels face away from the links')
  const placed = ['[viewBox]', ' .disc[r]', ' .glyph[d]', ' .name[y]', ' .note[y]', ' .wire[x1]', ' .cut[transform]']
  for (const part of placed) t.not(await page.locator(`#picture${part}`).count(), 0, part)

  await report({ unready: 'NATS is away', log: { kind: 'jetstream', state: 'away', streams: [] } })
  await view.shows('#sentence.bad', /^This node is not ready: NATS is away\.$/)
  await view.shows('#jetstream.bad', /^JetStream is disconnected$/)

  await page.route('**/cluster', (route) => route.abort())
  await view.shows('.lost #sentence.bad', /^No node is reachable/)
  t.equal(await page.title(), 'Carillon')
})

test('the page dates no replayed message, and calls no unreachable node ready', async (t) => {
  const { node, view, page } = await open(t)
  await publish(node, 'a', { age: 'old' })
  await view.follow('a')
  await view.shows('#tail li', /old/)
  await publish(node, 'a', { age: 'new' })
  await view.shows('#tail li', /new/)
  t.match(await page.locator('#tail time').allTextContents(), [/^\d\d:\d\d:\d\d$/, /^earlier$/])
  await node.close()
  await view.shows('#node-rows [data-title=State]', /^not reachable$/)
})

test('the search finds anonymous clients, ignores spaces, and sets the refusals of strangers apart', async (t) => {
  const { node, view, page } = await open(t)
  await view.follow('a')
  await view.shows('#follow-news', /^Connected/)
  await page.press('#user', 'Enter')
  await view.shows('#user-news', /^1 client connected/)

  await publish(node, '', {}, 400)
  await page.fill('#user', 'ann ')
  const [request] = await Promise.all([page.waitForRequest('**/clients?*'), page.press('#user', 'Enter')])
  t.equal(new URL(request.url()).searchParams.get('user'), 'ann')
  await view.shows('#user-news', /^0 clients/)
  t.match(await page.locator('#user-tables caption').allTextContents(), [/unidentified clients/])
})

test('a shortened token is refused in its form', async (t) => {
  const { view, page } = await open(t)
  await page.click('#token-button')
  await page.fill('#token', 'eyJ…abc')
  await page.press('#token', 'Enter')
  await view.shows('#token-news', /only ASCII/)
  t.equal(await page.getAttribute('#token-button', 'aria-label'), 'Token: not set')
})

test('the page fits a window of 320 pixels', async (t) => {
  const { node, view, page } = await open(t)
  await publish(node, 'a', {})
  await view.shows('#channel-rows th', /^a$/)
  await page.setViewportSize({ width: 320, height: 800 })
  t.equal(await view.overhang(), 0)
})
