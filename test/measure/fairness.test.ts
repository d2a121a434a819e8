// How long a light user's messages take beside heavy users, each time next to a control without them.
import { once } from 'node:events'
import { dlopen } from 'node:ffi'
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { signToken } from '../../src/sdk/token/index.js'
import { findDescriptor } from '../../src/server/runtime/socket-internals.js'
import { openTcpBuffers } from '../../src/server/runtime/tcp-buffers.js'
import { missing } from '../../src/shared/missing.js'
import { apiKey, ContainerNode, containerEnv, inLanes } from '../support/container-node.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { expectStatus } from '../support/request.js'

const percentile = (values: readonly number[], share: number): number =>
  values.toSorted((a, b) => a - b)[Math.floor(share * values.length)] ?? missing()

const describeTimes = (times: readonly number[]): string =>
  `p50 ${percentile(times, 0.5).toFixed(1)} ms, p99 ${percentile(times, 0.99).toFixed(1)} ms`

const publish = (node: ContainerNode, channel: string, message: object) =>
  expectStatus(node.post(apiKey, 'publish', { channel, message }))

/** Resolves when a socket has received this text. */
const whenReceived = (socket: Socket, text: string): Promise<void> =>
  new Promise((resolve) => {
    let tail = ''
    const onData = (chunk: string): void => {
      tail = tail.slice(-text.length) + chunk
      if (!tail.includes(text)) return
      socket.off('data', onData)
      resolve()
    }
    socket.on('data', onData)
  })

/** Returns the time from each of 500 publishes to its delivery. */
const timeDeliveries = async (node: ContainerNode, socket: Socket, bytes: number): Promise<number[]> => {
  const times: number[] = []
  for (let n = 0; n < 500; n++) {
    const startMs = performance.now()
    await Promise.all([whenReceived(socket, 'END'), publish(node, 'light', { text: `${'x'.repeat(bytes)}END` })])
    times.push(performance.now() - startMs)
    await sleep(1)
  }
  return times
}

test('users with seven SSE connections each do not read 4.5 MB', async (t) => {
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: false })
  const light = (await node.subscribe('ann', ['light'])) ?? missing()
  await timeDeliveries(node, light, 17_000)
  for (const users of [0, 5, 20, 200]) {
    const channel = `noisy:${users}`
    const sockets: Socket[] = []
    await inLanes(7 * users, 16, async (n) => sockets.push(await node.openUnreadHistory(`${n % users}`, channel)))
    for (let n = 0; n < 90; n++) await publish(node, channel, { text: 'x'.repeat(50_000) })
    const heldMib = node.socketMib.toFixed(1)
    const large = await timeDeliveries(node, light, 17_000)
    const small = await timeDeliveries(node, light, 20)
    t.comment(
      `${users} users, ${heldMib} MiB in the kernel: 17 kB ${describeTimes(large)}; small ${describeTimes(small)}`,
    )
    for (const socket of sockets) socket.destroy()
  }
  t.notOk(light.destroyed)
})

/** Keeps a client's receive buffer at Linux's initial 128 KiB. Otherwise the kernel enlarges it, which no server can see. */
const fixReceiveBuffer = (socket: Socket): Socket => {
  const { functions } = dlopen(null, {
    setsockopt: { arguments: ['i32', 'i32', 'i32', 'pointer', 'u32'], return: 'i32' },
  })
  const [SOL_SOCKET, SO_RCVBUF] = [1, 8]
  // The kernel doubles the value.
  const result = functions.setsockopt(findDescriptor(socket), SOL_SOCKET, SO_RCVBUF, Int32Array.of(2 ** 16), 4)
  if (result !== 0) throw new Error('SO_RCVBUF was refused')
  return socket
}

test('a client reads 200 kB/s, and is sent 1 MB/s of ephemeral messages for 5 s', async (t) => {
  const node = await ContainerNode.start(t, { mib: 1024, hasTls: false })
  const readers = {
    SSE: await node.openUnreadHistory('ann', 'cursors'),
    WebSocket: (await node.subscribe('bob', ['cursors'])) ?? missing(),
    'SSE with a fixed receive buffer': fixReceiveBuffer(await node.openUnreadHistory('carol', 'cursors')),
    'WebSocket with a fixed receive buffer': fixReceiveBuffer((await node.subscribe('dave', ['cursors'])) ?? missing()),
  }
  for (const socket of Object.values(readers)) {
    socket.pause()
    const timer = setInterval(() => socket.read(Math.min(4000, socket.readableLength) || 1), 20)
    t.teardown(() => clearInterval(timer))
  }

  const message = { text: 'x'.repeat(10_000) }
  const startMs = performance.now()
  for (let n = 1; n <= 500; n++) {
    await expectStatus(node.post(apiKey, 'publish', { channel: 'cursors', message, ephemeral: true }))
    await sleep(Math.max(0, startMs + 10 * n - performance.now()))
  }

  t.comment(`the node's kernel holds ${Math.round(node.socketMib * 1024)} KiB for all`)
  t.comment(
    `the SSE client's own kernel holds ${Math.round(openTcpBuffers(() => {}).measure(readers.SSE).bytes / 1024)} KiB`,
  )
  const sentMs = performance.now()
  const arrivals = Object.entries(readers).map(async ([transport, socket]) => {
    await Promise.race([whenReceived(socket, 'ordinary'), once(socket, 'close')])
    t.comment(`${transport}: an ordinary message takes ${Math.round(performance.now() - sentMs)} ms`)
    t.notOk(socket.destroyed)
  })
  await Promise.all([...arrivals, publish(node, 'cursors', { text: 'ordinary' })])
})

test('one user keeps batches of 1,000 in flight at three nodes', async (t) => {
  const secret = 's'.repeat(32)
  const env = { ...containerEnv(1024), CARILLON_JWT_SECRET: secret }
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt', '--quorum', '2'], [], env)
  t.teardown(() => cluster.stop())
  const [{ url }] = cluster.nodes as [TestProcess]
  const createPublisher = async (sub: string, count: number) => {
    const headers = {
      'content-type': 'application/json',
      authorization: `Bearer ${await signToken({ sub, publish: '*' }, secret)}`,
    }
    const messages = Array.from({ length: count }, (_, n) => ({ channel: `${sub}:${n}`, message: { n } }))
    const body = JSON.stringify({ messages })
    return async (): Promise<number> => {
      const startMs = performance.now()
      const response = await expectStatus(fetch(`${url}/main/bus/publish`, { method: 'POST', headers, body }))
      await response.arrayBuffer()
      return performance.now() - startMs
    }
  }
  const [heavy, light] = await Promise.all([createPublisher('heavy', 1000), createPublisher('light', 1)])

  const runMs = 3000
  const repeat = async (publish: () => Promise<number>, pauseMs = 0): Promise<number[]> => {
    const times: number[] = []
    for (const untilMs = performance.now() + runMs; performance.now() < untilMs;) {
      times.push(await publish())
      if (pauseMs > 0) await sleep(pauseMs)
    }
    return times
  }
  await Promise.all([repeat(heavy), repeat(light)])
  for (const inFlight of [0, 1, 32]) {
    const lanes = Array.from({ length: inFlight }, () => repeat(heavy))
    const [small = [], ...batches] = await Promise.all([repeat(light, 5), ...lanes])
    const rate = inFlight > 0 ? `; ${batches.flat().length} batches, ${describeTimes(batches.flat())}` : ''
    t.comment(`${inFlight} in flight: a small publish takes ${describeTimes(small)}${rate}`)
  }
})
