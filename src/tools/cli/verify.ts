// `carillon verify`: starts a cluster or uses a given one, runs load and faults against it, and prints whether the
// recorded history keeps Carillon's guarantees. The run and the checker are in `src/tools/verify`; this file holds the
// flags and the output.
import { type Command, InvalidArgumentError, Option } from 'commander'
import { RefusedError } from '../../sdk/client/index.js'
import { whole } from '../../server/admin/page/format.js'
import { splitList } from '../../server/config/validate.js'
import { readHistory } from '../verify/checker/history.js'
import { checkHistory, type Verdict } from '../verify/checker/verdict.js'
import { meanings } from '../verify/checker/violation.js'
import { UnavailableError } from '../verify/context.js'
import { ProxyNetwork } from '../verify/fault-network.js'
import { type FaultKind, faultKinds } from '../verify/faults.js'
import { probe, type RunProgress, type VerifyOptions, verify as verifyNodes } from '../verify/run.js'
import { readUserToken } from './client.js'
import { createCommand, numberParser, parseServers, readFlagFile, secondsParser, tenantOption } from './flags.js'
import { choosePlacements, planNodes } from './local-nodes.js'
import {
  CommandError,
  formatBar,
  formatTable,
  joinBlocks,
  ProgressLine,
  print,
  printMessage,
  wrapLine,
} from './terminal.js'

/**
 * The options of the nodes under test. Retention is so generous that nothing is evicted, so every missing message is a
 * violation.
 */
const nodeOptions = {
  logLevel: 'warn',
  retentionCount: 1_000_000,
  retentionSeconds: 86_400,
  retentionBytes: 2 ** 32,
} as const

/**
 * Returns the node options for a run on NATS JetStream. All runs share a dedicated prefix, so they do not touch the
 * JetStream streams of a real cluster. Nodes retain only 20 messages per channel in memory, so that a subscriber that
 * has fallen behind must be served from JetStream.
 */
const createJetStreamOptions = (jetstream: string) => ({
  jetstream,
  jetstreamPrefix: 'carillon-verify',
  retentionCount: 20,
})

/** The Node.js arguments that start a node. Tests use them to start nodes with deliberate bugs. */
type Program = readonly string[]

interface NodeCounts {
  readonly members: number
  readonly observers: number
  /** True if the run will cut links between members, which requires proxies between them. */
  readonly areCut: boolean
  readonly quorum?: number
  /** The NATS servers, if the nodes are to run on JetStream. */
  readonly jetstream?: string | undefined
}

/**
 * Plans the nodes under test on free ports. If links are to be cut, the members connect to each other through proxies.
 */
export const planOwnNodes = async (
  { members, observers, areCut, quorum = 0, jetstream }: NodeCounts,
  program?: Program,
): Promise<VerifyOptions['nodes']> => {
  const placements = await choosePlacements({ nodes: members, observers })
  const options = {
    ...nodeOptions,
    trackChannels: ['verify-*:*'],
    quorum,
    ...(jetstream && createJetStreamOptions(jetstream)),
  }
  // Remove the user's `CARILLON_` environment variables, so that they do not configure the nodes under test.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CARILLON_')))
  const network = areCut ? new ProxyNetwork(placements.slice(0, members)) : undefined
  await network?.open()
  const proxyPortOf = network && ((name: string) => network.getPort(name))
  return { plans: planNodes(placements, options, { env, program, getProxyPort: proxyPortOf }), network }
}

const formatCounts = (counts: { readonly [name: string]: number }): string =>
  Object.entries(counts)
    .map(([name, count]) => `${whole(count)} ${name}`)
    .join(', ')

/** Formats the progress line. */
const formatProgress = ({ phase, share, published, delivered, faults }: RunProgress): string =>
  `${phase} [${formatBar(share)}] ${whole(published)} published, ${whole(delivered)} delivered, ${faults} faults`

/** Returns the summary lines that say how many publishes, deliveries and presence updates the run has checked. */
const describeLoad = ({ counts }: Verdict): readonly string[] => {
  const count = (name: string): string => whole(counts[name] ?? 0)
  return [
    `Published: ${count('messages')} messages (${count('acknowledged')} acknowledged, ${count('refused')} refused, ${count('shared')} to two channels, ${count('numbered')} with a sequence number)`,
    `Publish attempts: ${count('tries')} (${count('bySocket')} on WebSockets, ${count('unknown')} with unknown outcome, ${count('duplicates')} deduplicated)`,
    `Delivered: ${count('deliveries')} messages (${count('gaps')} gaps reported)`,
    ...Object.keys(counts).flatMap((name) => (name.startsWith('gaps: ') ? `Reason for ${count(name)} ${name}` : [])),
    `Subscribers: ${count('subscribers')} (${count('byPattern')} with a pattern, ${count('hops')} node changes)`,
    `Centrifugo protocol: ${count('centrifugoDeliveries')} messages in ${count('centrifugoReads')} subscriptions (${count('notRecovered')} not recovered)`,
    counts['lists']
      ? `Presence: ${count('lists')} member lists, ${count('memberConnections')} connections, ${count('leaves')} leaves`
      : 'Presence: not checked, because the options of the nodes are unknown',
    counts['occupancies']
      ? `Occupancy: ${count('occupancies')} states of watchers; a missing vacated event shows only after one to three minutes`
      : 'Occupancy: not checked',
  ]
}

/** Formats the examples of one kind of violation, each with its evidence. Returns no lines if none was found. */
const formatEvidence = ({ kind, found, examples }: Verdict['rows'][number]): readonly string[] => {
  const head = `${kind}: ${whole(found)}${found > examples.length ? ` (showing the first ${examples.length})` : ''}`
  const lines = examples.flatMap(({ what, evidence }) => [`- ${what}`, ...evidence.map((line) => `    ${line}`)])
  return found === 0 ? [] : [head, ...lines]
}

const shortfallAdvice = 'Faults and a busy machine hold up publishers. To check more, raise --duration or --publishers.'

/** Formats the final result of `carillon verify`, including the recorded events that prove each violated guarantee. */
export const formatVerdict = (verdict: Verdict): readonly string[] => {
  const { seed, seconds, faults, excused, excusedShares, complete, shortfalls } = verdict
  const split = Math.ceil(excusedShares.split * 100)
  const disturbed = Math.ceil(excusedShares.disturbed * 100)
  const done = Object.keys(faults).length > 0 ? formatCounts(faults) : 'none'
  const head = [
    `Run: seed ${seed}, ${seconds.toFixed(1)} s, faults: ${done}${complete ? '' : '; interrupted, so the check is partial'}`,
    ...(shortfalls.length > 0 ? [`Less than planned: the run ${shortfalls.join(', and ')}. ${shortfallAdvice}`] : []),
    ...describeLoad(verdict),
    `Relaxed presence checks: ${split}% of the run for a possible network partition, ${disturbed}% after a fault or a membership change`,
    ...(Object.keys(excused).length > 0 ? [`Allowed by the guarantees: ${formatCounts(excused)}`] : []),
  ]
  const checks = verdict.rows.map(({ kind, found }) => [kind, whole(found), meanings[kind]])
  const waits = verdict.waits.map(({ during, count, median, most }) => [during, ...[count, median, most].map(whole)])
  return joinBlocks(
    head.map(wrapLine),
    formatTable(['check', 'found', 'meaning'], checks),
    formatTable(['delivery latency during', 'samples', 'median ms', 'max ms'], waits),
    ...verdict.rows.map(formatEvidence),
  )
}

/** Summarizes the violations in one line, with a count for each kind. */
const summarizeViolations = ({ rows }: Verdict): string =>
  rows
    .filter(({ found }) => found > 0)
    .map(({ kind, found }) => `${found} × ${kind}`)
    .join(', ')

/** Summarizes a run without violations in one line, which claims only what the run has checked. */
export const summarizeSuccess = ({ complete, shortfalls }: Verdict): string => {
  if (!complete) return 'no violations found before the interruption'
  return shortfalls.length > 0 ? `no violations found, but the run ${shortfalls.join(', and ')}` : 'no violations found'
}

export interface VerifyFlags
  extends Omit<VerifyOptions, 'nodes' | 'token' | 'seed' | 'durationMs' | 'signal' | 'guests'> {
  readonly server?: readonly string[]
  readonly nodes: number
  readonly observers?: number
  readonly quorum?: number
  readonly jetstream?: string
  /** The duration of the run in seconds. */
  readonly duration: number
  readonly seed?: string
  /**
   * The path of an event log saved by an earlier `carillon verify` run. If given, that log is checked and no new test
   * is run.
   */
  readonly check?: string
  readonly json: boolean
}

/** Checks a history file that an earlier run has saved. Ends the command with status 2 if the file is malformed. */
const checkHistoryFile = async (path: string): Promise<Verdict> => {
  try {
    return checkHistory(readHistory(await readFlagFile(path)))
  } catch (error) {
    if (error instanceof SyntaxError)
      throw new CommandError(2, `${path} is not a valid history file: ${error.message}`, { cause: error })
    throw error
  }
}

/**
 * Returns the nodes to test: the running nodes of `--server`, or else plans for new local nodes. Ends the command if
 * the flags contradict each other.
 */
const chooseNodes = async (
  flags: VerifyFlags,
  token: string | undefined,
  program?: Program,
): Promise<VerifyOptions['nodes']> => {
  const { server, nodes, observers = 0, faults, tenant, quorum = 0, jetstream } = flags
  if (!server && quorum > nodes) throw new CommandError(2, '--quorum must not exceed --nodes')
  if (nodes < 2 && faults.includes('cut')) throw new CommandError(2, '--faults cut requires at least 2 nodes')
  const areCut = faults.includes('cut')
  const needsMesh = areCut || observers > 0 || quorum > 1
  if (jetstream && needsMesh)
    throw new CommandError(2, '--jetstream cannot be used with --observers, --quorum or --faults cut')
  if (!server) return planOwnNodes({ members: nodes, observers, quorum, areCut, jetstream }, program)
  if (faults.length > 0) throw new CommandError(2, '--faults cannot be used with --server')
  return { targets: await probe(server, tenant, token) }
}

/** Converts an error that the user can correct to a `CommandError`, which is printed without a stack trace. */
const toCommandError = (error: unknown): unknown => {
  if (error instanceof UnavailableError) return new CommandError(3, error.message, { cause: error })
  if (error instanceof RefusedError) return new CommandError(1, error.message, { cause: error })
  if (error instanceof Error && 'syscall' in error && error.syscall === 'open')
    return new CommandError(1, error.message)
  return error
}

/** Runs load and faults against the nodes while showing a progress line, and returns the checker's verdict. */
const run = async (flags: VerifyFlags, signal: AbortSignal, program?: Program): Promise<Verdict> => {
  const { seed = String(Math.floor(Math.random() * 1e9)) } = flags
  const token = readUserToken()
  const line = new ProgressLine()
  try {
    const nodes = await chooseNodes(flags, token, program)
    printMessage(`carillon: verifying with seed ${seed}`)
    const onProgress = (progress: RunProgress): void => line.update(formatProgress(progress))
    const isOnJetStream = flags.jetstream !== undefined
    const durationMs = flags.duration * 1000
    return await verifyNodes({ ...flags, nodes, isOnJetStream, token, seed, signal, durationMs, onProgress })
  } catch (error) {
    throw toCommandError(error)
  } finally {
    line.end()
  }
}

/** Returns a controller that aborts at the first SIGINT or SIGTERM. */
const abortOnSignal = (): AbortController => {
  const abort = new AbortController()
  // The first signal ends the test early, but still checks the events so far and prints the result. A second signal
  // exits without a result.
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.on(signal, () => {
      if (abort.signal.aborted) process.exit(130)
      abort.abort()
    })
  return abort
}

/**
 * Runs load and faults against a cluster and checks the result, or checks a recorded history. Tests pass `program` to
 * start nodes with deliberate bugs.
 */
export const verify = async (flags: VerifyFlags, program?: Program): Promise<void> => {
  const { check, history, json } = flags
  const { signal } = abortOnSignal()
  const verdict = check === undefined ? await run(flags, signal, program) : await checkHistoryFile(check)
  await print(json ? JSON.stringify(verdict) : formatVerdict(verdict).join('\n'))
  if (history !== undefined) printMessage(`carillon: history saved to ${history}; use --check to check it again`)
  if (!verdict.ok) throw new CommandError(signal.aborted ? 130 : 1, `violations found: ${summarizeViolations(verdict)}`)
  printMessage(`carillon: ${summarizeSuccess(verdict)}`)
  if (signal.aborted) process.exitCode = 130
}

/** Parses `all` or a comma-separated list of faults. */
const parseFaults = (text: string): readonly FaultKind[] => {
  const names = new Set(text === 'all' ? faultKinds : splitList(text))
  const faults = faultKinds.filter((kind) => names.has(kind))
  if (faults.length === names.size && faults.length > 0) return faults
  throw new InvalidArgumentError(`Allowed choices are ${faultKinds.join(', ')}, all.`)
}

export const command = (): Command =>
  createCommand('verify', [
    'carillon verify',
    'carillon verify --faults all --duration 60',
    'carillon verify --nodes 5 --faults kill,cut --seed 7 --history history.ndjson',
    'carillon verify --server http://10.0.0.1:7400,http://10.0.0.2:7400,http://10.0.0.3:7400',
    'carillon verify --check history.ndjson',
  ])
    .description('Test the delivery guarantees under load and faults. Exits with 1 if a guarantee is violated.')
    .addOption(tenantOption)
    .option('--nodes <number>', 'nodes to start', numberParser(1, 15, true), 3)
    .option('--quorum <number>', 'passed to the nodes', numberParser(2, 15, true))
    .option('--observers <number>', 'observers to start', numberParser(0, 15, true), 0)
    .addOption(
      new Option('--server <url,…>', 'test a running cluster instead; list the URLs of all its nodes')
        .argParser(parseServers)
        .conflicts(['nodes', 'jetstream']),
    )
    .option('--jetstream <url,…>', 'start the nodes on these NATS servers, with streams named carillon-verify_…')
    .addOption(
      new Option('--faults <kill,pause,cut>', 'faults to inject, or all; cut is a network partition')
        .default([], 'none')
        .argParser(parseFaults),
    )
    .option('--duration <seconds>', 'duration of the load', secondsParser(1, 86_400), 20)
    .option('--rate <number>', 'messages per second', numberParser(0.1, 1e5, false), 150)
    .option('--channels <number>', 'number of channels', numberParser(1, 900, true), 6)
    .option('--subscribers <number>', 'number of subscribers', numberParser(1, 1000, true), 8)
    .option('--publishers <number>', 'number of publishers', numberParser(1, 1000, true), 4)
    .option('--seed <text>', 'replay the load and faults of an earlier run; timing may differ')
    .option('--history <file>', 'write all events to this file, one JSON object per line')
    .addOption(
      new Option('--check <file>', 'check a recorded history instead').conflicts(['server', 'faults', 'history']),
    )
    .option('--json', 'print the result as JSON', false)
    .action((flags) => verify(flags))
