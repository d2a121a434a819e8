import { setTimeout as sleep } from 'node:timers/promises'
import { clientOf } from '../cli/client.js'
import { Failure } from '../cli/failure.js'
import { say } from '../cli/terminal.js'
import type { Client } from '../client/index.js'
import type { Options } from '../config/options.js'
import { type ProcessPlan, SupervisedProcess } from '../runtime/supervised-process.js'
import { environmentFor, nodePlanFor, observerPlansFor, placesFor, urlOf } from './node-plans.js'

/** How long a node stays away that a user has stopped, so that the others can be seen to continue. */
const stoppedMs = 8000
const lookMs = 100
const formedMs = 60_000

interface Told {
  readonly ready: boolean
  readonly members: readonly { readonly name: string; readonly inView: boolean }[]
}

/** Returns the names in the view of a node. Empty if it does not respond or is not ready. */
const viewOf = async (client: Client): Promise<readonly string[]> => {
  try {
    const { text } = await client.request({ method: 'GET', path: '/cluster' }, { attemptMs: 1000, timeoutMs: 0 })
    const told: Told = JSON.parse(text)
    const names = told.members.filter((member) => member.inView).map((member) => member.name)
    return told.ready ? names.sort() : []
  } catch {
    return []
  }
}

/** The nodes that a command runs on this machine. They are restarted after a crash and end with this process. */
export class LocalCluster {
  readonly nodes: readonly SupervisedProcess[]
  readonly #clients: readonly Client[]
  #fail: (failure: Failure) => void = () => {}
  /** Rejects if a node cannot be started. */
  readonly failed = new Promise<never>((_, reject) => {
    this.#fail = reject
  })

  constructor(
    plans: readonly ProcessPlan[],
    readonly urls: readonly string[],
    /** Number of observers. They come after the members. */
    readonly observers = 0,
  ) {
    this.nodes = plans.map((plan) => this.#node(plan))
    this.#clients = urls.map(clientOf)
  }

  /** Starts nodes on free ports. Resolves when they are in one view. */
  static async start(count: number, options: Partial<Options> = {}, observers = 0): Promise<LocalCluster> {
    const places = await placesFor({ nodes: count + observers, port: 0, peerPort: 0 })
    const all = { logLevel: 'warn' as const, ...options }
    const env = environmentFor(all)
    const members = places.slice(0, count)
    const plans = [
      ...members.map((place) => nodePlanFor(place, members, all, env)),
      ...observerPlansFor(places.slice(count), members, all, env),
    ]
    const cluster = new LocalCluster(plans, places.map(urlOf), observers)
    cluster.start()
    try {
      await Promise.race([cluster.formed(), cluster.failed])
      return cluster
    } catch (error) {
      await cluster.stop()
      throw error
    }
  }

  get pids(): readonly number[] {
    return this.nodes.flatMap(({ pid }) => pid ?? [])
  }

  start(): void {
    for (const node of this.nodes) void node.start()
  }

  async stop(): Promise<void> {
    await Promise.all([...this.nodes.map((node) => node.stop()), ...this.#clients.map((client) => client.close())])
  }

  kill(): void {
    for (const node of this.nodes) void node.kill()
  }

  /** Returns the names in the view of each node. */
  views(): Promise<readonly (readonly string[])[]> {
    return Promise.all(this.#clients.map(viewOf))
  }

  /** Resolves when all nodes are in one view. */
  async formed(): Promise<void> {
    const until = performance.now() + formedMs
    while (!(await this.views()).every(({ length }) => length === this.urls.length - this.observers)) {
      if (performance.now() > until) throw new Failure(1, 'the nodes did not find each other')
      await sleep(lookMs)
    }
  }

  #node(plan: ProcessPlan): SupervisedProcess {
    const { name } = plan
    return new SupervisedProcess(plan, {
      onLine: (line) => say(`${name} | ${line}`),
      onMessage: (message) => void this.#stopFor(message as { readonly stop?: unknown }),
      onCrash: (how, restartMs) => {
        if (restartMs === undefined) this.#fail(new Failure(1, `${name} ended ${how} before it was ready`))
        else say(`carillon: ${name} ended ${how}; starting it again in ${restartMs / 1000} s`)
      },
    })
  }

  /** A user of the example page asked a node to stop this one. */
  async #stopFor({ stop: name }: { readonly stop?: unknown }): Promise<void> {
    const node = this.nodes.find((each) => each.name === name)
    if (!node) return
    say(`carillon: ${name} is stopped for the example page; starting it again in ${stoppedMs / 1000} s`)
    await node.kill()
    await sleep(stoppedMs, undefined, { ref: false })
    await node.start()
  }
}
