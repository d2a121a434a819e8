// Subscription tokens in the native API: what they permit, which ones are refused, and what they cost.
import { type Test, test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { type Claims, ec, mint, secret } from '../../../support/auth-server.js'
import { advanceClocks } from '../../../support/clock.js'
import { NodeClient } from '../../../support/node-client.js'
import { askAnew } from '../../../support/request.js'
import { serve } from '../../../support/serve.js'
import { startNode, type TestOptions } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const apiKey = 'k'.repeat(32)

const grant = (name: string, claims: Claims = {}, expires = 3600): Promise<string> =>
  mint(
    { sub: 'ann', subscribe: [name, `presence:${name}`], publish: [name, `presence:${name}`], ...claims },
    { expires },
  )

/** Starts a node. `post` and `open` use `own` as the connection's token, which permits only `news` by default. */
const start = async (t: Test, options: TestOptions = {}, own?: string) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0, apiKey, ...options })
  const server = new NodeClient(t, node)
  const token = own ?? (await mint({ sub: 'ann', subscribe: ['news'], info: { name: 'Ann' } }))
  const post = async (route: string, body: object, credential = token) => {
    const { status, text } = await askAnew(server.port, `/main/bus/${route}`, body, credential)
    return { status, ...JSON.parse(text) }
  }
  const poll = async (subscription: object, timeout = 0) =>
    (await post('poll', { subscriptions: [{ subscription: 0, ...subscription }], timeout })).frames
  const open = () => server.socket('', { headers: { authorization: `Bearer ${token}` } })
  return { node, server, post, poll, open }
}

test("a subscription may combine its tokens with the connection's, and gets no more than they list", async (t) => {
  const { poll } = await start(t)
  const tokens = [await grant('doc:1'), await grant('doc:2')]
  t.match(await poll({ channels: ['doc:1', 'doc:2', 'news'], tokens }), [{ type: 'heartbeat' }])
  t.match(await poll({ channels: ['doc:1', 'doc:3'], tokens }), [{ error: { code: 'forbidden', message: /doc:3/ } }])
  t.match(await poll({ channels: ['doc:1'] }), [{ error: { code: 'forbidden' } }])
  const withPatterns = [await grant('doc:*', { patterns: true })]
  t.match(await poll({ patterns: ['doc:*'], tokens: withPatterns }), [{ error: { message: /claim "patterns"/ } }])
})

test("the tokens of a publish apply to that request only, also if the connection's token permits nothing", async (t) => {
  const { post, open } = await start(t, {}, await mint({ sub: 'ann' }))
  const tokens = [await grant('doc:1')]
  const messages = ['doc:1', 'doc:2'].map((channel) => ({ channel, message: {} }))
  t.match(await post('publish', { ...messages[0], tokens }), { status: 200 })
  t.match(await post('publish', { messages, tokens }), {
    status: 403,
    error: { errors: { length: 1, 0: { index: 1 } } },
  })

  const socket = open()
  await socket.send({ type: 'publish', id: 1, ...messages[0], tokens })
  t.match(await socket.frames.nth(0), { type: 'published' })
  await socket.send({ type: 'publish', id: 2, ...messages[0] })
  t.match(await socket.frames.nth(1), { error: { code: 'forbidden' } })
})

test('a token of another user or tenant, an API key, and too many or too long tokens are refused', async (t) => {
  const { post, poll } = await start(t)
  const { maxSubscriptionTokens, maxSubscriptionTokenBytes } = httpDefaults
  const valid = await grant('doc:1')
  const cases = [
    [[await grant('doc:1', { sub: 'bob' })], 'forbidden'],
    [[await grant('doc:1', { tenants: 'other' })], 'forbidden'],
    [[apiKey], 'forbidden'],
    [[await grant('doc:1', {}, -1)], 'unauthorized'],
    [['x'.repeat(maxSubscriptionTokenBytes)], 'unauthorized'],
    [['x'.repeat(maxSubscriptionTokenBytes + 1)], 'bad_request'],
    [Array(maxSubscriptionTokens + 1).fill(valid), 'bad_request'],
    [[1], 'bad_request'],
  ] as const
  for (const [tokens, code] of cases) {
    t.match(await poll({ channels: ['doc:1'], tokens }), [{ subscription: 0, error: { code } }])
    t.match(await post('publish', { channel: 'doc:1', message: {}, tokens }), { error: { code } })
  }
  t.match(await poll({ channels: ['doc:1'], tokens: Array(maxSubscriptionTokens).fill(valid) }), [
    { type: 'heartbeat' },
  ])
  t.match(await post('publish', { channel: 'doc:1', message: {}, tokens: [valid] }, apiKey), { status: 403 })
})

test('an expired token ends only its own subscription, and a poll waits no longer than its tokens', async (t) => {
  const { post, poll, open } = await start(t)
  const socket = open()
  await socket.send({ type: 'subscribe', subscription: 1, channels: ['doc:1'], tokens: [await grant('doc:1', {}, 20)] })
  await socket.send({ type: 'subscribe', subscription: 2, channels: ['doc:2'], tokens: [await grant('doc:2')] })
  await socket.frames.find(({ type, subscription }) => type === 'subscribed' && subscription === 2)
  advanceClocks(21_000)
  const ended = await socket.frames.find(({ type }) => type === 'error')
  t.match(ended, { subscription: 1, error: { code: 'unauthorized' } })
  await post('publish', { channel: 'doc:2', message: {} }, apiKey)
  t.match(await socket.frames.find(({ type }) => type === 'message'), { subscription: 2 })

  // Without its token's limit, this poll would outlast the request's timeout.
  t.match(await poll({ channels: ['doc:1'], tokens: [await grant('doc:1', {}, 2)] }, 300), [{ type: 'heartbeat' }])
})

test('a room lists the info of its own token, and a user needs no permission to leave', async (t) => {
  const { post, open } = await start(t)
  const tokens = [await grant('doc:1', { info: { role: 'editor' } }), await grant('doc:2')]
  const member = { member: 'ann', presence_session: 'tab' }
  const socket = open()
  const channels = ['presence:doc:1', 'presence:doc:2']
  await socket.send({ type: 'subscribe', subscription: 1, channels, tokens, ...member })
  const listOf = (name: string) => socket.frames.find(({ channel }) => channel === name)
  t.match(await listOf('presence:doc:1'), { message: { members: [{ id: 'ann', info: { role: 'editor' } }] } })
  t.match(await listOf('presence:doc:2'), { message: { members: [{ id: 'ann', info: { name: 'Ann' } }] } })

  const channel = 'presence:doc:1'
  t.match(await post('publish', { channel, ...member, state: {} }), { status: 403 })
  t.match(await post('publish', { channel, ...member, member: 'bob', leave: true }), { status: 403 })
  t.match(await post('publish', { channel, ...member, leave: true }), { status: 200 })
  await socket.frames.find((frame) => frame.channel === channel && JSON.stringify(frame).includes('"count":0'))
})

test("a grant cannot replace the user's own token, whose claims apply to all rooms", async (t) => {
  const { post, open } = await start(t)
  const token = await grant('doc:1', { grant: true, info: { role: 'owner' } })
  const message = { channel: 'doc:1', message: {} }
  t.match(await post('publish', { ...message, tokens: [token] }), { status: 200 })
  for (const route of ['publish', 'poll', 'ticket'])
    t.match(await post(route, message, token), { error: { message: /is a grant/ } })
  const socket = open()
  await socket.send({ type: 'authenticate', id: 1, token })
  t.match(await socket.frames.nth(0), { error: { message: /is a grant/ } })
})

test('an API key needs the permission for a room to remove a member', async (t) => {
  const { post } = await start(t, { apiKey: `${apiKey} publish=news` })
  const leave = { channel: 'presence:doc:1', member: 'ann', presence_session: 'tab', leave: true }
  t.match(await post('publish', leave, apiKey), { status: 403 })
})

test("tokens count against the user's memory quota", async (t) => {
  const { server, open, post } = await start(t, { apiKey: `${apiKey} publish=* admin` })
  const tokens = Array(200).fill(await grant('doc:1'))
  const isCharged = async () => (await server.count('memory_bytes', apiKey)) > tokens.join('').length
  const socket = open()
  await socket.send({ type: 'subscribe', subscription: 1, channels: ['doc:1'], tokens })
  await socket.frames.nth(0)
  t.ok(await isCharged())
  await socket.send({ type: 'unsubscribe', subscription: 1 })
  await until('the memory is released', async () => !(await isCharged()))

  const polled = post('poll', { subscriptions: [{ subscription: 1, channels: ['doc:1'], tokens }] })
  await until('the poll is charged', isCharged)
  await post('publish', { channel: 'doc:1', message: {} }, apiKey)
  await polled
  t.notOk(await isCharged())
})

test('a token with a new signing key is refused for now, and passes once the key is fetched', async (t) => {
  const [old, added] = [ec(), ec()]
  const keys = [{ ...old.publicKey.export({ format: 'jwk' }), kid: 'old' }]
  const { host } = await serve(t, (_, response) => response.end(JSON.stringify({ keys })))
  const sign = (key: typeof old, kid: string) =>
    mint({ sub: 'ann', aud: 'push', subscribe: [kid] }, { key: key.privateKey, alg: 'ES256', kid })
  const { poll } = await start(
    t,
    { jwtSecret: '', jwksUrl: `http://${host}`, jwtAudience: 'push' },
    await sign(old, 'old'),
  )
  t.match(await poll({ channels: ['old'] }), [{ type: 'heartbeat' }])

  // The node fetches keys at most twice a minute.
  advanceClocks(31_000)
  keys.push({ ...added.publicKey.export({ format: 'jwk' }), kid: 'added' })
  const subscription = { channels: ['added'], tokens: [await sign(added, 'added')] }
  t.match(await poll(subscription), [{ error: { code: 'auth_unavailable' } }])
  await until('the key is known', async () => (await poll(subscription))[0].type === 'heartbeat')
})
