// Subscriptions to patterns and presence rooms.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { signToken } from '../../../../../src/server/auth/sign-token.js'
import { NodeClient } from '../../../../support/node-client.js'
import { expectStatus } from '../../../../support/request.js'
import { startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

/** Keeps a poll from waiting. */
const withoutWait = (action: string, body: object): object => (action === 'poll' ? { ...body, timeout: 0 } : body)

const numbered = (count: number, prefix: string): string[] => Array.from({ length: count }, (_, i) => prefix + i)

test('bad input gets 400 with its rule, and publishes nothing', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const room = { channels: ['presence:a'] }
  const cases: readonly (readonly [action: string, body: object, rule: RegExp])[] = [
    ['poll', { patterns: numbered(33, 'a') }, /at most 32 patterns/],
    ['poll', { patterns: ['*a'.repeat(9)] }, /at most 8 stars/],
    ['poll', { patterns: [''] }, /1 to 256 bytes/],
    ['poll', { patterns: 'a*' }, /must be a list/],
    ['poll', { channels: ['\u0003*'] }, /control characters/],
    ['poll', { channels: ['a'], cursor: 'last:0' }, /last:N/],
    ['poll', { channels: ['a'], member: 'ann' }, /begins with presence:/],
    ['poll', { ...room, member: 'x'.repeat(129) }, /1 to 128 bytes/],
    ['poll', { ...room, member: 'ann', info: { a: 'x'.repeat(512) } }, /at most 512 bytes/],
    ['poll', { ...room, info: {} }, /info needs member/],
    ['publish', { channel: 'presence:a', message: {} }, /only nodes publish/],
    ['publish', { channels: ['a', 'presence:a'], message: {} }, /only nodes publish/],
    ['publish', { channels: [], message: {} }, /at least one/],
    ['publish', { channel: 'a', channels: ['b'], message: {} }, /either channel or channels/],
    ['publish', { channel: 'a', message: {}, ttl: 0 }, /above 0/],
    ['publish', { messages: [{ channel: 'a', message: {} }], ttl: 5 }, /each item of messages/],
    [
      'publish',
      { messages: [1, 2].map(() => ({ channels: numbered(501, 'a'), message: {} })) },
      /each of its channels/,
    ],
  ]
  for (const [action, body, rule] of cases) {
    const response = await server.post(action, JSON.stringify(withoutWait(action, body)))
    t.match({ status: response.status, text: await response.text() }, { status: 400, text: rule }, String(rule))
  }
  const all = await server.post('poll', '{"patterns":["*"],"cursor":"earliest","timeout":0}')
  t.match(await all.text(), '"messages":[]')
})

test('patterns, presence and each channel of a message need their permissions', async (t) => {
  const [secret, jwtSecretFile] = ['a secret that only the tests know, and long', join(t.testdir(), 'secret')]
  writeFileSync(jwtSecretFile, secret)
  const { node } = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecretFile }))
  const ask = async (claims: object, action: string, body: object): Promise<Response> => {
    const authorization = `Bearer ${await signToken({ sub: 'ann', ...claims }, secret)}`
    const headers = { authorization, 'content-type': 'application/json' }
    return fetch(`${node.url}/main/bus/${action}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(withoutWait(action, body)),
    })
  }
  const [reader, member] = [
    { subscribe: ['doc:*'], patterns: true },
    { subscribe: 'presence:*', publish: 'presence:a' },
  ]
  const room = { channels: ['presence:a'], member: 'ann' }
  const cases: readonly (readonly [claims: object, action: string, body: object, status: number])[] = [
    [{ subscribe: '*' }, 'poll', { patterns: ['doc:*'] }, 403],
    [reader, 'poll', { patterns: ['doc:*', 'doc:1*x'] }, 200],
    [reader, 'poll', { patterns: ['do*'] }, 403],
    [reader, 'poll', { patterns: ['*'] }, 403],
    [{ publish: ['a', 'b'] }, 'publish', { channels: ['a', 'b'], message: {} }, 200],
    [{ publish: ['a*'] }, 'publish', { channels: ['a', 'b'], message: {} }, 403],
    [member, 'poll', { ...room, member: 'bo' }, 403],
    [member, 'poll', { ...room, channels: ['presence:b'] }, 403],
    [member, 'poll', { ...room, info: { role: 'admin' } }, 403],
    [{ ...member, info: { name: 'Ann' } }, 'poll', { ...room, info: { role: 'admin' } }, 200],
  ]
  for (const [claims, action, body, status] of cases)
    t.equal((await ask(claims, action, body)).status, status, JSON.stringify([claims, body]))
  const list = async () =>
    /"members":(.*),"joined"/.exec(await (await ask(member, 'poll', { channels: room.channels })).text())?.[1]
  t.equal(await until('Ann is listed', list), '[{"id":"ann","info":{"name":"Ann"}}]')
})

test('a socket adds and removes patterns, and gets the list of a room that it adds', async (t) => {
  const server = new NodeClient(t, await startNode(t, { presenceGrace: 0.5 }))
  const ann = server.events(`channel=presence:a&member=ann&info=${encodeURIComponent('{"x":1}')}`)
  await ann.events.find(({ data }) => data.includes('"members":[{"id":"ann","info":{"x":1}}]'))
  const client = server.socket('?channel=a')
  await client.send({ type: 'subscribe', subscription: 1, patterns: ['b*'], channels: ['presence:a'] })
  t.match(await client.frames.nth(1), { type: 'subscribed', subscription: 1 })
  t.match(await client.frames.nth(2), { type: 'message', message: { count: 1 } })
  await server.publish('b1', {})
  t.match(await client.frames.nth(3), { channel: 'b1' })
  await client.send({ type: 'subscribe', subscription: 2, channels: ['presence:a'], member: 'bo' })
  await ann.events.find(({ data }) => data.includes('"joined":["bo"]'))
  await client.send({ type: 'unsubscribe', subscription: 2 })
  await ann.events.find(({ data }) => data.includes('"left":["bo"]'))
})

test('the poll and the SSE connection of a room member end periodically, so that it must reconnect', async (t) => {
  const server = new NodeClient(t, await startNode(t, { presenceTimeout: 2, heartbeatInterval: 2 }))
  const poll = server.post('poll', '{"channels":["presence:b"],"member":"bo","cursor":"last","timeout":300}')
  const { cursor } = JSON.parse(await (await expectStatus(poll)).text())
  const next = await server.post(
    'poll',
    JSON.stringify({ channels: ['presence:b'], member: 'bo', cursor, timeout: 300 }),
  )
  t.equal(next.status, 200)
  const [member, watcher] = [server.events('channel=presence:a&member=ann'), server.events('channel=presence:a')]
  t.match((await member.events.find(({ type }) => type === 'end')).data, 'reconnect')
  t.notOk(watcher.events.items.some(({ type }) => type === 'end'))
})

test('joining a room counts towards the publish rate, and a renewal or a reconnect does not', async (t) => {
  const server = new NodeClient(t, await startNode(t, { publishRate: 1, publishBurst: 20 }))
  const join = async (from: number): Promise<number> => {
    const channels = Array.from({ length: 20 }, (_, i) => `presence:${from + i}`)
    return (await server.post('poll', JSON.stringify({ channels, member: 'bo', timeout: 0 }))).status
  }
  t.equal(await join(0), 200)
  t.equal(await join(0), 200)
  t.equal(await join(20), 429)
  t.equal(await join(0), 200)
})

test('a poll of many subscriptions keeps a message whose large fan-out is still under way', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const subscriptions = [...new Array(600).fill('news'), 'mine'].map((name, i) => ({
    subscription: i,
    channels: [name],
  }))
  const reply = server.post('poll', JSON.stringify({ subscriptions }))
  await until('all wait', () => server.node.status().gauges['subscriptions'] === subscriptions.length)
  await expectStatus(
    server.post('publish', JSON.stringify({ messages: ['mine', 'news'].map((channel) => ({ channel, message: {} })) })),
  )
  const { frames } = JSON.parse(await (await expectStatus(reply)).text())
  t.equal(frames.filter(({ type }: { type: string }) => type === 'message').length, subscriptions.length)
})
