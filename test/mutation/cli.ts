// Mutation testing: plants random bugs one at a time, and prints those that no test catches.
import { execFileSync } from 'node:child_process'
import { hash, randomInt } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join, posix } from 'node:path'
import { parseArgs } from 'node:util'
import { fromRoot } from '../support/paths.js'
import { type Bug, listBugs, plant } from './bugs.js'
import { type Coverage, measureCoverage } from './coverage.js'
import { Sandbox } from './sandbox.js'
import { createTypeCheck } from './type-errors.js'

const usage = `Usage: npm run mutate -- [options] [files or folders of src]

  --seed TEXT     the same seed draws the same bugs from the same sources (random)
  --count N       the number of bugs (60)
  --since COMMIT  plant bugs only in lines that were added or changed since this commit
  --tests PATH    use only these test files or folders; may be repeated (all but test/soak, and of test/interop
                  only those with NATS, Tryton and browsers)
  --seconds N     start no further test for a bug after this long, and count it as a survivor (120)
`

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    seed: { type: 'string', default: `${randomInt(1e9)}` },
    count: { type: 'string', default: '60' },
    since: { type: 'string' },
    tests: { type: 'string', multiple: true },
    seconds: { type: 'string', default: '120' },
    help: { type: 'boolean', default: false },
  },
})

const say = (line: string): boolean => process.stdout.write(`${line}\n`)

const isIn = (paths: readonly string[], file: string): boolean =>
  paths.some((path) => `${file}/`.startsWith(posix.join(path, '/')))

const sandbox = new Sandbox()
process.on('exit', () => sandbox.remove())
for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => process.exit(1))

/** These tests compare the text of the sources, so they would fail for the wrong reason. */
const readsSources = /mutants\.test\.ts$/

const browserTests = 'test/interop/browser'

/** Of the tests with other people's programs, only these folders run code that no other test does. */
const isDefaultTest = (file: string): boolean =>
  !isIn(['test/soak', 'test/measure', 'test/platforms', 'test/releases', 'test/interop'], file) ||
  isIn([browserTests, 'test/interop/conformance', 'test/interop/jetstream', 'test/interop/tryton'], file)

const sources = sandbox.files.filter(
  (file) => /^src\/.*\.ts$/.test(file) && (positionals.length === 0 || isIn(positionals, file)),
)
const tests = sandbox.files
  .filter((file) => file.endsWith('.test.ts') && !readsSources.test(file))
  .filter((file) => (values.tests ? isIn(values.tests, file) : isDefaultTest(file)))
const [count, seconds] = [Number(values.count), Number(values.seconds)]
if (values.help || !(sources.length > 0 && tests.length > 0 && count > 0 && seconds > 0)) {
  say(usage)
  process.exit(values.help ? 0 : 2)
}

const measureAll = async (): Promise<Coverage[]> => {
  sandbox.build({ NODE_V8_COVERAGE: join(sandbox.root, 'coverage') })
  const all: Coverage[] = []
  const queue = tests.values()
  const work = async (): Promise<void> => {
    for (const test of queue) {
      const coverage = await measureCoverage(sandbox, test)
      if (coverage) all.push(coverage)
      else say(`${test} is left out, because it fails without a bug`)
    }
  }
  await Promise.all([work(), work()])
  return all
}

/** Returns the tests that run the line of a bug. Those with a similar path and a short duration come first. */
const chooseTests = (all: readonly Coverage[], { file, statementLine }: Bug): Coverage[] => {
  const line = sandbox.read(file).split('\n')[statementLine - 1]?.trim() ?? ''
  const words = file.split(/\W/)
  const cost = ({ test, ms }: Coverage): number =>
    ms / 4 ** test.split(/\W/).filter((each) => words.includes(each)).length
  // A line that no test has run may be new, or may run only in a process that its test kills.
  const exact = all.filter(({ lines }) => lines[file]?.includes(line))
  const inNode = exact.length > 0 ? exact : all.filter(({ lines }) => lines[file])
  // Coverage is not measured inside a browser.
  const inBrowser = isIn(['src/server/admin/page'], file) ? all.filter(({ test }) => isIn([browserTests], test)) : []
  return [...new Set([...inNode, ...inBrowser])].sort((a, b) => cost(a) - cost(b))
}

/** Runs these tests against a bug, until one fails twice in a row. A single failure could be chance. */
const hunt = async (bug: Bug, chosen: readonly Coverage[]): Promise<{ caughtBy?: string; tried: number }> => {
  const [path, source] = [join(sandbox.root, bug.file), sandbox.read(bug.file)]
  writeFileSync(path, plant(source, bug))
  sandbox.build()
  writeFileSync(path, source)
  const endMs = performance.now() + 1000 * seconds
  let tried = 0
  for (const { test, ms } of chosen) {
    if (performance.now() > endMs) break
    tried++
    const fails = async (): Promise<boolean> => !(await sandbox.passes(test, 10_000 + 3 * ms))
    if ((await fails()) && (await fails())) return { caughtBy: test, tried }
  }
  return { tried }
}

const checkServer = createTypeCheck(join(sandbox.root, 'tsconfig.json'))
const checkPage = createTypeCheck(join(sandbox.root, 'src/server/admin/page/tsconfig.json'))

const compiles = (bug: Bug): boolean => {
  const check = isIn(['src/server/admin/page'], bug.file) ? checkPage : checkServer
  return check(new Map([[join(sandbox.root, bug.file), plant(sandbox.read(bug.file), bug)]])).length === 0
}

/** Returns the lines of `src` that differ from a commit, each as `file:line`. Moving a file changes no line. */
const listChangedLines = (commit: string): Set<string> => {
  const args = ['diff', '--unified=0', '--find-renames', '--no-prefix', commit, '--', 'src']
  const diff = execFileSync('git', args, { cwd: fromRoot(), encoding: 'utf8', maxBuffer: 2 ** 28 })
  const changed = new Set<string>()
  let file = ''
  for (const [, name, first, length = 1] of diff.matchAll(/^(?:\+\+\+ (.+)|@@ \S+ \+(\d+)(?:,(\d+))? @@)/gm))
    if (name) file = name
    else for (let i = 0; i < Number(length); i++) changed.add(`${file}:${Number(first) + i}`)
  return changed
}

const changed = values.since === undefined ? undefined : listChangedLines(values.since)

say(`seed ${values.seed}; measuring the coverage of ${tests.length} test files`)
const coverage = await measureAll()
const drawn = sources
  .flatMap((file) => listBugs(file, sandbox.read(file)))
  .filter(({ file, line }) => changed?.has(`${file}:${line}`) ?? true)
  .map((bug) => ({ bug, lot: hash('sha1', values.seed + JSON.stringify(bug)) }))
  .sort((a, b) => (a.lot < b.lot ? -1 : 1))
const tally = { caught: 0, planted: 0 }
for (const { bug } of drawn) {
  if (tally.planted >= count) break
  if (!compiles(bug)) continue
  const { file, line, kind, start, end, text } = bug
  const chosen = chooseTests(coverage, bug)
  const { caughtBy, tried } = await hunt(bug, chosen)
  tally.planted++
  if (caughtBy) {
    tally.caught++
    say(`caught    ${file}:${line} ${kind}, by ${caughtBy}`)
  } else {
    say(`SURVIVED  ${file}:${line} ${kind}, after ${tried} of ${chosen.length} test files`)
    say(`          - ${sandbox.read(file).slice(start, end)}\n          + ${text}`)
  }
}
const percent = Math.round((100 * tally.caught) / Math.max(1, tally.planted))
say(`seed ${values.seed}: ${tally.caught} of ${tally.planted} caught (${percent} %)`)
