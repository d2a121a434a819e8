// How long a removal takes in a healthy cluster, and how much memory 100,000 of them take on a node of 1 GiB.
import { randomUUID } from 'node:crypto'
import { existsSync, readFileSync, rmSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { containerEnv } from '../support/container-node.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'

const key = 'k'.repeat(32)
/** The idempotency keys of the requests last this long. They have a quota of their own, and are not measured. */
const retentionSeconds = 2

test('removals on three nodes of 1 GiB', async (t) => {
  const folder = t.testdir({ keys: `${key} name=app revoke publish=* subscribe=*\n${key}2 name=ops admin` })
  const flags = ['--auth', 'jwt', '--quorum', '2', '--api-key-file', `${folder}/keys`]
  flags.push('--retention-seconds', `${retentionSeconds}`, '--channel-retention', 'news:*=10:1h')
  const env = containerEnv(1024, `--expose-gc --import=${new URL('../support/heap-on-signal.js', import.meta.url)}`)
  const cluster = await ProcessCluster.launch(3, flags, [], {
    ...env,
    CARILLON_JWT_SECRET: key,
    CARILLON_TEST_HEAP_FOLDER: folder,
  })
  t.teardown(() => cluster.stop())
  const bus = connect({ servers: cluster.nodes.map(({ url }) => url), token: key })
  t.teardown(() => bus.close())

  const measureHeap = async ({ pid }: TestProcess): Promise<number> => {
    const file = `${folder}/${pid}`
    rmSync(file, { force: true })
    process.kill(pid, 'SIGUSR2')
    return Number(await until('the heap is measured', () => existsSync(file) && readFileSync(file, 'utf8')))
  }
  const measureHeaps = async (): Promise<readonly number[]> => {
    await sleep(1000 * (retentionSeconds + 1))
    return await Promise.all(cluster.nodes.map(measureHeap))
  }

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
  const before = await measureHeaps()
  const startMs = performance.now()
  for (let i = 0; i < 100; i++) {
    const users = Array.from({ length: 1000 }, () => randomUUID())
    t.strictSame((await bus.revoke(users, { channels: `doc:${randomUUID()}` })).missing, [])
  }
  t.comment(`100 calls with 1,000 users each took ${Math.round(performance.now() - startMs)} ms`)
  const growth = (await measureHeaps()).map((bytes, i) => Math.round((bytes - (before[i] ?? 0)) / 100_000))
  t.comment(`a removal takes ${growth.join(', ')} bytes of heap at the three nodes`)
  await report('with 100,000 removals')
  t.equal((await bus.history('news:0')).messages.length, 1, 'messages are still retained')
})
