// When a secret, key or token is withdrawn, the open connections that depend on it end.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { bearer, ec, mint, secret } from '../../../support/auth-server.js'
import { FakeServer } from '../../../support/fake-server.js'
import { NodeClient } from '../../../support/node-client.js'
import { RawConnection } from '../../../support/raw-connection.js'
import { expectStatus } from '../../../support/request.js'
import { reload, startNode } from '../../../support/test-nodes.js'
import { overTls } from '../../../support/tls-client.js'
import { until } from '../../../support/until.js'

const claims = { subscribe: ['a'], publish: ['a'] }
const newSecret = 'n'.repeat(32)

const post = (server: NodeClient, path: string, token: string, body: object, headers: object = {}): Promise<Response> =>
  fetch(`${server.url}/main/bus${path && `/${path}`}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json', Authorization: `Bearer ${token}`, ...headers },
    body: JSON.stringify(body),
  })

/** A client on each transport, all with one token. */
class Clients {
  readonly events: ReturnType<NodeClient['events']>
  readonly socket: ReturnType<NodeClient['socket']>
  readonly polls: readonly Promise<Response>[]

  constructor(server: NodeClient, token: string, ticket?: string) {
    this.events = server.events('channel=a', [bearer(token)])
    this.socket = ticket
      ? server.socket(`?channel=a&ticket=${ticket}`)
      : server.socket('?channel=a', { headers: { Authorization: `Bearer ${token}` } })
    const poll = { channels: ['a'], timeout: 60 }
    // The second one is read by node:http, because its header is unknown. The third one is Tryton's.
    this.polls = [
      post(server, 'poll', token, poll),
      post(server, 'poll', token, poll, { 'X-Unusual': '1' }),
      post(server, '', token, { channels: ['a'] }),
    ]
  }

  /** Three polls wait for each of `all`. */
  static async open(server: NodeClient, all: readonly Clients[]): Promise<void> {
    for (const { events, socket } of all) await Promise.all([events.events.first(1), socket.frames.first(1)])
    const waiting = (): boolean => (server.node.status().gauges.subscribers ?? 0) >= 5 * all.length
    await until('all wait', waiting)
  }

  async refused(): Promise<object> {
    const end = await this.events.events.find(({ type }) => type === 'end')
    const { code } = await this.socket.closed
    const statuses = await Promise.all(this.polls.map(async (poll) => (await poll).status))
    return { events: JSON.parse(end.data).error.code, socket: code, polls: statuses }
  }

  /** Publishes on the socket, and returns what each transport received. */
  async received(): Promise<readonly string[]> {
    await this.socket.send({ type: 'publish', id: 1, channel: 'a', message: { n: 7 } })
    const texts = await Promise.all([
      this.events.events.find(({ type }) => type === 'message').then(({ data }) => data),
      this.socket.frames.find(({ type }) => type === 'published').then(({ type }) => type),
      ...this.polls.map(async (poll) => (await poll).text()),
    ])
    return texts
  }
}

const ended = { events: 'unauthorized', socket: 4401, polls: [401, 401, 401] }

const ticketFor = async (server: NodeClient, token: string): Promise<string> =>
  ((await (await expectStatus(post(server, 'ticket', token, {}))).json()) as { ticket: string }).ticket

/** Runs a test with a node that speaks HTTP, and with one that speaks HTTPS. */
const bothWays = (name: string, run: (t: Test, start: typeof overTls) => Promise<void>): void => {
  test(name, (t) => run(t, async (t, options) => new NodeClient(t, await startNode(t, options))))
  test(`${name}, over TLS`, (t) => run(t, overTls))
}

bothWays('a removed secret ends its SSE connections, sockets and polls', async (t, start) => {
  const file = join(t.testdir({ key: `${secret}\n${newSecret}` }), 'key')
  const options = { auth: 'jwt', jwtSecretFile: file } as const
  const server = await start(t, options)
  const [old, current] = [await mint(claims), await mint(claims, { key: Buffer.from(newSecret) })]
  const before = new Clients(server, old, await ticketFor(server, old))
  const after = new Clients(server, current, await ticketFor(server, current))
  await Clients.open(server, [before, after])
  const unused = await ticketFor(server, old)
  writeFileSync(file, newSecret)
  await reload(server.node, options)
  t.equal(await server.socket(`?ticket=${unused}`).refused, 401, 'a ticket ends with the key of its token')
  t.strictSame(await before.refused(), ended)
  t.equal((await post(server, 'publish', old, { channel: 'a', message: {} })).status, 401)
  for (const text of await after.received()) t.match(text, /"n":7|published/, 'clients of the other secret stay')
})

bothWays('a removed API key ends its SSE connections, sockets and polls', async (t, start) => {
  const all = 'publish=* subscribe=*'
  const file = join(t.testdir({ keys: `the-first-key-of-a-server ${all}\nthe-second-key-of-a-server ${all}` }), 'keys')
  const options = { auth: 'jwt', jwtSecret: secret, apiKeyFile: file } as const
  const server = await start(t, options)
  const [first, second] = [
    new Clients(server, 'the-first-key-of-a-server'),
    new Clients(server, 'the-second-key-of-a-server'),
  ]
  await Clients.open(server, [first, second])
  writeFileSync(file, `the-second-key-of-a-server ${all}`)
  await reload(server.node, options)
  t.strictSame(await first.refused(), ended)
  for (const text of await second.received()) t.match(text, /"n":7|published/, 'those of the other key stay')
})

bothWays('tokens are revoked by id, by user and by time of issue, on all transports', async (t, start) => {
  const file = join(t.testdir({ revoked: '# nothing yet\n' }), 'revoked')
  const options = { auth: 'jwt', jwtSecret: secret, revokedTokens: file } as const
  const server = await start(t, options)
  const now = Math.floor(Date.now() / 1000)
  const good = await mint({ ...claims, sub: 'ann', jti: '1', iat: now })
  const revoked = {
    id: await mint({ ...claims, sub: 'ann', jti: '2', iat: now }),
    user: await mint({ ...claims, sub: 'ben', jti: '3', iat: now }),
    'id as a number': await mint({ ...claims, jti: 6, iat: now }),
    'user as a number': await mint({ ...claims, sub: 42, iat: now }),
    'time of issue': await mint({ ...claims, sub: 'ann', jti: '4', iat: now - 100 }),
    'user and time': await mint({ ...claims, sub: 'eve', jti: '5', iat: now - 40 }),
  }
  const before = await Promise.all(
    Object.values(revoked).map(async (token) => new Clients(server, token, await ticketFor(server, token))),
  )
  const stays = new Clients(server, good, await ticketFor(server, good))
  await Clients.open(server, [...before, stays])
  t.equal((await post(server, 'ticket', await mint({ sub: ['ann'] }), {})).status, 401, 'no rule could name it')
  const lateTicket = await ticketFor(server, revoked.id)
  const iso = (seconds: number): string => new Date(seconds * 1000).toISOString()
  writeFileSync(file, `jti 2\njti 6\nsub 42\nsub ben\n\nbefore ${iso(now - 50)}\nsub eve before ${iso(now - 20)}\n`)
  await reload(server.node, options)
  for (const [i, [by, token]] of Object.entries(revoked).entries()) {
    t.strictSame(await before[i]?.refused(), ended, `by ${by}`)
    t.equal((await post(server, 'publish', token, { channel: 'a', message: {} })).status, 401)
  }
  t.equal(await server.socket(`?ticket=${lateTicket}`).refused, 401, 'nor does a ticket for it count')
  for (const text of await stays.received()) t.match(text, /"n":7|published/)
  writeFileSync(file, 'jti 2\nsub ben before yesterday\n')
  await t.rejects(reload(server.node, options), {
    code: 'bad_option',
    message: /^line 2 of .*revoked must be "jti ID", /,
  })
})

bothWays('a key that has left the set at --jwks-url stops counting within --jwks-cache-ttl', async (t, start) => {
  const [gone, kept] = [ec(), ec()]
  const jwk = ({ publicKey }: typeof gone, kid: string): object => ({ ...publicKey.export({ format: 'jwk' }), kid })
  let keys = [jwk(gone, '1'), jwk(kept, '2')]
  const server = await FakeServer.listen(() => ({ body: JSON.stringify({ keys }) }))
  t.teardown(() => server.close())
  const testServer = await start(t, { auth: 'jwt', jwksUrl: server.url, jwtAudience: 'push', jwksCacheTtl: 1 })
  const sign = (pair: typeof gone, kid: string): Promise<string> =>
    mint({ ...claims, aud: 'push' }, { key: pair.privateKey, alg: 'ES256', kid })
  const [old, current] = [await sign(gone, '1'), await sign(kept, '2')]
  const [before, after] = [
    new Clients(testServer, old, await ticketFor(testServer, old)),
    new Clients(testServer, current),
  ]
  await Clients.open(testServer, [before, after])
  keys = [jwk(kept, '2')]
  t.strictSame(await before.refused(), ended)
  t.equal((await post(testServer, 'publish', old, { channel: 'a', message: {} })).status, 401)
  for (const text of await after.received()) t.match(text, /"n":7|published/)
})

test('a node that has only seen tickets also watches the key set, and reports an outage', async (t) => {
  const { publicKey, privateKey } = ec()
  let body = JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] })
  const server = await FakeServer.listen(() => ({ body }))
  t.teardown(() => server.close())
  const options = { auth: 'jwt', jwksUrl: server.url, jwtAudience: 'push', jwksCacheTtl: 1, secret } as const
  const [issuer, other] = [
    new NodeClient(t, await startNode(t, options)),
    new NodeClient(t, await startNode(t, options)),
  ]
  const ticket = await ticketFor(
    issuer,
    await mint({ ...claims, aud: 'push' }, { key: privateKey, alg: 'ES256', kid: '1' }),
  )
  const socket = other.socket(`?channel=a&ticket=${ticket}`)
  await socket.frames.first(1)
  body = 'out of order'
  await until('the outage counts', () => Number(other.node.http.counters()['auth_failures']) > 0)
  body = '{"keys":[]}'
  t.equal((await socket.closed).code, 4401)
})

test('a node that never got the key set refuses tickets with 503', async (t) => {
  const { publicKey, privateKey } = ec()
  let body = JSON.stringify({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] })
  const server = await FakeServer.listen(() => ({ body }))
  t.teardown(() => server.close())
  const options = { auth: 'jwt', jwksUrl: server.url, jwtAudience: 'push', secret } as const
  const [issuer, other] = [
    new NodeClient(t, await startNode(t, options)),
    new NodeClient(t, await startNode(t, options)),
  ]
  const ticket = await ticketFor(
    issuer,
    await mint({ ...claims, aud: 'push' }, { key: privateKey, alg: 'ES256', kid: '1' }),
  )
  body = 'out of order'
  const response = await fetch(`${other.node.url}/main/bus/events?channel=a&ticket=${ticket}`)
  await response.body?.cancel()
  t.equal(response.status, 503)
})

test('a connection that repeats its request loses its permissions like any other', async (t) => {
  const apiKey = 'k'.repeat(32)
  const folder = t.testdir({ revoked: '# none', secret, keys: `${apiKey} publish=* subscribe=*` })
  const [revokedTokens, jwtSecretFile, apiKeyFile] = [
    join(folder, 'revoked'),
    join(folder, 'secret'),
    join(folder, 'keys'),
  ]
  const options = { auth: 'jwt', jwtSecretFile, revokedTokens, apiKeyFile } as const
  const server = new NodeClient(t, await startNode(t, options))
  const rows = [
    [await mint({ ...claims, sub: 'ann' }), revokedTokens, 'sub ann'],
    [await mint(claims), jwtSecretFile, newSecret],
    [apiKey, apiKeyFile, `${'j'.repeat(32)} publish=*`],
  ] as const
  for (const [token, file, text] of rows) {
    const connection = await RawConnection.open(Number(new URL(server.url).port))
    t.teardown(() => connection.close())
    const statusOf = async (channel: string, by = token): Promise<number> =>
      (await connection.send('POST', '/main/bus/poll', `{"channels":["${channel}"],"timeout":0}`, [bearer(by)]).reply())
        .status
    t.equal(await statusOf('a'), 200)
    t.equal(await statusOf('a'), 200)
    t.strictSame(await statusOf('b'), token === apiKey ? 200 : 403)
    t.equal(await statusOf('a', 'x'.repeat(token.length)), 401, 'as behind a proxy')
    t.equal(await statusOf('a'), 200, 'as behind a proxy')
    writeFileSync(file, text)
    await reload(server.node, options)
    t.equal(await statusOf('a'), 401, text)
  }
})
