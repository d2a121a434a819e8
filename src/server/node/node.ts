// The life cycle of a node: a `NodeRuntime` assembles the parts, and starts, reloads and stops them in the right order.
// The parts are the loop that runs the engine, the transport that links it to other nodes, the client port and the
// monitor. `create-node.ts` constructs it.

import { setTimeout as sleep } from 'node:timers/promises'
import type { Logger } from 'pino'
import type { Purges } from '../../core/channels/purges.js'
import type { Revocations, TokenLimits } from '../../core/channels/revocations.js'
import type { Engine } from '../../core/engine.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { GaugeValues } from '../../core/metric-names.js'
import type { SharedSettings } from '../../core/peer-messages.js'
import type { Status } from '../../core/status.js'
import type { Input, Membership } from '../../core/step.js'
import { NodeError } from '../../shared/errors.js'
import type { Report } from '../../shared/report.js'
import { Surveys } from '../admin/inspect/surveys.js'
import type { Siblings } from '../admin/siblings.js'
import { ApiKeyAuthenticator } from '../auth/api-keys.js'
import type { Secrets } from '../auth/secrets.js'
import { type Authenticate, SessionAuthenticator } from '../auth/sessions.js'
import { describeSkew } from '../auth/signer-clock.js'
import { TokenAuthenticator } from '../auth/token-authenticator.js'
import type { ClusterTransport, CreateClusterTransport, Self } from '../cluster/transport.js'
import type { DefaultStateFile } from '../config/default-state-file.js'
import { type AuthLimits, accessSettingsFor, type Limits } from '../config/limits.js'
import { defaults, hasStateFile, type Options, parseTrytondUrl } from '../config/options.js'
import { withholdsPeerPort } from '../config/peer-port.js'
import { rereadSecrets } from '../config/secrets.js'
import { findTokenLimits, identifyCluster } from '../config/shared-settings.js'
import { planReload, type Reload } from '../config/sources.js'
import { checkAddress, isWildcard } from '../config/validate.js'
import type { Health, NodeHandle } from '../http/node-handle.js'
import { createBridges, type DatabaseBridge, TrytondAuthenticator } from '../protocols/tryton/index.js'
import { type Address, formatAddress, parseAddress } from '../runtime/address.js'
import { AlignedInterval, clock, random } from '../runtime/clock.js'
import { reservePort, resolveAddresses } from '../runtime/listening.js'
import { LoadMeter } from '../runtime/load-meter.js'
import { ClientPort } from './client-port.js'
import { Connectors } from './connectors.js'
import { endSubscribers, handOver, isOnlySource, noticeMs, releaseMs, reportDiscarded, waitUntil } from './drain.js'
import { LiveConfig } from './live-config.js'
import { createLogger, logReport, type ProgramLogger } from './logger.js'
import { type Capacity, MemoryBudget } from './memory-budget.js'
import { Monitor } from './monitor.js'
import { hasOwnLimit, openFilesLimit, processMemory } from './process-memory.js'
import { StateFile } from './state-file.js'
import { StepLoop } from './step-loop.js'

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

/** The engine's status, plus details of the node's configuration. */
export interface NodeStatus extends Status {
  /**
   * A short hash of the secret that this node uses with its peers. Operators compare it between nodes while they rotate
   * the secret.
   */
  readonly secret_fingerprint?: string
  /** The host that runs this node, if `--machine` names it. */
  readonly machine?: string
  /** How many users and messages fit into the node. */
  readonly capacity?: Capacity
  /** Present if the node holds bans or revocations, and has nowhere to save them. */
  readonly unsaved_revocations?: true
}

export interface NodeParts {
  readonly options: Options
  readonly limits: Limits
  readonly secrets: Secrets
  readonly createTransport: CreateClusterTransport
  readonly role?: ProcessRole | undefined
  readonly siblings?: Siblings
  /** The file in which the node saves its state, since the options name none. */
  readonly defaultStateFile?: DefaultStateFile | undefined
  /** True if the node runs inside an application, whose memory it must leave free. */
  readonly isEmbedded?: boolean
  /** Called when the node's readiness, configuration or token keys have changed. */
  readonly onChange?: () => void
  readonly logger?: ProgramLogger | undefined
  /** The embedding program's function that looks up clients' login sessions. It replaces the `auth` option. */
  readonly authenticate?: Authenticate | undefined
}

/** How often the node adapts its retention to the memory that is free, in milliseconds. */
const budgetCheckMs = 250

export class NodeRuntime implements NodeHandle {
  readonly config: LiveConfig
  readonly #budget: MemoryBudget
  #budgetTimer: AlignedInterval | undefined
  #log: Logger
  readonly #transport: ClusterTransport
  readonly #bridges: readonly DatabaseBridge[]
  readonly #authenticator: ApiKeyAuthenticator | undefined
  readonly #self: Self
  readonly #loop: StepLoop
  readonly #loadMeter = new LoadMeter()
  #engine: Engine | undefined
  #connectors: Connectors | undefined
  /** Base URL for clients. It is known once the ports are open. */
  url = ''
  /** Where the peer port listens. It is known once the ports are open. */
  peerPort: Address | undefined
  readonly http: ClientPort
  readonly monitor: Monitor
  readonly stateFile: StateFile | undefined
  readonly #parts: Pick<NodeParts, 'role' | 'siblings' | 'onChange' | 'authenticate' | 'defaultStateFile'>
  #reloading: Promise<unknown> = Promise.resolve()
  #wasReady = false
  /** The time until which a stopping node keeps serving, so that health checks can notice the stop. */
  #noticeEndMs: number | undefined
  #isDraining = false
  #closing: Promise<void> | undefined

  constructor({ options, limits, secrets, createTransport, logger, ...parts }: NodeParts) {
    const { role, siblings, onChange, authenticate } = parts
    this.#parts = parts
    this.config = new LiveConfig(options, secrets, onChange)
    this.#log = createLogger(options, logger)
    const report = (report: Report): void => this.report(report)
    const statePath = hasStateFile(options) ? options.stateFile : parts.defaultStateFile?.path
    this.stateFile = statePath ? new StateFile(statePath, report, !hasStateFile(options)) : undefined
    this.#authenticator = authenticate
      ? new ApiKeyAuthenticator([], new SessionAuthenticator(authenticate, { ...options, ...limits.auth }, report))
      : createAuthenticator({ ...options, ...limits.auth }, secrets, report)

    const hasMemoryLimit = hasOwnLimit(options.memoryLimit) && !parts.isEmbedded
    this.#budget = new MemoryBudget(limits, {
      ...processMemory(options.memoryLimit, role?.processes),
      openFiles: openFilesLimit(),
      hasMemoryLimit,
      automatic: { streaming: options.maxStreamingConnections === 0, connections: options.maxConnections === 0 },
      hasTls: secrets.tls !== undefined,
      retainsAll: options.retentionBytes === 0 && hasMemoryLimit,
      servingProcesses: role ? role.processes - 1 : 1,
    })
    const { http, core } = this.#budget.limits
    const surveys = new Surveys({
      self: this,
      status: () => this.#describeForSurvey(),
      send: (survey, to) => this.#transport.sendSurvey(survey, to),
      onFailure: (reason) => report({ event: 'survey_failed', detail: { reason } }),
    })
    this.http = new ClientPort({
      node: this,
      core,
      siblings,
      surveys,
      removeNode: siblings?.removeNode ?? ((id) => this.monitor.remove(id)),
      inspected: { surveys, stores: () => this.#readEngine()?.channels ?? [] },
      authenticator: this.#authenticator,
      options: Object.assign(http, { clusterIds: identifyCluster(options, secrets) }),
      adminListen: parseAddress(options.adminListen),
      healthListen: parseAddress(options.healthListen),
      tls: secrets.tls,
    })

    this.monitor = new Monitor(this, limits.monitor, siblings?.move ?? ((moves) => this.http.server.move(moves)))
    const bridged = { node: this, report, http, random }
    this.#bridges = createBridges(options.trytonListen, options.retentionSeconds * 1000, bridged)

    // Create this node's identity with a placeholder id and address. The real ones are filled in when the port for
    // other nodes is bound, before any of them can connect.
    this.#self = { id: '' as NodeId, name: options.name, address: options.advertise }
    this.#transport = createTransport({
      self: this.#self,
      secrets: this.config.peerSecrets,
      tls: secrets.tls,
      natsLogin: secrets.natsLogin,
      step: (input) => this.step(input),
      onSurvey: (from, survey) => surveys.receive(from, survey),
      report,
    })
    this.#loop = new StepLoop({
      transport: this.#transport,
      report,
      logError: (detail, event) => this.#log.error(detail, event),
      defer: (work, principal) => this.http.server.context.workQueue.defer(work, principal),
      afterSteps: (engine) => {
        this.#notifyChanges(engine)
        if (engine.needsLoad) this.step({ type: 'load', load: this.#loadMeter.measure() })
      },
    })
  }

  /** Resolves with the reason if this node has hit a fatal error and must be closed. See `StepLoop.failed`. */
  get failed(): Promise<string> {
    return this.#loop.failed
  }

  get hasFailed(): boolean {
    return this.#loop.hasFailed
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

  get ready(): boolean {
    return !this.draining && this.#engine?.ready === true
  }

  /** True if the node can take requests. A worker cannot while its main process is not ready. */
  get serves(): boolean {
    return this.#engine?.serves === true && this.#parts.siblings?.unready?.code !== 'not_ready'
  }

  get health(): Health {
    return this.#parts.siblings?.health ?? this.monitor.health
  }

  get draining(): boolean {
    return this.#isDraining || this.hasFailed
  }

  get revocations(): Revocations | undefined {
    return this.#engine?.revocations
  }

  get tokenLimits(): TokenLimits {
    const { members, observers = [] } = this.status()
    return findTokenLimits([this, ...members, ...observers])
  }

  get checkedWallMs(): number {
    return Math.max(Date.now(), this.#engine?.checkedWallMs ?? 0)
  }

  saveRevocations(): Promise<boolean | undefined> {
    if (this.stateFile) return this.stateFile.flush()
    return Promise.resolve(this.#othersSaveRevocations ? undefined : false)
  }

  get #othersSaveRevocations(): boolean {
    const isFollower = this.config.options.observe.length > 0 || this.#parts.role?.part === 'worker'
    return isFollower || this.#transport.savesRevocations === true
  }

  purgesOf(tenant: string): Purges | undefined {
    return this.#engine?.purgesOf(tenant)
  }

  get occupancy(): NodeHandle['occupancy'] {
    return this.#engine?.occupancy
  }

  get balances(): boolean {
    return this.config.options.balance === 'on'
  }

  get settings(): SharedSettings {
    return this.config.digest(this.http.isReachable && !this.#parts.authenticate)
  }

  /**
   * Returns the engine's status, with the counters, gauges and warnings of the node's other parts. Throws NodeError
   * while the node is starting.
   */
  status(): NodeStatus {
    const engine = this.#readEngine()?.status(clock.now())
    if (!engine) throw new NodeError('not_ready', 'the node is starting')
    const { skew, shortfall, lastingSkew, warnings: ofMonitor } = this.monitor
    const failure = this.stateFile?.failure
    const aheadMs = this.#authenticator?.signerAheadMs ?? 0
    const signerSkew = aheadMs > 0 ? describeSkew(aheadMs) : undefined
    const failures = [engine.warnings, failure, this.#connectors?.failures, signerSkew].flatMap((each) => each ?? [])
    const warnings = [...this.#transport.warnings, ...this.config.warnings, ...ofMonitor, ...failures]

    const feeds = this.#bridges.map((bridge) => bridge.status)
    const { secretFingerprint } = this.config
    const { machine } = this.config.options
    const unreached = engine.ready ? [] : (this.#transport.unreached ?? [])
    const hasRevocations = Boolean(this.revocations?.count)
    const hasUnsavedRevocations = hasRevocations && !this.stateFile && !this.#othersSaveRevocations
    return {
      ...engine,
      ...(hasUnsavedRevocations && { unsaved_revocations: true }),
      counters: { ...engine.counters, ...this.#transport.counters, ...this.#connectors?.counters },
      gauges: {
        ...engine.gauges,
        ...this.config.gauges,
        ...this.#connectors?.gauges,
        ...processGauges(),
        skew,
        failover_shortfall: shortfall,
        ...(failure && ({ state_file_failing: 1 } satisfies GaugeValues)),
      },
      ...(lastingSkew && { skew: lastingSkew }),
      ...(unreached.length > 0 && { unreached }),
      ...(machine !== '' && { machine }),
      capacity: this.#budget.capacity,
      node_internals: this.http.server.usesInternals,
      ...(warnings.length > 0 && { warnings }),
      ...(secretFingerprint && { secret_fingerprint: secretFingerprint }),
      ...(feeds.length > 0 && { feeds }),
    }
  }

  countJoins(tenant: string, memberships: readonly Membership[]): number {
    return this.#engine?.countJoins(tenant, memberships, clock.now()) ?? 0
  }

  report(report: Report): void {
    logReport(this.#log, report, (id) => this.#nameOf(id))
  }

  /**
   * Opens the client port and the peer port, and then creates the engine, which needs the actual port numbers. Until
   * then clients receive `not_ready`. With workers, the main process only reserves the client port, and each worker
   * opens it later.
   */
  async start(): Promise<void> {
    try {
      const client = parseAddress(this.config.options.listen)
      const addresses = client ? await resolveAddresses(client.host) : []
      const configuredPort = client?.port ?? 0
      const portToOpen =
        this.#parts.role?.part === 'member' ? await reservePort(configuredPort, addresses[0]) : configuredPort
      const { port } = await this.http.listen(this.#parts.role ? [] : addresses, portToOpen)
      // A node that is started twice should report its port, and not its state file.
      await this.stateFile?.open()
      this.#setIdentity(client && { ...client, port }, await this.#transport.listen())
      this.#startEngine()
    } catch (error) {
      await Promise.all([this.http.close(0), this.#transport.close(), this.stateFile?.close(false)])
      throw error
    }
  }

  /**
   * Reads the secret files again, and applies those options that can change at run time. If the promise rejects,
   * nothing has changed. Reloads run one at a time, so that an earlier reload cannot overwrite a later one.
   */
  reload(given: Options): Promise<void> {
    const reloaded = this.#reloading.then(async () => {
      const reload = planReload(this.config.options, given)
      const secrets = await rereadSecrets(reload.options, this.config.secrets)
      this.#transport.checkPeers?.(reload.options, listOtherMembers(this.status()))
      this.applyConfig(reload.options, secrets, reload)
    })
    this.#reloading = reloaded.catch(() => {})
    return reloaded
  }

  /** Applies a checked configuration without closing connections. Logs the options that need a restart. */
  applyConfig(options: Options, secrets: Secrets, { applied = [], pendingRestart = [] }: Partial<Reload> = {}): void {
    const files = this.config.replace(options, secrets)
    this.monitor.reloadedMs = performance.now()
    this.#parts.onChange?.()
    this.#log.level = options.logLevel
    this.#transport.applyConfig(secrets.tls, secrets.natsLogin)
    this.#transport.applyPeers?.(options)
    this.#authenticator?.applyConfig(secrets)

    // Accept the cluster's previous ids too. The id is derived from the cluster's secret, so a client that was idle
    // throughout a secret rotation knows only an old id.
    const clusterIds = [
      ...new Set(identifyCluster(options, secrets).concat(this.http.server.context.options.clusterIds)),
    ]
    this.http.applyConfig({ ...this.#budget.limits.http, ...accessSettingsFor(options), clusterIds }, secrets.tls)

    const detail = { taken: applied, changed_files: files, needs_restart: pendingRestart }
    if (pendingRestart.length > 0) this.#log.warn(detail, 'reloaded')
    else this.#log.info(detail, 'reloaded')
    this.#reportCertificates()
  }

  step(input: Input): void {
    this.#loop.step(input)
  }

  /**
   * Makes `/readyz` fail while the node keeps serving. Returns how many more milliseconds the node should keep serving,
   * so that health checks can notice the failure.
   */
  announceStop(): number {
    const { admin } = this.http
    const drainMs = this.config.options.drainTimeout * 1000
    const needsNotice = admin.isChecked && this.ready
    const waitMs = needsNotice ? Math.min(noticeMs, drainMs / 2) : 0
    this.#noticeEndMs ??= performance.now() + waitMs
    admin.isStopping = true
    this.#parts.onChange?.()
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

  /**
   * Performs the steps of `close` in order. All waits together end within the drain timeout, which only `handOver`
   * extends.
   */
  async #drain(): Promise<void> {
    let end = performance.now() + this.config.options.drainTimeout * 1000
    const leftMs = (): number => (this.hasFailed ? 0 : Math.max(0, end - performance.now()))
    const waitMs = this.announceStop()
    if (waitMs > 0) await sleep(waitMs)
    const connectorsClosed = this.#connectors?.close(leftMs() / 4)
    if (isOnlySource(this)) end += await handOver(this, leftMs() - releaseMs)

    this.#isDraining = true
    this.monitor.stop()
    for (const bridge of this.#bridges) bridge.close()

    // Publish the occupancy heartbeat `stopped`. Without it, the other processes would take this stop for a crash, and
    // report absent users as `unknown` for a minute. The heartbeat must be stored before the engine gets the input
    // `drain`, because the log refuses any retry after that.
    if (this.occupancy) this.occupancy.isStopping = true
    await waitUntil(() => this.occupancy?.mayLeave ?? true, leftMs() / 2)

    await endSubscribers(this.#engine?.waiting ?? 0, (input) => this.step(input), leftMs() / 2)
    await Promise.all([waitUntil(() => this.#loop.publishing === 0, leftMs()), connectorsClosed])

    this.step({ type: 'leave' })
    const isReleased = waitUntil(() => this.#engine?.hasLeft ?? true, Math.min(leftMs(), releaseMs))
    await Promise.all([this.http.close(leftMs()), isReleased])

    if (!this.stateFile && this.#engine) reportDiscarded(this, this.#engine)
    await this.#transport.close()
    this.#budgetTimer?.stop()
    this.#loop.close()
    await this.stateFile?.close(!this.hasFailed)
    this.report({ event: 'stopped' })
  }

  /**
   * Sets the name, peer address and client URL that this node advertises. If the client port listens on a wildcard such
   * as 0.0.0.0, the URL uses the host of the peer address.
   */
  #setIdentity(client: Address | undefined, peer: Address | undefined): void {
    const { options } = this.config
    // The port that a node opens only for its workers is no address of the node.
    const isForWorkers = withholdsPeerPort(options)
    this.peerPort = peer
    const address = options.advertise || (peer && !isForWorkers ? formatAddress(peer) : '')
    let forClients = ''
    if (client) {
      const usesPeerHost = isWildcard(client.host) && address !== ''
      forClients = formatAddress(usesPeerHost ? { ...client, host: checkAddress(address).host } : client)
    }

    const name = options.name || address || forClients
    Object.assign(this.#self, { name, address })
    const scheme = options.tlsCert === '' ? 'http' : 'https'
    this.url = options.url || (client ? `${scheme}://${forClients}` : '')
    this.#log = this.#log.child({ at: name })
  }

  /** Returns the engine for a read of its state. It first commits the messages that nobody has waited for. */
  #readEngine(): Engine | undefined {
    if (this.#engine) this.step({ type: 'read' })
    return this.#engine
  }

  /**
   * Creates the engine and restores its saved state. Then starts everything that needs it: the transport, the step
   * loop, the monitor, the connectors and the bridges to Tryton's databases.
   */
  #startEngine(): void {
    const { name, address, url } = this
    const isWorker = this.#parts.role?.part === 'worker'
    const { limits, reports } = this.#budget
    const role = { founder: this.#transport.isFounder, isWorker, hasUsers: this.#authenticator !== undefined }
    const engine = this.#transport.createEngine({ ...limits.core, name, address, url, ...role })
    if (engine.durable) this.stateFile?.start(engine.durable, this.config.options.cluster)
    this.#engine = engine
    this.#self.id = engine.id
    this.#authenticator?.enforce(engine.revocations)

    this.report({ event: 'started', detail: { id: engine.id, pid: process.pid, url, address } })
    // All processes of a node have the same budget, so only the main process logs it.
    if (!isWorker) {
      for (const report of [...reports, ...listDefaults(this.config.options, this.#parts)]) this.report(report)
    }
    this.#reportCertificates()

    this.#transport.start()
    this.#loop.start(engine)
    this.#updateRetention(engine)
    this.#budgetTimer = new AlignedInterval(() => this.#updateRetention(engine), budgetCheckMs)
    // Workers run no monitor, because the main process reports and balances for the whole node.
    if (!isWorker) {
      this.monitor.start()
      const listTenants = async (): Promise<readonly string[]> =>
        this.#transport.listTenants?.() ?? engine.channels.flatMap((channels) => channels.listTenants())
      this.#connectors = new Connectors(this.http.server, this.config, listTenants)
    }
    for (const bridge of this.#bridges) bridge.start()
  }

  /**
   * Returns the status of the whole node. With workers, that is a copy that may be a second old, so what it says about
   * leases is replaced by this process's own knowledge.
   */
  #describeForSurvey(): Status {
    const { status } = this.http.state()
    if (!this.#parts.siblings) return status
    const { excluded_members: _, ...whole } = status
    const { excluded_members, members } = this.status()
    return excluded_members ? { ...whole, members, excluded_members } : whole
  }

  /** Gives retained messages the memory that nothing else uses. */
  #updateRetention(engine: Engine): void {
    const retention = this.#budget.computeRetention(engine.measureMemory(), this.http.measureMemory())
    const { bytes, reclaimedBytes, spareSocketBytes } = retention
    this.http.server.connections.socketBuffers.spareBytes = spareSocketBytes
    if (bytes !== engine.retentionLimit || reclaimedBytes > 0) this.step({ type: 'retain', bytes, reclaimedBytes })
  }

  /** Notifies the other parts of the node of new revocations, and of a change of readiness. */
  #notifyChanges(engine: Engine): void {
    if (engine.revocations.changed.size > 0) this.http.server.confirmUsers(engine.revocations.changed)
    if (engine.ready === this.#wasReady) return
    this.#wasReady = engine.ready
    // Compute the node's health now, so that it is known before the node serves its first client.
    if (engine.ready && this.#parts.role?.part !== 'worker') this.monitor.announce()
    this.#parts.onChange?.()
  }

  #reportCertificates(): void {
    for (const reason of this.config.warnings) this.report({ event: 'certificate_expiring', detail: { reason } })
  }

  /** Returns the name of a node for a log line, or its id if the node is unknown. */
  #nameOf(id: string): string {
    const members = this.#engine?.status(clock.now()).members
    return members?.find((member) => member.id === id)?.name ?? id
  }
}

/** Returns the log events that say what a starting node has decided by itself. */
const listDefaults = (options: Options, parts: Pick<NodeParts, 'authenticate' | 'defaultStateFile'>): Report[] => {
  const reports: Report[] = []
  if (options.apiKey !== '' && options.apiKeyFile !== '') {
    const reason = `CARILLON_API_KEY (apiKey) is ignored: only the keys in ${options.apiKeyFile} apply, so add it there`
    reports.push({ event: 'api_key_ignored', detail: { reason } })
  }
  if (options.peerListen !== '' && withholdsPeerPort(options, parts.authenticate !== undefined)) {
    const reason = 'it would serve messages without a credential: set --secret-file to admit members and observers'
    const event = options.peerListen === defaults.peerListen ? 'peer_port_closed' : 'peer_listen_ignored'
    reports.push({ event, detail: { reason } })
  }

  const { path: file, similar = [] } = parts.defaultStateFile ?? {}
  if (file) reports.push({ event: 'state_file_chosen', detail: { file } })
  if (similar.length > 0) {
    const remedy = "if one of the similar files has this node's bans and last values, restart it with --state-file"
    reports.push({ event: 'state_file_new', detail: { file, similar, remedy } })
  }
  return reports
}

/** Returns the names of the other members that have not left, whether they are running or not. */
const listOtherMembers = ({ members }: Status): string[] =>
  members.filter(({ self, state }) => !self && state !== 'left').map(({ name }) => name)

/** Returns the uptime and the resident memory of this process. */
const processGauges = (): GaugeValues => {
  const uptime: GaugeValues = { uptime_seconds: Math.round(process.uptime()) }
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
