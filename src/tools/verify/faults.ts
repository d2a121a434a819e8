// Plans and injects the faults of a `carillon verify` run. The plan depends only on the seed.
import type { SupervisedProcess } from '../../server/runtime/supervised-process.js'
import { type Recorder, sleep } from './context.js'
import type { Cut, CutKind, FaultyNetwork } from './fault-network.js'
import type { Prng } from './prng.js'
import type { ViewMonitor } from './view-monitor.js'

/** The kinds of faults: `kill -9` followed by a restart, a paused process, and a cut of network links. */
export const faultKinds = ['kill', 'pause', 'cut'] as const
export type FaultKind = (typeof faultKinds)[number]

/** A planned fault. Times are in milliseconds. */
export interface PlannedFault<Node> {
  readonly kind: FaultKind
  readonly node: Node
  /** Time from the first fault of the plan to this one. */
  readonly afterMs: number
  /** Duration of the fault, without the restart of the node. */
  readonly lastsMs: number
}

/** The nodes' default suspicion timeout: the cluster excludes a member that has been silent for this long. */
const suspectTimeoutMs = 3000
/**
 * The possible durations of a process pause or a network cut, as multiples of the failure detector's timeout. The
 * shortest faults go unnoticed, and the longest partition the cluster.
 */
const timeoutMultiples = [0.05, 0.25, 0.5, 1.1, 1.6, 2.5]
const overlapChance = 0.4
const restartDelayMs = { min: 100, max: 3000 }

/** Picks how long a fault lasts, in milliseconds. Two of three killed nodes are restarted without a delay. */
const drawDuration = (kind: FaultKind, random: Prng): number => {
  if (kind !== 'kill') return random.pick(timeoutMultiples) * suspectTimeoutMs
  return random.pick([0, 0, random.between(restartDelayMs.min, restartDelayMs.max)])
}

/**
 * Plans one fault or several overlapping ones. The faults must not be able to destroy every copy of a message, so at
 * least one node is spared, and each other node fails at most once. At most one of the faults is a network cut.
 */
export const planFaults = <Node>(
  nodes: readonly Node[],
  { kinds, random, mayOverlap }: Pick<FaultsOptions, 'kinds' | 'random' | 'mayOverlap'>,
): PlannedFault<Node>[] => {
  const canOverlap = mayOverlap !== false && nodes.length > 2
  const overlaps = canOverlap && random.chance(overlapChance)
  const count = overlaps ? random.integer(2, nodes.length - 1) : 1

  const faults: PlannedFault<Node>[] = []
  let allowedKinds = kinds
  for (const node of random.shuffled(nodes).slice(0, count)) {
    if (allowedKinds.length === 0) break
    const kind = random.pick(allowedKinds)
    if (kind === 'cut') allowedKinds = allowedKinds.filter((each) => each !== 'cut')
    const previous = faults.at(-1)
    const afterMs = previous ? previous.afterMs + random.next() * previous.lastsMs : 0
    faults.push({ kind, node, afterMs: Math.round(afterMs), lastsMs: Math.round(drawDuration(kind, random)) })
  }
  return faults
}

interface FaultsOptions {
  readonly nodes: readonly SupervisedProcess[]
  readonly observers: readonly SupervisedProcess[]
  readonly network: FaultyNetwork | undefined
  readonly kinds: readonly FaultKind[]
  /** If false, faults do not overlap, so only one cluster member fails at a time. */
  readonly mayOverlap?: boolean
  readonly random: Prng
  readonly recorder: Recorder
  readonly viewMonitor: ViewMonitor
}

/**
 * Returns the fields with which a network fault is recorded in the test's event log. A fault that only adds latency is
 * marked as mild, meaning that the cluster should not exclude a node because of it.
 */
const describeCut = ({ kind, ms, others }: Cut, lastsMs: number) => {
  const rest = `from ${others.join(' and ')}, ${lastsMs} ms`
  return kind === 'delay' ? { how: `delay ${ms} ms, ${rest}`, mild: true as const } : { how: `${kind}, ${rest}` }
}

const recoveryMs = 60_000
const pauseMs = { min: 200, max: 1200 }

/**
 * Repeatedly injects one fault or several overlapping ones, and then waits until all nodes have rejoined the cluster.
 */
export class FaultInjector {
  readonly #stop = new AbortController()
  /**
   * A description of the problem if the cluster did not recover from the last fault in time, and otherwise undefined.
   */
  stuck: string | undefined
  injected = 0

  constructor(private readonly options: FaultsOptions) {}

  /** Injects rounds of faults until `stop` is called, or until the cluster fails to recover from a round. */
  async run(): Promise<void> {
    const { random, nodes, viewMonitor } = this.options
    while (!this.#stop.signal.aborted && this.stuck === undefined) {
      await sleep(random.between(pauseMs.min, pauseMs.max))
      if (this.#stop.signal.aborted) return
      const planned = [...planFaults(nodes, this.options), ...this.#planObserverFaults()]
      await Promise.all(planned.map((fault) => this.#inject(fault)))
      this.stuck = await viewMonitor.waitForOneView(recoveryMs, this.#stop.signal)
    }
  }

  /**
   * Plans additional faults for observers. All observers may fail together, because the cluster's members still have
   * every message.
   */
  #planObserverFaults(): readonly PlannedFault<SupervisedProcess>[] {
    const { observers, random, network } = this.options
    const kinds = this.options.kinds.filter((kind) => kind !== 'cut' || network?.cutsObservers)
    return observers
      .filter(() => random.chance(0.5))
      .flatMap((observer) => planFaults([observer], { ...this.options, kinds }))
  }

  /** Stops injecting new faults. A fault in progress still runs for its planned duration. */
  stop(): void {
    this.#stop.abort()
  }

  /**
   * Injects one planned fault after its delay, and undoes it after `lastsMs`. Its begin and its end are recorded in the
   * history, so that the checker knows when anomalies are allowed.
   */
  async #inject({ kind, node, afterMs, lastsMs }: PlannedFault<SupervisedProcess>): Promise<void> {
    const { recorder, network } = this.options
    await sleep(afterMs)
    if (this.#stop.signal.aborted) return

    this.injected++
    const cut = kind === 'cut' ? this.#createCut(node.name, network?.kinds ?? []) : undefined
    const pauseDetails = kind === 'pause' ? { how: `${lastsMs} ms` } : undefined
    const details = cut ? describeCut(cut, lastsMs) : pauseDetails
    const fault = { type: 'fault', fault: kind, node: node.name, ...details } as const
    recorder.add({ ...fault, phase: 'begin' })

    if (cut) {
      network?.cut(cut)
      await sleep(lastsMs)
      await network?.heal(cut)
    } else if (kind === 'pause') {
      node.pause()
      await sleep(lastsMs)
      node.resume()
    } else {
      network?.onNodeDown(node.name)
      await node.kill()
      await sleep(lastsMs)
      await node.start()
      await network?.onNodeUp(node.name)
    }

    recorder.add({ ...fault, phase: 'end' })
  }

  /** Creates a random link fault between the named node and either all other members or one of them. */
  #createCut(name: string, kinds: readonly CutKind[]): Cut {
    const { random, nodes } = this.options
    const otherNodes = nodes.map((each) => each.name).filter((each) => each !== name)
    return {
      kind: random.pick(kinds),
      node: name,
      others: random.chance(0.6) ? otherNodes : [random.pick(otherNodes)],
      ms: Math.round(random.between(5, 200)),
    }
  }
}
