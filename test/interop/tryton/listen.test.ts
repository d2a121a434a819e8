// `--tryton-listen` with real PostgreSQL servers: behind PgBouncer, through failovers, and with strict default
// settings.
import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import tap, { type Test, test } from 'tap'
import { httpDefaults } from '../../../src/server/http/limits.js'
import {
  DatabaseBridge,
  type DatabaseBridgeOptions,
  databaseBridgeDefaults,
} from '../../../src/server/protocols/tryton/database-bridge.js'
import { FakeNode } from '../../support/fake-node.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { until } from '../../support/until.js'
import { Site } from './site.js'

const site = await Site.withPostgres(tap)

/** How long the bridge waits for its own notification. It also limits each query, which must not time out. */
const answerMs = 3000

const query = async ({ databaseUrl }: Site, text: string): Promise<void> => {
  const session = new pg.Client(`${databaseUrl}/postgres`)
  await session.connect()
  await session.query(text).finally(() => session.end())
}

const listen = (t: Test, url: string, options: Partial<DatabaseBridgeOptions> = {}) => {
  const events: string[] = []
  const bridge = new DatabaseBridge(`${url}/postgres`, {
    node: new FakeNode(),
    report: ({ event }) => events.push(event),
    http: httpDefaults,
    random: Math.random,
    options: { ...databaseBridgeDefaults, ...options },
  })
  t.teardown(() => bridge.close())
  bridge.start()
  /** Sends notifications on a server until the bridge has published one of them. */
  const receivesFrom = async (server: Site): Promise<void> => {
    const { published } = bridge.status
    const notify = async (): Promise<boolean> => {
      await query(server, `NOTIFY bus, '{"channel":"a","message":{"message_id":"${randomUUID()}"}}'`)
      await sleep(100)
      return bridge.status.published > published
    }
    await until('a notification is published', notify)
    await until('it listens', () => bridge.status.state === 'listening')
  }
  const loses = (reason: RegExp) => until(`${reason}`, () => reason.test(bridge.status.last_loss ?? ''))
  return { bridge, events, receivesFrom, loses }
}

test('behind PgBouncer in transaction mode, it says what to do and never claims to listen', async (t) => {
  const { events, loses } = listen(t, await site.pgbouncer('transaction'), { responseTimeoutMs: answerMs })
  await loses(/pooler in session mode/)
  t.strictSame(events, ['tryton_lost'])
})

test('it also says what to do if that pooler starts after the node, but only once', async (t) => {
  const [pooler, proxy] = [await site.pgbouncer('transaction'), await TcpProxy.open(t)]
  const { bridge, events, loses } = listen(t, `postgresql://postgres@127.0.0.1:${proxy.port}`, {
    responseTimeoutMs: answerMs,
  })
  await loses(/./)
  proxy.lay(Number(new URL(pooler).port))
  await loses(/pooler in session mode/)
  const { losses } = bridge.status
  await until('another attempt', () => bridge.status.losses > losses)
  t.strictSame(events, ['tryton_lost', 'tryton_lost'])
})

test('behind PgBouncer in session mode, it listens', async (t) => {
  const { events, receivesFrom } = listen(t, await site.pgbouncer('session'))
  await receivesFrom(site)
  t.strictSame(events, ['tryton_listening'])
})

test('it stays connected although sessions are read-only and end when they are idle', async (t) => {
  await query(site, 'CREATE ROLE wary LOGIN')
  for (const setting of ['idle_session_timeout = 1000', 'default_transaction_read_only = on'])
    await query(site, `ALTER ROLE wary SET ${setting}`)
  const { events, receivesFrom } = listen(t, site.databaseUrl.replace('postgres@', 'wary@'))
  await receivesFrom(site)
  const before = [...events]
  await sleep(1500)
  await receivesFrom(site)
  t.strictSame(events, before)
})

test('it follows a failover, whether the former primary keeps responding or goes silent', async (t) => {
  const other = await Site.withPostgres(t)
  const proxy = await TcpProxy.open(t)
  const promote = ({ databaseUrl }: Site): void => proxy.lay(Number(new URL(databaseUrl).port))
  promote(site)
  const { receivesFrom } = listen(t, `postgresql://postgres@127.0.0.1:${proxy.port}`, {
    probeMs: 500,
    responseTimeoutMs: 1000,
  })
  await receivesFrom(site)
  promote(other)
  await t.resolves(receivesFrom(other))
  promote(site)
  proxy.silence()
  await t.resolves(receivesFrom(site))
})
