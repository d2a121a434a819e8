// The programs in docs/examples/llm-streaming for FastAPI, OpenAI and Anthropic, with a provider that the test controls.
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import type { ServerResponse } from 'node:http'
import { join } from 'node:path'
import tap, { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { cancelStream, readStream } from '../../../src/sdk/streams/index.js'
import { readExample } from '../../interop/docs/markdown.js'
import { expectStatus } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { serve } from '../../support/serve.js'
import { startNode } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { startProgram, startWebServer } from './programs.js'

const node = await startNode(tap)
const bus = connect({ ...unhurried, servers: [node.url] })
tap.teardown(() => bus.close())

/** The events of each provider up to the middle of an answer, and those that complete it. */
const events = {
  OpenAI: {
    start: [{ choices: [{ delta: { content: 'half' }, finish_reason: null }] }],
    rest: [{ choices: [{ delta: { content: ' and half' }, finish_reason: 'stop' }] }, { choices: [] }],
  },
  Anthropic: {
    start: [
      { type: 'message_start', message: { id: 'm', role: 'assistant', content: [], usage: {} } },
      { type: 'content_block_start', index: 0, content_block: { type: 'text', text: '' } },
      { type: 'content_block_delta', index: 0, delta: { type: 'text_delta', text: 'half' } },
    ],
    rest: [
      { type: 'content_block_delta', index: 0, delta: { type: 'text_delta', text: ' and half' } },
      { type: 'content_block_stop', index: 0 },
      { type: 'message_delta', delta: { stop_reason: 'end_turn' }, usage: {} },
      { type: 'message_stop' },
    ],
  },
}

type Provider = keyof typeof events

const format = (list: readonly object[]): string =>
  list.map((event) => `${'type' in event ? `event: ${event.type}\n` : ''}data: ${JSON.stringify(event)}\n\n`).join('')

/** Starts a provider that sends half of each answer and then thinks, and writes a project that uses it. */
const prepare = async (t: Test, provider: Provider, files: Readonly<Record<string, string>>) => {
  const responses: ServerResponse[] = []
  const { host } = await serve(t, (request, response) => {
    request.resume()
    response.writeHead(200, { 'Content-Type': 'text/event-stream' }).write(format(events[provider].start))
    responses.push(response)
  })
  const prefix = provider.toUpperCase()
  const env = { [`${prefix}_BASE_URL`]: `http://${host}`, [`${prefix}_API_KEY`]: 'key' }
  const folder = scratchFolder()
  const busModule = `import carillon\nSERVERS = ['${node.url}']\nbus = carillon.Client(SERVERS)`
  for (const [name, code] of Object.entries({ ...files, 'bus.py': busModule })) writeFileSync(join(folder, name), code)

  /** Waits for the first half of an answer. `outcome` then gives the whole text, and how the stream has ended. */
  const follow = async (channel: string) => {
    let text = ''
    const read = async (): Promise<void> => {
      for await (const chunk of readStream(bus, channel)) text += chunk
    }
    const outcome = read().then(
      () => [text, 'done'],
      ({ code }) => [text, code],
    )
    await until('half of the answer arrives', () => text === 'half')
    return { outcome, response: responses.at(-1) as ServerResponse }
  }
  return { folder, env, follow }
}

type Answer = Awaited<ReturnType<Awaited<ReturnType<typeof prepare>>['follow']>> & { stop(): Promise<unknown> }

const startFastApi = async (t: Test, provider: Provider, command: string) => {
  const myapp = `${readExample(`llm-streaming/with_${provider.toLowerCase()}.py`)}\ndef current_user_id(): return 1`
  const { folder, env, follow } = await prepare(t, provider, {
    'main.py': readExample('llm-streaming/fastapi_app.py'),
    'myapp.py': myapp,
  })
  const { server, url } = await startWebServer(t, command, folder, env)
  const headers = { 'Content-Type': 'application/json', Connection: 'close' }
  const post = (path: string) => expectStatus(fetch(url + path, { method: 'POST', headers, body: '{"prompt":"hi"}' }))
  const ask = async (): Promise<Answer> => {
    const { id, channel } = (await (await post('/responses')).json()) as { id: string; channel: string }
    return { ...(await follow(channel)), stop: () => post(`/responses/${id}/stop`) }
  }
  return { server, ask }
}

const checkEndings = async (t: Test, provider: Provider, ask: () => Promise<Answer>): Promise<void> => {
  const complete = await ask()
  complete.response.end(format(events[provider].rest))
  t.strictSame(await complete.outcome, ['half and half', 'done'])

  const early = await ask()
  early.response.end()
  t.strictSame(await early.outcome, ['half', 'stream_aborted'], 'half an answer is not stored as complete')

  const limited = await ask()
  limited.response.end(format(events[provider].rest).replace('"stop"', '"length"').replace('end_turn', 'max_tokens'))
  t.equal((await limited.outcome)[1], 'stream_aborted', 'nor is one that has reached its token limit')

  const stopped = await ask()
  await Promise.all([once(stopped.response, 'close'), stopped.stop()])
  t.strictSame(await stopped.outcome, ['half', 'stream_cancelled'], "Stop ends the provider's request")
}

/** Each server, and what it logs when it starts to stop its application. */
const servers = {
  uvicorn: ['uvicorn --port PORT main:app', /Waiting for application shutdown/],
  gunicorn: ['gunicorn --worker-class asgi --graceful-timeout 600 --bind 127.0.0.1:PORT main:app', /signal: term/],
  granian: ['granian --interface asgi --port PORT main:app', /Stopping worker/],
} as const

for (const [name, [command, stopping]] of Object.entries(servers))
  test(`on ${name}, the FastAPI example finishes its answers at SIGTERM`, async (t) => {
    const { server, ask } = await startFastApi(t, 'OpenAI', command)
    const { response, outcome } = await ask()
    server.process.kill('SIGTERM')
    await until('the server stops', () => stopping.test(server.stdout + server.stderr))
    // A server that does not wait for the answer needs some time to show that.
    await Promise.race([server.ended, new Promise((resolve) => setTimeout(resolve, 3000))])
    response.end(format(events.OpenAI.rest))
    t.strictSame(await outcome, ['half and half', 'done'])
    t.notMatch((await server.ended).stderr, /Traceback/)
  })

/** The guide's example without asyncio, adapted to Anthropic's SDK. */
const withAnthropic = (code: string): string =>
  code
    .replaceAll('OpenAI', 'Anthropic')
    .replace('openai', 'anthropic')
    .replace('chat.completions.create(', 'messages.create(max_tokens=9, ')
    .replace('event.choices', '[event]')
    .replace("choice.delta.content or ''", 'event.delta.text if event.type == "content_block_delta" else ""')
    .replace(
      "choice.finish_reason == 'stop'",
      'event.type == "message_delta" and event.delta.stop_reason == "end_turn"',
    )

const respondToEachLine = `
import sys
for line in sys.stdin:
    try:
        respond(line.strip(), "hi")
        print("done")
    except Exception as error:
        print(getattr(error, "code", "failed"))`

for (const provider of ['OpenAI', 'Anthropic'] as const) {
  test(`${provider} in the FastAPI example`, async (t) => {
    const { ask } = await startFastApi(t, provider, servers.uvicorn[0])
    await checkEndings(t, provider, ask)
  })

  test(`${provider} without asyncio`, async (t) => {
    const example = readExample('llm-streaming/without_asyncio.py')
    const code = provider === 'OpenAI' ? example : withAnthropic(example)
    const { folder, env, follow } = await prepare(t, provider, { 'main.py': code + respondToEachLine })
    const program = startProgram(t, ['python', join(folder, 'main.py')], folder, env)
    await checkEndings(t, provider, async () => {
      const channel = `response:${crypto.randomUUID()}`
      program.process.stdin?.write(`${channel}\n`)
      return { ...(await follow(channel)), stop: () => cancelStream(bus, channel) }
    })
    await t.resolves(program.shows(/^done\nfailed\nfailed\nstream_cancelled\n$/), 'each block has ended')
  })
}
