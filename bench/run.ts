// Measures one run: a series of steps, each at a fixed rate, against the same nodes and with the same clients.
// `command.ts` creates a `Runner` for each repetition. Every step starts without a backlog, and the run ends at the
// first message that was lost, duplicated or reordered.

import { randomBytes } from 'node:crypto'
import { availableParallelism, cpus } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { formatCount } from '../src/server/admin/page/format.js'
import type { LocalCluster } from '../src/server/node/local-cluster.js'
import { type Counts, Generators, isStalledByGenerator, type Ledger, slices } from './generators.js'
import { median, mergeTimes, type Percentiles } from './histogram.js'
import { clock, createFaultCounts, type DeliveryFaults, sumFaults } from './message.js'
import { countEvents, evaluateOverload, type OverloadResult } from './overload.js'
import { chooseFirstRate, listChannels, type Settings, sum, upTo } from './plan.js'
import { hasGrowingBacklog, isOnePause, type Overload, searchLimits, searchRate } from './search.js'
import { type NodeUsage, readProcess, readUsage } from './usage.js'

export interface Run {
  /** All measured steps, in their order. */
  readonly steps: readonly Step[]
  /**
   * The number of deliveries that were checked for loss, duplication and reordering (including deliveries during the
   * warm-up), and the errors found.
   */
  readonly checked: number
  readonly faults: DeliveryFaults
  /**
   * The number of messages that were published to channels without a subscriber, so that their delivery could not be
   * checked.
   */
  readonly unchecked: number
  /**
   * The URLs of the nodes that crashed or restarted during the run (see `NodeUsage.incarnation`), except the node that
   * `--kill` stopped.
   */
  readonly died: readonly string[]
  /**
   * The result of the overload test (`--overload`). It is kept apart from `steps`, whose entries each have one fixed
   * rate, because this test changes its rate halfway through.
   */
  readonly overload?: OverloadResult
}

/** The result of one load step. Metrics that could not be measured are NaN, which becomes null in JSON. */
export interface Step {
  /** Planned operations per second. */
  readonly rate: number
  /**
   * Rates in messages per second. `published` counts publishes. `throughput` counts deliveries, or acknowledgements if
   * there are no subscribers.
   */
  readonly published: number
  readonly throughput: number
  /**
   * The latency from an operation's planned start to the message's delivery, or to its acknowledgement if there are no
   * subscribers. In `connect` and `catch-up`, the latency ends when the new subscriber has caught up.
   */
  readonly latency: Percentiles | undefined
  readonly acknowledgement: Percentiles | undefined
  /**
   * The latency over time: the load step is divided into equal intervals, and each value is the maximum latency in one
   * interval, or 0 if it had no messages.
   */
  readonly course: readonly number[]
  /**
   * The CPU time of all nodes together, in microseconds per delivered message (or per acknowledged message if there are
   * no subscribers).
   */
  readonly cpuPerMessage: number
  readonly memoryMiB: number
  /**
   * The load generators' share of the CPU time that the load generators and the nodes have used together, from 0 to 1.
   */
  readonly generatorShare: number
  readonly nodes: readonly NodeLoad[]
  /** Why the cluster failed to sustain this load step's request rate, or undefined if it kept up. */
  readonly overload: Overload | undefined
  /** The process or machine whose CPU was saturated, or the load generator if its own pauses were too long. */
  readonly bottleneck: string | undefined
  /**
   * The CPU usage, in cores, of other programs that competed with the benchmark's own nodes, or 0 if it was
   * insignificant.
   */
  readonly otherCores: number
  /** True if operations were delayed because a generator had reached its limit of operations in flight. */
  readonly wasCapped: boolean
  /** Each publish acknowledgement says how many replicas stored the message. These are the distinct values seen. */
  readonly replicas: readonly number[]
  /**
   * When `--kill` stopped a node, in milliseconds from the start of this step: halfway through, or later on a busy
   * machine.
   */
  readonly killMs: number | undefined
  /**
   * With `--kill`: the number of subscribers of the killed node, and the milliseconds from the kill until they were
   * subscribed again. A subscriber that had not reconnected when the generators stopped waiting counts as Infinity.
   */
  readonly reconnects?: { readonly disconnected: number; readonly medianMs: number; readonly longestMs: number }
}

/** One node's activity during a load step of the benchmark: messages per second, and CPU usage in cores. */
export interface NodeLoad extends Pick<NodeUsage, 'version' | 'published' | 'delivered' | 'subscribers' | 'memoryMiB'> {
  readonly url: string
  readonly cores: number
}

export interface RunOptions {
  /** The nodes, if this command has started them. */
  readonly cluster: LocalCluster | undefined
  /** Called when a phase begins, with a description for the progress line. */
  onPhase(text: string): void
  onStep(step: Step): void
}

/**
 * How long before a load step begins the load generator processes are told about it, so that all of them can start on
 * time.
 */
const leadMs = 20
/** The CPU utilization above which a process or a machine counts as saturated. */
const saturation = 0.8
/** The CPU usage, in cores, at which other programs count as disturbing the measurement. */
const disturbanceCores = 0.25

/**
 * Performs one benchmark run: a series of load steps against one cluster. Each instance starts its own load generator
 * processes.
 */
export class Runner {
  readonly #generators: Generators
  readonly #result = {
    steps: [] as Step[],
    checked: 0,
    unchecked: 0,
    faults: createFaultCounts(),
    died: [] as string[],
  }
  readonly #urls: readonly string[]
  #firstUsages: readonly NodeUsage[] = []
  #disturbedRepeats = 0
  #overload: OverloadResult | undefined

  constructor(
    private readonly settings: Settings,
    private readonly options: RunOptions,
  ) {
    this.#generators = new Generators(settings.generators)
    this.#urls = options.cluster?.urls ?? settings.server
  }

  /**
   * Runs all load steps, and ends the load generators. A delivery error ends the run early, and appears in `faults`.
   */
  async run(): Promise<Run> {
    try {
      await this.#runSteps()
    } catch (error) {
      if (!(error instanceof DeliveryFaultError)) throw error
    } finally {
      await this.#generators.end()
    }
    return { ...this.#result, ...(this.#overload && { overload: this.#overload }) }
  }

  /**
   * Connects the clients and warms up. Then measures the given rates, or searches for the highest sustainable rate (the
   * capacity). With `--overload`, a last step offers a multiple of the capacity.
   */
  async #runSteps(): Promise<void> {
    const { settings, options } = this
    const { rate, warmup, kill, overload, overloadDuration = 0 } = settings
    const prefix = `bench-${randomBytes(3).toString('hex')}-`

    options.onPhase('connecting the clients')
    this.#firstUsages = await this.#readUsages(0)
    await this.#generators.start()
    await this.#generators.call('prepare', (index) => ({ ...settings, index, urls: this.#urls, prefix }))

    const first = rate === 'search' ? chooseFirstRate(settings) : (rate[0] ?? 0)
    options.onPhase('warming up')
    if (warmup > 0) await this.#measure(first, warmup, false)

    let capacity: number
    if (rate === 'search') {
      capacity = await searchRate((each) => this.#sustains(each), first)
      // The load step in which a node is killed runs at half the highest sustained rate, so that the remaining nodes
      // have capacity for the killed node's clients.
      if (kill && capacity > 0) await this.#runStep(capacity / 2, true)
    } else {
      capacity = rate.at(-1) ?? 0
      for (const [i, each] of rate.entries()) {
        const isLast = i === rate.length - 1
        await this.#runStep(each, kill && isLast)
      }
    }

    if (!overload || capacity === 0) return
    options.onPhase(`offering ${overload} × the capacity, and then half the capacity`)
    await this.#measure(capacity * overload, 2 * overloadDuration, false, capacity)
  }

  /**
   * Applies load at one rate, and returns whether the cluster kept up. The measurement is repeated if it failed because
   * other programs were using the CPU, or because of one short latency spike. A spike in the repetition counts as a
   * failure, since the load itself may be its cause.
   */
  async #sustains(rate: number, toleratesPause = true): Promise<boolean> {
    const { overload, otherCores } = await this.#runStep(rate, false, toleratesPause)
    if (overload === 'brief stall') return this.#sustains(rate, false)
    if (!overload) return true

    const mayRepeat = otherCores > 0 && this.#disturbedRepeats < searchLimits.maxDisturbed
    if (!mayRepeat) return false
    this.#disturbedRepeats++
    return this.#sustains(rate)
  }

  /**
   * Measures one load step, adds it to the result and reports it to `onStep`. With `toleratesPause`, a step whose p99
   * was too high only because of one short pause is marked as a `brief stall`.
   */
  async #runStep(rate: number, hasKill: boolean, toleratesPause = false): Promise<Step> {
    this.options.onPhase(`measuring at ${rate.toLocaleString('en-US')} per second`)
    let step = await this.#measure(rate, this.settings.duration, hasKill)
    const isBriefStall = step.overload === 'p99 too high' && isOnePause(step.course, this.settings.maxP99)
    if (toleratesPause && isBriefStall) step = { ...step, overload: 'brief stall' }
    this.#result.steps.push(step)
    this.options.onStep(step)
    return step
  }

  /**
   * Runs one load step: generates load at a rate, and then waits for all messages so that the next step begins without
   * a backlog. `capacity` is given only for the `--overload` test, in which the rate drops to half of `capacity`
   * halfway through.
   */
  async #measure(rate: number, seconds: number, hasKill: boolean, capacity?: number): Promise<Step> {
    const { settings } = this
    const before = await this.#readUsages(seconds)
    const machineBefore = readMachineTimes()

    // Generate the load, and wait for the outstanding messages.
    const startAt = clock() + leadMs
    const killing = hasKill ? this.#killAfter(leadMs + (seconds * 1000) / 2) : undefined
    const laterRate = capacity && capacity / 2
    const offered = await this.#generators.call('offer', () => ({ rate, seconds, startAt, laterRate }))
    const ledger = mergeLedgers(offered)
    const kill = await killing
    const counts = await this.#generators.call('drain', () => ({ ...ledger, kill }))
    const timelines = counts.map(({ timeline }) => timeline)
    const total = (name: 'published' | 'delivered' | 'cpuMs') => sum(counts.map((each) => each[name]))
    const elapsedMs = Math.max(seconds * 1000, ...counts.map(({ endedAt }) => endedAt - startAt))

    // Determine the resources that the machine and each node have used.
    const machine = readMachineTimes()
    const machineBusy = 1 - (machine.idle - machineBefore.idle) / (machine.all - machineBefore.all)
    const after = await this.#readUsages(seconds)
    const nodes = this.#urls.map((url, i) => {
      const usage = after[i] as NodeUsage
      const { died } = this.#result
      const usageBeforeKill = i === kill?.index ? kill.usage : undefined
      const { incarnation, cpuMs } = usageBeforeKill ?? usage
      if (incarnation !== this.#firstUsages[i]?.incarnation && !died.includes(url)) died.push(url)
      return compareUsages(url, before[i] as NodeUsage, { ...usage, incarnation, cpuMs }, elapsedMs)
    })
    const nodesMs = sum(nodes.map(({ cores }) => cores)) * elapsedMs

    // Merge the measurements of all load generators.
    const messages = total(settings.subscribers > 0 ? 'delivered' : 'published')
    const latency = mergeTimes(counts.map((each) => each.latency))
    const course = upTo(slices).map((i) => Math.max(...counts.map((each) => each.course[i] ?? 0)))
    const acknowledgement = mergeTimes(counts.map((each) => each.acknowledgement))
    // If some messages go to channels without subscribers, apply the latency limit to publish acknowledgements as well,
    // because those messages have no delivery latency to measure.
    const isSparse = total('delivered') < total('published')
    const acknowledgementP99 = isSparse ? (acknowledgement?.p99 ?? 0) : 0
    const p99 = Math.max(latency?.p99 ?? 0, acknowledgementP99)

    // Decide whether the cluster has kept up. If several symptoms apply, the last one below is reported.
    let overload: Overload | undefined
    if (!hasKill && p99 > settings.maxP99) overload = 'p99 too high'
    const hasSkipped = countEvents(timelines, ['skipped']) > 0
    const isFallingBehind = !hasKill && hasGrowingBacklog(course, seconds)
    if (hasSkipped || isFallingBehind) overload = 'backlog'
    if (countEvents(timelines, ['rejected', 'unknown']) > 0) overload = 'unconfirmed'
    const hasEvicted = this.#addDeliveryChecks(counts, ledger)
    if (hasEvicted) overload = 'evicted'
    if (capacity) this.#overload = evaluateOverload(timelines, capacity, rate, seconds / 2)

    const times = counts.flatMap(({ reconnectMs }) => reconnectMs).toSorted((a, b) => a - b)
    const generatorCores = counts.map(({ cpuMs }) => cpuMs / elapsedMs)
    const isStalled = overload === 'p99 too high' && isStalledByGenerator(counts, settings.maxP99)
    return {
      rate,
      published: (total('published') * 1000) / elapsedMs,
      throughput: (messages * 1000) / elapsedMs,
      latency,
      acknowledgement,
      course,
      cpuPerMessage: (nodesMs * 1000) / messages,
      memoryMiB: sum(nodes.map(({ memoryMiB }) => memoryMiB)),
      generatorShare: total('cpuMs') / (total('cpuMs') + nodesMs),
      nodes,
      overload,
      ...findSaturation({ cores: availableParallelism(), machineBusy, generatorCores, isStalled, nodes }, settings),
      wasCapped: counts.some(({ wasCapped }) => wasCapped),
      replicas: [...new Set(counts.flatMap(({ replicas }) => [...replicas]))],
      killMs: kill && kill.at - startAt,
      ...(kill && {
        reconnects: { disconnected: times.length, medianMs: median(times), longestMs: times.at(-1) ?? 0 },
      }),
    }
  }

  /**
   * Kills the last cluster member after `ms` milliseconds. The node's CPU time is read just before the kill; otherwise
   * the benchmark would attribute that time to unrelated programs on the machine.
   */
  async #killAfter(ms: number) {
    await sleep(ms, undefined, { ref: false })
    const index = this.settings.nodes - 1
    const victim = this.options.cluster?.members[index]
    const usage = readProcess(victim?.pid)
    void victim?.kill()
    return { index, usage, server: this.#urls[index] ?? '', at: clock() }
  }

  /**
   * Adds the delivery checks of one load step to the totals of the run. Throws `DeliveryFaultError` if a message was
   * lost, duplicated or reordered. Returns true if the nodes evicted messages before subscribers could read them.
   */
  #addDeliveryChecks(counts: readonly Counts[], { published, failed }: Ledger): boolean {
    const result = this.#result
    const settings = this.settings
    const { workload, subscribers, channels } = settings
    const subscribedChannels = new Set(upTo(subscribers).flatMap((id) => listChannels(settings, id)))
    const evictedBefore = result.faults.evicted
    result.faults = sumFaults(counts.map(({ faults }) => faults))
    if (workload !== 'connect') result.checked += sum(counts.map(({ delivered }) => delivered))
    const confirmed = published.map((count, lane) => count - (failed.get(lane)?.size ?? 0))
    if (workload !== 'catch-up')
      result.unchecked = sum(confirmed.filter((_, lane) => !subscribedChannels.has(lane % channels)))
    if (isFaulty(result.faults)) throw new DeliveryFaultError()
    return result.faults.evicted > evictedBefore
  }

  #readUsages(seconds: number): Promise<readonly NodeUsage[]> {
    const pids = this.options.cluster?.pids ?? []
    return Promise.all(this.#urls.map((url, i) => readUsage(url, pids[i], seconds)))
  }
}

export const isFaulty = ({ lost, repeated, reordered }: DeliveryFaults): boolean => lost + repeated + reordered > 0

/**
 * Merges the counts of published messages from all load generators. There is one count per lane (one publisher's
 * messages on one channel), and each lane belongs to exactly one generator.
 */
const mergeLedgers = (all: readonly Ledger[]): Ledger => ({
  published: (all[0]?.published ?? []).map((_, lane) => Math.max(...all.map((each) => each.published[lane] ?? 0))),
  failed: new Map(all.flatMap(({ failed }) => [...failed])),
})

/**
 * Computes a node's rates and CPU usage from two readings that are `elapsedMs` apart. These are NaN if the node has
 * restarted in between.
 */
const compareUsages = (url: string, before: NodeUsage, after: NodeUsage, elapsedMs: number): NodeLoad => {
  const perMs = (name: 'published' | 'delivered' | 'cpuMs'): number =>
    before.incarnation === after.incarnation ? (after[name] - before[name]) / elapsedMs : Number.NaN
  const { version, subscribers, memoryMiB } = after
  const rates = { published: perMs('published') * 1000, delivered: perMs('delivered') * 1000 }
  return { url, version, subscribers, ...rates, cores: perMs('cpuMs'), memoryMiB }
}

/** Returns the idle and the total CPU time of all cores of the machine, including the time that other programs use. */
const readMachineTimes = (): { readonly idle: number; readonly all: number } => {
  const times = cpus().map((cpu) => cpu.times)
  return { idle: sum(times.map(({ idle }) => idle)), all: sum(times.flatMap(Object.values)) }
}

/** The CPU utilization during a load step. */
interface Utilization {
  /** The number of cores that this process may use. */
  readonly cores: number
  /** The CPU utilization of the whole machine by all programs, from 0 to 1. */
  readonly machineBusy: number
  /** The CPU usage of each load generator process, in cores. */
  readonly generatorCores: readonly number[]
  /** True if the pauses of a load generator have broken the latency limit. */
  readonly isStalled?: boolean
  readonly nodes: readonly Pick<NodeLoad, 'url' | 'cores'>[]
}

/**
 * Identifies the process or machine whose CPU was saturated. Recommends more generators only if a core is free for
 * them.
 */
export const findSaturation = (
  { cores, machineBusy, generatorCores, isStalled, nodes }: Utilization,
  { server, workers }: Pick<Settings, 'server' | 'workers'>,
): Pick<Step, 'bottleneck' | 'otherCores'> => {
  const ownNodeCores = server.length > 0 ? 0 : sum(nodes.map((node) => node.cores || 0))
  const ownCores = sum(generatorCores) + ownNodeCores
  const usedCores = Math.max(ownCores, (machineBusy || 0) * cores)
  const isGeneratorFull = Math.max(...generatorCores) >= saturation
  const lacksFreeCore = cores - usedCores < saturation
  const isMachineFull = usedCores >= cores * saturation || (isGeneratorFull && lacksFreeCore)

  const fullNode = nodes.find((node) => node.cores >= saturation * Math.max(1, workers))
  const nodeLimit = fullNode && `the CPU of the node at ${new URL(fullNode.url).host}`
  let bottleneck = nodeLimit
  // Nodes given with `--server` may run on another machine, which is not busy just because this one is.
  if (isMachineFull && server.length === 0) bottleneck = `this machine's ${formatCount(cores, 'core')}`
  if (isGeneratorFull || isStalled) {
    const advice = isMachineFull ? 'run the generator on another machine' : 'use more --generators'
    const also = nodeLimit ? ` and ${nodeLimit}` : ''
    bottleneck = `the load generator's own ${isGeneratorFull ? 'CPU time' : 'pauses'}${also}: ${advice}`
  }

  // The CPU time of unrelated programs is computed as the machine's total minus the benchmark's own usage. Compute it
  // only if the usage of every node is known. Otherwise a crashed node, or an external node on this machine, would be
  // mistaken for an unrelated program.
  const isAllKnown = server.length === 0 && nodes.every((node) => node.cores >= 0)
  const isDisturbed = isMachineFull && isAllKnown && usedCores - ownCores >= disturbanceCores
  return { bottleneck, otherCores: isDisturbed ? usedCores - ownCores : 0 }
}

/** Thrown to end a run at the first message that was lost, duplicated or reordered. */
class DeliveryFaultError extends Error {}
