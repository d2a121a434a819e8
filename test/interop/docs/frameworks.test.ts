import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { PassThrough } from 'node:stream'
import { text as textOf } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'
import { transformSync } from 'esbuild'
import { io } from 'socket.io-client'
import tap, { type Test, test } from 'tap'
import { embed, embedCluster } from '../../support/embedded.js'
import { freePort } from '../../support/free-port.js'
import { Inbox } from '../../support/stream-clients.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { until } from '../../support/until.js'
import { blockWith } from './markdown.js'
import { projectWith } from './project.js'

tap.setTimeout(180_000)

const recipe = (text: string): string => transformSync(blockWith('docs/recipes.md', text), { loader: 'ts' }).code

/** Starts a script of the project. Its lines of output go to an inbox. */
const start = (t: Test, cwd: string, ...args: string[]) => {
  const child = spawn(process.execPath, args, { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const lines = new Inbox<string>()
  createInterface(child.stdout).on('line', (line) => lines.put(line))
  t.teardown(() => child.kill('SIGKILL'))
  return { child, lines }
}

test('the server of Socket.IO in the document works, and ends by itself', async (t) => {
  const port = await freePort()
  const cwd = projectWith(t, { 'main.js': blockWith('docs/socket-io.md', 'new Server').replace('3000', String(port)) })
  const { child } = start(t, cwd, 'main.js')
  const client = io(`http://127.0.0.1:${port}`, { reconnectionDelay: 100, reconnectionDelayMax: 100 })
  t.teardown(() => client.disconnect())
  t.equal(await new Promise((resolve) => client.on('said', resolve).emit('say', 'hello')), 'hello')
  child.kill('SIGTERM')
  t.strictSame(await once(child, 'exit'), [0, null])
})

const trpcServer = `
  import { createHTTPServer } from '@trpc/server/adapters/standalone'
  import { createNode } from 'carillon'
  import { router } from './router.js'
  const bus = await createNode({ observe: [process.argv[2]], retentionCount: 100, logLevel: 'error' })
  await bus.whenReady()
  const server = createHTTPServer({ router, createContext: () => ({ bus }) })
  server.listen(0, '127.0.0.1', () => console.log(server.address().port))`

const trpcClient = `
  import { createTRPCClient, httpSubscriptionLink } from '@trpc/client'
  import { EventSource } from 'eventsource'
  const client = createTRPCClient({ links: [httpSubscriptionLink({ url: process.argv[2], EventSource })] })
  client.orders.subscribe({}, { onData: ({ data }) => console.log(String(data.order?.id ?? data.type)) })
  // The timer of a reconnect does not keep the process alive.
  setInterval(() => {}, 1000)`

test('a client of tRPC goes on at another server, with or without an event so far', async (t) => {
  const node = await embed(t, { peerListen: '127.0.0.1:0', retentionCount: 100 })
  const cwd = projectWith(t, { 'router.js': recipe('initTRPC'), 'server.js': trpcServer, 'client.js': trpcClient })
  const servers = [1, 2, 3].map(() => start(t, cwd, 'server.js', node.address))
  const ports = await Promise.all(servers.map(async ({ lines }) => Number(await lines.nth(0))))
  const balancer = await TcpProxy.open(t)
  balancer.lay(ports[0] ?? 0)
  const { lines } = start(t, cwd, 'client.js', `http://127.0.0.1:${balancer.port}`)
  const expected = ['start']
  const publish = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await node.publish('orders', { id: expected.push(`${expected.length}`) - 1 })
  }
  await lines.nth(0)
  for (const i of [0, 1]) {
    const publishing = i === 0 ? undefined : publish(30)
    balancer.lay(ports[i + 1] ?? 0)
    servers[i]?.child.kill('SIGKILL')
    await publishing
    await publish(30)
    t.strictSame(await lines.first(expected.length), expected)
  }
  const had = expected.length
  balancer.cut()
  await Promise.all(Array.from({ length: 101 }, (_, id) => node.publish('orders', { id })))
  t.strictSame((await lines.first(had + 2)).slice(had), ['gap', '1'])
})

const writer = `
  import { setTimeout as sleep } from 'node:timers/promises'
  import { connect } from 'carillon/client'
  import { answersOn } from './answers.js'
  await answersOn(connect({ servers: [process.argv[2]] })).resumableStream('dying', async function* () {
    yield 'half'
    console.log('written')
    await sleep(600_000)
  })`

test('an answer resumes at any server', async (t) => {
  const cwd = projectWith(t, { 'answers.js': recipe('answersOn'), 'writer.js': writer })
  const { answersOn } = await import(pathToFileURL(join(cwd, 'answers.js')).href)
  const nodes = await embedCluster(t, 2, { listen: '127.0.0.1:0', channelRetention: ['answer:long*=100000'] })
  const [a, b] = nodes.map((node) => answersOn(node))
  const logged = t.capture(console, 'error')
  t.equal(await a.hasExistingStream('long'), null, 'unknown')
  t.equal(await a.resumeExistingStream('long'), undefined, 'unknown')

  const model = new PassThrough({ objectMode: true })
  let calls = 0
  const make = (): PassThrough => {
    calls++
    return model
  }
  const streams = await Promise.all([a, b].map((answers) => answers.resumableStream('long', make)))
  const whole = streams.map((stream) => textOf(stream))
  const pieces = Array.from({ length: 1100 }, (_, n) => `${n} é `)
  for (const piece of pieces) model.write(piece)
  const resumed = textOf(await b.resumeExistingStream('long', 1234))
  t.equal(await b.hasExistingStream('long'), true)
  model.end()
  const text = pieces.join('')
  t.strictSame([calls, ...(await Promise.all([...whole, resumed]))], [1, text, text, text.slice(1234)])
  t.equal(await b.hasExistingStream('long'), 'DONE', 'finished')
  t.equal(await b.resumableStream('long', make), null, 'finished')

  const failing = await a.createNewResumableStream('failing', () => new PassThrough().destroy(new Error('no quota')))
  await t.rejects(textOf(failing), /has failed/)
  t.equal(logged().length, 1)
  await Promise.all(pieces.map((piece) => nodes[0]?.publish('answer:short', { text: piece })))
  await t.rejects(textOf(await b.resumeExistingStream('short')), /no longer kept/)
  await nodes[1]?.publish('answer:headless', { at: 'Do not '.length, text: 'delete the files.' })
  const headless = await b.resumeExistingStream('headless')
  await t.rejects(headless.getReader().read(), /no longer kept/, 'a beginning that is lost without a gap')

  const { child, lines } = start(t, cwd, 'writer.js', nodes[0]?.url ?? '')
  await lines.nth(0)
  await until('the answer', async () => (await b.hasExistingStream('dying')) === true)
  child.kill('SIGKILL')
  const reader = (await answersOn(nodes[1], 2000).resumeExistingStream('dying')).getReader()
  t.strictSame(await reader.read(), { done: false, value: 'half' })
  await t.rejects(reader.read(), /has gone/)
})
