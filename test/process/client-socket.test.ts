// Programs that publish on a WebSocket, while nodes are killed, tokens expire, and the programs are frozen or end.
import { execFile } from 'node:child_process'
import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { promisify } from 'node:util'
import { test } from 'tap'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { Authority } from '../support/certificates.js'
import { portOf } from '../support/node-client.js'
import { ProcessCluster } from '../support/node-processes.js'
import { scratchFolder } from '../support/scratch-folder.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { poll, startNode } from '../support/test-nodes.js'
import { unhurried } from '../support/unhurried.js'
import { until, waitLimitMs } from '../support/until.js'

const jwtSecret = 'k'.repeat(32)

/** Runs a program that publishes until it has a socket, and then runs `rest`. It never closes its client. */
const run = (server: string, rest: string, env = {}) => {
  const program = `
    import { subscribe } from 'node:diagnostics_channel'
    import { connect } from '${new URL('../../src/sdk/client/index.js', import.meta.url)}'
    import { publishSocketLimits } from '${new URL('../../src/sdk/client/core/publish-socket.js', import.meta.url)}'
    let posts = 0
    subscribe('undici:request:create', () => posts++)
    const bus = connect({ servers: ['${server}'], discover: false, attemptTimeoutMs: Infinity, publishTimeoutMs: Infinity })
    const isFramed = async (channel) => {
      const before = posts
      await bus.publish(channel, {})
      return posts === before
    }
    // Only a socket that does not count can let this program end.
    publishSocketLimits.idleMs = 1e9
    while (!(await isFramed('warm'))) await new Promise((resolve) => setTimeout(resolve, 5))
    ${rest}`
  return promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], { env, timeout: waitLimitMs })
}

test('a pending publish keeps a program alive, and an idle socket does not, also with TLS', async (t) => {
  const authority = new Authority(scratchFolder(), 'ca')
  const { cert: tlsCert, key: tlsKey } = authority.issue('node')
  for (const node of [await startNode(t), await startNode(t, { tlsCert, tlsKey })]) {
    const { stdout } = await run(node.url, "isFramed('a').then(console.log)", { NODE_EXTRA_CA_CERTS: authority.file })
    t.equal(stdout, 'true\n', node.url)
  }
})

test('a program whose connection was dropped while it was frozen loses nothing', async (t) => {
  const node = await startNode(t)
  const proxy = await TcpProxy.open(t)
  proxy.lay(portOf(node))
  // Like a frozen process, this program runs no event loop until its stdin has a byte. It has no timeouts.
  const rest = `
    process.stdout.write('frozen ')
    process.getBuiltinModule('node:fs').readSync(0, Buffer.alloc(1))
    await bus.publish('a', {})`
  const running = run(`http://127.0.0.1:${proxy.port}`, rest)
  await once(running.child.stdout as NodeJS.ReadableStream, 'data')
  proxy.cut()
  running.child.stdin?.end('x')
  await running
  t.equal((await poll(node, { channels: ['a'], cursor: 'earliest' })).messages.length, 1)
})

test('messages arrive once and in order, while tokens expire and the node of the socket is killed', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt'], [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  let posts = 0
  subscribe('undici:request:create', (message) => {
    if ((message as { request: { method: string } }).request.method === 'POST') posts++
  })

  const servers = cluster.nodes.map(({ url }) => url)
  const [killed, ...others] = cluster.nodes
  const publishers = ['own', 'shared'].map((name) => {
    const state = { name, tokens: 0, published: 0 }
    const token = (): Promise<string> => {
      state.tokens++
      return signToken({ sub: name, publish: name, subscribe: name }, jwtSecret, { expiresIn: 2 })
    }
    // The client begins at its only server, and discovers the others.
    const bus = connect({ ...unhurried, servers: servers.slice(0, 1), token })
    t.teardown(() => bus.close())
    return { state, bus }
  })
  await publishers[1]?.bus.subscribe('shared', () => {}).ready

  let isDone = false
  const publishing = publishers.map(async ({ state, bus }) => {
    while (!isDone) {
      await bus.publish(state.name, { n: state.published++ })
      await new Promise((resolve) => setTimeout(resolve, state.published % 10 === 0 ? 20 : 0))
    }
  })
  /** Waits until each publisher has sent 20 messages in a row as frames. */
  const awaitFrames = (): Promise<boolean> =>
    until('publishes on sockets', async () => {
      const postsBefore = posts
      const goals = publishers.map(({ state }) => state.published + 20)
      await until('progress', () => publishers.every(({ state }, i) => state.published >= (goals[i] ?? 0)))
      return posts === postsBefore
    })

  await until('expired tokens', () =>
    publishers.every(({ state, bus }) => state.tokens > 2 && bus.servers.length === 3),
  )
  await awaitFrames()
  await killed?.kill()
  await awaitFrames()
  isDone = true
  await Promise.all(publishing)

  const token = await signToken({ sub: 'reader', subscribe: '*' }, jwtSecret)
  const reader = connect({ ...unhurried, servers: others.map(({ url }) => url), token })
  t.teardown(() => reader.close())
  for (const { state } of publishers) {
    const { messages } = await reader.history(state.name)
    const expected = Array.from({ length: state.published }, (_, n) => n)
    t.strictSame(
      messages.map(({ message }) => message['n']),
      expected,
      state.name,
    )
  }
})
