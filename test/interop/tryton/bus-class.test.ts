import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { type Test, test } from 'tap'
import { compare } from '../../support/compare.js'
import { type Answered, type Asked, FakeServer, type Script } from '../../support/fake-server.js'
import { fromRoot } from '../../support/paths.js'
import { until, waitLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { classPath } from './site.js'

const driver = fromRoot('test/interop/tryton/drive_bus.py')

interface Settings {
  readonly carillon_servers: string
  readonly carillon_token_file?: string
  readonly handles_sigterm?: boolean
  readonly imports_in_thread?: boolean
  /** Shorter values for constants of the module. */
  readonly constants?: { readonly [name: string]: number }
}

/** The part of a trytond process that uses the bus. */
class Python {
  readonly process: ChildProcess
  stderr = ''
  readonly #responses: AsyncIterator<string>

  constructor(settings: Settings) {
    const env = {
      ...process.env,
      PYTHONPATH: classPath,
      PYTHONDONTWRITEBYTECODE: '1',
      BUS_SETTINGS: JSON.stringify(settings),
    }
    this.process = spawn(requirePackage('python3'), [driver], { env, stdio: 'pipe' })
    this.process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.stderr += text
    })
    if (!this.process.stdout) throw new Error('no pipe')
    this.#responses = createInterface({ input: this.process.stdout })[Symbol.asyncIterator]()
  }

  async do(what: string, order: object = {}): Promise<unknown> {
    this.process.stdin?.write(`${JSON.stringify({ do: what, ...order })}\n`)
    const { value, done } = await this.#responses.next()
    if (done) throw new Error(this.stderr)
    return JSON.parse(value)
  }

  async publish(
    messages: readonly (readonly [channel: string, message: object])[],
    more: object = {},
  ): Promise<string[]> {
    return (await this.do('publish', { messages, ...more })) as string[]
  }

  /** Waits until no message is pending. Returns false if that takes too long. */
  flush(): Promise<unknown> {
    return this.do('flush', { seconds: waitLimitMs / 1000 })
  }

  /** Ends the process normally: it delivers its pending messages first, within a limit. */
  async end(): Promise<number | null> {
    const ended = new Promise<number | null>((resolve) => this.process.once('close', resolve))
    this.process.stdin?.end()
    return await ended
  }
}

interface Item {
  readonly channel: string
  readonly message: { readonly [name: string]: unknown }
  readonly key: string
}

const itemsOf = ({ body }: Asked): readonly Item[] => JSON.parse(body).messages

/** The response of a node that has stored the messages. */
const stored = (asked: Asked): Answered => ({
  body: JSON.stringify({ message_ids: itemsOf(asked).map((_, i) => `id-${i}`), replicas: 1 }),
})

const serve = async (t: Test, script: Script = stored): Promise<FakeServer> => {
  const server = await FakeServer.listen(script)
  t.teardown(() => server.close())
  return server
}

const launch = (t: Test, servers: readonly string[], more: Partial<Settings> = {}): Python => {
  const python = new Python({ carillon_servers: servers.join(', '), ...more })
  t.teardown(() => {
    python.process.kill('SIGKILL')
  })
  return python
}

const notices = (from: number, to: number): [string, object][] =>
  Array.from({ length: to - from }, (_, i) => [`user:${i % 3}`, { type: 'notification', title: `é ${from + i}` }])

test('committed notifications are published in order with their keys', async (t) => {
  const server = await serve(t)
  const python = launch(t, [`${server.url}/`])
  const ids: string[] = []
  for (let i = 0; i < 5; i++) ids.push(...(await python.publish(notices(i * 10, i * 10 + 10))))
  t.equal(await python.flush(), true)
  const items = server.asked.flatMap(itemsOf)
  t.strictSame(
    items.map(({ key }) => key),
    ids,
  )
  t.notOk(
    items.some(({ message }) => 'message_id' in message),
    'a node would refuse that field',
  )
  t.match(items[11], { channel: 'user:1', message: { type: 'notification', title: 'é 11' } })
  t.match(server.asked[0], { method: 'POST', path: '/tryton/bus/publish' })
})

test('notifications of a rollback are not published', async (t) => {
  const server = await serve(t)
  const python = launch(t, [server.url])
  await python.publish(notices(0, 2), { rollback: true, again: true })
  const [id] = await python.publish(notices(2, 3))
  await python.publish([], { again: true })
  await python.flush()
  t.strictSame(
    server.asked.flatMap(itemsOf).map(({ key }) => key),
    [id],
  )
})

test('each database is a tenant, and large messages are published', async (t) => {
  const server = await serve(t)
  const python = launch(t, [server.url])
  const title = 'x'.repeat(20_000)
  await python.publish([['a', { title }]], { database: 'one' })
  await python.publish([['a', { title }]], { database: 'two/é' })
  await python.flush()
  t.strictSame(
    server.asked.map(({ path }) => path),
    ['/one/bus/publish', '/two%2F%C3%A9/bus/publish'],
  )
  t.equal(itemsOf(server.asked[0] as Asked)[0]?.message['title'], title)
})

test('a failed publish is retried at the next server, with the same keys', async (t) => {
  const failing = await serve(t, (_, count) => (count % 2 ? 'cut' : { status: 503 }))
  const gone = await serve(t)
  const { url } = gone
  await gone.close()
  const server = await serve(t, (asked, count) => (count === 1 ? { status: 503 } : stored(asked)))
  const python = launch(t, [url, failing.url, server.url])
  const ids = await python.publish(notices(0, 3))
  t.equal(await python.flush(), true)
  const tries = [...failing.asked, ...server.asked].map(itemsOf)
  compare(t, tries.length, '>=', 3, 'both servers were tried, and one of them again')
  for (const each of tries)
    t.strictSame(
      each.map(({ key }) => key),
      ids,
    )
  const { length } = failing.asked
  await python.publish(notices(3, 4))
  await python.flush()
  t.equal(failing.asked.length, length, 'the one that took it is asked first')
})

test('a transaction never waits for the bus', async (t) => {
  const server = await serve(t, () => 'hang')
  const python = launch(t, [server.url], { constants: { EXIT_TIMEOUT_SECONDS: 0 } })
  for (let i = 0; i < 20; i++) await python.publish(notices(i, i + 1))
  await until('it is asked', () => server.asked.length === 1)
  t.equal(await python.do('flush', { seconds: 0 }), false)
})

test('a message that all servers refuse delays no other', async (t) => {
  const server = await serve(t, (asked) => (asked.body.includes('"bad"') ? { status: 413 } : stored(asked)))
  const python = launch(t, [server.url])
  await python.publish([
    ['a', { n: 1 }],
    ['a', { n: 'bad' }],
    ['a', { n: 3 }],
  ])
  await python.publish([['a', { n: 4 }]])
  t.equal(await python.flush(), true)
  const taken = server.asked.filter(({ body }) => !body.includes('"bad"')).flatMap(itemsOf)
  t.strictSame(
    taken.map(({ message }) => message['n']),
    [1, 3, 4],
  )
  await python.end()
  t.match(python.stderr, /a message is refused.*413/)
})

test('a message that can’t be delivered is dropped after a time limit', async (t) => {
  const server = await serve(t, (asked) => (asked.path.startsWith('/lost') ? { status: 401 } : stored(asked)))
  const python = launch(t, [server.url], { constants: { PUBLISH_TIMEOUT_SECONDS: 0.2, MAX_QUEUED_SIZE: 10_000 } })
  await python.publish(notices(0, 1), { database: 'lost' })
  await python.publish([['a', { title: 'x'.repeat(20_000) }]])
  await python.publish([['a', { n: 1 }]])
  t.equal(await python.flush(), true)
  t.match(server.asked.at(-1)?.body, /"n":1/)
  await python.end()
  t.match(python.stderr, /1 messages are lost.*401/)
  t.match(python.stderr, /too many messages are waiting/)
})

test('a refused token is read again until the nodes accept it', async (t) => {
  const file = join(t.testdir({ token: 'old\n' }), 'token')
  const refusal = { status: 401, body: '{"error":{"code":"unauthorized","message":"unknown key"}}' }
  const server = await serve(t, (asked) => (asked.headers.authorization === 'Bearer new' ? stored(asked) : refusal))
  const python = launch(t, [server.url], { carillon_token_file: file, constants: { RETRY_DELAY_SECONDS: 0.05 } })
  await python.publish(notices(0, 2))
  await until('it has tried again', () => server.asked.length > 2)
  writeFileSync(file, 'new\n')
  t.equal(await python.flush(), true)
  t.equal(server.asked.at(-1)?.headers.authorization, 'Bearer new')
  await python.end()
  t.notMatch(python.stderr, /are lost/)
})

test('an ending process delivers its pending messages', async (t) => {
  const server = await serve(t)
  const python = launch(t, [server.url])
  await python.publish(notices(0, 100))
  t.equal(await python.end(), 0)
  t.equal(server.asked.flatMap(itemsOf).length, 100)
})

test('the child of a process pool retries its pending messages before it ends', async (t) => {
  const server = await serve(t, (asked, count) => (count < 3 ? { status: 503 } : stored(asked)))
  const python = launch(t, [server.url])
  await python.do('pool', { messages: notices(0, 2) })
  t.equal(server.asked.length, 3)
  await python.end()
  t.notMatch(python.stderr, /lost/)
})

test('an ending process logs the messages that it leaves behind, also as the child of a pool', async (t) => {
  const server = await serve(t, () => 'hang')
  const python = launch(t, [server.url], { constants: { EXIT_TIMEOUT_SECONDS: 0.1 } })
  await python.do('pool', { messages: notices(0, 2) })
  await python.publish(notices(0, 1))
  await until('the first one is under way', () => server.asked.some((asked) => itemsOf(asked).length === 1))
  await python.publish(notices(1, 3))
  t.equal(await python.end(), 0)
  t.strictSame(python.stderr.match(/\d+ messages may be lost/g), ['2 messages may be lost', '3 messages may be lost'])
})

/** Sends SIGTERM, and resolves with the exit code and the signal with which the process ends. */
const terminate = ({ process }: Python): Promise<unknown[]> => {
  process.kill('SIGTERM')
  return once(process, 'close')
}

test('at SIGTERM, a process retries its pending messages before it ends', async (t) => {
  const server = await serve(t, (asked, count) => (count < 4 ? { status: 503 } : stored(asked)))
  const python = launch(t, [server.url])
  await python.publish(notices(0, 2))
  t.strictSame(await terminate(python), [null, 'SIGTERM'])
  t.equal(server.asked.length, 4)
  t.notMatch(python.stderr, /lost/)
})

test('at SIGTERM, a process logs the messages that it leaves behind, and keeps its own handler', async (t) => {
  const server = await serve(t, () => 'hang')
  for (const handles_sigterm of [false, true]) {
    const python = launch(t, [server.url], { handles_sigterm, constants: { EXIT_TIMEOUT_SECONDS: 0.1 } })
    await python.publish(notices(0, 2))
    t.strictSame(await terminate(python), handles_sigterm ? [7, null] : [null, 'SIGTERM'])
    t.match(python.stderr, /2 messages may be lost/)
  }
})

test('any thread may import the class', async (t) => {
  const python = launch(t, [(await serve(t)).url], { imports_in_thread: true })
  await python.publish(notices(0, 1))
  t.equal(await python.flush(), true)
})

test('a fork publishes for itself', async (t) => {
  const server = await serve(t)
  const python = launch(t, [server.url])
  t.equal(await python.do('fork', { messages: notices(0, 1), child: { messages: notices(1, 3) } }), 0)
  t.equal(await python.flush(), true)
  const titles = server.asked.flatMap(itemsOf).map(({ message }) => message['title'])
  t.strictSame(titles.sort(), ['é 0', 'é 1', 'é 2'], 'each once')
})

test('polls to trytond wait in the cluster', async (t) => {
  const file = t.testdir({ token: 'the-token\n' })
  const answer = '{"channel":"a","message":{"message_id":"x","at":{"__class__":"datetime","year":2026}}}'
  const server = await serve(t, (_, count) => (count === 1 ? 'cut' : { body: answer }))
  const other = await serve(t, () => ({ body: answer }))
  const python = launch(t, [server.url, other.url], { carillon_token_file: `${file}/token` })
  const got = await python.do('subscribe', { channels: ['b', 'a'], last_message: 'w' })
  t.strictSame(got, JSON.parse(answer))
  t.match(other.asked[0], { path: '/tryton/bus', headers: { authorization: 'Bearer the-token' } })
  t.strictSame(JSON.parse(other.asked[0]?.body ?? ''), { channels: ['a', 'b'], last_message: 'w' })
  await server.close()
  await other.close()
  t.equal(await python.do('subscribe', { channels: ['a'] }), 'unavailable', 'which is 503, and not 501')
})
