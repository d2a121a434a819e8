import { availableParallelism } from 'node:os'
import { connectionsToMove, endedWorker, plusWorker } from '../../admin/combine.js'
import type { Snapshot } from '../../admin/metrics.js'
import { say } from '../../cli/terminal.js'
import { type Options, specOf } from '../../config/options.js'
import { reloadOf } from '../../config/sources.js'
import { addressOf, isWildcard, resolveOptions } from '../../config/validate.js'
import type { WorkerStatus } from '../../core/protocol.js'
import type { Node } from '../../index.js'
import { type Address, formatAddress } from '../../runtime/address.js'
import { addressesOf, canSharePort, freePort } from '../../runtime/listening.js'
import { execArgvOfNode, SupervisedProcess } from '../../runtime/supervised-process.js'
import { startNode } from '../create-node.js'
import { HandOver } from './hand-over.js'
import { type MemberMessage, optionsVariable, reportMs, silentReports, type WorkerMessage } from './messages.js'
import { ProcessMetrics } from './process-metrics.js'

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

interface WorkersParts {
  readonly node: Node
  readonly client: Address
  readonly args: readonly string[]
  readonly count: number
  readonly options: Options
}

/** The processes that serve the clients of a node. Each follows the member, which this process is. */
export class Workers {
  readonly node: Node
  readonly #client: Address
  #options: Options
  readonly #env: NodeJS.ProcessEnv
  /** Missing reports of each running worker. They are counted, so that a pause of this process ends no worker. */
  readonly #missed = new Map<SupervisedProcess, number>()
  readonly #reports = new Map<SupervisedProcess, Snapshot>()
  readonly #metrics = new Map<SupervisedProcess, ProcessMetrics>()
  readonly #processes: readonly SupervisedProcess[]
  readonly #handOver = new HandOver()
  /** What workers did that have ended. */
  #past: Snapshot | undefined
  #lastConnections: readonly number[] = []
  #timer: NodeJS.Timeout | undefined
  #fail: (why: string) => void = () => {}
  /** Resolves with the reason if the workers can't be started. */
  readonly failed = new Promise<string>((resolve) => {
    this.#fail = resolve
  })

  private constructor({ node, client, args, count, options }: WorkersParts) {
    this.node = node
    this.#client = client
    this.#options = options
    this.#env = { ...process.env, [optionsVariable]: JSON.stringify(options) }
    this.#processes = Array.from({ length: count }, (_, i) => this.#worker(`worker ${i + 1}`, args))
  }

  /** Starts the member and its workers. Resolves when all of them serve clients. */
  static async start(given: Partial<Options>, count: number): Promise<Workers> {
    const options = resolveOptions(given)
    const client = addressOf(options.listen)
    // The workers would share the port with anything that listens there.
    const bound = { ...client, port: await freePort(client.port, (await addressesOf(client.host))[0]) }
    const listen = formatAddress(bound)
    const node = await startNode({ ...given, listen }, { part: 'member', processes: count + 1 })
    const member = localAddressOf(node, addressOf(options.peerListen))
    const own = ['--listen', listen, '--tethered', '--worker-of', member]
    const workers = new Workers({ node, client: bound, args: [...process.argv.slice(1), ...own], count, options })
    await workers.#start()
    return workers
  }

  async #start(): Promise<void> {
    this.node.http.admin.lacksWorkers = true
    this.node.http.metrics.ofAllProcesses = this.#allMetrics
    this.#timer = setInterval(() => this.#report(), reportMs)
    await Promise.race([Promise.all(this.#processes.map((worker) => worker.start())), this.failed])
    if (!canSharePort) await this.#handOver.listen(this.#client.host, this.#client.port)
  }

  /** The address of the client port, with the real port in place of port 0. */
  get listen(): string {
    return formatAddress(this.#client)
  }

  /** The member has accepted these options. Passes SIGHUP on. */
  reload(options: Options): void {
    this.#options = reloadOf(this.#options, options).options
    this.#env[optionsVariable] = JSON.stringify(this.#options)
    for (const worker of this.#processes) worker.signal('SIGHUP')
  }

  async stop(): Promise<void> {
    this.#handOver.close()
    await Promise.all(this.#processes.map((worker) => worker.stop((this.#options.drainTimeout + 1) * 1000)))
    clearInterval(this.#timer)
  }

  #worker(name: string, args: readonly string[]): SupervisedProcess {
    // The name of the node may be as long as a name can be.
    const fullName = `${this.node.name} ${name}`.slice(-(specOf('name').max ?? 0))
    const plan = {
      name,
      command: process.execPath,
      args: [...execArgvOfNode, ...args, '--name', fullName],
      env: this.#env,
    }
    const worker: SupervisedProcess = new SupervisedProcess(plan, {
      onReady: () => this.#heard(worker),
      onMessage: (message) => this.#received(worker, message as WorkerMessage),
      onCrash: (how, restartMs) => this.#ended(worker, how, restartMs),
    })
    this.#metrics.set(worker, new ProcessMetrics((message) => worker.send(message), this.#allMetrics))
    return worker
  }

  readonly #allMetrics = async (): Promise<readonly string[]> => {
    const ofWorkers = [...this.#missed.keys()].map((worker) => this.#metrics.get(worker)?.ask(reportMs) ?? [])
    return (await Promise.all([this.node.http.metrics.ofProcess(this.node.name), ...ofWorkers])).flat()
  }

  #heard(worker: SupervisedProcess): void {
    this.#missed.set(worker, 0)
    this.#handOver.add(worker)
  }

  /** Replaces a silent worker after a further `--observer-lag`. Until then, only a shared port gives it connections. */
  #checkSilence(): void {
    const missedMax = silentReports + (this.#options.observerLag * 1000) / reportMs
    for (const [worker, missed] of this.#missed) {
      this.#missed.set(worker, missed + 1)
      if (missed === silentReports) this.#handOver.skip(worker)
      if (missed < missedMax) continue
      say(`carillon: ${worker.name} does not answer; ending it`)
      worker.signal('SIGKILL')
    }
  }

  #received(worker: SupervisedProcess, message: WorkerMessage): void {
    this.#heard(worker)
    if ('report' in message) this.#reports.set(worker, message.report)
    else if ('metrics' in message) void this.#metrics.get(worker)?.receive(message)
    else process.send?.(message)
  }

  #ended(worker: SupervisedProcess, how: string, restartMs: number | undefined): void {
    this.#handOver.remove(worker)
    this.#missed.delete(worker)
    const last = this.#reports.get(worker)
    this.#reports.delete(worker)
    if (last) this.#past = this.#past ? plusWorker(this.#past, endedWorker(last)) : endedWorker(last)
    if (restartMs === undefined) this.#fail(`${worker.name} ended ${how} before it was ready`)
    else say(`carillon: ${worker.name} ended ${how}; starting it again in ${restartMs / 1000} s`)
  }

  /** Adds up what all processes report, and tells it to each of them. */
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
