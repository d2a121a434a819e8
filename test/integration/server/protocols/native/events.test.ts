// Subscriptions over SSE.
import { connect } from 'node:net'
import { EventSource } from 'eventsource'
import { test } from 'tap'
import { bearer, mint, secret } from '../../../../support/auth-server.js'
import { advanceClocks } from '../../../../support/clock.js'
import { compare } from '../../../../support/compare.js'
import { NodeClient } from '../../../../support/node-client.js'
import { expectStatus } from '../../../../support/request.js'
import { graceful, startNode } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

const codeOf = async (response: Response): Promise<string> =>
  ((await response.json()) as { error: { code: string } }).error.code

test('a position comes first, then the messages', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const reader = server.events('channel=a&channel=b')
  const position = await reader.events.nth(0)
  t.equal(position.type, 'position')
  t.strictSame(JSON.parse(position.data), { cursor: position.id })
  const head = await reader.head
  t.match(head, /^HTTP\/1\.1 200 OK/)
  t.match(head, /^Content-Type: text\/event-stream; charset=utf-8$/m)
  t.match(head, /^Cache-Control: no-cache, no-transform$/m)
  t.match(head, /^X-Accel-Buffering: no$/m)
  const id = await server.publish('b', '{ "text":"grüß",\r\n"more":[1.0,\n1e2] }')
  const event = await reader.events.nth(1)
  t.equal(event.type, 'message')
  t.strictSame(event.id, id)
  t.equal(event.data, `{"channel":"b","message":{"message_id":"${id}", "text":"grüß",\n"more":[1.0,\n1e2] }}`)
})

test('the id is the last field of an event, so that a client does not skip an event that was cut off', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  await server.publish('a', { n: 1 })
  const last = await server.publish('a', { n: 2 })
  const response = await expectStatus(fetch(`${server.node.url}/main/bus/events?channel=a&from=earliest`))
  let text = ''
  for await (const bytes of response.body ?? []) {
    text += Buffer.from(bytes).toString()
    if (text.includes('caught_up') && text.endsWith(`\nid: ${last}\n\n`)) break
  }
  const events = text.trim().split('\n\n')
  t.equal(events.length, 4)
  for (const event of events) t.match(event, /\ndata: .*\nid: .*$|^data: .*\nid: .*$/)
})

test('a push connection resumes from any cursor, and Last-Event-ID takes precedence over the query', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const ids: string[] = []
  for (let n = 0; n < 5; n++) ids.push(await server.publish('a', { n }))
  const whole = await server.events('channel=a&from=earliest').events.first(6)
  t.strictSame(
    whole.map(({ type, id }) => (type === 'message' ? id : type)),
    ['position', ...ids],
  )
  t.equal(whole[0]?.id, 'earliest', 'a client that is disconnected before the first message loses none')
  const rest = await server.events(`channel=a&from=${ids[0]}`).events.first(5)
  t.strictSame(
    rest.map(({ id }) => id),
    ids,
  )
  const last = await server.events('channel=a&from=now', [`Last-Event-ID: ${ids[2]}`]).events.first(3)
  t.strictSame(
    last.map(({ id }) => id),
    ids.slice(2),
  )
})

test('the last event id may be in the query, as common polyfills write it', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const ids: string[] = []
  for (let n = 0; n < 4; n++) ids.push(await server.publish('a', { n }))
  const [first = '', second = '', third = '', fourth = ''] = ids
  /** The last two messages, for a push connection that begins after the second. */
  const checkResumed = async (query: string, headers: readonly string[] = []): Promise<void> => {
    const events = await server.events(query, headers).events.first(3)
    t.strictSame(
      events.map(({ id }) => id),
      [second, third, fourth],
      `${query} ${headers}`,
    )
  }
  const names = ['lastEventId', 'lastEventID', 'last_event_id', 'Last-Event-ID', 'last-event-id', 'evs_last_event_id']
  for (const name of names) await checkResumed(`channel=a&${name}=${encodeURIComponent(second)}`)
  await checkResumed(`lastEventId=${second}&channel=a&from=earliest`)
  await checkResumed(`channel=a&from=${first}&lastEventId=${second}`)
  await checkResumed(`channel=a&lastEventId=${first}&lastEventId=${second}`)
  await checkResumed(`channel=a&lastEventId=${first}`, [`Last-Event-ID: ${second}`])
  await checkResumed(`channel=a&lastEventId=&from=${second}`, ['Last-Event-ID: '])
  const socket = server.socket(`?channel=a&from=now&lastEventId=${second}`)
  t.equal((await socket.frames.nth(1))['type'], 'message')
})

test('a heartbeat does not appear as a message', async (t) => {
  const server = new NodeClient(
    t,
    await startNode(t, { limits: { http: { heartbeatIntervalMs: 100, pushCheckMs: 20 } } }),
  )
  for (const version of ['1.1', '1.0']) {
    const reader = server.events('channel=a', [], version)
    await reader.comments.first(2)
    await server.publish('a', { n: 1 })
    await reader.events.first(2)
    t.strictSame(
      reader.events.items.map(({ type }) => type),
      ['position', 'message'],
    )
  }
})

test('SSE is not chunked for HTTP/1.0, or with Connection: close', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const readers = [server.events('channel=a', [], '1.0'), server.events('channel=a', ['Connection: close'])]
  for (const reader of readers) await reader.events.first(1)
  await server.publish('a', { n: 1 })
  for (const reader of readers) {
    t.match((await reader.events.nth(1)).data, '"n":1')
    t.notMatch(await reader.head, /transfer-encoding/i)
  }
})

test('HEAD has the headers of GET', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const response = await fetch(`${server.node.url}/main/bus/events?channel=a`, { method: 'HEAD' })
  t.equal(response.status, 200)
  t.equal(response.headers.get('content-type'), 'text/event-stream; charset=utf-8')
})

test('errors before the start of a push connection are ordinary HTTP errors', async (t) => {
  const server = new NodeClient(t, await startNode(t, { maxStreamingConnections: 1 }))
  const bad = await fetch(`${server.node.url}/main/bus/events?channel=a&from=nonsense`)
  t.equal(bad.status, 400)
  t.equal(await codeOf(bad), 'bad_cursor')
  await server.events('channel=a').events.first(1)
  const full = await fetch(`${server.node.url}/main/bus/events?channel=a`)
  t.equal(full.status, 503)
  t.equal(await codeOf(full), 'overloaded')
})

test('requests behind a push connection are not read', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const reader = server.events('channel=a')
  await reader.events.first(1)
  const requests = await server.count('http_requests')
  const request = 'GET /livez HTTP/1.1\r\nHost: a\r\n\r\n'
  reader.socket.write(request.repeat(750))
  await server.publish('a', { n: 1 })
  t.match((await reader.events.nth(1)).data, '"n":1', 'the push connection continues')
  // One publish, and two requests for this number.
  compare(t, await server.count('http_requests'), '<=', requests + 3)
})

test('a push connection that has ended is closed even if its client does not close it', async (t) => {
  const limits = { http: { checkMs: 50, pushCheckMs: 50, lingerMs: 50 } }
  const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret, jwtLeeway: 0, limits }))
  const reader = server.events('channel=a', [bearer(await mint({ subscribe: ['a'] }, { expires: 10 }))], '1.1', true)
  await reader.events.first(1)
  advanceClocks(10_000)
  await reader.events.find(({ type }) => type === 'end')
  const admin = await mint({ admin: true })
  await until('only this request is connected', async () => (await server.count('http_connections', admin)) === 1)
})

test('a closed push connection leaves nothing behind', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const readers = Array.from({ length: 3 }, () => server.events('channel=a'))
  for (const reader of readers) await reader.events.first(1)
  t.equal(await server.count('streams'), 3)
  t.equal(await server.count('subscribers'), 3)
  for (const reader of readers) reader.close()
  await until('all are gone', async () => (await server.count('streams')) === 0)
  t.equal(await server.count('subscribers'), 0)
})

test('a stopping node ends the push connection with a retry time', async (t) => {
  const server = new NodeClient(t, await startNode(t, graceful))
  const reader = server.events('channel=a')
  await reader.events.first(1)
  await server.node.close()
  await reader.closed
  const end = reader.events.items.at(-1)
  t.equal(end?.type, 'end')
  t.equal(JSON.parse(end?.data ?? '').error.code, 'draining')
  t.notMatch(await reader.head, /connection: close/i, 'with it a client may not notice that the last chunk is missing')
  t.notOk(reader.ended, 'no last chunk: some clients do not reconnect after a complete response')
})

test('a stopping node ends its push connections a few at a time, so the other nodes can accept their clients', async (t) => {
  const server = new NodeClient(t, await startNode(t, graceful))
  const readers = Array.from({ length: 60 }, () => server.events('channel=a'))
  for (const reader of readers) await reader.events.first(1)
  const { node } = server
  const step = node.step.bind(node)
  const remaining: number[] = []
  node.step = (input) => {
    step(input)
    if (input.type === 'drain') remaining.push(node.status().gauges['subscribers'] ?? 0)
  }
  await Promise.all([node.close(), ...readers.map(({ closed }) => closed)])
  const [afterFirstGroup = 0] = remaining
  t.ok(afterFirstGroup > 20 && afterFirstGroup < readers.length, 'most push connections outlast the first group', {
    remaining,
  })
  for (const { events } of readers) t.equal(events.items.at(-1)?.type, 'end')
})

test('an EventSource reconnects after a temporary refusal', async (t) => {
  const server = new NodeClient(t, await startNode(t, { maxStreamingConnections: 1, limits: { http: { retryMs: 0 } } }))
  const other = server.events('channel=a')
  await other.events.first(1)
  const source = new EventSource(`${server.node.url}/main/bus/events?channel=a`)
  t.teardown(() => source.close())
  const why = await new Promise<string>((resolve) => source.addEventListener('end', ({ data }) => resolve(data)))
  t.equal(JSON.parse(why).error.code, 'overloaded')
  const position = new Promise((resolve) => source.addEventListener('position', resolve))
  const message = new Promise<string>((resolve) => source.addEventListener('message', ({ data }) => resolve(data)))
  other.close()
  await position
  await server.publish('a', { n: 1 })
  t.equal(JSON.parse(await message).message.n, 1)
})

test('a final refusal stays an error, also for an EventSource', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const headers = { Accept: 'text/event-stream' }
  const bad = await fetch(`${server.node.url}/main/bus/events?channel=a&from=nonsense`, { headers })
  t.equal(bad.status, 400)
  t.equal(await codeOf(bad), 'bad_cursor')
})

test('a client that closes its sending side and does not read is disconnected', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { lingerMs: 20 } } }))
  const socket = connect({ port: server.port, host: '127.0.0.1' }).on('error', () => {})
  t.teardown(() => socket.destroy())
  socket.write('GET /main/bus/events?channel=a HTTP/1.1\r\nHost: h\r\n\r\n')
  const { pushRegistry } = server.node.http.server
  const connection = await until('it has begun', () => [...pushRegistry.connections][0])
  while (connection.socket.writableLength === 0) await server.publish('a', { text: 'x'.repeat(1_000_000) })
  socket.end()
  await until('it is closed', () => connection.socket.destroyed)
})

test('with resumes=1, an EventSource gets a 503 as a status, but not a 429, which no proxy would repeat', async (t) => {
  const server = new NodeClient(t, await startNode(t, { maxStreamingConnections: 1, publishRate: 1, publishBurst: 1 }))
  const open = (query: string): Promise<Response> =>
    fetch(`${server.url}/main/bus/events?resumes=1&${query}`, { headers: { Accept: 'text/event-stream' } })
  await server.events('channel=a').events.first(1)
  t.equal((await open('channel=a')).status, 503)
  const refusal = await until('the joins exceed the rate', async () => {
    const response = await open('channel=presence:r&member=ann')
    return response.status !== 503 && response
  })
  t.equal(refusal.status, 200)
})
