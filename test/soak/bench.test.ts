// The time limits of `carillon bench`, which take too long for the other suites.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { brief, startDropper, startProxy, unwrap } from '../support/bench.js'
import { Cli, run } from '../support/cli.js'
import { ProcessCluster } from '../support/node-processes.js'
import { startNode } from '../support/test-nodes.js'
import { chooseCases } from './form.js'

test('a lost message is caught even if no later one follows it', async (t) => {
  const dropper = await startDropper(t, (await startNode(t)).url, (n) => n === 50)
  const ended = await run(['bench', '--server', dropper, '--rate', '100', ...brief])
  t.match(ended, { code: 1, stdout: /Checked 49 messages: 1 lost/ })
})

test('a subscriber that cannot get through proves no loss', async (t) => {
  // The proxy swallows the polls that wait for messages, and those with which their subscribers then reconnect.
  const swallowed = new Set<string | undefined>()
  const proxy = await startProxy(t, (await startNode(t)).url, (text) => {
    const position = /"channels":.*"cursor":"[^"]*"/.exec(text)?.[0]
    if (text.includes('"timeout":20')) swallowed.add(position)
    return swallowed.has(position) ? '' : text
  })
  const ended = await run(['bench', 'channels', '--transport', 'poll', '--server', proxy, '--rate', '100', ...brief])
  t.equal(ended.code, 1)
  t.match(unwrap(ended.stderr), 'messages that the nodes still retain')
  t.notMatch(ended.stdout + ended.stderr, 'lost')
})

test('a search repeats a step with one short pause, but only once', async (t) => {
  // The search begins at 20 messages a second, so these messages are in the middle of its first two steps.
  const proxy = await startProxy(t, (await startNode(t)).url, (text) =>
    /"mark":\[0,(30|90),/.test(text) ? sleep(500, text) : text,
  )
  const load = ['fan-out', '--subscribers', '100', '--warmup', '0', '--max-p99', '300', '--allow-overload']
  const cli = new Cli(['bench', ...load, '--server', proxy])
  t.teardown(() => cli.kill())
  const [steps] = await cli.shows(/(^ +\d.*\n){2}/m)
  t.match(steps, /^ +20 .* brief stall\n +20 .* p99 too high\n$/)
})

for (const [workload, paused] of chooseCases([
  ['app', 1],
  ['channels', 1],
  ['channels', 3],
] as const))
  test(`${workload}: clients ${paused === 1 ? 'leave a paused node' : 'give up if all are paused'}`, async (t) => {
    const cluster = await ProcessCluster.launch(3)
    t.teardown(() => cluster.stop())
    // More subscribers than may connect concurrently.
    const load = [...brief, '--subscribers', '150', '--rate', '100,100,100', '--duration', '1']
    const cli = new Cli(['bench', workload, '--server', cluster.urls.join(), ...load])
    await cli.shows(/^ +100 /m)
    for (const node of cluster.nodes.slice(0, paused)) node.pause()
    const expected =
      paused === 1 ? { code: 0, stdout: /300 messages: none lost/ } : { code: 1, stderr: /not responded for 20 s/ }
    t.match(await cli.ended, expected)
  })
