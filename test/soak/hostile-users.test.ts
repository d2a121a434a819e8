// The application of the tutorial with 300 users, beside one hostile user for each permission that its tokens grant.
// The test fails if an ordinary user or the backend is refused, or if history is lost. It prints the longest step of
// each node. The nodes have no publish rate, and the backend has only a token, so nothing but the sharing of capacity
// protects them.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { signToken } from '../../src/server/auth/sign-token.js'
import { ProcessCluster } from '../support/node-processes.js'
import { SocketReader } from '../support/push-clients.js'
import { expectStatus } from '../support/request.js'
import { until } from '../support/until.js'

const secret = 'a secret that signs the tokens of this test'
const users = 300
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

const tokenFor = (id: string): Promise<string> => {
  const publish = ['typing', 'presence:chat', `presence:user:${id}`]
  const subscribe = [...publish, 'chat', 'metric:*', `user:${id}`]
  return signToken({ sub: id, info: { name: id }, sender: true, subscribe, publish, patterns: true }, secret)
}

const flags = [
  ...['--auth', 'jwt', '--max-streaming-connections', '1000'],
  ...['--retention-seconds', '3600', '--channel-retention', 'metric:*=newest'],
]

const post = async (url: string, token: string, action: string, body: object) => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const response = await fetch(`${url}/main/bus/${action}`, { method: 'POST', headers, body: JSON.stringify(body) })
  return { ok: response.ok, status: response.status, text: await response.text() }
}

/** For each hostile user, how many requests it keeps open, and its n-th request. */
const attacks: { readonly [user: string]: readonly [number, (n: number) => readonly [string, object]] } = {
  reader: [220, (n) => ['poll', { channels: range(1000).map((i) => `metric:${n}:${i}`) }]],
  matcher: [40, (n) => ['poll', { patterns: range(32).map((i) => `metric:${n}:${i}:*`) }]],
  typist: [1, () => ['publish', { channel: 'typing', message: { text: 'x'.repeat(1_000_000) } }]],
  joiner: [
    4,
    (n) => ['poll', { channels: ['presence:chat'], member: 'joiner', presence_session: `s${n}`, timeout: 0 }],
  ],
  leaver: [
    4,
    (n) => ['publish', { channel: 'presence:chat', member: 'leaver', presence_session: `s${n}`, leave: true }],
  ],
}

test('hostile users get nobody refused, and cost nobody their history', async (t) => {
  const programs = range(2).map(() => 'test/soak/timed-node.ts')
  const env = { NODE_OPTIONS: '--max-old-space-size=512', CARILLON_JWT_SECRET: secret }
  const cluster = await ProcessCluster.launch(2, flags, programs, env)
  t.teardown(() => cluster.stop())
  const [url = ''] = cluster.urls
  const faults: string[] = []
  const backend = await signToken({ sub: 'app:backend', publish: '*', subscribe: '*' }, secret)
  // Plain HTTP shows each refusal, which the library would hide by a retry.
  const publish = async (token: string, body: object): Promise<void> => {
    const { ok, text } = await post(url, token, 'publish', body)
    if (!ok) faults.push(text)
  }
  for (const i of range(2000)) await publish(backend, { channel: `user:u${i}`, message: {} })
  for (const channel of ['metric:carts', ...range(50).map(() => 'chat')])
    await publish(backend, { channel, message: {} })

  let isOver = false
  t.teardown(() => {
    isOver = true
  })
  const counts = new Map<string, { sent: number; refused: number }>()
  for (const [user, [parallel, request]] of Object.entries(attacks)) {
    const [token, count] = [await tokenFor(user), { sent: 0, refused: 0 }]
    counts.set(user, count)
    const repeat = async (): Promise<void> => {
      while (!isOver) {
        const { ok } = await post(url, token, ...request(count.sent++)).catch(() => ({ ok: false }))
        if (!ok) count.refused++
        await sleep(ok ? 20 : 2000)
      }
    }
    for (const _ of range(parallel)) void repeat()
  }
  const headers = { authorization: `Bearer ${await tokenFor('opener')}` }
  for (const _ of range(1000)) {
    const socket = new SocketReader(Number(new URL(url).port), '/main/bus/socket', { headers })
    t.teardown(() => socket.close())
    await Promise.race([socket.opened, socket.refused])
  }
  const isFull = (): boolean => Number(counts.get('reader')?.refused) > 0 && Number(counts.get('typist')?.sent) > 300
  await until('the attackers have filled the node', isFull)

  // The users do not follow `typing`: 300 copies of the flood would only measure this process.
  let received = 0
  const count = ({ type }: { type: string }): void => void (type === 'gap' ? faults.push('a gap') : received++)
  for (const id of range(users).map((i) => `u${i}`)) {
    const token = await tokenFor(id)
    const onError = ({ message }: Error): void => void faults.push(`${id}: ${message}`)
    const onStatus = (status: { type: string }): void => {
      if (!isOver && status.type !== 'connected') faults.push(`${id}: ${JSON.stringify(status)}`)
    }
    const bus = connect({ servers: [url], discover: false, token, onError })
    t.teardown(() => bus.close())
    for (const room of ['chat', `user:${id}`]) bus.presence(room, { member: id, onChange: () => {}, onStatus })
    bus.subscribe('chat', count, { from: 'last:50', onStatus })
    bus.subscribe({ patterns: ['metric:*'] }, count, { from: 'last', onStatus })
    await bus.subscribe(`user:${id}`, count, { from: 'last:5', onStatus }).ready
    await publish(token, { channel: 'typing', message: { isTyping: true }, ttl: 4 })
    await publish(backend, { channels: [`user:${id}`, `user:new-${id}`], message: {} })
  }
  // The assertions below say what is missing.
  await until('all messages have arrived', () => received >= users * 53 || faults.length > 0).catch(() => {})
  isOver = true
  t.strictSame(faults.slice(0, 5), [], `no refusal beside ${JSON.stringify([...counts])}`)
  t.equal(received, users * 53, 'each user has the chat, the metric and both notifications')
  for (const node of cluster.nodes) {
    const history = { channels: ['chat'], cursor: 'earliest', timeout: 0 }
    const { text } = await expectStatus(post(node.url, backend, 'poll', history))
    t.equal(JSON.parse(text).messages.length, 50)
    t.comment(`${node.name}: ${node.said.match(/^longest step .*$/gm)?.at(-1)}`)
  }
})
