// The guide's FastAPI server under uvicorn, behind a route with the guide's `respond`.
import { isToolUIPart } from 'ai'
import { type Test, test } from 'tap'
import { type ChatRouteOptions, createChatRoute, type SavedChat } from '../../../src/sdk/ai-sdk/index.js'
import { Cli } from '../../support/cli.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { readExample } from '../docs/markdown.js'
import { callRoute, connectTo, guide, openTab, storeIn, summaryOf } from './chats.js'
import { startModel } from './model.js'

const secret = 'the secret of the agent'

/** The functions that the guide leaves to the application. */
const agent = (modelUrl: string): string => `
import asyncio
import json

import aiohttp


async def generate(messages):
    async with aiohttp.request('POST', '${modelUrl}/model', json=messages) as response:
        try:
            async for line in response.content:
                yield json.loads(line)
        except asyncio.CancelledError:
            print('cancelled', flush=True)
            raise


async def refund_order(user, order):
    async with aiohttp.request('POST', '${modelUrl}/refund', json={'user': user, 'order': order}) as response:
        await response.read()
        return 'refunded'
`

const startAgent = async (t: Test, modelUrl: string) => {
  requirePackage('python3-fastapi')
  const folder = t.testdir({ 'main.py': readExample('ai-chat/model_server.py'), 'agent.py': agent(modelUrl) })
  // With the default of a few seconds, uvicorn may close an idle connection just as `fetch` reuses it.
  const args = ['--app-dir', folder, '--timeout-keep-alive', '600', '--port', '0', 'main:app']
  const server = new Cli(args, { AGENT_SECRET: secret }, undefined, requirePackage('uvicorn'))
  t.teardown(() => server.kill())
  const [url] = await server.shows(/http:\S+(?= )/, 'stderr')
  return { server, url }
}

test('a FastAPI server responds for the route', async (t) => {
  const model = await startModel(t)
  const { server, url } = await startAgent(t, model.url)
  const bus = connectTo(t, (await startNode(t)).url)
  const option = guide('respond: (').replace('http://127.0.0.1:8000', url)
  const { respond }: ChatRouteOptions = Function('process', `return {${option}}`)({ env: { AGENT_SECRET: secret } })
  const chats = new Map<string, SavedChat>()
  const errors: unknown[] = []
  const route = createChatRoute({ bus, ...storeIn(chats), respond, onError: (error) => errors.push(error) })
  const { chat, transport, shows, isIdle } = openTab(t, 'support', {
    bus,
    fetch: (url, init) => callRoute(route, url, init),
  })

  const ask = (text: string) => {
    void chat.sendMessage({ text })
    return model.calls.next()
  }
  const endsWith = async (t: Test, summary: string): Promise<void> => {
    await shows(summary)
    await isIdle()
    t.strictSame(chats.get('support')?.messages.map(summaryOf), chat.messages.map(summaryOf), `${summary} is saved`)
  }
  const decide = async (t: Test, order: string, approved: boolean): Promise<void> => {
    const call = await ask(`Refund order ${order}`)
    call.send('text', 'May I?')
    call.requestRefund(order)
    await endsWith(t, 'May I? [approval-requested]')
    const id = chat.messages.at(-1)?.parts.find(isToolUIPart)?.approval?.id ?? ''
    await chat.addToolApprovalResponse({ id, approved })
  }

  await t.test('it refuses a request without the secret', async (t) => {
    const headers = { 'content-type': 'application/json' }
    t.equal((await fetch(`${url}/respond`, { method: 'POST', headers, body: '{"user":"ann"}' })).status, 401)
  })

  await t.test('an approved tool runs', async (t) => {
    await decide(t, '17', true)
    const refund = await model.refunds.next()
    t.strictSame(refund.body, { user: 'ann', order: '17' })
    refund.finish()
    const call = await model.calls.next()
    call.finish(' Done.')
    await endsWith(t, 'May I? Done. [output-available]')
  })

  await t.test('a denied tool does not run', async (t) => {
    await decide(t, '18', false)
    const call = await model.calls.next()
    call.finish(' Then not.')
    await endsWith(t, 'May I? Then not. [output-denied]')
    t.equal(model.refunds.all.length, 1)
  })

  await t.test('a stop cancels the generator, and saves the text so far', async (t) => {
    const call = await ask('Tell a story')
    call.send('text', 'Once')
    await shows('Once')
    await transport.stop()
    await server.shows(/^cancelled$/m)
    await until('the model call is aborted', () => call.isAborted)
    await endsWith(t, 'Once (stopped)')
    t.strictSame([chat.error, errors], [undefined, []])
  })

  await t.test('if the server dies, its text so far is saved as failed', async (t) => {
    const call = await ask('Tell another')
    call.send('text', 'Twice')
    await shows('Twice')
    await server.kill()
    await endsWith(t, 'Twice (failed)')
    t.match(chat.error, { code: 'failed' })
    t.equal(errors.length, 1, 'onError gets the cause')
  })
})
