// Several subscriptions on one connection, token renewal, and which addresses a client may learn.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { signToken } from '../../../../../src/index.js'
import { advanceClocks } from '../../../../support/clock.js'
import { NodeClient } from '../../../../support/node-client.js'
import type { JsonFrame, SocketReader } from '../../../../support/push-clients.js'
import { ask, expectStatus } from '../../../../support/request.js'
import { startNode, startNodes } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const withTokens = { auth: 'jwt', jwtSecret, jwtLeeway: 0 } as const

const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n)

const pollOf = async (server: NodeClient, request: object): Promise<readonly JsonFrame[]> =>
  ((await (await expectStatus(server.post('poll', JSON.stringify(request)))).json()) as { frames: JsonFrame[] }).frames

const frameOf = (socket: SocketReader, type: string, subscription?: number): Promise<JsonFrame> =>
  socket.frames.find((frame) => frame.type === type && frame['subscription'] === subscription)

test('a socket has subscriptions with a position each', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const old = await server.publish('a', { n: 1 })
  const socket = server.socket()
  await socket.send({ type: 'subscribe', subscription: 1, channels: ['a'], from: 'earliest' })
  await socket.send({ type: 'subscribe', subscription: 2, channels: ['a'] })
  await socket.send({ type: 'subscribe', subscription: 3, channels: [''] })
  t.match(await frameOf(socket, 'message', 1), { channel: 'a', message: { n: 1, message_id: old } })
  t.match(await frameOf(socket, 'error', 3), { error: { code: 'bad_channel' } })
  await socket.send({ type: 'unsubscribe', subscription: 1 })
  await until('one subscription', async () => (await server.count('subscribers')) === 1)
  await server.publish('a', { n: 2 })
  t.match(await frameOf(socket, 'message', 2), { message: { n: 2 } })
  t.equal(socket.frames.items.filter(({ type }) => type === 'message').length, 2)
  socket.close()
  await until('no subscription', async () => (await server.count('subscribers')) === 0)
})

test('a poll waits for any of its subscriptions, and gives each a cursor', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const from = await server.publish('a', {})
  const subscriptions = ['a', 'b'].map((channel, subscription) => ({ subscription, channels: [channel], from }))
  const waiting = pollOf(server, { subscriptions })
  await until('both wait', async () => (await server.count('subscribers')) === 2)
  const id = await server.publish('b', {})
  t.match(await waiting, [
    { type: 'message', subscription: 1, message: { message_id: id } },
    { type: 'heartbeat', subscription: 1, cursor: id },
    { type: 'heartbeat', subscription: 0, cursor: String },
  ])
  t.equal(await server.count('subscribers'), 0)
  t.equal((await server.post('poll', JSON.stringify({ subscriptions, channels: ['a'] }))).status, 400)
})

test('a subscription from earliest continues after others have filled the socket', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  await server.publish('a', { text: 'x'.repeat(900_000) })
  const subscriptions = numbers(30).map((subscription) => ({ subscription, channels: ['a'], from: 'earliest' }))
  const response = await expectStatus(server.post('events', JSON.stringify({ subscriptions })))
  await until('all have begun', async () => (await server.count('subscribers')) === 30)
  let text = ''
  const ends = (): string[] => text.match(/"type":"(message|error)"/g) ?? []
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString().replace(/x+/g, '')
    if (ends().length === 30) break
  }
  t.strictSame(ends(), Array(30).fill('"type":"message"'))
})

test('a connection has limits of subscriptions and channels', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, {
      limits: { http: { maxSubscriptionsPerConnection: 2, maxChannelsPerConnection: 3 } },
    }),
  )
  const typesOf = async (...all: string[][]): Promise<string[]> => {
    const subscriptions = all.map((channels, subscription) => ({ subscription, channels }))
    const frames = await pollOf(server, { subscriptions, timeout: 0 })
    return all.map((_, i) => frames.find((frame) => frame['subscription'] === i)?.type ?? '')
  }
  t.strictSame(await typesOf(['a'], ['b'], ['c']), ['heartbeat', 'heartbeat', 'error'])
  t.strictSame(await typesOf(['a', 'b'], ['c', 'd'], ['e']), ['heartbeat', 'error', 'heartbeat'])
})

test('a socket takes a new token of the same user, with its permissions and its expiry', async (t) => {
  const server = new NodeClient(t, await startNode(t, withTokens))
  const tokenFor = (sub: string, subscribe: string[], expiresIn = 60) =>
    signToken({ sub, subscribe }, jwtSecret, { expiresIn })
  const first = Buffer.from(await tokenFor('ann', ['a', 'b'])).toString('base64url')
  const socket = server.socket('', { protocols: ['carillon.v1', `carillon.token.${first}`] })
  await socket.send({ type: 'subscribe', subscription: 1, channels: ['a'] })
  await socket.send({ type: 'subscribe', subscription: 2, channels: ['b'] })
  t.equal(socket.ws.protocol, 'carillon.v1', 'the token is not sent back')

  await socket.send({ type: 'authenticate', id: 1, token: await tokenFor('ben', ['a', 'b']) })
  await socket.send({ type: 'authenticate', id: 2, token: 'forged' })
  for (const id of [1, 2]) t.match(await socket.frames.find((frame) => frame['id'] === id), { type: 'error' })

  await socket.send({ type: 'authenticate', id: 3, token: await tokenFor('ann', ['a'], 10) })
  t.match(await frameOf(socket, 'error', 2), { error: { code: 'forbidden' } })
  advanceClocks(10_000)
  t.match(await socket.closed, { code: 4401 })
})

test('other work runs while a new token is checked against many subscriptions', async (t) => {
  const server = new NodeClient(t, await startNode(t, withTokens))
  const authorization = `Bearer ${await signToken({ subscribe: 'a' }, jwtSecret)}`
  const socket = server.socket('', { headers: { authorization } })
  const subscribers = (): unknown => server.node.status().gauges['subscribers']
  for (const subscription of numbers(200)) await socket.send({ type: 'subscribe', subscription, channels: ['a'] })
  await until('all have begun', () => subscribers() === 200)
  await socket.send({ type: 'authenticate', id: 1, token: await signToken({ subscribe: 'b' }, jwtSecret) })
  while (subscribers() === 200) await nextTurn()
  t.not(subscribers(), 0)
  await until('all have ended', () => subscribers() === 0)
})

test('/readyz names no address to a client behind a proxy', async (t) => {
  const [{ address = '' } = {}] = await startNodes(t, 1)
  const { url } = await startNode(t, { ...withTokens, secret: 'a secret that the first node lacks', join: [address] })
  const textFor = async (headers = {}): Promise<string> => (await fetch(`${url}/readyz`, { headers })).text()
  await until('the reason, for the machine itself', async () => (await textFor()).includes(address))
  t.notMatch(await textFor({ 'x-forwarded-for': '192.0.2.1' }), /127\.0\.0\.1/)
})

test('a user learns the addresses of nodes only by using one of them', async (t) => {
  const [node] = await startNodes(t, 2, withTokens)
  if (!node) return
  const textFor = async (claims: object, server: string, more = {}): Promise<string> => {
    const headers = { authorization: `Bearer ${await signToken({ ...claims }, jwtSecret)}`, ...more }
    return (await expectStatus(fetch(`${node.url}/cluster?server=${encodeURIComponent(server)}`, { headers }))).text()
  }
  const user = { subscribe: 'a' }
  t.notMatch(await textFor(user, 'https://example.com/push'), /127\.0\.0\.1|node-/)
  t.notMatch(await textFor(user, node.url, { 'x-forwarded-for': '192.0.2.1' }), /127\.0\.0\.1|node-/)
  t.equal(JSON.parse(await textFor(user, node.url)).members.length, 2)
  t.equal(JSON.parse(await textFor({ admin: true }, 'https://example.com')).members.length, 2)
  t.equal((await ask(node.url, 'GET', '/cluster')).status, 401)
})

test('a socket that pauses between two pages of history resumes without a gap', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 5 }))
  const channels = ['quiet', 'busy']
  for (const n of numbers(5)) await server.publish('quiet', { n, text: 'x'.repeat(30_000) })
  for (const n of numbers(6)) await server.publish('busy', { n })
  const socket = server.socket()
  await socket.send({ type: 'subscribe', subscription: 1, channels, from: 'last:5' })
  await frameOf(socket, 'caught_up', 1)
  const from = socket.frames.items.find(({ type }) => type === 'heartbeat')?.['cursor']
  t.type(from, 'string')
  await socket.send({ type: 'subscribe', subscription: 2, channels, from })
  await frameOf(socket, 'caught_up', 2)
  t.strictSame(
    socket.frames.items.filter(({ type }) => type === 'gap'),
    [],
  )
  socket.close()
})
