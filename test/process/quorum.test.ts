import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { run } from '../support/cli.js'
import { suspectFlags } from '../support/limits.js'
import { ClusterCommand, ProcessCluster } from '../support/node-processes.js'
import { Inbox } from '../support/push-clients.js'
import { ask } from '../support/request.js'
import { until } from '../support/until.js'

test('a node with too few members says so, also through its workers, and serves again with a majority', async (t) => {
  const cluster = await ProcessCluster.launch(2, ['--quorum', '2', '--workers', '1'])
  t.teardown(() => cluster.stop())
  const [first, second] = cluster.nodes
  if (!first || !second) return
  const publish = () => ask(first.url, 'POST', '/main/bus/publish', { channel: 'a', message: {}, ack: 'local' })
  t.match(await publish(), { status: 200, text: /"replicas":2/ })
  await second.kill()
  await until('it says why', async () => /1 of the 2 members/.test((await ask(first.url, 'GET', '/readyz')).text))
  t.match(await publish(), { status: 503, text: /not_ready/ })
  second.start()
  await cluster.joined()
  t.match(await publish(), { status: 200 })
})

test('a trial cluster needs a majority, unless the user sets a higher quorum', async (t) => {
  for (const [size, flags, quorum] of [
    [3, [], 2],
    [3, ['--quorum', '3'], 3],
    [2, [], 2],
    [1, [], 1],
  ] as const)
    await t.test(`${size} nodes ${flags.join(' ')}`, async (t) => {
      const { urls } = await ClusterCommand.start(t, size, undefined, flags)
      t.match(JSON.parse((await ask(urls[0] ?? '', 'GET', '/cluster')).text), { quorum, ready: true })
    })
})

test('a trial cluster refuses a quorum that would leave a node out', async (t) => {
  for (const [nodes, quorum] of [
    ['2', '1'],
    ['5', '2'],
  ])
    t.match(await run(['cluster', '--port', '0', '--peer-port', '0', '--nodes', `${nodes}`, '--quorum', `${quorum}`]), {
      code: 2,
      stderr: `--quorum ${quorum} is too low for ${nodes} nodes`,
    })
})

test('a subscriber that has had no message gets a gap after a restart of its only node, through a worker', async (t) => {
  const cluster = await ProcessCluster.launch(1, ['--workers', '1', ...suspectFlags])
  t.teardown(() => cluster.stop())
  const bus = connect({ servers: cluster.urls })
  t.teardown(() => bus.close())
  const events = new Inbox<object>()
  await bus.subscribe('a', (event) => events.put(event)).ready
  await cluster.nodes[0]?.kill()
  cluster.nodes[0]?.start()
  t.match(await events.nth(0), { type: 'gap', reason: 'unknown_cursor' })
})
