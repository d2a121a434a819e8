// Runs the nodes of `carillon cluster`, `bench` and `verify` as child processes.
import { type ProcessEvents, type ProcessPlan, SupervisedProcess } from '../runtime/supervised-process.js'

/** The command that starts a node, and the URL of that node. */
export interface NodePlan extends ProcessPlan {
  readonly url: string
  /** True if the node is an observer, which follows the cluster without being a member. */
  readonly observes?: boolean
}

/** Nodes that run as processes on this machine. They are restarted after a crash and end with this process. */
export class LocalCluster {
  readonly members: readonly SupervisedProcess[]
  readonly observers: readonly SupervisedProcess[]
  readonly urls: readonly string[]

  /**
   * Creates a supervised child process for each planned node, without starting it. `eventsOf` returns the callbacks for
   * a node, such as `onCrash`.
   */
  constructor(plans: readonly NodePlan[], eventsOf: (plan: NodePlan) => ProcessEvents) {
    const supervise = (plan: NodePlan): SupervisedProcess => new SupervisedProcess(plan, eventsOf(plan))
    this.members = plans.filter(({ observes }) => !observes).map(supervise)
    this.observers = plans.filter(({ observes }) => observes).map(supervise)
    this.urls = plans.map(({ url }) => url)
  }

  get #nodes(): readonly SupervisedProcess[] {
    return [...this.members, ...this.observers]
  }

  get pids(): readonly number[] {
    return this.#nodes.flatMap(({ pid }) => pid ?? [])
  }

  start(): void {
    for (const node of this.#nodes) void node.start()
  }

  async stop(): Promise<void> {
    await Promise.all(this.#nodes.map((node) => node.stop()))
  }

  kill(): void {
    for (const node of this.#nodes) void node.kill()
  }
}
