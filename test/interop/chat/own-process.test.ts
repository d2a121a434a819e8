// The guide's Node.js server for the route, and its check of attached files.
import { join } from 'node:path'
import { test } from 'tap'
import { type ChatRouteOptions, createChatRoute } from '../../../src/sdk/ai-sdk/index.js'
import { Cli } from '../../support/cli.js'
import { serve } from '../../support/serve.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { readExample } from '../docs/markdown.js'
import { projectWith } from '../docs/project.js'
import { callRoute, connectTo, guide, openTab, storeIn } from './chats.js'
import { startModel } from './model.js'

/** Prints each chat that is saved. */
const chatModule = (modelUrl: string): string => `
  let chat
  export const load = () => chat
  export function save({ messages }) {
    chat = { messages, version: crypto.randomUUID() }
    console.log(JSON.stringify(messages.at(-1)))
    return true
  }
  export async function respond() {
    const response = await fetch('${modelUrl}/model', { method: 'POST', body: '{}' })
    const [, data] = await response.json()
    return ReadableStream.from([{ type: 'data-answer', data }])
  }`

test('a process of its own checks the session, and saves its answer before it exits', async (t) => {
  const node = await startNode(t)
  const model = await startModel(t)
  const backend = await serve(t, ({ headers }, response) =>
    response.writeHead(headers.cookie === 'session=1' ? 200 : 401).end('{"id":"ann"}'),
  )
  const folder = projectWith(t, { 'server.js': readExample('ai-chat/server.js'), 'chat.js': chatModule(model.url) })
  const env = { PORT: '0', CARILLON_SERVER: node.url, BACKEND_URL: `http://${backend.host}` }
  const server = new Cli([join(folder, 'server.js')], env, undefined, process.execPath)
  t.teardown(() => server.kill())
  const [port] = await server.shows(/\d+(?=\D*\}\n)/)
  const api = `http://127.0.0.1:${port}/api/chat`
  t.equal((await fetch(`${api}?id=c`)).status, 401)

  const withCookie = (url: string, init: RequestInit): Promise<Response> => {
    const headers = new Headers(init.headers)
    headers.set('cookie', 'session=1')
    return fetch(url, { ...init, headers })
  }
  const message = { id: 'q', role: 'user', parts: [{ type: 'text', text: 'bell '.repeat(100_000) }] }
  const body = JSON.stringify({ version: null, change: { type: 'question', message } })
  const posted = await withCookie(`${api}?id=c`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body,
  })
  t.equal(posted.status, 200)
  const call = await model.calls.next()
  t.match(await (await withCookie(`${api}?id=c`, {})).json(), { messages: [message, { role: 'assistant' }] })

  server.process.kill('SIGTERM')
  await until('the server has stopped listening', () =>
    fetch(api, { headers: { connection: 'close' } }).then(
      () => false,
      () => true,
    ),
  )
  call.finish('Goodbye')
  t.match(await server.ended, { code: 0, stdout: /Goodbye/ })
})

test("authorize refuses another user's file, and a type that the model cannot read", async (t) => {
  const bus = connectTo(t, (await startNode(t)).url)
  const options: Partial<ChatRouteOptions> = Function(`return {${guide('fileSchemes')}}`)()
  const respond = () => new ReadableStream({ start: (controller) => controller.close() })
  const route = createChatRoute({ ...options, bus, ...storeIn(new Map()), respond })
  const { chat } = openTab(t, 'c', { bus, fetch: (url, init) => callRoute(route, url, init) })
  for (const [url, mediaType, status] of [
    ['gs://uploads/bo/a', 'image/png', 403],
    ['gs://uploads/ann/../bo/a', 'image/png', 403],
    ['data:text/csv;base64,', 'text/csv', 415],
    ['gs://uploads/ann/a', 'image/png', undefined],
  ] as const) {
    await chat.sendMessage({ files: [{ type: 'file', url, mediaType }] })
    t.equal(Object(chat.error).status, status, url)
  }
})
