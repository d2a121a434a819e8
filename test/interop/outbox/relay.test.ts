// The relay of whole nodes in this process, against a real PostgreSQL.
import { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type pg from 'pg'
import tap, { type Test, test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { relayLimits } from '../../../src/server/outbox/relay.js'
import { outboxSchema } from '../../../src/server/outbox/schema.js'
import { OutboxTable, tableLimits } from '../../../src/server/outbox/table.js'
import type { Report } from '../../../src/shared/report.js'
import { examineCluster } from '../../../src/tools/cli/doctor.js'
import { mesh } from '../../support/backends.js'
import { compare } from '../../support/compare.js'
import { jwtSecret } from '../../support/occupancy.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { embed, startNode, startNodes, type TestOptions } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { startJetStreamBackends } from '../jetstream/backends.js'
import { createDatabase, insert, numbers, openSession, site } from './database.js'

Object.assign(relayLimits, { standbyMs: 50, countMs: 50 })
Object.assign(tableLimits, { responseTimeoutMs: 4000, reconnectMs: { first: 50, max: 50 } })
tap.jobs = 3

const backends = [mesh, ...(await startJetStreamBackends(tap))]
const apiKey = 'k'.repeat(32)
const withUsers = { auth: 'jwt', jwtSecret, apiKey } as const

/** The table that the guide of 1.0.0 has printed. */
const firstTable = `CREATE TABLE outbox (
  id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, key uuid NOT NULL DEFAULT gen_random_uuid(),
  channel text NOT NULL, message jsonb NOT NULL CHECK (jsonb_typeof(message) = 'object'), error text)`

const subscribe = async (t: Test, { url }: NodeRuntime, options: { token?: string; tenant?: string } = {}) => {
  const bus = connect({ ...unhurried, servers: [url], discover: false, onError() {}, ...options })
  t.teardown(() => bus.close())
  const received: unknown[] = []
  const subscription = bus.subscribe('inbox:orders', (event) => void received.push(event.message?.['n'] ?? event.type))
  await subscription.ready
  return { bus, received, arrival: (n: unknown) => until(`${n} arrives`, () => received.includes(n)) }
}

const prepare = async (t: Test, schema?: string, options: TestOptions = {}) => {
  const database = await createDatabase(t, schema)
  const node = await startNode(t, { outbox: database.url, ...options })
  const reports: Report[] = []
  node.report = (report) => void reports.push(report)
  return { ...database, node, reports, ...(await subscribe(t, node)) }
}

const openTable = (t: Test, url: string): Promise<OutboxTable> => {
  const socket = new Socket()
  t.teardown(() => socket.destroy())
  return OutboxTable.connect(url, socket)
}

const warns = (node: NodeRuntime, pattern: RegExp): Promise<boolean> =>
  until(`a warning matches ${pattern}`, () => pattern.test(`${node.status().warnings}`))

test('committed rows are published once and in order, and refused rows are marked', async (t) => {
  const options = { maxMessageBytes: 200_000, channelRetention: ['sensor:*=newest:1d', 'pos:*=ephemeral:30s'] }
  const limits = { core: { retentionBytes: 200_000 } }
  const { url, db, node, reports, received, arrival } = await prepare(t, firstTable, { ...options, limits })
  const late = await openSession(t, url)
  await late.query(`BEGIN; ${insert(0)}`)
  await db.query(`BEGIN; ${insert(-1)} ROLLBACK`)
  const padded = (channel: string, bytes: number): string => insert(-2, channel).replace('-2', `"${'x'.repeat(bytes)}"`)
  const bad = [
    insert(-2, 'x'.repeat(300)),
    insert(-2).replace('"n"', '"message_id"'),
    padded('inbox:orders', 300_000),
    padded('sensor:1', 150_000),
    insert(-2, 'pos:1'),
  ]
  const rows = numbers(900).map((n) => insert(n) + (n % 150 === 0 ? (bad.shift() ?? '') : ''))
  await db.query(rows.join(''))
  await arrival(900)
  await late.query('COMMIT')
  await arrival(0)
  t.strictSame(received, [...numbers(900), 0])

  await until('all is counted', () => Number(node.status().counters.outbox_relayed) >= 901)
  const marked = (await db.query('SELECT error FROM outbox ORDER BY id')).rows.map(({ error }) => error)
  t.match(marked, [/256 bytes/, /message_id/, /200000 bytes/, /last values is full/, /ephemeral/])
  t.match(reports, [{ event: 'outbox_refused', detail: { row: '153', tenant: 'main', reason: /256 bytes/ } }])
  t.equal(node.status().counters.outbox_refused, 5)
  await until('the rows are counted', () => node.status().gauges.outbox_marked === 5)
  const findings = await examineCluster({ server: [node.url], tenant: 'main', timeout: 30 })
  t.match(
    findings.filter(({ text }) => text.includes('outbox')),
    [{ state: 'error', text: /5 rows that the nodes have refused/ }, { text: /backlog of 0 rows/ }],
  )

  await db.query(`UPDATE outbox SET error = NULL, channel = 'inbox:orders' WHERE channel = 'pos:1'`)
  await arrival(-2)
})

test('the schema upgrades a table with invalid rows while the relay runs', async (t) => {
  const { db, node } = await prepare(t, `${firstTable}; ${insert(-1, '')} UPDATE outbox SET error = 'old'`)
  await db.query(`${insert(-1, 'presence:a')} ${outboxSchema}`)
  const notices: unknown[] = []
  db.on('notice', ({ message }) => notices.push(message))
  await db.query(outboxSchema)
  t.strictSame(notices, [])
  const shop = await subscribe(t, node, { tenant: 'a/shop?' })
  await db.query(`INSERT INTO outbox (tenant, channel, message) VALUES ('a/shop?', 'inbox:orders', '{"n": 1}')`)
  await shop.arrival(1)
  await until('both are marked', () => node.status().gauges.outbox_marked === 2)
  t.strictSame(shop.received, [1])
})

test('the table refuses what it can', async (t) => {
  const { db } = await createDatabase(t)
  const tryRow = (row: Record<string, string | null>): Promise<unknown> => {
    const values = Object.keys(row).map((_, i) => `$${i + 1}`)
    return db.query(`INSERT INTO outbox (${Object.keys(row)}) VALUES (${values})`, Object.values(row))
  }
  const publish = { channel: 'a*b', message: '{}' }
  const revoke = { action: 'revoke', user_id: '42' }
  const purge = { action: 'purge', channel: 'a:*' }
  for (const row of [publish, revoke, { ...revoke, tenant: '*', channel: 'presence:*' }, purge]) await tryRow(row)
  for (const [row, constraint] of [
    [{ channel: 'a', action: 'remove' }, 'action_is_publish_revoke_or_purge'],
    [{ ...publish, channel: 'a\nb' }, 'channel_is_a_valid_name'],
    [{ ...publish, channel: 'ä'.repeat(129) }, 'channel_is_a_valid_name'],
    [{ ...publish, tenant: '..' }, 'tenant_is_a_valid_name'],
    [{ ...revoke, user_id: '' }, 'user_id_is_a_valid_name'],
    [{ ...revoke, user_id: 'api-key:a' }, 'user_id_is_a_valid_name'],
    [{ ...purge, channel: null }, 'only_revoke_may_lack_a_channel'],
    [{ ...publish, channel: 'presence:a' }, 'only_revoke_may_name_presence'],
    [{ ...publish, message: null }, 'publish_alone_has_a_message'],
    [{ ...publish, user_id: '42' }, 'revoke_alone_has_a_user_id'],
    [{ ...publish, message: '{"message_id": null}' }, 'message_has_no_message_id'],
    [{ ...publish, message: '[]' }, 'outbox_message_check'],
    [{ ...revoke, channel: 'a:*:b' }, 'pattern_ends_in_its_only_star'],
    [{ ...purge, tenant: '*' }, 'tenant_has_no_star'],
  ] as const)
    await t.rejects(tryRow(row), { message: new RegExp(constraint) }, constraint)
})

for (const backend of backends)
  test(`on ${backend.name}, a user gets no update that follows its removal, and a purge keeps its place`, async (t) => {
    const { url, db } = await createDatabase(t)
    const nodes = await backend.startNodes(t, 3, { outbox: url, ...withUsers })
    const subscribeAs = async (sub: number) => {
      const token = await signToken({ sub: `${sub}`, subscribe: 'inbox:*' }, jwtSecret)
      return await subscribe(t, nodes[sub % 3] as NodeRuntime, { token })
    }
    const users = await Promise.all(numbers(6).map(subscribeAs))
    const staying = await subscribe(t, nodes[0] as NodeRuntime, { token: apiKey })
    await db.query(insert(0))
    for (const user of users) await user.arrival(0)

    const targets = ["'inbox:orders'", "'inbox:*'", 'NULL']
    const remove = (n: number): string =>
      `INSERT INTO outbox (action, user_id, channel) VALUES ('revoke', '${n}', ${targets[n % 3]});`
    const rows = numbers(6).map((n) => remove(n) + insert(n))
    await db.query(rows.join(''))
    await staying.arrival(6)
    await db.query(`${insert(7)} INSERT INTO outbox (action, channel) VALUES ('purge', 'inbox:*'); ${insert(8)}`)
    await staying.arrival(8)
    const late = users.flatMap(({ received }, i) => received.filter((n) => Number(n) > i))
    t.strictSame(late, [])
    const { messages } = await staying.bus.history('inbox:orders')
    t.match(messages, { length: 1, 0: { message: { n: 8 } } })
  })

test('a removal that is refused blocks the later rows', async (t) => {
  const { db, node, reports, received, arrival } = await prepare(t)
  await db.query(`${insert(1)} INSERT INTO outbox (action, user_id) VALUES ('revoke', '42'); ${insert(2)}`)
  await warns(node, /row 2 of the outbox blocks all later rows \(this node runs without --auth/)
  await until('the backlog is counted', () => node.status().gauges.outbox_pending === 2)
  t.strictSame([received, node.status().gauges.outbox_failing], [[1], 1])
  await db.query('DELETE FROM outbox WHERE id = 2')
  await arrival(2)
  await until('the alert ends', () => node.status().gauges.outbox_failing === 0)
  t.strictSame(
    reports.map(({ event }) => event),
    ['outbox_failed', 'outbox_resumed'],
  )
})

test('a removal that a node has not confirmed blocks the later rows', async (t) => {
  const { url, db } = await createDatabase(t)
  const [other, , last] = (await startNodes(t, 3, withUsers)) as [NodeRuntime, NodeRuntime, NodeRuntime]
  const { secret } = last.config.options
  const relay = await startNode(t, { ...withUsers, secret, observe: [last.address], outbox: url })
  const { received, arrival } = await subscribe(t, other, { token: apiKey })
  const saved = Promise.withResolvers<boolean>()
  other.saveRevocations = () => saved.promise
  await db.query(`INSERT INTO outbox (action, user_id) VALUES ('revoke', '42'); ${insert(1)}`)
  await warns(relay, /the removal is not confirmed by node-1/)
  t.strictSame(received, [])
  saved.resolve(true)
  await arrival(1)
})

test('a row whose deletion was lost is not published again', async (t) => {
  const { url, db, node, received, arrival } = await prepare(t)
  const trigger = `CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'disk full'; END $$;
    CREATE TRIGGER fail BEFORE DELETE ON outbox FOR EACH ROW EXECUTE FUNCTION fail()`
  await db.query(`${trigger}; ${insert(1)} ${insert(2)}`)
  await warns(node, /the database of --outbox fails \(disk full\)/)
  await (await openSession(t, url)).query(`DROP TRIGGER fail ON outbox; ${insert(3)}`)
  await arrival(3)
  t.strictSame(received, [1, 2, 3])
})

test('the relay connects again when a failover leaves its connection silent', async (t) => {
  const { url, db } = await createDatabase(t)
  const proxy = await TcpProxy.open(t)
  const port = Number(new URL(url).port)
  proxy.lay(port)
  const node = await startNode(t, { outbox: url.replace(/:\d+/, `:${proxy.port}`) })
  const { received, arrival } = await subscribe(t, node)
  await db.query(insert(1))
  await arrival(1)
  proxy.silence()
  await db.query(insert(2))
  await warns(node, /timeout/i)
  proxy.cut()
  proxy.lay(port)
  await arrival(2)
  t.strictSame(received, [1, 2])
})

test('a role with strict defaults works, and one that may not delete publishes nothing', async (t) => {
  const { url, db } = await createDatabase(t)
  await db.query(`CREATE ROLE wary LOGIN; GRANT SELECT, UPDATE ON outbox TO wary; ${insert(1)}`)
  for (const setting of ['transaction_isolation = serializable', 'transaction_read_only = on'])
    await db.query(`ALTER ROLE wary SET default_${setting}`)
  await db.query('ALTER ROLE wary SET statement_timeout = 200')
  const node = await startNode(t, { outbox: url.replace('postgres@', 'wary@') })
  await warns(node, /permission denied for table outbox/)
  const { received, arrival } = await subscribe(t, node)
  const reasons: unknown[] = []
  node.report = ({ detail }) => void reasons.push(detail?.['reason'])
  await db.query('GRANT DELETE ON outbox TO wary; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY')
  await warns(node, /row-level security/)
  t.match(`${reasons}`, /row-level security/, 'the log has the new cause')
  await db.query('ALTER TABLE outbox DISABLE ROW LEVEL SECURITY')
  await arrival(1)
  await until('the alert ends', () => node.status().gauges.outbox_failing === 0)
  t.strictSame(received, [1])
})

test("behind PgBouncer, the application's session stays unchanged", async (t) => {
  const { name } = await createDatabase(t)
  const pooled = `${await site.pgbouncer('transaction', 1)}/${name}`
  const [node] = (await startNodes(t, 2, { outbox: pooled })) as [NodeRuntime]
  const { received, arrival } = await subscribe(t, node)
  const application = await openSession(t, pooled)
  for (const n of numbers(3)) await application.query(insert(n))
  await arrival(3)
  const { rows } = await application.query(`SELECT current_setting('idle_in_transaction_session_timeout') AS limit,
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()) AS locks`)
  t.strictSame([received, rows], [[1, 2, 3], [{ limit: '0', locks: '0' }]])
})

test('a node without a majority leaves the rows to others', async (t) => {
  const { url, db } = await createDatabase(t)
  await db.query(insert(1))
  const waiting = await startNode(t, { outbox: url, quorum: 2 })
  await until('it counts the backlog', () => waiting.status().gauges.outbox_pending === 1)
  const node = await embed(t, { outbox: url })
  await until('the embedded node relays', async () => (await node.history('inbox:orders')).messages.length === 1)
  t.match(waiting.status().gauges, { outbox_relay: 0, outbox_failing: 0 })
})

test('a batch ends at its limits, and only one connection has the lock', async (t) => {
  const { url, db } = await createDatabase(t)
  const [table, other] = [await openTable(t, url), await openTable(t, url)]
  const read = async (count: number, bytes: number): Promise<number | undefined> => {
    const message = { text: 'x'.repeat(bytes) }
    await db.query('TRUNCATE outbox')
    await db.query(`INSERT INTO outbox (channel, message) SELECT 'a', $1 FROM generate_series(1, $2)`, [message, count])
    const rows = await table.read(1, 2 ** 20)
    t.equal(await other.read(1, 2 ** 20), undefined)
    for (const each of [table, other]) await each.commit([], [])
    return rows?.length
  }
  t.equal(await read(10, 400_000), 3)
  t.equal(await read(tableLimits.maxCount + 1, 1), tableLimits.batchRows)
  t.match(await table.count(), { pending: tableLimits.maxCount, marked: 0 })
  await db.query('ANALYZE outbox')
  const { rows: plan } = await db.query('EXPLAIN SELECT FROM outbox WHERE error IS NOT NULL')
  t.notMatch(JSON.stringify(plan), 'Seq Scan', 'counting the marked rows does not read the backlog')
})

test('a batch reads each row once, also from a table without statistics', async (t) => {
  const fill = "INSERT INTO outbox (channel, message) SELECT 'a', '{}' FROM generate_series(1, 500)"
  const { url } = await createDatabase(t, `${firstTable}; ${fill}`)
  const table = await openTable(t, url)
  t.equal((await table.read(1, 1000))?.length, 500)
  const session: pg.Client = Reflect.get(table, 'client')
  const { rows } = await session.query(`SELECT (seq_tup_read + idx_tup_fetch)::integer AS count
    FROM pg_stat_xact_user_tables WHERE relname = 'outbox'`)
  compare(t, rows[0].count, '<', 600)
})

test('the outboxes of two schemas have a lock each', async (t) => {
  const staging = `CREATE SCHEMA staging; SET search_path = staging; ${outboxSchema} ${insert(2)}`
  const { url } = await createDatabase(t, `${outboxSchema} ${insert(1)} ${staging}`)
  const [table, other] = [await openTable(t, url), await openTable(t, `${url}?options=-csearch_path%3Dstaging`)]
  t.match(await table.read(1, 1000), [{ message: '{"n": 1}' }])
  t.match(await other.read(1, 1000), [{ message: '{"n": 2}' }])
})

test('a count that waits for a lock leaves no session behind', async (t) => {
  const { url, db } = await createDatabase(t)
  const table = await openTable(t, url)
  await db.query('BEGIN; LOCK outbox')
  await t.rejects(table.count(), /timeout/)
  const waiting = `SELECT FROM pg_locks JOIN pg_database ON oid = database
    WHERE NOT granted AND datname = current_database()`
  await until('PostgreSQL ends the statement', async () => (await db.query(waiting)).rowCount === 0)
})

test('a slow request keeps the lock, and no request follows its loss', async (t) => {
  const { url, db } = await createDatabase(t, `${outboxSchema} ${insert(1)}`)
  const table = await openTable(t, url)
  const locks = `SELECT FROM pg_locks JOIN pg_database ON oid = database
    WHERE locktype = 'advisory' AND datname = current_database()`
  await table.read(1, 1000)
  await table.whileLocked(() => sleep(1.2 * tableLimits.takeoverMs))
  t.equal((await db.query(locks)).rowCount, 1)
  await until('PostgreSQL ends the silent transaction', async () => (await db.query(locks)).rowCount === 0)
  await t.rejects(table.whileLocked(async () => t.fail('the request has begun')))
})
