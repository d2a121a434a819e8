// A worker process of a node with `--workers`, and the IPC messages that it exchanges with the node's main process. The
// main process is the cluster member; its side is in workers.ts.
import { once } from 'node:events'
import type { Snapshot } from '../admin/metrics.js'
import type { FetchedKeys } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { checkAddress } from '../config/validate.js'
import type { Moves } from '../core/balancer.js'
import type { Refusal } from '../core/errors.js'
import type { NodeId } from '../core/log/node-id.js'
import type { Standing } from '../http/bus.js'
import { resolveAddresses, sharedPort } from '../runtime/listening.js'
import { startNode } from './create-node.js'
import type { NodeRuntime, ProcessRole } from './node.js'

/** How often each worker and the main process send each other a report, in milliseconds. */
export const reportMs = 1000

/** A process counts as unresponsive after this many of its periodic reports have failed to arrive. */
export const silentReports = 3

/**
 * Returns how many periodic reports a process must miss to be considered hung: `silentReports`, plus as many as are due
 * within `--observer-lag`.
 */
export const hungReports = ({ observerLag }: Options): number => silentReports + (observerLag * 1000) / reportMs

/**
 * Everything that a worker needs to run. A worker reads no files itself, because they may have changed since the main
 * process read them.
 */
export interface WorkerConfiguration {
  readonly role: ProcessRole
  readonly options: Options
  readonly files: Secrets['files']
  readonly ticketSecret: Uint8Array
}

/**
 * A request for process metrics (`'wanted'`), or the reply as a list of JSON texts. A worker replies with its own
 * metrics, and the main process with the metrics of all processes.
 */
interface MetricsMessage {
  readonly metrics: 'wanted' | readonly string[]
}

/** An IPC message from a worker to the main process. */
export type WorkerMessage =
  | MetricsMessage
  | { readonly configuration: 'wanted' }
  /** The worker's regular report of its state and of the token keys that it has fetched. */
  | { readonly report: Snapshot; readonly keys: FetchedKeys | undefined }
  /** A user of the example page has asked to stop the node with this name. */
  | { readonly stop: string }
  /** An operator has asked that all nodes forget the crashed node with this id. */
  | { readonly remove: NodeId }

/**
 * The state of the whole node, which the main process sends to each worker at regular intervals and after each change.
 */
interface NodeMessage {
  /** The combined state of all processes of the node. */
  readonly node: Snapshot
  /** Why the main process is not ready, or undefined if it is ready. */
  readonly unready: Refusal | undefined
  readonly keys: FetchedKeys | undefined
  /** How many subscribers the worker should move to other workers or nodes. */
  readonly move: Partial<Moves>
  readonly standing: Standing
}

/**
 * An IPC message from the main process to a worker. Until its first report, a worker receives only its configuration.
 */
export type PrimaryMessage = MetricsMessage | NodeMessage | WorkerConfiguration

/**
 * Exchanges process metrics with one other process of the node. Collecting them is slow, so it happens only on a
 * request to `/metrics`.
 */
export class ProcessMetrics {
  #asking: Promise<readonly string[]> | undefined
  #answered: (metrics: readonly string[]) => void = () => {}

  constructor(
    private readonly send: (message: MetricsMessage) => void,
    /** Collects the metrics that this process sends when the other process asks for them. */
    private readonly collect: () => Promise<readonly string[]>,
  ) {}

  /** Resolves with the answer of the other process, or with an empty list after the timeout. */
  ask(timeoutMs: number): Promise<readonly string[]> {
    this.#asking ??= new Promise((resolve) => {
      const timer = setTimeout(() => this.#answered([]), timeoutMs)
      this.#answered = (metrics) => {
        clearTimeout(timer)
        this.#asking = undefined
        resolve(metrics)
      }
      this.send({ metrics: 'wanted' })
    })
    return this.#asking
  }

  async receive({ metrics }: MetricsMessage): Promise<void> {
    if (metrics === 'wanted') this.send({ metrics: await this.collect().catch(() => []) })
    else this.#answered(metrics)
  }
}

const send = (message: WorkerMessage): void => {
  // Pass an empty callback. Without one, sending to a main process that has just died would raise an uncaught error.
  if (process.connected) process.send?.(message, () => {})
}

const loadSecrets = async ({ options, files, ticketSecret }: WorkerConfiguration): Promise<Secrets> => ({
  ...(await readSecrets(options, async (file) => files?.get(file) ?? '')),
  ticketSecret,
})

const silent: Refusal = { code: 'not_ready', reason: 'the main process of the node does not answer' }

/**
 * Sends regular reports to the main process, and acts on its messages. Calls `listening` once the worker accepts
 * clients.
 */
const followMember = (node: NodeRuntime, listening: () => void): void => {
  const { http, name } = node
  const { admin, server } = http
  let missed = 0
  admin.removeNode = (id) => send({ remove: id })
  const ownMetrics = async (): Promise<readonly string[]> => [await admin.metrics.ofProcess(name)]
  const member = new ProcessMetrics(send, ownMetrics)
  admin.metrics.ofAllProcesses = async () => {
    // Ask the main process for all metrics. Allow twice the timeout that it uses itself to collect them from the
    // workers.
    const all = await member.ask(2 * reportMs)
    return all.length > 0 ? all : ownMetrics()
  }
  const report = (): void => {
    const own = http.snapshot()
    const status = { ...own.status, ready: server.isListening && !admin.unready }
    send({ report: { ...own, status }, keys: node.remoteKeys?.known })
  }
  const follow = async ({ node: whole, unready, keys, move, standing }: NodeMessage): Promise<void> => {
    missed = 0
    http.wholeNode = whole
    admin.othersUnready = unready
    admin.isMemberHung = false
    node.standing = standing
    server.move(move)
    node.remoteKeys?.adopt(keys)
    // Stop listening if this worker is not ready but another one is, so that clients reach the ready workers. If no
    // worker is ready, all of them listen, so that clients get an error with the reason.
    if (admin.unready && whole.status.ready) server.stopListening()
    else if (!server.isListening && !node.draining) {
      const { host, port } = checkAddress(node.configuration.options.listen)
      await server.listen(await resolveAddresses(host), { port, ...sharedPort })
      report()
      listening()
    }
  }
  let handled = Promise.resolve()
  process.on('message', (message: PrimaryMessage) => {
    if ('metrics' in message) void member.receive(message)
    else if ('node' in message) handled = handled.then(() => follow(message))
    else handled = handled.then(async () => node.applyConfig(message.options, await loadSecrets(message)))
  })
  setInterval(() => {
    report()
    if (++missed <= silentReports) return
    // The main process has stopped reporting, so drop its data. Status requests now show only this worker's own state.
    http.wholeNode = undefined
    admin.othersUnready = silent
    admin.isMemberHung = missed > hungReports(node.configuration.options)
  }, reportMs).unref()
  node.onChange = report
  report()
}

/** Starts a worker with the configuration that the main process sends. Resolves when the worker accepts clients. */
export const startWorker = async (): Promise<NodeRuntime> => {
  send({ configuration: 'wanted' })
  const [configuration] = (await once(process, 'message')) as [WorkerConfiguration]
  const node = await startNode(configuration.options, configuration.role, {}, await loadSecrets(configuration))
  await new Promise<void>((resolve) => followMember(node, resolve))
  return node
}
