// Listens for notifications on one PostgreSQL connection.
import { Socket } from 'node:net'
import type pg from 'pg'
import { BusError } from '../../core/errors.js'
import { messageOf } from '../../runtime/error-message.js'

/**
 * Loads the package `pg`. It is optional and needed only with `--tryton-listen`, so bundlers must not follow the import.
 * Tests pass their own `load`.
 */
export const loadPg = async (
  load = (): Promise<{ default: typeof pg }> => import(/* webpackIgnore: true */ 'pg'),
): Promise<typeof pg> => {
  try {
    return (await load()).default
  } catch (error) {
    const advice = 'run "npm install pg", with --global if Carillon is installed globally'
    throw new BusError('bad_option', `--tryton-listen needs a missing package: ${advice}`, { cause: error })
  }
}

/** Receives the events of one database connection. */
export interface NotificationListener {
  received(payload: string): void
  /** Called once when the connection is lost, never after `close`. */
  lost(why: string): void
}

export const pgListenerDefaults = {
  connectMs: 10_000,
  /** Interval between queries that check the connection. */
  checkMs: 10_000,
  /** How long the database may take to answer the query that checks the connection. */
  answerMs: 10_000,
  /**
   * If the last successful connection check is older than this, for example after the process was suspended, the
   * connection is dropped. The notifications waiting in it may be too old to publish safely.
   */
  staleMs: 150_000,
}

/** The PostgreSQL channel on which trytond sends its bus messages with NOTIFY. */
const channel = 'bus'

/**
 * One PostgreSQL connection that listens for notifications until it breaks. If the process was suspended for minutes,
 * the connection is dropped on purpose. Other nodes have already published the notifications in its socket, and their
 * idempotency keys may have expired, so publishing them now could create duplicates.
 */
export class PgListener {
  readonly #socket = new Socket()
  readonly #listener: NotificationListener
  readonly #options: typeof pgListenerDefaults
  #aliveMs = performance.now()
  #timer: NodeJS.Timeout | undefined
  #isClosed = false

  constructor(listener: NotificationListener, options: typeof pgListenerDefaults) {
    this.#listener = listener
    this.#options = options
  }

  /**
   * Connects and runs LISTEN. Resolves with true on success. On failure it calls the listener's `lost`, and resolves
   * with false.
   */
  async open(url: string): Promise<boolean> {
    try {
      const client = await this.#createClient(url)
      if (this.#isClosed) return false
      await client.connect()
      await client.query(`LISTEN "${channel}"`)
      this.#aliveMs = performance.now()
      if (this.#isClosed) return false
      this.#timer = setInterval(() => void this.#checkConnection(client), this.#options.checkMs)
      return true
    } catch (error) {
      this.#fail(messageOf(error))
      return false
    }
  }

  /** Destroys the socket without PostgreSQL's closing handshake, because the server may no longer respond. */
  close(): void {
    this.#isClosed = true
    clearInterval(this.#timer)
    this.#socket.destroy()
  }

  async #createClient(url: string): Promise<pg.Client> {
    const { Client } = await loadPg()
    const client = new Client({
      connectionString: url,
      application_name: 'carillon',
      keepAlive: true,
      stream: () => this.#socket,
      connectionTimeoutMillis: this.#options.connectMs,
      query_timeout: this.#options.answerMs,
    })
    client.on('error', (error) => this.#fail(error.message))
    client.on('end', () => this.#fail('the connection was closed'))
    client.on('notification', ({ payload }) => this.#receive(payload ?? ''))
    return client
  }

  async #checkConnection(client: pg.Client): Promise<void> {
    try {
      await client.query('SELECT 1')
      this.#aliveMs = performance.now()
    } catch (error) {
      this.#fail(messageOf(error))
    }
  }

  #receive(payload: string): void {
    if (this.#isClosed) return
    const silentMs = performance.now() - this.#aliveMs
    if (silentMs > this.#options.staleMs) this.#fail('its waiting notifications may be outdated')
    else this.#listener.received(payload)
  }

  #fail(why: string): void {
    if (this.#isClosed) return
    this.close()
    this.#listener.lost(why)
  }
}
