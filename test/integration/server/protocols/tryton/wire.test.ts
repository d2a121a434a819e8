// The bus protocol of Tryton, as its desktop and web clients use it.
import { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../../../src/server/node/node.js'
import { RawConnection, type Reply } from '../../../../support/raw-connection.js'
import type { TestOptions } from '../../../../support/test-nodes.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { FakeTrytond } from './fake-trytond.js'

const key = 'k'.repeat(64)
const token = 'a-token-of-the-tests'
const session = (user: number): string =>
  `Authorization: Session ${Buffer.from(`login:${user}:${key}`).toString('base64')}`

/** The headers of Tryton's two clients: those of urllib, and those of a browser. */
const desktop = ['Accept-Encoding: identity', 'User-Agent: Python-urllib/3.11', 'Connection: close', session(5)]
const browser = [
  'Accept: application/json, text/javascript, */*; q=0.01',
  'X-Requested-With: XMLHttpRequest',
  'Accept-Encoding: gzip, deflate, br, zstd',
  'Connection: keep-alive',
  session(5),
]

interface Message {
  readonly message_id: string
  readonly title?: string
  readonly [name: string]: unknown
}

interface Got {
  readonly channel: string | null
  readonly message: Message | null
  readonly gap?: boolean
}

/** A node with trytond as its authenticator. */
class TrytonNode {
  readonly node: NodeRuntime
  readonly #connections: RawConnection[] = []

  private constructor(node: NodeRuntime) {
    this.node = node
  }

  static async start(t: Test, options: TestOptions = {}): Promise<TrytonNode> {
    const trytond = await FakeTrytond.start(t)
    trytond.sessions.add(`5:${key}`).add(`6:${key}`)
    const node = await startNode(t, { auth: `trytond=${trytond.url}`, apiKey: token, ...options })
    await until('it is ready', () => node.ready)
    const tryton = new TrytonNode(node)
    t.teardown(() => {
      for (const connection of tryton.#connections) connection.close()
    })
    return tryton
  }

  async open(): Promise<RawConnection> {
    const connection = await RawConnection.open(Number(new URL(this.node.url).port))
    this.#connections.push(connection)
    return connection
  }

  async ask(body: unknown, headers: readonly string[] = browser): Promise<Reply> {
    const connection = await this.open()
    return await connection.send('POST', '/tryton/bus', JSON.stringify(body), headers).reply()
  }

  async poll(channels: readonly string[], last?: unknown): Promise<Got> {
    const reply = await this.ask({ channels, ...(last === undefined ? {} : { last_message: last }) })
    if (reply.status !== 200) throw new Error(reply.body)
    return JSON.parse(reply.body)
  }

  /** Publishes like a server of the site. Returns the id. */
  async publish(channel: string, message: object): Promise<string> {
    return await this.#post('publish', { channel, message })
  }

  async notify(message: object): Promise<string> {
    return await this.#post('notify', message)
  }

  async #post(action: string, body: object): Promise<string> {
    const connection = await this.open()
    const headers = [`Authorization: Bearer ${token}`]
    const reply = await connection.send('POST', `/tryton/bus/${action}`, JSON.stringify(body), headers).reply()
    if (reply.status !== 200) throw new Error(reply.body)
    return JSON.parse(reply.body).message_id
  }

  waiting(count: number): Promise<boolean> {
    return until(`${count} wait`, () => this.node.status().gauges['subscribers'] === count)
  }
}

test('both clients get a complete response or none', async (t) => {
  const tryton = await TrytonNode.start(t)
  for (const [i, headers] of [desktop, browser].entries()) {
    const connection = await tryton.open()
    const body = `{"last_message":null,"channels":["client:${i}"]}`
    connection.send('POST', '/tryton/bus', body, headers)
    await tryton.waiting(1)
    t.equal(connection.rest, '', 'not even a status line while it waits')
    await tryton.notify({ title: 'é', client: i })
    const reply = await connection.reply()
    t.equal(reply.status, 200)
    t.equal(reply.headers.get('content-type'), 'application/json')
    t.equal(reply.headers.get('content-length'), String(Buffer.byteLength(reply.body)))
    t.equal(reply.headers.get('transfer-encoding'), undefined)
    t.equal(reply.headers.get('content-encoding'), undefined, 'urllib unpacks nothing')
    t.equal(reply.headers.get('location'), undefined)
    const { channel, message }: Got = JSON.parse(reply.body)
    t.equal(channel, `client:${i}`)
    t.strictSame(Object.keys(message ?? {}).sort(), ['body', 'message_id', 'priority', 'title', 'type'])
    t.match(message, { type: 'notification', title: 'é', body: null, priority: 1, message_id: /./ })
    if (headers === desktop) await connection.closed
    else t.equal((await connection.send('POST', '/tryton/bus', body, headers).reply()).status, 200)
  }
})

test('an expired poll returns a complete empty response', async (t) => {
  const tryton = await TrytonNode.start(t, { longPollTimeout: 0.1 })
  const reply = await tryton.ask({ channels: [], last_message: null }, desktop)
  t.equal(reply.status, 200)
  t.strictSame(JSON.parse(reply.body), { message: null, channel: null })
})

test('a poll returns one message: the oldest after its last one, across all its channels', async (t) => {
  const tryton = await TrytonNode.start(t)
  const ids: string[] = []
  for (let n = 0; n < 6; n++) ids.push(await tryton.publish(n % 2 ? 'chat:res.user,1' : 'client:a', { n }))
  const both = ['client:a', 'chat:res.user,1']
  const next = async (channels: readonly string[], last?: unknown): Promise<unknown> =>
    (await tryton.poll(channels, last)).message?.['n']
  t.equal(await next(both, ids[1]), 2)
  t.equal(await next(both, ids[1]), 2, 'a repeated poll gets the same message')
  t.equal(await next(['chat:res.user,1'], ids[1]), 3)
  t.equal((await tryton.poll(['chat:res.user,1'], ids[1])).channel, 'chat:res.user,1')
  t.equal(await next(['client:a'], ids[1]), 2, 'an id from a channel that is no longer requested is a valid position')
  for (const last of [undefined, null, 'nobody gave this', '', 7, ['x'], { a: 1 }]) {
    t.equal(await next(both, last), 0, `${JSON.stringify(last)} is not an id, so the oldest recent message is returned`)
  }
})

test('clients at the end wait, and each of them gets each message', async (t) => {
  const tryton = await TrytonNode.start(t)
  const last = await tryton.publish('client:a', { n: 0 })
  const polls = Array.from({ length: 10 }, () => tryton.poll(['client:a'], last))
  await tryton.waiting(10)
  await tryton.publish('client:b', { n: 'for others' })
  await tryton.publish('client:a', { n: 1 })
  for (const got of await Promise.all(polls)) t.match(got, { channel: 'client:a', message: { n: 1 } })
})

test('an evicted id returns the oldest retained message and a gap', async (t) => {
  const tryton = await TrytonNode.start(t, { retentionCount: 3 })
  const ids: string[] = []
  for (let n = 0; n < 10; n++) ids.push(await tryton.publish('client:a', { n }))
  t.match(await tryton.poll(['client:a'], ids[1]), { message: { n: 7 }, gap: true })
  t.equal((await tryton.poll(['client:a'], ids[7])).gap, undefined)
})

test('without an id, only recent messages are shown', async (t) => {
  const tryton = await TrytonNode.start(t, { limits: { http: { firstPollWindowMs: 0 } }, longPollTimeout: 0.1 })
  const id = await tryton.publish('client:a', { n: 0 })
  const next = await tryton.publish('client:a', { n: 1 })
  t.strictSame(await tryton.poll(['client:a']), { channel: null, message: null })
  t.match(await tryton.poll(['client:a'], id), { message: { n: 1, message_id: next } }, 'with one it is')
})

test('values of trytond are passed on as they are', async (t) => {
  const tryton = await TrytonNode.start(t)
  const message = '{"type":"message","at":{"__class__":"datetime","year":2026},"n":1.10,"s":"\\u00e9"}'
  const connection = await tryton.open()
  const headers = [`Authorization: Bearer ${token}`]
  const publish = `{"channel":"chat:res.user,1","message":${message},"key":"0d2f"}`
  const { message_id: id } = JSON.parse(
    (await connection.send('POST', '/tryton/bus/publish', publish, headers).reply()).body,
  )
  const reply = await tryton.ask({ channels: ['chat:res.user,1'] })
  t.equal(reply.body, `{"channel":"chat:res.user,1","message":${message.replace('{', `{"message_id":"${id}",`)}}`)
})

test('a notification goes to one client or to all of a user', async (t) => {
  const tryton = await TrytonNode.start(t, { longPollTimeout: 0.2 })
  await tryton.notify({ title: 'for a client', user: 6, client: 'abc' })
  await tryton.notify({ title: 'for a user', body: 'text', priority: 3, user: 6 })
  const connection = await tryton.open()
  const ask = async (headers: readonly string[], channels: readonly string[]): Promise<Got> =>
    JSON.parse((await connection.send('POST', '/tryton/bus', JSON.stringify({ channels }), headers).reply()).body)
  t.match(await ask([session(5)], ['user:6']), { channel: null, message: null })
  t.match(await ask([session(6)], []), {
    channel: 'user:6',
    message: { title: 'for a user', body: 'text', priority: 3 },
  })
  t.match(await ask([session(5)], ['client:abc']), { channel: 'client:abc', message: { title: 'for a client' } })
})

test('a wrong method or an invalid body is refused', async (t) => {
  const tryton = await TrytonNode.start(t)
  const connection = await tryton.open()
  const get = await connection.send('GET', '/tryton/bus', undefined, browser).reply()
  t.match({ status: get.status, allow: get.headers.get('allow') }, { status: 405, allow: 'POST, OPTIONS' })
  t.equal((await connection.send('OPTIONS', '/tryton/bus').reply()).status, 204)
  const bodies: readonly (readonly [body: string, status: number])[] = [
    ['', 400],
    ['{', 400],
    ['[]', 400],
    ['{"channels":null}', 400],
    ['{"channels":[1]}', 400],
    [`{"channels":${JSON.stringify(Array.from({ length: 1001 }, (_, i) => `client:${i}`))}}`, 400],
  ]
  for (const [body, status] of bodies) {
    const reply = await (await tryton.open()).send('POST', '/tryton/bus', body, browser).reply()
    t.equal(reply.status, status, body.slice(0, 30))
  }
})

test('a stopping node ends polls so that clients continue elsewhere, and never sends 501', async (t) => {
  const tryton = await TrytonNode.start(t, graceful)
  const connections = await Promise.all(Array.from({ length: 5 }, () => tryton.open()))
  for (const connection of connections) connection.send('POST', '/tryton/bus', '{"channels":[]}', browser)
  const late = await tryton.open()
  await tryton.waiting(5)
  const closed = tryton.node.close()
  for (const connection of connections) {
    const reply = await connection.reply()
    t.equal(reply.status, 200)
    t.strictSame(JSON.parse(reply.body), { channel: null, message: null })
  }
  const reply = await late
    .send('POST', '/tryton/bus', '{"channels":[]}', browser)
    .reply()
    .catch(() => undefined)
  t.ok(reply === undefined || reply.status === 503, 'refused, or closed without a response')
  await closed
})
