// The statements with which the relay reads and changes the table `outbox`. README.md has the rules.
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type pg from 'pg'
import { createPgClient } from '../runtime/postgres.js'

export const tableLimits = {
  connectMs: 10_000,
  responseTimeoutMs: 10_000,
  reconnectMs: { first: 100, max: 5000 },
  /** PostgreSQL ends the transaction of a node that is silent for this long, so that another node can take over. */
  takeoverMs: 5000,
  /** How long one transaction waits for rows. */
  waitMs: 250,
  /** A batch ends at this many rows, or with the row that reaches this many bytes of messages. */
  batchRows: 1000,
  batchBytes: 2 ** 20,
  /** The pending and the marked rows are each counted up to this number. */
  maxCount: 100_000,
}

export interface Row {
  readonly id: string
  readonly key: string
  readonly action: string
  readonly tenant: string
  readonly user: string | null
  readonly channel: string | null
  /** The JSON text. It is null if the row has none, or if `bytes` exceeds the limit for a message. */
  readonly message: string | null
  readonly bytes: number
}

export interface RefusedRow {
  readonly row: Row
  readonly reason: string
}

export interface Backlog {
  readonly pending: number
  readonly marked: number
  /** The id of the first pending row. */
  readonly firstId: string | null
}

/** The columns that a table may lack, with the values that apply then. */
const optionalColumns = { action: "'publish'", tenant: "'main'", user_id: 'NULL' }

/** Without it, a statement that waits for a lock would keep its session after the node has given up and reconnected. */
const formatTimeout = (): string => `SET LOCAL statement_timeout = ${tableLimits.responseTimeoutMs}`

/** Overrides the database's defaults, for one transaction only, because a pooler may pass the session on. */
const formatBegin = (): string => `
  BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE;
  SET LOCAL idle_in_transaction_session_timeout = ${tableLimits.takeoverMs};
  ${formatTimeout()};
  SET LOCAL row_security = off;
  SET LOCAL enable_sort = off;
  SET LOCAL jit = off`

/** Fails without a permission. A relay that could publish rows but not delete them would repeat them for ever. */
const checkPermissions = 'DELETE FROM outbox WHERE false; UPDATE outbox SET error = NULL WHERE false'

/** The lock names the table, because other schemas of the database may have the outboxes of other clusters. */
const tryLock = "pg_try_advisory_xact_lock(hashtext('outbox'), 'outbox'::regclass::oid::integer)"

const formatWait = (intervalMs: number): string => `
  DO $$ DECLARE deadline timestamptz := clock_timestamp() + interval '${tableLimits.waitMs} ms'; BEGIN
    WHILE clock_timestamp() < deadline LOOP
      PERFORM FROM outbox WHERE error IS NULL ORDER BY id LIMIT 1;
      EXIT WHEN FOUND;
      PERFORM pg_sleep(${intervalMs / 1000});
    END LOOP;
  END $$`

/** The recursion reads one row at a time, so that it converts no message beyond `batchBytes` to text. */
const formatSelect = (columns: ReadonlySet<string>, maxMessageBytes: number): string => {
  const optional = Object.entries(optionalColumns).map(
    ([name, fallback]) => `${columns.has(name) ? name : fallback}::text AS ${name}`,
  )
  const selectFirst = (condition: string): string => `
    SELECT *, coalesce(octet_length(message), 0) AS bytes FROM (
      SELECT id, key::text, ${optional}, channel, message::text
      FROM outbox WHERE error IS NULL AND ${condition} ORDER BY id LIMIT 1
    ) AS pending`
  return `
    WITH RECURSIVE batch AS (
      SELECT *, bytes::bigint AS total FROM (${selectFirst('true')}) AS first
      UNION ALL
      SELECT next.*, total + next.bytes FROM batch, LATERAL (${selectFirst('id > batch.id')}) AS next
      WHERE total < ${tableLimits.batchBytes}
    )
    SELECT id::text, key, action, tenant, user_id AS user, channel, bytes,
      CASE WHEN bytes <= ${maxMessageBytes} THEN message END AS message
    FROM batch LIMIT ${tableLimits.batchRows}`
}

const formatCount = (condition: string): string =>
  `(SELECT count(*)::integer FROM (SELECT FROM outbox WHERE ${condition} LIMIT ${tableLimits.maxCount}) AS counted)`

/** One connection to the database. Each method rejects if PostgreSQL fails, and the connection is then unusable. */
export class OutboxTable {
  /** When the last successful statement was sent. The lock lasts for at least `takeoverMs` after that. */
  #sentMs = 0
  /** Why PostgreSQL has closed the connection. A later query would only say that it is closed. */
  #error: Error | undefined

  private constructor(private readonly client: pg.Client) {
    client.on('error', (error) => {
      this.#error ??= error
    })
  }

  static async connect(url: string, socket: Socket): Promise<OutboxTable> {
    const client = await createPgClient(url, socket, tableLimits)
    const table = new OutboxTable(client)
    await client.connect()
    return table
  }

  /** Runs several statements in one round trip, and returns the result of the last one. */
  async #query<Columns extends object>(...statements: string[]): Promise<pg.QueryResult<Columns>> {
    if (this.#error) throw this.#error
    const sentMs = performance.now()
    const results = await this.client.query(statements.join(';'))
    this.#sentMs = sentMs
    return [results].flat().at(-1) as pg.QueryResult<Columns>
  }

  async count(): Promise<Backlog> {
    const select = `
      SELECT ${formatCount('error IS NULL')} AS pending, ${formatCount('error IS NOT NULL')} AS marked,
        (SELECT min(id)::text FROM outbox WHERE error IS NULL) AS "firstId"`
    const { rows } = await this.#query<Backlog>(formatTimeout(), select)
    return rows[0] as Backlog
  }

  /**
   * Begins a transaction, and returns the next rows. If there are none, PostgreSQL looks for them every `intervalMs`,
   * for up to `waitMs`. Returns undefined if another relay has the lock. In either case, `commit` must follow.
   */
  async read(intervalMs: number, maxMessageBytes: number): Promise<readonly Row[] | undefined> {
    // The join adds the table's columns to the result. They cannot change before the transaction ends.
    const lock = await this.#query<{ carillon_has_lock: boolean }>(
      formatBegin(),
      checkPermissions,
      `SELECT outbox.*, ${tryLock} AS carillon_has_lock
       FROM (SELECT) AS one LEFT JOIN outbox ON false`,
    )
    if (!lock.rows[0]?.carillon_has_lock) return undefined

    const columns = new Set(lock.fields.map(({ name }) => name))
    const select = formatSelect(columns, maxMessageBytes)
    const { rows } = await this.#query<Row>(formatWait(intervalMs), select)
    return rows
  }

  /** Starts a task only if this connection still has the lock, and keeps the lock until the task has ended. */
  async whileLocked<Result>(task: () => Promise<Result>): Promise<Result> {
    const pingMs = tableLimits.takeoverMs / 4
    if (performance.now() - this.#sentMs > pingMs) await this.#query('SELECT')
    const result = task()
    const hasEnded = result.then(() => true)
    while (!(await Promise.race([hasEnded, sleep(pingMs, false, { ref: false })]))) await this.#query('SELECT')
    return await result
  }

  /** Deletes the rows that have taken effect, marks those that were refused, and releases the lock. */
  async commit(applied: readonly Row[], refused: readonly RefusedRow[]): Promise<void> {
    if (refused.length > 0) {
      const mark = `UPDATE outbox SET error = refused.reason
        FROM unnest($1::bigint[], $2::text[]) AS refused (id, reason) WHERE outbox.id = refused.id`
      await this.client.query(mark, [refused.map(({ row }) => row.id), refused.map(({ reason }) => reason)])
    }
    const ids = this.client.escapeLiteral(`{${applied.map(({ id }) => id)}}`)
    await this.#query(`DELETE FROM outbox WHERE id = ANY (${ids})`, 'COMMIT')
  }
}
