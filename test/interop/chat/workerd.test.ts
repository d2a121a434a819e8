// The guide's Worker in workerd, the runtime of Cloudflare Workers, with a real node.
import { createRequire } from 'node:module'
import { join } from 'node:path'
import type { UIMessage } from 'ai'
import { build } from 'esbuild'
import { type Test, test } from 'tap'
import { freePort, host } from '../../support/free-port.js'
import { apiKey, clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { readText } from '../../support/paths.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { readExample } from '../docs/markdown.js'
import { projectWith } from '../docs/project.js'
import { Site } from '../tryton/site.js'
import { openTab, storeIn, summaryOf } from './chats.js'
import { startModel } from './model.js'

/** The functions that the guide leaves to the application. Only the route logs the model's errors. */
const application = (modelUrl: string): string => `
  import { convertToModelMessages, streamText, toUIMessageStream } from 'ai'
  import { modelAt } from './provider.ts'
  export const { user, load, save } = (${storeIn})(new Map())
  export async function respond({ messages, signal }) {
    const prompt = await convertToModelMessages(messages)
    const { stream } = streamText({ model: modelAt('${modelUrl}'), prompt, abortSignal: signal, onError() {} })
    return toUIMessageStream({ stream, onError: (error) => error.message })
  }`

const configuration = (compatibilityDate: string, port: number, nodeUrl: string): string => `
  using Workerd = import "/workerd/workerd.capnp";
  const config :Workerd.Config = (
    services = [
      (name = "internet", network = (allow = ["local"])),
      (name = "main", worker = (
        modules = [(name = "bundle.js", esModule = embed "bundle.js")],
        compatibilityDate = "${compatibilityDate}",
        bindings = [(name = "CARILLON_SERVER", text = "${nodeUrl}"), (name = "CARILLON_API_KEY", text = "${apiKey}")],
      )),
    ],
    sockets = [(name = "http", address = "${host}:${port}", http = (), service = "main")],
  );`

const startWorker = async (t: Test, compatibilityDate: string, nodeUrl: string, modelUrl: string) => {
  const port = await freePort()
  const folder = projectWith(t, {
    'worker.js': readExample('ai-chat/worker.js'),
    'chat.js': application(modelUrl),
    'provider.ts': readText('test/interop/chat/provider.ts'),
    'config.capnp': configuration(compatibilityDate, port, nodeUrl),
  })
  // Wrangler bundles with these conditions. Without `preserveSymlinks`, Carillon would get this repository's `ai`.
  const resolution = { conditions: ['workerd', 'worker', 'browser'], preserveSymlinks: true }
  const files = { entryPoints: [join(folder, 'worker.js')], outfile: join(folder, 'bundle.js') }
  await build({ ...files, ...resolution, bundle: true, format: 'esm', logLevel: 'error' })

  const file: string = createRequire(join(folder, 'worker.js'))('workerd').default
  const command = { name: 'workerd', file, args: ['serve', join(folder, 'config.capnp')] }
  return { worker: await Site.bare(t).start(command, port), api: `http://${host}:${port}/api/chat` }
}

/** Gives each request its own connection, because workerd may close an idle one just as `fetch` reuses it. */
const fetchAnew = (url: string, init: RequestInit = {}): Promise<Response> => {
  const headers = new Headers(init.headers)
  headers.set('connection', 'close')
  return fetch(url, { ...init, headers })
}

for (const compatibilityDate of ['2025-09-01', '2026-12-17'])
  test(`the Worker serves a chat with the compatibility date ${compatibilityDate}`, async (t) => {
    const node = await startNode(t, { auth: 'jwt', jwtSecret, apiKey })
    const model = await startModel(t)
    const { worker, api } = await startWorker(t, compatibilityDate, node.url, model.url)
    const bus = clientAt(
      t,
      { name: 'tab', url: node.url, transport: 'ws' },
      { sub: 'ann', subscribe: 'response:ann:*' },
    )
    const { chat, transport, shows, isIdle } = openTab(t, 'support', { bus, api, fetch: fetchAnew })

    const saved = async (id: string): Promise<string[]> => {
      const { messages } = (await (await fetchAnew(`${api}?id=${id}`)).json()) as { messages: UIMessage[] }
      return messages.map(summaryOf)
    }
    const beginAnswer = async (text: string) => {
      void chat.sendMessage({ text: 'Go on' })
      const call = await model.calls.next()
      call.send('text', text)
      await shows(text)
      return call
    }

    await t.test('an answer is streamed and saved', async (t) => {
      const call = await beginAnswer('One')
      call.finish(' two')
      await isIdle()
      t.strictSame(await saved('support'), ['Go on', 'One two'])
      t.strictSame(chat.messages.map(summaryOf), ['Go on', 'One two'])
    })

    await t.test('a stop aborts the model call of another request', async (t) => {
      const call = await beginAnswer('Three')
      await transport.stop()
      await until('the model call is aborted', () => call.isAborted)
      t.equal((await saved('support')).at(-1), 'Three (stopped)')
      t.equal(chat.error, undefined)
    })

    await t.test('the response to a POST ends only when the answer is saved', async (t) => {
      const message = { id: 'm1', role: 'user', parts: [{ type: 'text', text: 'Hello' }] }
      const body = JSON.stringify({ version: null, change: { type: 'question', message } })
      const headers = { 'content-type': 'application/json' }
      const response = await fetchAnew(`${api}?id=open`, { method: 'POST', headers, body })
      t.equal(response.status, 200)
      const savedAtEnd = response.text().then(() => saved('open'))
      const call = await model.calls.next()
      t.strictSame(await saved('open'), ['Hello', ' (running)'])
      call.finish('Hi')
      t.strictSame(await savedAtEnd, ['Hello', 'Hi'])
    })

    await t.test('a failure of the model is saved, shown and logged', async (t) => {
      t.notMatch(worker.said, /error|exception|warning/i, 'nothing has failed so far')
      const call = await beginAnswer('Four')
      call.send('error', 'The model is overloaded.')
      await isIdle()
      t.match(chat.error, { code: 'failed', message: 'The model is overloaded.' })
      t.equal((await saved('support')).at(-1), 'Four (failed)')
      await until('onError has logged the failure', () => worker.said.includes('The model is overloaded.'))
    })
  })
