// The adapter between the core and NATS JetStream. It carries out the core's requests (open, read, store, fetch,
// announce) with the NATS client, and passes each result back to the core as an event. It makes no decisions, and
// retries only the connection itself. `create-node.ts` loads it if `--jetstream` is given.
import { setTimeout as sleep } from 'node:timers/promises'
import type { JetStreamManager } from '@nats-io/jetstream'
import type { NatsConnection } from '@nats-io/transport-node'
import { Engine } from '../../core/engine.js'
import { JetStreamLog } from '../../core/jetstream/jetstream-log.js'
import type { LogEvent, LogRequest } from '../../core/jetstream-messages.js'
import type { NodeId } from '../../core/log/node-id.js'
import type { CoreOptions } from '../../core/options.js'
import type { Survey } from '../../core/peer-messages.js'
import type { Effect } from '../../core/step.js'
import { clock, random } from '../../runtime/clock.js'
import { messageOf } from '../../runtime/error-message.js'
import type { Tls } from '../../runtime/tls.js'
import type { Backend, BackendOptions, CreateBackend, NatsLogin } from '../backend.js'
import { decode, encode } from '../wire/codec.js'
import { decodeAnnouncement, encodeAnnouncement } from './codec.js'
import { StreamConsumer } from './consumer.js'
import {
  connectionOptions,
  type JetStreamOptions,
  loadNats,
  type Nats,
  type NatsAccess,
  type NatsSecrets,
  requestMs,
} from './nats.js'
import { fetchPage } from './pages.js'
import {
  type DatabaseResult,
  formatAnnouncementSubject,
  formatStreamName,
  formatSurveySubject,
  type NatsStoreRequest,
  openStream,
  store,
  streamFrom,
} from './streams.js'

/** Pause before the next attempt if the first connection fails. */
const retryMs = 1000
/** How long a stopping node waits for the NATS server to receive the announcement that the node is leaving. */
const flushMs = 300

interface JetStreamDependencies extends BackendOptions {
  readonly nats: Nats
  readonly options: JetStreamOptions
}

/**
 * The backend for NATS JetStream. It sends the core's requests to NATS and reports the results back. All decisions are
 * left to the core.
 */
class JetStreamBackend implements Backend {
  readonly counters = {}
  readonly warnings = []
  readonly founds = true
  readonly #dependencies: JetStreamDependencies
  readonly #consumers = new Map<string, StreamConsumer>()
  #secrets: NatsSecrets
  #connection: NatsConnection | undefined
  #manager: JetStreamManager | undefined
  #isConnected = false
  #closed = false
  #timer: NodeJS.Timeout | undefined

  constructor(dependencies: JetStreamDependencies) {
    this.#dependencies = dependencies
    this.#secrets = dependencies
  }

  /** Nodes on JetStream have no peers, so there is no peer port. */
  async listen(): Promise<undefined> {}

  /** Applies reloaded certificates and credentials. An open connection is kept; the next connection uses them. */
  applyConfig(tls: Tls | undefined, natsLogin?: NatsLogin): void {
    this.#secrets = { tls, natsLogin }
  }

  engine(options: CoreOptions): Engine {
    return new Engine({ options, random, now: clock.now(), Log: JetStreamLog })
  }

  begin(): void {
    void this.#connect()
  }

  carryOut(effect: Effect): void {
    if (effect.type === 'log') this.#ask(effect.request)
  }

  /** Passes on no question of another node, because NATS has already delivered it to all. */
  survey(survey: Survey, to?: NodeId): void {
    if (to || survey.asker === this.#dependencies.self.id)
      this.#publish(formatSurveySubject(this.#prefix, to), encode(survey))
  }

  #publish(subject: string, bytes: Uint8Array): void {
    // Check `isClosed()` as well as our own flag, because the NATS client may have closed the connection without
    // having reported that yet.
    if (this.#isConnected && !this.#connection?.isClosed()) this.#connection?.publish(subject, bytes)
  }

  #heard(event: LogEvent): void {
    this.#dependencies.step({ type: 'log', event })
  }

  /** Connects to NATS, and retries until that succeeds. */
  async #connect(): Promise<void> {
    const { nats, options } = this.#dependencies
    try {
      const connection = await nats.transport.connect(connectionOptions(options, nats, () => this.#secrets))
      if (this.#closed) await connection.close()
      else await this.#start(connection)
    } catch (error) {
      if (this.#closed) return
      this.#disconnected(messageOf(error))
      this.#timer = setTimeout(() => void this.#connect(), retryMs)
    }
  }

  async #start(connection: NatsConnection): Promise<void> {
    const { nats } = this.#dependencies
    this.#connection = connection
    this.#manager = await nats.jetstream.jetstreamManager(connection, { checkAPI: false, timeout: requestMs })
    connection.subscribe(formatAnnouncementSubject(this.#prefix), {
      callback: (error, message) => {
        const announcement = error ? undefined : decodeAnnouncement(message.data)
        if (announcement) this.#heard({ type: 'heard', announcement })
      },
    })
    for (const to of [undefined, this.#dependencies.self.id])
      connection.subscribe(formatSurveySubject(this.#prefix, to), {
        callback: (error, message) => {
          const survey = error ?? decode(message.data)
          if (!(survey instanceof Error) && survey.type === 'survey')
            this.#dependencies.surveyed?.(survey.asker, survey)
        },
      })
    void this.#watch(connection)
    this.#connected()
  }

  async #watch(connection: NatsConnection): Promise<void> {
    for await (const status of connection.status()) {
      if (this.#closed) return
      if (status.type === 'disconnect') this.#disconnected(`the connection to ${status.server} is lost`)
      if (status.type === 'reconnect') this.#connected()
    }
    if (this.#closed) return
    this.#disconnected('the connection is closed')
    this.#timer = setTimeout(() => void this.#connect(), retryMs)
  }

  #connected(): void {
    this.#isConnected = true
    const server = this.#connection?.info?.server_name ?? ''
    this.#dependencies.report({ event: 'log_connected', detail: { server } })
    this.#heard({ type: 'connected' })
  }

  #disconnected(reason: string): void {
    if (this.#isConnected || !this.#connection)
      this.#dependencies.report({ event: 'jetstream_disconnected', detail: { why: reason } })
    this.#isConnected = false
    for (const consumer of this.#consumers.values()) consumer.close()
    this.#consumers.clear()
    // Give the core a generic reason. Clients see it in error responses, so it must not reveal the addresses of the
    // NATS servers.
    this.#heard({ type: 'away', reason: 'there is no connection; see jetstream_disconnected in the log of the node' })
  }

  async close(): Promise<void> {
    this.#closed = true
    this.#isConnected = false
    clearTimeout(this.#timer)
    for (const consumer of this.#consumers.values()) consumer.close()
    await Promise.race([this.#connection?.flush().catch(() => {}), sleep(flushMs)])
    await this.#connection?.close().catch(() => {})
  }

  #ask(request: LogRequest): void {
    switch (request.type) {
      case 'open':
        void this.#open(request)
        break
      case 'close':
        this.#consumers.get(request.database)?.close()
        this.#consumers.delete(request.database)
        break
      case 'read':
        void this.#read(request)
        break
      case 'store':
        void this.#store(request)
        break
      case 'fetch':
        void this.#fetch(request)
        break
      case 'announce':
        this.#publish(formatAnnouncementSubject(this.#prefix), encodeAnnouncement(request.announcement))
        break
      default:
        request satisfies never
    }
  }

  /** Runs a request and reports its result or failure to the core. */
  async #try(
    database: string,
    act: () => Promise<DatabaseResult>,
    failed: (reason: string) => DatabaseResult,
  ): Promise<void> {
    let result: DatabaseResult
    try {
      if (!this.#isConnected) throw new Error('there is no connection to NATS')
      result = await act()
    } catch (error) {
      result = failed(messageOf(error))
    }
    if (!this.#closed) this.#heard({ database, ...result } as LogEvent)
  }

  get #prefix(): string {
    return this.#dependencies.options.jetstreamPrefix
  }

  async #open(request: Extract<LogRequest, { type: 'open' }>): Promise<void> {
    const { options } = this.#dependencies
    await this.#try(
      request.database,
      async () => ({ type: 'opened', stream: await openStream(this.#access, options, request) }),
      (reason) => ({ type: 'open_failed', reason }),
    )
  }

  async #read({ database, epoch, from }: Extract<LogRequest, { type: 'read' }>): Promise<void> {
    this.#consumers.get(database)?.close()
    const broken = (reason: string): DatabaseResult => ({ type: 'broken', epoch, reason })
    await this.#try(
      database,
      async () => {
        const stream = formatStreamName(this.#prefix, database)
        const emit = (result: DatabaseResult) => this.#heard({ database, ...result } as LogEvent)
        const consumer = new StreamConsumer({
          ...this.#access,
          stream,
          database,
          from,
          on: {
            arrived: (messages) => emit({ type: 'arrived', epoch, messages }),
            idle: (delivery) => emit({ type: 'idle', epoch, delivery }),
            broken: (reason) => emit(broken(reason)),
          },
        })
        this.#consumers.set(database, consumer)
        const start = await consumer.start()
        // Look up the stream's id again, because the stream may have been deleted and recreated since it was opened.
        const { id } = streamFrom(await this.#access.manager.streams.info(stream))
        setImmediate(() => consumer.release())
        return { type: 'reading', epoch, stream: id, ...start }
      },
      broken,
    )
  }

  get #access(): NatsAccess {
    const { nats } = this.#dependencies
    if (!this.#connection || !this.#manager) throw new Error('there is no connection to NATS')
    return { nats, connection: this.#connection, manager: this.#manager }
  }

  async #store(request: NatsStoreRequest): Promise<void> {
    const { database, ticket } = request
    await this.#try(
      database,
      () => store(this.#access, this.#prefix, request),
      // Report the failure as definite (`sure`). This callback runs only if the request was never sent, so NATS cannot
      // have stored the message.
      (reason) => ({ type: 'store_failed', ticket, reason, sure: true }),
    )
  }

  async #fetch(request: Extract<LogRequest, { type: 'fetch' }>): Promise<void> {
    const { database, fetch } = request
    const { pageBytes, jetstreamPrefix: prefix } = this.#dependencies.options
    const bytes = Math.min(pageBytes, request.bytes ?? pageBytes)
    await this.#try(
      database,
      async () => ({ type: 'fetched', fetch, page: await fetchPage({ ...this.#access, ...request, prefix, bytes }) }),
      (reason) => ({ type: 'fetch_failed', fetch, reason }),
    )
  }
}

/** Loads the optional NATS packages, and returns the factory of the JetStream backend. */
export const loadJetStream = async (options: JetStreamOptions): Promise<CreateBackend> => {
  const nats = await loadNats()
  return (dependencies) => new JetStreamBackend({ ...dependencies, nats, options })
}
