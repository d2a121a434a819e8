// Restarts each of three NATS servers in turn, and measures for how long publishes and deliveries pause.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { leaderOf, startNatsCluster } from '../interop/jetstream/elections.js'
import { urlsOf } from '../interop/jetstream/nats.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'

test('a planned restart of a NATS server loses nothing', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const options = { jetstream: urlsOf(servers), jetstreamReplicas: 3, channelRetention: ['value:*=newest:1d'] }
  const nodes = await Promise.all(['a', 'b', 'c'].map((name) => startNode(t, { ...options, name })))
  await until('they are ready', () => nodes.every(({ ready }) => ready))
  const open = (url: string) => {
    const client = connect({ servers: [url], discover: false })
    t.teardown(() => client.close())
    return client
  }
  const longestMs = { publish: 0, value: 0, delivery: 0 }
  const note = (what: keyof typeof longestMs, sinceMs: number): void => {
    longestMs[what] = Math.max(longestMs[what], performance.now() - sinceMs)
  }
  let [published, received, isRunning] = [0, 0, true]
  const repeat = async (url: string, channel: string, what: 'publish' | 'value'): Promise<void> => {
    for (const client = open(url); isRunning; await sleep(100)) {
      const atMs = performance.now()
      await client.publish(channel, { atMs })
      note(what, atMs)
      if (what === 'publish') published++
    }
  }
  for (const { url } of nodes)
    await open(url).subscribe<{ atMs: number }>('a', ({ message }) => {
      received += message ? 1 : Number.NaN
      note('delivery', message?.atMs ?? 0)
    }).ready
  const load = nodes.flatMap(({ url }, i) => [repeat(url, 'a', 'publish'), repeat(url, `value:${i}`, 'value')])
  for (const signal of ['SIGTERM', 'SIGUSR2'] as const)
    for (const server of servers) {
      await sleep(3000)
      for (const name of await manager.streams.names().next()) await leaderOf(manager, servers, name)
      Object.assign(longestMs, { publish: 0, value: 0, delivery: 0 })
      await server.end(signal)
      await sleep(2000)
      await server.start()
      await sleep(3000)
      const pauses = Object.entries(longestMs).map(([what, ms]) => `${what} ${ms.toFixed(0)} ms`)
      t.comment(`${signal === 'SIGTERM' ? signal : 'lame duck mode'}, ${server.place.name}: ${pauses.join(', ')}`)
    }
  isRunning = false
  await Promise.all(load)
  await until('all messages have arrived', () => !(received < nodes.length * published))
  t.equal(received, nodes.length * published)
})
