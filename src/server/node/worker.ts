// A worker process of a node with `--workers`, and the IPC messages that it exchanges with the node's main process. The
// main process is the cluster member; its side is in workers.ts.
import { once } from 'node:events'
import type { Moves } from '../../core/balancer.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { Refusal } from '../../shared/errors.js'
import { missing } from '../../shared/missing.js'
import type { Snapshot } from '../admin/metrics.js'
import type { Siblings } from '../admin/siblings.js'
import type { FetchedKeys } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { checkAddress } from '../config/validate.js'
import type { Health } from '../http/node-handle.js'
import { resolveAddresses, sharedPort } from '../runtime/listening.js'
import { startNode } from './create-node.js'
import type { NodeRuntime, ProcessRole } from './node.js'

/** How often each worker and the main process send each other a report, in milliseconds. */
export const reportMs = 1000

/** A process counts as unresponsive after this many of its periodic reports have failed to arrive. */
export const maxMissedReports = 3

/**
 * Returns how many periodic status reports a worker or main process must miss to be considered hung. That is
 * `maxMissedReports`, plus the number of reports that are normally sent during the time `--max-observer-lag`.
 */
export const countReportsUntilHung = ({ maxObserverLag }: Options): number =>
  maxMissedReports + (maxObserverLag * 1000) / reportMs

/**
 * Everything that a worker needs to run. A worker reads no files itself, because they may have changed since the main
 * process read them.
 */
export interface WorkerConfiguration {
  readonly role: ProcessRole
  readonly options: Options
  readonly files: Secrets['files']
  readonly localSecret: Uint8Array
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
  /** A request to stop the node with this name. It comes from a user of the built-in demo web page. */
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
  /**
   * How many subscribers the worker should disconnect for load balancing, so that they reconnect to other workers or
   * nodes.
   */
  readonly move: Partial<Moves>
  readonly health: Health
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
  #pendingRequest: Promise<readonly string[]> | undefined
  #onResponse: (metrics: readonly string[]) => void = () => {}

  constructor(
    private readonly send: (message: MetricsMessage) => void,
    /** Collects this process's metrics, to respond to a request for them from the main process or a worker. */
    private readonly collect: () => Promise<readonly string[]>,
  ) {}

  /** Requests the other process's metrics. Resolves with its reply, or with an empty list after the timeout. */
  request(timeoutMs: number): Promise<readonly string[]> {
    this.#pendingRequest ??= new Promise((resolve) => {
      const timer = setTimeout(() => this.#onResponse([]), timeoutMs)
      this.#onResponse = (metrics) => {
        clearTimeout(timer)
        this.#pendingRequest = undefined
        resolve(metrics)
      }
      this.send({ metrics: 'wanted' })
    })
    return this.#pendingRequest
  }

  /** Responds to a request for this process's metrics, or completes `request` with the other process's reply. */
  async receive({ metrics }: MetricsMessage): Promise<void> {
    if (metrics === 'wanted') this.send({ metrics: await this.collect().catch(() => []) })
    else this.#onResponse(metrics)
  }
}

const send = (message: WorkerMessage): void => {
  // Pass an empty callback. Without one, sending to a main process that has just crashed would raise an uncaught error.
  if (process.connected) process.send?.(message, () => {})
}

/** Parses the secrets from the file contents that the main process has sent, without reading any file. */
const loadSecrets = async ({ options, files, localSecret }: WorkerConfiguration): Promise<Secrets> => ({
  ...(await readSecrets(options, async (file) => files?.get(file) ?? '')),
  localSecret,
})

const silent: Refusal = { code: 'not_ready', reason: 'the main process of the node does not respond' }

/** The main process as a worker sees it. The worker sends it regular reports, and acts on its messages. */
class MainProcess implements Siblings {
  wholeNode: Snapshot | undefined
  unready: Refusal | undefined
  health: Health = {}
  isMainHung = false
  #node: NodeRuntime | undefined
  /** The number of reports that this worker has sent since it last received a message from the main process. */
  #missed = 0
  readonly #metrics = new ProcessMetrics(send, () => this.#ownMetrics())

  readonly removeNode = (id: NodeId): void => send({ remove: id })

  readonly collectMetrics = async (): Promise<readonly string[]> => {
    // Wait twice as long for the main process's reply as the main process waits for the workers' metrics, because it
    // must collect those before it can reply.
    const all = await this.#metrics.request(2 * reportMs)
    return all.length > 0 ? all : this.#ownMetrics()
  }

  async #ownMetrics(): Promise<readonly string[]> {
    const { http, name } = this.#node ?? missing()
    return [await http.admin.metrics.collectProcess(name)]
  }

  /** Starts the exchange of reports. Calls `listening` once the worker accepts clients. */
  follow(node: NodeRuntime, listening: () => void): void {
    this.#node = node
    let handled = Promise.resolve()
    process.on('message', (message: PrimaryMessage) => {
      if ('metrics' in message) void this.#metrics.receive(message)
      else if ('node' in message) handled = handled.then(() => this.#apply(node, message, listening))
      else handled = handled.then(async () => node.applyConfig(message.options, await loadSecrets(message)))
    })
    setInterval(() => this.#check(node), reportMs).unref()
    this.report()
  }

  /** Sends this worker's state and its fetched token keys to the main process. */
  report(): void {
    if (!this.#node) return
    const { http, config } = this.#node
    const own = http.snapshot()
    const status = { ...own.status, ready: http.server.isListening && !http.admin.unready }
    send({ report: { ...own, status }, keys: config.remoteKeys?.known })
  }

  /** Sends the periodic report. If the main process has been silent for too long, marks this worker as not ready. */
  #check(node: NodeRuntime): void {
    this.report()
    this.#missed++
    if (this.#missed <= maxMissedReports) return

    // The main process has stopped reporting, so forget the node-wide status that it last sent. Status requests now
    // show only this worker's own state.
    this.wholeNode = undefined
    this.unready = silent
    this.isMainHung = this.#missed > countReportsUntilHung(node.config.options)
  }

  /**
   * Takes over the node's state from a message of the main process, moves the subscribers that it asks for, and opens
   * or closes this worker's port.
   */
  async #apply(node: NodeRuntime, message: NodeMessage, listening: () => void): Promise<void> {
    const { admin, server } = node.http
    this.#missed = 0
    this.wholeNode = message.node
    this.unready = message.unready
    this.isMainHung = false
    this.health = message.health
    server.move(message.move)
    node.config.remoteKeys?.adopt(message.keys)

    // Stop listening if this worker is not ready but another one is, so that clients reach the ready workers. If no
    // worker is ready, all of them listen, so that clients get an error with the reason.
    if (admin.unready && message.node.status.ready) server.stopListening()
    else if (!server.isListening && !node.draining) {
      const { host, port } = checkAddress(node.config.options.listen)
      await server.listen(await resolveAddresses(host), { port, ...sharedPort })
      this.report()
      listening()
    }
  }
}

/**
 * Starts a worker with the configuration that the main process sends. `started` resolves when the worker accepts
 * clients. The node is returned earlier, because it already follows the cluster, and so needs a graceful shutdown.
 */
export const startWorker = async (): Promise<{ node: NodeRuntime; started: Promise<void> }> => {
  send({ configuration: 'wanted' })
  const [configuration] = (await once(process, 'message')) as [WorkerConfiguration]
  const main = new MainProcess()
  const parts = { role: configuration.role, siblings: main, onChange: () => main.report() }
  const node = await startNode(configuration.options, { ...parts, secrets: await loadSecrets(configuration) })
  return { node, started: new Promise((resolve) => main.follow(node, resolve)) }
}
