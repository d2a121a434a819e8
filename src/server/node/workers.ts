// The main process of a node with `--workers`. It is the cluster member, and supervises the worker processes that serve
// the clients: it configures them, restarts those that crash or hang, balances their subscribers, and combines their
// reports, so that the node appears as one. `carillon start` calls it; the workers' side is in worker.ts.

import { type ChildProcess, spawn } from 'node:child_process'
import cluster from 'node:cluster'
import { randomBytes } from 'node:crypto'
import { availableParallelism } from 'node:os'
import { MixedBalancer, type Moves } from '../../core/balancer.js'
import { type Refusal, refuseOption } from '../../shared/errors.js'
import { missing } from '../../shared/missing.js'
import { addWorker, withoutGauges } from '../admin/combine.js'
import type { Snapshot } from '../admin/metrics.js'
import type { Siblings } from '../admin/siblings.js'
import type { DefaultStateFile } from '../config/default-state-file.js'
import { type Options, specOf } from '../config/options.js'
import { checkAddress, isWildcard } from '../config/validate.js'
import { type Address, formatAddress } from '../runtime/address.js'
import { execArgvOfNode, SupervisedProcess } from '../runtime/supervised-process.js'
import { startNode } from './create-node.js'
import type { NodeRuntime } from './node.js'
import { processMemory } from './process-memory.js'
import {
  countReportsUntilHung,
  maxMissedReports,
  type PrimaryMessage,
  ProcessMetrics,
  reportMs,
  type WorkerMessage,
} from './worker.js'

/** What the main process knows about one running worker. */
interface RunningWorker {
  readonly metrics: ProcessMetrics
  readonly balancer: MixedBalancer
  /** The options that were last sent to the worker, to detect when it needs new ones. */
  options?: Options
  report?: Snapshot
  /**
   * The number of periodic checks since the worker's last report. Counting checks instead of elapsed time prevents
   * workers from being killed as hung after the main process itself was paused.
   */
  missed: number
}

const noWorker: Refusal = { code: 'not_ready', reason: 'no worker is ready; the log of the node says why' }

/**
 * Starts and supervises the worker processes that serve a node's clients. Each worker copies messages from this
 * process, and accepts connections itself on the shared port.
 */
export class Workers implements Siblings {
  wholeNode: Snapshot | undefined
  unready: Refusal | undefined
  #node: NodeRuntime | undefined
  readonly #localSecret = randomBytes(32)
  readonly #running = new Map<SupervisedProcess, RunningWorker>()
  readonly #processes: readonly SupervisedProcess[]
  /** The counters of workers that have exited, so that the node's totals never decrease. */
  #past: Snapshot | undefined
  /** How many subscribers the workers together should disconnect at the next check, to shift load to other nodes. */
  #surplus: Moves = { pushConnections: 0, polls: 0 }
  #timer: NodeJS.Timeout | undefined
  #fail: (why: string) => void = () => {}
  /** Resolves with the reason if the workers can't be started. */
  readonly failed = new Promise<string>((resolve) => {
    this.#fail = resolve
  })
  /** Resolves when all workers are listening, or when one of them has failed to start. */
  started: Promise<unknown> | undefined

  private constructor(count: number) {
    this.#processes = Array.from({ length: count }, (_, i) => this.#createWorker(`worker ${i + 1}`))
  }

  /** Starts the node's main process, and launches its workers without waiting for them; see `started`. */
  static async start(given: Partial<Options>, count: number, defaultStateFile?: DefaultStateFile): Promise<Workers> {
    if (cluster.isWorker) refuseOption('workers cannot start in node:cluster or the cluster mode of pm2: use fork mode')
    const siblings = new Workers(count)
    const role = { part: 'member', processes: count + 1 } as const
    const onChange = (): void => {
      if (siblings.#node) siblings.#sendState()
    }
    siblings.#launch(
      await startNode(given, { role, siblings, onChange, defaultStateFile, localSecret: siblings.#localSecret }),
    )
    return siblings
  }

  /** Starts the periodic check and all worker processes, once the main process's node is running. */
  #launch(node: NodeRuntime): void {
    this.#node = node
    this.#timer = setInterval(() => this.#check(), reportMs)
    this.#sendState()
    this.started = Promise.race([Promise.all(this.#processes.map((worker) => worker.start())), this.failed])
  }

  get node(): NodeRuntime {
    return this.#node ?? missing()
  }

  readonly move = (moves: Moves): void => {
    this.#surplus = moves
  }

  /**
   * Stops the workers and then the main process. Like any node, the workers keep serving briefly after `/readyz` has
   * begun to fail.
   */
  async stop(): Promise<void> {
    const limitMs = (this.node.config.options.drainTimeout + 1) * 1000
    this.node.announceStop()
    await Promise.all(this.#processes.map((worker) => worker.stop(limitMs)))
    clearInterval(this.#timer)
  }

  /** Creates the supervisor of one worker process, without starting the process. */
  #createWorker(name: string): SupervisedProcess {
    const launch = (): ChildProcess => {
      // Let workers accept connections themselves. Handing each one over from this process (SCHED_RR) costs more than
      // twice the CPU time.
      cluster.schedulingPolicy = cluster.SCHED_NONE
      cluster.setupPrimary({
        execArgv: [...execArgvOfNode],
        args: ['start', '--tethered', '--as-worker', ...process.argv.filter((arg) => arg === '--trial')],
        serialization: 'advanced',
      })
      // Errors of the cluster worker are ignored here, because its child process emits the same errors.
      const child = cluster.fork().on('error', () => {}).process
      return child.once('spawn', () => killWithThisProcess(child))
    }
    const worker: SupervisedProcess = new SupervisedProcess(
      { name, launch },
      {
        onMessage: (message) => this.#onMessage(worker, message as WorkerMessage),
        onCrash: (how, restartMs) => this.#onExit(worker, how, restartMs),
      },
    )
    return worker
  }

  readonly collectMetrics = async (): Promise<readonly string[]> => {
    const ofWorkers = this.#reportingWorkers.map(({ metrics }) => metrics.request(reportMs))
    return (await Promise.all([this.node.http.admin.metrics.collectProcess(this.node.name), ...ofWorkers])).flat()
  }

  /**
   * The workers that have sent a report. One counts as `ready` if its report says so, and it has not gone silent since.
   */
  get #reportingWorkers() {
    return [...this.#running].flatMap(([worker, running]) => {
      const { report, missed } = running
      return report ? [{ ...running, worker, report, ready: report.status.ready && missed <= maxMissedReports }] : []
    })
  }

  /** Sends the current configuration to a worker, unless the worker already has it. */
  #configure(worker: SupervisedProcess): void {
    const { node } = this
    const { options, secrets } = node.config
    const running = this.#running.get(worker)
    if (!running || running.options === options) return
    running.options = options

    const member = localAddressOf(node.peerPort ?? missing())
    // Name the worker after its node. Cut the result to the maximum length, which the node's name alone may already
    // have.
    const name = `${node.name} ${worker.name}`.slice(-(specOf('name').max ?? missing()))
    const listen = formatAddress({ ...checkAddress(options.listen), port: node.http.port })
    // Only the main process, and no worker, opens the admin and health ports, and connects to databases.
    const workerOptions = {
      ...options,
      name,
      listen,
      adminListen: '',
      healthListen: '',
      stateFile: '',
      outbox: '',
      trytonListen: [],
    }
    const role = { part: 'worker', member, processes: this.#processes.length + 1 } as const
    worker.send({
      role,
      options: workerOptions,
      files: secrets.files,
      localSecret: this.#localSecret,
    } satisfies PrimaryMessage)
  }

  /** Handles an IPC message from a worker. See `WorkerMessage`. */
  #onMessage(worker: SupervisedProcess, message: WorkerMessage): void {
    const running = this.#running.get(worker)
    if ('configuration' in message) {
      const metrics = new ProcessMetrics((reply) => worker.send(reply), this.collectMetrics)
      this.#running.set(worker, { metrics, balancer: new MixedBalancer(), missed: 0 })
      this.#configure(worker)
    } else if ('metrics' in message) void running?.metrics.receive(message)
    else if ('stop' in message) process.send?.(message)
    else if ('remove' in message) this.node.monitor.remove(message.remove)
    else if (running) {
      const hasReadinessChanged = running.report?.status.ready !== message.report.status.ready
      running.report = message.report
      running.missed = 0
      this.node.config.remoteKeys?.adopt(message.keys)
      if (hasReadinessChanged) this.#sendState()
    }
  }

  /**
   * Handles the exit of a worker, and keeps its counters in the node's totals. If the worker will not be restarted,
   * because it never became ready, the whole node fails.
   */
  #onExit(worker: SupervisedProcess, how: string, restartMs: number | undefined): void {
    const last = this.#running.get(worker)?.report
    this.#running.delete(worker)
    if (last) this.#past = this.#past ? addWorker(this.#past, withoutGauges(last)) : withoutGauges(last)
    this.#sendState()
    if (restartMs === undefined) this.#fail(`${worker.name} ended ${how} before it was ready`)
    else this.node.report({ event: 'worker_exited', detail: { worker: worker.name, how, restart_ms: restartMs } })
  }

  /** Replaces unresponsive workers, and balances the subscribers across the ready workers. */
  #check(): void {
    for (const [worker, running] of this.#running) {
      if (!running.report) continue
      const isHung = running.missed >= countReportsUntilHung(this.node.config.options)
      running.missed++
      if (!isHung) continue
      this.node.report({ event: 'worker_unresponsive', detail: { worker: worker.name } })
      worker.signal('SIGKILL')
    }
    this.#sendState(this.node.monitor.mayMove ? this.#planMoves() : undefined)
  }

  /**
   * Returns how many subscribers each worker should disconnect, either to balance the workers or to shift load to other
   * nodes.
   */
  #planMoves(): ReadonlyMap<SupervisedProcess, Moves> {
    const ready = this.#reportingWorkers.filter(({ ready }) => ready)
    const loads = ready.map(({ worker, balancer, report: { status, traffic } }) => {
      return { ...traffic, id: status.id, weight: 1, worker, balancer }
    })
    const moves = new Map<SupervisedProcess, Moves>()
    // Divide the node's surplus evenly among the workers. Each moves its part of the surplus, or as many subscribers as
    // its own balancer asks for, whichever is more.
    for (const [i, load] of loads.toSorted((a, b) => b.subscribers - a.subscribers).entries()) {
      const workerMoves = load.balancer.check(load, loads, performance.now())
      for (const kind of ['pushConnections', 'polls'] as const) {
        const part = Math.ceil(this.#surplus[kind] / (loads.length - i))
        this.#surplus[kind] -= part
        workerMoves[kind] = Math.max(part, workerMoves[kind])
      }
      moves.set(load.worker, workerMoves)
    }
    return moves
  }

  /**
   * Combines the status reports of all processes, and sends the result to each worker. If the configuration has
   * changed, the worker is sent that first.
   */
  #sendState(moves?: ReadonlyMap<SupervisedProcess, Moves>): void {
    const { http, config, health } = this.node
    const { unready } = http.admin
    const reporting = this.#reportingWorkers
    const workers = reporting.map(({ worker: { name, pid = 0 }, report: { status, traffic }, ready }) => ({
      id: status.id,
      name,
      pid,
      ready,
      connections: traffic.connections,
      delivered: status.counters.delivered ?? 0,
    }))

    const ready = !unready && workers.some(({ ready }) => ready)
    const reports = [...reporting.map(({ report }) => report), ...(this.#past ? [this.#past] : [])]
    const own = http.snapshot()
    // The main process serves no clients, so it adds no subscriber capacity. Its memory limit still counts, because its
    // memory use is included in `memory_bytes`.
    const maxima = { memory: own.traffic.maxima['memory'] ?? missing() }
    const traffic = { ...own.traffic, capacity: 0, reached: [], maxima }
    const total = reports.reduce(addWorker, { ...own, traffic })
    const node = { ...total, status: { ...total.status, ready, workers } }
    this.wholeNode = node
    this.unready = ready || unready ? undefined : noWorker

    for (const { worker } of reporting) {
      this.#configure(worker)
      const move = moves?.get(worker) ?? {}
      worker.send({ node, unready, health, keys: config.remoteKeys?.known, move } satisfies PrimaryMessage)
    }
  }
}

/** With `--workers auto`, each process gets at least this much memory. Node.js itself takes up to half of it. */
export const minProcessBytes = 384 * 2 ** 20

/**
 * Returns the number of workers to start. `auto` means one process for each core, including the main process, as far as
 * the memory allows.
 */
export const workerCount = (workers: Options['workers'], memoryLimit = 0): number => {
  if (workers !== 'auto') return workers
  const fitting = Math.max(1, Math.floor(processMemory(memoryLimit).totalBytes / minProcessBytes))
  return Math.min(availableParallelism(), fitting) - 1
}

/** Returns the address at which the workers connect to the main process. */
const localAddressOf = ({ host, port }: Address): string =>
  formatAddress({ host: isWildcard(host) ? '127.0.0.1' : host, port })

/**
 * Ensures that a worker is killed when the main process crashes. A suspended or hung worker cannot exit by itself, and
 * would keep the port open. So a small shell script waits for its pipe from the main process to close, and then kills
 * the worker. On systems without `sh` this does nothing.
 */
const killWithThisProcess = (worker: ChildProcess): void => {
  const script = `trap '' HUP INT TERM; read line; kill -KILL ${worker.pid}`
  const guard = spawn('sh', ['-c', script], { stdio: ['pipe', 'ignore', 'ignore'] }).on('error', () => {})
  worker.once('exit', () => guard.kill('SIGKILL'))
}
