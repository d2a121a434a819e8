// Measures how often `carillon bench` gives the expected verdict on real nodes, because one verdict may be luck.
// The verdicts depend on timing, so they are only counted. The comparisons need a machine that is otherwise idle.
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { type Test, test } from 'tap'
import { upTo } from '../../bench/plan.js'
import { brief, startDelayer, unwrap } from '../support/bench.js'
import { run } from '../support/cli.js'
import { ProcessCluster } from '../support/node-processes.js'
import { fromRoot } from '../support/paths.js'

const trials = upTo(10)

/** Saves a baseline, and returns a function that compares three new runs with it. */
const saveBaseline = async (t: Test, flags: readonly string[]) => {
  const [args, file] = [['bench', ...brief, ...flags], join(t.testdir(), 'before.json')]
  const saved = await run([...args, '--save', file])
  t.equal(saved.code, 0, 'the baseline is saved')
  return async () => {
    const ended = await run([...args, '--baseline', file])
    t.comment(ended.stdout.match(/^.* at \d+\/s .*$/gm)?.join('\n') ?? ended.stderr)
    return ended
  }
}

/** Prints how many of these outputs have the expected verdict. */
const countVerdicts = (t: Test, name: string, outputs: readonly string[], verdict: RegExp): void =>
  t.comment(`${name}: ${outputs.filter((output) => verdict.test(output)).length} of ${outputs.length} as expected`)

test('a baseline can be saved and compared with runs of a higher latency', async (t) => {
  const outputs = new Map<string, string[]>()
  for (const trial of trials)
    await t.test(`trial ${trial}`, async (t) => {
      const cluster = await ProcessCluster.launch(3)
      t.teardown(() => cluster.stop())
      // The nodes and the proxy add up to 6 ms, so the median latency doubles from 16 to 32 ms.
      const delaysMs = [0, 10, 10, 10]
      const flags = ['--server', await startDelayer(t, cluster.urls[0] ?? '', delaysMs), '--rate', '60']
      // The first run only warms the nodes up.
      await run(['bench', ...brief, ...flags, '--rate', '1000'])
      const compare = await saveBaseline(t, flags)
      const cases = { even: [26, 26, 26], uneven: [20, 25, 36], ...(trial === 0 && { 'far worse': [100, 200, 600] }) }
      for (const [name, delays] of Object.entries(cases)) {
        delaysMs.push(...delays)
        outputs.set(name, [...(outputs.get(name) ?? []), (await compare()).stdout])
      }
    })
  for (const [name, each] of outputs) countVerdicts(t, `a regression, ${name}`, each, /^p50 .* slower$/m)
})

test('a baseline can be saved and compared with runs of the same build', async (t) => {
  const outputs: string[] = []
  for (const trial of trials)
    await t.test(`trial ${trial}`, async (t) => {
      const compare = await saveBaseline(t, ['--rate', '100', '--warmup', '0.5', '--duration', '1'])
      outputs.push((await compare()).stdout)
    })
  countVerdicts(t, 'no regression', outputs, /(faster than|noise of|compare with) the baseline\.$/m)
})

test('a kill on a busy machine is not reported as a loss', async (t) => {
  const hogs = upTo(availableParallelism()).map(() => new Worker('for (;;);', { eval: true }))
  t.teardown(() => Promise.all(hogs.map((hog) => hog.terminate())))
  const bench = [process.execPath, fromRoot('dist/bin/carillon.js'), 'bench', ...brief, '--kill']
  const load = ['--subscribers', '100', '--rate', '500', '--duration', '1']
  const outputs: string[] = []
  for (const _ of trials) {
    const { code, stdout, stderr } = await run(['-n', '5', ...bench, ...load], '', {}, '/usr/bin/nice')
    t.equal(code, 0, stderr)
    t.match(unwrap(stdout), 'messages: none lost, duplicated or out of order')
    outputs.push(unwrap(stdout))
  }
  countVerdicts(t, 'a busy machine', outputs, /The machine was busy/)
})
