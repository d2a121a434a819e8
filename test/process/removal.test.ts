// A removal while one node of a cluster with a quorum is dead or paused, and through a restart.
import { type Test, test } from 'tap'
import { signToken } from '../../src/index.js'
import { ProcessCluster, startProcess, type TestProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'

const jwtSecret = 'k'.repeat(32)
const admin = await signToken({ admin: true, publish: '*' }, jwtSecret)
const ann = await signToken({ sub: 'ann', subscribe: '*' }, jwtSecret)

const start = async (t: Test) => {
  const flags = ['--auth', 'jwt', '--quorum', '2', '--suspect-timeout', '3', '--workers', '1']
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  const [first, , third] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  await until('a message is stored', async () => (await first.tryPublish(admin)).status === 200)
  await until('ann can read it', async () => (await readHistory(third)).status === 200)
  return { first, third }
}

const readHistory = ({ port }: TestProcess) =>
  askAnew(port, '/main/bus/poll', { channels: ['a'], cursor: 'earliest', timeout: 0 }, ann)

/** Resolves with the processes that are missing. A request that has waited for the view change is repeated. */
const remove = ({ port }: TestProcess): Promise<string[]> =>
  until('the removal is stored', async () => {
    const { status, text } = await askAnew(port, '/main/bus/revoke', { user: 'ann', channels: ['a'] }, admin)
    return status === 200 && JSON.parse(text).missing
  })

test('a removal succeeds while a node is dead, and that node has it after a restart', async (t) => {
  const { first, third } = await start(t)
  await third.kill()
  t.strictSame(await remove(first), [])
  third.start()
  await third.answers('/readyz', 200)
  t.equal((await readHistory(third)).status, 403)
})

test('a paused node and its worker serve no history after a removal was confirmed without them', async (t) => {
  const { first, third } = await start(t)
  third.pause()
  t.strictSame(await remove(first), [])
  t.equal((await readHistory(third)).status, 503, 'the worker is still running')

  third.resume()
  const statuses = new Set<number>()
  await until('the node has the removal', async () => statuses.add((await readHistory(third)).status).has(403))
  t.notOk(statuses.has(200))
})

test('a removal survives a crash of the whole cluster in the state file', async (t) => {
  const flags = ['--auth', 'jwt', '--state-file', `${t.testdir()}/state`]
  const node = await startProcess(t, flags, { CARILLON_JWT_SECRET: jwtSecret })
  await node.answers('/readyz', 200)
  t.strictSame(await remove(node), [])
  await node.kill()
  node.start()
  await node.answers('/readyz', 200)
  t.equal((await readHistory(node)).status, 403)
  t.equal((await askAnew(node.port, '/main/bus/poll', { channels: ['b'], timeout: 0 }, ann)).status, 200)
})
