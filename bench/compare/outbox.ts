// `npm run compare -- outbox`: measures Carillon's outbox beside Centrifugo's consumer for PostgreSQL. Both keep one
// order. Centrifugo runs with its defaults, and tuned: a trigger notifies it, and it reads 1,000 rows at a time.
import { randomBytes } from 'node:crypto'
import pg from 'pg'
import { outboxSchema } from '../../src/server/outbox/schema.js'
import { runScenario, type Scenario } from './centrifugo.js'
import { type Cluster, startCarillon, startCentrifugo } from './clusters.js'
import type { Figures, Seconds } from './processes.js'

interface System {
  readonly schema: string
  /** Inserts a row for each of `rows`, which has the columns `channel` and `message`. */
  readonly insert: string
  start(folder: string, url: string): Promise<Cluster>
}

const carillon: System = {
  schema: outboxSchema,
  insert: 'INSERT INTO outbox (channel, message) SELECT channel, message FROM rows',
  start: (folder, outbox) => startCarillon(folder, { outbox }),
}

const centrifugoTable = `CREATE TABLE outbox (
  id bigserial PRIMARY KEY, method text NOT NULL, payload jsonb NOT NULL,
  partition integer NOT NULL DEFAULT 0, created_at timestamptz NOT NULL DEFAULT now()
)`

const createCentrifugo = (schema: string, settings: object): System => ({
  schema,
  insert: `INSERT INTO outbox (method, payload) SELECT 'publish',
    jsonb_build_object('channel', channel, 'data', message, 'idempotency_key', gen_random_uuid()) FROM rows`,
  start: (folder, dsn) => {
    const postgresql = { dsn, outbox_table_name: 'outbox', ...settings }
    return startCentrifugo(folder, { consumers: [{ enabled: true, name: 'outbox', type: 'postgresql', postgresql }] })
  },
})

const systems = {
  Carillon: carillon,
  Centrifugo: createCentrifugo(centrifugoTable, {}),
  'Centrifugo, tuned': createCentrifugo(
    `${centrifugoTable};
    CREATE FUNCTION wake() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NOTIFY outbox, '0'; RETURN NULL; END $$;
    CREATE TRIGGER wake AFTER INSERT ON outbox EXECUTE FUNCTION wake()`,
    { partition_select_limit: 1000, partition_notification_channel: 'outbox' },
  ),
}

const users = 300
const steadyRate = 100
/** The rows of the transaction whose relay is timed. A slow system must finish them within `drainMs`. */
const backlog = 10_000

const createScenario =
  (db: pg.Pool, { insert }: System): Scenario =>
  async (crowd, { warmup, duration }) => {
    await crowd.grow(users, (user) => `user:${user}`)
    const statement = `WITH rows AS (
      SELECT 'user:' || n % ${users} AS channel, $1::jsonb AS message FROM generate_series($2::integer, $3) AS n
    ) ${insert}`
    const text = 'x'.repeat(164)
    const write = (dueMs: number, first: number, count: number) =>
      db.query(statement, [{ dueMs, text }, first, first + count - 1])

    // The clock starts at the commit, so that the time of the insert does not count.
    const measureRowsPerSecond = async (): Promise<number> => {
      const committed = Promise.withResolvers<number>()
      const send = (_n: number, dueMs: number) =>
        void write(dueMs, 0, backlog).then(() => committed.resolve(performance.now() - dueMs), committed.reject)
      const { p99Ms } = await crowd.measure({ rate: 1, recipients: backlog, send }, 1)
      return (0.99 * backlog * 1000) / (p99Ms - (await committed.promise))
    }

    for (const endMs = performance.now() + warmup * 1000; performance.now() < endMs;) await measureRowsPerSecond()
    const rowsPerSecond = await measureRowsPerSecond()
    const send = (n: number, dueMs: number) => void write(dueMs, n, 1)
    await crowd.measure({ rate: 10 * steadyRate, recipients: 1, send }, warmup)
    const steady = await crowd.measure({ rate: steadyRate, recipients: 1, send }, duration)
    return {
      'a backlog of 10,000 rows: rows a second': rowsPerSecond,
      '100 transactions a second: from insert to subscriber, p50, ms': steady.p50Ms,
      '100 transactions a second: from insert to subscriber, p99, ms': steady.p99Ms,
      '100 transactions a second: lost rows': steady.lost,
    }
  }

/** Measures a system on a new database of the server at `serverUrl`. */
const measure = async (system: System, serverUrl: string, seconds: Seconds): Promise<Record<string, number>> => {
  const name = `carillon_compare_${randomBytes(6).toString('hex')}`
  const url = new URL(serverUrl)
  url.pathname = name
  const server = new pg.Pool({ connectionString: serverUrl })
  // Dropping the database ends the connections that are still closing.
  const db = new pg.Pool({ connectionString: url.href }).on('error', () => {})
  await server.query(`CREATE DATABASE ${name}`)
  try {
    await db.query(system.schema)
    return await runScenario((folder) => system.start(folder, url.href), createScenario(db, system), seconds)
  } finally {
    await db.end()
    await server.query(`DROP DATABASE ${name} WITH (FORCE)`)
    await server.end()
  }
}

export const compareOutboxes = async (seconds: Seconds): Promise<Figures> => {
  const url = process.env['DATABASE_URL']
  if (!url) throw new Error('set DATABASE_URL to a PostgreSQL server on which this user may create a database')
  const rows = new Map<string, number[]>()
  for (const system of Object.values(systems)) {
    const figures = await measure(system, url, seconds)
    for (const [label, figure] of Object.entries(figures)) rows.getOrInsert(label, []).push(figure)
  }
  return { head: ['Three nodes', ...Object.keys(systems)], rows }
}
