import { randomBytes } from 'node:crypto'
import { access, constants, writeFile } from 'node:fs/promises'
import { availableParallelism } from 'node:os'
import { dirname } from 'node:path'
import { type Command, Option } from 'commander'
import { outcomeOf, tokenOfUser } from '../src/cli/client.js'
import {
  bytesFrom,
  commandOf,
  databaseOption,
  numberFrom,
  numbersFrom,
  parseServers,
  secondsFrom,
} from '../src/cli/flags.js'
import { startCluster } from '../src/cli/local-nodes.js'
import { Failure, ProgressLine, print, say, wrapped } from '../src/cli/terminal.js'
import { askAnyNode } from '../src/node/ask-node.js'
import type { LocalCluster } from '../src/node/local-cluster.js'
import { pageOf } from './html.js'
import { type BenchOptions, planFor, transports, type Workload, workloads } from './plan.js'
import { about, costBySecond, doubts, machine, progress, table, titleOf } from './report.js'
import { type Moment, type Result, run, type Target } from './run.js'
import { tokenFor } from './subscriber.js'

interface BenchFlags extends Omit<BenchOptions, 'workload'> {
  /** Cluster sizes to measure, one after the other. */
  readonly nodes: readonly number[]
  /** Observers to start beside the members. */
  readonly observers: number
  /** Running servers to measure instead of new nodes. */
  readonly server?: readonly string[]
  readonly database: string
  readonly tokens: boolean
  /** Workers of each new node, as for `carillon start`. */
  readonly workers: number
  readonly generators?: number
  readonly repeat: number
  readonly json: boolean
  readonly html?: string
}

/** More generators would take CPU time from the measured nodes. */
const generatorsMax = 4

const wanted = (given: readonly string[]): readonly Workload[] => {
  if (given.length === 0) return ['fan-out']
  if (given.includes('all')) return workloads
  return given.map((name) => {
    const known = workloads.find((workload) => workload === name)
    if (known) return known
    throw new Failure(2, `there is no workload "${name}"; there are ${workloads.join(', ')}, and all`)
  })
}

/** Returns the secret that signs the tokens of subscribers. */
const secretOf = ({ tokens }: BenchFlags): string | undefined => {
  const secret = process.env['CARILLON_JWT_SECRET']?.trim()
  if (tokens && !secret)
    throw new Failure(2, '--tokens signs tokens for --server: put its secret into CARILLON_JWT_SECRET')
  return tokens ? secret : undefined
}

/** Creates a secret and an API key. New nodes and the load inherit them with the environment. */
const createCredentials = (): void => {
  for (const name of ['CARILLON_JWT_SECRET', 'CARILLON_TOKEN']) process.env[name] = randomBytes(32).toString('hex')
}

/** Stops everything on SIGINT and SIGTERM. */
const aborting = (nodes: () => LocalCluster | undefined): AbortController => {
  const abort = new AbortController()
  for (const signal of ['SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => {
      abort.abort()
      nodes()?.kill()
      process.exit(signal === 'SIGINT' ? 130 : 1)
    })
  return abort
}

const runAll = async (
  names: readonly Workload[],
  flags: BenchFlags,
  target: Target,
  signal: AbortSignal,
): Promise<Result[]> => {
  const { duration, database, repeat, observers } = flags
  const { urls } = target
  const generators = flags.generators ?? Math.min(generatorsMax, Math.max(1, availableParallelism() - 1))
  const bar = new ProgressLine()
  const results: Result[] = []
  for (let i = 0; i < names.length * repeat; i++) {
    const workload = names[i % names.length] ?? 'fan-out'
    const plan = planFor(
      { ...flags, workload, secret: secretOf(flags) },
      { urls, observers, generators, database, prefix: `bench-${process.pid}-${i}-` },
    )
    const title = titleOf(workload, urls.length)
    bar.show(`${title}: getting ready`)
    const onMoment = (moment: Moment): void => bar.show(progress(title, moment.seconds / duration, moment))
    const result = await run(plan, target, onMoment, signal)
    bar.end(progress(title, 1, { ...result, times: result.delivery ?? result.publish }))
    results.push(result)
  }
  return results
}

const show = async (results: readonly Result[], flags: BenchFlags): Promise<void> => {
  const on = machine()
  if (flags.json) await print(JSON.stringify({ machine: on, results }))
  else {
    const local = `nodes on this machine; observers: ${flags.observers}; workers of each node: ${flags.workers}`
    const head = [about(on), flags.server ? `servers: ${flags.server.join(', ')}` : local]
    const costs = flags.warmup === 0 ? ['', ...results.map(costBySecond)] : []
    await print([...head, '', ...table(results), ...costs].map(wrapped).join('\n'))
  }
  for (const doubt of doubts(results)) say(wrapped(`carillon: ${doubt}`))
  if (flags.html === undefined) return
  await writeFile(flags.html, pageOf(results, on))
  say(`carillon: the report is in ${flags.html}`)
}

/** The load repeats every failed request, so a refusal must show before it begins. */
const checkAccess = async (servers: readonly string[], database: string, secret?: string): Promise<void> => {
  const path = `/${encodeURIComponent(database)}/bus`
  const channel = `bench-${process.pid}-check`
  const requests = { publish: { channel, message: {} }, poll: { channels: [channel], timeout: 0 } }
  for (const [action, body] of Object.entries(requests)) {
    const token = secret && action === 'poll' ? tokenFor([channel], secret) : tokenOfUser()
    const question = { path: `${path}/${action}`, body: JSON.stringify(body), token, timeoutMs: 5000 }
    await outcomeOf(askAnyNode(servers, question))
  }
}

/**
 * Measures throughput and latency with load from other processes. Fails if messages were lost, duplicated or
 * reordered.
 */
const bench = async (given: readonly string[], flags: BenchFlags): Promise<void> => {
  const names = wanted(given)
  if (flags.html !== undefined)
    await access(dirname(flags.html), constants.W_OK).catch(() => {
      throw new Failure(2, `--html needs a folder that exists and can be written: ${flags.html}`)
    })
  let nodes: LocalCluster | undefined
  const { signal } = aborting(() => nodes)
  const results: Result[] = []
  if (flags.tokens && !flags.server) createCredentials()
  if (flags.server) {
    await checkAccess(flags.server, flags.database, secretOf(flags))
    results.push(...(await runAll(names, flags, { urls: flags.server, pids: [] }, signal)))
  } else
    for (const count of flags.nodes) {
      const { observers, workers, tokens } = flags
      nodes = await startCluster({ nodes: count, observers }, { workers, ...(tokens && { auth: 'jwt' }) })
      try {
        results.push(...(await runAll(names, flags, nodes, signal)))
      } finally {
        await nodes.stop()
      }
    }
  await show(results, flags)
  if (results.some(({ faults }) => faults.lost + faults.doubled + faults.disordered > 0))
    throw new Failure(1, 'messages were lost, repeated or out of order')
  say('carillon: no message was lost, repeated or out of order')
}

export const command = (): Command =>
  commandOf('bench', [
    'carillon bench',
    'carillon bench all --nodes 3 --html report.html',
    'carillon bench channels connect --tokens --keys --transport ws',
    'carillon bench publish --nodes 1,3,5,7 --through 1 --rate 5000',
    'carillon bench publish --rate 5000 --size 200 --duration 30 --server http://10.0.0.1:7400,http://10.0.0.2:7400',
  ])
    .description(
      `Measure throughput and latency of a new cluster or of given servers. Workloads: ${workloads.join(', ')}; all.`,
    )
    .addOption(databaseOption)
    .argument('[workload...]', 'default: fan-out')
    .addOption(
      new Option('--nodes <number,…>', 'nodes to start; several numbers measure one cluster after the other')
        .default([1], '1')
        .argParser(numbersFrom(1, 15)),
    )
    .addOption(
      new Option('--observers <number>', 'observers to start; subscribers read from them')
        .default(0)
        .argParser(numberFrom(0, 15, true))
        .conflicts('server'),
    )
    .addOption(
      new Option('--workers <number>', 'processes that serve the clients of each node')
        .default(0)
        .argParser(numberFrom(0, 64, true))
        .conflicts('server'),
    )
    .option(
      '--server <url,…>',
      'URLs of running nodes to measure instead; CARILLON_TOKEN holds their token',
      parseServers,
    )
    .option('--tokens', 'give each subscriber a token; with --server, CARILLON_JWT_SECRET holds the secret', false)
    .option('--keys', 'give each message an idempotency key', false)
    .option('--subscribers <number>', 'number of subscribers', numberFrom(0, 100_000, true))
    .option('--channels <number>', 'number of channels', numberFrom(1, 1e6, true))
    .option('--publishers <number>', 'number of publishers', numberFrom(0, 10_000, true))
    .option('--through <number>', 'publish through only this many nodes', numberFrom(1, 1000, true))
    .option(
      '--rate <number>',
      'target messages per second; 0 publishes as fast as messages are acknowledged',
      numberFrom(0, 1e6, false),
      0,
    )
    .option('--size <bytes>', 'size of a message', bytesFrom(80, 1e6), 200)
    .option('--duration <seconds>', 'length of each run', secondsFrom(0.5, 86_400), 10)
    .option(
      '--warmup <seconds>',
      'load before each run that is not measured; 0 shows how new nodes begin',
      secondsFrom(0, 3600),
      2,
    )
    .option('--repeat <number>', 'runs of each workload; the report shows the median', numberFrom(1, 100, true), 1)
    .addOption(
      new Option('--transport <name>', 'long polls, event streams or WebSocket')
        .choices([...transports])
        .default('poll'),
    )
    .option('--generators <number>', 'processes that generate the load', numberFrom(1, 64, true))
    .option('--json', 'print all results as JSON', false)
    .option('--html <file>', 'write a page with charts')
    .action(bench)
