// Builds the tests and runs them. They run in processes that print TAP. The last line is `N passed, N failed`.
//
//   node test/run.mjs unit process        these suites
//   node test/run.mjs test/core/log       the test files in these folders, or single files
//   node test/run.mjs --watch test/json   the same again whenever a source file changes
//
// The runner of tap takes three times as long to start a file, so this one replaces it.
import { spawn, spawnSync } from 'node:child_process'
import { readdirSync, readFileSync, statSync, watch, writeFileSync } from 'node:fs'
import { posix, sep } from 'node:path'
import { buildForTests } from '../build.mjs'

/** A process that has not ended by then is stuck. tap ends it sooner, unless its event loop is blocked. */
const processMsOf = ([file]) => (/^test\/(soak|simulation)\//.test(file) ? 90 : 20) * 60_000

/** The timeout of a file that sets none. A simulation may take long, because `.ci/run` gives it only spare CPU time. */
const timeoutSecondsOf = ([file]) => (file.startsWith('test/simulation/') ? 3600 : 180)

/** Runs the tests in a new process after each change, because a build error must not end the watch. Never returns. */
const watchTests = async (names) => {
  let wake = () => {}
  for (const folder of ['src', 'bin', 'bench', 'test'])
    for (const path of ['', ...readdirSync(folder, { recursive: true })].map((name) => posix.join(folder, name)))
      if (!/node_modules|conda|\.\w+$/.test(path) && statSync(path).isDirectory())
        watch(path, (_event, name) => name?.endsWith('.ts') && wake())
  for (;;) {
    spawnSync(process.execPath, [process.argv[1], ...names], { stdio: 'inherit' })
    console.log('Waiting for a change. Press Ctrl-C to end.')
    await new Promise((resolve) => {
      wake = resolve
    })
  }
}

if (process.argv[2] === '--watch') await watchTests(process.argv.length > 3 ? process.argv.slice(3) : ['unit'])

await buildForTests()

const allFiles = readdirSync('test', { recursive: true })
  .map((name) => posix.join('test', ...name.split(sep)))
  .filter((file) => file.endsWith('.test.ts') && !file.includes('/node_modules/'))
  .sort()

const filesIn = (path) => allFiles.filter((file) => `${file}/`.startsWith(posix.join(path, '/')))
const fuzzers = allFiles.filter((file) => file.endsWith('/fuzz.test.ts'))
/** These files stay beside the other tests of their code, but would make `npm test` too slow. */
const slowFiles = allFiles.filter((file) => file.endsWith('.slow.test.ts'))

/** `jobs` processes run at once. Most process and interop tests wait; simulations and soaks use all cores themselves. */
const longSuites = {
  slow: { files: slowFiles, jobs: 3, sharesProcesses: true },
  process: { files: filesIn('test/process'), jobs: 3 },
  simulation: { files: filesIn('test/simulation'), jobs: 2 },
  fuzz: { files: fuzzers, jobs: 2, env: { CARILLON_FUZZ_LONG: '1' } },
  interop: { files: filesIn('test/interop'), jobs: 3 },
  soak: { files: filesIn('test/soak'), jobs: 1 },
}
const unitFiles = allFiles.filter((file) => !Object.hasOwn(longSuites, file.split('/')[1]) && !slowFiles.includes(file))
const unit = { files: unitFiles, jobs: 3, sharesProcesses: true }
const suites = { unit, ...longSuites }

/** True for a file that changes its whole process, as by `tap.jobs = 4` or `TestServer.options = …`. */
const needsOwnProcess = (file) => /^(tap\.|[\w.]+ = )/m.test(readFileSync(file, 'utf8'))

/**
 * Returns the files of each process by its name. Files of one folder may share a process. That halves the time of
 * short tests, because their modules are loaded and compiled once.
 */
const processesOf = ({ files, sharesProcesses }) => {
  const processes = new Map()
  for (const file of files) {
    const name = sharesProcesses && !needsOwnProcess(file) ? `${posix.dirname(file)}/*.test.ts` : file
    processes.set(name, [...(processes.get(name) ?? []), file])
  }
  return processes
}

const total = { passed: 0, failed: 0 }
const failedFiles = []

/** Returns the script that runs these files of one folder. */
const scriptFor = (files) => {
  const built = files.map((file) => posix.join('dist', file.replace(/ts$/, 'js')))
  if (built.length === 1) return built[0]
  const script = posix.join(posix.dirname(built[0]), 'all.mjs')
  // All files load before the first test runs. Loading blocks the process, which a running node would take for a pause.
  writeFileSync(script, built.map((file) => `import './${posix.basename(file)}'\n`).join(''))
  return script
}

/** Resolves with the output and the exit status of one process. */
const runProcess = (files, env) =>
  new Promise((resolve) => {
    const child = spawn(process.execPath, ['--enable-source-maps', scriptFor(files)], {
      env: { TAP_TIMEOUT: `${timeoutSecondsOf(files)}`, ...process.env, ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
      timeout: processMsOf(files),
      killSignal: 'SIGKILL',
    })
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.setEncoding('utf8').on('data', (text) => (output += text))
    // A process that the test has left behind may hold the pipes open.
    child.once('exit', () => setTimeout(() => [child.stdout, child.stderr].map((each) => each.destroy()), 5000).unref())
    child.once('close', (code, signal) => resolve({ output, status: signal ?? code }))
  })

/** A skipped test counts as failed, so a missing program cannot look like success. */
const report = (file, { output, status }, seconds, isAlone) => {
  const summary = output.match(/^# \{ total: .*\}/m)?.[0] ?? ''
  const count = (name) => Number(summary.match(new RegExp(`\\b${name}: (\\d+)`))?.[1] ?? 0)
  const isBroken = status !== 0 || count('pass') === 0
  const failed = Math.max(count('fail') + count('skip') + count('todo'), isBroken ? 1 : 0)
  total.passed += count('pass')
  total.failed += failed
  if (failed > 0) failedFiles.push(file)
  if (isAlone) console.log(output)
  else if (failed > 0) console.log(output.replace(/^ *(ok \d+(?!.* # (SKIP|TODO)).*|1\.\.\d+|)\n/gm, ''))
  console.log(`${failed > 0 ? 'FAIL' : 'ok  '} ${seconds.toFixed(1).padStart(6)} s  ${file}`)
}

/** The timeout that a file sets for itself, in milliseconds, or 0. It is a rough measure of the file's duration. */
const readTimeoutMs = ([file]) =>
  Number(/^tap\.setTimeout\(([\d_]+)\)/m.exec(readFileSync(file, 'utf8'))?.[1].replaceAll('_', '') ?? 0)

const runSuite = async (suite) => {
  // Long files start first, so that none of them runs alone at the end.
  const queue = [...processesOf(suite)].sort(([, a], [, b]) => readTimeoutMs(b) - readTimeoutMs(a))
  const work = async () => {
    while (queue.length > 0) {
      const [name, files] = queue.shift()
      const startMs = performance.now()
      const result = await runProcess(files, suite.env)
      report(name, result, (performance.now() - startMs) / 1000, suite.files.length === 1)
    }
  }
  await Promise.all(Array.from({ length: suite.jobs }, work))
}

const wanted = process.argv.slice(2)
const paths = wanted.filter((name) => !Object.hasOwn(suites, name))
const unknown = paths.find((path) => filesIn(path).length === 0)
if (unknown !== undefined || wanted.length === 0) {
  console.error(`Name a suite (${Object.keys(suites).join(', ')}), a test file, or a folder with test files.`)
  process.exit(2)
}
for (const name of wanted) if (Object.hasOwn(suites, name)) await runSuite(suites[name])
await runSuite({ files: paths.flatMap(filesIn), jobs: 2 })

for (const file of failedFiles) console.log(`failed: ${file}`)
console.log(`${total.passed} passed, ${total.failed} failed`)
process.exitCode = total.failed > 0 ? 1 : 0
