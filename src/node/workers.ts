import type { ChildProcess } from 'node:child_process'
import cluster from 'node:cluster'
import { availableParallelism } from 'node:os'
import { connectionsToMove, endedWorker, plusWorker } from '../admin/combine.js'
import type { Snapshot } from '../admin/metrics.js'
import { type Options, specOf } from '../config/options.js'
import { reloadOf } from '../config/sources.js'
import { addressOf, isWildcard, resolveOptions } from '../config/validate.js'
import type { WorkerStatus } from '../core/protocol.js'
import { type Address, formatAddress } from '../runtime/address.js'
import { addressesOf, freePort } from '../runtime/listening.js'
import { execArgvOfNode, SupervisedProcess } from '../runtime/supervised-process.js'
import { startNode } from './create-node.js'
import type { Node } from './node.js'
import {
  type MemberMessage,
  optionsVariable,
  ProcessMetrics,
  reportMs,
  silentReports,
  type WorkerMessage,
} from './worker.js'

/** `auto` leaves one core to the member. */
export const workerCount = (workers: Options['workers']): number =>
  workers === 'auto' ? availableParallelism() - 1 : workers

/** Where the workers reach the member. */
const localAddressOf = (node: Node, { host, port }: Address): string =>
  formatAddress({ host: isWildcard(host) ? '127.0.0.1' : host, port: port || addressOf(node.address).port })

const workerStatus = ([{ name, pid = 0 }, { status, traffic }]: [SupervisedProcess, Snapshot]): WorkerStatus => ({
  name,
  pid,
  ready: status.ready,
  connections: traffic.connections,
  delivered: status.counters.delivered ?? 0,
})

interface WorkersOptions {
  readonly node: Node
  readonly listen: string
  readonly args: readonly string[]
  readonly count: number
  readonly options: Options
}

/**
 * The processes that serve the clients of a node. This process is the member, and each worker follows it.
 * The workers accept connections themselves: see `sharedPort`.
 */
export class Workers {
  readonly node: Node
  /** The address of the client port, with the real port in place of port 0. */
  readonly listen: string
  #options: Options
  /** Missing reports of each running worker. They are counted, so that a pause of this process ends no worker. */
  readonly #missed = new Map<SupervisedProcess, number>()
  readonly #reports = new Map<SupervisedProcess, Snapshot>()
  readonly #metrics = new Map<SupervisedProcess, ProcessMetrics>()
  readonly #processes: readonly SupervisedProcess[]
  /** The counts of workers that have ended. */
  #past: Snapshot | undefined
  #lastConnections: readonly number[] = []
  #timer: NodeJS.Timeout | undefined
  #fail: (why: string) => void = () => {}
  /** Resolves with the reason if the workers can't be started. */
  readonly failed = new Promise<string>((resolve) => {
    this.#fail = resolve
  })

  private constructor({ node, listen, args, count, options }: WorkersOptions) {
    this.node = node
    this.listen = listen
    this.#options = options
    this.#processes = Array.from({ length: count }, (_, i) => this.#worker(`worker ${i + 1}`, args))
  }

  /** Starts the member and its workers. Resolves when all of them serve clients. */
  static async start(given: Partial<Options>, count: number): Promise<Workers> {
    const options = resolveOptions(given)
    const client = addressOf(options.listen)
    // The workers would share the port with anything that listens there.
    const listen = formatAddress({ ...client, port: await freePort(client.port, (await addressesOf(client.host))[0]) })
    const node = await startNode({ ...given, listen }, { part: 'member', processes: count + 1 })
    const member = localAddressOf(node, addressOf(options.peerListen))
    const own = ['--listen', listen, '--tethered', '--worker-of', member]
    const workers = new Workers({ node, listen, args: [...process.argv.slice(2), ...own], count, options })
    await workers.#start()
    return workers
  }

  async #start(): Promise<void> {
    this.node.http.admin.lacksWorkers = true
    this.node.http.metrics.ofAllProcesses = this.#allMetrics
    this.#timer = setInterval(() => this.#report(), reportMs)
    await Promise.race([Promise.all(this.#processes.map((worker) => worker.start())), this.failed])
  }

  /** The member has accepted these options. Passes SIGHUP on. */
  reload(options: Options): void {
    this.#options = reloadOf(this.#options, options).options
    for (const worker of this.#processes) worker.signal('SIGHUP')
  }

  async stop(): Promise<void> {
    await Promise.all(this.#processes.map((worker) => worker.stop((this.#options.drainTimeout + 1) * 1000)))
    clearInterval(this.#timer)
  }

  #worker(name: string, args: readonly string[]): SupervisedProcess {
    // The name of the node may be as long as a name can be.
    const fullName = `${this.node.name} ${name}`.slice(-(specOf('name').max ?? 0))
    const launch = (): ChildProcess => {
      // Passing each connection on from this process (SCHED_RR) costs more than twice the CPU time.
      cluster.schedulingPolicy = cluster.SCHED_NONE
      cluster.setupPrimary({
        execArgv: [...execArgvOfNode],
        args: [...args, '--name', fullName],
        serialization: 'advanced',
      })
      // The process emits the same errors.
      return cluster.fork({ [optionsVariable]: JSON.stringify(this.#options) }).on('error', () => {}).process
    }
    const worker: SupervisedProcess = new SupervisedProcess(
      { name, launch },
      {
        onReady: () => this.#missed.set(worker, 0),
        onMessage: (message) => this.#received(worker, message as WorkerMessage),
        onCrash: (how, restartMs) => this.#ended(worker, how, restartMs),
      },
    )
    this.#metrics.set(worker, new ProcessMetrics((message) => worker.send(message), this.#allMetrics))
    return worker
  }

  readonly #allMetrics = async (): Promise<readonly string[]> => {
    const ofWorkers = [...this.#missed.keys()].map((worker) => this.#metrics.get(worker)?.ask(reportMs) ?? [])
    return (await Promise.all([this.node.http.metrics.ofProcess(this.node.name), ...ofWorkers])).flat()
  }

  /** Replaces a silent worker after a further `--observer-lag`. */
  #checkSilence(): void {
    const missedMax = silentReports + (this.#options.observerLag * 1000) / reportMs
    for (const [worker, missed] of this.#missed) {
      this.#missed.set(worker, missed + 1)
      if (missed < missedMax) continue
      this.node.report({ event: 'worker_silent', detail: { worker: worker.name } })
      worker.signal('SIGKILL')
    }
  }

  #received(worker: SupervisedProcess, message: WorkerMessage): void {
    this.#missed.set(worker, 0)
    if ('report' in message) this.#reports.set(worker, message.report)
    else if ('metrics' in message) void this.#metrics.get(worker)?.receive(message)
    else process.send?.(message)
  }

  #ended(worker: SupervisedProcess, how: string, restartMs: number | undefined): void {
    this.#missed.delete(worker)
    const last = this.#reports.get(worker)
    this.#reports.delete(worker)
    if (last) this.#past = this.#past ? plusWorker(this.#past, endedWorker(last)) : endedWorker(last)
    if (restartMs === undefined) this.#fail(`${worker.name} ended ${how} before it was ready`)
    else this.node.report({ event: 'worker_ended', detail: { worker: worker.name, how, restart_ms: restartMs } })
  }

  /** Adds up what all processes report, and sends the sum to each of them. */
  #report(): void {
    this.#checkSilence()
    const { http } = this.node
    const own = http.snapshot()
    const workers = [...this.#reports]
    const reports = [...workers.map(([, report]) => report), ...(this.#past ? [this.#past] : [])]
    const total = reports.reduce(plusWorker, own)
    const node = { ...total, status: { ...total.status, workers: workers.map(workerStatus) } }
    http.wholeNode = node
    http.admin.lacksWorkers = this.#missed.size === 0
    const connections = workers.map(([, { traffic }]) => traffic.connections)
    const moves = connectionsToMove(connections, this.#lastConnections)
    this.#lastConnections = connections
    workers.forEach(([worker], i) => {
      const message: MemberMessage = { node, move: moves[i] ?? 0 }
      worker.send(message)
    })
  }
}
