// One run of `carillon verify`: it starts or finds the nodes, runs publishers, subscribers and room members against
// them while injecting faults, records everything that the clients see, and hands that history to the checker. The
// command and the tests call `verify`.
import { randomBytes } from 'node:crypto'
import type { Status } from '../../core/status.js'
import { RefusedError } from '../../sdk/client/core/errors.js'
import { requestNode } from '../../sdk/client/direct-request.js'
import { LocalCluster, type NodePlan } from '../../server/node/local-cluster.js'
import type { ProcessEvents } from '../../server/runtime/supervised-process.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { checkHistory, type Verdict } from './checker/verdict.js'
import { attemptTimeoutMs, Recorder, type RunContext, sleep, UnavailableError, type VerifiedNode } from './context.js'
import type { FaultyNetwork } from './fault-network.js'
import { FaultInjector, type FaultKind } from './faults.js'
import { type LoadOptions, RunClients } from './load.js'
import { Prng } from './prng.js'
import { CheckedRoom } from './room.js'
import { ViewMonitor } from './view-monitor.js'

/** The options of one `carillon verify` test run. Times are in milliseconds. */
export interface VerifyOptions extends Omit<LoadOptions, 'context' | 'random'> {
  /**
   * The nodes to test: `targets` lists nodes that are already running, and `plans` describes nodes that the test itself
   * starts and stops. `areOwn` is true if the running nodes have no other users and retain all messages.
   */
  readonly nodes:
    | { readonly targets: readonly VerifiedNode[]; readonly areOwn?: true }
    | { readonly plans: readonly (NodePlan & VerifiedNode)[]; readonly network?: FaultyNetwork | undefined }
  readonly tenant: string
  readonly token?: string | undefined
  readonly seed: string
  readonly durationMs: number
  readonly channels: number
  /** Faults to inject. Only possible for nodes that this run started. */
  readonly faults: readonly FaultKind[]
  readonly isOnJetStream?: boolean
  /** The path of a file to which the test writes its event log (every publish, delivery and fault). */
  readonly history?: string
  /** Interrupts the run. The result then covers only the events before the interruption. */
  readonly signal: AbortSignal
  /** Ends the load before `durationMs` has passed. Unlike with `signal`, the run is completed and checked in full. */
  readonly finish?: AbortSignal
  /** Further clients that a test runs against the same nodes, from before the first message until after the last. */
  readonly guests?: { start(context: RunContext): Promise<void>; end(): Promise<void> }
  onProgress?(progress: RunProgress): void
}

export interface RunProgress {
  readonly phase: 'starting' | 'running' | 'draining'
  /** How much of the test's `running` phase (load and faults) has passed, from 0 to 1. */
  readonly share: number
  readonly published: number
  readonly delivered: number
  readonly faults: number
}

const clusterFormationMs = 60_000
const progressMs = 250
/** How many characters of a node's most recent output are kept, to explain a crash. */
const maxOutputLength = 2000

const formatBusPath = (tenant: string): string => `/${encodeURIComponent(tenant)}/bus`

/**
 * Creates a random prefix for the test's channel names, so that they cannot collide with the channels of other users of
 * the cluster.
 */
const createPrefix = (): string => `verify-${randomBytes(6).toString('hex')}`

/** One execution of the `carillon verify` test against one cluster. */
class Verification {
  readonly #recorder: Recorder
  readonly #context: RunContext
  readonly #cluster: LocalCluster | undefined
  readonly #network: FaultyNetwork | undefined
  readonly #viewMonitor: ViewMonitor
  readonly #load: RunClients
  /**
   * The part of the test that checks presence. It runs only on nodes that the test has started itself, because the time
   * limits that it checks assume the default node options.
   */
  readonly #room: CheckedRoom | undefined
  readonly #random: Prng
  #phase: RunProgress['phase'] = 'starting'
  #runningSinceMs: number | undefined
  #faults: FaultInjector | undefined
  /** The last output of the first node that crashed. */
  #crash: string | undefined

  /** Creates the parts of the run without starting them, and writes the history's `start` record. */
  constructor(private readonly options: VerifyOptions) {
    const { nodes, tenant, token, seed } = options
    this.#random = new Prng(seed)
    this.#recorder = new Recorder(options.history)

    const targets = 'plans' in nodes ? nodes.plans : nodes.targets
    const room = createPrefix()
    const channels = Array.from({ length: options.channels }, (_, i) => `${room}-${i}`)
    const members = targets.filter(({ observes }) => !observes).map(({ name }) => name)
    const path = formatBusPath(tenant)
    this.#context = { targets, members, room, channels, path, token, recorder: this.#recorder, texts: new Map() }

    if ('plans' in nodes) {
      this.#cluster = new LocalCluster(nodes.plans, ({ name }) => this.#recordCrashes(name))
      this.#network = nodes.network
      this.#room = new CheckedRoom(this.#context, tenant, this.#random.fork('room'))
    }
    this.#viewMonitor = new ViewMonitor(this.#context)

    this.#recorder.add({
      type: 'start',
      format: 1,
      date: new Date().toISOString(),
      seed,
      own: 'plans' in nodes || nodes.areOwn === true,
      nodes: members,
      hasMajority: this.#hasMajority,
      planned: {
        messages: options.messages ?? Math.round((options.rate * options.durationMs) / 1000),
        faults: options.faults,
      },
      channels,
    })
    this.#load = new RunClients({ ...options, context: this.#context, random: this.#random })
  }

  /** True if the nodes need a majority of them to serve. One address of a running cluster may stand for several. */
  get #hasMajority(): boolean {
    const isSingleNode = 'plans' in this.options.nodes && this.#context.members.length === 1
    return !isSingleNode && !this.options.isOnJetStream
  }

  /** Starts the nodes, runs the load and the faults, stops everything again, and checks the recorded history. */
  async run(): Promise<Verdict> {
    const { onProgress, signal } = this.options
    const timer = setInterval(() => onProgress?.(this.#progress), progressMs)
    try {
      await this.#start()
      const stuck = await this.#runLoad()
      this.#recorder.add({ type: 'end', complete: !signal.aborted, stuck })
    } finally {
      clearInterval(timer)
      this.#load.halt()
      await this.#room?.close()
      await this.#viewMonitor.stop()
      await this.#cluster?.stop()
      this.#network?.close()
    }
    await this.#recorder.close()
    return checkHistory(this.#recorder.lines)
  }

  /**
   * Returns listeners for a node's process that record each unplanned exit as a `crash` fault, together with the node's
   * last output. The fault ends when the node is ready again.
   */
  #recordCrashes(node: string): ProcessEvents {
    const fault = { type: 'fault', fault: 'crash', node } as const
    let output = ''
    let isCrashed = false
    return {
      onLine: (line) => {
        output = `${output}${line}\n`.slice(-maxOutputLength)
      },
      onCrash: (ending) => {
        // Ctrl-C also reaches the nodes, so an exit after an interrupt is not a crash.
        if (this.options.signal.aborted) return
        const how = `${ending}: ${output.trim()}`
        this.#crash ??= `${node} crashed ${how}`
        this.#recorder.add({ ...fault, how, phase: 'begin' })
        isCrashed = true
      },
      onReady: () => {
        if (isCrashed) this.#recorder.add({ ...fault, phase: 'end' })
        isCrashed = false
      },
    }
  }

  /** The current phase and counters of the run, for the progress line. */
  get #progress(): RunProgress {
    const { published, delivered } = this.#load
    const share =
      this.#runningSinceMs === undefined
        ? 0
        : Math.min(1, (performance.now() - this.#runningSinceMs) / this.options.durationMs)
    return { phase: this.#phase, share, published, delivered, faults: this.#faults?.injected ?? 0 }
  }

  /**
   * Starts the run's own nodes, if it has any, and throws `UnavailableError` unless they form a cluster in time. Nodes
   * that were already running are not waited for.
   */
  async #start(): Promise<void> {
    this.#cluster?.start()
    this.#viewMonitor.start()
    const withinMs = this.#cluster ? clusterFormationMs : 0
    const stuck = await this.#viewMonitor.waitForOneView(withinMs, this.options.signal, () => this.#crash)
    if (stuck !== undefined && this.#cluster) throw new UnavailableError(stuck)
  }

  /**
   * Runs the workload and the faults for the requested time, then waits until the subscribers have read all messages.
   * Returns undefined, or a description of what did not finish in time.
   */
  async #runLoad(): Promise<string | undefined> {
    const { signal, durationMs, finish = signal } = this.options
    await this.options.guests?.start(this.#context)
    await this.#load.start(signal, await this.#allowsPatterns())
    this.#room?.start(durationMs)

    this.#phase = 'running'
    this.#runningSinceMs = performance.now()
    this.#faults = this.#createFaults()
    const injecting = this.#faults?.run()
    await sleep(durationMs, AbortSignal.any([signal, finish, this.#load.allPublished]))

    this.#faults?.stop()
    if (signal.aborted) this.#load.halt()
    await this.#load.stop()
    if (!signal.aborted) await injecting

    this.#phase = 'draining'
    if (signal.aborted) return undefined
    const membershipProblem = await this.#viewMonitor.waitForOneView(
      this.#cluster ? clusterFormationMs : durationMs,
      signal,
    )
    const readProblem = await this.#load.end(signal)
    await this.options.guests?.end()
    await this.#room?.converge(signal)
    return this.#faults?.stuck ?? membershipProblem ?? readProblem
  }

  /**
   * Tests whether the nodes accept wildcard subscriptions from the test's clients. A token permits them only if it has
   * the claim `patterns`.
   */
  async #allowsPatterns(): Promise<boolean> {
    const { targets, room, path, token } = this.#context
    if (token === undefined) return true
    const body = JSON.stringify({ patterns: [`${room}-*`], timeout: 0 })
    const request = { path: `${path}/poll`, body, token, timeoutMs: 4 * attemptTimeoutMs }
    return await requestNode(targets[0]?.url ?? '', request).then(
      () => true,
      (error) => !(error instanceof RefusedError),
    )
  }

  /** Creates the fault injector. Returns undefined if no faults were requested, or the run did not start the nodes. */
  #createFaults(): FaultInjector | undefined {
    const { faults: kinds } = this.options
    const cluster = this.#cluster
    if (!cluster || kinds.length === 0) return undefined
    return new FaultInjector({
      nodes: cluster.members,
      observers: cluster.observers,
      network: this.#network,
      kinds,
      mayOverlap: !this.#hasMajority,
      random: this.#random.fork('faults'),
      recorder: this.#recorder,
      viewMonitor: this.#viewMonitor,
    })
  }
}

/**
 * Publishes and subscribes on all nodes with all transports while injecting faults, then checks the history.
 * Throws `UnavailableError`, or an error of the history file.
 */
export const verify = (options: VerifyOptions): Promise<Verdict> => new Verification(options).run()

/** Returns the name of the node, or its host name if the node's status is not accessible. */
const fetchName = async (url: string, token: string | undefined): Promise<string> => {
  try {
    const { text } = await requestNode(url, { path: '/cluster', token, timeoutMs: attemptTimeoutMs })
    // Without the admin permission, the response has no node name, so fall back to the host name.
    const { name }: Partial<Status> = JSON.parse(text)
    return name ?? new URL(url).host
  } catch (error) {
    if (error instanceof RefusedError) return new URL(url).host
    throw error
  }
}

/**
 * Finds the names of the nodes, and checks that they let this run publish and subscribe. Throws `UnavailableError` if a
 * node is unreachable, and `RefusedError` if a node denies access.
 */
export const probe = (urls: readonly string[], tenant: string, token?: string): Promise<readonly VerifiedNode[]> => {
  const path = formatBusPath(tenant)
  const channel = createPrefix()
  const post = (url: string, route: string, body: object): Promise<unknown> =>
    requestNode(url, { path: `${path}/${route}`, body: JSON.stringify(body), token, timeoutMs: 4 * attemptTimeoutMs })
  const target = async (url: string): Promise<VerifiedNode> => {
    try {
      await post(url, 'poll', { channels: [channel], cursor: 'now', timeout: 0 })
      await post(url, 'publish', { channel, message: { n: 'probe' } })
      return { url, name: await fetchName(url, token) }
    } catch (error) {
      if (error instanceof RefusedError) throw error
      throw new UnavailableError(getErrorMessage(error), { cause: error })
    }
  }
  return Promise.all(urls.map(target))
}
