// The command `npm run simulate`. README.md in this folder explains how to use it.
import { parseArgs } from 'node:util'
import { meanings } from './checkers/violation.js'
import { runAll, type TaskResult, tasksFor } from './jobs.js'
import { loadSubject } from './load-subject.js'
import { profiles } from './settings.js'
import type { Verdict } from './simulate.js'
import { formatFault } from './world/faults.js'

const usage = `Runs seeded clusters in virtual time, and checks the guarantees.

  npm run simulate -- --seeds 1000              a thousand seeds, from --from (1)
  npm run simulate -- --seed 42 --trace         one seed, with every event
  npm run simulate -- --mutant possession       a core without one of its rules, which must fail

  --profile NAME   ${Object.keys(profiles).join(', ')}; or all
  --mutant NAME    a name from test/simulation/mutants/
  --jobs N         the number of threads (one for each CPU)
  --keep-going     don't stop at the first failure
  --no-minimize    don't search for the fewest faults that cause a failure
`

const { values } = parseArgs({
  options: {
    seeds: { type: 'string', default: '100' },
    from: { type: 'string', default: '1' },
    seed: { type: 'string' },
    profile: { type: 'string', default: 'swarm' },
    mutant: { type: 'string' },
    jobs: { type: 'string' },
    trace: { type: 'boolean', default: false },
    'keep-going': { type: 'boolean', default: false },
    'no-minimize': { type: 'boolean', default: false },
    help: { type: 'boolean', default: false },
  },
})

const print = (line: string): void => {
  process.stdout.write(`${line}\n`)
}

const { simulate, minimize } = await loadSubject(values.mutant)

const summarize = (verdict: Verdict): string => {
  const { seed, profile, atMs, acknowledged, deliveries, gaps, installs, hasLostMajority, hash } = verdict
  const lost = hasLostMajority ? ', lost its majority' : ''
  const what = `${acknowledged} acknowledged, ${deliveries} deliveries, ${gaps} gaps, ${installs} views${lost}`
  return `${profile} ${seed}: ${(atMs / 1000).toFixed(1)} s, ${what}, ${hash.toString(16)}`
}

const explain = ({ seed, profile, rule, message }: Verdict): void => {
  print(`\nFAILED profile ${profile} seed ${seed}: ${message}`)
  if (rule !== undefined) print(`"${rule}" means that ${meanings[rule]}`)
  const extra = values.mutant ? ` --mutant ${values.mutant}` : ''
  const flags = `--profile ${profile} --seed ${seed}${extra}`
  print(`to repeat it: npm run simulate -- ${flags} --trace`)
  if (values['no-minimize'] || rule === undefined) return
  const { faults, verdict } = minimize({ seed, profile }, rule)
  print(`the fewest faults that fail the same check (${faults.length}):`)
  for (const fault of faults) print(`  ${formatFault(fault)}`)
  if (verdict) print(`with these: ${verdict.message}`)
}

const runOne = (seed: number): boolean => {
  const verdict = simulate({ seed, profile: values.profile, verbose: values.trace })
  for (const line of verdict.lines) print(line)
  if (verdict.rule !== undefined) explain(verdict)
  else print(summarize(verdict))
  return verdict.rule === undefined
}

const progressMs = 5000

const runMany = async (from: number, count: number): Promise<boolean> => {
  const names = values.profile === 'all' ? Object.keys(profiles) : [values.profile]
  const tasks = names.flatMap((name) => tasksFor(name, from, count, values.mutant))
  const failed: Verdict[] = []
  const startMs = performance.now()
  let runs = 0
  let reportedMs = startMs
  const fail = (verdict: Verdict): void => {
    failed.push(verdict)
    print(`failed: ${verdict.profile} ${verdict.seed}: ${verdict.message}`)
  }
  const onResult = ({ verdict, isNondeterministic }: TaskResult): 'stop' | undefined => {
    runs++
    if (isNondeterministic) fail({ ...verdict, rule: 'nondeterministic', message: meanings.nondeterministic })
    else if (verdict.rule !== undefined) fail(verdict)
    const nowMs = performance.now()
    if (nowMs - reportedMs > progressMs) {
      reportedMs = nowMs
      const rate = (runs * 1000) / (nowMs - startMs)
      print(`${runs} of ${tasks.length}, ${failed.length} failed, ${rate.toFixed(1)} a second`)
    }
    return failed.length > 0 && !values['keep-going'] ? 'stop' : undefined
  }
  await runAll(tasks, onResult, ...(values.jobs ? [Number(values.jobs)] : []))
  const seconds = (performance.now() - startMs) / 1000
  for (const verdict of failed) explain(verdict)
  print(`${runs} runs in ${seconds.toFixed(1)} s, ${failed.length} failed`)
  return failed.length === 0
}

if (values.help) print(usage)
else {
  const one = values.seed === undefined ? undefined : Number(values.seed)
  const hasPassed = one === undefined ? await runMany(Number(values.from), Number(values.seeds)) : runOne(one)
  process.exitCode = hasPassed ? 0 : 1
}
