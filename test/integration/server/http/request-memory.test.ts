// The limit on the memory that the heads of unfinished requests take.
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'tap'
import { RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'
import { upgrade } from '../node/raw-requests.js'

const limits = { maxRequestMemoryBytes: 50_000 }
const large = `Cookie: ${'x'.repeat(14_000)}`
const get = (path: string, header = 'A: 1'): string => `GET ${path} HTTP/1.1\r\nHost: h\r\n${header}\r\n\r\n`
const post = (path: string, body: string, header = 'Cookie: a'): string =>
  `POST ${path} HTTP/1.1\r\nHost: h\r\n${header}\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`
const publish = post('/main/bus/publish', '{"channel":"a","message":{}}')

const refusals = ({ server }: TestServer): number => server.counters().limit_request_memory ?? 0

const held = {
  'large heads of waiting polls': post('/main/bus/poll', '{"channels":["a"]}', large),
  'large heads without their body': post('/main/bus/poll', '{}', large).slice(0, -1),
  'large heads of WebSockets': upgrade(['Sec-WebSocket-Version: 13', large], 'GET /main/bus/socket HTTP/1.1'),
}

for (const [name, bytes] of Object.entries(held))
  test(`${name} are refused at the limit, and their memory is released`, async (t) => {
    const server = await TestServer.set(t, limits)
    const connections = await Promise.all(Array.from({ length: 6 }, () => server.open()))
    for (const connection of connections) connection.write(bytes)
    await until('one is refused', () => refusals(server) > 0)
    t.equal((await server.ask('GET', '/livez')).status, 200, 'others are served')
    for (const connection of connections) connection.close()
    await until('all have closed', () => server.server.counters().http_connections === 0)
    const connection = (await server.open()).write(get('/livez', large).repeat(2))
    t.equal((await connection.reply()).status, 200)
    t.equal((await connection.reply()).status, 200)
  })

test('a refused head does not wait for its body if there is no capacity', async (t) => {
  const server = await TestServer.set(t, { maxRequestMemoryBytes: 10_000 })
  const connection = (await server.open()).write(post('/nowhere', '{}', large).slice(0, -1))
  t.equal((await connection.reply()).status, 404)
  await connection.closed
})

test('finished requests no longer count', async (t) => {
  const server = await TestServer.set(t, limits)
  const statuses = new Set<number>()
  for (const request of [publish, get('/livez'), post('/nowhere', '{}', `Cookie: ${'x'.repeat(5000)}`)]) {
    const connection = await server.open()
    for (let round = 0; round < 50; round++) {
      connection.write(request.repeat(3))
      for (let i = 0; i < 3; i++) statuses.add((await connection.reply()).status)
    }
  }
  t.strictSame([...statuses], [200, 404])
  t.equal(refusals(server), 0)
})

test('a large head without capacity gets 503, and an EventSource is told to try again', async (t) => {
  const server = await TestServer.set(t, { maxRequestMemoryBytes: 12_000 })
  t.equal((await server.ask('GET', '/livez', undefined, [large])).status, 503)
  await until('it has closed', () => server.server.counters().http_connections === 0)
  const connection = await server.open()
  await connection.send('GET', '/main/bus/events?channel=a', undefined, [large, 'Accept: text/event-stream']).closed
  t.match(connection.rest, /^HTTP\/1.1 200 .*memory for requests/s)
})

test('one address leaves capacity for the others', async (t) => {
  const server = await TestServer.set(t, { maxRequestMemoryBytes: 200_000 })
  while (refusals(server) === 0) {
    ;(await server.open()).write(held['large heads without their body'])
    await server.roundTrip()
  }
  const other = await RawConnection.open(server.port, '127.0.0.2')
  t.teardown(() => other.close())
  t.equal((await other.write(get('/livez', large)).reply()).status, 200)
})

test('requests after the last response are not parsed', async (t) => {
  const server = await TestServer.set(t, { maxDropBytes: 1 })
  let parsed = 0
  const count = (): number => parsed++
  subscribe('http.server.request.start', count)
  t.teardown(() => unsubscribe('http.server.request.start', count))
  const connection = (await server.open()).write(post('/nowhere', '{}') + get('/livez').repeat(100))
  t.equal((await connection.reply()).status, 404)
  await until('it has closed', () => server.server.counters().http_connections === 0)
  t.equal(parsed, 1)
})
