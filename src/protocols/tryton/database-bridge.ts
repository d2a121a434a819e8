// Publishes the bus messages that trytond sends through PostgreSQL's `NOTIFY` (`--tryton-listen`).
import { BusError } from '../../core/errors.js'
import { detachBlock } from '../../core/log/block.js'
import type { NewMessage } from '../../core/log/record.js'
import type { Report } from '../../core/report.js'
import type { FeedStatus } from '../../core/status.js'
import type { NodeHandle } from '../../http/bus.js'
import type { HttpOptions } from '../../http/limits.js'
import { JsonReader } from '../../json/reader.js'
import { itemFields, toNewMessage } from '../publishing.js'
import { PgListener, pgListenerDefaults } from './pg-listener.js'
import { PublishQueue, publishQueueDefaults } from './publish-queue.js'

export const databaseBridgeDefaults = {
  listener: pgListenerDefaults,
  queue: publishQueueDefaults,
  reconnectMs: { first: 100, max: 10_000 },
}

export type DatabaseBridgeOptions = typeof databaseBridgeDefaults

export interface DatabaseBridgeDependencies {
  readonly bus: Pick<NodeHandle, 'step' | 'draining'>
  readonly report: (report: Report) => void
  readonly http: HttpOptions
  readonly random: () => number
  readonly options: DatabaseBridgeOptions
}

/** Returns the database name from the URL. Clients use the same name in their path. */
const parseDatabase = (url: string): string => decodeURIComponent(new URL(url).pathname.slice(1))

/** Parses a notification's JSON payload, which has the form of a publish with one channel and one message. */
export const readNewMessage = (body: Buffer, database: string, options: HttpOptions): NewMessage => {
  const source = { options, database }
  return toNewMessage(itemFields.readBody(new JsonReader(body, options), source), source)
}

/**
 * Publishes the notifications of one Tryton database, which trytond sends with PostgreSQL's NOTIFY when a transaction
 * commits. The payload has the form of a publish: `{"channel":…,"message":{…,"message_id":…}}`. The message id is the
 * idempotency key, so a message is published once, however many nodes listen. A lost connection is retried forever;
 * notifications sent meanwhile reach only the other nodes.
 */
export class DatabaseBridge {
  readonly database: string
  readonly #url: string
  readonly #dependencies: DatabaseBridgeDependencies
  readonly #queue: PublishQueue
  #listener: PgListener | undefined
  #state: FeedStatus['state'] = 'connecting'
  #failures = 0
  #losses = 0
  #received = 0
  #refused = 0
  #lastLoss: string | undefined
  #timer: NodeJS.Timeout | undefined
  #closed = false

  constructor(url: string, dependencies: DatabaseBridgeDependencies) {
    const { bus, report, options } = dependencies
    this.#url = url
    this.#dependencies = dependencies
    this.database = parseDatabase(url)
    this.#queue = new PublishQueue({ bus, report, now: () => performance.now(), options: options.queue })
  }

  start(): void {
    void this.#connect()
  }

  close(): void {
    this.#closed = true
    clearTimeout(this.#timer)
    this.#queue.close()
    this.#listener?.close()
  }

  get status(): FeedStatus {
    const { published, duplicates, dropped, size: waiting } = this.#queue
    const counts = { heard: this.#received, refused: this.#refused, published, duplicates, dropped, waiting }
    const lost = this.#lastLoss === undefined ? {} : { lastLoss: this.#lastLoss }
    return { database: this.database, state: this.#state, losses: this.#losses, ...counts, ...lost }
  }

  async #connect(): Promise<void> {
    this.#state = 'connecting'
    const listener = {
      received: (payload: string) => this.#receive(payload),
      lost: (why: string) => this.#reconnect(why),
    }
    this.#listener = new PgListener(listener, this.#dependencies.options.listener)
    if (!(await this.#listener.open(this.#url))) return
    this.#state = 'listening'
    this.#failures = 0
    this.#dependencies.report({ event: 'tryton_listening', detail: { database: this.database } })
  }

  #receive(payload: string): void {
    this.#received++
    try {
      this.#queue.add(detachBlock(readNewMessage(Buffer.from(payload), this.database, this.#dependencies.http)))
    } catch (error) {
      if (!(error instanceof BusError)) throw error
      // Log only the first invalid notification, because any user of the database could flood the log with them.
      if (this.#refused++ > 0) return
      this.#dependencies.report({ event: 'tryton_refused', detail: { database: this.database, why: error.message } })
    }
  }

  /**
   * Reconnects after a random delay. All nodes lose their database connection at the same moment, and should not all
   * retry together.
   */
  #reconnect(why: string): void {
    if (this.#closed) return
    const { first, max } = this.#dependencies.options.reconnectMs
    this.#state = 'waiting'
    this.#lastLoss = why
    this.#losses++
    if (this.#failures === 0) {
      this.#dependencies.report({ event: 'tryton_lost', detail: { database: this.database, why } })
    }
    const ms = Math.min(max, first * 2 ** this.#failures++)
    this.#timer = setTimeout(() => void this.#connect(), ms * (0.5 + this.#dependencies.random() / 2))
  }
}

/** Creates a bridge for each database. `retentionMs` says how long idempotency keys are kept. */
export const createBridges = (
  urls: readonly string[],
  retentionMs: number,
  dependencies: Omit<DatabaseBridgeDependencies, 'options'>,
): readonly DatabaseBridge[] => {
  // Drop notifications that are older than half the time for which idempotency keys are kept. Once a key has expired, a
  // notification that another node has published would be published twice. The other half is a safety margin.
  const staleMs = retentionMs / 2
  const { listener, queue, reconnectMs } = databaseBridgeDefaults
  const options = {
    listener: { ...listener, staleMs: Math.max(staleMs, 3 * listener.checkMs) },
    queue: { ...queue, staleMs },
    reconnectMs,
  }
  return urls.map((url) => new DatabaseBridge(url, { ...dependencies, options }))
}
