// Pipelined requests are handled in order, and take bounded memory.
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { test } from 'tap'
import { maxEmptyLines } from '../../../../src/server/http/parser.js'
import { compare } from '../../../support/compare.js'
import { NodeClient } from '../../../support/node-client.js'
import { codeOf, jsonOf, RawConnection } from '../../../support/raw-connection.js'
import { frame } from '../../../support/raw-socket.js'
import { startNode } from '../../../support/test-nodes.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'
import { upgrade } from '../node/raw-requests.js'
import { message, post, waits } from './compare-paths.js'

const poll = post('/main/bus/poll', waits)
const pollOfMany = post('/main/bus/poll', '{"subscriptions":[{"subscription":1,"channels":["a"]}],"timeout":60}')
const publish = post('/main/bus/publish', message)
const chunked = post(
  '/main/bus/publish',
  `${message.length.toString(16)}\r\n${message}\r\n0\r\n\r\n`,
  'Transfer-Encoding: chunked',
)
const get = (path: string): string => `GET ${path} HTTP/1.1\r\nHost: h\r\n\r\n`

const answerPoll = async ({ node }: TestServer, cursor: string): Promise<void> => {
  await until('a poll waits', () => node.waiting.size === 1)
  node.answer({ messages: [], cursor })
}

for (const options of [{}, { fastPath: false }, { standardSockets: true }]) {
  const way = JSON.stringify(options)

  test(`requests are handled one after the other, and none is dropped: ${way}`, async (t) => {
    const server = await TestServer.set(t, options)
    const connection = await server.open()
    connection.write(poll + publish + get('/livez') + poll + chunked + post('/main/bus/publish', '{}') + publish)
    await until('a poll waits', () => server.node.waiting.size === 1)
    await server.roundTrip()
    t.equal(server.node.publishes.length, 0, 'a publish does not pass the poll before it')
    await answerPoll(server, 'first')
    await answerPoll(server, 'second')
    const bodies = []
    for (let i = 0; i < 7; i++) bodies.push(jsonOf(await connection.reply()))
    const published = { message_id: 'id-0' }
    const refused = { error: { code: 'bad_request' } }
    t.match(bodies, [
      { cursor: 'first' },
      published,
      { status: 'ok' },
      { cursor: 'second' },
      published,
      refused,
      published,
    ])
  })

  test(`a client that closes its sending side gets all responses, and its polls end immediately: ${way}`, async (t) => {
    const connection = await (await TestServer.set(t, options)).open()
    connection.write(poll + publish + poll + pollOfMany + chunked).socket.end()
    for (let i = 0; i < 5; i++) t.equal((await connection.reply()).status, 200)
    await connection.closed
  })

  test(`thousands of requests in one write all get a response: ${way}`, async (t) => {
    const server = await TestServer.set(t, options)
    const connection = (await server.open()).write((publish + chunked + get('/nowhere')).repeat(700))
    const statuses = []
    for (let i = 0; i < 2100; i++) statuses.push((await connection.reply()).status)
    t.equal(statuses.join(''), '200200404'.repeat(700))
  })

  test(`requests behind a waiting poll stay with their sender, and are not parsed: ${way}`, async (t) => {
    const server = await TestServer.set(t, options)
    const connection = (await server.open()).write(poll)
    await until('a poll waits', () => server.node.waiting.size === 1)
    const parsed = (): boolean => t.fail('node:http has parsed a request')
    subscribe('http.server.request.start', parsed)
    const much = Buffer.from(get('/livez').repeat(1_000_000))
    connection.write(much)
    for (let turn = 0; turn < 1500; turn++) await new Promise(setImmediate)
    unsubscribe('http.server.request.start', parsed)
    compare(t, connection.socket.writableLength, '>', much.length / 2)
    t.equal(server.server.counters().http_refused, 0)
  })
}

test('a bad request behind a waiting poll is refused after that poll has its response', async (t) => {
  const server = await TestServer.set(t, { maxMessageBytes: 100, maxDropBytes: 10 })
  for (const [bad, code] of [
    ['garbage\r\n\r\n', 'bad_request'],
    [post('/main/bus/poll', 'x'.repeat(101)), 'too_large'],
  ]) {
    const connection = (await server.open()).write(poll + bad)
    await answerPoll(server, 'first')
    t.equal((await connection.reply()).status, 200)
    t.equal(codeOf(await connection.reply()), code)
    await connection.closed
  }
})

test('a push connection behind a poll begins when that poll has its response', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const request = JSON.stringify({ type: 'publish', id: 7, channel: 'b', message: {} })
  const socket = upgrade(['Sec-WebSocket-Version: 13'], 'GET /main/bus/socket?channel=a HTTP/1.1')
  const rows = [
    [Buffer.from(get('/main/bus/events?channel=a')), 200, 'event: position'],
    [Buffer.concat([Buffer.from(socket), frame(9, 'PING'), frame(1, request)]), 101, '"published"'],
  ] as const
  for (const [opening, status, sign] of rows) {
    const connection = await RawConnection.open(server.port)
    t.teardown(() => connection.close())
    connection.write(Buffer.concat([Buffer.from(poll), opening]))
    await until('a poll waits', async () => (await server.count('subscribers')) === 1)
    await server.publish('a', { n: 1 })
    t.match(jsonOf(await connection.reply()), { messages: [{ message: { n: 1 } }] })
    t.equal((await connection.reply()).status, status)
    await until('it has begun', () => connection.rest.includes(sign))
    await server.publish('a', { n: 2 })
    await until('it gets the message', () => connection.rest.includes('"n":2'))
    t.notMatch(connection.rest, /HTTP/)
  }
})

test('chunked is the only transfer coding, so a request cannot end at two places', async (t) => {
  const server = await TestServer.set(t)
  const empty = 'Transfer-Encoding: '
  for (const text of [
    post('/main/bus/publish', message, empty, empty, `Content-Length: ${message.length}`),
    post('/main/bus/publish', message, empty, `Content-Length: ${message.length}`),
    chunked.replace('chunked', 'gzip, chunked'),
  ]) {
    const connection = (await server.open()).write(text + publish)
    t.match(await connection.reply(), { status: 400, body: /bad_request/ })
    await until('it is closed', () => connection.socket.closed)
    t.equal(connection.rest, '')
  }
  t.equal(server.node.publishes.length, 0)
})

test('a response that closes the connection arrives whole, although more requests are on their way', async (t) => {
  const server = await TestServer.set(t)
  const tail = `,"x":"${'x'.repeat(2 ** 20)}"}`
  server.node.onStep = ({ type }) => {
    const messages = [{ channel: 'a', head: '{"message_id":', tail, id: 'i' }]
    if (type === 'subscribe') server.node.answer({ messages, cursor: 'i' })
  }
  const connection = await server.open()
  t.equal((await connection.write(get('/livez')).reply()).status, 200)
  server.server.server.stopListening()
  const reply = await connection.write(poll + publish.repeat(1000)).reply()
  t.equal(reply.headers.get('connection'), 'close')
  await connection.closed
  t.equal(connection.error, undefined)
})

test('a stopping server closes a connection as soon as it becomes idle', async (t) => {
  const server = await TestServer.set(t)
  const refused = post('/nowhere', message)
  const connection = (await server.open()).write(refused.slice(0, -1))
  t.equal((await connection.reply()).status, 404)
  const closing = server.server.close(60_000)
  connection.write(refused.slice(-1))
  await until('it is closed', () => connection.socket.closed)
  await closing
})

test('a body in chunks has a limit of empty lines', async (t) => {
  const server = await TestServer.set(t)
  for (const [count, status] of [
    [maxEmptyLines - 10, 200],
    [maxEmptyLines + 10, 413],
  ] as const) {
    const body = `${'\n'.repeat(count)}${message}`
    const head = chunked.slice(0, chunked.indexOf('\r\n\r\n'))
    const connection = (await server.open()).write(`${head}\r\n\r\n${body.length.toString(16)}\r\n${body}\r\n0\r\n\r\n`)
    t.match(await connection.reply(), { status })
  }
})
