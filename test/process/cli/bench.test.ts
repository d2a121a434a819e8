import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import tap, { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { run } from '../../support/cli.js'
import { startNode } from '../../support/test-nodes.js'

// Nodes and generators as processes, on a machine that may be busy.
tap.setTimeout(300_000)

interface Output {
  readonly machine: { readonly node: string }
  readonly results: readonly {
    readonly workload: string
    readonly nodes: number
    readonly cpuByNode?: readonly number[]
    readonly clients?: readonly number[]
    readonly wireBytes?: number
    readonly published: number
    readonly delivered: number
    readonly moments: readonly object[]
    readonly delivery?: { readonly p50: number; readonly max: number }
    readonly faults: { readonly [name: string]: number }
  }[]
}

const brief = ['--duration', '0.5', '--warmup', '0.2', '--subscribers', '6', '--publishers', '3']

const names = ['fan-out', 'catch-up', 'mixed']

test('on two nodes and with two generators, loses nothing', async (t) => {
  const page = join(t.testdir(), 'report.html')
  const args = ['bench', ...names, '--nodes', '2', '--generators', '2', ...brief, '--json', '--html', page]
  const { code, stdout, stderr } = await run(args)
  t.equal(code, 0, stderr)
  const { machine, results }: Output = JSON.parse(stdout)
  t.equal(machine.node, process.version)
  t.same(
    results.map(({ workload }) => workload),
    names,
  )
  for (const { workload, delivered, delivery, faults, moments } of results) {
    t.same(faults, { lost: 0, doubled: 0, disordered: 0, gaps: 0, errors: 0 }, workload)
    t.ok(delivered > 0 && (delivery?.p50 ?? 0) > 0, `${workload} delivers`)
    t.ok(moments.length > 0, `${workload} has a course`)
  }
  const html = await readFile(page, 'utf8')
  t.match(html, /<svg .*<path [^>]*d="M[\d. ]+/)
  t.match(html, /<h1>.*No message was lost/)
  t.notMatch(html, /(src|href)=/, 'it needs nothing else')
})

test('at a rate, through the route of Tryton’s clients, with workers, several times', async (t) => {
  const how = ['--rate', '200', '--transport', 'bus', '--repeat', '2', '--generators', '1', '--warmup', '0']
  const args = ['bench', 'channels', '--workers', '2', ...brief, ...how]
  const { code, stdout, stderr } = await run(args)
  t.equal(code, 0, stderr)
  t.match(stdout, /^channels: median of 2 runs/m)
  t.notMatch(stdout + stderr, /.{81}/, 'it fits a terminal')
  t.match(stdout, /by second: \d/)
})

test('on clusters of several sizes, published through one node, read from streams', async (t) => {
  const sizes = { sse: [1, 2], ws: [2] }
  for (const [transport, counts] of Object.entries(sizes)) {
    const args = ['bench', 'mixed', '--nodes', `${counts}`, '--through', '1', ...brief, '--rate', '100', '--json']
    const { code, stdout, stderr } = await run([...args, '--transport', transport, '--generators', '1'])
    t.equal(code, 0, stderr)
    const { results }: Output = JSON.parse(stdout)
    t.same(
      results.map(({ nodes }) => nodes),
      counts,
    )
    for (const { nodes, delivered, faults, cpuByNode, wireBytes, clients } of results) {
      t.same(faults, { lost: 0, doubled: 0, disordered: 0, gaps: 0, errors: 0 }, transport)
      t.ok(delivered > 0, `${transport} delivers`)
      t.equal(cpuByNode?.length, nodes)
      t.equal(clients?.filter((count) => count >= 6 / nodes).length, nodes, 'each node counts its clients')
      t.equal((wireBytes ?? 0) > 200, nodes > 1, 'nodes tell each other')
    }
  }
})

test('the report names measurements that are not possible', async (t) => {
  t.match(await run(['bench', 'nothing']), { code: 2, stderr: /nothing/ })
  t.match(await run(['bench', '--nodes', '1,0']), { code: 2, stderr: /--nodes/ })
  t.match(await run(['bench', '--html', '/nowhere/report.html']), { code: 2, stderr: /--html/ })
})

test('with an observer, loses nothing', async (t) => {
  const { code, stdout, stderr } = await run(['bench', '--observers', '1', ...brief, '--json'])
  t.equal(code, 0, stderr)
  const { results }: Output = JSON.parse(stdout)
  t.match(results, [{ nodes: 2, faults: { lost: 0, doubled: 0, disordered: 0, gaps: 0, errors: 0 } }])
})

test('a node that asks for tokens gets CARILLON_TOKEN, and a refusal ends the command', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const args = ['bench', 'mixed', '--server', url, ...brief, '--json']
  t.match(await run(args), { code: 1, stderr: /CARILLON_TOKEN/ })
  const env = { CARILLON_TOKEN: await signToken({ publish: 'bench-*', subscribe: 'bench-*' }, jwtSecret) }
  const { code, stdout } = await run(args, '', env)
  const { results }: Output = JSON.parse(stdout)
  t.ok(code === 0 && results.every(({ delivered }) => delivered > 0))
  const withTokens = [...args, '--tokens']
  t.match(await run(withTokens, '', env), { code: 2, stderr: /CARILLON_JWT_SECRET/ })
  t.match(await run(withTokens, '', { ...env, CARILLON_JWT_SECRET: 'x'.repeat(32) }), { code: 1, stderr: /signature/ })
  const publisher = await signToken({ publish: 'bench-*' }, jwtSecret)
  t.match(await run(withTokens, '', { CARILLON_TOKEN: publisher, CARILLON_JWT_SECRET: jwtSecret }), { code: 0 })
})

test('with a token for each subscriber and a key for each message, also for clients that connect', async (t) => {
  const args = ['bench', 'channels', 'connect', '--tokens', '--keys', '--transport', 'ws', ...brief, '--json']
  const { code, stdout, stderr } = await run(args)
  t.equal(code, 0, stderr)
  const { results }: Output = JSON.parse(stdout)
  t.equal(results.length, 2)
  for (const { workload, delivered, faults } of results) {
    t.same(faults, { lost: 0, doubled: 0, disordered: 0, gaps: 0, errors: 0 }, workload)
    t.ok(delivered > 0, workload)
  }
})
