// The adapter between the core and NATS JetStream. It carries out the core's requests (see `LogRequest`) with the
// NATS client, and passes each result back to the core as an event. It makes no decisions, and retries only the
// connection itself and a save that has met another one. `create-node.ts` loads it if `--jetstream` is given.
import { setTimeout as sleep } from 'node:timers/promises'
import type { StreamInfo } from '@nats-io/jetstream'
import type { NatsConnection } from '@nats-io/transport-node'
import { LRUCache } from 'lru-cache'
import { describeTenant, revocationTenant, valueTenantOf } from '../../../core/channels/names.js'
import { Engine } from '../../../core/engine.js'
import { JetStreamLog } from '../../../core/jetstream/jetstream-log.js'
import type { EphemeralBroadcast, LogEvent, LogRequest } from '../../../core/jetstream-messages.js'
import type { NodeId } from '../../../core/log/node-id.js'
import type { CounterValues } from '../../../core/metric-names.js'
import type { CoreOptions } from '../../../core/options.js'
import type { Survey } from '../../../core/peer-messages.js'
import type { Effect } from '../../../core/step.js'
import { getErrorMessage } from '../../../shared/error-message.js'
import { clock, random } from '../../runtime/clock.js'
import type { Tls } from '../../runtime/tls.js'
import type { ClusterTransport, ClusterTransportOptions, CreateClusterTransport, NatsLogin } from '../transport.js'
import { decode, encode } from '../wire/codec.js'
import { decodeAnnouncement, decodeBroadcast, encodeAnnouncement, encodeBroadcast } from './codec.js'
import { JetStreamConsumer } from './consumer.js'
import { DisconnectCause } from './disconnect-cause.js'
import { erase } from './erase.js'
import {
  checkVersion,
  connectionOptions,
  describeConnectError,
  isPermanent,
  isUngreeted,
  type JetStreamOptions,
  loadNats,
  type Nats,
  type NatsAccess,
  type NatsSecrets,
  requestMs,
} from './nats.js'
import { fetchPage, loadPage } from './pages.js'
import { chooseReplicas, UnderReplicatedStreams } from './replicas.js'
import {
  formatAnnouncementSubject,
  formatEphemeralSubject,
  formatStreamName,
  formatSurveySubject,
  openStream,
  store,
  type TenantResult,
} from './streams.js'
import { listTenants } from './tenants.js'
import { restoreValues, saveValues } from './values.js'

/** The delay before the next attempt if the initial connection to NATS fails. */
const retryMs = 1000
/** How long a stopping node waits for the NATS server to receive the announcement that the node is leaving. */
const flushMs = 300
/**
 * How long the node remembers that NATS has refused a request for a reason that only an operator can fix, such as a
 * missing permission. During that time, the node shows a warning, and does not log the refusal again. If NATS has
 * denied the update of a JetStream stream, the node does not try another.
 */
const deniedMs = 60_000
/** How often a node checks that each NATS server still has its consumers. */
const probeMs = 200
/** The interval at which JetStream streams with too few replicas are checked again. */
const recheckMs = 2000

/** The name under which a refusal is logged that concerns no single tenant. */
const allTenants = '*'

/** A request from the core to NATS for which the core expects a result. */
type RequestWithResult = Exclude<LogRequest, { type: 'announce' | 'ephemeral' | 'close' }>

interface JetStreamDependencies extends ClusterTransportOptions {
  readonly nats: Nats
  readonly options: JetStreamOptions
}

/**
 * The transport for NATS JetStream. It sends the core's requests to NATS and reports the results back. All decisions
 * are left to the core.
 */
class JetStreamTransport implements ClusterTransport {
  readonly counters: CounterValues = {}
  readonly isFounder = true
  readonly #dependencies: JetStreamDependencies
  readonly #consumers = new Map<string, JetStreamConsumer>()
  readonly #denied = new LRUCache<string, true>({ max: 100, ttl: deniedMs })
  /** The latest lasting refusal for each tenant. */
  readonly #refused = new LRUCache<string, string>({ max: 10, ttl: deniedMs })
  readonly #underReplicated: UnderReplicatedStreams
  /** See `ClusterTransport`. The option applies only until the node has seen the JetStream stream that holds the bans. */
  savesRevocations: boolean
  #secrets: NatsSecrets
  #connection: NatsConnection | undefined
  /** The NATS connection and its API clients. Undefined while this node is not connected. */
  #access: NatsAccess | undefined
  #closed = false
  #timer: NodeJS.Timeout | undefined
  #probeTimer: NodeJS.Timeout | undefined
  #recheckTimer: NodeJS.Timeout | undefined

  constructor(dependencies: JetStreamDependencies) {
    this.#dependencies = dependencies
    this.#secrets = dependencies
    this.savesRevocations = dependencies.options.jetstreamStorage === 'file'
    this.#underReplicated = new UnderReplicatedStreams(dependencies.options.jetstreamReplicas, (reason) =>
      dependencies.report({ event: 'jetstream_few_replicas', detail: { reason } }),
    )
  }

  get warnings(): readonly string[] {
    const replicas = chooseReplicas(this.#connection, this.#dependencies.options.jetstreamReplicas)
    const unsafe = checkVersion(this.#connection, replicas)
    const denied = [...this.#denied.keys()].map((subject) => `the NATS user lacks the permission for ${subject}`)
    return unsafe ? [unsafe] : [...denied, ...this.#refused.values(), ...this.#underReplicated.warnings]
  }

  #onOpened(info: StreamInfo): void {
    this.#underReplicated.check(info)
    const { name, storage } = info.config
    if (name === formatStreamName(this.#prefix, valueTenantOf(revocationTenant)))
      this.savesRevocations = storage === 'file'
  }

  /** Nodes on JetStream have no peers, so there is no peer port. */
  async listen(): Promise<undefined> {}

  /** Applies reloaded certificates and credentials. An open connection is kept; the next connection uses them. */
  applyConfig(tls: Tls | undefined, natsLogin?: NatsLogin): void {
    this.#secrets = { tls, natsLogin }
  }

  async listTenants(): Promise<readonly string[]> {
    if (!this.#access) throw new Error('there is no connection to NATS')
    return await listTenants(this.#access, this.#prefix)
  }

  createEngine(options: CoreOptions): Engine {
    return new Engine({ options, random, now: clock.now(), Log: JetStreamLog })
  }

  start(): void {
    void this.#connect()
    this.#probeTimer = setInterval(() => this.#probe(), probeMs)
    this.#recheckTimer = setInterval(() => {
      if (this.#access) void this.#underReplicated.recheck(this.#access)
    }, recheckMs)
  }

  /**
   * Probes one consumer on each NATS server, so that the cost does not grow with the number of tenants. If that
   * consumer is gone, probes the server's other consumers too.
   */
  #probe(): void {
    const consumers = [...this.#consumers.values()]
    const samples = new Map(consumers.map((each) => [each.server, each]))
    for (const [server, sample] of samples) {
      if (!server) continue
      void sample.probe().then((isDeleted) => {
        if (!isDeleted) return
        const others = consumers.filter((each) => each.server === server)
        for (const each of others) void each.probe()
      })
    }
  }

  /** Carries out a request that the core has for NATS. Effects of other types are ignored. */
  execute(effect: Effect): void {
    if (effect.type !== 'log') return
    const { request } = effect
    if (request.type === 'announce')
      this.#publish(formatAnnouncementSubject(this.#prefix), encodeAnnouncement(request.announcement))
    else if (request.type === 'ephemeral') this.#broadcast(request.broadcast)
    else if (request.type === 'close') this.#closeConsumer(request.tenant)
    else void this.#runAndReport(request)
  }

  /**
   * Publishes a survey reply, or a survey query that this node has started. Queries from other nodes are not forwarded,
   * because NATS has already delivered them to every node.
   */
  sendSurvey(survey: Survey, to?: NodeId): void {
    if (to || survey.asker === this.#dependencies.self.id)
      this.#publish(formatSurveySubject(this.#prefix, to), encode(survey))
  }

  /** Sends ephemeral messages in parts that fit into `max_payload`. A single message that does not fit is dropped. */
  #broadcast({ from, messages }: EphemeralBroadcast): void {
    const bytes = encodeBroadcast({ from, messages })
    if (bytes.length <= this.#maxPayload) {
      this.#publish(formatEphemeralSubject(this.#prefix), bytes)
    } else if (messages.length > 1) {
      const half = Math.ceil(messages.length / 2)
      this.#broadcast({ from, messages: messages.slice(0, half) })
      this.#broadcast({ from, messages: messages.slice(half) })
    }
  }

  #publish(subject: string, bytes: Uint8Array): void {
    // Check `isClosed()` as well as our own state, because the NATS client may have closed the connection without
    // having reported that yet.
    const connection = this.#access?.connection
    if (!connection || connection.isClosed()) return
    // The NATS client would throw, which would stop the node.
    if (bytes.length <= this.#maxPayload) connection.publish(subject, bytes)
    else this.#reportRefused(allTenants, `${bytes.length} bytes for ${subject} exceed max_payload of NATS`)
  }

  #notifyCore(event: LogEvent): void {
    this.#dependencies.step({ type: 'log', event })
  }

  /** Connects to NATS, and retries until that succeeds. The attempt after a silent server begins with TLS. */
  async #connect(handshakeFirst = false): Promise<void> {
    const { nats, options } = this.#dependencies
    try {
      const connection = await nats.transport.connect(
        connectionOptions(options, nats, () => this.#secrets, handshakeFirst),
      )
      if (this.#closed) await connection.close()
      else await this.#setUpConnection(connection)
    } catch (error) {
      this.#connectLater(describeConnectError(error), isUngreeted(error))
    }
  }

  #connectLater(reason: string, handshakeFirst = false): void {
    if (this.#closed) return
    this.#onDisconnect(reason)
    // Without a connection, each failed attempt is logged, such as one with a password that NATS no longer accepts.
    this.#connection = undefined
    this.#timer = setTimeout(() => void this.#connect(handshakeFirst), retryMs)
  }

  /**
   * Sets up a new NATS connection: subscribes to what other nodes send, and tells the core that NATS is reachable.
   */
  async #setUpConnection(connection: NatsConnection): Promise<void> {
    const { nats } = this.#dependencies
    this.#connection = connection
    const manager = await nats.jetstream.jetstreamManager(connection, { checkAPI: false, timeout: requestMs })

    connection.subscribe(formatAnnouncementSubject(this.#prefix), {
      callback: (error, message) => {
        const announcement = error ? undefined : decodeAnnouncement(message.data)
        if (announcement) this.#notifyCore({ type: 'announcement', announcement })
      },
    })

    connection.subscribe(formatEphemeralSubject(this.#prefix), {
      callback: (error, message) => {
        const broadcast = error ? undefined : decodeBroadcast(message.data)
        if (broadcast) this.#notifyCore({ type: 'ephemeral', broadcast })
      },
    })

    // Surveys arrive as queries for all nodes, and as replies for this one.
    for (const to of [undefined, this.#dependencies.self.id]) {
      connection.subscribe(formatSurveySubject(this.#prefix, to), {
        callback: (error, message) => {
          if (error) return
          const survey = decode(message.data)
          if (survey instanceof Error || survey.type !== 'survey') return
          this.#dependencies.onSurvey?.(survey.asker, survey)
        },
      })
    }

    const access: NatsAccess = {
      nats,
      connection,
      manager,
      denied: this.#denied,
      onOpened: (info) => this.#onOpened(info),
      log: (report) => this.#dependencies.report(report),
    }
    void this.#watchConnection(access)
    this.#onConnect(access)
  }

  /** Reports disconnects, reconnects and refusals. Connects anew if the NATS client closes the connection. */
  async #watchConnection(access: NatsAccess): Promise<void> {
    const cause = new DisconnectCause(access.connection)
    for await (const status of access.connection.status()) {
      if (this.#closed) return
      cause.observe(status)
      if (status.type === 'disconnect') this.#onDisconnect(`the connection to ${status.server} is lost: ${cause.text}`)
      if (status.type === 'reconnect') this.#onConnect(access)
      if (status.type === 'error' && status.error instanceof access.nats.transport.PermissionViolationError)
        this.#reportDenied(status.error.subject.replace(/\.[^.]+$/, '.*'))
      if (status.type === 'error' && /maximum subscriptions/i.test(status.error.message))
        this.#reportRefused(allTenants, `${status.error.message}: raise max_subscriptions of NATS`)
    }
    this.#connectLater('the connection is closed')
  }

  /** Logs that the NATS user lacks the permission for a subject, unless that was logged recently. */
  #reportDenied(subject: string): void {
    if (this.#denied.has(subject)) return
    this.#denied.set(subject, true)
    this.#dependencies.report({ event: 'jetstream_denied', detail: { subject } })
  }

  /** Logs that NATS has refused a request for the tenant `name`, unless a refusal for it was logged recently. */
  #reportRefused(name: string, reason: string): void {
    if (this.#refused.has(name)) return
    const tenant = describeTenant(name)
    this.#refused.set(name, `JetStream refuses a request for ${tenant} (${reason})`)
    this.#dependencies.report({ event: 'jetstream_refused', detail: { tenant, reason } })
  }

  /** Logs that the connection to NATS is up, and tells the core that it may send requests. */
  #onConnect(access: NatsAccess): void {
    this.#access = access
    const server = access.connection.info?.server_name ?? ''
    this.#dependencies.report({ event: 'log_connected', detail: { server } })
    this.#notifyCore({ type: 'connected' })
  }

  /** Logs the loss of the connection, closes all consumers, and tells the core that NATS is unreachable. */
  #onDisconnect(reason: string): void {
    if (this.#access || !this.#connection)
      this.#dependencies.report({ event: 'jetstream_disconnected', detail: { reason } })
    this.#access = undefined
    for (const tenant of this.#consumers.keys()) this.#closeConsumer(tenant)
    // Give the core a generic reason. Clients see it in error responses, so it must not reveal the addresses of the
    // NATS servers.
    this.#notifyCore({
      type: 'disconnected',
      reason: 'there is no connection; see jetstream_disconnected in the log of the node',
    })
  }

  /** Stops all timers and consumers, waits briefly for NATS to receive what was sent, and closes the connection. */
  async close(): Promise<void> {
    this.#closed = true
    this.#access = undefined
    clearTimeout(this.#timer)
    clearInterval(this.#probeTimer)
    clearInterval(this.#recheckTimer)
    for (const consumer of this.#consumers.values()) consumer.close()
    await Promise.race([this.#connection?.flush().catch(() => {}), sleep(flushMs)])
    await this.#connection?.close().catch(() => {})
  }

  #closeConsumer(tenant: string): void {
    this.#consumers.get(tenant)?.close()
    this.#consumers.delete(tenant)
  }

  /** Runs a request and reports its result or failure to the core. */
  async #runAndReport(request: RequestWithResult): Promise<void> {
    const report = (result: TenantResult): void => {
      if (!this.#closed) this.#notifyCore({ tenant: request.tenant, ...result })
    }
    let result: TenantResult
    try {
      if (!this.#access) throw new Error('there is no connection to NATS')
      result = await this.#run(this.#access, request, report)
    } catch (error) {
      if (isPermanent(error)) this.#reportRefused(request.tenant, error.message)
      result = createFailure(request, getErrorMessage(error))
    }

    if (result.type === 'saved' && result.refused) {
      for (const reason of result.refused.values()) this.#reportRefused(request.tenant, reason)
    }
    if (result.type === 'store_failed' && result.code === 'quota_exceeded')
      this.#reportRefused(request.tenant, result.reason)
    report(result)
  }

  /**
   * Runs a request against NATS and resolves with its result. A `read` request continues afterwards, and passes its
   * later events to `report`.
   */
  async #run(
    access: NatsAccess,
    request: RequestWithResult,
    report: (event: TenantResult) => void,
  ): Promise<TenantResult> {
    const { options } = this.#dependencies
    const prefix = this.#prefix
    switch (request.type) {
      case 'open':
        return { type: 'opened', stream: await openStream(access, options, request) }
      case 'read': {
        this.#closeConsumer(request.tenant)
        const consumer = new JetStreamConsumer({ ...access, ...request, prefix, report })
        this.#consumers.set(request.tenant, consumer)
        return await consumer.start()
      }
      case 'load':
        // A consumer that the core has abandoned would keep delivering the backlog.
        this.#closeConsumer(request.tenant)
        return await loadPage(access, options, request)
      case 'store':
        return await store(access, prefix, request)
      case 'save':
        return await saveValues(access, options, request)
      case 'restore':
        this.#closeConsumer(request.tenant)
        return await restoreValues(access, options, request)
      case 'erase':
        return await erase(access, prefix, request)
      case 'fetch': {
        const bytes = Math.min(options.maxPageBytes, request.maxBytes ?? options.maxPageBytes)
        const page = await fetchPage({ ...access, ...request, prefix, maxBytes: bytes })
        return { type: 'fetched', fetch: request.fetch, page }
      }
    }
  }

  get #maxPayload(): number {
    return this.#connection?.info?.max_payload ?? Number.POSITIVE_INFINITY
  }

  get #prefix(): string {
    return this.#dependencies.options.jetstreamPrefix
  }
}

/** Returns the event that tells the core that this request has failed. */
const createFailure = (request: RequestWithResult, reason: string): TenantResult => {
  if (request.type === 'open') return { type: 'open_failed', reason }
  if ('epoch' in request) return { type: 'broken', epoch: request.epoch, reason }
  if (request.type === 'save') return { type: 'saved', ticket: request.ticket, failure: reason }
  if (request.type === 'erase') return { type: 'erased', failure: reason }
  if (request.type === 'fetch') return { type: 'fetch_failed', fetch: request.fetch, reason }
  // The failure is definite (`sure`), because `store` rejects only if the request was never sent, so NATS cannot have
  // stored the message.
  return { type: 'store_failed', ticket: request.ticket, reason, sure: true }
}

/** Loads the optional NATS packages, and returns the factory of the JetStream transport. */
export const loadJetStream = async (options: JetStreamOptions): Promise<CreateClusterTransport> => {
  const nats = await loadNats()
  return (dependencies) => new JetStreamTransport({ ...dependencies, nats, options })
}
