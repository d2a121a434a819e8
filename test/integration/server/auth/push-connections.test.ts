// Access control for SSE and WebSockets: tokens, cookies, tickets, and their expiry.
import { test } from 'tap'
import { bearer, mint, secret } from '../../../support/auth-server.js'
import { advanceClocks } from '../../../support/clock.js'
import { NodeClient } from '../../../support/node-client.js'
import { expectStatus } from '../../../support/request.js'
import { startNode } from '../../../support/test-nodes.js'

/** The lifetime of a token or ticket that must expire, in seconds. */
const lifetime = 10
const expire = (): void => advanceClocks((lifetime + 1) * 1000)

const options = { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0 } as const

const ticketFor = async (server: NodeClient, token: string): Promise<string> => {
  const headers = { Authorization: `Bearer ${token}` }
  const reply = await expectStatus(fetch(`${server.node.url}/main/bus/ticket`, { method: 'POST', headers }))
  const body = (await reply.json()) as { ticket: string; expires_in: number }
  return body.ticket
}

const publish = (server: NodeClient, token: string, message: object): Promise<Response> =>
  expectStatus(
    fetch(`${server.node.url}/main/bus/publish`, {
      method: 'POST',
      headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${token}` },
      body: JSON.stringify({ channel: 'a', message }),
    }),
  )

test('a push connection accepts a header, a cookie or a ticket, for the permitted channels only', async (t) => {
  const server = new NodeClient(t, await startNode(t, options))
  const token = await mint({ subscribe: ['a'], publish: ['a'] })
  const ticket = await ticketFor(server, token)
  const readers = [
    server.events('channel=a', [bearer(token)]),
    server.events('channel=a', [`Cookie: carillon=${token}`]),
    server.events(`channel=a&ticket=${ticket}`),
  ]
  for (const reader of readers) t.equal((await reader.events.nth(0)).type, 'position')
  await publish(server, token, { n: 1 })
  for (const reader of readers) t.match((await reader.events.nth(1)).data, '"n":1')
  t.match(await server.events('channel=a').head, /^HTTP\/1.1 401 .*www-authenticate: bearer realm="carillon"/is)
  t.match(await server.events(`channel=b&ticket=${ticket}`).head, /^HTTP\/1.1 403 .*insufficient_scope/s)
  t.match(await server.events('channel=a&ticket=nonsense').head, /^HTTP\/1.1 401 .*invalid_token/s)
  const header = await fetch(`${server.node.url}/main/bus/poll`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${ticket}` },
    body: '{"channels":["a"],"timeout":0}',
  })
  t.equal(header.status, 401, 'a ticket is not accepted as a token')
})

test('a bad token where no push connection would be opened anyway is refused like any other', async (t) => {
  const server = new NodeClient(t, await startNode(t, options))
  const good = await mint({ subscribe: ['a'] })
  const ask = async (method: string, path: string, token: string): Promise<number> => {
    const headers = { Authorization: `Bearer ${token}` }
    return (await fetch(`${server.node.url}/main/bus/${path}`, { method, headers })).status
  }
  // Each response shows that the node still runs.
  t.equal(await ask('GET', 'socket?channel=a', 'nonsense'), 401)
  t.equal(await ask('GET', 'socket?channel=a', good), 426)
  t.equal(await ask('HEAD', 'events?channel=a', 'nonsense'), 401)
  t.equal(await ask('HEAD', 'events?channel=a', good), 200)
})

test('a ticket expires soon, but its push connection stays open', async (t) => {
  const server = new NodeClient(t, await startNode(t, { ...options, limits: { auth: { ticketTimeout: lifetime } } }))
  const token = await mint({ subscribe: ['a'], publish: ['a'] })
  const ticket = await ticketFor(server, token)
  const reader = server.events(`channel=a&ticket=${ticket}`)
  await reader.events.first(1)
  expire()
  t.match(await server.events(`channel=a&ticket=${ticket}`).head, /^HTTP\/1.1 401/)
  await publish(server, token, { n: 1 })
  t.match((await reader.events.nth(1)).data, '"n":1')
})

test('push connections end when their token expires', async (t) => {
  const server = new NodeClient(t, await startNode(t, options))
  const token = await mint({ subscribe: ['a'], publish: ['a'] }, { expires: lifetime })
  const reader = server.events('channel=a', [bearer(token)])
  const socket = server.socket(`?channel=a&ticket=${await ticketFor(server, token)}`)
  await Promise.all([reader.events.first(1), socket.frames.first(1)])
  expire()
  t.match((await reader.events.find(({ type }) => type === 'end')).data, /the token has expired/)
  t.equal((await socket.closed).code, 4401)
  await reader.closed
})

test('a socket publishes and subscribes as its ticket allows, also after the ticket has expired', async (t) => {
  const server = new NodeClient(t, await startNode(t, { ...options, limits: { auth: { ticketTimeout: lifetime } } }))
  const token = await mint({ subscribe: ['a'], publish: ['b'] })
  const ticket = await ticketFor(server, token)
  const socket = server.socket(`?ticket=${ticket}`)
  await socket.opened
  expire()
  t.equal(await server.socket(`?ticket=${ticket}`).refused, 401)
  const ask = async (request: { readonly [name: string]: unknown }): Promise<object> => {
    await socket.send(request)
    return socket.frames.find(
      (frame) => (frame['id'] ?? frame['subscription']) === (request['id'] ?? request['subscription']),
    )
  }
  t.match(await ask({ type: 'publish', id: 1, channel: 'b', message: {} }), { type: 'published' })
  t.match(await ask({ type: 'publish', id: 2, channel: 'a', message: {} }), {
    type: 'error',
    error: { code: 'forbidden' },
  })
  t.match(await ask({ type: 'subscribe', subscription: 3, channels: ['b'] }), {
    type: 'error',
    error: { code: 'forbidden' },
  })
  t.match(await ask({ type: 'subscribe', subscription: 4, channels: ['a'] }), { type: 'subscribed' })
})
