// A worker of a node (`--workers`), and the messages that it exchanges with the member. See workers.ts.
import type { Snapshot } from '../admin/metrics.js'
import type { Node } from './node.js'

/** How often processes of a node report to each other. */
export const reportMs = 1000

/** A process counts as silent after this many missing reports. */
export const silentReports = 3

/** This variable passes the options of the member to a worker, as JSON. The config file may have changed since. */
export const optionsVariable = 'OPTIONS_OF_MEMBER'

/** Asks for the metrics of processes, or answers with their JSON texts. A worker sends its own, the member all. */
interface MetricsMessage {
  readonly metrics: 'wanted' | readonly string[]
}

/** From a worker to the member. */
export type WorkerMessage =
  | MetricsMessage
  /** What the worker does. */
  | { readonly report: Snapshot }
  /** A user of the example page wants to stop this node. */
  | { readonly stop: string }

/** From the member to a worker. */
export type MemberMessage =
  | MetricsMessage
  | {
      /** The state of all processes together. */
      readonly node: Snapshot
      /** How many connections the worker should close, so that their clients move to other workers. */
      readonly move: number
    }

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

/** Reports to the member, and takes the state of the whole node from it. */
export const followMember = ({ http, name }: Node): void => {
  // Without news from the member, clients see the state of this worker.
  const expiry = setTimeout(() => {
    http.wholeNode = undefined
  }, silentReports * reportMs).unref()
  const ownMetrics = async (): Promise<readonly string[]> => [await http.metrics.ofProcess(name)]
  const member = new ProcessMetrics(send, ownMetrics)
  http.metrics.ofAllProcesses = async () => {
    // The member itself waits `reportMs` for other workers.
    const all = await member.ask(2 * reportMs)
    return all.length > 0 ? all : ownMetrics()
  }
  process.on('message', (message: MemberMessage) => {
    if ('metrics' in message) void member.receive(message)
    else {
      http.wholeNode = message.node
      expiry.refresh()
      http.server.move(message.move)
    }
  })
  setInterval(() => send({ report: http.snapshot() }), reportMs).unref()
}
