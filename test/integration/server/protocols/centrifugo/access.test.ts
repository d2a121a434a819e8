// Authentication, permissions and limits for clients of Centrifugo's protocol.
import { type Test, test } from 'tap'
import type { Input, Subscribe } from '../../../../../src/core/step.js'
import { signToken, type TokenClaims } from '../../../../../src/index.js'
import { createErrorResponse } from '../../../../../src/server/http/errors.js'
import { httpDefaults } from '../../../../../src/server/http/limits.js'
import { refreshLimits } from '../../../../../src/server/protocols/centrifugo/socket.js'
import { NodeError } from '../../../../../src/shared/errors.js'
import { encodings, PlainClient, Sdk, textOf } from '../../../../support/centrifugo.js'
import { advanceClocks, holdTimeouts } from '../../../../support/clock.js'
import { NodeClient } from '../../../../support/node-client.js'
import { expectStatus } from '../../../../support/request.js'
import type { TestOptions } from '../../../../support/test-nodes.js'
import { embed, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { FakeTrytond } from '../tryton/fake-trytond.js'

const jwtSecret = 'k'.repeat(32)

const tokenOf = async (claims: TokenClaims, expiresIn = 3600): Promise<string> =>
  await signToken(claims, jwtSecret, { expiresIn })

const start = async (t: Test, options: TestOptions = {}): Promise<NodeClient> =>
  new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret, jwtLeeway: 0, ...options }))

/** Sends a request with the token of an admin, and returns the response's body. */
const administer = async (server: NodeClient, path: string, body?: object): Promise<string> => {
  const token = await tokenOf({ sub: 'admin', admin: true, publish: '*', occupancy: true })
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  return (
    await expectStatus(
      fetch(server.url + path, { headers, ...(body && { method: 'POST', body: JSON.stringify(body) }) }),
    )
  ).text()
}

const ann = { sub: 'ann', subscribe: ['a', 'b'], publish: ['a'] }

for (const encoding of encodings) {
  test(`${encoding}: the token decides the permissions, and names the sender`, async (t) => {
    const server = await start(t)
    const sdk = new Sdk(t, server.url, encoding, { token: await tokenOf({ ...ann, sender: true }) })
    const { publications } = await sdk.subscribe('a')
    t.match(await sdk.open('c').events.nth(1), { type: 'unsubscribed', code: 103 })
    await t.rejects(sdk.publish('b', {}), { code: 103 })
    await sdk.publish('a', { n: 1 })
    t.match(await publications.nth(0), { data: { n: 1 }, info: { user: 'ann' } })
  })

  test(`${encoding}: a refreshed token keeps the connection, and ends what it does not permit`, async (t) => {
    const server = await start(t)
    // The SDK refreshes its token shortly before the hour is over.
    const refresh = holdTimeouts(t, (ms) => ms > 3_000_000)
    const tokens = [() => tokenOf(ann), () => tokenOf({ ...ann, subscribe: ['a'] })]
    const sdk = new Sdk(t, server.url, encoding, { getToken: async () => (await tokens.shift()?.()) ?? '' })
    const [a, b] = [await sdk.subscribe('a'), await sdk.subscribe('b')]
    refresh()
    t.match(await b.events.nth(1), { type: 'unsubscribed', code: 2000, reason: /no permission/ })
    await sdk.publish('a', { n: 1 })
    t.strictSame(await a.numbers(1), [1])
  })

  test(`${encoding}: members of a room are listed, and their joins and leaves are pushed`, async (t) => {
    const server = await start(t, { presenceGrace: 50 })
    const room = 'presence:room'
    const join = async (sub: string, claims: TokenClaims, joinLeave = true) => {
      const token = await tokenOf({ sub, subscribe: [room], ...claims })
      return new Sdk(t, server.url, encoding, { token }).subscribe(room, { joinLeave })
    }
    const first = await join('ann', { publish: [room], info: { name: 'Änn' } })
    t.match(await first.events.nth(1), { type: 'join', info: { user: 'ann' } })
    const [watcher, silent] = [await join('watcher', {}), await join('silent', {}, false)]
    const { clients } = await watcher.subscription.presence()
    t.strictSame(Object.keys(clients), ['ann'])
    t.equal(textOf(clients['ann']?.connInfo ?? Reflect.get(clients['ann'] ?? {}, 'conn_info')), '{"name":"Änn"}')
    const second = await join('bo', { publish: [room] })
    t.match(await watcher.events.nth(1), { type: 'join', info: { user: 'bo' } }, 'earlier members are not announced')
    t.match(await watcher.subscription.presenceStats(), { numClients: 2, numUsers: 2 })
    second.subscription.unsubscribe()
    t.match(await watcher.events.nth(2), { type: 'leave', info: { user: 'bo' } }, 'without the grace period')
    t.strictSame([silent.events.items.length, watcher.publications.items.length], [1, 0])
  })
}

test('a client gets its own join, even if the first list of the room has it already', async (t) => {
  const server = await start(t)
  const room = 'presence:room'
  const token = await tokenOf({ sub: 'ann', subscribe: [room], publish: [room] })
  const join = (joinLeave: boolean) => new Sdk(t, server.url, 'json', { token }).subscribe(room, { joinLeave })
  await (await join(true)).events.nth(1)
  const [second, silent] = [await join(true), await join(false)]
  // These replies follow any push.
  await Promise.all([second, silent].map(({ subscription }) => subscription.presenceStats()))
  t.match(second.events.items.slice(1), { length: 1, 0: { type: 'join', info: { user: 'ann' } } })
  t.equal(silent.events.items.length, 1, 'only with joinLeave')
})

test('a room that is too large to list has only a count', async (t) => {
  const server = new NodeClient(t, await startNode(t, { maxPresenceMembers: 1 }))
  const join = () => new Sdk(t, server.url).subscribe('presence:room', { joinLeave: true })
  const { subscription, events } = await join()
  await events.nth(1)
  await join()
  await until('both are counted', async () => (await subscription.presenceStats()).numUsers === 2)
  await t.rejects(subscription.presence(), { code: 106 })
  t.equal(events.items.length, 2, 'a list without members is no leave')
})

test('a client without a token stays disconnected, and one with a refused token requests another', async (t) => {
  const server = await start(t)
  const anonymous = new Sdk(t, server.url)
  t.match(await anonymous.events.find(({ event }) => event === 'disconnected'), { code: 3500, reason: /token/ })
  const otherTenant = new Sdk(t, server.url, 'json', { token: await tokenOf({ ...ann, tenants: ['other'] }) })
  t.match(await otherTenant.events.find(({ event }) => event === 'disconnected'), { code: 3507 })
  for (const token of ['nonsense', await signToken(ann, 'x'.repeat(32))]) {
    const sdk = new Sdk(t, server.url, 'protobuf', { token, getToken: () => tokenOf(ann) })
    await sdk.subscribe('a')
    t.match(await sdk.events.find(({ event }) => event === 'error'), { error: { code: 109 } })
  }
})

test('after a refused connect, no command is executed, and the socket is closed at the deadline', async (t) => {
  const server = await start(t, { limits: { http: { checkMs: 20 } } })
  const client = new PlainClient(t, server.url)
  const commands = [
    { connect: { token: 'nonsense' } },
    { subscribe: { channel: 'a' } },
    { publish: { channel: 'a', data: {} } },
  ]
  await client.send(commands.map((command, i) => JSON.stringify({ id: i + 1, ...command })).join('\n'))
  await client.replies.nth(0)
  advanceClocks(httpDefaults.headerTimeoutMs)
  t.match(await client.closed, { code: 3008 })
  t.match(client.replies.items, [{ id: 1, error: { code: 109 } }])
  t.equal(client.replies.items.length, 1)
})

test('a connection ends when its token expires, or is refreshed for another user', async (t) => {
  const server = await start(t, { limits: { http: { pushCheckMs: 20 } } })
  const expiring = await PlainClient.connect(t, server.url, await tokenOf(ann, 10))
  const changing = await PlainClient.connect(t, server.url, await tokenOf(ann))
  await changing.send(JSON.stringify({ id: 2, refresh: { token: await tokenOf({ ...ann, sub: 'bo' }) } }))
  t.match(await changing.closed, { code: 3005, reason: /another user/ })
  advanceClocks(10_000)
  t.match(await expiring.closed, { code: 3005, reason: /expired/ })
})

test('a client is told to refresh its token before it expires', async (t) => {
  const server = await start(t, { maxTokenLifetime: 365 * 86_400 })
  const expected = [
    [100, 60, 75],
    [3600, 3500, 3570],
    [365 * 86_400, refreshLimits.maxSeconds, refreshLimits.maxSeconds],
  ] as const
  for (const [lifetime, least, most] of expected) {
    const { connect } = await new PlainClient(t, server.url).call({ connect: { token: await tokenOf(ann, lifetime) } })
    t.ok(connect.expires && connect.ttl >= least && connect.ttl <= most, `${connect.ttl} of ${lifetime} s`)
  }
  const open = new NodeClient(t, await startNode(t))
  t.notOk((await new PlainClient(t, open.url).call({ connect: {} })).connect.expires)
})

test('clients, occupancy, metrics and bans cover these connections', async (t) => {
  const server = await start(t, { trackUsers: true, trackChannels: ['a'] })
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  await client.call({ subscribe: { channel: 'a' } })
  await client.call({ subscribe: { channel: 'b', recover: true, epoch: '_' } })
  await client.call({ publish: { channel: 'a', data: {} } })
  t.match(JSON.parse(await administer(server, '/clients?user=ann')), {
    clients: [{ user: 'ann', transport: 'centrifugo', channels: ['a', 'b'] }],
    events: [{ type: 'gap', reason: 'not recovered: b' }],
  })
  await until('ann is online', async () => {
    const occupancy = await administer(server, '/main/bus/occupancy', { users: ['ann'], channels: ['a'] })
    return /"ann":"online"/.test(occupancy) && /"a":1/.test(occupancy)
  })
  t.match(await administer(server, '/metrics'), /\{[^}]*transport="centrifugo"[^}]*\} 1$/m)
  await administer(server, '/main/bus/revoke', { user: 'ann', ban: 'forever' })
  t.match(await client.closed, { code: 3005 })
  await t.rejects(PlainClient.connect(t, server.url, await tokenOf(ann)), /banned/)
})

test('the publish rate and the limit of streaming connections apply', async (t) => {
  const server = await start(t, { publishRate: 1, publishBurst: 1, maxStreamingConnections: 1 })
  const token = await tokenOf(ann)
  const early = new PlainClient(t, server.url)
  await until('the socket is open', () => early.socket.readyState === 1)
  const client = await PlainClient.connect(t, server.url, token)
  const publish = { channel: 'a', data: {} }
  t.match(await client.call({ publish }), { publish: Object })
  const error = await until('a publish is refused', async () => (await client.call({ publish })).error)
  t.match(error, { code: 111, temporary: true })
  await early.send(JSON.stringify({ id: 1, connect: { token } }))
  t.match(await early.closed, { code: 3013 })
})

test('a page of another origin may not connect', async (t) => {
  const client = new PlainClient(t, (await start(t)).url, [], { origin: 'https://other.example' })
  t.match(await new Promise((resolve) => client.socket.on('error', resolve)), { message: /403/ })
})

test("an embedded node's login session is checked again before each subscribe", async (t) => {
  let claims: TokenClaims | undefined = ann
  const authenticate = ({ headers }: { headers: { cookie?: string | undefined } }) =>
    headers.cookie ? claims : undefined
  const node = await embed(t, { listen: '127.0.0.1:0', authenticate })
  const client = await PlainClient.connect(t, node.url, undefined, { headers: { cookie: 'session=1' } })
  t.match(await client.call({ subscribe: { channel: 'a' } }), { subscribe: Object })
  claims = { ...ann, subscribe: ['a'], info: { name: 'changed' } }
  t.match(await client.call({ history: { channel: 'b', limit: 1, reverse: true } }), { error: { code: 103 } })
  t.match(await client.call({ subscribe: { channel: 'b' } }), { error: { code: 103 } })
  claims = undefined
  await client.send('{"id":9,"subscribe":{"channel":"a"}}')
  t.match(await client.closed, { code: 3005 })
})

test("a Tryton session reads only its user's own channel", async (t) => {
  const trytond = await FakeTrytond.start(t, 8)
  const key = 'k'.repeat(64)
  trytond.sessions.add(`5:${key}`)
  const server = new NodeClient(t, await startNode(t, { auth: `trytond=${trytond.url}` }))
  const client = await PlainClient.connect(t, server.url, undefined, {
    headers: { cookie: `tryton_session=admin:5:${key}` },
  })
  t.match(await client.call({ subscribe: { channel: 'user:7' } }), { error: { code: 108 } })
  t.match(await client.call({ history: { channel: 'user:7', limit: 1, reverse: true } }), { error: { code: 108 } })
  t.match(await client.call({ subscribe: { channel: 'user:5' } }), { subscribe: Object })
})

test('a token has the size limit of a header, and a refused one is not kept', async (t) => {
  const server = await start(t)
  const [refused, long] = [new PlainClient(t, server.url), new PlainClient(t, server.url)]
  t.match(await refused.call({ connect: { token: 'a'.repeat(16_384) } }), { error: { code: 109 } })
  for (const { protocol } of server.node.http.server.connections)
    t.equal(Object(protocol.request).headers?.authorization, undefined)
  await long.send(JSON.stringify({ id: 1, connect: { token: 'a'.repeat(16_385) } }))
  t.match(await long.closed, { code: 3501, reason: /at most 16384 bytes/ })
})

test('a new info claim keeps a connection that is in no room', async (t) => {
  const client = await PlainClient.connect(t, (await start(t)).url, await tokenOf(ann))
  t.match(await client.call({ refresh: { token: await tokenOf({ ...ann, info: { a: 1 } }) } }), { refresh: Object })
})

test('after the connect command, memory is charged to the user instead of the address', async (t) => {
  const server = await start(t)
  const { inbound } = server.node.http.server.context
  const open = inbound.openAccount.bind(inbound)
  const users: unknown[] = []
  inbound.openAccount = (sender, stop) => {
    users.push(sender.identity.user)
    return open(sender, stop)
  }
  const client = new PlainClient(t, server.url)
  const padding = 'x'.repeat(5000)
  await client.call({ connect: { token: await tokenOf(ann) }, padding })
  await client.call({ subscribe: { channel: 'a' }, padding })
  t.equal(users.at(-1), 'ann')
})

/** Makes the node unable to check tokens, as if their keys could not be fetched. */
const loseKeys = ({ node }: NodeClient): void => {
  const admit = () => Promise.reject(new NodeError('auth_unavailable', 'no keys'))
  Object.assign(node.http.server.context.authenticator ?? {}, { admit })
}

test('if a refreshed token cannot be checked, the client is asked again before its current one expires', async (t) => {
  const server = await start(t)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann, 100))
  loseKeys(server)
  const { refresh } = await client.call({ refresh: { token: await tokenOf(ann) } })
  t.ok(refresh.expires && refresh.ttl <= 75, `${refresh.ttl} s`)
  t.match(await client.call({ subscribe: { channel: 'a' } }), { subscribe: Object })
})

const chat = { sub: 'ann', subscribe: ['chat'] }

for (const encoding of encodings)
  test(`${encoding}: a subscription token grants a channel, and is refreshed`, async (t) => {
    const server = await start(t, { limits: { http: { pushCheckMs: 20 } } })
    const refresh = holdTimeouts(t, (ms) => ms > 900_000 && ms < 1_000_000)
    const lifetimes = [1000, 3600]
    const sdk = new Sdk(t, server.url, encoding, { token: await tokenOf(ann) })
    const subscription = await sdk.subscribe('chat', { getToken: () => tokenOf(chat, lifetimes.shift()) })
    const granted = [...server.node.http.server.pushRegistry.addedSubscriptions].find(({ grant }) => grant)
    const first = granted?.grant
    refresh()
    await until('the token is replaced', () => granted?.grant !== first)
    await administer(server, '/main/bus/publish', { channel: 'chat', message: { n: 1 } })
    t.strictSame(await subscription.numbers(1), [1])
    t.equal(subscription.events.items.length, 1)
    await t.rejects(sdk.publish('chat', {}), { code: 103 })
  })

test('a subscription token permits publishing to its own channel, for as long as it is subscribed', async (t) => {
  const client = await PlainClient.connect(t, (await start(t)).url, await tokenOf(ann))
  const publish = async (channel: string) => (await client.call({ publish: { channel, data: {} } })).error?.code
  await client.call({ subscribe: { channel: 'chat', token: await tokenOf({ ...chat, publish: ['chat', 'b'] }) } })
  await client.call({ subscribe: { channel: 'a', token: await tokenOf({ sub: 'ann', subscribe: 'a' }) } })
  t.strictSame([await publish('chat'), await publish('a'), await publish('b')], [undefined, undefined, 103])
  await client.call({ unsubscribe: { channel: 'chat' } })
  t.equal(await publish('chat'), 103)
})

test('presence needs only the permission to subscribe', async (t) => {
  const { url } = await start(t)
  const channel = 'presence:room'
  const connect = async (claims: TokenClaims) => await PlainClient.connect(t, url, await tokenOf(claims))
  const reader = await connect({ sub: 'bo', subscribe: channel })
  const count = async () => (await reader.call({ presence_stats: { channel } })).presence_stats.num_users
  t.equal(await count(), 0)
  const member = await connect({ sub: 'ann', subscribe: channel, publish: channel })
  await member.call({ subscribe: { channel } })
  await until('the member is counted', async () => (await count()) === 1)
  t.strictSame(Object.keys((await reader.call({ presence: { channel } })).presence.presence), ['ann'])
  t.match(await reader.call({ presence: { channel: 'presence:other' } }), { error: { code: 103 } })
})

test('a subscription token must be valid, and be for the same user, tenant and channel', async (t) => {
  const client = await PlainClient.connect(t, (await start(t)).url, await tokenOf(ann))
  const cases = [
    ['nonsense', 109],
    ['x'.repeat(httpDefaults.maxSubscriptionTokenBytes), 109],
    ['x'.repeat(httpDefaults.maxSubscriptionTokenBytes + 1), 107],
    [await tokenOf({ ...chat, sub: 'bo' }), 103],
    [await tokenOf({ subscribe: ['chat'] }), 103],
    [await tokenOf({ ...chat, tenants: ['other'] }), 103],
    [await tokenOf({ ...chat, subscribe: ['other'] }), 103],
  ] as const
  for (const [token, code] of cases)
    t.match(await client.call({ subscribe: { channel: 'chat', token } }), { error: { code } })
})

test('a login session is no subscription token', async (t) => {
  const node = await embed(t, { listen: '127.0.0.1:0', authenticate: () => ann })
  const client = await PlainClient.connect(t, node.url)
  t.match(await client.call({ subscribe: { channel: 'a', token: 'x' } }), { error: { code: 103 } })
})

test("a subscription outlives a refresh of the connection's token, and ends when its own expires", async (t) => {
  const server = await start(t, { limits: { http: { pushCheckMs: 20 } } })
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const token = await tokenOf(chat, 100)
  t.match(await client.call({ subscribe: { channel: 'chat', token } }), { subscribe: { expires: true } })
  await client.call({ refresh: { token: await tokenOf(ann) } })
  advanceClocks(100_000)
  t.match(await client.replies.find(({ push }) => push), { push: { unsubscribe: { code: 2500, reason: /expired/ } } })
  await administer(server, '/main/bus/publish', { channel: 'chat', message: {} })
  t.match(await client.call({ subscribe: { channel: 'chat', token } }), { error: { code: 109 } })
  t.notOk(client.replies.items.some(({ push }) => push?.pub))
})

test('a client whose subscription token is refused after code 2500 keeps its connection', async (t) => {
  const resubscribeMs = 654_321
  const expireDeadlines = holdTimeouts(t, (ms) => ms === resubscribeMs)
  const server = await start(t, { limits: { http: { resubscribeMs } } })
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const subscribe = { channel: 'chat', token: await tokenOf(chat), recover: true, epoch: '_' }
  const { epoch } = (await client.call({ subscribe })).subscribe
  await client.call({ sub_refresh: { channel: 'chat', token: 'nonsense' } })
  await client.replies.find(({ push }) => push?.unsubscribe)
  await client.send('{}')
  t.match(await client.call({ subscribe: { channel: 'chat', token: 'nonsense' } }), { error: { code: 109 } })
  expireDeadlines()
  const { pushRegistry } = server.node.http.server
  t.strictSame(
    [[...pushRegistry.connections].map(({ subscriptions }) => subscriptions), [...pushRegistry.addedSubscriptions]],
    [[[]], []],
    'only the connection remains',
  )
  t.match(await client.call({ subscribe: { ...subscribe, epoch } }), { subscribe: { recovered: true } })
})

test('presence is refused once the token of its subscription has ended', async (t) => {
  const channel = 'presence:room'
  const client = await PlainClient.connect(t, (await start(t)).url, await tokenOf(ann))
  await client.call({ subscribe: { channel, token: await tokenOf({ sub: 'ann', subscribe: [channel] }) } })
  t.match(await client.call({ presence: { channel } }), { presence: Object })
  await client.call({ sub_refresh: { channel, token: 'nonsense' } })
  for (const method of ['presence', 'presence_stats'])
    t.match(await client.call({ [method]: { channel } }), { error: { code: 103 } })
})

test('a subscription whose token expires during its recovery leaves no subscriber behind', async (t) => {
  const server = await start(t)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const { pushRegistry, context } = server.node.http.server
  const step = context.node.step.bind(context.node)
  let followed = 0
  context.node.step = (input) => {
    step(input)
    if (input.type !== 'subscribe') return
    if (input.isPush) followed++
    else
      [...pushRegistry.addedSubscriptions]
        .find(({ grant }) => grant)
        ?.end(createErrorResponse('unauthorized', 'the token has expired'))
  }
  const subscribe = { channel: 'chat', token: await tokenOf(chat), recover: true }
  t.match(await client.call({ subscribe }), { error: { code: 109 } })
  await client.call({ rpc: {} })
  t.equal(followed, 0)
})

test('a revoked subscription token ends only its subscription', async (t) => {
  const server = await start(t)
  const token = await tokenOf(chat)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  await client.call({ subscribe: { channel: 'chat', token } })
  // A revocation covers all earlier tokens of a user, so exempt the connection's token from it.
  const { authenticator } = server.node.http.server.context
  const confirm = authenticator?.confirm?.bind(authenticator)
  const connection = [...server.node.http.server.pushRegistry.connections][0]?.identity
  Object.assign(authenticator ?? {}, {
    confirm: (...given: Parameters<NonNullable<typeof confirm>>) =>
      given[0] === connection ? undefined : confirm?.(...given),
  })
  await administer(server, '/main/bus/revoke', { user: 'ann' })
  t.match(await client.replies.find(({ push }) => push), { push: { unsubscribe: { code: 2500, reason: /revoked/ } } })
  t.match(await client.call({ subscribe: { channel: 'chat', token } }), { error: { code: 109 } })
})

test('a refused refresh ends a subscription, and one that cannot be checked does not', async (t) => {
  const server = await start(t)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const refresh = async (token: string) => {
    const count = client.replies.items.length
    const { sub_refresh } = await client.call({ sub_refresh: { channel: 'chat', token } })
    await client.call({ rpc: {} })
    return [sub_refresh.ttl <= 75, client.replies.items.slice(count).find(({ push }) => push)?.push.unsubscribe.code]
  }
  const subscribe = { channel: 'chat', token: await tokenOf(chat, 100) }
  await client.call({ subscribe })
  t.strictSame(await refresh(await tokenOf(ann)), [true, 2000])
  await client.call({ subscribe })
  t.strictSame(await refresh('nonsense'), [true, 2500])
  await client.call({ subscribe })
  loseKeys(server)
  t.strictSame(await refresh(await tokenOf(chat)), [true, undefined])
})

test('a subscription that the node has ended for good no longer counts towards the limit', async (t) => {
  const server = await start(t, { limits: { http: { maxSubscriptionsPerConnection: 1 } } })
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  await client.call({ subscribe: { channel: 'chat', token: await tokenOf(chat) } })
  await client.call({ sub_refresh: { channel: 'chat', token: await tokenOf(ann) } })
  t.match(await client.replies.find(({ push }) => push), { push: { unsubscribe: { code: 2000 } } })
  t.match(await client.call({ subscribe: { channel: 'a' } }), { subscribe: Object })
})

test('a subscription token lets its user join and leave a room', async (t) => {
  const server = await start(t)
  const room = 'presence:room'
  const watching = new Sdk(t, server.url, 'json', { token: await tokenOf({ sub: 'bo', subscribe: [room] }) })
  const { events } = await watching.subscribe(room, { joinLeave: true })
  const sdk = new Sdk(t, server.url, 'json', { token: await tokenOf(ann) })
  const token = await tokenOf({ sub: 'ann', subscribe: [room], publish: [room] })
  const { subscription } = await sdk.subscribe(room, { token })
  t.match(await events.nth(1), { type: 'join', info: { user: 'ann' } })
  subscription.unsubscribe()
  t.match(await events.nth(2), { type: 'leave' })
  t.equal(server.node.http.server.context.counters.refusals.get('forbidden'), undefined)
})

test("history needs the permission in the connection's token, or in that of a current subscription", async (t) => {
  const server = await start(t)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const read = (channel: string) => client.call({ history: { channel, limit: 1, reverse: true } })
  t.match(await read('a'), { history: Object })
  t.match(await read('chat'), { error: { code: 103 } })
  await client.call({ subscribe: { channel: 'chat', token: await tokenOf(chat) } })
  t.match(await read('chat'), { history: Object })
  await client.call({ sub_refresh: { channel: 'chat', token: 'nonsense' } })
  t.match(await read('chat'), { error: { code: 103 } })
})

test('a member is listed as soon as it has subscribed', async (t) => {
  const channel = 'presence:room'
  const token = await tokenOf({ sub: 'änn', subscribe: [channel], publish: [channel], info: { name: 'Änn' } })
  const client = await PlainClient.connect(t, (await start(t)).url, token)
  const commands = ['subscribe', 'presence', 'presence_stats']
  await client.send(commands.map((method, i) => JSON.stringify({ id: i + 2, [method]: { channel } })).join('\n'))
  t.match((await client.replies.first(4)).slice(2), [
    { presence: { presence: { änn: { user: 'änn', conn_info: { name: 'Änn' } } } } },
    { presence_stats: { num_users: 1 } },
  ])
})

for (const ending of ['fails', 'is refused'])
  test(`a recovery that ${ending} after its token has expired leaves the next subscription alone`, async (t) => {
    const server = await start(t, { limits: { http: { pushCheckMs: 20 } } })
    const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
    const { node } = server.node.http.server.context
    const step = node.step.bind(node)
    const delayed: Subscribe[] = []
    let isDelaying = true
    t.capture(node, 'step', (input: Input) => {
      if (isDelaying && input.type === 'subscribe' && input.showsEvicted) delayed.push(input)
      else step(input)
    })

    const grant = { sub: 'ann', subscribe: ['p'] }
    const unrecoverable = { channel: 'p', recover: true, epoch: 'invalid', flag: 2 }
    const first = client.call({ subscribe: { ...unrecoverable, token: await tokenOf(grant, 60) } })
    await until('the recovery reads', () => delayed.length > 0)
    advanceClocks(61_000)
    t.match(await first, { error: { code: 109 } })
    const token = await tokenOf(grant)
    t.match(await client.call({ subscribe: { channel: 'p', token } }), { subscribe: Object })

    isDelaying = false
    const read = delayed[0] as Subscribe
    if (ending === 'fails') step(read)
    else Object(read.subscriber).settle({ type: 'refuse', code: 'overloaded', reason: 'a test' })
    await client.call({ history: { channel: 'a', limit: 1, reverse: true } })
    await administer(server, '/main/bus/publish', { channel: 'p', message: {} })
    t.match(await client.replies.find(({ push }) => push?.channel === 'p'), { push: { pub: Object } })

    // The client has not been sent error 112 for this position, so it is still due.
    await client.call({ unsubscribe: { channel: 'p' } })
    t.match(await client.call({ subscribe: { ...unrecoverable, token } }), { error: { code: 112 } })
  })

test('a removal ends a subscription so that its SDK asks for a new token, if it has one of its own', async (t) => {
  const server = await start(t)
  const client = await PlainClient.connect(t, server.url, await tokenOf(ann))
  const subscribe = { channel: 'chat', token: await tokenOf(chat) }
  await client.call({ subscribe })
  await client.call({ subscribe: { channel: 'a' } })
  const headers = { authorization: `Bearer ${await tokenOf({ revoke: true })}`, 'content-type': 'application/json' }
  const body = JSON.stringify({ user: 'ann', channels: ['chat', 'a'] })
  t.equal((await fetch(`${server.url}/main/bus/revoke`, { method: 'POST', headers, body })).status, 200)

  const findEnd = (channel: string) =>
    client.replies.find(({ push }) => JSON.stringify(push ?? '').includes(`"${channel}"`))
  t.match(await findEnd('chat'), { push: { unsubscribe: { code: 2500 } } })
  t.match(await findEnd('a'), { push: { unsubscribe: { code: 2000 } } })
  t.match(await client.call({ subscribe }), { error: { code: 109 } })
})
