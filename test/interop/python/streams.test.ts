// Resumable streams in Python: alone, with the JavaScript library at the other end, and in the guide's FastAPI example.
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { type Chunk, cancelStream, readStream, writeStream } from '../../../src/sdk/streams/index.js'
import { run as runCommand } from '../../support/cli.js'
import { expectStatus } from '../../support/request.js'
import { until } from '../../support/until.js'
import { readExample } from '../docs/markdown.js'
import { clients, pythons, requireVenv, runCases, source, startScript, startSite } from './python.js'

const toText = (chunks: readonly unknown[]): string =>
  chunks.map((chunk) => (typeof chunk === 'string' ? chunk : JSON.stringify(chunk))).join('')

/** The application that the FastAPI example imports. Its model falls silent after the first chunk if it is told to. */
const myapp = `
import asyncio, sys, uuid
from fastapi import Header

def current_user_id(user: int = Header()):
    return user

async def generate(prompt):
    yield "You said: "
    try:
        await asyncio.sleep(3600 if prompt == "think" else 0)
    except asyncio.CancelledError:
        print("the model was stopped", file=sys.stderr, flush=True)
        raise
    yield prompt
    yield {"id": uuid.UUID(int=0)}
`

test('resumable streams in Python', async (t) => {
  const { cluster, folder, env } = await startSite(t, ['--channel-retention', 'short:*=5'])
  const permissions = ['--publish', '*', '--subscribe', '*', '--patterns']
  const { stdout } = await runCommand(['token', '--secret-file', join(folder, 'jwt-secret'), ...permissions])
  const TOKEN = stdout.trim()
  const bus = connect({ servers: cluster.urls, token: TOKEN })
  t.teardown(() => bus.close())
  const start = (t: Test, CLIENT: string, ...args: string[]) =>
    startScript(t, 'stream_ends.py', args, { ...env, CLIENT, TOKEN })
  const readInto = async (chunks: Chunk[], channel: string): Promise<string> => {
    for await (const chunk of readStream<Chunk>(bus, channel)) chunks.push(chunk)
    return toText(chunks)
  }

  // The asyncio client writes through the blocking one, and only it depends on the version of Python.
  for (const [CLIENT, origin] of [
    ['blocking', 'current'],
    ['asyncio', 'oldest'],
    ['asyncio', 'current'],
  ] as const)
    await t.test(`the ${CLIENT} client keeps the rules of the format, with the ${origin} releases`, (t) =>
      runCases(t, pythons[origin](), 'with_streams.py', { ...env, CLIENT }),
    )

  for (const client of clients) {
    await t.test(`${client}: JavaScript cancels a silent writer in Python`, async (t) => {
      const channel = `to-python:${client}`
      const writer = start(t, client, 'write', channel)
      const reader = start(t, client, 'read', channel)
      writer.tell('a')
      await reader.says(1)
      await cancelStream(bus, channel)
      await writer.says(1)
      await Promise.all([writer.end(), reader.end()])
      t.strictSame(writer.lines, ['stopped', { end: 'stream_cancelled' }])
      t.strictSame(reader.lines, ['a', { end: 'stream_cancelled' }])
    })

    await t.test(`${client}: Python cancels a silent writer in JavaScript`, async (t) => {
      const channel = `to-javascript:${client}`
      const { signal } = writeStream(bus, channel)
      await Promise.all([once(signal, 'abort'), start(t, client, 'cancel', channel).end()])
      t.match(signal.reason, { code: 'stream_cancelled' })
      await t.rejects(readInto([], channel), { code: 'stream_cancelled' })
    })
  }

  await t.test('the FastAPI example streams after its response, and stops only for the owner', async (t) => {
    writeFileSync(join(folder, 'main.py'), readExample('llm-streaming/fastapi_app.py'))
    writeFileSync(join(folder, 'bus.py'), `SERVERS = ${JSON.stringify(cluster.urls)}`)
    writeFileSync(join(folder, 'myapp.py'), myapp)
    const server = spawn(requireVenv('current', 'uvicorn'), ['--no-access-log', '--port', '0', 'main:app'], {
      cwd: folder,
      env: { PYTHONPATH: source, PYTHONDONTWRITEBYTECODE: '1', CARILLON_API_KEY: TOKEN },
    })
    t.teardown(() => void server.kill('SIGKILL'))
    let log = ''
    server.stderr.on('data', (text) => {
      log += text
    })
    const url = await until('uvicorn listens', () => /running on (\S+) /.exec(log)?.[1])
    // Each connection is closed after its response, as when the user closes the tab.
    const post = async (path: string, user: string, prompt?: string) => {
      const headers = { 'Content-Type': 'application/json', Connection: 'close', user }
      const request = fetch(`${url}${path}`, { method: 'POST', headers, body: JSON.stringify({ prompt }) })
      return (await (await expectStatus(request, 200)).json()) as { id: string; channel: string }
    }
    t.equal(
      await readInto([], (await post('/responses', '1', 'hi')).channel),
      'You said: hi{"id":"00000000-0000-0000-0000-000000000000"}',
    )

    const { id, channel } = await post('/responses', '1', 'think')
    t.equal(channel, `response:1:${id}`)
    const reader = readStream(bus, channel).getReader()
    t.equal((await reader.read()).value, 'You said: ')
    await post(`/responses/${id}/stop`, '2')
    const { messages } = await bus.history(channel)
    t.notMatch(JSON.stringify(messages), /cancel|aborted/, 'another user cannot stop it')
    await post(`/responses/${id}/stop`, '1')
    await t.rejects(reader.read(), { code: 'stream_cancelled' })
    await until('the model is stopped', () => log.includes('the model was stopped'))
    t.notMatch(log, /Traceback/)
  })

  await t.test('each language reads the exact stream of the other while two nodes are killed', async (t) => {
    const javascript = writeStream(bus, 'from-javascript').getWriter()
    const writers = clients.map((client) => start(t, client, 'write', `from-${client}`))
    const readers = clients.map((client) => start(t, client, 'read', 'from-javascript'))
    const received = clients.map((): Chunk[] => [])
    const reading = Promise.all(received.map((chunks, i) => readInto(chunks, `from-${clients[i]}`)))
    const written: Chunk[] = []
    const write = async (): Promise<void> => {
      for (const chunk of [
        `é😀 ${written.length} `,
        { n: written.length },
        'x😀'.repeat(5000),
        { large: 'x😀'.repeat(5000) },
      ]) {
        written.push(chunk)
        for (const writer of writers) writer.tell(chunk)
        await javascript.write(chunk)
      }
    }
    const everyoneHasRead = () =>
      until('all readers have caught up', () =>
        [...received, ...readers.map(({ lines }) => lines)].every((chunks) => toText(chunks) === toText(written)),
      )
    await write()
    for (const node of cluster.nodes.slice(1)) {
      await everyoneHasRead()
      await write()
      await node.kill()
      await write()
      node.start()
      await cluster.joined()
    }
    await javascript.close()
    await Promise.all([...writers, ...readers].map((script) => script.end()))
    for (const text of await reading) t.equal(text, toText(written))
    for (const { lines } of writers) t.strictSame(lines, [{ end: 'done' }])
    for (const { lines } of readers) t.equal(toText(lines), toText([...written, { end: 'done' }]))
  })
})
