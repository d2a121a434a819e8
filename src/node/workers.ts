import { type ChildProcess, spawn } from 'node:child_process'
import cluster from 'node:cluster'
import { randomBytes } from 'node:crypto'
import { availableParallelism } from 'node:os'
import { endedWorker, plusWorker } from '../admin/combine.js'
import type { Snapshot } from '../admin/metrics.js'
import { type Options, specOf } from '../config/options.js'
import { addressOf, isWildcard } from '../config/validate.js'
import { Balancer } from '../core/balancer.js'
import { BusError, type Refusal } from '../core/errors.js'
import { type Address, formatAddress } from '../runtime/address.js'
import { execArgvOfNode, SupervisedProcess } from '../runtime/supervised-process.js'
import { startNode } from './create-node.js'
import type { Node } from './node.js'
import {
  hungReports,
  type MemberMessage,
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

/** What the member knows of a worker that has asked for its configuration. */
interface Running {
  readonly metrics: ProcessMetrics
  readonly balancer: Balancer
  /** The options of the member when it last configured the worker. */
  options?: Options
  report?: Snapshot
  /** Missing reports. They are counted, so that a pause of this process ends no worker. */
  missed: number
}

/**
 * A worker exits when its member dies. One that is stopped or hangs cannot, and would keep the port. So a shell kills
 * it when the pipe from this process closes. Systems without a shell go without.
 */
const killWithThisProcess = (worker: ChildProcess): void => {
  const script = `trap '' HUP INT TERM; read line; kill -KILL ${worker.pid}`
  const guard = spawn('sh', ['-c', script], { stdio: ['pipe', 'ignore', 'ignore'] }).on('error', () => {})
  worker.once('exit', () => guard.kill('SIGKILL'))
}

const noWorker: Refusal = { code: 'not_ready', reason: 'no worker is ready; the log of the node says why' }

/**
 * The processes that serve the clients of a node. This process is the member, and each worker follows it.
 * The workers accept connections themselves: see `sharedPort`.
 */
export class Workers {
  readonly #ticketSecret = randomBytes(32)
  readonly #running = new Map<SupervisedProcess, Running>()
  readonly #processes: readonly SupervisedProcess[]
  /** The counts of workers that have ended. */
  #past: Snapshot | undefined
  /** Subscribers that the node as a whole should move to other nodes at the next check. */
  #surplus = 0
  readonly #timer = setInterval(() => this.#check(), reportMs)
  #fail: (why: string) => void = () => {}
  /** Resolves with the reason if the workers can't be started. */
  readonly failed = new Promise<string>((resolve) => {
    this.#fail = resolve
  })
  /** Resolves when all workers listen, or one has failed. */
  readonly started: Promise<unknown>

  private constructor(
    readonly node: Node,
    count: number,
  ) {
    this.#processes = Array.from({ length: count }, (_, i) => this.#worker(`worker ${i + 1}`))
    node.http.admin.metrics.ofAllProcesses = this.#allMetrics
    node.onChange = () => this.#tell()
    node.monitor.move = (count) => {
      this.#surplus = count
    }
    this.#tell()
    this.started = Promise.race([Promise.all(this.#processes.map((worker) => worker.start())), this.failed])
  }

  /** Starts the member, and begins to start its workers. */
  static async start(given: Partial<Options>, count: number): Promise<Workers> {
    if (cluster.isWorker)
      throw new BusError('bad_option', 'workers cannot start in node:cluster or the cluster mode of pm2: use fork mode')
    return new Workers(await startNode(given, { part: 'member', processes: count + 1 }), count)
  }

  /** The workers serve for a moment after `/readyz` has failed, like any node. */
  async stop(): Promise<void> {
    const limitMs = (this.node.configuration.options.drainTimeout + 1) * 1000
    this.node.announceStop()
    await Promise.all(this.#processes.map((worker) => worker.stop(limitMs)))
    clearInterval(this.#timer)
  }

  #worker(name: string): SupervisedProcess {
    const launch = (): ChildProcess => {
      // Passing each connection on from this process (SCHED_RR) costs more than twice the CPU time.
      cluster.schedulingPolicy = cluster.SCHED_NONE
      cluster.setupPrimary({
        execArgv: [...execArgvOfNode],
        args: ['start', '--tethered', '--as-worker', ...process.argv.filter((arg) => arg === '--trial')],
        serialization: 'advanced',
      })
      // The process emits the same errors.
      const child = cluster.fork().on('error', () => {}).process
      return child.once('spawn', () => killWithThisProcess(child))
    }
    const worker: SupervisedProcess = new SupervisedProcess(
      { name, launch },
      {
        onMessage: (message) => this.#received(worker, message as WorkerMessage),
        onCrash: (how, restartMs) => this.#ended(worker, how, restartMs),
      },
    )
    return worker
  }

  readonly #allMetrics = async (): Promise<readonly string[]> => {
    const ofWorkers = this.#reporting.map(({ metrics }) => metrics.ask(reportMs))
    return (await Promise.all([this.node.http.admin.metrics.ofProcess(this.node.name), ...ofWorkers])).flat()
  }

  get #reporting() {
    return [...this.#running].flatMap(([worker, running]) => {
      const { report, missed } = running
      return report ? [{ ...running, worker, report, ready: report.status.ready && missed <= silentReports }] : []
    })
  }

  /** Sends the configuration, unless the worker has it. */
  #configure(worker: SupervisedProcess): void {
    const { node } = this
    const { options, files } = node.configuration
    const running = this.#running.get(worker)
    if (!running || running.options === options) return
    running.options = options
    const member = localAddressOf(node, addressOf(options.peerListen))
    // The name of the node may be as long as a name can be.
    const name = `${node.name} ${worker.name}`.slice(-(specOf('name').max ?? 0))
    const listen = formatAddress({ ...addressOf(options.listen), port: node.http.port })
    // The member alone has the admin port and the connections to Tryton.
    const own = { ...options, name, listen, adminListen: '', trytonListen: [] }
    const role = { part: 'worker', member, processes: this.#processes.length + 1 } as const
    worker.send({ role, options: own, files, ticketSecret: this.#ticketSecret } satisfies MemberMessage)
  }

  #received(worker: SupervisedProcess, message: WorkerMessage): void {
    const running = this.#running.get(worker)
    if ('configuration' in message) {
      const metrics = new ProcessMetrics((answer) => worker.send(answer), this.#allMetrics)
      this.#running.set(worker, { metrics, balancer: new Balancer(), missed: 0 })
      this.#configure(worker)
    } else if ('metrics' in message) void running?.metrics.receive(message)
    else if ('stop' in message) process.send?.(message)
    else if ('remove' in message) this.node.monitor.remove(message.remove)
    else if (running) {
      const isNews = running.report?.status.ready !== message.report.status.ready
      Object.assign(running, { report: message.report, missed: 0 })
      this.node.remoteKeys?.adopt(message.keys)
      if (isNews) this.#tell()
    }
  }

  #ended(worker: SupervisedProcess, how: string, restartMs: number | undefined): void {
    const last = this.#running.get(worker)?.report
    this.#running.delete(worker)
    if (last) this.#past = this.#past ? plusWorker(this.#past, endedWorker(last)) : endedWorker(last)
    this.#tell()
    if (restartMs === undefined) this.#fail(`${worker.name} ended ${how} before it was ready`)
    else this.node.report({ event: 'worker_ended', detail: { worker: worker.name, how, restart_ms: restartMs } })
  }

  /** Replaces workers that hang, and evens out the subscribers of those that are ready. */
  #check(): void {
    for (const [worker, running] of this.#running) {
      if (!running.report || running.missed++ < hungReports(this.node.configuration.options)) continue
      this.node.report({ event: 'worker_silent', detail: { worker: worker.name } })
      worker.signal('SIGKILL')
    }
    this.#tell(this.node.balances ? this.#planMoves() : undefined)
  }

  /** Returns how many subscribers each worker moves: for the other workers, or as its part of the node's surplus. */
  #planMoves(): ReadonlyMap<SupervisedProcess, number> {
    const ready = this.#reporting.filter(({ ready }) => ready)
    const loads = ready.map(({ worker, balancer, report: { status, traffic } }) => {
      return { id: status.id, subscribers: traffic.subscribers, weight: 1, worker, balancer }
    })
    const moves = new Map<SupervisedProcess, number>()
    for (const [i, load] of loads.toSorted((a, b) => b.subscribers - a.subscribers).entries()) {
      const part = Math.ceil(this.#surplus / (loads.length - i))
      this.#surplus -= part
      moves.set(load.worker, Math.max(part, load.balancer.check(load, loads, performance.now())))
    }
    return moves
  }

  /** Adds up what all processes report, and sends the sum to each of them. A reload goes first. */
  #tell(moves?: ReadonlyMap<SupervisedProcess, number>): void {
    const { http, remoteKeys } = this.node
    const { unready } = http.admin
    const reporting = this.#reporting
    const workers = reporting.map(({ worker: { name, pid = 0 }, report: { status, traffic }, ready }) => ({
      name,
      pid,
      ready,
      connections: traffic.connections,
      delivered: status.counters.delivered ?? 0,
    }))
    const ready = !unready && workers.some(({ ready }) => ready)
    const reports = [...reporting.map(({ report }) => report), ...(this.#past ? [this.#past] : [])]
    const total = reports.reduce(plusWorker, http.snapshot())
    const node = { ...total, status: { ...total.status, ready, workers } }
    http.wholeNode = node
    http.admin.othersUnready = ready || unready ? undefined : noWorker
    for (const { worker } of reporting) {
      this.#configure(worker)
      worker.send({ node, unready, keys: remoteKeys?.known, move: moves?.get(worker) ?? 0 } satisfies MemberMessage)
    }
  }
}
