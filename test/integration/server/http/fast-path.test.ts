// The fast path responds exactly like node:http, and leaves to it whatever it does not fully understand.
import { test } from 'tap'
import { maxText } from '../../../../src/server/http/fast-path.js'
import type { RawConnection } from '../../../support/raw-connection.js'
import { fc } from '../../../support/seed.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'
import { compare, good, message, pair, post, publishing, smuggled, waits } from './compare-paths.js'

test('the fast path serves ordinary requests, with the same responses as node:http', async (t) => {
  const servers = await pair(t)
  for (const text of good) {
    const { fastPath, responses } = await compare(servers, Buffer.from(text), [])
    t.equal(fastPath, 1, 'recognised')
    t.match(responses, /^HTTP\/1.1 200 OK\r\n/)
  }
  t.equal((await compare(servers, Buffer.from(good.join('')), [])).fastPath, good.length)
})

test('ambiguous requests are left to node:http', async (t) => {
  const servers = await pair(t)
  for (const [name, text] of smuggled) {
    t.equal((await compare(servers, Buffer.from(text, 'latin1'), [])).fastPath, 0, name)
    t.equal(
      (await compare(servers, Buffer.from(publishing + text, 'latin1'), [])).fastPath,
      1,
      `${name}, behind another`,
    )
    await compare(servers, Buffer.from(text + publishing, 'latin1'), [])
  }
})

test('requests that wait for deferred work get the same response', async (t) => {
  const servers = await pair(t, { turnMs: 0 })
  const live = 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n'
  for (const [text, fastPath] of [
    [good.join(''), good.length],
    [live, 0],
    [publishing + publishing + live, 2],
    [live + publishing, 1],
  ] as const) {
    const made = await compare(servers, Buffer.from(text), [])
    t.equal(made.fastPath, fastPath)
    t.match(made.responses, /^HTTP\/1.1 200 OK\r\n/)
  }
})

test('a request that is split at any byte gets the same response', async (t) => {
  const servers = await pair(t)
  for (const text of [good[1] ?? '', publishing + good[0]]) {
    const bytes = Buffer.from(text)
    for (let at = 1; at < bytes.length; at++) await compare(servers, bytes, [at])
    await compare(servers, bytes, [...bytes.keys()])
  }
  t.pass('all the same')
})

test('long messages get the same response, whole, split or pipelined', async (t) => {
  const servers = await pair(t, { maxMessageBytes: 2 ** 20 })
  const publish = (size: number, more = ''): string =>
    post('/main/bus/publish', `{"channel":"a","message":{"n":${size},"x":"${'x'.repeat(size)}","y":"é\\n"${more}}}`)
  const long = publish(16_384)
  const texts = [
    ...[500, 520, 1800, 2052, 3900, 4096, 16_384, 70_000, 300_000].map((size) => publish(size)),
    publish(5000, ',"message_id":"own"'),
    publish(5000, `,"z":"${'z'.repeat(5000)}"`),
    post('/main/bus/publish', `{"message":{"x":"${'é'.repeat(3000)}"},"key":"k","channel":"c","ack":"all"}`),
    post('/main/bus/publish', `{"messages":[${Array(40).fill('{"channel":"a name","message":{"x":"é"}}').join()}]}`),
    post('/main/bus/publish', `{"channel":"a","message":{"x":"${'x'.repeat(5000)}\u0001"}}`),
    post('/main/bus/poll', `{"channels":["${'c'.repeat(200)}"],"timeout":0,"x":"${'x'.repeat(5000)}"}`),
  ]
  for (const text of texts) {
    const bytes = Buffer.from(text)
    const behind = Buffer.from(long + text)
    await compare(servers, bytes, [])
    // The first request shows that this connection publishes.
    await compare(servers, behind, [long.length + 1])
    await compare(servers, behind, [])
    await compare(servers, Buffer.from(publishing + text + publishing), [])
    await compare(servers, behind, [long.length + 1, 100, 2052, long.length + 101, long.length + 3000])
  }
  const { inputs } = await compare(servers, Buffer.from(texts.join('')), [])
  t.ok(inputs.match(/x+/g)?.some(({ length }) => length === 300_000))
})

test('a repeated poll does not hide the requests that are pipelined behind it', async (t) => {
  const [server] = await pair(t)
  const poll = (room: number): string =>
    post('/main/bus/poll', `{"channels":["a"],"timeout":0${' '.repeat(room)}}`, 'User-Agent: a poll')
  // The number of bytes that the server looks at on a publishing connection.
  const maxHeadLength = maxText + '\r\n\r\n'.length
  const last = poll(1000 + maxHeadLength - poll(1000).length)
  t.equal(last.length, maxHeadLength)
  const connection = await server.open()
  for (const text of [last, publishing]) t.equal((await connection.write(text).reply()).status, 200)
  connection.write(last + publishing.repeat(20))
  for (let i = 0; i < 21; i++) t.equal((await connection.reply()).status, 200)
  t.match([server.node.polls.length, server.node.publishes.length], [2, 21])
})

test('random requests in random chunks get the same responses', async (t) => {
  const servers = await pair(t)
  const edit = fc.record({
    at: fc.nat(),
    kind: fc.constantFrom('insert', 'replace', 'delete'),
    byte: fc.oneof(fc.nat(255), fc.constantFrom(...Buffer.from('\r\n :"{}%0,;'))),
  })
  const known = [...good, post('/main/bus/poll', waits), 'GET /livez HTTP/1.1\r\nHost: h\r\n\r\n']
  const texts = fc.array(fc.constantFrom(...known, ...smuggled.map(([, text]) => text)), { minLength: 1, maxLength: 4 })
  const requests = fc.tuple(texts, fc.array(edit, { maxLength: 3 })).map(([parts, edits]) => {
    const bytes = [...Buffer.from(parts.join(''), 'latin1')]
    for (const { at, kind, byte } of edits)
      bytes.splice(at % bytes.length, kind === 'insert' ? 0 : 1, ...(kind === 'delete' ? [] : [byte]))
    return Buffer.from(bytes)
  })
  let recognised = 0
  await fc.assert(
    fc.property(requests, fc.array(fc.nat(), { maxLength: 4 }), async (bytes, places) => {
      recognised += (await compare(servers, bytes, places)).fastPath
    }),
    { numRuns: 100 },
  )
  t.ok(recognised > 0, 'some were recognised')
  for (const { node } of servers) t.notOk(node.reports.some(({ event }) => event === 'http_internal_error'))
})

test('a poll ends when its connection closes', async (t) => {
  const server = await TestServer.set(t)
  for (const end of [
    (connection: RawConnection) => connection.close(),
    (connection: RawConnection) => connection.socket.end(),
  ]) {
    const connection = await server.open()
    connection.send('POST', '/main/bus/poll', waits)
    await until('waiting', () => server.node.waiting.size === 1)
    end(connection)
    await until('freed', () => server.node.waiting.size === 0)
    await until('gone', () => server.server.counters().http_connections === 0)
  }
})

test('an idle connection is closed, a waiting one is not', async (t) => {
  const server = await TestServer.set(t, { keepAliveTimeoutMs: 20, checkMs: 5 })
  const [waiting, idle] = [await server.open(), await server.open()]
  waiting.send('POST', '/main/bus/poll', waits)
  await until('waiting', () => server.node.waiting.size === 1)
  t.equal((await idle.send('POST', '/main/bus/publish', message).reply()).status, 200)
  await idle.closed
  t.equal(idle.rest, '')
  server.node.answer({ messages: [], cursor: '1.b' })
  t.equal((await waiting.reply()).status, 200)
})

test('many pipelined requests are spread over several turns', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0 })
  let turn = 0
  const turns: number[] = []
  const count = (): void => {
    turn++
    if (turns.length < 100) setImmediate(count)
  }
  setImmediate(count)
  server.node.onStep = () => turns.push(turn)
  const connection = await server.open()
  connection.write(publishing.repeat(100))
  for (let i = 0; i < 100; i++) t.equal((await connection.reply()).status, 200)
  const most = Math.max(...turns.map((each) => turns.filter((other) => other === each).length))
  t.ok(most <= 32, `${most} in one turn`)
})

test('the server stops reading while a client is slow to read', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  server.node.onStep = (input) => {
    if (input.type === 'subscribe') server.node.answer({ messages: [], cursor: 'c'.repeat(2 ** 18) })
  }
  for (let i = 0; i < 100; i++) connection.send('POST', '/main/bus/poll', waits)
  for (let i = 0; i < 100; i++) t.equal((await connection.reply()).status, 200)
  t.equal(server.server.counters().http_cut, 0)
})

test('a WebSocket upgrade gets the same response', async (t) => {
  const servers = await pair(t)
  const key = 'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ=='
  const usual = ['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13']
  const rows: readonly (readonly [target: string, headers: readonly string[], fastPath: number])[] = [
    ['/main/bus/socket', [key, 'Sec-WebSocket-Protocol: carillon.v1'], 1],
    ['/main/bus/socket?channel=a%20b&channel=user:1', [key, 'Cookie: a=b'], 1],
    ['/main/bus/socket', [key, 'Origin: http://elsewhere'], 1],
    ['/main/bus/socket', [], 1],
    ['/main/bus/poll', [key], 1],
    ['/main/nowhere', [key], 1],
    ['/main/bus/socket', [key, key], 0],
    ['/main/bus/socket', [key, 'Content-Length: 0'], 0],
    ['/main/bus/socket', [key, 'Transfer-Encoding: chunked'], 0],
    ['/main/bus/socket?channel=a#b', [key], 0],
  ]
  for (const [target, headers, fastPath] of rows) {
    const head = `${[`GET ${target} HTTP/1.1`, 'Host: h', ...usual, ...headers].join('\r\n')}\r\n\r\n`
    t.equal((await compare(servers, Buffer.from(head), [])).fastPath, fastPath, head)
  }
})
