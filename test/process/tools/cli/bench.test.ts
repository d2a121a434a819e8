// `carillon bench` on nodes of its own.
import { link, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'tap'
import { createFaultCounts } from '../../../../bench/message.js'
import { workloads } from '../../../../bench/plan.js'
import { brief, runBench, unwrap } from '../../../support/bench.js'
import { Cli, run } from '../../../support/cli.js'
import { fromRoot } from '../../../support/paths.js'

test('every workload runs, with two generators, and claims only what it has read back', async (t) => {
  const { code, stderr, results } = await runBench([
    'all',
    '--nodes',
    '1',
    '--generators',
    '2',
    '--rate',
    '20',
    ...brief,
  ])
  t.equal(code, 0, stderr)
  t.strictSame(
    results.map(({ settings }) => settings.workload),
    Object.keys(workloads),
  )
  // Of the ten visits of `catch-up`, six may run together. A busy machine may have no time left to start the others.
  const checked = {
    app: 10,
    'fan-out': 60,
    channels: 10,
    publish: 6,
    mixed: 11,
    rooms: 60,
    fleet: 10,
    'catch-up': 6000,
    connect: 0,
  }
  for (const { settings, runs } of results) {
    const { workload } = settings
    t.match(settings, { transport: workload === 'catch-up' ? 'poll' : 'ws', tokens: true, server: { length: 0 } })
    t.match(runs, [{ faults: createFaultCounts() }], workload)
    t.ok((runs[0]?.checked ?? 0) >= checked[workload] && (runs[0]?.steps[0]?.latency?.max ?? 0) > 0, workload)
    t.equal((runs[0]?.unchecked ?? 0) > 0, workload === 'publish' || workload === 'mixed', workload)
  }
})

test('--linger applies only to workloads that measure publishes', async (t) => {
  const { results } = await runBench(['app', 'catch-up', '--linger', '1', '--nodes', '1', '--rate', '4', ...brief])
  t.strictSame(
    results.map(({ settings }) => settings.linger),
    [1, undefined],
  )
})

test('a search shows its steps, and ends with one sentence', async (t) => {
  const page = join(t.testdir(), 'report.html')
  const load = ['--nodes', '1', '--subscribers', '200', '--duration', '0.5', '--warmup', '0.5', '--max-p99', '1000']
  const { code, stdout, stderr } = await run(['bench', 'fan-out', ...load, '--transport', 'sse', '--html', page])
  t.equal(code, 0, stderr)
  t.match(stdout, /^ +[\d,.]+ .* ok$/m)
  t.equal((stdout + stderr).match(/TARGET\/S/g)?.length, 1, 'no table is printed twice')
  t.match(stdout, / (backlog|p99 too high|evicted)$/m)
  t.match(
    stdout.replace(/\s+/g, ' '),
    /1 node delivered [\d,.]+ messages per second at p50 .*; the limit was [^;]+\. $/,
  )
  t.notMatch(stdout + stderr, /.{81}/, 'it fits a terminal')
  t.match(await readFile(page, 'utf8'), /<h2[^>]*>1 node delivered.*Latency by rate.*<path [^>]*d="M[\d. ]+/)
})

test('a search that finds no good rate fails', async (t) => {
  const ended = await run(['bench', '--nodes', '1', ...brief, '--max-p99', '0.01'])
  t.match(ended, { code: 1, stdout: /^Every step failed/m, stderr: /Raise --max-p99/ })
})

test('a rate beyond all capacity is reported as a backlog, and its messages do not pile up', async (t) => {
  const args = ['publish', '--nodes', '1', '--rate', '10000000', '--duration', '0.5', '--warmup', '0', '--no-tokens']
  const { code, stdout, stderr } = await run(['bench', ...args])
  t.equal(code, 0, stderr)
  t.match(stdout, /^ ?10,000,000 .* backlog$/m)
  t.match(stdout, 'No messages were received')
  t.match(stdout, 'The load generator reached its limit')
})

test('a node that is killed costs a pause, and no message', async (t) => {
  const { code, stdout, stderr } = await run([
    'bench',
    '--kill',
    '--keys',
    '--rate',
    '100,200',
    ...brief,
    '--duration',
    '1',
  ])
  t.equal(code, 0, stderr)
  t.match(stdout, /^Nodes: 3 started for this benchmark/m)
  t.match(stdout, /^ +200 .* - .* node killed$/m, 'the memory of the dead node is unknown')
  t.match(stdout, /^ +200( +[\d,.]+){5} /m, 'its CPU time is known')
  t.match(stdout, /confirmed ([12] to )?3 replicas/)
  t.match(
    stdout.replace(/\s+/g, ' '),
    /maximum latency .* before the kill, and .* after it\. .* Checked 300 messages: none lost/,
  )
  t.match(unwrap(stdout), /disconnected [1-6] subscribers?\. Time to resubscribe: median [\d,.]+ ms, longest \d/)
})

test('a benchmark compares cluster sizes, with an observer or workers, and publishes through one node', async (t) => {
  const args = ['mixed', '--channels', '3', '--through', '1', '--rate', '100', ...brief]
  const observed = await runBench([...args, '--nodes', '1,2', '--observers', '1', '--transport', 'poll'])
  const loads = observed.results.map(({ runs }) => runs[0]?.steps[0]?.nodes.map(({ delivered }) => delivered > 0))
  t.strictSame(loads, [
    [false, true],
    [false, false, true],
  ])
  t.equal(observed.results[1]?.runs[0]?.steps[0]?.nodes[1]?.published, 0)
  const withWorkers = await runBench([...args, '--nodes', '1', '--workers', '2', '--transport', 'bus'])
  t.ok((withWorkers.results[0]?.runs[0]?.steps[0]?.cpuPerMessage ?? 0) > 0, 'the CPU time of workers is known')
  t.equal(observed.code, 0, observed.stderr + withWorkers.stderr)
  t.equal(withWorkers.code, 0, observed.stderr + withWorkers.stderr)
})

test('a baseline is saved and compared, and a regression beyond the threshold fails', async (t) => {
  const file = join(t.testdir(), 'before.json')
  const args = ['bench', '--nodes', '1', '--rate', '100', '--repeat', '2', ...brief]
  const saved = await run([...args, '--save', file])
  t.match(saved, { code: 0, stdout: /±\d+% .* over 2 runs/ })
  t.match(await run([...args, '--baseline', file, '--size', '300']), { code: 2, stderr: /size was 200 and is 300/ })
  // No machine reaches this baseline: 100 times as many messages, and figures that cannot be compared otherwise.
  const edit = (name: string, value: unknown): unknown => {
    if (name === 'throughput') return 10_000
    return name === 'latency' || name === 'cpuPerMessage' ? undefined : value
  }
  await writeFile(file, JSON.stringify(JSON.parse(await readFile(file, 'utf8')), edit))
  const slower = { stdout: /messages\/s at 100\/s +10,000 .* slower\n.*This is slower than the baseline/s }
  const [text, alias] = [await readFile(file, 'utf8'), `${file}.link`]
  const compare = (...more: readonly string[]) => run([...args, '--baseline', file, ...more])
  await link(file, alias)
  t.match(await compare('--save', file.replace('before.', './before.')), {
    ...slower,
    code: 1,
    stderr: /more than 10%/,
  })
  t.match(await compare('--save', alias, '--threshold', '100'), { ...slower, code: 0, stderr: /not replaced/ })
  t.match(await compare('--html', alias), { code: 2, stderr: /would overwrite the baseline/ })
  t.equal(await readFile(file, 'utf8'), text, 'a regression replaces the baseline under none of its names')

  const spread = [1, 10_000]
  const noisy = JSON.stringify(JSON.parse(text), (name, value) => (name === 'throughput' ? spread.pop() : value))
  await writeFile(file, noisy)
  t.match(await compare('--save', file), { code: 1, stdout: /too noisy to compare/, stderr: /too noisy to compare/ })
  t.equal(await readFile(file, 'utf8'), noisy)
})

test('a node or a worker that dies is in the report, and fails the benchmark', async (t) => {
  const findFirstChild = async (pid: number): Promise<number> =>
    Number.parseInt(await readFile(`/proc/${pid}/task/${pid}/children`, 'utf8'), 10)
  for (const layout of [
    ['--nodes', '2'],
    ['--nodes', '1', '--workers', '2'],
  ]) {
    const cli = new Cli(['bench', ...layout, '--rate', '20,20,20,20,20', ...brief])
    t.teardown(() => cli.kill())
    await cli.shows(/^ +20 /m)
    const node = await findFirstChild(cli.pid)
    process.kill(layout.includes('--workers') ? await findFirstChild(node) : node, 'SIGKILL')
    const { code, stdout, stderr } = await cli.ended
    t.equal(code, 1, stderr)
    t.match(unwrap(stdout), /The node at \S+ crashed or lost a worker during a run\. No result: a node crashed/)
  }
})

test('a generator without file descriptors names its own limit', async (t) => {
  const bench = [process.execPath, fromRoot('dist/bin/carillon.js'), 'bench', ...brief, '--subscribers', '400']
  const { code, stderr } = await run(
    ['-c', 'ulimit -n 256 && exec "$@"', 'sh', ...bench, '--rate', '10'],
    '',
    {},
    '/bin/sh',
  )
  t.equal(code, 1)
  t.match(unwrap(stderr), 'the load generator has run out of file descriptors. Raise `ulimit -n`')
})

test('bad settings end with status 2 and say what to do', async (t) => {
  const folder = t.testdir({ 'other.json': '{"results":[]}' })
  const cases: readonly (readonly [string, RegExp])[] = [
    ['nothing', /unknown workload "nothing": choose from app/],
    ['--nodes 1,0', /--nodes/],
    ['--rate 100,0', /--rate/],
    ['--html /nowhere/report.html', /--html/],
    [`--save ${folder}`, /--save requires a file/],
    [`--save ${folder}/a.json --repeat 1`, /--repeat 2/],
    [`--baseline ${folder}/missing.json`, /--save/],
    [`--baseline ${folder}/other.json`, /not a report/],
    ['--kill --nodes 2', /--nodes 3/],
    ['--kill --server a:1', /--kill cannot be used with --server/],
    ['--server a:1', /--allow-overload/],
    ['--server a:1 --rate 1 --tokens', /CARILLON_JWT_SECRET/],
    ['--server a:1 --rate 1 --overload 3', /--allow-overload/],
    ['--overload 1', /from 1.1 to 20/],
    ['--overload 3 --kill', /--kill cannot be used with --overload/],
    ['--overload-duration 5', /requires --overload/],
    ['--transport bus', /another workload/],
    ['connect --subscribers 0', /--subscribers 1/],
  ]
  for (const [args, text] of cases) {
    const { code, stderr } = await run(['bench', ...args.split(' ')])
    t.match({ code, stderr: stderr.replace(/\s+/g, ' ') }, { code: 2, stderr: text }, args)
  }
})

// Nodes and generators share the standard output of the command, so `run` and `ended` also wait for all of them.
test('a refusal by a limit names its option, and leaves no process behind', async (t) => {
  const { code, stderr } = await run(['bench', '--nodes', '1', ...brief], '', {
    CARILLON_MAX_STREAMING_CONNECTIONS: '3',
  })
  t.equal(code, 1)
  t.match(
    stderr.replace(/\s+/g, ' '),
    /limit "streaming_connections": too many streaming connections .* raise --max-streaming-connections.* CARILLON_MAX_STREAMING_CONNECTIONS/,
  )
  t.match(stderr, /^carillon: .*CARILLON_MAX_STREAMING_CONNECTIONS\.$/m, 'one line, like every other error')
})

test('Ctrl-C ends the command and all its processes', async (t) => {
  const cli = new Cli(['bench', '--nodes', '2', '--rate', `10${',10'.repeat(100)}`, ...brief], {}, 'detached')
  t.teardown(() => cli.kill())
  await cli.shows(/^ +10 /m)
  cli.interrupt()
  t.match(await cli.ended, { code: 130, stderr: /interrupted/ })
  t.notMatch(cli.stdout, 'Result of')
})
