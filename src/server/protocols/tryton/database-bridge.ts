// Publishes the bus messages that trytond sends through PostgreSQL's `NOTIFY` (`--tryton-listen`).
import { hash, randomUUID } from 'node:crypto'
import { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type pg from 'pg'
import { detachBlock } from '../../../core/log/block.js'
import type { NewMessage } from '../../../core/log/record.js'
import type { NewEphemeral } from '../../../core/peer-messages.js'
import type { FeedStatus } from '../../../core/status.js'
import { getErrorMessage } from '../../../shared/error-message.js'
import { NodeError } from '../../../shared/errors.js'
import { EphemeralPublishes } from '../../http/ephemeral-publishes.js'
import type { HttpOptions } from '../../http/limits.js'
import { JsonReader } from '../../json/reader.js'
import { computeReconnectMs, createPgClient } from '../../runtime/postgres.js'
import { itemFields, toNewMessage } from '../publishing.js'
import { PublishQueue, type PublishQueueDependencies, publishQueueDefaults } from './publish-queue.js'

export const databaseBridgeDefaults = {
  connectMs: 10_000,
  /** The interval between the queries that check whether the PostgreSQL connection is alive. */
  checkMs: 10_000,
  /** The interval between test notifications, which prove that the connection receives what other sessions send. */
  probeMs: 60_000,
  /** How long PostgreSQL may take to respond to a query, or to deliver a test notification. */
  responseTimeoutMs: 10_000,
  /** How long a node that starts to listen waits for another node to say that it has been listening. */
  coverMs: 1000,
  /**
   * The maximum time since the last successful health check of the PostgreSQL connection. After a longer time, for
   * example because the process was suspended, the connection is dropped along with its unread notifications. Other
   * nodes have already published those, and their idempotency keys may have expired, so publishing them now could
   * create duplicates.
   */
  staleMs: 150_000,
  queue: publishQueueDefaults,
  reconnectMs: { first: 100, max: 10_000 },
}

export type DatabaseBridgeOptions = typeof databaseBridgeDefaults

export interface DatabaseBridgeDependencies extends Pick<PublishQueueDependencies, 'node' | 'report'> {
  readonly http: HttpOptions
  readonly random: () => number
  readonly options: DatabaseBridgeOptions
}

/** The PostgreSQL channel on which trytond sends its bus messages with NOTIFY. */
const channel = 'bus'
const probeChannel = 'carillon_probe'
/**
 * A node that starts to listen sends `askPrefix` and an id on `probeChannel`. A node that is already listening replies
 * with `coveredPrefix` and that id.
 */
const askPrefix = 'ask '
const coveredPrefix = 'covered '
const probeLost =
  'a test notification did not arrive: connect to the primary server directly, or through a pooler in session mode'

/** Keeps the server from closing a session that only listens. Before PostgreSQL 14, the setting does not exist. */
const disableIdleTimeout = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'idle_session_timeout'"

/** Returns the database name from a PostgreSQL URL. Clients use the same name as the tenant in their request paths. */
const parseDatabase = (url: string): string => decodeURIComponent(new URL(url).pathname.slice(1))

/** Parses a notification's JSON payload, which has the form of a publish with one channel and one message. */
export const readNewMessage = (body: Buffer, database: string, options: HttpOptions): NewMessage => {
  const context = { options, tenant: database }
  const item = itemFields.readBody(new JsonReader(body, options), context)
  // trytond gives each message an id, which becomes its idempotency key instead of being refused.
  if (item.message) {
    item.key ??= item.message.ownId ?? undefined
    item.message = { ...item.message, ownId: undefined }
  }
  return toNewMessage(item, context)
}

/** Calls `send`, and resolves with true if `listener` receives the payload `expected` within `waitMs` after that. */
const awaitNotification = async (
  listener: pg.Client,
  expected: string,
  send: () => Promise<void>,
  waitMs: number,
): Promise<boolean> => {
  const arrival = Promise.withResolvers<boolean>()
  const onNotification = ({ payload }: pg.Notification): void => {
    if (payload === expected) arrival.resolve(true)
  }
  listener.on('notification', onNotification)
  try {
    await send()
    return await Promise.race([arrival.promise, sleep(waitMs, false, { ref: false })])
  } finally {
    listener.off('notification', onNotification)
  }
}

/**
 * Publishes the notifications of one Tryton database, which trytond sends with PostgreSQL's NOTIFY when a transaction
 * commits. The payload has the form of a publish: `{"channel":…,"message":{…,"message_id":…}}`. The message id is the
 * idempotency key, so a message is published once, however many nodes listen. A lost connection is retried forever;
 * notifications sent meanwhile reach only the other nodes. If no node was listening, subscribers receive a gap.
 */
export class DatabaseBridge {
  readonly database: string
  readonly #url: string
  readonly #dependencies: DatabaseBridgeDependencies
  readonly #queue: PublishQueue
  readonly #ephemeralPublishes: EphemeralPublishes
  /**
   * The socket of the current PostgreSQL connection. Each connection has a new socket, and events from earlier sockets
   * are ignored.
   */
  #socket: Socket | undefined
  /** When PostgreSQL last responded to a query, or when the connection was opened if there has been no response yet. */
  #aliveMs = 0
  #state: FeedStatus['state'] = 'connecting'
  #failures = 0
  #losses = 0
  #received = 0
  #refused = 0
  #lastLoss: string | undefined
  /** The timer for the periodic connection checks or, while disconnected, for the next attempt to connect. */
  #timer: NodeJS.Timeout | undefined
  #probeTimer: NodeJS.Timeout | undefined

  constructor(url: string, dependencies: DatabaseBridgeDependencies) {
    const { node, report, options } = dependencies
    this.#url = url
    this.#dependencies = dependencies
    this.database = parseDatabase(url)
    this.#ephemeralPublishes = new EphemeralPublishes(dependencies.http)
    this.#queue = new PublishQueue({
      node,
      report,
      now: () => performance.now(),
      tenant: this.database,
      options: options.queue,
    })
  }

  start(): void {
    void this.#connect()
  }

  close(): void {
    this.#queue.close()
    this.#hangUp()
  }

  get status(): FeedStatus {
    const { published, duplicates, dropped, size: waiting } = this.#queue
    const counts = { heard: this.#received, refused: this.#refused, published, duplicates, dropped, waiting }
    const lost = this.#lastLoss === undefined ? {} : { last_loss: this.#lastLoss }
    return { database: this.database, state: this.#state, losses: this.#losses, ...counts, ...lost }
  }

  /**
   * Connects to PostgreSQL, proves that notifications arrive, and then listens for trytond's messages and starts the
   * periodic checks. Any failure schedules a new attempt. After each wait, it stops if the socket has been replaced.
   */
  async #connect(): Promise<void> {
    const socket = new Socket()
    this.#socket = socket
    this.#state = 'connecting'
    this.#aliveMs = performance.now()
    try {
      const client = await this.#createClient(socket)
      if (socket !== this.#socket) return
      await client.connect()

      // Send a test notification before any other statement. The test fails behind a pooler that shares sessions, where
      // the later statements would change the sessions of other applications.
      await this.#query(client, `LISTEN "${probeChannel}"`)
      await this.#probe(client, socket)
      if (socket !== this.#socket) return

      await this.#query(client, disableIdleTimeout)
      await this.#query(client, `LISTEN "${channel}"`)
      const isCovered = await this.#askIfCovered(client)
      if (socket !== this.#socket) return
      if (!isCovered) this.#queue.markLoss()

      const check = () =>
        this.#query(client, 'SELECT 1').catch((error) => this.#reconnect(socket, getErrorMessage(error)))
      this.#timer = setInterval(check, this.#dependencies.options.checkMs)
      // Keep listening if a later probe cannot be sent, as when the server has no free connection.
      const probe = () => this.#probe(client, socket).catch(() => {})
      this.#probeTimer = setInterval(probe, this.#dependencies.options.probeMs)

      this.#state = 'listening'
      this.#failures = 0
      this.#dependencies.report({ event: 'tryton_listening', detail: { database: this.database } })
    } catch (error) {
      this.#reconnect(socket, getErrorMessage(error))
    }
  }

  /**
   * Tests that notifications arrive: sends one from a new connection, and reconnects unless `listener` receives it in
   * time. A plain query would not prove that, because it also succeeds behind a pooler in transaction mode, and on a
   * server that is no longer the primary. Rejects if the notification cannot be sent.
   */
  async #probe(listener: pg.Client, socket: Socket): Promise<void> {
    const id = randomUUID()
    const sender = await this.#createClient(new Socket().unref())
    const send = async (): Promise<void> => {
      await sender.connect()
      await sender.query(`NOTIFY "${probeChannel}", '${id}'`)
    }
    try {
      const hasArrived = await awaitNotification(listener, id, send, this.#dependencies.options.responseTimeoutMs)
      if (!hasArrived) this.#reconnect(socket, probeLost)
    } finally {
      void sender.end()
    }
  }

  /**
   * Resolves with true if another node is listening. That node has either missed nothing, or has marked the loss when
   * it began to listen. The question goes through PostgreSQL, so the reply proves that the node's session works now.
   */
  #askIfCovered(client: pg.Client): Promise<boolean> {
    const id = randomUUID()
    const send = (): Promise<void> => this.#query(client, `NOTIFY "${probeChannel}", '${askPrefix}${id}'`)
    return awaitNotification(client, coveredPrefix + id, send, this.#dependencies.options.coverMs)
  }

  /** Replies to the question of `#askIfCovered`, unless this node may fail to publish what it has received. */
  #replyIfCovering(client: pg.Client, payload: string): void {
    // Any user of the database can send the payload, and the id becomes part of a statement.
    const id = payload.slice(askPrefix.length)
    const isQuestion = payload.startsWith(askPrefix) && /^[\w-]+$/.test(id)
    const isCovering = this.#state === 'listening' && !this.#queue.owesGap && !this.#dependencies.node.draining
    if (isQuestion && isCovering) client.query(`NOTIFY "${probeChannel}", '${coveredPrefix}${id}'`).catch(() => {})
  }

  /**
   * Creates a PostgreSQL client on this socket, without connecting it. Its bus notifications are published, and its
   * errors cause a reconnect, as long as the socket is the current one.
   */
  async #createClient(socket: Socket): Promise<pg.Client> {
    const { options } = this.#dependencies
    const client = await createPgClient(this.#url, socket, options)
    client.on('error', (error) => this.#reconnect(socket, error.message))
    client.on('end', () => this.#reconnect(socket, 'the connection was closed'))
    client.on('notification', ({ channel: name, payload = '' }) => {
      if (name === probeChannel) this.#replyIfCovering(client, payload)
      if (name !== channel) return
      const isStale = performance.now() - this.#aliveMs > options.staleMs
      if (isStale) this.#reconnect(socket, 'its waiting notifications may be outdated')
      else if (socket === this.#socket) this.#receive(payload)
    })
    return client
  }

  async #query(client: pg.Client, text: string): Promise<void> {
    await client.query(text)
    this.#aliveMs = performance.now()
  }

  /** Destroys the socket without PostgreSQL's closing handshake, because the server may no longer respond. */
  #hangUp(): void {
    clearTimeout(this.#timer)
    clearInterval(this.#probeTimer)
    this.#socket?.destroy()
    this.#socket = undefined
  }

  /** Queues a notification's payload for publishing. An invalid payload is counted and dropped. */
  #receive(payload: string): void {
    this.#received++
    try {
      const message = readNewMessage(Buffer.from(payload), this.database, this.#dependencies.http)
      const source = { isEphemeral: false, connection: this, memoryPrincipal: undefined }
      const [ephemeral] = this.#ephemeralPublishes.convert([message], 1, source) ?? []
      if (ephemeral) this.#publishEphemeral(ephemeral, message.dedupKey?.key)
      else this.#queue.add(detachBlock(message))
    } catch (error) {
      if (!(error instanceof NodeError)) throw error
      // Log only the first invalid notification, because any user of the database could flood the log with them.
      this.#refused++
      if (this.#refused > 1) return
      this.#dependencies.report({ event: 'tryton_refused', detail: { database: this.database, reason: error.message } })
    }
  }

  /**
   * Publishes a message that a retention rule makes ephemeral. Every listening node does so, and no node remembers its
   * key. So the key names the message's sender, and the nodes drop that sender's repeats.
   */
  #publishEphemeral(message: NewEphemeral, key: string | undefined): void {
    const sender = key && { producer: hash('sha256', key, 'base64url').slice(0, message.producer.length), sequence: 0 }
    const publisher = { settle: () => {} }
    this.#dependencies.node.step({ type: 'publishEphemeral', publisher, messages: [{ ...message, ...sender }] })
  }

  /** Abandons the PostgreSQL connection on this socket, and reconnects after a random delay. */
  #reconnect(socket: Socket, why: string): void {
    if (socket !== this.#socket) return
    this.#hangUp()

    // Log an outage only once. Log it again if the cause changes to a lost test notification, because the operator must
    // then fix the setup. That happens, for example, when an unsuitable pooler starts after the node.
    const shouldLog = this.#failures === 0 || (why === probeLost && this.#lastLoss !== why)
    this.#state = 'waiting'
    this.#lastLoss = why
    this.#losses++
    if (shouldLog) {
      this.#dependencies.report({ event: 'tryton_lost', detail: { database: this.database, reason: why } })
    }

    const pauseMs = computeReconnectMs(this.#dependencies.options, this.#failures, this.#dependencies.random)
    this.#failures++
    this.#timer = setTimeout(() => void this.#connect(), pauseMs)
  }
}

/**
 * Creates one bridge per Tryton database, which publishes that database's PostgreSQL notifications as messages.
 * `retentionMs` is how long the cluster retains idempotency keys.
 */
export const createBridges = (
  urls: readonly string[],
  retentionMs: number,
  dependencies: Omit<DatabaseBridgeDependencies, 'options'>,
): readonly DatabaseBridge[] => {
  // Drop a queued notification once its age exceeds half the retention time of idempotency keys; the other half is a
  // safety margin. Every listening node publishes each notification, and only the retained key prevents duplicates.
  const staleMs = retentionMs / 2
  const { checkMs, queue } = databaseBridgeDefaults
  const options = { ...databaseBridgeDefaults, staleMs: Math.max(staleMs, 3 * checkMs), queue: { ...queue, staleMs } }
  return urls.map((url) => new DatabaseBridge(url, { ...dependencies, options }))
}
