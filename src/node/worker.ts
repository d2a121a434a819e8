// A worker of a node (`--workers`), and the messages that it exchanges with the member. See workers.ts.
import { once } from 'node:events'
import type { Snapshot } from '../admin/metrics.js'
import type { FetchedKeys } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from '../config/options.js'
import { readSecrets } from '../config/secrets.js'
import { addressOf } from '../config/validate.js'
import type { Refusal } from '../core/errors.js'
import type { NodeId } from '../core/log/node-id.js'
import { addressesOf, sharedPort } from '../runtime/listening.js'
import { startNode } from './create-node.js'
import type { Node, ProcessRole } from './node.js'

/** How often processes of a node report to each other. */
export const reportMs = 1000

/** A process counts as silent after this many missing reports. */
export const silentReports = 3

/** A process that stays silent for a further `--observer-lag` hangs. */
export const hungReports = ({ observerLag }: Options): number => silentReports + (observerLag * 1000) / reportMs

/** Everything that a worker runs with. It reads no file itself: the files may have changed since the member did. */
export interface WorkerConfiguration {
  readonly role: ProcessRole
  readonly options: Options
  readonly files: Secrets['files']
  readonly ticketSecret: Uint8Array
}

/** Asks for the metrics of processes, or answers with their JSON texts. A worker sends its own, the member all. */
interface MetricsMessage {
  readonly metrics: 'wanted' | readonly string[]
}

/** From a worker to the member. */
export type WorkerMessage =
  | MetricsMessage
  | { readonly configuration: 'wanted' }
  /** What the worker does. It is `ready` if it also listens. */
  | { readonly report: Snapshot; readonly keys: FetchedKeys | undefined }
  /** A user of the example page wants to stop this node. */
  | { readonly stop: string }
  /** An operator wants all nodes to forget this one. */
  | { readonly remove: NodeId }

/** The member sends this at regular intervals, and when it changes. */
interface NodeMessage {
  /** The state of all processes together. */
  readonly node: Snapshot
  /** Why the member is not ready. */
  readonly unready: Refusal | undefined
  readonly keys: FetchedKeys | undefined
  /** How many subscribers the worker should move to other workers or nodes. */
  readonly move: number
}

/** From the member to a worker. Before its first report, a worker gets only its configuration. */
export type MemberMessage = MetricsMessage | NodeMessage | WorkerConfiguration

/** Exchanges the metrics of processes with one other process. They cost time, so only `/metrics` asks for them. */
export class ProcessMetrics {
  #asking: Promise<readonly string[]> | undefined
  #answered: (metrics: readonly string[]) => void = () => {}

  constructor(
    private readonly send: (message: MetricsMessage) => void,
    /** Returns the answer for the other process. */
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
  // Without a callback, a send to a member that has just died would be an uncaught error.
  if (process.connected) process.send?.(message, () => {})
}

const secretsOf = async ({ options, files, ticketSecret }: WorkerConfiguration): Promise<Secrets> => ({
  ...(await readSecrets(options, async (file) => files?.get(file) ?? '')),
  ticketSecret,
})

const silent: Refusal = { code: 'not_ready', reason: 'the main process of the node does not answer' }

/** Reports to the member, and does what it says. Calls back when the worker listens. */
const followMember = (node: Node, listening: () => void): void => {
  const { http, name } = node
  const { admin, server } = http
  let missed = 0
  admin.removeNode = (id) => send({ remove: id })
  const ownMetrics = async (): Promise<readonly string[]> => [await admin.metrics.ofProcess(name)]
  const member = new ProcessMetrics(send, ownMetrics)
  admin.metrics.ofAllProcesses = async () => {
    // The member itself waits `reportMs` for other workers.
    const all = await member.ask(2 * reportMs)
    return all.length > 0 ? all : ownMetrics()
  }
  const report = (): void => {
    const own = http.snapshot()
    const status = { ...own.status, ready: server.isListening && !admin.unready }
    send({ report: { ...own, status }, keys: node.remoteKeys?.known })
  }
  const follow = async ({ node: whole, unready, keys, move }: NodeMessage): Promise<void> => {
    missed = 0
    http.wholeNode = whole
    admin.othersUnready = unready
    admin.isMemberHung = false
    server.move(move)
    node.remoteKeys?.adopt(keys)
    // If no worker is ready, all listen and say why.
    if (admin.unready && whole.status.ready) server.stopListening()
    else if (!server.isListening && !node.draining) {
      const { host, port } = addressOf(node.configuration.options.listen)
      await server.listen(await addressesOf(host), { port, ...sharedPort })
      report()
      listening()
    }
  }
  let handled = Promise.resolve()
  process.on('message', (message: MemberMessage) => {
    if ('metrics' in message) void member.receive(message)
    else if ('node' in message) handled = handled.then(() => follow(message))
    else handled = handled.then(async () => node.renew(message.options, await secretsOf(message)))
  })
  setInterval(() => {
    report()
    if (++missed <= silentReports) return
    // Without news from the member, clients see the state of this worker.
    http.wholeNode = undefined
    admin.othersUnready = silent
    admin.isMemberHung = missed > hungReports(node.configuration.options)
  }, reportMs).unref()
  node.onChange = report
  report()
}

/** Starts a worker with the configuration of its member. Resolves when it listens. */
export const startWorker = async (): Promise<Node> => {
  send({ configuration: 'wanted' })
  const [configuration] = (await once(process, 'message')) as [WorkerConfiguration]
  const node = await startNode(configuration.options, configuration.role, {}, await secretsOf(configuration))
  await new Promise<void>((resolve) => followMember(node, resolve))
  return node
}
