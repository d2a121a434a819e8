import { type Test, test } from 'tap'
import { Cli, patientStatus, run } from '../../../support/cli.js'
import { limitsEnv } from '../../../support/limits.js'
import { ClusterCommand } from '../../../support/node-processes.js'

test('SIGTERM ends a cluster with 0', async (t) => {
  const cluster = await ClusterCommand.start(t, 2)
  cluster.cli.process.kill('SIGTERM')
  const { code } = await cluster.ended()
  t.equal(code, 0)
})

test('no node outlives a cluster command that was killed', async (t) => {
  const cluster = await ClusterCommand.start(t, 2)
  cluster.cli.process.kill('SIGKILL')
  t.equal((await cluster.ended()).code, null)
})

/** A node that never finds its peers, and its address. */
const startIsolated = async (
  t: Test,
  more: readonly string[] = [],
): Promise<{ readonly cli: Cli; readonly url: string }> => {
  const where = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', '--join', '127.0.0.1:1']
  const cli = new Cli(['start', ...where, ...more], limitsEnv({ core: { bootstrapMs: 3_600_000 } }))
  t.teardown(() => cli.kill())
  const [, url = ''] = await cli.shows(/"url":"([^"]+)"/, 'stderr')
  return { cli, url }
}

test('the exit status is 3 until a node is ready, 1 if its port is taken, 0 after SIGTERM and 130 after SIGINT', async (t) => {
  const [first, second] = await Promise.all([startIsolated(t), startIsolated(t)])
  const { host, port } = new URL(first.url)
  const [status, taken, cluster, presence] = await Promise.all([
    run([...patientStatus, '--server', first.url]),
    run(['start', '--listen', host, '--peer-listen', '127.0.0.1:0']),
    run(['cluster', '--port', port, '--peer-port', '0']),
    // Not a publish: if the deadline interrupts its last attempt, the outcome is unknown, and the status is 1.
    run(['presence', 'a', '--timeout', '5', '--server', first.url]),
  ])
  t.match(status, { code: 3, stdout: /1 of the 2 members that it needs/, stderr: /not ready/ })
  t.equal(status.stdout.match(/the connection was refused/g)?.length, 1)
  t.match(taken, {
    code: 1,
    stdout: '',
    stderr: /--listen/,
  })
  t.match(cluster, {
    code: 1,
    stdout: '',
    stderr: /--port/,
  })
  t.match(presence, { code: 3, stdout: '', stderr: /not ready/ })
  first.cli.process.kill('SIGTERM')
  second.cli.process.kill('SIGINT')
  t.equal((await first.cli.ended).code, 0)
  t.equal((await second.cli.ended).code, 130)
})

test('a cluster whose nodes cannot start ends with 1, and says why', async (t) => {
  const { code, stderr } = await run(['cluster', '--nodes', '1', '--port', '0', '--peer-port', '0', '--auth', 'jwt'])
  t.equal(code, 1)
  t.match(stderr, /node-1 \| .*jwt/)
})
