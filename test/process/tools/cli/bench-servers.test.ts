// `carillon bench` on nodes that are already running, and that fail in various ways.
import { type Test, test } from 'tap'
import { createFaultCounts } from '../../../../bench/message.js'
import type { BenchReport } from '../../../../bench/result.js'
import { signToken } from '../../../../src/index.js'
import { version } from '../../../../src/server/runtime/version.js'
import { brief, runBench, startDropper, startProxy, startShedder, unwrap } from '../../../support/bench.js'
import { Cli, run } from '../../../support/cli.js'
import { ProcessCluster } from '../../../support/node-processes.js'
import { readText } from '../../../support/paths.js'
import { ask } from '../../../support/request.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

test('CARILLON_SERVER names the nodes, and the benchmark uses a tenant of its own', async (t) => {
  const { url } = await startNode(t)
  const env = { CARILLON_SERVER: url }
  const { code, stderr, results } = await runBench(['--rate', '100', ...brief], env)
  t.equal(code, 0, stderr)
  t.match(results, [{ settings: { server: [url], nodes: 1, tokens: false }, runs: [{ checked: 50 }] }])
  const [node] = results[0]?.runs[0]?.steps[0]?.nodes ?? []
  t.ok(node && node.subscribers === 6 && node.published > 0 && node.cores > 0 && node.memoryMiB > 0, 'from /metrics')
  t.equal(node?.version, version)
  const channels = (await ask(url, 'GET', '/top')).text
  t.match(channels, /"bench"/)
  t.notMatch(channels, /"main"/)
  t.match(await run(['bench'], '', env), { code: 2, stderr: /--allow-overload/ })
  t.match(await runBench(['--rate', '10', '--nodes', '1', ...brief], env), {
    results: [{ settings: { server: { length: 0 } } }],
  })
  t.match(await run(['bench', '--rate', '10', '--server', '127.0.0.1:2']), { code: 3, stderr: /refused/ })
})

test('a server that drops one message in a thousand is caught', async (t) => {
  const { url } = await startNode(t)
  const dropper = await startDropper(t, url, (n) => n % 1000 === 500)
  const { code, stdout, stderr } = await run([
    'bench',
    '--server',
    dropper,
    '--allow-overload',
    ...brief,
    '--duration',
    '1',
  ])
  t.equal(code, 1)
  t.match(stdout, /Checked 1,998 messages: 2 lost, 0 duplicated.*No result/s)
  t.match(stderr, /messages were lost/)
})

test('--overload offers a multiple and then half, takes shed requests as back-pressure, and finds losses', async (t) => {
  const { url } = await startNode(t)
  const flags = ['--rate', '20', ...brief, '--overload', '3', '--overload-duration', '0.5', '--allow-overload']
  const measure = (workload: string, server: string) => runBench([workload, '--server', server, ...flags])
  for (const workload of ['app', 'connect']) {
    // The two publishes or handshakes that are shed belong to the step at the given rate.
    const { code, stderr, results } = await measure(workload, await startShedder(t, url, 2))
    t.equal(code, 0, stderr)
    const { overload, faults, checked } = results[0]?.runs[0] ?? {}
    t.match(
      { overload, faults },
      { overload: { capacity: 20, rate: 60, rejected: 0 }, faults: createFaultCounts() },
      workload,
    )
    if (workload === 'app') t.equal((checked ?? 0) + (overload?.skipped ?? 0), 10 + 30 + 5)
  }
  const dropped = await measure('app', await startDropper(t, url, (n) => n === 20))
  t.match(dropped, { code: 1, results: [{ runs: [{ faults: { lost: 1 } }] }] }, 'a loss during the overload')
})

test('separate nodes do not pass as a cluster', async (t) => {
  const urls = (await Promise.all([1, 2, 3].map(() => startNode(t)))).map(({ url }) => url)
  const args = ['bench', 'publish', '--rate', '100', ...brief, '--subscribers', '0', '--server']
  const refused = await run([...args, urls.join()])
  t.equal(refused.code, 2)
  t.match(unwrap(refused.stderr), 'are separate clusters')
  const hidden = await Promise.all(urls.map((url) => startProxy(t, url, (text) => text.replace('/cluster', '/hidden'))))
  const { stdout } = await run([...args, [...hidden, ...hidden].join()])
  t.match(unwrap(stdout), /3 nodes acknowledged .* with 1 replica/, 'if proxies hide it, the result names the replicas')
})

test('messages that were evicted are not called lost', async (t) => {
  const { url } = await startNode(t, { retentionCount: 10 })
  const { code, stdout, stderr } = await run([
    'bench',
    'catch-up',
    '--server',
    url,
    '--rate',
    '2',
    '--channels',
    '1',
    ...brief,
  ])
  t.equal(code, 1)
  t.match(stdout.replace(/\s+/g, ' '), /none lost silently.* gaps for 990 evicted/)
  t.match(stderr, /--retention-count/)
})

test('ephemeral messages that were dropped are not blamed on retention', async (t) => {
  const { url } = await startNode(t)
  const dropper = await startDropper(t, url, (n) => n === 2)
  const { code, stderr } = await run(['bench', 'rooms', '--server', dropper, '--rate', '20', ...brief])
  t.equal(code, 1)
  t.match(unwrap(stderr), 'ephemeral messages were dropped. Lower the rate.')
})

test('a node with access control needs credentials, and shows its metrics only to an admin', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const args = ['bench', 'mixed', '--server', url, '--rate', '50', ...brief]
  t.match(await run(args), { code: 1, stderr: /CARILLON_TOKEN/ })
  const both = await signToken({ publish: 'bench-*', subscribe: 'bench-*', tenants: 'bench' }, jwtSecret)
  t.match(await run(args, '', { CARILLON_TOKEN: both }), {
    code: 0,
    stdout: /without\s+tokens.*Could not read \/metrics/s,
  })
  const env = {
    CARILLON_TOKEN: await signToken({ publish: 'bench-*', tenants: 'bench' }, jwtSecret),
    CARILLON_JWT_SECRET: jwtSecret,
  }
  t.match(await run(args, '', env), { code: 0, stdout: /with\s+tokens/ })
  t.match(await run(args, '', { ...env, CARILLON_JWT_SECRET: 'x'.repeat(32) }), { code: 1, stderr: /signature/ })
})

test('the API key that the report and the guide recommend is enough', async (t) => {
  const permissions = 'admin publish=bench-* subscribe=bench-*'
  const key = 'b'.repeat(32)
  const folder = t.testdir({ keys: `${key} ${permissions}\n${'c'.repeat(32)} publish=* subscribe=*\n` })
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret: 'k'.repeat(32), apiKeyFile: `${folder}/keys` })
  const args = ['bench', '--server', url, '--rate', '50', ...brief]
  t.match(unwrap((await run(args, '', { CARILLON_TOKEN: 'c'.repeat(32) })).stdout), permissions)
  const { code, stdout, stderr } = await run(args, '', { CARILLON_TOKEN: key })
  t.equal(code, 0, stderr)
  t.notMatch(unwrap(stdout), 'Could not read')
  t.match(readText('docs/operations/benchmarking.md'), permissions)
})

test('a limit on the publish rate ends the benchmark', async (t) => {
  const { url } = await startNode(t, { publishRate: 5, publishBurst: 20 })
  t.match(await run(['bench', '--server', url, '--rate', '100', ...brief]), { code: 1, stderr: /--publish-rate/ })
})

/** Starts a benchmark, and calls `disturb` as soon as its messages flow. */
const runDisturbed = async (
  t: Test,
  cluster: ProcessCluster,
  workload: string,
  disturb: () => Promise<unknown>,
  expectedCode = 0,
) => {
  const countCommitted = async (): Promise<number> => (await cluster.nodes[0]?.status())?.counters['committed'] ?? 0
  const before = await countCommitted()
  const load = [...brief, '--subscribers', '30', '--rate', '100', '--duration', '3', '--json']
  const cli = new Cli(['bench', workload, '--server', cluster.urls.join(), ...load])
  t.teardown(() => cli.kill())
  await until('messages flow', async () => (await countCommitted()) > before)
  await disturb()
  const { code, stdout, stderr } = await cli.ended
  t.equal(code, expectedCode, stderr)
  const { results }: BenchReport = JSON.parse(stdout)
  t.match(results, [{ runs: [{ checked: 300, faults: createFaultCounts() }] }])
  return results[0]?.runs[0]
}

test('a benchmark reports nodes that pause or stop', async (t) => {
  const cluster = await ProcessCluster.launch(3)
  t.teardown(() => cluster.stop())
  const [, second, third] = cluster.nodes

  await t.test('a pause of a second shows in the maximum', async (t) => {
    const result = await runDisturbed(t, cluster, 'app', async () => {
      second?.pause()
      await new Promise((resolve) => setTimeout(resolve, 1000))
      second?.resume()
    })
    const step = result?.steps[0]
    // This is a lower bound that the pause itself guarantees. A busy machine only raises the maximum.
    t.ok((step?.latency?.max ?? 0) >= 900, `the maximum is ${step?.latency?.max} ms`)
  })

  await t.test('a clean stop loses nothing, but the benchmark names the node and fails', async (t) => {
    const result = await runDisturbed(t, cluster, 'channels', async () => third?.stop(), 1)
    t.equal(result?.died.includes(third?.url ?? ''), true)
  })
})
