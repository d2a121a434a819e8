// Builds the tests and runs them. They run in processes that print TAP. The last line is `N passed, N failed`.
//
//   npm test                             the quick suite
//   npm test -- integration process      these suites
//   npm test -- test/unit/core/log       the test files in these folders, or single files
//   npm test -- --watch test/unit/server/json   the same again whenever a source file changes
//
// The runner of tap takes three times as long to start a file, so this one replaces it. It still works for a
// unit test, with the settings in .taprc.
import { spawn, spawnSync } from 'node:child_process'
import { randomInt } from 'node:crypto'
import { mkdtempSync, readFileSync, rmSync, watch, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join, posix, sep } from 'node:path'
import { buildForTests, filesIn as listFiles } from '../build.mjs'

const allFiles = listFiles('test')
  .map((path) => path.replaceAll(sep, '/'))
  .filter((file) => file.endsWith('.test.ts'))
  .sort()

const filesIn = (path) => allFiles.filter((file) => `${file}/`.startsWith(posix.join(path, '/')))

const isUnit = (file) => file.startsWith('test/unit/')

const usesSeedRanges = (file) => readFileSync(file, 'utf8').includes('/seed-ranges.js')

const usesRecordedFiles = (file) => readFileSync(file, 'utf8').includes('/support/recorded.js')

/** Returns the tests for these names in a folder. A name is a folder, or a file without `.test.ts`. */
const findTests = (folder, names) =>
  names.flatMap((name) => {
    const files = [...filesIn(`${folder}/${name}`), ...filesIn(`${folder}/${name}.test.ts`)]
    if (files.length === 0) throw new Error(`test/run.mjs lists ${folder}/${name}, which has no test`)
    return files
  })

/**
 * The tests that seldom catch a fault in a change, for the time that they take. They follow other people's programs
 * through restarts and faults, build the applications of the guides, or put a node under load. `.ci/run nightly` runs
 * them.
 */
const slowInterop = [
  ...findTests('test/interop', ['client-programs', 'compression', 'proxies', 'react-native']),
  ...findTests('test/interop/browser', ['example', 'page-life', 'status-details']),
  ...findTests('test/interop/centrifugo', ['verify']),
  ...findTests('test/interop/chat', ['next', 'workerd']),
  ...findTests('test/interop/docs', [
    'application',
    'co-editing',
    'documents',
    'live-cursors',
    'live-map',
    'load-balancing',
  ]),
  ...findTests('test/interop/docs', ['outage', 'snippets', 'tanstack-query', 'testing', 'types', 'webhooks']),
  ...findTests('test/interop/jetstream', ['elections', 'faults', 'log-contract-cluster', 'membership', 'replicas']),
  ...findTests('test/interop/kubernetes', ['one-address', 'rollout']),
  ...findTests('test/interop/packaging', ['package']),
  ...findTests('test/interop/python', ['document', 'streams', 'web-servers']),
  ...findTests('test/interop/react', ['hooks', 'random']),
  ...findTests('test/interop/streams', ['sdks']),
  ...findTests('test/interop/tryton', ['comparison', 'document', 'site']),
]
const slowProcess = [
  ...findTests('test/process', ['connection-costs', 'container']),
  ...findTests('test/process/tools/cli', ['bench', 'bench-servers']),
]

const mutantTests = filesIn('test/simulation').filter((file) => file.endsWith('/mutants.test.ts'))

const without = (files, excluded) => files.filter((file) => !excluded.includes(file))

const production = { CARILLON_TEST_PRODUCTION: '1' }
const soakMinutes = Number(process.env.CARILLON_SOAK_MINUTES ?? 0)

/**
 * How many processes share the unit tests. Sharing halves their time, because modules are loaded and compiled once.
 * Neighbouring files use the same modules, so each process gets a contiguous range.
 */
const unitShards = 4

/**
 * The suites, each named for what its tests need. `jobs` processes run at once, and each may take `minutes`. That is
 * the only timeout: `test/support/until.ts` derives the limit of a single wait from it.
 */
const suites = {
  quick: { files: ['test/smoke.test.ts', ...filesIn('test/unit')], jobs: unitShards + 1, minutes: 12 },
  integration: { files: filesIn('test/integration'), jobs: 3, minutes: 4 },
  process: { files: without(filesIn('test/process'), slowProcess), jobs: 3, minutes: 8 },
  'slow-process': { files: slowProcess, jobs: 3, minutes: 8 },
  interop: { files: without(filesIn('test/interop'), slowInterop), jobs: 3, minutes: 8 },
  'slow-interop': { files: slowInterop, jobs: 3, minutes: 8 },
  // `.ci/run` gives these four suites only the CPU time that the others leave.
  'slow-unit': { files: filesIn('test/slow-unit'), jobs: 2, minutes: 60 },
  simulation: { files: without(filesIn('test/simulation'), mutantTests), jobs: 2, minutes: 60 },
  mutants: { files: mutantTests, jobs: 2, minutes: 60 },
  seeds: { files: allFiles.filter(usesSeedRanges), jobs: 2, minutes: 60, env: { CARILLON_ALL_SEEDS: '1' } },
  soak: { files: filesIn('test/soak'), jobs: 1, minutes: 20 + 2 * soakMinutes, env: production },
  platforms: { files: filesIn('test/platforms'), jobs: 2, minutes: 60 },
  releases: { files: filesIn('test/releases'), jobs: 3, minutes: 15 },
  measure: { files: filesIn('test/measure'), jobs: 1, minutes: 60, env: production },
  fuzz: {
    files: allFiles.filter((file) => file.endsWith('/fuzz.test.ts')),
    jobs: 2,
    minutes: 4 * Number(process.env.CARILLON_FUZZ_LONG ?? 1),
    env: { CARILLON_FUZZ_LONG: '1' },
  },
  // `npm run record`. These tests also run in their own suites, where they only compare.
  record: { files: allFiles.filter(usesRecordedFiles), jobs: 2, minutes: 8, env: { CARILLON_RECORD: '1' } },
}

/**
 * The soak tests that mostly wait or run in virtual time. They run first, in this order and `lightJobs` at once. Every
 * other soak test needs the whole machine.
 */
const lightFiles = ['last-values', 'webhooks', 'occupancy', 'ages'].map((name) => `test/soak/${name}.test.ts`)
const lightJobs = 3

/** Runs the tests in a new process after each change, because a build error must not end the watch. Never returns. */
const watchTests = async (names) => {
  let wake = () => {}
  for (const folder of new Set(['src', 'bin', 'bench', 'test'].flatMap(listFiles).map(dirname)))
    watch(folder, (_event, name) => name?.endsWith('.ts') && wake())
  for (;;) {
    spawnSync(process.execPath, [process.argv[1], ...names], { stdio: 'inherit' })
    console.log('Waiting for a change. Press Ctrl-C to end.')
    await new Promise((resolve) => {
      wake = resolve
    })
  }
}

/** Returns the processes that run these files of a suite. `name` is the suite or the path that has selected them. */
const processesOf = (suite, files, name) => {
  const shared = suite === suites.quick && files.length > unitShards ? files.filter(isUnit) : []
  const shards = Array.from({ length: shared.length > 0 ? unitShards : 0 }, (_, shard) => ({
    name,
    part: ` (${shard + 1} of ${unitShards})`,
    files: shared.filter((_, i) => Math.floor((i * unitShards) / shared.length) === shard),
  }))
  const others = files.filter((file) => !shared.includes(file)).map((file) => ({ name: file, part: '', files: [file] }))
  return [...shards, ...others].map((each) => ({ ...each, suite }))
}

/** Returns the script that runs these files. */
const scriptFor = (files) => {
  const built = files.map((file) => file.replace(/ts$/, 'js'))
  if (built.length === 1) return `dist/${built[0]}`
  const script = `dist/${built[0]}.shard.mjs`
  const folder = posix.dirname(built[0])
  writeFileSync(script, built.map((file) => `import './${posix.relative(folder, file)}'\n`).join(''))
  return script
}

/**
 * Returns the flags of Node.js for these files. A large young generation saves CPU time in tests of the pure code. The
 * quick suite turns inlining off, because V8's optimizing compiler would otherwise take a third of its CPU time.
 */
const flagsFor = ({ suite, files }) => [
  '--enable-source-maps',
  ...(/^test\/(unit|slow-unit|simulation)\//.test(files[0])
    ? ['--min-semi-space-size=64', '--max-semi-space-size=64']
    : []),
  ...(suite === suites.quick ? ['--no-turbo-inlining'] : []),
  ...(files.every(isUnit) ? ['--import=./dist/test/support/unit-guard.js'] : []),
]

/** Resolves with the output and the exit status of one process. */
const runProcess = ({ suite, files }) =>
  new Promise((resolve) => {
    // Nodes with `--auth` save their state below this folder, which must be neither the user's nor another test's.
    const stateHome = mkdtempSync(join(tmpdir(), 'carillon-state-'))
    const child = spawn(process.execPath, [...flagsFor({ suite, files }), scriptFor(files)], {
      // Node.js connects a child by sockets. A top-level bash takes that for a remote login, and reads ~/.bashrc, which
      // may replace the test's PATH. With SHLVL, no bash is top-level.
      env: {
        TAP_TIMEOUT: `${60 * suite.minutes}`,
        ...suite.env,
        ...process.env,
        SHLVL: '2',
        XDG_STATE_HOME: stateHome,
      },
      stdio: ['ignore', 'pipe', 'pipe'],
      // tap ends the process sooner, unless its event loop is blocked.
      timeout: (suite.minutes + 1) * 60_000,
      killSignal: 'SIGKILL',
    })
    let output = ''
    const collect = (text) => {
      output += text
    }
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', collect)
    // A process that the test has left behind may hold the pipes open.
    child.once('exit', () => setTimeout(() => [child.stdout, child.stderr].map((each) => each.destroy()), 5000).unref())
    child.once('close', (code, signal) => {
      rmSync(stateHome, { recursive: true, force: true, maxRetries: 3 })
      resolve({ output, status: signal ?? code })
    })
  })

/**
 * Counts the assertions of a process. A skipped test counts as failed, so a missing program cannot look like success.
 */
const tally = ({ output, status }) => {
  const summary = output.match(/^# \{ total: .*\}/m)?.[0] ?? ''
  const count = (name) => Number(summary.match(new RegExp(`\\b${name}: (\\d+)`))?.[1] ?? 0)
  const isBroken = status !== 0 || count('pass') === 0
  const skipped = process.env.TAP_GREP ? 0 : count('skip')
  return { passed: count('pass'), failed: Math.max(count('fail') + skipped + count('todo'), isBroken ? 1 : 0) }
}

/** Runs the processes in their order, `jobs` at once. Returns their tallies. `isAlone` prints all of their output. */
const runAll = async (processes, jobs, isAlone) => {
  const queue = [...processes]
  const results = []
  const work = async () => {
    for (let next = queue.shift(); next; next = queue.shift()) {
      const startMs = performance.now()
      const result = await runProcess(next)
      const { passed, failed } = tally(result)
      results.push({ ...next, passed, failed })
      if (isAlone || next.suite === suites.measure) console.log(result.output)
      else if (failed > 0) console.log(result.output.replace(/^ *(ok \d+(?!.* # (SKIP|TODO)).*|1\.\.\d+|)\n/gm, ''))
      const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
      console.log(`${failed > 0 ? 'FAIL' : 'ok  '} ${seconds.padStart(6)} s  ${next.name}${next.part}`)
    }
  }
  await Promise.all(Array.from({ length: jobs }, work))
  return results
}

const suiteOf = (file) => Object.values(suites).find(({ files }) => files.includes(file))

/** Returns the processes for a suite, a folder or a file. Exits if there is no such test. */
const select = (name) => {
  if (Object.hasOwn(suites, name)) return processesOf(suites[name], suites[name].files, name)
  const files = filesIn(name)
  if (files.length > 0)
    return Object.values(suites).flatMap((suite) =>
      processesOf(
        suite,
        files.filter((file) => suiteOf(file) === suite),
        name,
      ),
    )
  console.error(`${name} is not a suite (${Object.keys(suites).join(', ')}), a test file, or a folder with test files.`)
  process.exit(2)
}

const stray = allFiles.find((file) => !suiteOf(file))
if (stray) throw new Error(`${stray} is in no suite: move it to the folder of one (see test/README.md)`)

const names = process.argv.slice(2)
if (names[0] === '--watch') await watchTests(names.slice(1))
if (process.env.CARILLON_TEST_SEED === 'random') {
  process.env.CARILLON_TEST_SEED = `${randomInt(2, 1e9)}`
  console.log(`CARILLON_TEST_SEED=${process.env.CARILLON_TEST_SEED}`)
}
const processes = (names.length > 0 ? names : ['quick']).flatMap(select)
await buildForTests()
const light = lightFiles.flatMap((file) => processes.filter(({ files }) => files[0] === file))
const others = processes.filter((each) => !light.includes(each))
const jobs = Math.min(...processes.map(({ suite }) => suite.jobs))
const isAlone = processes.length === 1
const results = [...(await runAll(light, lightJobs, isAlone)), ...(await runAll(others, jobs, isAlone))]

for (const { name, suite } of results.filter(({ failed }) => failed > 0)) {
  const env = { CARILLON_TEST_SEED: 1, ...suite.env, ...process.env }
  const settings = ['CARILLON_TEST_SEED', 'CARILLON_ALL_SEEDS', 'CARILLON_FUZZ_LONG', 'CARILLON_SOAK_MINUTES'].filter(
    (key) => key in env,
  )
  console.log(`failed: ${settings.map((key) => `${key}=${env[key]}`).join(' ')} npm test -- ${name}`)
}
const sum = (count) => results.reduce((total, result) => total + result[count], 0)
console.log(`${sum('passed')} passed, ${sum('failed')} failed`)
process.exitCode = sum('failed') > 0 ? 1 : 0
