// How long a removal takes in a healthy cluster, and how much memory 100,000 of them take on a node of 1 GiB.
import { randomUUID } from 'node:crypto'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { containerEnv } from '../support/container-node.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'

const key = 'k'.repeat(32)

test('removals on three nodes of 1 GiB', async (t) => {
  const keys = `${t.testdir({ keys: `${key} name=app revoke publish=* subscribe=*\n${key}2 name=ops admin` })}/keys`
  const flags = ['--auth', 'jwt', '--quorum', '2', '--api-key-file', keys]
  const cluster = await ProcessCluster.launch(3, flags, [], { ...containerEnv(1024), CARILLON_JWT_SECRET: key })
  t.teardown(() => cluster.stop())
  const bus = connect({ servers: cluster.nodes.map(({ url }) => url), token: key })
  t.teardown(() => bus.close())

  const report = async (stage: string): Promise<void> => {
    const times: number[] = []
    for (let i = 0; i < 300; i++) {
      const startMs = performance.now()
      await bus.revoke(randomUUID(), { channels: `doc:${randomUUID()}` })
      times.push(performance.now() - startMs)
    }
    times.sort((a, b) => a - b)
    const [{ adminPort }] = cluster.nodes as [TestProcess]
    const { gauges } = JSON.parse((await askAnew(adminPort, '/cluster', undefined, `${key}2`)).text)
    t.comment(`${stage}: median ${times[150]?.toFixed(1)} ms, 99th percentile ${times[296]?.toFixed(1)} ms`)
    t.comment(
      `memory for ${gauges.capacity_memory} users, and ${Math.round(gauges.max_retained_bytes / 2 ** 20)} MiB of messages`,
    )
  }

  await report('empty')
  for (let i = 0; i < 1000; i++) await bus.publish(`news:${i}`, { i })
  const startMs = performance.now()
  for (let i = 0; i < 100; i++) {
    const users = Array.from({ length: 1000 }, () => randomUUID())
    t.strictSame((await bus.revoke(users, { channels: `doc:${randomUUID()}` })).missing, [])
  }
  t.comment(`100 calls with 1,000 users each took ${Math.round(performance.now() - startMs)} ms`)
  await report('with 100,000 removals')
  t.equal((await bus.history('news:0')).messages.length, 1, 'messages are still retained')
})
