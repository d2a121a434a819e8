// Connects the engine, which does no I/O, to the outside world. A `NodeRuntime` owns the engine, the backend that links
// it to other nodes, and the client port. It passes network events to the engine one at a time, and carries out the
// actions (effects) that the engine returns. It also starts, reloads and stops the node. `create-node.ts` constructs
// it.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Logger } from 'pino'
import { Surveys } from '../admin/inspect/surveys.js'
import type { Siblings } from '../admin/siblings.js'
import { ApiKeyAuthenticator } from '../auth/api-keys.js'
import { computeFingerprint, RemoteKeys } from '../auth/keys.js'
import type { Secrets } from '../auth/secrets.js'
import { type Authenticate, SessionAuthenticator } from '../auth/sessions.js'
import { TokenAuthenticator } from '../auth/token-authenticator.js'
import type { Backend, CreateBackend, Self } from '../backend/backend.js'
import { type AuthLimits, accessSettingsFor, type Limits } from '../config/limits.js'
import type { Options } from '../config/options.js'
import { rereadSecrets } from '../config/secrets.js'
import { digestSettings, identifyCluster } from '../config/shared-settings.js'
import { planReload, type Reload } from '../config/sources.js'
import { checkAddress, isWildcard } from '../config/validate.js'
import type { Revocations } from '../core/channels/revocations.js'
import type { Engine } from '../core/engine.js'
import { BusError } from '../core/errors.js'
import type { NodeId } from '../core/log/node-id.js'
import { detachMessage } from '../core/log/record-store.js'
import type { Report } from '../core/report.js'
import type { Status } from '../core/status.js'
import type { Effect, Input, Membership } from '../core/step.js'
import type { NodeHandle, ResultHandler, Standing } from '../http/bus.js'
import { parseTrytondUrl, TrytondAuthenticator } from '../protocols/tryton/authenticator.js'
import { createBridges, type DatabaseBridge } from '../protocols/tryton/database-bridge.js'
import { type Address, formatAddress, parseAddress } from '../runtime/address.js'
import { clock, random, WakeTimer } from '../runtime/clock.js'
import { messageOf } from '../runtime/error-message.js'
import { reservePort, resolveAddresses } from '../runtime/listening.js'
import { type CertificateEnd, certificateEnds, certificateWarnings } from '../runtime/tls.js'
import { ClientPort } from './client-port.js'
import { createLogger, logReport, type ProgramLogger } from './logger.js'
import { fitToMemory, type MemoryBudget, processMemory } from './memory-budget.js'
import { Monitor } from './monitor.js'

/**
 * The role of one process in a node with `--workers`. The main process (`member`) takes part in the cluster, and serves
 * no clients. Each `worker` copies messages from the main process, and serves clients on a port that all workers share.
 */
export type ProcessRole =
  | { readonly part: 'member'; readonly processes: number }
  | {
      readonly part: 'worker'
      readonly processes: number
      /** The peer address of the main process, from which this worker copies messages. */
      readonly member: string
    }

const checkMs = 20

/** A stopping node ends its polls and streams gradually, on average one in this many milliseconds. */
const subscriberMs = 5
/** A stopping node ends its polls and streams in groups that are this many milliseconds apart. */
const groupMs = 50

/** The engine's status, plus details of the node's configuration. */
export interface NodeStatus extends Status {
  /**
   * A short hash of the secret that this node uses with its peers. Operators compare it between nodes while they rotate
   * the secret.
   */
  readonly secretFingerprint?: string
  readonly minMembers?: number
}

const fingerprintLength = 6

const gauges = { '--tls-cert': 'tls_cert_seconds', '--peer-ca': 'peer_ca_seconds' } as const

/**
 * The most long polls that are answered before other work gets a turn. Answering this many takes a few milliseconds.
 */
const answersMax = 500

/**
 * How long a stopping node waits for the other nodes to agree on a membership without it. Until then, it keeps
 * acknowledging their messages.
 */
const releaseMs = 2000

/**
 * How long a stopping node keeps serving after `/readyz` has begun to fail, so that a health check that runs every
 * second notices in time.
 */
const noticeMs = 1500

const incompleteHandover =
  'the last member stops before a joining node has copied its messages, so they are lost: wait until the new node is ready, or raise --drain-timeout'

export interface NodeParts {
  readonly options: Options
  readonly limits: Limits
  readonly secrets: Secrets
  readonly createBackend: CreateBackend
  readonly role?: ProcessRole | undefined
  readonly siblings?: Siblings
  /** Called when the node's readiness, configuration or token keys have changed. */
  readonly onChange?: () => void
  readonly logger?: ProgramLogger | undefined
  /** The embedding program's function that looks up clients' login sessions. It replaces the `auth` option. */
  readonly authenticate?: Authenticate | undefined
}

/**
 * Runs one engine: passes it socket events as inputs, and carries out the actions (effects) that it returns.
 * 1. The engine is never re-entered. Inputs that arise during a call (a step) are queued until that call ends.
 * 2. Inputs that arrive before the engine exists are queued, too.
 * 3. If a request's handler throws, the other effects are still carried out. If the engine throws, the node stops: see
 *    `failed`.
 */
export class NodeRuntime implements NodeHandle {
  #options: Options
  readonly #budget: MemoryBudget
  #log: Logger
  readonly #backend: Backend
  readonly #bridges: readonly DatabaseBridge[]
  readonly #authenticator: ApiKeyAuthenticator | undefined
  readonly #self: Self
  readonly #wakeTimer = new WakeTimer(() => this.#wake())
  #queuedInputs: Input[] = []
  #engine: Engine | undefined
  #stepping = false
  #closed = false
  #url = ''
  readonly http: ClientPort
  readonly monitor: Monitor
  readonly #siblings: Siblings | undefined
  readonly #role: ProcessRole | undefined
  readonly #hasOwnAuthentication: boolean
  /** True after the engine has thrown an error, which means a bug. The engine is not called again after that. */
  hasFailed = false
  #certificateEnds: readonly CertificateEnd[] = []
  /** The number of publishes that have not been answered yet. A stopping node waits for it to reach zero. */
  #publishing = 0
  /**
   * The secrets that authenticate peers. The backend keeps a reference to this array, so a reload changes it in place.
   */
  readonly #peerSecrets: Uint8Array[] = []
  #secrets: Secrets = { secrets: [], apiKeys: [] }
  #reloading: Promise<unknown> = Promise.resolve()
  #settings: { readonly checksAccess: boolean; readonly digests: ReadonlyMap<string, number> } | undefined
  #wasReady = false
  readonly #onChange: NodeParts['onChange']
  /** The time until which a stopping node keeps serving, so that health checks can notice the stop. */
  #noticeEndMs: number | undefined
  #isDraining = false
  #closing: Promise<void> | undefined
  #reportFailure: (why: string) => void = () => {}
  /** Resolves with the reason if this node cannot continue. The owner should then close it. */
  readonly failed = new Promise<string>((resolve) => {
    this.#reportFailure = resolve
  })

  constructor({ options, limits, secrets, createBackend, role, siblings, onChange, logger, authenticate }: NodeParts) {
    this.#siblings = siblings
    this.#onChange = onChange
    this.#options = options
    this.#role = role
    this.#take(secrets)
    this.#log = createLogger(options, logger)
    const report = (report: Report): void => this.report(report)
    this.#authenticator = authenticate
      ? new ApiKeyAuthenticator([], new SessionAuthenticator(authenticate, { ...options, ...limits.auth }, report))
      : createAuthenticator({ ...options, ...limits.auth }, secrets, report)
    this.#budget = fitToMemory(limits, processMemory(role?.processes))
    const { http } = this.#budget.limits
    const surveys = new Surveys({
      self: this,
      status: () => this.http.state().status,
      send: (survey, to) => this.#backend.survey(survey, to),
      failed: (reason) => report({ event: 'survey_failed', detail: { reason } }),
    })
    this.http = new ClientPort({
      bus: this,
      siblings,
      removeNode: siblings?.removeNode ?? ((id) => this.monitor.remove(id)),
      inspected: { surveys, stores: () => this.#engine?.channels ?? [] },
      authenticator: this.#authenticator,
      options: Object.assign(http, { clusterIds: identifyCluster(options, secrets) }),
      adminListen: parseAddress(options.adminListen),
      tls: secrets.tls,
    })
    this.#hasOwnAuthentication = authenticate !== undefined
    this.monitor = new Monitor(this, limits.monitor, siblings?.move ?? ((moves) => this.http.server.move(moves)))
    const bridged = { bus: this, report, http, random }
    this.#bridges = createBridges(options.trytonListen, options.retentionSeconds * 1000, bridged)
    // The id and address are placeholders here. They are filled in when the peer port is bound, before any peer can
    // connect.
    this.#self = { id: '' as NodeId, name: options.name, address: options.advertise }
    this.#backend = createBackend({
      self: this.#self,
      secrets: this.#peerSecrets,
      tls: secrets.tls,
      natsLogin: secrets.natsLogin,
      step: (input) => this.step(input),
      surveyed: (from, survey) => surveys.receive(from, survey),
      report,
    })
  }

  get id(): NodeId {
    return this.#self.id
  }

  get name(): string {
    return this.#self.name
  }

  get address(): string {
    return this.#self.address
  }

  /** Base URL for clients. */
  get url(): string {
    return this.#url
  }

  get ready(): boolean {
    return !this.hasFailed && this.#engine?.ready === true
  }

  /** True if the node can take requests. A worker cannot while its main process is not ready. */
  get serves(): boolean {
    return this.#engine?.serves === true && this.#siblings?.unready?.code !== 'not_ready'
  }

  get standing(): Standing {
    return this.#siblings?.standing ?? this.monitor.standing
  }

  get draining(): boolean {
    return this.#isDraining
  }

  get revocations(): Revocations | undefined {
    return this.#engine?.revocations
  }

  get balances(): boolean {
    return this.#options.balance === 'on'
  }

  get settings(): ReadonlyMap<string, number> {
    const checksAccess = this.http.isReachable && !this.#hasOwnAuthentication
    // Cache the hashes of the settings. The monitor asks for them every second, and one setting, the list of revoked
    // tokens, may be megabytes long.
    if (this.#settings?.checksAccess !== checksAccess)
      this.#settings = { checksAccess, digests: digestSettings(this.#options, this.#secrets, checksAccess) }
    return this.#settings.digests
  }

  /** The options and secret files in effect. The main process passes them to its workers. */
  get configuration(): { readonly options: Options; readonly files: Secrets['files'] } {
    return { options: this.#options, files: this.#secrets.files }
  }

  get remoteKeys(): RemoteKeys | undefined {
    const { jwt } = this.#secrets
    return jwt instanceof RemoteKeys ? jwt : undefined
  }

  status(): NodeStatus {
    if (!this.#engine) throw new BusError('not_ready', 'the node is starting')
    const now = clock.now()
    const engine = this.#engine.status(now)
    const { skew, shortfall, lastingSkew, warnings: ofMonitor } = this.monitor
    const warnings = [...this.#backend.warnings, ...certificateWarnings(this.#certificateEnds, now.wall), ...ofMonitor]
    const seconds = this.#certificateEnds.map(({ option, endMs }) => [
      gauges[option],
      Math.round((endMs - now.wall) / 1000),
    ])
    const feeds = this.#bridges.map((bridge) => bridge.status)
    const [secret] = this.#peerSecrets
    return {
      ...engine,
      counters: { ...engine.counters, ...this.#backend.counters },
      gauges: {
        ...engine.gauges,
        ...Object.fromEntries(seconds),
        ...processGauges(),
        skew,
        failover_shortfall: shortfall,
      },
      ...(lastingSkew && { skew: lastingSkew }),
      minMembers: this.#options.minMembers,
      nodeInternals: this.http.server.usesInternals,
      ...(warnings.length > 0 && { warnings }),
      ...(secret && { secretFingerprint: computeFingerprint(secret).slice(0, fingerprintLength) }),
      ...(feeds.length > 0 && { feeds }),
    }
  }

  countJoins(database: string, memberships: readonly Membership[]): number {
    return this.#engine?.countJoins(database, memberships, clock.now()) ?? 0
  }

  report(report: Report): void {
    logReport(this.#log, report, (id) => this.#nameOf(id))
  }

  /**
   * Stops the node after a bug has left the engine in an unknown state, in which it might deliver messages in the wrong
   * order. The node behaves as if it had crashed, which the other nodes and all clients are designed to survive.
   */
  #fail(error: unknown): void {
    this.hasFailed = true
    this.#closed = true
    this.#isDraining = true
    this.#log.error({ err: error }, 'node_failed')
    this.#reportFailure(`the node stops because of a bug in Carillon; please report it: ${messageOf(error)}`)
  }

  /**
   * Opens the client port and the peer port, and then creates the engine, which needs the actual port numbers. Until
   * then clients receive `not_ready`. With workers, the main process only reserves the client port, and each worker
   * opens it later.
   */
  async start(): Promise<void> {
    try {
      const client = parseAddress(this.#options.listen)
      const addresses = client ? await resolveAddresses(client.host) : []
      const given = client?.port ?? 0
      const wanted = this.#role?.part === 'member' ? await reservePort(given, addresses[0]) : given
      const { port } = await this.http.listen(this.#role ? [] : addresses, wanted)
      this.#setIdentity(client && { ...client, port }, await this.#backend.listen())
      this.#startEngine()
    } catch (error) {
      await Promise.all([this.http.close(0), this.#backend.close()])
      throw error
    }
  }

  /**
   * Reads the secret files again, and applies those options that can change at run time. If the promise rejects,
   * nothing has changed. Reloads run one at a time, so that an earlier reload cannot overwrite a later one.
   */
  reload(given: Options): Promise<void> {
    const reloaded = this.#reloading.then(async () => {
      const reload = planReload(this.#options, given)
      this.applyConfig(reload.options, await rereadSecrets(reload.options, this.#secrets), reload)
    })
    this.#reloading = reloaded.catch(() => {})
    return reloaded
  }

  /** Applies a checked configuration without closing connections. Logs the options that need a restart. */
  applyConfig(options: Options, secrets: Secrets, { taken = [], left = [] }: Partial<Reload> = {}): void {
    const files = [...(secrets.files ?? [])].flatMap(([file, text]) =>
      this.#secrets.files?.get(file) === text ? [] : file,
    )
    this.#options = options
    this.#take(secrets)
    this.monitor.reloadedMs = performance.now()
    this.#onChange?.()
    this.#log.level = options.logLevel
    this.#backend.applyConfig(secrets.tls, secrets.natsLogin)
    this.#authenticator?.applyConfig(secrets)
    // Keep the former ids, because a client that was idle throughout a rotation of the secret knows no other.
    const clusterIds = [
      ...new Set(identifyCluster(options, secrets).concat(this.http.server.context.options.clusterIds)),
    ]
    this.http.applyConfig({ ...this.#budget.limits.http, ...accessSettingsFor(options), clusterIds }, secrets.tls)
    this.#log[left.length > 0 ? 'warn' : 'info']({ taken, changed_files: files, needs_restart: left }, 'reloaded')
    this.#reportCertificates()
  }

  #take(secrets: Secrets): void {
    const known = this.remoteKeys?.known
    this.#secrets = secrets
    this.#settings = undefined
    this.#peerSecrets.splice(0, this.#peerSecrets.length, ...secrets.secrets)
    this.#certificateEnds = secrets.tls ? certificateEnds(secrets.tls) : []
    this.remoteKeys?.adopt(known)
    if (this.remoteKeys) this.remoteKeys.onKnown = () => this.#onChange?.()
  }

  step(input: Input): void {
    // Ignore inputs after the node has closed. Sockets still report their closing then, and handling that would restart
    // the engine's timer.
    if (this.#closed) return
    if (input.type === 'publish') this.#publishing++
    if (this.#engine && !this.#stepping) this.#run(this.#engine, input)
    else this.#queuedInputs.push(this.#engine ? input : keepable(input))
  }

  /**
   * Makes `/readyz` fail while the node keeps serving. Returns how many more milliseconds the node should keep serving,
   * so that health checks can notice the failure.
   */
  announceStop(): number {
    const { admin } = this.http
    const waitMs = admin.isChecked && this.ready ? Math.min(noticeMs, (this.#options.drainTimeout * 1000) / 2) : 0
    this.#noticeEndMs ??= performance.now() + waitMs
    admin.isStopping = true
    this.#onChange?.()
    return this.#noticeEndMs - performance.now()
  }

  /**
   * Stops the node gracefully. It announces the stop, refuses new requests, ends all subscriptions, waits for pending
   * publishes until the drain timeout, and leaves the cluster. Publishes at other nodes continue meanwhile. Further
   * calls return the same promise.
   */
  close(): Promise<void> {
    this.#closing ??= this.#drain()
    return this.#closing
  }

  /** True if another node is joining, and no other member could give it the messages. */
  get #isOnlySource(): boolean {
    const others = this.ready ? this.status().members.filter(({ self }) => !self) : []
    const hasSuccessor = others.some(({ state, ready }) => state === 'apart' && !ready)
    return hasSuccessor && !others.some(({ state, ready }) => state === 'alive' && ready)
  }

  #setIdentity(client: Address | undefined, peer: Address | undefined): void {
    const { name, address, url } = advertisedAddressOf(this.#options, client, peer)
    Object.assign(this.#self, { name, address })
    this.#url = url
    this.#log = this.#log.child({ at: name })
  }

  #startEngine(): void {
    const { name, address } = this.#self
    const own = {
      name,
      address,
      url: this.#url,
      founder: this.#backend.founds,
      isWorker: this.#role?.part === 'worker',
    }
    const { limits, report } = this.#budget
    const engine = this.#backend.engine({ ...limits.core, ...own })
    this.#engine = engine
    this.#self.id = engine.id
    this.#authenticator?.enforce(engine.revocations)
    this.#log.info({ id: engine.id, pid: process.pid, url: this.#url, address }, 'started')
    if (report) this.report(report)
    this.#reportCertificates()
    this.#backend.begin()
    this.#run(engine, { type: 'tick' })
    // Workers run no monitor, because the main process reports and balances for the whole node.
    if (!own.isWorker) this.monitor.start()
    for (const bridge of this.#bridges) bridge.start()
  }

  #reportCertificates(): void {
    for (const reason of certificateWarnings(this.#certificateEnds, clock.now().wall))
      this.report({ event: 'certificate_ends', detail: { reason } })
  }

  /** Returns the name of a node for a log line, or its id if the node is unknown. */
  #nameOf(id: string): string {
    const members = this.#engine?.status(clock.now()).members
    return members?.find((member) => member.id === id)?.name ?? id
  }

  /** Passes one input to the engine, and then, in order, all inputs that were queued meanwhile. */
  #run(engine: Engine, first: Input): void {
    let now = clock.now()
    this.#stepping = true
    try {
      for (const effect of engine.step(first, now)) this.#execute(effect)
      // Handle the queued inputs. Carrying out their effects may append more to the array, and this loop handles those
      // too.
      for (const input of this.#queuedInputs) {
        now = clock.now()
        for (const effect of engine.step(input, now)) this.#execute(effect)
      }
      if (!this.#wakeTimer.isDue) this.#wakeTimer.set(engine.wakeAt, now.ms)
    } catch (error) {
      this.#fail(error)
      return
    } finally {
      this.#stepping = false
      if (this.#queuedInputs.length > 0) this.#queuedInputs = []
    }
    if (engine.revocations.changed.size > 0) this.http.server.confirmUsers(engine.revocations.changed)
    if (engine.ready === this.#wasReady) return
    this.#wasReady = engine.ready
    // A node must know its standing before it answers its first client.
    if (engine.ready && this.#role?.part !== 'worker') this.monitor.announce()
    this.#onChange?.()
  }

  #wake(): void {
    const engine = this.#engine
    if (!engine || this.#closed) return
    const { ms } = clock.now()
    if (engine.wakeAt <= ms) this.step({ type: 'tick' })
    else this.#wakeTimer.set(engine.wakeAt, ms)
  }

  #execute(effect: Effect): void {
    switch (effect.type) {
      case 'answer':
        this.#answer(effect)
        break
      case 'push':
      case 'deferred':
        this.#push(effect)
        break
      case 'refuse':
      case 'subscribed':
      case 'catching_up':
        this.#settle(effect.subscriber, effect)
        break
      case 'published':
        this.#publishing--
        this.#settle(effect.publisher, effect)
        break
      case 'report':
        this.report(effect.report)
        break
      case 'stop':
        if (effect.isBroken) throw new Error(effect.reason)
        this.#reportFailure(effect.reason)
        break
      default:
        this.#backend.carryOut(effect)
    }
  }

  /**
   * Delivers a result of the engine to the subscriber or publisher that waits for it. The cast is safe, because all
   * subscribers and publishers implement `ResultHandler`.
   */
  #settle(handler: object, effect: Effect): void {
    try {
      ;(handler as ResultHandler).settle(effect)
    } catch (error) {
      this.#log.error({ err: error, effect: effect.type }, 'response_failed')
    }
  }

  /**
   * Answers long polls in batches. Thousands may wait for the same message, and other requests must be served in
   * between.
   */
  #answer(effect: Extract<Effect, { type: 'answer' }>, from = 0): void {
    const { subscribers } = effect
    const end = Math.min(subscribers.length, from + answersMax)
    for (let i = from; i < end; i++) this.#settle(subscribers[i] as object, effect)
    if (end < subscribers.length) this.http.server.context.workQueue.defer(() => this.#answer(effect, end))
  }

  /**
   * Sends messages to streams. This duplicates `#settle` on purpose: here the call to `settle` only ever gets `Stream`
   * objects, so it stays monomorphic and V8 can inline it.
   */
  #push(effect: Extract<Effect, { type: 'push' | 'deferred' }>): void {
    for (const subscriber of effect.subscribers)
      try {
        ;(subscriber as ResultHandler).settle(effect)
      } catch (error) {
        this.#log.error({ err: error, effect: effect.type }, 'response_failed')
      }
  }

  async #drain(): Promise<void> {
    const end = performance.now() + this.#options.drainTimeout * 1000
    const leftMs = (): number => (this.hasFailed ? 0 : Math.max(0, end - performance.now()))
    const waitMs = this.announceStop()
    if (waitMs > 0) await sleep(waitMs)
    // The only ready member lets a joining node finish its copy, because all messages would otherwise be lost.
    if (this.#isOnlySource) await waitUntil(() => !this.#isOnlySource, leftMs() - releaseMs)
    if (this.#isOnlySource) this.report({ event: 'handover_incomplete', detail: { reason: incompleteHandover } })
    this.#isDraining = true
    this.monitor.stop()
    for (const bridge of this.#bridges) bridge.close()
    await endSubscribers(this.#engine?.waiting ?? 0, (input) => this.step(input), leftMs() / 2)
    await waitUntil(() => this.#publishing === 0, leftMs())
    this.step({ type: 'leave' })
    const isReleased = waitUntil(() => this.#engine?.hasLeft ?? true, Math.min(leftMs(), releaseMs))
    await Promise.all([this.http.close(leftMs()), isReleased])
    await this.#backend.close()
    this.#closed = true
    this.#wakeTimer.clear()
    this.#log.info('stopped')
  }
}

/** Resolves when the condition holds, or after `limitMs`. */
const waitUntil = async (condition: () => boolean, limitMs: number): Promise<void> => {
  const untilMs = performance.now() + limitMs
  while (!condition() && performance.now() < untilMs) await sleep(checkMs)
}

/**
 * Returns the name, peer address and client URL that this node advertises. If the client port listens on a wildcard
 * such as 0.0.0.0, the URL uses the host of the peer address.
 */
const advertisedAddressOf = (
  options: Options,
  client: Address | undefined,
  peer: Address | undefined,
): { readonly name: string; readonly address: string; readonly url: string } => {
  const address = options.advertise || (peer ? formatAddress(peer) : '')
  if (!client) return { name: options.name || address, address, url: options.url }
  const host = isWildcard(client.host) && address ? checkAddress(address).host : client.host
  const scheme = options.tlsCert === '' ? 'http' : 'https'
  const url = options.url || `${scheme}://${formatAddress({ host, port: client.port })}`
  return { name: options.name || address || formatAddress({ host, port: client.port }), address, url }
}

/**
 * Ends the polls and streams of a stopping node a few at a time, within `limitMs`. Ending them all together would flood
 * the other nodes with reconnecting clients.
 */
const endSubscribers = async (count: number, step: (input: Input) => void, limitMs: number): Promise<void> => {
  for (let left = Math.min(count * subscriberMs, limitMs) / groupMs; left > 1; left--) {
    step({ type: 'drain', share: 1 / left })
    await sleep(groupMs)
  }
  step({ type: 'drain' })
}

/**
 * Returns a version of an input that is safe to queue. The messages of a publish are copied, because they point into
 * the socket's read buffer, which is about to be reused.
 */
export const keepable = (input: Input): Input =>
  input.type === 'publish' ? { ...input, messages: input.messages.map(detachMessage) } : input

const processGauges = (): Status['gauges'] => {
  const uptime = { uptime_seconds: Math.round(process.uptime()) }
  try {
    return { ...uptime, resident_bytes: process.memoryUsage.rss() }
  } catch {
    // Leave out the memory size if it is unavailable. On Linux, `memoryUsage` reads a file, which fails when the
    // process has run out of file descriptors.
    return uptime
  }
}

/** Creates the authenticator that the options ask for. Returns undefined if everyone may publish and subscribe. */
export const createAuthenticator = (
  options: Options & AuthLimits,
  secrets: Secrets,
  report: (report: Report) => void,
): ApiKeyAuthenticator | undefined => {
  const { jwt, tls, apiKeys } = secrets
  const url = parseTrytondUrl(options.auth)
  const users =
    url === undefined
      ? jwt && new TokenAuthenticator(options, jwt, secrets, report)
      : new TrytondAuthenticator(url, options, tls !== undefined, report)
  return users && new ApiKeyAuthenticator(apiKeys, users)
}
