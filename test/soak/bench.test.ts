// The time limits of `carillon bench`, which take too long for the other suites.
import tap, { test } from 'tap'
import { brief, startDropper } from '../support/bench.js'
import { Cli, run } from '../support/cli.js'
import { TestProcesses } from '../support/node-processes.js'
import { startNode } from '../support/test-nodes.js'

tap.setTimeout(300_000)

test('a lost message is caught even if no later one follows it', async (t) => {
  const dropper = await startDropper(t, (await startNode(t)).url, (n) => n === 50)
  const ended = await run(['bench', '--server', dropper, '--rate', '100', ...brief])
  t.match(ended, { code: 1, stdout: /Read back 49 messages: 1 lost/ })
})

test('clients leave a node that stays frozen, and give up if all nodes do', async (t) => {
  for (const [workload, frozen] of [
    ['app', 1],
    ['channels', 1],
    ['channels', 3],
  ] as const) {
    const cluster = await TestProcesses.launch(3)
    t.teardown(() => cluster.stop())
    // More subscribers than may connect concurrently.
    const load = [...brief, '--subscribers', '150', '--rate', '100,100,100', '--duration', '1']
    const cli = new Cli(['bench', workload, '--server', cluster.urls.join(), ...load])
    await cli.shows(/^ +100 /m, 'stderr')
    for (const node of cluster.nodes.slice(0, frozen)) node.pause()
    const expected =
      frozen === 1 ? { code: 0, stdout: /300 messages: none lost/ } : { code: 1, stderr: /not responded for 20 s/ }
    t.match(await cli.ended, expected, `${workload} with ${frozen} frozen`)
    await cluster.stop()
  }
})
