// The tools, through the only address that the operator can reach, as with an Ingress or `kubectl port-forward`.
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { secret as jwtSecret, mint } from '../../support/auth-server.js'
import { run } from '../../support/cli.js'
import { host } from '../../support/free-port.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster, type TestProcess } from '../../support/node-processes.js'
import { askAnew, expectStatus } from '../../support/request.js'
import { openService } from '../../support/service.js'
import { until } from '../../support/until.js'
import { launch, View } from '../browser/view.js'

test('the tools see the whole cluster through one address', async (t) => {
  const token = await mint({ admin: true, publish: ['*'], subscribe: ['*'] })
  // Nothing listens at the URLs that the nodes advertise.
  const flagsOf = (name: string) => [
    '--url',
    `http://127.0.0.${name.at(-1)}:2`,
    '--workers',
    name === 'node-1' ? '1' : '0',
  ]
  const cluster = await ProcessCluster.launch(
    3,
    ['--auth', 'jwt', '--quorum', '2', ...suspectFlags],
    [],
    { CARILLON_JWT_SECRET: jwtSecret },
    flagsOf,
  )
  t.teardown(() => cluster.stop())
  const [first, second, third] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  const port = await openService(t, () => [{ host, port: first.port }])
  const url = `http://${host}:${port}`
  /** Repeats a command until its output matches, because nodes need a moment to notice a change. */
  const runUntil = (command: string, pattern: RegExp) =>
    until(`${command} prints ${pattern}`, async () => {
      const ended = await run([command, '--server', url], '', { CARILLON_TOKEN: token })
      t.comment(ended.stdout)
      return pattern.test(ended.stdout) && ended
    })

  const healthy = await runUntil('doctor', /^ok +All 3 nodes are ready.*SSE works/s)
  t.match(healthy, { code: 0, stdout: /is running on node-1, node-2, node-3\./ })
  t.match(healthy.stdout, /^warning +The URL of node-2 was not checked/m)
  t.match(await runUntil('status', /^.* is ready: 3 nodes/), { code: 0 })
  const { text } = await expectStatus(askAnew(port, '/cluster/nodes', undefined, token))
  t.equal(JSON.parse(text).nodes.length, 3, 'a worker is not a node')
  t.notMatch(text, '"settings"', 'the digests of secrets stay among the nodes')
  t.equal((await askAnew(port, '/cluster/nodes', undefined, await mint({ subscribe: ['*'] }))).status, 403)

  const brief = ['--tenant', 'main', '--rate', '10', '--subscribers', '2', '--duration', '1', '--warmup', '1']
  const { stdout, stderr } = await run(['bench', 'channels', '--server', url, ...brief], '', { CARILLON_TOKEN: token })
  for (const words of [/through 1 URL/, /cover only the nodes in --server/, /he cluster delivered/])
    t.match(stdout.replace(/\s+/g, ' '), words, stderr)

  const bus = connect({ servers: [second.url], token, discover: false })
  const timer = setInterval(() => bus.publish('orders', {}).catch(() => {}), 100)
  t.teardown(() => {
    clearInterval(timer)
    return bus.close()
  })
  const view = await View.open(await launch(t), url, { extraHTTPHeaders: { authorization: `Bearer ${token}` } })
  await view.shows('[data-key=node-2] [data-title="Published/s"]', /^[1-9]/)
  await view.shows('[data-key=node-3] [data-title=Memory]', /MiB/)
  await view.shows('figcaption', /^Published per second[1-9]/)

  third.pause()
  await view.shows('#sentence', /^2 of 3 nodes ready: node-3 is suspect/)
  t.match(await runUntil('status', /^.* is ready: 2 of 3 nodes/), { code: 1 })
  t.match(await runUntil('doctor', /^error +Only 2 of 3 nodes.*node-3 is not responding/s), { code: 1 })
  await view.shows('#channel-news', /node-3/)
  await view.shows('#channel-rows th', /^orders$/)
  await view.page.route('**/top?*', (route) => route.fulfill({ status: 504, body: 'Gateway Timeout' }))
  await view.shows('#channel-news', /out of date/)
  await view.shows('#channel-rows th', /^orders$/)

  await second.kill()
  t.match(await runUntil('doctor', /^error +No quorum: node-1 has 1 of the 2 nodes/), { code: 1 })
  t.match(await runUntil('status', /^.* is not ready: .*1 of the 2 members/), { code: 3 })
  await view.shows('#sentence', /not ready: .*1 of the 2 members/)

  await first.kill()
  const refusing = await openService(t, () => [])
  t.match(await run(['doctor', '--server', `${host}:${refusing}`]), { code: 3, stderr: /lost quorum/ })
})
