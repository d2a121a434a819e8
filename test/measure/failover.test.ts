// Failover at real size: one of three nodes is killed while messages flow, and all its users must come back without a
// loss. docs/reference/performance.md has such figures. The larger one needs 5 GiB of memory.
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { ProcessCluster } from '../support/node-processes.js'
import { until } from '../support/until.js'
import type { Tally, UsersPlan } from './lean-users.js'

const secret = 'a secret that signs the tokens of this test'
const apiKey = 'the-API-key-of-the-backend-of-this-test'
/** A process may open only so many files. */
const usersPerProcess = 17_000

const startUsers = (users: number, ports: readonly number[]) => {
  const length = Math.ceil(users / usersPerProcess)
  const processes = Array.from({ length }, (_, i) => {
    const [first = 0, end = 0] = [i, i + 1].map((part) => Math.floor((users * part) / length))
    const child = fork(new URL('lean-users.js', import.meta.url), { execArgv: ['--max-semi-space-size=32'] })
    child.send({ first, count: end - first, ports, secret } satisfies UsersPlan)
    return child
  })
  const delays: number[] = []
  const count = async (name: Exclude<keyof Tally, 'delays'>): Promise<number> => {
    await sleep(250)
    for (const child of processes) child.send('tally')
    const replies = await Promise.all(processes.map((child) => once(child, 'message')))
    const tallies = replies.map(([tally]) => tally as Tally)
    for (const tally of tallies) delays.push(...tally.delays)
    return tallies.reduce((sum, tally) => sum + tally[name], 0)
  }
  return { count, delays, stop: () => processes.forEach((child) => void child.kill('SIGKILL')) }
}

for (const { users, workers, rate } of [
  { users: 30_000, workers: 0, rate: 1000 },
  { users: 100_000, workers: 3, rate: 100 },
])
  test(`${users} users fail over between nodes with ${workers} workers`, async (t) => {
    const flags = ['--auth', 'jwt', '--workers', `${workers}`, '--max-streaming-connections', '60000']
    const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: secret, CARILLON_API_KEY: apiKey })
    t.teardown(() => cluster.stop())
    const ports = cluster.nodes.map(({ port }) => port)
    const { count, delays, stop } = startUsers(users, ports)
    t.teardown(stop)
    await until('all are online', async () => (await count('online')) === users)

    const bus = connect({ servers: cluster.urls, token: apiKey })
    t.teardown(() => bus.close())
    const errors: unknown[] = []
    const startMs = Date.now()
    let sent = 0
    const publisher = setInterval(() => {
      // The prime spreads consecutive messages over all processes.
      for (; sent < ((Date.now() - startMs) * rate) / 1000; sent++) {
        const message = { n: Math.floor(sent / users), at: Date.now(), text: 'x'.repeat(164) }
        bus.publish(`user.${(sent * 7919) % users}`, message).catch((error) => errors.push(error))
      }
    }, 5)
    t.teardown(() => clearInterval(publisher))
    await sleep(15_000)

    await count('online')
    delays.length = 0
    const [victim, ...survivors] = cluster.nodes
    const killedMs = Date.now()
    await victim?.kill()
    await until('users have left', async () => (await count('online')) < users)
    await until('all are back', async () => (await count('online')) === users)
    const p99 = delays.sort((a, b) => a - b)[Math.floor(delays.length * 0.99)]
    t.comment(`all were back after ${(Date.now() - killedMs) / 1000} s; p99 of the others meanwhile: ${p99} ms`)

    clearInterval(publisher)
    await until('all messages have arrived', async () => (await count('received')) + errors.length >= sent)
    t.strictSame(errors.slice(0, 3), [])
    t.equal(await count('received'), sent)
    t.equal(await count('faults'), 0, 'no gap, and no message twice or out of order')
    t.comment(`${await count('missedPings')} users have timed out on a silent connection`)
    for (const node of survivors) t.ok(await node.joined(2), `${node.name} has stayed in the cluster`)
  })
