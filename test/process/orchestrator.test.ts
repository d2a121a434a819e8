// What an orchestrator such as Kubernetes or systemd expects of a node.
import dns from 'node:dns/promises'
import { once } from 'node:events'
import { syncBuiltinESMExports } from 'node:module'
import { connect } from 'node:net'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import { ProxyNetwork } from '../../src/tools/verify/fault-network.js'
import { secret as jwtSecret } from '../support/auth-server.js'
import { Cli } from '../support/cli.js'
import { freePort, host } from '../support/free-port.js'
import { production } from '../support/limits.js'
import { startProcess } from '../support/node-processes.js'
import { agreed, joinList, poll, publish, secret, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

/** Opens a connection of each kind, as a client that never closes one. Returns a function that names the open ones. */
const openConnections = async (t: Test, port: number): Promise<() => readonly string[]> => {
  const open = new Set<string>()
  for (const [name, path] of Object.entries({ idle: '/livez', sse: '/main/bus/events?channel=a' })) {
    const socket = connect(port, host).on('close', () => open.delete(name))
    t.teardown(() => socket.destroy())
    socket.write(`GET ${path} HTTP/1.1\r\nHost: a\r\n\r\n`)
    await once(socket.resume(), 'data')
    open.add(name)
  }
  for (const name of ['publishing socket', 'subscribed socket']) {
    const socket = new WebSocket(`ws://${host}:${port}/main/bus/socket`).on('close', () => open.delete(name))
    t.teardown(() => socket.terminate())
    await once(socket, 'open')
    if (name === 'subscribed socket') socket.send('{"type":"subscribe","subscription":1,"channels":["a"]}')
    open.add(name)
  }
  return () => [...open]
}

for (const workers of ['0', '1'])
  test(`with ${workers} workers, a view change ends no connection, and a lost quorum ends all`, async (t) => {
    const flags = ['--quorum', '2', '--workers', workers, '--balance', 'off', '--keep-alive-timeout', '3600']
    const node = await startProcess(t, [...flags, '--max-observer-lag', '3600'])
    const options = { quorum: 2, join: [`${host}:${node.peerPort}`] }
    await node.answers('/livez', 200)
    const second = await startNode(t, options)
    await node.answers('/readyz', 200)
    const listOpen = await openConnections(t, node.port)
    // `fetch` may reuse a connection that the node is just closing.
    const probe = () => fetch(`${node.url}/livez`).catch(() => undefined)
    const readHeader = async () => (await until('a response', probe)).headers.get('connection')

    const third = await startNode(t, options)
    await until('the third node has joined', () => third.ready)
    await third.close()
    t.equal((await node.tryPublish()).status, 200)
    t.equal(listOpen().length, 4)
    t.not(await readHeader(), 'close')

    await second.close()
    await node.answers('/readyz', 503)
    await until('all connections are closed', () => listOpen().length === 0)
    t.equal(await readHeader(), 'close')
  })

test('a node founds no cluster while DNS fails temporarily', async (t) => {
  const { lookup } = dns
  let code = 'EAI_AGAIN'
  let failures = 0
  const failing = (name: string, options: object) => {
    if (name !== 'peers.test' || code === '') return lookup(host, options)
    failures++
    return Promise.reject(Object.assign(new Error(code), { code }))
  }
  Object.assign(dns, { lookup: failing })
  syncBuiltinESMExports()
  const running = await startNode(t, { secret })
  await publish(running, 'a', {})
  const name = joinList(running).join().replace(host, 'peers.test')
  const options = { secret, join: [name], limits: { core: { bootstrapMs: 0 }, peer: { resolveMs: 50 } } }

  const node = await startNode(t, options)
  await until('many lookups have failed', () => failures > 20)
  t.match(node.status(), { ready: false, warnings: [/peers.test does not resolve; this node waits for a DNS server/] })
  code = ''
  await agreed([running, node])
  t.equal((await poll(node, { channels: ['a'], cursor: 'earliest' })).messages.length, 1)

  code = 'ENOTFOUND'
  const alone = await startNode(t, { ...options, quorum: 1 })
  await t.resolves(agreed([alone]), 'a name that does not exist has no nodes')

  code = 'EAI_AGAIN'
  const first = await startNode(t, options)
  const second = await startNode(t, { ...options, join: [name, first.address] })
  await t.resolves(agreed([first, second]), 'nodes that have found each other do not wait')
})

test('a node with authentication serves the demo only with --example', async (t) => {
  const auth = { auth: 'jwt', jwtSecret }
  for (const [options, status] of [
    [{}, 200],
    [auth, 404],
    [{ ...auth, example: true }, 200],
  ] as const)
    t.equal((await fetch(`${(await startNode(t, options)).url}/example`)).status, status)
})

test('a node survives a reload while its modules are loading', async (t) => {
  // The first package is loaded before any command runs.
  const hook = `
    const Module = require('node:module'), load = Module.prototype.require
    Module.prototype.require = function (name) {
      if (name === 'commander') process.kill(process.pid, 'SIGHUP')
      return load.call(this, name)
    }`
  const env = { NODE_OPTIONS: `--require "${join(t.testdir({ 'hook.cjs': hook }), 'hook.cjs')}"` }
  const cli = new Cli(['start', '--listen', `${host}:0`, '--peer-listen', `${host}:0`], env)
  t.teardown(() => cli.kill())
  await t.resolves(cli.shows(/"started"/, 'stderr'))
})

test('in a partition of five nodes, two stop serving even if they meet their own --quorum', async (t) => {
  const plans = await Promise.all([...'abcde'].map(async (name) => ({ name, peerPort: await freePort() })))
  const network = new ProxyNetwork(plans)
  await network.open()
  t.teardown(() => network.close())
  const join = plans.map(({ name }) => `${host}:${network.getPort(name)}`)
  const nodes = await Promise.all(
    plans.map(({ name, peerPort }, i) =>
      startNode(t, {
        name,
        secret,
        join,
        peerListen: `${host}:${peerPort}`,
        advertise: `${join[i]}`,
        suspectTimeout: production.suspectTimeout,
      }),
    ),
  )
  await agreed(nodes)
  for (const node of nodes.slice(0, 2)) node.applyConfig({ ...node.config.options, quorum: 2 }, node.config.secrets)
  for (const node of 'ab') network.cut({ kind: 'hold', node, others: [...'cde'], ms: 0 })
  await agreed(nodes.slice(2))
  await t.resolves(until('the two nodes stop', () => nodes.slice(0, 2).every(({ ready }) => !ready)))
  await network.heal()
  await until('all nodes are ready', () => nodes.every(({ ready }) => ready))
  await agreed(nodes)
})
