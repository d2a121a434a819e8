import { spawn } from 'node:child_process'
import { EventSource } from 'eventsource'
import type { Locator, Page } from 'playwright-core'
import tap, { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { host } from '../../support/free-port.js'
import { NodeClient } from '../../support/node-client.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { launch, openPage } from './view.js'

const browser = await launch(tap)

/** A node behind a connection that the test can cut. */
const stageBehindProxy = async (t: Test): Promise<{ server: NodeClient; proxy: TcpProxy; url: string }> => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { retryMs: 0 } } }))
  const proxy = await TcpProxy.open(t)
  proxy.lay(server.port)
  return { server, proxy, url: `http://${host}:${proxy.port}` }
}

test('eventsource from npm reconnects with the last id', async (t) => {
  const { server, proxy, url } = await stageBehindProxy(t)
  const got: string[] = []
  const positions: string[] = []
  const source = new EventSource(`${url}/main/bus/events?channel=a&from=earliest`)
  t.teardown(() => source.close())
  source.addEventListener('position', ({ data }) => positions.push(JSON.parse(data).cursor))
  source.addEventListener('message', ({ data, lastEventId }) => {
    t.equal(JSON.parse(data).message.message_id, lastEventId)
    got.push(lastEventId)
  })
  const ids = [await server.publish('a', { n: 0 })]
  await until('it has the first', () => got.length === 1)
  proxy.cut()
  ids.push(await server.publish('a', { n: 1 }))
  await until('it has the second', () => got.length === 2)
  t.strictSame(got, ids)
  t.strictSame(positions, ['earliest', ids[0]], 'it came back with the id')
})

test('curl -N shows each event immediately', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const curl = spawn(requirePackage('curl'), ['-sN', `${server.node.url}/main/bus/events?channel=a`])
  t.teardown(() => curl.kill())
  let text = ''
  curl.stdout.on('data', (bytes: Buffer) => {
    text += bytes.toString()
  })
  await until('the position', () => /^event: position\ndata: .*\nid: 1\./m.test(text))
  const id = await server.publish('a', { n: 1 })
  const event = `data: {"channel":"a","message":{"message_id":"${id}","n":1}}\nid: ${id}\n\n`
  await until('the message', () => text.includes(event))
})

/** A script for a page. It subscribes with the browser's own classes and keeps the events for the test. */
const pageScripts = {
  EventSource: `
    const source = new EventSource('/main/bus/events?channel=a')
    source.onmessage = ({ data }) => seen.push(JSON.parse(data).message.n)
    source.addEventListener('position', () => seen.push('position'))`,
  WebSocket: `
    let cursor = 'now'
    const follow = () => {
      const socket = new WebSocket(location.href.replace('http', 'ws') + 'main/bus/socket', 'carillon.v1')
      socket.onopen = () => socket.send(JSON.stringify({ type: 'subscribe', subscription: 1, channels: ['a'], from: cursor }))
      socket.onmessage = ({ data }) => {
        const told = JSON.parse(data)
        cursor = told.cursor ?? told.message.message_id
        if (told.type === 'subscribed') seen.push('position')
        if (told.type === 'message') seen.push(told.message.n)
      }
      socket.onclose = follow
    }
    follow()`,
}

test('a browser resumes without the client library', async (t) => {
  for (const [name, script] of Object.entries(pageScripts)) {
    await t.test(`its ${name} reconnects after a cut`, async (t) => {
      const { server, proxy, url } = await stageBehindProxy(t)
      const page = await openPage(t, browser)
      await page.goto(`${url}/`)
      await page.evaluate(`globalThis.seen = []; ${script}`)
      await sees(page, 1)
      await server.publish('a', { n: 0 })
      await sees(page, 2)
      proxy.cut()
      await server.publish('a', { n: 1 })
      t.strictSame(await sees(page, 4), ['position', 0, 'position', 1])
    })
  }
})

test('the example shows each message once and as text, also after a lost connection', async (t) => {
  const [one, two] = (await startNodes(t, 2)) as [NodeRuntime, NodeRuntime]
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(one.url).port))
  const near = await openPage(t, browser)
  const far = await openPage(t, browser)
  const errors: unknown[] = []
  for (const page of [near, far]) page.on('pageerror', (error) => errors.push(error))
  await near.goto(`http://${host}:${proxy.port}/example?channel=caf%C3%A9`)
  await far.goto(`${two.url}/example?channel=caf%C3%A9`)
  const say = async (page: Page, person: string, text: string): Promise<void> => {
    await page.getByLabel(`Message from ${person}`).fill(text)
    await page.getByLabel(`Message from ${person}`).press('Enter')
  }
  const listOf = (page: Page): Locator => page.getByLabel('Messages that Ann sees').locator('li:not(.note)')
  await say(near, 'Ann', '<b>hello</b>')
  await listOf(far).getByText('<b>hello</b>').waitFor()
  proxy.cut()
  await say(far, 'Ben', 'hello yourself')
  for (const page of [near, far]) await listOf(page).getByText('hello yourself').waitFor()
  t.strictSame(await listOf(near).allTextContents(), ['<b>hello</b>', 'Benhello yourself'])
  t.strictSame(await listOf(far).allTextContents(), ['<b>hello</b>', 'Benhello yourself'])
  t.strictSame(errors, [])
})

const sees = (page: Page, count: number): Promise<unknown> =>
  until(`the page sees ${count}`, async () => {
    const seen = await page.evaluate<unknown[]>('seen')
    return seen.length >= count ? seen : undefined
  })
