// The guide's Next.js application in two tabs of Chromium, with PostgreSQL, tokens that expire, and three nodes behind
// HAProxy. Each step goes on with the chat of the step before.
import { isToolUIPart, type UIMessage } from 'ai'
import pg from 'pg'
import type { Page } from 'playwright-core'
import { type Test, test } from 'tap'
import { turnStatusOf } from '../../../src/sdk/ai-sdk/index.js'
import { apiKey, jwtSecret } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { startProxy } from '../proxies/proxy.js'
import { Site } from '../tryton/site.js'
import { becomes, guide, summaryOf, textOf } from './chats.js'
import { startModel } from './model.js'
import { buildApp, serverlessGuide } from './next-app.js'

/** Starts nodes at which the backend's key has only the permissions that the guide to Next.js gives it. */
const startCluster = async (t: Test, site: Site): Promise<ProcessCluster> => {
  const [permissions] = /name=app [^"]+/.exec(serverlessGuide('> api-keys')) ?? []
  const keys = site.write('api-keys', `${apiKey} ${permissions}\n`)
  const auth = ['--auth', 'jwt', '--jwt-leeway', '0', '--api-key-file', keys, '--cors-origin', '*']
  const flags = [...auth, '--channel-retention', 'response:*=100000:1h', ...suspectFlags]
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  return cluster
}

/** The text that the guide's component must show for a saved message. */
const renderingOf = (message: UIMessage): string => {
  const calls = message.parts.filter(isToolUIPart).map(({ type, input, errorText, state }) => {
    const buttons = state === 'approval-requested' ? 'ApproveDeny' : ''
    return `${type} ${JSON.stringify(input)}: ${errorText ?? state}${buttons}`
  })
  const note = turnStatusOf(message) === 'complete' ? '' : 'This answer is incomplete.'
  return `${textOf(message)}${calls.join('')}${note}`
}

const click = (page: Page, name: string): Promise<void> => page.click(`button:text-is("${name}")`)

const send = async (page: Page, text: string): Promise<void> => {
  await page.fill('input', text)
  await click(page, 'Send')
}

/** Loads a page, and waits for its first request to the route, which shows that React handles its input. */
const load = async (page: Page, url?: string): Promise<void> => {
  await (url === undefined ? page.reload() : page.goto(url))
  await page.waitForFunction("performance.getEntriesByType('resource').some(({ name }) => name.includes('/api/chat?'))")
}

const alertsOf = (page: Page): Promise<string[]> => page.locator('main [role=alert]').allTextContents()

test('every tab shows what PostgreSQL has', async (t) => {
  const site = await Site.withPostgres(t)
  const databaseUrl = `${site.databaseUrl}/postgres`
  const db = new pg.Client(databaseUrl)
  await db.connect()
  t.teardown(() => db.end())
  await db.query(guide('CREATE TABLE chats'))

  const cluster = await startCluster(t, site)
  const model = await startModel(t)
  const app = await buildApp(t, {
    NEXT_PUBLIC_CARILLON_SERVERS: await startProxy(site, 'haproxy', cluster.urls),
    CARILLON_JWT_SECRET: jwtSecret,
    CARILLON_API_KEY: apiKey,
    DATABASE_URL: databaseUrl,
    MODEL_URL: model.url,
  })
  let backend = await app.deploy()

  const browser = await launch(t)
  const first = await openPage(t, browser)
  const second = await first.context().newPage()
  const tabs = [first, second]
  const pageErrors: string[] = []
  first.context().on('weberror', (error) => pageErrors.push(error.error().message))
  for (const page of tabs) await load(page, `${app.url}/chats/support`)

  const loadSaved = async (): Promise<UIMessage[]> =>
    (await db.query("SELECT messages FROM chats WHERE id = 'support'")).rows[0]?.messages ?? []

  /** Waits until both tabs show a running turn, and end with these texts. */
  const bothStream = async (...texts: string[]): Promise<void> => {
    for (const page of tabs) {
      await becomes(async () => (await page.locator('article p').allTextContents()).slice(-texts.length), texts)
      await page.waitForSelector('button:text-is("Stop")')
    }
  }

  /** Waits until the saved chat ends with these summaries, and both tabs show all of it and accept a question. */
  const endsWith = async (t: Test, ...summaries: string[]): Promise<void> => {
    await becomes(async () => (await loadSaved()).slice(-summaries.length).map(summaryOf), summaries)
    const expected = (await loadSaved()).map(renderingOf)
    for (const page of tabs) {
      await becomes(() => page.locator('article').allTextContents(), expected)
      await page.waitForSelector('button:text-is("Send"):enabled')
    }
    t.strictSame(pageErrors, [], `both tabs show the saved chat, which ends with ${JSON.stringify(summaries)}`)
  }

  const hasNoAlerts = async (t: Test): Promise<void> => {
    t.strictSame(await Promise.all(tabs.map(alertsOf)), [[], []], 'no tab shows an error')
  }

  /** Asks a question, and returns its model call once both tabs show the answer's first word. */
  const begin = async (page: Page, question: string) => {
    await send(page, question)
    const call = await model.calls.next()
    call.send('text', 'One')
    await bothStream(question, 'One')
    return call
  }

  const requestRefund = async (t: Test, order: string): Promise<void> => {
    const call = await begin(first, `Refund order ${order}`)
    call.requestRefund(order)
    await endsWith(t, `Refund order ${order}`, 'One [approval-requested]')
  }

  // After a failed step, each later step would only wait for its time limit.
  const step = async (title: string, run: (t: Test) => Promise<void>): Promise<void> => {
    if (t.passing()) await t.test(title, run)
  }

  await step('a question appears in the other tab before its answer begins', async (t) => {
    await send(first, 'Hello')
    const call = await model.calls.next()
    await bothStream('Hello', '')
    call.send('text', 'One')
    await bothStream('Hello', 'One')
    call.finish(' two')
    await endsWith(t, 'Hello', 'One two')
    await hasNoAlerts(t)
  })

  await step('an answer survives a reload of the tab that has asked', async (t) => {
    const call = await begin(second, 'Reload')
    await load(second)
    call.send('text', ' two')
    await bothStream('Reload', 'One two')
    call.finish(' three')
    await endsWith(t, 'Reload', 'One two three')
    await hasNoAlerts(t)
  })

  await step('an answer goes on while each node is killed in turn', async (t) => {
    const call = await begin(first, 'Kill')
    let text = 'One'
    for (const node of cluster.nodes) {
      text += ` ${node.name}`
      call.send('text', ` ${node.name}`)
      await node.kill()
      await bothStream('Kill', text)
      node.start()
      await cluster.joined()
    }
    call.finish(' end')
    await endsWith(t, 'Kill', `${text} end`)
    await hasNoAlerts(t)
  })

  await step('a refund that both tabs approve runs once, whenever they reload', async (t) => {
    await requestRefund(t, '17')
    await load(first)
    await endsWith(t, 'One [approval-requested]')
    const passFirst = await app.hold('POST', () => click(first, 'Approve'))
    const passSecond = await app.hold('POST', () => click(second, 'Approve'))
    passFirst()
    passSecond()
    const refund = await model.refunds.next()
    await until('one tab is refused', async () => (await Promise.all(tabs.map(alertsOf))).flat().length === 1)

    for (const page of tabs) await load(page)
    refund.finish()
    const call = await model.calls.next()
    call.finish(' refund')
    await endsWith(t, 'One refund [output-available]')
    for (const page of tabs) await load(page)
    await endsWith(t, 'One refund [output-available]')
    t.strictSame(
      model.refunds.all.map(({ body }) => body),
      ['17'],
    )
  })

  await step('the watching tab stops an answer, and asks again before the stop has arrived', async (t) => {
    const stopped = await begin(first, 'Stop')
    const passStop = await app.hold('DELETE', () => click(second, 'Stop'))
    await send(second, 'Next')
    passStop()
    const call = await model.calls.next()
    await until('the first model call is aborted', () => stopped.isAborted)
    call.finish('Two')
    await endsWith(t, 'Stop', 'One (stopped)', 'Next', 'Two')
    await hasNoAlerts(t)
  })

  await step('a stale question returns to the input field, and can be sent again', async (t) => {
    const passSlow = await app.hold('POST', () => send(second, 'Slow'))
    await send(first, 'Fast')
    const fast = await model.calls.next()
    fast.finish('One')
    await becomes(async () => (await loadSaved()).slice(-2).map(summaryOf), ['Fast', 'One'])
    passSlow()
    await becomes(() => second.inputValue('input'), 'Slow')
    await endsWith(t, 'Fast', 'One')
    t.match(await alertsOf(second), [/has changed/])

    await click(second, 'Send')
    const slow = await model.calls.next()
    slow.finish('Two')
    await endsWith(t, 'Fast', 'One', 'Slow', 'Two')
    await hasNoAlerts(t)
  })

  await step('another user can neither read nor change the chat', async (t) => {
    const headers = { cookie: 'user=bob', 'content-type': 'application/json' }
    const message = { id: 'm1', role: 'user', parts: [{ type: 'text', text: 'Hello' }] }
    const question = JSON.stringify({ version: null, change: { type: 'question', message } })
    for (const method of ['GET', 'POST', 'DELETE']) {
      const body = method === 'POST' ? question : null
      t.equal((await fetch(`${app.url}/api/chat?id=support`, { method, headers, body })).status, 404, method)
    }

    const page = await openPage(t, browser)
    await page.context().addCookies([{ name: 'user', value: 'bob', url: app.url }])
    await load(page, `${app.url}/chats/support`)
    await becomes(() => alertsOf(page), ['There is no such chat.'])
    t.equal(await page.locator('article').count(), 0)
    await endsWith(t, 'Slow', 'Two')
  })

  await step('the old process of a deployment finishes and saves its answer', async (t) => {
    const call = await begin(first, 'Deploy')
    const old = backend
    backend = await app.deploy()
    old.process.kill('SIGTERM')
    const [oldUrl] = await old.shows(/http:\S+/)
    await until('the old process has stopped listening', () =>
      fetch(oldUrl, { method: 'HEAD' }).then(
        () => false,
        () => true,
      ),
    )
    await load(second)
    call.send('text', ' two')
    await bothStream('Deploy', 'One two')
    call.finish(' three')
    await endsWith(t, 'Deploy', 'One two three')
    await hasNoAlerts(t)
    t.equal((await old.ended).stderr, '', 'then it exits, and has never logged an error')
  })

  await step("a tool's exception is logged, and the user sees only a general text", async (t) => {
    await requestRefund(t, '20')
    await click(first, 'Approve')
    const refund = await model.refunds.next()
    refund.finish('secret')
    const call = await model.calls.next()
    call.finish(' failure')
    await endsWith(t, 'One failure [output-error]')
    t.notMatch(JSON.stringify(await loadSaved()), 'secret')
    await backend.shows(/secret/, 'stderr')
  })

  await step('a refund whose backend is killed has an unknown outcome, and is not repeated', async (t) => {
    await requestRefund(t, '18')
    await click(first, 'Approve')
    await model.refunds.next()
    await backend.kill()
    backend = await app.deploy()
    await endsWith(t, 'One [output-error] (lost)')

    const call = await begin(second, 'What now?')
    t.match(JSON.stringify(call.body), 'The outcome of this tool call is unknown', 'the model is told')
    call.finish(' moment')
    await endsWith(t, 'One [output-error] (lost)', 'What now?', 'One moment')
    t.equal(model.refunds.all.length, 3)
  })

  await step('clearChat empties both tabs', async (t) => {
    t.equal((await fetch(`${app.url}/api/clear`, { method: 'POST', body: 'support' })).status, 204)
    await endsWith(t)
  })

  await step('while all nodes are down, a saved chat loads, a question comes back, and clearChat works', async (t) => {
    const call = await begin(first, 'Before')
    call.finish(' two')
    await endsWith(t, 'Before', 'One two')
    await cluster.stop()
    await load(second)
    await endsWith(t, 'Before', 'One two')

    await send(first, 'During')
    const cleared = fetch(`${app.url}/api/clear`, { method: 'POST', body: 'other' })
    await until('the question is refused', async () => (await alertsOf(first)).length > 0)
    await becomes(() => first.inputValue('input'), 'During')
    t.equal((await cleared).status, 204)

    for (const node of cluster.nodes) node.start()
    await cluster.joined()
    const again = await begin(first, 'During')
    again.finish(' more')
    await endsWith(t, 'Before', 'One two', 'During', 'One more')
    await fetch(`${app.url}/api/clear`, { method: 'POST', body: 'support' })
    await endsWith(t)
    // The backend has logged the outage, and the next step expects an empty log.
    await backend.kill()
    backend = await app.deploy()
  })

  await step("in React's strict mode, nothing is sent twice, and no mount stops an answer", async (t) => {
    for (const page of tabs) await load(page, `${app.url}/strict#support`)
    const callsBefore = model.calls.all.length
    const call = await begin(first, 'Strict')
    await load(second)
    call.requestRefund('19')
    await endsWith(t, 'Strict', 'One [approval-requested]')

    await click(second, 'Deny')
    const denied = await model.calls.next()
    denied.send('text', ' two')
    await bothStream('Strict', 'One two')
    await click(first, 'Stop')
    await endsWith(t, 'Strict', 'One two [output-denied] (stopped)')
    await hasNoAlerts(t)
    t.strictSame([model.calls.all.length - callsBefore, model.refunds.all.length, backend.stderr], [2, 3, ''])
  })
})
