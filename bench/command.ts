// `carillon bench`: turns the flags into settings, starts the nodes, measures every run and prints the report.
// bin/carillon.ts adds this command to the program. The exit status is 1 if a message was lost, if a node that the
// command started has crashed, if a node in `--server` is down at the end, or if a result is worse than the
// baseline or too noisy to compare.

import { randomBytes } from 'node:crypto'
import { access, constants, stat, writeFile } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { dirname } from 'node:path'
import { type Command, Option } from 'commander'
import { requestAnyNode } from '../src/sdk/client/direct-request.js'
import { optionNames, specOf } from '../src/server/config/options.js'
import { clusterOptions } from '../src/server/config/sources.js'
import { toVariableName } from '../src/server/config/variables.js'
import type { LocalCluster } from '../src/server/node/local-cluster.js'
import { awaitOutcome, requestCluster } from '../src/tools/cli/client.js'
import {
  bytesParser,
  createCommand,
  createServerOption,
  numberListParser,
  numberParser,
  secondsParser,
} from '../src/tools/cli/flags.js'
import { startCluster } from '../src/tools/cli/local-nodes.js'
import { CommandError, ProgressLine, print, printMessage, wrapLine } from '../src/tools/cli/terminal.js'
import { type Comparison, compareResults, findBaseline, minRuns, readBaseline } from './baseline.js'
import { renderPage } from './html.js'
import {
  historyLength,
  isEphemeral,
  positionsPerDevice,
  roomSize,
  type Settings,
  transports,
  type Workload,
  workloads,
} from './plan.js'
import {
  type ComparedResult,
  describeTitle,
  formatHeader,
  formatResult,
  formatRow,
  formatSteps,
  summarize,
} from './report.js'
import {
  type BenchReport,
  type BenchResult,
  findBest,
  hasCrash,
  readMachine,
  reportFormat,
  selectRows,
} from './result.js'
import { isFaulty, type Run, Runner, type Step } from './run.js'
import { searchLimits } from './search.js'

type Defaulted = 'observers' | 'workers' | 'tenant' | 'size' | 'maxP99' | 'warmup'

interface BenchFlags extends Pick<Settings, Defaulted>, Partial<Omit<Settings, Defaulted | 'nodes'>> {
  /** Cluster sizes to measure, one after the other. */
  readonly nodes: readonly number[]
  readonly allowOverload?: true
  readonly repeat?: number
  readonly save?: string
  readonly baseline?: string
  /** The slowdown relative to the baseline, in percent, above which the command fails. */
  readonly threshold: number
  readonly json?: true
  readonly html?: string
}

/** The maximum number of load generator processes by default. More would take CPU time from the nodes under test. */
const maxGenerators = 4
/** The default duration of a load step in seconds, for a rate search and for a fixed rate. */
const stepSeconds = { search: 3, fixed: 10 }
/**
 * The defaults for `--overload`. The `connect` workload then lets more users connect concurrently, because 100 users
 * who each wait for their response cannot overload a node.
 */
const overloadDefaults = { seconds: 20, connecting: 5000 }
/** Default number of runs with `--save` or `--baseline`. */
const comparedRuns = 3
/** The timeout for checking an external node (`--server`) before the benchmark begins. */
const serverCheckTimeoutMs = 5000

/**
 * The options that environment variables may set for the nodes that this command starts. Secrets are excluded, because
 * the command generates its own.
 */
const nodeVariables = optionNames.filter((name) => !specOf(name).secret && !clusterOptions.includes(name))

/**
 * The environment variables that connect new nodes to external systems, which may have real users. The values of these
 * variables may contain passwords.
 */
const sharedVariables = (['jetstream', 'observe', 'outbox', 'trytonListen'] as const).map(toVariableName)

/** The maximum number of bytes that `catch-up` publishes to external nodes (`--server`) without `--allow-overload`. */
const maxHistoryBytes = 2 ** 25

/**
 * Lists the environment variables that configure the started nodes, as NAME=value, for the report. A variable whose
 * value may contain a password is listed by name only.
 */
const listVariables = (): readonly string[] =>
  ['NODE_OPTIONS', ...nodeVariables.map(toVariableName)]
    .filter((name) => process.env[name])
    .map((name) => (sharedVariables.includes(name) || name.endsWith('URL') ? name : `${name}=${process.env[name]}`))

const workloadNames = Object.keys(workloads) as readonly Workload[]

const refuse = (message: string): never => {
  throw new CommandError(2, message)
}

/** Converts the command's arguments to workloads. `all` selects every workload, and no argument selects `app`. */
const parseWorkloads = (names: readonly string[]): readonly Workload[] => {
  if (names.includes('all')) return workloadNames
  return (names.length > 0 ? names : ['app']).map(
    (name) =>
      workloadNames.find((workload) => workload === name) ??
      refuse(`unknown workload "${name}": choose from ${workloadNames.join(', ')}, all`),
  )
}

/**
 * Returns the URLs of already running nodes to benchmark. CARILLON_SERVER is ignored if the user gave a flag that
 * configures new nodes, because flags take precedence over environment variables.
 */
const chooseServers = ({ server = [] }: BenchFlags, command: Command): readonly string[] => {
  const isGiven = (name: string): boolean => command.getOptionValueSource(name) === 'cli'
  const newNodeFlag = ['nodes', 'observers', 'workers', 'kill'].find(isGiven)
  if (newNodeFlag && isGiven('server')) refuse(`--${newNodeFlag} cannot be used with --server`)
  if (server.some((url) => /[@?]/.test(url)))
    refuse('--server URLs appear in reports, so they must not contain a password or a query: use CARILLON_TOKEN')
  return newNodeFlag ? [] : [...new Set(server)]
}

/** The workloads that ignore `--transport`. A long poll gets only the newest ephemeral message between two polls. */
const fixedTransports: { readonly [workload in Workload]?: Settings['transport'] } = {
  'catch-up': 'poll',
  rooms: 'ws',
  fleet: 'ws',
}

const maxPublishers = 10_000

/** Returns the number of devices in `fleet` that produce the highest of these rates. */
const countDevices = (rates: readonly number[]): number =>
  Math.min(maxPublishers, Math.ceil(Math.max(...rates) / positionsPerDevice))

/** Fills in the defaults of a workload, and refuses combinations that cannot be measured. */
const resolveSettings = (workload: Workload, nodes: number, server: readonly string[], flags: BenchFlags): Settings => {
  const { observers, workers, tenant, size, maxP99, warmup, keys = false, kill = false, rate = 'search' } = flags
  const { overload, overloadDuration = overloadDefaults.seconds } = flags
  const workloadDefaults = workloads[workload]
  const isVisiting = workloadDefaults.operation === 'visit'
  const defaultSubscribers =
    overload && workload === 'connect' ? overloadDefaults.connecting : workloadDefaults.subscribers
  const subscribers = flags.subscribers ?? defaultSubscribers
  const hasSecret = server.length === 0 || Boolean(process.env['CARILLON_JWT_SECRET']?.trim())
  if (flags.tokens && !hasSecret) refuse('--tokens with --server requires the signing secret in CARILLON_JWT_SECRET')
  const isRooms = workload === 'rooms'
  const isFleet = workload === 'fleet'
  const defaultPublishers = isFleet && rate !== 'search' ? countDevices(rate) : workloadDefaults.publishers
  const publishers = isRooms ? subscribers : (flags.publishers ?? defaultPublishers)
  const groups = isRooms ? Math.ceil(subscribers / roomSize) : subscribers
  const channels = isFleet ? publishers : (flags.channels ?? workloadDefaults.channels ?? Math.max(1, groups))

  // Refuse a load that could harm the real users of running nodes or of an external system.
  const shared = server.length > 0 ? server : sharedVariables.filter((name) => process.env[name])
  const hasLargeHistory = workload === 'catch-up' && historyLength * channels * size > maxHistoryBytes
  const isHeavy = rate === 'search' || hasLargeHistory
  if (shared.length > 0 && overload && !flags.allowOverload)
    refuse(`--overload slows down real users of ${shared.join(', ')}. Add --allow-overload to run it anyway.`)
  if (shared.length > 0 && isHeavy && !flags.allowOverload)
    refuse(
      `${rate === 'search' ? 'a capacity search' : 'this much history'} overloads ${shared.join(', ')} and may evict the ` +
        'messages of real users. Set a fixed --rate, add --allow-overload, or start new nodes with --nodes 3.',
    )

  // Refuse flags that contradict each other.
  if (kill && nodes < 3) refuse('--kill requires --nodes 3 or more, so that a majority remains')
  if (kill && overload) refuse('--kill cannot be used with --overload')
  if (flags.overloadDuration && !overload) refuse('--overload-duration requires --overload, such as --overload 3')
  if ((isVisiting || isFleet) && subscribers === 0) refuse(`${workload} requires --subscribers 1 or more`)
  if (workload === 'app' && flags.transport === 'bus')
    refuse('the app workload does not support --transport bus: use another workload, such as channels')
  if (isRooms && subscribers < channels) refuse('rooms requires at least as many --subscribers as --channels')
  if (isEphemeral(workload) && kill)
    refuse(`${workload} cannot be used with --kill, which loses ephemeral messages: use app`)

  return {
    workload,
    server,
    nodes,
    observers,
    workers,
    tenant,
    transport: fixedTransports[workload] ?? flags.transport ?? 'ws',
    tokens: flags.tokens ?? hasSecret,
    keys: keys && !isEphemeral(workload),
    // Ignore `--linger` for `connect` and `catch-up`, which measure no publishes. `catch-up` fills its channels in
    // 1,000 consecutive rounds of publishes, so lingering in each round would only delay its start.
    ...(flags.linger && !isVisiting && !isEphemeral(workload) && { linger: flags.linger }),
    subscribers,
    channels,
    publishers: isVisiting ? workloadDefaults.publishers : publishers,
    through: Math.min(nodes, flags.through ?? nodes),
    size,
    rate,
    maxP99,
    duration: flags.duration ?? stepSeconds[rate === 'search' ? 'search' : 'fixed'],
    warmup,
    generators: flags.generators ?? Math.min(maxGenerators, Math.ceil(availableParallelism() / 2)),
    kill,
    ...(overload && { overload, overloadDuration }),
  }
}

/** Throws if the output file is not writable, so that the user finds out before the benchmark rather than after it. */
const checkWritable = async (flag: string, file: string | undefined): Promise<void> => {
  if (file === undefined) return
  const existing = await stat(file).catch(() => undefined)
  const error = await access(existing ? file : dirname(file), constants.W_OK).catch((reason) => reason)
  if (error || existing?.isDirectory() || file.endsWith('/'))
    refuse(`${flag} requires a file in an existing, writable directory: ${file}`)
}

/** True if both paths refer to the same existing file, even if they are spelled differently or go through a link. */
const isSameFile = async (...names: readonly (string | undefined)[]): Promise<boolean> => {
  const [a, b] = await Promise.all(names.map((name = '') => stat(name, { bigint: true }).catch(() => undefined)))
  return a !== undefined && a.ino === b?.ino && a.dev === b.dev
}

const requestReadiness = (url: string): Promise<unknown> =>
  requestAnyNode([url], { path: '/readyz', timeoutMs: serverCheckTimeoutMs })

/**
 * Throws unless the external nodes (`--server`) are ready and form one cluster. Otherwise the report would count nodes
 * that did not take part in the benchmark.
 */
const checkServers = async (urls: readonly string[]): Promise<void> => {
  const urlByOldestMember = new Map<string, string>()
  for (const url of urls) {
    await awaitOutcome(requestReadiness(url))
    // Check that the given nodes form one cluster: they must all report the same oldest member. Skip the check if a
    // proxy blocks `/cluster`; the benchmark report then still shows how many replicas each message had.
    const { text } = await requestCluster([url], serverCheckTimeoutMs).catch(() => ({ text: '{}' }))
    const { view_ids: memberIds } = JSON.parse(text)
    if (memberIds?.[0]) urlByOldestMember.set(memberIds[0], url)
  }
  if (urlByOldestMember.size > 1)
    refuse(`${[...urlByOldestMember.values()].join(', ')} are separate clusters. Run carillon doctor to find out why.`)
}

/** Starts a local cluster. The nodes and load generators inherit a new secret and API key through the environment. */
const startNodes = ({ nodes, observers, workers, tokens, kill }: Settings): Promise<LocalCluster> => {
  delete process.env['CARILLON_API_KEY']
  for (const name of ['CARILLON_JWT_SECRET', 'CARILLON_TOKEN'])
    process.env[name] = tokens ? randomBytes(32).toString('hex') : ''
  // With --kill, log only errors. Otherwise the surviving nodes would print warnings in the middle of the table.
  const logLevel = kill ? 'error' : 'warn'
  return startCluster({ nodes, observers }, { workers, auth: tokens ? 'jwt' : 'none', logLevel })
}

/**
 * Measures all runs, and passes each line of the result tables to `show`. Stops early if a run fails the delivery
 * check.
 */
const measureAll = async (plans: readonly Settings[], repeat: number, show: (text: string) => unknown) => {
  const results = plans.map((settings) => ({ settings, runs: [] as Run[] }))
  const line = new ProgressLine()
  let cluster: LocalCluster | undefined

  // Load generators and nodes that are still starting need no cleanup: they exit when their IPC channel to this process
  // closes.
  const interrupt = (signal: NodeJS.Signals): void => {
    cluster?.kill()
    line.end('carillon: interrupted; nothing was saved')
    process.exit(signal === 'SIGINT' ? 130 : 1)
  }
  process.once('SIGINT', interrupt).once('SIGTERM', interrupt)

  // Interleave the workloads, so that a temporary load on the machine does not distort all runs of one workload.
  for (let round = 1; round <= repeat; round++) {
    for (const { settings, runs } of results) {
      const { server, rate, maxP99 } = settings
      const goal = rate === 'search' ? `: searching for the highest rate with p99 below ${maxP99} ms` : ''
      const runNumber = repeat > 1 ? `, run ${round} of ${repeat}` : ''
      show(wrapLine(`${describeTitle(settings)}${runNumber}${goal}`))
      show(formatHeader(settings))

      try {
        line.show('starting the nodes')
        cluster = server.length > 0 ? undefined : await startNodes(settings)
        const onStep = (step: Step): void => {
          line.end()
          show(formatRow(formatSteps([step])))
        }
        const runner = new Runner(settings, { cluster, onPhase: (text) => line.show(text), onStep })
        runs.push(await runner.run())
      } finally {
        line.end()
        show('')
        await cluster?.stop()
      }
      if (runs.some(({ faults }) => isFaulty(faults))) return results.filter((result) => result.runs.length > 0)
    }
  }
  return results
}

/** Returns the reason why a result is invalid, or undefined if the result is valid. */
const findDefect = (result: BenchResult): string | undefined => {
  const { settings, runs } = result
  if (runs.some(({ faults }) => isFaulty(faults))) return 'messages were lost, duplicated or reordered'
  if (hasCrash(result)) return 'a node or a worker crashed. Check its output above, and the system log.'
  const hasMissed = selectRows(result).some((steps) => steps.some(({ overload }) => overload === 'evicted'))
  if (hasMissed && isEphemeral(settings.workload)) return 'ephemeral messages were dropped. Lower the rate.'
  if (hasMissed)
    return 'messages were evicted before they were read. Lower the rate, or raise --retention-count of the nodes.'
  if (selectRows(result).some((steps) => steps.some(({ latency }) => !latency)))
    return 'no message reached a subscriber during a step. Raise --rate or --subscribers, or lower --channels.'
  if (settings.rate === 'search' && !runs.every(findBest))
    return 'the nodes did not sustain any rate. Raise --max-p99, or lower the load.'
  return undefined
}

/**
 * Returns why the results are invalid if an external node has stopped during a run, and is still down. A node that is
 * ready again does not count, because users may restart one on purpose, and a proxy's URL may reach another each time.
 */
const findOutage = async (results: readonly BenchResult[]): Promise<string | undefined> => {
  for (const url of new Set(results.flatMap(({ runs }) => runs.flatMap(({ died }) => died)))) {
    const isReady = await requestReadiness(url).then(Boolean, () => false)
    if (!isReady) return `the node at ${url} stopped during the benchmark, and is not ready. Check its log.`
  }
  return undefined
}

/** Returns the reason why the comparison with the baseline fails, or undefined if the comparison passes. */
const findRegression = (comparisons: readonly Comparison[], threshold: number): string | undefined => {
  const worse = comparisons.find(({ verdict, change }) => verdict === 'slower' && Math.abs(change) * 100 > threshold)
  if (worse) return `${worse.figure} has regressed by more than ${threshold}% (--threshold)`
  const noisy = comparisons.find(({ verdict }) => verdict === 'too noisy to compare')
  const advice = 'Measure both builds on an idle machine, or with a higher --repeat or --duration.'
  return noisy && `${noisy.figure} is too noisy to compare: the runs could hide a regression. ${advice}`
}

/**
 * Runs `carillon bench`: measures each workload on each cluster size, prints the report, and writes the requested
 * files. Fails if a result is invalid, or if its comparison with the baseline fails.
 */
const bench = async (names: readonly string[], flags: BenchFlags, command: Command): Promise<void> => {
  const server = chooseServers(flags, command)
  const clusterSizes = server.length > 0 ? [server.length] : flags.nodes
  const plans = clusterSizes.flatMap((nodes) =>
    parseWorkloads(names).map((workload) => resolveSettings(workload, nodes, server, flags)),
  )
  const isCompared = (flags.save ?? flags.baseline) !== undefined
  const repeat = flags.repeat ?? (isCompared ? comparedRuns : 1)
  if (isCompared && repeat < minRuns) refuse(`--save and --baseline require --repeat ${minRuns} or more`)

  // Check the files and the nodes before the measurement, which may take a long time.
  await checkWritable('--html', flags.html)
  await checkWritable('--save', flags.save)
  if (await isSameFile(flags.html, flags.baseline)) refuse('--html would overwrite the baseline: choose another file')
  const saved = flags.baseline === undefined ? undefined : await readBaseline(flags.baseline)
  const baselines = plans.map((settings) => saved && findBaseline(saved, settings))
  const machine = readMachine()
  const isOtherMachine = saved && (saved.machine.cpu !== machine.cpu || saved.machine.cores !== machine.cores)
  if (isOtherMachine)
    printMessage(
      wrapLine(`carillon: the baseline is from another machine (${saved.machine.cores} × ${saved.machine.cpu})`),
    )
  await checkServers(server)
  const variables = server.length > 0 ? [] : listVariables()

  const measured = await measureAll(plans, repeat, flags.json ? printMessage : print)
  const report: BenchReport = { format: reportFormat, machine, variables, results: measured }
  const results = report.results.map((result, i): ComparedResult => {
    const baseline = baselines[i]
    return { ...result, baseline, comparisons: baseline ? compareResults(result, baseline, flags.threshold) : [] }
  })
  const described = results.map((result) => ({ ...result, summary: summarize(result), baseline: undefined }))
  const json = JSON.stringify({ ...report, results: described })
  const defect = results.map(findDefect).find(Boolean) ?? (await findOutage(results))
  const comparisons = results.flatMap((result) => result.comparisons)
  const regression = findRegression(comparisons, flags.threshold)

  await print(flags.json ? json : results.map((result) => formatResult(result, report)).join('\n\n\n'))
  if (flags.html !== undefined) await writeFile(flags.html, renderPage(results, report))
  if (defect) throw new CommandError(1, `${defect}${flags.save === undefined ? '' : ' (nothing was saved)'}`)

  // Never overwrite the baseline with a worse result, or the next CI run would pass despite the regression. This
  // applies even to a slowdown too small to fail the comparison, because small slowdowns would add up unnoticed.
  const verdicts = comparisons.map(({ verdict }) => verdict)
  const mayBeWorse = regression || verdicts.includes('slower') || !verdicts.includes('faster')
  if (mayBeWorse && (await isSameFile(flags.save, flags.baseline)))
    printMessage('carillon: the baseline was not replaced, because this result is not better')
  else if (flags.save !== undefined) await writeFile(flags.save, `${json}\n`)
  if (regression) throw new CommandError(1, regression)
}

const workloadHelp = `
Workloads (default subscribers, channels, publishers):
  app       client library, one channel per user (1000, 1000, 3)
  fan-out   every message goes to every subscriber (1000, 1, 1)
  channels  like app, with minimal clients and more publishers (1000, 1000, 32)
  publish   acknowledged publishes without subscribers (0, 100, 32)
  mixed     small groups plus one shared channel (500, 100, 16)
  rooms     every user sends ephemeral messages to a room of ten (300, 30, 300)
  fleet     devices send ephemeral positions to a few maps (4, 2000, 2000)
  catch-up  subscribers connect and read 1,000 messages (8 at a time, 10)
  connect   subscribers connect and disconnect (100 at a time, 100)
  all       every workload in turn
The rate counts publishes, or connections for catch-up and connect.`

export const command = (): Command =>
  createCommand('bench', [
    'carillon bench',
    'carillon bench --save before.json',
    'carillon bench --baseline before.json --html report.html',
    'carillon bench --rate 5000 --kill',
    'carillon bench fan-out --transport poll --rate 5,10,20',
    'carillon bench --rate 1000 --server http://10.0.0.1:7400,http://10.0.0.2:7400',
  ])
    .description('Measure throughput and latency. Without --rate, searches for the highest sustainable rate.')
    .argument('[workload...]', 'see below (default: app)')
    .addHelpText('after', workloadHelp)
    .optionsGroup('Rate:')
    .option(
      '--rate <number,…>',
      'rate per second of each step (default: search)',
      numberListParser(1, searchLimits.maxRate),
    )
    .option('--max-p99 <ms>', 'highest acceptable p99 latency', numberParser(0.01, 60_000, false), 50)
    .option('--duration <seconds>', 'length of each step (default: 3 in a search, else 10)', secondsParser(0.5, 86_400))
    .option('--warmup <seconds>', 'unmeasured load before the first step', secondsParser(0, 3600), 5)
    .option('--overload <multiple>', 'finish with a load of this many times the capacity', numberParser(1.1, 20, false))
    .option('--overload-duration <seconds>', 'length of the overload (default: 20)', secondsParser(0.5, 3600))
    .optionsGroup('Load:')
    .option('--subscribers <number>', 'number of subscribers', numberParser(0, 100_000, true))
    .option('--channels <number>', 'number of channels', numberParser(1, 1e6, true))
    .option('--publishers <number>', 'number of publishers', numberParser(1, maxPublishers, true))
    .option('--through <number>', 'nodes that publishers connect to (default: all)', numberParser(1, 1000, true))
    .option('--size <bytes>', 'size of a message', bytesParser(80, 1e6), 200)
    .addOption(new Option('--transport <name>', 'transport of the subscribers').choices(transports).default('ws'))
    .option('--tokens', 'give each subscriber a token (default; with --server, requires CARILLON_JWT_SECRET)')
    .option('--no-tokens', 'measure without tokens')
    .option('--keys', 'give each message an idempotency key')
    .option('--linger <ms>', 'how long publishers may wait to fill a batch (default: 0)', numberParser(0, 1000, false))
    .option('--generators <number>', 'load generators (default: half the cores, at most 4)', numberParser(1, 64, true))
    .optionsGroup('New nodes:')
    .addOption(
      new Option('--nodes <number,…>', 'nodes to start; a list measures each cluster size in turn')
        .default([3], '3')
        .argParser(numberListParser(1, 15)),
    )
    .option('--observers <number>', 'observers to start; subscribers read from them', numberParser(0, 15, true), 0)
    .option('--workers <number>', 'worker processes per node', numberParser(0, 64, true), 0)
    .option('--kill', 'kill a node halfway through the last step')
    .optionsGroup('Running nodes:')
    .addOption(createServerOption('URLs of the nodes to measure; set CARILLON_TOKEN to their API key'))
    .option('--tenant <name>', 'tenant for the channels of the benchmark', 'bench')
    .option('--allow-overload', "allow a search or --overload, which may evict real users' messages")
    .optionsGroup('Results:')
    .option('--repeat <number>', 'runs (default: 3 with --save or --baseline, else 1)', numberParser(1, 100, true))
    .option('--save <file>', 'save the results as a baseline')
    .option('--baseline <file>', 'compare with saved results')
    .option(
      '--threshold <percent>',
      'fail on a significant regression larger than this',
      numberParser(0, 1000, false),
      10,
    )
    .option('--json', 'print all results as JSON')
    .option('--html <file>', 'write an HTML report with charts')
    .action(bench)
