import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { io } from 'socket.io-client'
import { type Test, test } from 'tap'
import { freePort } from '../../support/free-port.js'
import { Inbox } from '../../support/push-clients.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { embed } from '../../support/test-nodes.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith, toJavaScript } from './project.js'

/** Starts a script of the project. Its lines of output go to an inbox. */
const start = (t: Test, cwd: string, ...args: string[]) => {
  const child = spawn(process.execPath, args, { cwd, stdio: ['ignore', 'pipe', 'inherit'] })
  const lines = new Inbox<string>()
  createInterface(child.stdout).on('line', (line) => lines.put(line))
  t.teardown(() => child.kill('SIGKILL'))
  return { child, lines }
}

test('the documented Socket.IO server works, and exits on SIGTERM', async (t) => {
  const port = await freePort()
  const cwd = projectWith(t, {
    'main.js': blockWith('docs/integrations/socket-io.md', 'new Server').replace('3000', String(port)),
  })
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

test('a tRPC client resumes at another server, whether or not it has received an event', async (t) => {
  const node = await embed(t, { peerListen: '127.0.0.1:0', retentionCount: 100 })
  const cwd = projectWith(t, {
    'router.js': toJavaScript(readExample('frameworks/trpc-router.ts')),
    'server.js': trpcServer,
    'client.js': trpcClient,
  })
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
