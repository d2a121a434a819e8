// From the database through real processes to subscribers and to a webhook endpoint, while nodes are killed.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { startMessageEndpoint } from '../../support/message-webhooks.js'
import { ProcessCluster, startProcess } from '../../support/node-processes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { createDatabase, insert, numbers, openSession } from './database.js'

const writers = 64
const byWriter = (all: readonly number[]): number[] => all.toSorted((a, b) => (a % writers) - (b % writers))

test('with 64 writers and each node killed in turn, exactly the committed rows arrive', async (t) => {
  const { url } = await createDatabase(t)
  const endpoint = await startMessageEndpoint(t)
  const flags = [...endpoint.flags, '--retention-count', '100000']
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_OUTBOX: url })
  t.teardown(() => cluster.stop())
  const subscribe = async (server: string): Promise<number[]> => {
    const bus = connect({ ...unhurried, servers: [server], onError() {} })
    t.teardown(() => bus.close())
    const received: number[] = []
    await bus.subscribe('inbox:orders', ({ message }) => void received.push(Number(message?.['n']))).ready
    return received
  }
  const subscribers = await Promise.all(cluster.urls.map(subscribe))

  const committed: number[] = []
  let isWriting = true
  const write = async (writer: number): Promise<void> => {
    const session = await openSession(t, url)
    for (let n = writer; isWriting; n += writers) {
      const rollsBack = n % 5 === 0
      await session.query(`BEGIN; ${insert(n)}`)
      // Transactions stay open for different times, so that they commit out of the order of their ids.
      await sleep(50 + (n % 7) * 30)
      await session.query(rollsBack ? 'ROLLBACK' : 'COMMIT')
      if (!rollsBack) committed.push(n)
    }
  }
  const writing = Promise.all(numbers(writers).map(write))
  const progress = async (): Promise<void> => {
    const goal = committed.length + 200
    await until('rows are relayed and posted', () => new Set(endpoint.seenIn()).size > goal)
  }

  const killed = new Set<string>()
  for (const _ of cluster.nodes) {
    await progress()
    // Kill the relaying node, unless it has had its turn.
    const left = cluster.nodes.filter(({ name }) => !killed.has(name))
    const statuses = await Promise.all(left.map((node) => node.status()))
    const node = left.find((_, i) => statuses[i]?.gauges.outbox_relay) ?? left[0]
    killed.add(node?.name ?? '')
    await node?.kill()
    await progress()
    node?.start()
    await cluster.joined()
  }
  isWriting = false
  await writing

  await until('all rows arrive', () => subscribers.every(({ length }) => length >= committed.length))
  await until('all rows are posted', () => new Set(endpoint.seenIn()).size > committed.length)
  const [order = []] = subscribers
  t.equal(`${byWriter(order)}`, `${byWriter(committed)}`, "each writer's committed rows, once and in order")
  for (const received of subscribers) t.equal(`${received}`, `${order}`)
  t.equal(`${[...new Set(endpoint.seenIn())]}`, `no_position,${order}`)
  t.equal(new Set(endpoint.events.flatMap(({ id }) => id ?? [])).size, committed.length, 'a repeat has the same id')
})

test('a node with workers relays rows, confirms removals, and posts messages', async (t) => {
  const { url, db } = await createDatabase(t)
  const endpoint = await startMessageEndpoint(t)
  const flags = [...endpoint.flags, '--workers', '2', '--auth', 'jwt', '--state-file', 'off', '--outbox', url]
  const node = await startProcess(t, flags, { CARILLON_JWT_SECRET: 's'.repeat(32) })
  await node.workers(2)
  await db.query(`INSERT INTO outbox (action, user_id) VALUES ('revoke', '42'); ${insert(1)}`)
  await endpoint.receives(1)
  await until('the status counts both rows', async () => (await node.status())?.counters.outbox_relayed === 2)
  const sessions = "SELECT FROM pg_stat_activity WHERE application_name = 'carillon' AND datname = current_database()"
  t.equal((await db.query(sessions)).rowCount, 1)
  t.match(await node.stop(), { code: 0 })
})
