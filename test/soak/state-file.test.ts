// 100,000 last values and 10,000 bans through stops of all nodes, half of them by SIGKILL.
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { ProcessCluster } from '../support/node-processes.js'
import { expectStatus } from '../support/request.js'
import { scratchFolder } from '../support/scratch-folder.js'
import { seed } from '../support/seed.js'
import { until } from '../support/until.js'
import { isLong } from './form.js'

const stops = isLong ? 20 : 2
const [valueCount, banCount] = [100_000, 10_000]
const token = 'an-api-key-for-the-tests'
const secrets = { CARILLON_API_KEY: token, CARILLON_JWT_SECRET: 'k'.repeat(32) }
const flags = ['--auth', 'jwt', '--channel-retention', 'sensor:*=newest:30d', '--retention-bytes', '512MiB']
/** After SIGKILL, a value may be missing if it is younger than this. */
const lossMs = 5000

const open = (servers: readonly string[]) =>
  connect({ servers, token, discover: false, publishTimeoutMs: 120_000, onError: () => {} })

const inGroups = async (count: number, size: number, run: (n: number) => Promise<unknown>): Promise<void> => {
  for (let first = 0; first < count; first += size)
    await Promise.all(Array.from({ length: size }, (_, i) => run(first + i)))
}

test('values and bans survive every stop', async (t) => {
  const random = new Prng(`${seed}`)
  const folder = scratchFolder()
  const programs = [0, 1, 2].map(() => 'test/soak/timed-node.ts')
  const cluster = await ProcessCluster.launch(3, flags, programs, secrets, (name) => [
    '--state-file',
    join(folder, name),
  ])
  t.teardown(() => cluster.stop())
  const versions = Array.from({ length: valueCount }, () => 0)
  let bus = open(cluster.urls)
  await inGroups(valueCount, 1000, (n) => bus.publish(`sensor:${n}`, { n, version: 0 }))
  await inGroups(banCount, 500, (n) => bus.revoke(`user-${n}`, { ban: 'forever', timeoutMs: 120_000 }))
  const longest = { save: [] as number[], restore: [] as number[], start: [] as number[] }
  for (let stop = 1; stop <= stops; stop++) {
    const isKill = stop % 2 === 0
    await inGroups(5000, 1000, (i) => {
      const n = (stop * 3001 + i) % valueCount
      versions[n] = stop
      return bus.publish(`sensor:${n}`, { n, version: stop })
    })
    if (isKill) await sleep(lossMs)
    // The first save after a start rewrites the whole file. On a busy machine, that takes longer than `revoke` waits.
    const isSaved = async (): Promise<boolean> => {
      const result = await bus.revoke(`last-${stop}`, { ban: 'forever' })
      if (result.saved?.length !== 3) t.comment(`before stop ${stop}: ${JSON.stringify(result)}`)
      return result.saved?.length === 3
    }
    await until('all nodes have saved the ban', isSaved)
    // The nodes are busy with further saves when they are killed.
    const noise = inGroups(1000, 1000, (n) => bus.publish(`sensor:${n}`, { n, version: versions[n] })).catch(() => {})
    await sleep(random.between(0, 1000))
    for (const kind of ['save', 'restore'] as const) {
      const said = cluster.nodes.flatMap(({ said }) => [
        ...said.matchAll(new RegExp(`^longest ${kind} ([0-9.]+)`, 'gm')),
      ])
      longest[kind].push(Math.max(...said.map(([, ms]) => Number(ms))))
    }
    await Promise.all([...cluster.nodes.map((node) => (isKill ? node.kill() : node.stop())), bus.close(), noise])
    const startMs = performance.now()
    for (const node of cluster.nodes) node.start()
    await cluster.joined()
    longest.start.push(performance.now() - startMs)
    const url = cluster.urls[stop % 3] ?? ''
    bus = open([url])
    const { messages, gap } = await bus.history({ patterns: ['sensor:*'] }, { from: 'last' })
    const wrong = messages.filter(({ message }) => message['version'] !== versions[Number(message['n'])])
    t.strictSame([gap, messages.length, wrong.length], [undefined, valueCount, 0], `values after stop ${stop}`)
    const headers = { authorization: `Bearer ${token}` }
    const listed = await expectStatus(fetch(`${url}/revocations?limit=1`, { headers }))
    t.equal(JSON.parse(await listed.text()).total, 2 * (banCount + stop), 'a ban and a revocation for each user')
  }
  await bus.close()
  const list = (times: readonly number[]): string => times.map(Math.round).join(' ')
  t.comment(`longest pause of a save, in ms (goal: 20): ${list(longest.save)}`)
  t.comment(`longest step of a node that is not ready, in ms: ${list(longest.restore)}`)
  t.comment(
    `from the start until all are ready, with 2 s of searching for peers, in ms (goal: 5000): ${list(longest.start)}`,
  )
})
