// Nodes on JetStream while the NATS server that leads their JetStream stream is killed or paused.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { leaderOf, startNatsCluster, verifyUnderElections } from '../interop/jetstream/elections.js'
import { urlsOf } from '../interop/jetstream/nats.js'
import { compare } from '../support/compare.js'
import { startNode } from '../support/test-nodes.js'
import { until } from '../support/until.js'
import { isLong } from './form.js'

// docs/reference/performance.md quotes the pauses that the long form of this test prints.
test('while NATS elects a leader, some node stays ready, and subscribers lose nothing', async (t) => {
  const { servers, manager } = await startNatsCluster(t)
  const options = { jetstream: urlsOf(servers), jetstreamReplicas: 3 }
  const nodes = await Promise.all(['a', 'b', 'c'].map((name) => startNode(t, { ...options, name })))
  await until('they are ready', () => nodes.every(({ ready }) => ready))
  const clients = nodes.map(({ url }) =>
    connect({ servers: [url], discover: false, backoff: { firstMs: 100, maxMs: 250 } }),
  )
  t.teardown(() => Promise.all(clients.map((client) => client.close())))
  const received = clients.map(() => ({ count: 0, atMs: 0 }))
  let [published, longestMs, leastReady, isRunning] = [0, 0, nodes.length, true]
  for (const [i, own] of received.entries())
    await clients[i]?.subscribe('a', ({ message }) => {
      if (message?.['n'] !== own.count++) t.fail('a message is missing or repeated')
      longestMs = Math.max(longestMs, performance.now() - (own.atMs || performance.now()))
      own.atMs = performance.now()
    }).ready
  const timer = setInterval(() => {
    leastReady = Math.min(leastReady, nodes.filter(({ ready }) => ready).length)
  }, 50)
  const load = (async () => {
    for (; isRunning; await sleep(20)) await clients[published % 3]?.publish('a', { n: published++ })
  })()
  for (const signal of ['SIGKILL', 'SIGSTOP'] as const) {
    const pauses: string[] = []
    for (let i = 0; i < (isLong ? 5 : 1); i++) {
      const leader = await leaderOf(manager, servers, 'carillon_main')
      await sleep(3000)
      longestMs = 0
      await (signal === 'SIGKILL' ? leader.end() : leader.pause())
      await sleep(1000)
      const before = published
      await until('delivery goes on', () => received.every(({ count }) => count > before + 10))
      pauses.push((longestMs / 1000).toFixed(1))
      await leader.end()
      await leader.start()
    }
    t.comment(`${signal}: pauses of ${pauses.join(', ')} s; at least ${leastReady} nodes were ready`)
  }
  isRunning = false
  clearInterval(timer)
  await load
  compare(t, leastReady, '>', 0)
})

// For the short form, jetstream-kills.test.ts is enough: it runs `verify` under elections, too.
if (isLong) test('verify finds nothing wrong while NATS leaders are killed', (t) => verifyUnderElections(t, 120))
