// Measures the memory of a large site with default options. The budgets that restrain a hostile user must refuse none
// of its ordinary users.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { type Client, connect } from '../../src/sdk/client/index.js'
import { signToken } from '../../src/server/auth/sign-token.js'
import { ProcessCluster } from '../support/node-processes.js'
import { until } from '../support/until.js'

const secret = 'a secret that signs the tokens of this test'
const users = 10_000
const subscriptionsPerUser = 20
const roomsPerUser = 5
const usersPerRoom = 5
/** Users that log in at the same moment. */
const wave = 100

test('10,000 users with 20 subscriptions and 5 rooms each meet no refusal', async (t) => {
  // All users of this test share one address, as they would behind a proxy.
  const flags = ['--auth', 'jwt', '--trust-proxy', '127.0.0.0/8']
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: secret })
  t.teardown(() => cluster.stop())
  const clients: Client[] = []
  // Closing a client takes a moment for its leaves, so they are not closed one after the other.
  t.teardown(async () => {
    while (clients.length > 0) await Promise.all(clients.splice(-wave).map((client) => client.close()))
  })
  const errors: string[] = []
  const open = (token: string, server: number) => {
    const servers = [cluster.urls[server % cluster.urls.length] ?? '']
    const client = connect({ servers, token, discover: false, onError: (error) => errors.push(error.message) })
    clients.push(client)
    return client
  }

  let received = 0
  const logIn = async (user: number): Promise<unknown> => {
    const sub = `user${user}`
    const client = open(
      await signToken({ sub, subscribe: [`${sub}:*`, 'presence:*'], publish: ['presence:*'] }, secret),
      user,
    )
    const subscriptions = Array.from({ length: subscriptionsPerUser }, (_, i) =>
      client.subscribe(`${sub}:${i}`, () => received++),
    )
    const rooms = Array.from({ length: roomsPerUser }, (_, i) =>
      client.presence(`room${i}:${Math.floor(user / usersPerRoom)}`, { member: sub }),
    )
    return Promise.all([...subscriptions, ...rooms].map(({ ready }) => ready))
  }
  for (let first = 0; first < users; first += wave)
    await Promise.all(Array.from({ length: wave }, (_, i) => logIn(first + i)))

  // Long enough for the nodes to renew every lease.
  await sleep(30_000)
  const backend = open(await signToken({ sub: 'backend', publish: ['*'] }, secret), 0)
  await Promise.all(Array.from({ length: users }, (_, user) => backend.publish(`user${user}:0`, {})))
  await until('every user has a message', () => received >= users)
  t.strictSame(errors.slice(0, 3), [])
  t.strictSame(received, users)
  for (const node of cluster.nodes) {
    const { counters, gauges } = await until(`${node.name} reports its status`, () => node.status())
    const reached = Object.entries(counters).filter(([name, count]) => name.startsWith('limit_') && count > 0)
    t.comment(`${node.name}: ${Math.round((gauges['resident_bytes'] ?? 0) / 2 ** 20)} MiB resident`)
    t.same(reached, [], `${node.name} has reached no limit`)
  }
})
