import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Locator } from 'playwright-core'
import { type Test, test } from 'tap'
import { demoResponse } from '../../../src/tools/cli/demo-backend.js'
import { ClusterCommand } from '../../support/node-processes.js'
import { publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { launch, typeUntilShown, View } from './view.js'

/** Serves a page at another port of this machine. */
const serve = async (t: Test, html: string): Promise<string> => {
  const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(html))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => server.close())
  return `http://localhost:${(server.address() as AddressInfo).port}`
}

test('the example page stops a node, and its chat continues', async (t) => {
  const cluster = await ClusterCommand.start(t, 3)
  const [one = ''] = cluster.urls
  const browser = await launch(t)
  const view = await View.open(browser, `${one}/example`)
  const person = (name: string): Locator => view.page.getByRole('region', { name, exact: true })
  const say = async (name: string, text: string): Promise<void> => {
    await view.page.getByLabel(`Message from ${name}`).fill(text)
    await view.page.getByLabel(`Message from ${name}`).press('Enter')
    for (const each of ['Ann', 'Ben']) await person(each).locator('li', { hasText: text }).waitFor()
  }
  await person('Ann')
    .getByText(/^Connected to node-[23]$/)
    .waitFor()
  for (const each of ['Ann', 'Ben']) await person(each).getByText('Online: Ann, Ben').waitFor()
  await typeUntilShown(view.page.getByLabel('Message from Ann'), 'b', person('Ben').getByText('Ann is typing…'))
  await say('Ann', 'before')
  await person('Ben').getByText('Ann is typing…').waitFor({ state: 'hidden' })
  const stopped = (await person('Ben').locator('.stop').textContent())?.replace('Stop ', '')
  t.match(stopped, /^node-[23]$/)
  await person('Ben').locator('.stop').click()
  await person('Ben')
    .getByText(/^Reconnected to node-\d/)
    .waitFor()
  await cluster.cli.shows(new RegExp(`${stopped} was stopped .*; restarting it in 8 s`), 'stderr')
  await say('Ben', 'after')
  await view.shows('#summary', /^2 messages sent\. Ann and Ben received each one exactly once, in the same order\.$/)
  for (const colorScheme of ['light', 'dark'] as const) {
    await view.page.emulateMedia({ colorScheme })
    t.strictSame(await view.flaws(), [], colorScheme)
  }

  const source = (await view.page.locator('#source').textContent()) ?? ''
  const copy = await View.open(browser, await serve(t, source))
  await copy.shows('li', /^before$/)
  await copy.page.locator('input').fill('from a copy')
  await copy.page.locator('input').press('Enter')
  await person('Ann').locator('li', { hasText: 'from a copy' }).waitFor()
  t.strictSame([...view.errors, ...copy.errors], [])
})

test('the example page can be reloaded after any of its buttons has stopped a node', async (t) => {
  const cluster = await ClusterCommand.start(t, 3)
  const view = await View.open(await launch(t), `${cluster.urls[0]}/example`)
  const ann = view.page.getByRole('region', { name: 'Ann', exact: true })
  await ann.getByLabel('Message from Ann').fill('before')
  await ann.getByLabel('Message from Ann').press('Enter')
  await ann.locator('li', { hasText: 'before' }).waitFor()
  await ann.locator('.stop').click()
  await cluster.cli.shows(/was stopped from the demo page/, 'stderr')
  t.notMatch(cluster.cli.stderr, /node-1 was stopped/)

  await view.page.reload()
  await ann.locator('li', { hasText: 'before' }).waitFor()
  // With one node down, Ann uses the node that serves the page. On a slow machine, that node may be back already.
  await view.page.locator('.stop:visible[aria-disabled=false]').first().waitFor()
  t.strictSame(
    await view.page.locator('.stop:visible[aria-disabled=false]', { hasText: 'node-1' }).allTextContents(),
    [],
  )
})

test("the example page's response survives a reload and a stopped node, and only one node stops at a time", async (t) => {
  const cluster = await ClusterCommand.start(t, 3)
  const [one = ''] = cluster.urls
  const view = await View.open(await launch(t), `${one}/example`, { viewport: { width: 390, height: 800 } })
  const { page } = view
  const assistant = page.getByRole('region', { name: 'Assistant' })
  // A slow machine could finish a response before the test has acted. The test then asks again.
  await until('a response has survived both', async () => {
    await assistant.getByRole('button', { name: 'Ask' }).click()
    await view.shows('#response', /^Nothing is lost/)
    await page.reload()
    await view.shows('#response', /^Nothing is lost/)
    await page.evaluate("document.querySelector('#assistant .stop:not([hidden])')?.click()")
    const state = await view.shows('#response-state', /^(Complete|Incomplete)/)
    t.equal(await page.textContent('#response'), demoResponse)
    return state.startsWith('Complete, after a reload and a switch of nodes.')
  })
  t.match(cluster.cli.stderr, /node-\d was stopped from the demo page/)
  t.equal(await view.overhang(), 0)
  t.strictSame([view.errors, await view.flaws()], [[], []])

  // Ben may have moved to the node that serves the page, which no button stops. A reload gives him another node.
  await page.reload()
  await page.getByRole('region', { name: 'Ben', exact: true }).locator('.stop').click()
  await page.locator('#nodes li', { hasText: /down|suspect/ }).waitFor()
  t.equal(await page.locator('.stop:visible[aria-disabled=false]').count(), 0)
})

test('the example page invents no gap, lets the user read on, and keeps a message during an outage', async (t) => {
  const node = await startNode(t, { retentionCount: 40 })
  for (let n = 0; n < 50; n++) await publish(node, 'demo', { name: 'Cy', text: `old ${n}` })
  const view = await View.open(await launch(t), `${node.url}/example`)
  const ann = view.page.getByRole('region', { name: 'Ann', exact: true })
  await ann.getByText('old 49').waitFor()
  t.equal(await ann.getByText('Gap').count(), 0)

  await view.page.evaluate("document.querySelector('.messages').scrollTo(0, 0)")
  await publish(node, 'demo', { name: 'Cy', text: 'newest' })
  await ann.getByText('newest').waitFor()
  t.equal(await view.page.evaluate("document.querySelector('.messages').scrollTop"), 0)

  await node.close()
  await ann.getByLabel('Message from Ann').fill('keep me')
  await ann.getByLabel('Message from Ann').press('Enter')
  await view.shows('.unsent', /keep me/)
  await view.shows('#nodes li:not(.good)', /not reachable/)
})

test('the example page says that a response has expired, and why a node cannot be stopped', async (t) => {
  const cluster = await ClusterCommand.start(t, 3)
  const view = await View.open(await launch(t), `${cluster.urls[0]}/example#response-gone`)
  const { page } = view
  await view.shows('#response-state', /has expired/)
  await page.press('#ask', 'Enter')
  await view.shows('#response', /^Nothing is lost/)
  t.equal(await page.locator('#ask:focus[aria-disabled=true]').count(), 1, 'Ask keeps the focus')
  await page.locator('.person .stop').first().click({ trial: true })
  await page.locator('.person .stop').first().press('Enter')
  await view.shows('.person .obstacle', /One node at a time/)
  t.equal(await page.locator('.stop:focus[aria-disabled=true]').count(), 1, 'Stop keeps the focus')
  t.strictSame([view.errors, await view.flaws()], [[], []])
})
