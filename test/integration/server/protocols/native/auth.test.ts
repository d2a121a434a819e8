// SSE and WebSockets with the sessions of trytond.
import { type Test, test } from 'tap'
import { NodeClient } from '../../../../support/node-client.js'
import { startNode } from '../../../../support/test-nodes.js'
import { FakeTrytond } from '../tryton/fake-trytond.js'

const key = 'k'.repeat(64)
const token = 'a token of its own'.replaceAll(' ', '-')
const session = `Session ${Buffer.from(`admin:5:${key}`).toString('base64')}`
const cookie = { cookie: `tryton_session=admin:5:${key}` }
const bearer = { authorization: `Bearer ${token}` }

/** A node that checks every session with trytond, again and again. */
const start = async (t: Test): Promise<{ server: NodeClient; trytond: FakeTrytond }> => {
  const trytond = await FakeTrytond.start(t, 8)
  trytond.sessions.add(`5:${key}`)
  const server = new NodeClient(
    t,
    await startNode(t, {
      auth: `trytond=${trytond.url}`,
      authCacheTtl: 0.1,
      apiKey: token,
      // A check that timed out would end a push connection for another reason than the one under test.
      limits: { auth: { authTimeout: 3600 } },
    }),
  )
  return { server, trytond }
}

test('a push connection needs a session, and shows the user’s own messages', async (t) => {
  const { server: testServer } = await start(t)
  t.equal((await fetch(`${testServer.node.url}/main/bus/events?channel=a`)).status, 401)
  t.equal(await testServer.socket('?channel=a').refused, 401)
  const reader = testServer.events('channel=user:7', [`Authorization: ${session}`])
  await reader.events.first(1)
  const client = testServer.socket('?channel=user:7&channel=a', { headers: cookie })
  t.strictSame((await client.frames.nth(0))['channels'], ['a', 'user:5'])
  const server = testServer.socket('', { headers: bearer })
  for (const channel of ['user:7', 'user:5']) await server.send({ type: 'publish', id: channel, channel, message: {} })
  t.match(await server.frames.first(2), [{ type: 'published' }, { type: 'published' }])
  t.match(await client.frames.nth(1), { type: 'message', channel: 'user:5' })
  t.equal(JSON.parse((await reader.events.nth(1)).data).channel, 'user:5')
})

test('a session may read but not publish', async (t) => {
  const { server } = await start(t)
  const client = server.socket('', { headers: cookie })
  await client.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  t.match(await client.frames.nth(0), { type: 'error', id: 1, error: { code: 'forbidden' } })
  await client.send({ type: 'subscribe', subscription: 2, channels: ['a'] })
  t.match(await client.frames.nth(1), { type: 'subscribed' })
})

test('a push connection ends when its session ends', async (t) => {
  const { server: testServer, trytond } = await start(t)
  const reader = testServer.events('channel=a', [`Authorization: ${session}`])
  const client = testServer.socket('?channel=a', { headers: cookie })
  const idle = testServer.socket('', { headers: cookie })
  const server = testServer.socket('?channel=a', { headers: bearer })
  await Promise.all([reader.events.first(1), client.frames.first(1), server.frames.first(1), idle.opened])
  trytond.sessions.clear()
  t.equal((await client.closed).code, 4401)
  t.equal((await idle.closed).code, 4401)
  await reader.closed
  t.equal(reader.events.items.at(-1)?.type, 'end')
  await server.send({ type: 'publish', id: 1, channel: 'a', message: {} })
  t.match(
    (await server.frames.first(3))
      .slice(1)
      .map(({ type }) => type)
      .sort(),
    ['message', 'published'],
  )
})

test('a push connection ends when its session can’t be confirmed', async (t) => {
  const { server, trytond } = await start(t)
  const client = server.socket('?channel=a', { headers: cookie })
  await client.frames.first(1)
  trytond.failure = 500
  t.equal((await client.closed).code, 1013)
})
