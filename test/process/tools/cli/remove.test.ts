import { test } from 'tap'
import { Cli, patientStatus, run } from '../../../support/cli.js'
import { ClusterCommand, ProcessCluster, type TestProcess } from '../../../support/node-processes.js'
import { ask } from '../../../support/request.js'
import { until } from '../../../support/until.js'

const namesAt = async (node: TestProcess): Promise<string> =>
  String((await node.status())?.members.map(({ name }) => name))

test('after two crashes, status names the command with which the cluster goes on, also through a worker', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--quorum', '2', '--workers', '1'])
  t.teardown(() => cluster.stop())
  const [a, b, c] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  t.match(await run(['remove', 'node-3', '--server', a.url]), { code: 1, stderr: /node-3 is running/ })
  const { cursor } = JSON.parse((await ask(a.url, 'POST', '/main/bus/poll', { channels: ['a'], timeout: 0 })).text)
  await Promise.all([b.kill(), c.kill()])
  b.start()
  await until('a waits for c', async () => (await a.status())?.unready?.endsWith('carillon remove node-3'))
  t.match(a.said, /"level":40.*"name":"node-3".*member_lost/, 'a crash is a warning in the log')
  t.match(await run([...patientStatus, '--server', a.url]), { code: 3, stdout: /run: carillon remove node-3$/m })
  t.equal((await run(['remove', 'node-3', '--server', a.url])).code, 0)
  for (const node of [a, b])
    await until(`${node.name} goes on`, async () => (await node.joined(2)) && (await namesAt(node)) === 'node-1,node-2')
  t.match(JSON.parse((await ask(a.url, 'POST', '/main/bus/poll', { channels: ['a'], cursor })).text), { gap: true })
  t.match((await run(['doctor', '--server', a.url])).stdout, 'Both nodes are ready and connected.')
})

test('a node joins the trial cluster by the command that the cluster prints', async (t) => {
  const { cli, urls } = await ClusterCommand.start(t, 2, undefined, ['--retention-count', '7'])
  const [, words = ''] = await cli.shows(/carillon (start .*)\n/)
  const node = new Cli(words.split(' '))
  t.teardown(() => node.kill())
  await cli.shows(/^ready: node-1, node-2, node-3$/m)
  const { stdout } = await run(['doctor', '--server', urls.join()])
  t.match(stdout, 'All 3 nodes are ready and connected.', 'its settings are those of the cluster')
})

test('all help fits 80 columns', async (t) => {
  const { stdout } = await run(['--help'])
  const commands = [...stdout.slice(stdout.indexOf('commands:')).matchAll(/^ {2}(\w+)/gm)].map(([, name = '']) => name)
  t.ok(commands.includes('start') && commands.includes('bench'))
  const calls = [...commands.map((name) => `${name} --help`), 'start --help-all', 'cluster --help-all']
  for (const call of [...calls, 'config check --help', 'config show --help', 'config default --help']) {
    const lines = (await run(call.split(' '))).stdout.split('\n')
    t.strictSame(
      lines.filter(({ length }) => length > 80),
      [],
      call,
    )
  }
})
