// What a node does with the memory limit of its container. `test/soak/container.test.ts` checks the peak memory.
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { test } from 'tap'
import { createNode } from '../../src/index.js'
import type { NodeStatus } from '../../src/server/node/node.js'
import { minProcessBytes, workerCount } from '../../src/server/node/workers.js'
import { missing } from '../../src/shared/missing.js'
import { Cli } from '../support/cli.js'
import { compare } from '../support/compare.js'
import { apiKey, ContainerNode, containerEnv, inLanes } from '../support/container-node.js'
import { freePort, host } from '../support/free-port.js'
import { startProcess } from '../support/node-processes.js'
import { frame } from '../support/raw-socket.js'
import { ask, expectStatus } from '../support/request.js'
import { secret, startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const mib = 2 ** 20
const retentionOf = (status?: NodeStatus): number => Number(status?.gauges['max_retained_bytes']) / mib
const patient = { headerTimeoutMs: 600_000 }

test('nodes in unequal containers form a cluster without a warning, and say what fits', async (t) => {
  const start = (flags: readonly string[], limitMib: number) =>
    startProcess(t, flags, { ...containerEnv(limitMib), CARILLON_SECRET: secret })
  const small = await start(['--name', 'small', '--quorum', '2'], 1024)
  const large = await start(['--name', 'large', '--join', `${host}:${small.peerPort}`], 2048)
  await until('both are ready', async () => (await small.joined(2)) && large.joined(2))
  t.match(small.said, /"users":10800,"raise_users":"--max-streaming-connections","messages":1\d{6},/)

  const doctor = new Cli(['doctor', '--server', small.url])
  await doctor.ended
  t.match(
    doctor.stdout,
    /\(small\): 10,800 connections and 1,\d{3},\d{3} messages.*more messages, raise the memory limit/,
  )
  t.match(doctor.stdout, /\(large\): (?!10,800)\d\d,\d{3} connections and 2,\d{3},\d{3} messages/)
  t.notMatch(doctor.stdout, 'differ')
})

test('workers, and the nodes of `carillon cluster`, share the container', async (t) => {
  const alone = await startProcess(t, [], containerEnv(1024))
  const withWorker = await startProcess(t, ['--workers', '1'], containerEnv(2048))
  const cluster = new Cli(['cluster', '--nodes', '2', '--port', '0', '--peer-port', '0'], containerEnv(2048))
  t.teardown(() => cluster.kill())
  await cluster.shows(/ready: /)
  const [url] = await cluster.shows(/http:\S+/)

  const messagesOf = ({ capacity }: NodeStatus) => capacity?.messages
  const expected = messagesOf(await until('a status', () => alone.status()))
  t.equal(messagesOf(await until('a status', () => withWorker.status())), expected)
  t.equal(messagesOf(JSON.parse((await ask(url, 'GET', '/cluster')).text)), expected)

  t.capture(process, 'constrainedMemory', () => 1.9 * minProcessBytes)
  t.equal(workerCount('auto'), 0)
})

test('--memory-limit states a limit that the platform hides', async (t) => {
  const hidden = { ...containerEnv(1024), CARILLON_TEST_CONTAINER_MIB: '0' }
  const nodes = await Promise.all([
    startProcess(t, [], containerEnv(1024)),
    startProcess(t, ['--memory-limit', '1GiB'], hidden),
    startProcess(t, ['--memory-limit', '2GiB', '--workers', '1'], hidden),
  ])
  const statuses: NodeStatus[] = await Promise.all(nodes.map((node) => until('a status', () => node.status())))
  for (const { capacity } of statuses) t.strictSame(capacity, statuses[0]?.capacity)
})

test('the limit of a parent cgroup lowers the defaults, but does not raise them', async (t) => {
  const start = async (ownMib: number, parentMib: number): Promise<NodeStatus> => {
    const limits = { CARILLON_TEST_CONTAINER_MIB: `${ownMib}`, CARILLON_TEST_PARENT_MIB: `${parentMib}` }
    const node = await startProcess(t, [], { ...containerEnv(1024), ...limits })
    return until('a status', () => node.status())
  }
  const [small, inSmall, inLarge] = await Promise.all([start(512, 0), start(0, 512), start(0, 4096)])
  t.equal(retentionOf(inSmall), retentionOf(small))
  t.equal(retentionOf(inLarge), 256)
  t.equal(inLarge.capacity?.users, 10_800)
})

test('without a limit, and in an embedded node, the default is 256 MiB', async (t) => {
  const unlimited = await startProcess(t, [], { ...containerEnv(2048), CARILLON_TEST_CONTAINER_MIB: '0' })
  t.equal(retentionOf(await until('a status', () => unlimited.status())), 256)

  t.capture(process, 'constrainedMemory', () => 2048 * mib)
  const listen = `${host}:${await freePort()}`
  const embedded = await createNode({ listen })
  t.teardown(() => embedded.close())
  t.equal(retentionOf(JSON.parse((await ask(`http://${listen}`, 'GET', '/cluster')).text)), 256)
})

test('messages yield to users with a gap, but not to one heavy user or to anonymous clients', async (t) => {
  const limits = { http: { ...patient, connectionReserveBytes: 8 * mib } }
  const node = await ContainerNode.start(t, { mib: 576, hasTls: true, limits, flags: ['--retention-seconds', '3600'] })
  const poll = async (from: object) =>
    JSON.parse((await expectStatus(node.post('backend', 'poll', { channels: ['a'], timeout: 0, ...from }))).text)
  const { cursor } = await poll({})
  const message = { text: 'x'.repeat(mib - 1000) }
  const count = Math.floor(retentionOf(await node.status())) - 5
  for (let n = 0; n < count; n++) await expectStatus(node.post('backend', 'publish', { channel: 'a', message }))

  await inLanes(150, 4, () => node.subscribe('heavy', ['b']))
  await inLanes(150, 4, () => node.openStalledHandshake())
  await inLanes(150, 4, () => node.openStalledHead())
  const { counters, gauges } = await node.status()
  compare(t, Number(counters['limit_connection_memory']), '>', 350)
  t.equal(gauges['retained_messages'], count)
  t.equal((await poll({ cursor })).messages[0].message.text, message.text, 'a large message arrives whole over TLS')

  const users: (Socket | undefined)[] = []
  await inLanes(100, 4, async (n) => users.push(await node.subscribe(`${n}`, ['b'])))
  await until('messages are evicted', async () => Number((await node.status()).gauges['retained_messages']) < count)
  t.ok((await poll({ cursor })).gap)
  t.equal(users.filter((socket) => socket?.destroyed === false).length, 100)
})

test('a large broadcast over TLS that waits behind other writes is not copied for each subscriber', async (t) => {
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: true, nodeOptions: '--max-old-space-size=80' })
  const text = 'x'.repeat(900_000)
  const users: Socket[] = []
  await inLanes(150, 4, async (n) => {
    const socket = (await node.subscribe(`${n}`, ['0'])) ?? missing()
    users.push(socket)
    for (const subscription of [1, 2])
      socket.write(frame(1, JSON.stringify({ type: 'subscribe', subscription, channels: [`${subscription}`] })))
  })
  await until('all have subscribed', async () => (await node.status()).gauges['subscriptions'] === 3 * users.length)

  const messages = [{}, {}, { text }].map((message, n) => ({ channel: `${n}`, message }))
  await expectStatus(node.post('backend', 'publish', { messages }))
  await until('all have read it', () => users.every((socket) => socket.destroyed || socket.bytesRead > text.length))
  t.equal(users.filter((socket) => socket.destroyed).length, 0)
})

test('stalled heads count with their size', async (t) => {
  const limits = { http: { ...patient, connectionReserveBytes: mib } }
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: false, limits })
  await inLanes(30, 1, () => node.openStalledHead())
  await until('some are closed', async () => Number((await node.status()).counters['limit_connection_memory']) > 0)
  t.ok(await node.subscribe('ann', ['a']))
})

test('a node that is full of users refuses new connections, and serves the open ones', async (t) => {
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: false, limits: { http: { maxUserConnections: 2 } } })
  const publish = () => node.post('backend', 'publish', { channel: 'a', message: {} })
  await expectStatus(publish())
  const ann = await node.subscribe('ann', ['a'])
  t.equal(await node.subscribe('bo', ['a']), undefined)
  t.equal((await node.status()).counters['limit_connection_memory'], 1)
  t.equal((await publish()).status, 200)
  t.equal((await node.process.tryPublish(apiKey)).status, 200, 'an API key may still connect')
  ann?.destroy()
  await until('there is room again', () => node.subscribe('bo', ['a']))
})

test('without access control, a node that is full of users also refuses new connections', async (t) => {
  const node = await startNode(t, { limits: { http: { maxUserConnections: 2 } } })
  const statuses: number[] = []
  for (let n = 0; n < 3; n++) {
    const socket = connect(node.http.port, host)
    t.teardown(() => void socket.destroy())
    const body = JSON.stringify({ channels: ['a'], timeout: 0 })
    const headers = `Host: ${host}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}`
    socket.write(`POST /main/bus/poll HTTP/1.1\r\n${headers}\r\n\r\n${body}`)
    statuses.push(Number(String(await once(socket, 'data')).split(' ')[1]))
  }
  t.strictSame(statuses, [200, 200, 503])
})

test('a paused socket counts with what it has really read ahead', async (t) => {
  const node = await startNode(t, { standardSockets: true })
  const { connections } = node.http.server
  const socket = connect(node.http.port, host).on('error', () => {})
  t.teardown(() => void socket.destroy())
  const connection = await until('it is accepted', () => [...connections][0])
  connection.pause()

  socket.write('x'.repeat(5000))
  await until('the socket is paused', () => connection.socket.isPaused())
  t.equal(connection.allocation?.inputBytes, 5000, 'or a short delay would close the connections of hundreds of users')
  socket.write('x'.repeat(1000))
  await until('it has read ahead', () => connection.socket.readableLength === 1000)
  t.equal(connection.allocation?.inputBytes, 7000)
  connection.destroy()
})

test('a large broadcast whose frames all differ reaches everybody, without a copy for each at one time', async (t) => {
  const limits = { http: { slowMs: 600_000 } }
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: true, limits })
  const users: (Socket | undefined)[] = []
  await inLanes(400, 8, async (n) => users.push(await node.subscribe(`${n}`, ['all'], { subscription: n })))
  const before = node.peakMib
  const text = 'x'.repeat(1_000_000)
  await expectStatus(node.post('backend', 'publish', { channel: 'all', message: { text } }))
  await until('all have the message', () => users.every((socket) => Number(socket?.bytesRead) > text.length))
  t.comment(`${node.peakMib - before} MiB`)
  compare(t, node.peakMib - before, '<', 300)
})
