// Removing users from channels, at real nodes: which subscriptions and requests are refused, and what clients are told.
// test/unit/core/channels/removals.test.ts has the rule that decides what a removal covers.
import { type Test, test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { maxRevocationsPerRequest } from '../../../../src/server/admin/revoke.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { type Claims, mint, secret } from '../../../support/auth-server.js'
import { host } from '../../../support/free-port.js'
import { NodeClient } from '../../../support/node-client.js'
import { SocketReader } from '../../../support/push-clients.js'
import { askAnew } from '../../../support/request.js'
import { secret as clusterSecret, embed, startNode, startNodes, type TestOptions } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)

/** Signs a token of Ann for all channels, dated `aheadSeconds` from now. */
const tokenOf = (claims: Claims = {}, aheadSeconds = 0): Promise<string> =>
  mint({ sub: 'ann', subscribe: '*', publish: '*', patterns: true, iat: Date.now() / 1000 + aheadSeconds, ...claims })

/** Starts two nodes. The backend calls the first, and users connect to the second. */
const start = async (t: Test, options: TestOptions = {}) => {
  const nodes = await startNodes(t, 2, { auth: 'jwt', jwtSecret: secret, apiKey, ...options })
  const [first, node] = nodes as [NodeRuntime, NodeRuntime]
  const backend = connect({ ...unhurried, servers: [first.url], token: apiKey, discover: false })
  t.teardown(() => backend.close())
  const server = new NodeClient(t, node)
  const post = async (route: string, body: object, token: string, tenant = 'main') => {
    const { status, text } = await askAnew(server.port, `/${tenant}/bus/${route}`, body, token)
    return { status, ...JSON.parse(text) }
  }
  const open = (token: string, query = '') => server.socket(query, { headers: { authorization: `Bearer ${token}` } })
  const whenWaiting = (count: number) => until('all wait', () => node.status().gauges.subscribers === count)
  return { first, node, backend, server, post, open, whenWaiting }
}

const subscribe = async (socket: SocketReader, subscription: number, fields: object): Promise<void> => {
  await socket.send({ type: 'subscribe', subscription, ...fields })
  await socket.frames.find((frame) => frame.type === 'subscribed' && frame.subscription === subscription)
}

test('a removal ends only the subscriptions that it covers, and names their refused channels', async (t) => {
  const { backend, open } = await start(t)
  const socket = open(await tokenOf())
  const other = open(await tokenOf({ sub: 'bob' }))
  await subscribe(other, 1, { channels: ['doc:7'] })
  await subscribe(socket, 1, { channels: ['doc:7', 'doc:70', 'doc:7:typing'] })
  await subscribe(socket, 2, { channels: ['news'], patterns: ['doc:*', 'user:*'] })
  await subscribe(socket, 3, { channels: ['presence:doc:7'], member: 'ann' })
  await subscribe(socket, 4, { channels: ['doc:7'], tokens: [await tokenOf({ subscribe: 'doc:7' })] })
  await subscribe(socket, 5, { channels: ['doc:70'], patterns: ['doc:8*'] })

  t.match(await backend.revoke(['ann', 42], { channels: 'doc:7' }), { answered: { length: 2 }, missing: { length: 0 } })
  await backend.publish('doc:7:typing', {}, { ephemeral: true })
  await backend.publish('doc:7', {})
  await backend.publish('doc:70', {})
  await other.frames.find(({ type }) => type === 'message')
  await socket.frames.find(({ type, channel }) => type === 'message' && channel === 'doc:70')

  const errors = socket.frames.items.filter(({ type }) => type === 'error')
  t.strictSame(
    errors.map(({ subscription, error }) => [subscription, (error as { channels: string[] }).channels]),
    [
      [1, ['doc:7', 'doc:7:typing']],
      [2, ['doc:*']],
      [3, ['presence:doc:7']],
      [4, ['doc:7']],
    ],
  )
  for (const frame of errors) t.match(frame, { error: { code: 'forbidden' }, retry_after: Number })
  t.notOk(socket.frames.items.some(({ channel }) => channel === 'doc:7' || channel === 'doc:7:typing'))
})

test('waiting polls and connections with one subscription are ended too', async (t) => {
  const { backend, server, post, open, whenWaiting } = await start(t)
  const token = await tokenOf()
  const subscriptions = ['doc:7', 'news'].map((channel, subscription) => ({ subscription, channels: [channel] }))
  const many = post('poll', { subscriptions }, token)
  const one = post('poll', { channels: ['doc:7', 'news'] }, token)
  const unaffected = post('poll', { channels: ['news'] }, token)
  const socket = open(token, '?channel=doc:7')
  const { ticket } = await post('ticket', {}, token)
  const sse = server.events(`channel=doc:7&ticket=${ticket}`)
  await whenWaiting(6)

  await backend.revoke('ann', { patterns: 'doc:*' })
  const error = { code: 'forbidden', channels: { 0: 'doc:7', length: 1 } }
  t.match(await many, { frames: [{ subscription: 0, error, retry_after: Number }, { type: 'heartbeat' }] })
  t.match(await one, { status: 403, error, retry_after: Number })
  t.equal((await socket.closed).code, 4403)
  t.match(JSON.parse((await sse.events.find(({ type }) => type === 'end')).data), { error })
  t.match(await server.events(`channel=doc:7&ticket=${ticket}`).head, / 403 /)
  await whenWaiting(1)
  await backend.publish('news', {})
  t.match(await unaffected, { messages: { length: 1 } })
})

test('a covered token cannot publish or read there, and a token that is dated later can', async (t) => {
  const { backend, post } = await start(t, { trackChannels: ['*'] })
  const covered = await tokenOf({ tenants: '*', occupancy: true }, 0.9)
  const message = { channel: 'doc:7:carets', message: {} }
  const history = { channels: ['doc:7'], cursor: 'earliest', timeout: 0 }
  t.match(await post('publish', message, covered), { status: 200 })
  await backend.revoke('ann', { channels: ['doc:7'] })

  const refused = { status: 403, retry_after: Number }
  t.match(await post('publish', message, covered), refused)
  t.match(await post('publish', { ...message, ephemeral: true }, covered), refused)
  t.match(await post('poll', history, covered), refused)
  t.match(await post('occupancy', { channels: ['doc:7'] }, covered), refused)
  t.match(await post('occupancy/watch', { kind: 'channels', pattern: 'doc:*' }, covered), refused)
  t.match(await post('publish', { channel: 'presence:doc:7', member: 'ann', state: {} }, covered), refused)
  const messages = [{ channel: 'news', message: {} }, message]
  t.match(await post('publish', { messages }, covered), { error: { errors: [{ index: 1, retry_after: Number }] } })
  t.match(await post('publish', message, covered, 'other'), { status: 200 }, 'another tenant')
  t.match(await post('poll', history, await tokenOf({}, 1.01)), { status: 200 })
})

test('a plain lack of permission lists all refused channels, and no time to wait', async (t) => {
  const { post } = await start(t)
  const token = await tokenOf({ subscribe: ['a', 'presence:*'], publish: 'presence:a', patterns: false })
  const request = { channels: ['a', 'b', 'presence:a', 'presence:b'], patterns: ['a*'], member: 'ann' }
  const { error, retry_after } = await post('poll', request, token)
  t.strictSame([error.channels, retry_after], [['b', 'presence:b', 'a*'], undefined])
})

test('a revocation of all channels closes the connections, and says when a new token works', async (t) => {
  const { backend, post, open } = await start(t)
  const token = await tokenOf()
  const socket = open(token)
  await subscribe(socket, 1, { channels: ['news'] })
  await backend.revoke('ann')
  t.equal((await socket.closed).code, 4401)
  t.match(socket.frames.items.at(-1), { subscription: undefined, error: { code: 'unauthorized' }, retry_after: Number })
  t.match(await post('poll', { channels: ['news'] }, token), { status: 401, retry_after: Number })
})

test('a subscription gets no message that is committed after its removal, however late it is checked', async (t) => {
  const { node, backend, post, open, whenWaiting } = await start(t)
  const token = await tokenOf()
  const socket = open(token)
  await subscribe(socket, 1, { channels: ['doc:7'] })
  const poll = post('poll', { channels: ['doc:7'] }, token)
  await whenWaiting(2)
  t.capture(node.http.server, 'confirmUsers', () => {})

  await backend.revoke('ann', { channels: 'doc:7' })
  await backend.publish('doc:7', {})
  t.match(await socket.frames.nth(1), { type: 'error' })
  t.match(await poll, { status: 403 })
})

test('a removal is confirmed only after a waiting publish of its user has ended', async (t) => {
  const { node, backend, post } = await start(t)
  // This publish waits for a second for its predecessor, and would be stored as soon as that arrives.
  const producer = { producer: 'p'.repeat(16), acked_below: 0, message: {} }
  const token = await tokenOf()
  const early = post('publish', { ...producer, sequence: 1, channel: 'doc:7' }, token)
  await until('it waits', () => node.status().gauges.publishing === 1)
  await backend.revoke('ann', { channels: 'doc:7' })
  t.match(await post('publish', { ...producer, sequence: 0, channel: 'news' }, token), { status: 200 })
  t.match(await early, { status: 503 })
})

test('repeating a call adds no record, and ends no other subscription', async (t) => {
  const { node, backend, open } = await start(t)
  const socket = open(await tokenOf())
  await subscribe(socket, 1, { channels: ['news'] })
  for (let i = 0; i < 5; i++) await backend.revoke(['ann', 'bob'], { channels: 'doc:7', patterns: 'team:*' })
  t.equal(node.revocations?.count, 4)
  await backend.publish('news', {})
  t.match(await socket.frames.nth(1), { type: 'message' })
})

test('a request that is ambiguous or too large changes nothing', async (t) => {
  const { node, post } = await start(t)
  const users = Array.from({ length: maxRevocationsPerRequest / 2 }, (_, i) => i)
  const cases = [
    [{ user: 'ann', channels: [] }, /at least one channel/],
    [{ user: 'ann', channels: [], patterns: [] }, /at least one channel/],
    [{ user: 'ann', channels: null }, /must be a list/],
    [{ user: 'ann', channels: ['doc:*'] }, /as a pattern/],
    [{ user: 'ann', channels: [''] }, /1 to 256 bytes/],
    [{ user: 'ann', patterns: ['doc:*:a'] }, /only \*/],
    [{ user: 'ann', patterns: ['a\0*'] }, /control characters/],
    [{ user: 'ann', channels: ['a'], ban: 'forever' }, /all channels/],
    [{ user: 'ann', users: ['bob'] }, /either/],
    [{ users: [] }, /name a user/],
    [{ users: ['ann', 'api-key:shop'] }, /API key/],
    [{ users: [...users, 'ann'], channels: ['a', 'b'] }, /at most 1000/],
  ] as const
  for (const [body, message] of cases) t.match(await post('revoke', body, apiKey), { status: 400, error: { message } })
  t.equal(node.revocations?.count, 0)
  t.match(await post('revoke', { users, channels: ['a', 'b'] }, apiKey), { status: 200, missing: { length: 0 } })
  t.equal(node.revocations?.count, maxRevocationsPerRequest)
})

test('a revocation outlasts the tokens of the node with the longest lifetime', async (t) => {
  const { first, backend } = await start(t, { maxTokenLifetime: 600, jwtLeeway: 0 })
  const third = { name: 'third', secret: clusterSecret, join: [first.address], jwtLeeway: 5 }
  await startNode(t, { auth: 'jwt', jwtSecret: secret, apiKey, ...third })
  await until('its settings are known', () => first.tokenLimits.leewayMs === 5000)
  await backend.revoke('ann')
  const [revocation] = first.revocations?.listWhole('ann') ?? []
  t.equal(revocation && revocation.untilMs - revocation.atMs, 1000 * (1 + 86_400 + 5))
})

test('after a removal, a login session is checked again, also if its check was running', async (t) => {
  let subscriptions = ['doc:7', 'news']
  let delay: Promise<void> | undefined
  let checks = 0
  const authenticate = async () => {
    const claims = { sub: 'ann', subscribe: subscriptions }
    checks++
    await delay
    return claims
  }
  const node = await embed(t, { authenticate, listen: `${host}:0` })
  const port = Number(new URL(node.url).port)
  const socket = new SocketReader(port, '/main/bus/socket')
  t.teardown(() => socket.close())
  await subscribe(socket, 1, { channels: ['doc:7'] })
  await subscribe(socket, 2, { channels: ['news'] })

  let resume = (): void => {}
  delay = new Promise((resolve) => {
    resume = resolve
  })
  const checksBefore = checks
  const read = askAnew(port, '/main/bus/poll', { channels: ['doc:7'], timeout: 0 })
  await until('the check is running', () => checks > checksBefore)
  subscriptions = ['news']
  await node.revoke('ann', { channels: 'doc:7' })
  resume()
  t.match(await read, { status: 403, text: /"retry_after":0.05/ })
  t.match(await socket.frames.nth(2), { type: 'error', subscription: 1, retry_after: 0.05 })
  await socket.send({ type: 'subscribe', subscription: 1, channels: ['doc:7'] })
  t.match(await socket.frames.nth(3), { type: 'error', subscription: 1, retry_after: undefined })

  subscriptions = ['doc:7', 'news']
  await subscribe(socket, 3, { channels: ['doc:7'] })
  await node.publish('news', {})
  t.match(await socket.frames.nth(5), { type: 'message', subscription: 2 })
})

test('a token that would outlive a revocation is refused with advice', async (t) => {
  const { post } = await start(t, { maxTokenLifetime: 600 })
  const publish = async (claims: Claims, expires: number) =>
    post('publish', { channel: 'a', message: {} }, await mint({ publish: 'a', ...claims }, { expires }))
  const refused = { status: 401, error: { message: /more than 600 seconds.*--max-token-lifetime/ } }
  const iat = Math.floor(Date.now() / 1000)
  t.match(await publish({ iat }, 590), { status: 200 })
  t.match(await publish({ iat }, 601), refused)
  t.match(await publish({ iat: iat - 100 }, 590), refused)
})
