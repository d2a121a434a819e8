// Compares a client of Centrifugo's protocol with one of the native WebSocket: the node's memory for a connection, and
// its CPU time for a broadcast. Each kind of client has a node of its own, and the nodes take turns.
import { readdirSync, readFileSync } from 'node:fs'
import protobuf from 'protobufjs'
import { type Test, test } from 'tap'
import { WebSocket } from 'ws'
import { median } from '../../bench/histogram.js'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { endpointOf } from '../support/centrifugo.js'
import { compare } from '../support/compare.js'
import { Inspector, inspectOption } from '../support/inspector.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { until } from '../support/until.js'

const [clients, broadcasts, rounds] = [1000, 100, 5]
const [jwtSecret, apiKey] = ['k'.repeat(32), 'a'.repeat(32)]

/** Returns a Protobuf command whose method has a string as its first field. */
const encodeCommand = (id: number, method: number, text: string): Uint8Array => {
  const writer = protobuf.Writer.create().fork().uint32(8).uint32(id)
  return writer
    .uint32(8 * method + 2)
    .fork()
    .uint32(10)
    .string(text)
    .ldelim()
    .ldelim()
    .finish()
}

/** How each kind of client subscribes: its socket, its first frame, and the number of replies to that frame. */
const kinds = {
  native: (url: string, token: string) => ({
    socket: new WebSocket(`${url.replace('http', 'ws')}/main/bus/socket`, {
      headers: { authorization: `Bearer ${token}` },
    }),
    frame: '{"type":"subscribe","subscription":1,"channels":["all"]}',
    replies: 1,
  }),
  json: (url: string, token: string) => ({
    socket: new WebSocket(endpointOf(url)),
    frame: `{"id":1,"connect":{"token":"${token}"}}\n{"id":2,"subscribe":{"channel":"all"}}`,
    replies: 2,
  }),
  protobuf: (url: string, token: string) => ({
    socket: new WebSocket(endpointOf(url), 'centrifuge-protobuf'),
    frame: Buffer.concat([encodeCommand(1, 4, token), encodeCommand(2, 5, 'all')]),
    replies: 2,
  }),
}

const readCpuNs = (pid: number): number =>
  readdirSync(`/proc/${pid}/task`).reduce(
    (sum, task) => sum + Number.parseInt(readFileSync(`/proc/${pid}/task/${task}/schedstat`, 'utf8'), 10),
    0,
  )

const startKind = async (t: Test, open: (typeof kinds)[keyof typeof kinds]) => {
  const env = { CARILLON_JWT_SECRET: jwtSecret, CARILLON_API_KEY: apiKey, NODE_OPTIONS: inspectOption }
  const cluster = await ProcessCluster.launch(1, ['--auth', 'jwt', '--heartbeat-interval', '3000'], [], env)
  t.teardown(() => cluster.stop())
  const [node] = cluster.nodes as [TestProcess]
  const { url } = node
  const inspector = await Inspector.attach(t, node)
  const bus = connect({ servers: [url], token: apiKey })
  t.teardown(() => bus.close())
  await bus.publish('other', {})
  let [received, users] = [0, 0]
  const join = async (count: number): Promise<WebSocket[]> => {
    const sockets: WebSocket[] = []
    while (sockets.length < count) {
      const { socket, frame, replies } = open(
        url,
        await signToken({ sub: `user ${users++}`, subscribe: ['all'] }, jwtSecret),
      )
      sockets.push(socket.on('open', () => socket.send(frame)).on('error', () => {}))
      let left = replies
      await new Promise<void>((resolve) =>
        socket.on('message', () => (--left === 0 ? resolve() : left < 0 && received++)),
      )
    }
    return sockets
  }
  // The first clients load and compile the code, which is no cost of a connection.
  const sockets = await join(clients)
  const before = await inspector.memory()
  const more = await join(4 * clients)
  const after = await inspector.memory()
  for (const socket of more) socket.terminate()
  t.teardown(() => sockets.forEach((socket) => void socket.terminate()))
  const perConnection = (name: keyof typeof before): number => (after[name] - before[name]) / more.length
  const broadcast = async (): Promise<number> => {
    const startNs = readCpuNs(node.pid)
    for (let i = 0; i < broadcasts; i++) {
      const goal = received + clients
      await bus.publish('all', { text: 'x'.repeat(180) })
      await until('all have the message', () => received >= goal)
    }
    return (readCpuNs(node.pid) - startNs) / broadcasts / clients
  }
  await broadcast()
  return { bytes: perConnection('heapUsed') + perConnection('external'), rss: perConnection('rss'), broadcast }
}

test('a Centrifugo client needs little more memory than a native one', async (t) => {
  const native = await startKind(t, kinds.native)
  for (const name of ['json', 'protobuf'] as const) {
    const other = await startKind(t, kinds[name])
    const ratios: number[] = []
    for (let i = 0; i < rounds; i++) ratios.push((await other.broadcast()) / (await native.broadcast()))
    t.comment(
      `${name}: CPU time of a broadcast ${median(ratios).toFixed(2)} (${ratios.map((each) => each.toFixed(2))})`,
    )
    t.comment(`${name}: resident bytes of a connection ${other.rss}, native ${native.rss}`)
    compare(
      t,
      other.bytes,
      '<=',
      1.3 * native.bytes,
      `${name}: ${other.bytes} bytes a connection, native ${native.bytes}`,
    )
  }
})
