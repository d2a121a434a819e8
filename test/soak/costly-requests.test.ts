// Ordinary users beside one who sends the costliest requests that a search finds. The test fails if they are refused or
// lose a message, or if a member is excluded. It prints the p99 of their deliveries, with and without the attack.
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { signToken } from '../../src/server/auth/sign-token.js'
import { ProcessCluster } from '../support/node-processes.js'
import { fromRoot } from '../support/paths.js'
import { seed } from '../support/seed.js'
import { until } from '../support/until.js'
import { quantile } from './attacked-node.js'
import type { Found, Genes, Order } from './costly-requests.js'
import { chooseCases, isLong } from './form.js'

const secret = 'a secret that signs the tokens of this test'
const users = 20
const searchRounds = 15
const attackMs = 5000
const quietMs = isLong ? attackMs : 1000

/** Requests that have stalled a node, or filled its memory, before it had budgets. */
const usual = { channels: 1, patterns: 0, subscriptions: 1000, from: 'earliest', hasNewTenant: false } as const
const known: readonly Genes[] = [
  { ...usual, route: 'subscriptions', names: 'long', patterns: 31, subscriptions: 300 },
  { ...usual, route: 'subscriptions', names: 'long' },
  { ...usual, route: 'subscriptions', names: 'signals' },
  { ...usual, route: 'subscriptions', names: 'rooms', channels: 10, from: 'now' },
  { ...usual, route: 'batch', names: 'fresh', channels: 1000 },
]

for (const heapMib of chooseCases([192, 2048]))
  test(`one user cannot degrade a cluster with heaps of ${heapMib} MiB`, async (t) => {
    const env = { NODE_OPTIONS: `--max-old-space-size=${heapMib}`, CARILLON_JWT_SECRET: secret }
    const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt'], [], env)
    t.teardown(() => cluster.stop())
    const [attacked = '', other = ''] = cluster.urls
    const createToken = (sub: string): Promise<string> => {
      const own = [`${sub}:*`, `presence:${sub}:*`]
      return signToken({ sub, subscribe: own, publish: own, patterns: true }, secret)
    }
    const faults: string[] = []
    const post = async (server: string, token: string, path: string, body: object): Promise<void> => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
      const response = await fetch(`${server}/main/bus/${path}`, {
        method: 'POST',
        headers,
        body: JSON.stringify(body),
      })
      const text = await response.text()
      if (!response.ok) faults.push(`${path}: ${text}`)
    }

    let delays: number[] = []
    let missing = 0
    const tokens = await Promise.all(Array.from({ length: users }, (_, i) => createToken(`user${i}`)))
    for (const [i, token] of tokens.entries()) {
      const client = connect({ servers: [i % 2 ? attacked : other], discover: false, token })
      t.teardown(() => client.close())
      await client.subscribe(`user${i}:inbox`, (event) => {
        missing--
        if (event.type === 'gap') faults.push('a gap')
        else delays.push(performance.now() - Number(event.message['atMs']))
      }).ready
    }

    let visitors = 0
    /** A new user enters a room, follows a pattern and creates a channel. Plain HTTP shows each refusal. */
    const visit = async (server: string): Promise<void> => {
      const member = `visitor${visitors++}`
      const token = await createToken(member)
      const channels = [`presence:${member}:room`]
      await post(server, token, 'poll', { channels, patterns: [`${member}:*`], member, timeout: 0.05 })
      await post(server, token, 'publish', { channel: `${member}:new`, message: {} })
    }
    /** Returns the p99 of the users' messages in one stretch, in milliseconds. */
    const serve = async (stretchMs: number): Promise<number> => {
      const requests: Promise<void>[] = []
      delays = []
      for (let n = 0, endMs = performance.now() + stretchMs; performance.now() < endMs; n++, await sleep(5)) {
        const [i, server] = [n % users, n % 3 ? attacked : other]
        const message = { atMs: performance.now() }
        missing++
        requests.push(post(server, tokens[i] ?? '', 'publish', { channel: `user${i}:inbox`, message }))
        if (n % 50 === 0) requests.push(visit(server))
      }
      await Promise.all(requests)
      await until('all messages have arrived', () => missing === 0 || faults.length > 0)
      return quantile(delays, 0.99)
    }

    const eve = fork(fromRoot('dist/test/soak/costly-requests.js'), [attacked, await createToken('eve'), `${seed}`], {
      env: {},
    })
    t.teardown(() => void eve.kill())
    const order = async (given: Order): Promise<unknown> => {
      eve.send(given)
      return (await once(eve, 'message'))[0]
    }
    const viewBefore = (await cluster.nodes[0]?.status())?.view.id
    const found = (await order({ search: searchRounds })) as readonly Found[]
    await serve(attackMs)
    for (const genes of [...found.map((each) => each.genes), ...known]) {
      const quiet = await serve(quietMs)
      const [p99] = await Promise.all([serve(attackMs), order({ attack: genes, ms: attackMs })])
      const figures = `p99 ${quiet.toFixed(1)} to ${p99.toFixed(1)} ms, ${(p99 / quiet).toFixed(1)} times`
      t.same(faults.splice(0).slice(0, 3), [], `${Object.values(genes).join(' ')}: ${figures}`)
    }
    for (const node of cluster.nodes) t.equal((await node.status())?.view.id, viewBefore, `${node.name} is in its view`)
  })
