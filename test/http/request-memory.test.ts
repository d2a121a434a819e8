import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'tap'
import type { Connection } from '../../src/http/connection.js'
import { RequestMemory } from '../../src/http/request-memory.js'
import { upgrade } from '../node/raw-requests.js'
import { TestServer } from '../support/test-server.js'
import { until } from '../support/until.js'

const limits = { requestMemoryBytes: 50_000 }
const large = `Cookie: ${'x'.repeat(14_000)}`
const get = (path: string, header = 'A: 1'): string => `GET ${path} HTTP/1.1\r\nHost: h\r\n${header}\r\n\r\n`
const post = (path: string, body: string, header = 'Cookie: a'): string =>
  `POST ${path} HTTP/1.1\r\nHost: h\r\n${header}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
const poll = post('/main/bus/poll', '{"channels":["a"]}')
const publish = post('/main/bus/publish', '{"channel":"a","message":{}}')

const refusals = ({ server }: TestServer): number => server.counters().limit_request_memory ?? 0

const held = {
  'requests behind a poll': poll + get('/livez').repeat(10),
  'requests of the fast path behind a poll': poll + publish.repeat(20),
  'large heads without their body': post('/main/bus/poll', '{}', large).slice(0, -1),
  'refused heads without their body': post('/nowhere', '{}', large).slice(0, -1),
  'large heads of WebSockets': upgrade(['Sec-WebSocket-Version: 13', large], 'GET /main/bus/socket HTTP/1.1'),
}

for (const [name, bytes] of Object.entries(held))
  test(`${name} are refused by name, and their memory returns`, async (t) => {
    const stage = await TestServer.set(t, limits)
    const wires = await Promise.all(Array.from({ length: 6 }, () => stage.open()))
    for (const wire of wires) wire.write(bytes)
    await until('one is refused', () => refusals(stage) > 0)
    t.equal((await stage.ask('GET', '/livez')).status, 200, 'others are served')
    for (const wire of wires) wire.close()
    await until('all have closed', () => stage.server.counters().http_connections === 0)
    const wire = (await stage.open()).write(get('/livez', large).repeat(2))
    t.same([(await wire.reply()).status, (await wire.reply()).status], [200, 200])
  })

test('answered requests count no longer', async (t) => {
  const stage = await TestServer.set(t, limits)
  for (const request of [publish, get('/livez'), post('/nowhere', '{}', `Cookie: ${'x'.repeat(5000)}`)]) {
    const wire = await stage.open()
    for (let round = 0; round < 50; round++) {
      wire.write(request.repeat(3))
      for (let i = 0; i < 3; i++) await wire.reply()
    }
  }
  t.equal(refusals(stage), 0)
})

test('a large head without room gets 503, and an EventSource is told to try again', async (t) => {
  const stage = await TestServer.set(t, { requestMemoryBytes: 12_000 })
  t.equal((await stage.ask('GET', '/livez', undefined, [large])).status, 503)
  await until('it has closed', () => stage.server.counters().http_connections === 0)
  const wire = await stage.open()
  await wire.send('GET', '/main/bus/events?channel=a', undefined, [large, 'Accept: text/event-stream']).closed
  t.match(wire.rest, /^HTTP\/1.1 200 .*memory for requests/s)
})

test('requests after the last response are not parsed', async (t) => {
  const stage = await TestServer.set(t, { dropBytes: 1 })
  let parsed = 0
  const count = (): number => parsed++
  subscribe('http.server.request.start', count)
  t.teardown(() => unsubscribe('http.server.request.start', count))
  const wire = (await stage.open()).write(post('/nowhere', '{}') + get('/livez').repeat(100))
  t.equal((await wire.reply()).status, 404)
  await until('it has closed', () => stage.server.counters().http_connections === 0)
  t.equal(parsed, 1)
})

test('one address leaves room for the others, even with its refused requests', (t) => {
  const memory = new RequestMemory(limits)
  const from = (address: string): Connection => ({ address, socket: {} }) as Connection
  const [greedy, other] = [from('2001:db8::1'), from('192.0.2.1')]
  while (!memory.isOverfull(greedy, true)) memory.claim(greedy, 100)
  memory.claim(other, 500)
  t.notOk(memory.isFull(other, true))
  t.ok(memory.isFull(from('2001:db8::2'), true), 'an IPv6 network counts as one address')
  t.end()
})
