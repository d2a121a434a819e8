// How a client port translates polls and publishes for the core, and its results for the client.
import { test } from 'tap'
import type { DeliveredMessage, Delivery } from '../../../../src/core/step.js'
import { compare } from '../../../support/compare.js'
import { codeOf, jsonOf } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'
import { until } from '../../../support/until.js'

const shown = (message: string, more: Partial<DeliveredMessage> = {}): DeliveredMessage => {
  const [head = '', tail = ''] = Buffer.from(message).toString('latin1').split('ID')
  return { channel: 'a', head, tail, id: 'id-1', ...more }
}

const one: Delivery = { messages: [shown('{"message_id":ID,"n":1.0}')], cursor: 'c-1' }

/** Resolves when the request waits in the core. */
const waiting = (server: TestServer, count: number): Promise<unknown> =>
  until(`${count} waiting`, () => server.node.waiting.size === count)

test('a Tryton client is given one message, byte by byte as it was published', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  connection.send('POST', '/tryton/bus', '{"channels":["client:é"],"last_message":null}')
  await waiting(server, 1)
  server.node.answer({ messages: [shown('{"b":"é","message_id":ID,"a": 1E2}', { channel: 'client:é' })], cursor: 'c' })
  const reply = await connection.reply()
  t.equal(reply.status, 200)
  t.equal(reply.headers.get('content-type'), 'application/json')
  t.equal(reply.body, '{"channel":"client:é","message":{"b":"é","message_id":"id-1","a": 1E2}}')
  t.match(server.node.polls[0], { tenant: 'tryton', channels: ['client:é'], from: { recentMs: 300_000 } })
})

test('headers that stay in memory while a poll waits count as its own', async (t) => {
  const server = await TestServer.set(t, { fastPath: false })
  const connection = await server.open()
  connection.send('POST', '/main/bus/poll', '{"channels":["a"]}')
  await waiting(server, 1)
  const [subscriber] = server.node.waiting
  compare(t, subscriber?.headBytes ?? 0, '>', '/main/bus/poll'.length)
  server.node.answer(one)
  t.equal((await connection.reply()).status, 200)
})

test('a Tryton client is told of an empty result and of a gap in its own format', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  const ask = async (delivery: Delivery): Promise<string> => {
    connection.send('POST', '/main/bus', '{"channels":["a"],"last_message":"x"}')
    await waiting(server, 1)
    server.node.answer(delivery)
    return (await connection.reply()).body
  }
  t.equal(await ask({ messages: [], cursor: 'c' }), '{"channel":null,"message":null}')
  t.equal(
    await ask({ ...one, gap: { reason: 'evicted', oldest: 'o' } }),
    '{"channel":"a","message":{"message_id":"id-1","n":1.0},"gap":true}',
  )
})

test('the response to a poll lists messages and marks gaps', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  const ask = async (delivery: Delivery): Promise<string> => {
    connection.send('POST', '/main/bus/poll', '{"channels":["a"],"cursor":"x"}')
    await waiting(server, 1)
    server.node.answer(delivery)
    return (await connection.reply()).body
  }
  t.equal(await ask({ messages: [], cursor: 'c' }), '{"messages":[],"cursor":"c"}')
  t.equal(
    await ask({
      messages: [shown('{"message_id":ID}'), shown('{"message_id":ID}', { id: 'i-2' })],
      cursor: 'c',
    }),
    '{"messages":[{"channel":"a","message":{"message_id":"id-1"}},' +
      '{"channel":"a","message":{"message_id":"i-2"}}],"cursor":"c"}',
  )
  t.equal(
    await ask({ messages: [], cursor: 'c', gap: { reason: 'evicted', oldest: 'o' } }),
    '{"messages":[],"cursor":"c","gap":true,"reason":"evicted","oldest":"o"}',
  )
  t.equal(
    await ask({ messages: [], cursor: 'c', gap: { reason: 'unknown_cursor' } }),
    '{"messages":[],"cursor":"c","gap":true,"reason":"unknown_cursor"}',
  )
})

test('many native and Tryton polls share one delivery', async (t) => {
  const server = await TestServer.set(t)
  const connections = await Promise.all(Array.from({ length: 20 }, () => server.open()))
  connections.forEach((connection, i) => {
    connection.send('POST', i % 2 === 0 ? '/main/bus' : '/main/bus/poll', '{"channels":["a"]}')
  })
  await waiting(server, 20)
  const large = shown(`{"message_id":ID,"d":"${'é'.repeat(20_000)}"}`)
  server.node.answer({ messages: [large], cursor: 'c' })
  const bodies = await Promise.all(connections.map((connection) => connection.reply()))
  for (const [i, { body }] of bodies.entries()) t.equal(body, bodies[i % 2]?.body)
  t.equal(JSON.parse(bodies[0]?.body ?? '').message.d.length, 20_000)
  t.equal(JSON.parse(bodies[1]?.body ?? '').messages[0].message.d.length, 20_000)
})

test('the response to a publish has its id and the number of replicas', async (t) => {
  const server = await TestServer.set(t)
  const reply = await server.post('/main/bus/publish', '{"channel":"a","message":{"n":1}}', ['Idempotency-Key: k'])
  t.equal(reply.status, 200)
  t.equal(reply.body, '{"message_id":"id-0","replicas":3}')
  t.match(server.node.publishes[0], {
    messages: [{ tenant: 'main', channel: 'a', dedupKey: { key: 'k' } }],
    minReplicas: 1,
  })
  server.node.outcome = () => ({ ok: true, ids: ['first'], replicas: 2, duplicates: [true] })
  const again = await server.post('/main/bus/publish', '{"channel":"a","message":{"n":1}}', ['idempotency-key: k'])
  t.equal(again.body, '{"message_id":"first","replicas":2,"duplicate":true}')
  const notify = await server.post('/main/bus/notify', '{"title":"t","user":1}')
  t.equal(notify.body, '{"message_id":"first","replicas":2,"duplicate":true}')
})

test('the response to a batch has all ids', async (t) => {
  const server = await TestServer.set(t)
  const items = '{"channel":"a","message":{}},{"channel":"b","message":{}}'
  const reply = await server.post('/d%2Fb/bus/publish', `{"messages":[${items}],"min_replicas":2}`)
  t.equal(reply.body, '{"message_ids":["id-0","id-1"],"replicas":3}')
  t.match(server.node.publishes[0], { messages: [{ tenant: 'd/b' }, { channel: 'b' }], minReplicas: 2 })
  server.node.outcome = () => ({ ok: true, ids: ['new', 'old'], replicas: 2, duplicates: [false, true] })
  const again = await server.post('/main/bus/publish', `{"messages":[${items}]}`)
  t.equal(again.body, '{"message_ids":["new","old"],"replicas":2,"duplicates":[1]}')
})

test('a body in chunks of one byte is reassembled', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  const body = `{"channel":"a","message":{"d":"${'é'.repeat(3000)}"}}`
  const chunks = [...Buffer.from(body)].map((byte) => `1\r\n${String.fromCharCode(byte)}\r\n`)
  connection.write('POST /main/bus/publish HTTP/1.1\r\nHost: h\r\nContent-Type: application/json; charset=utf-8\r\n')
  connection.write('Transfer-Encoding: chunked\r\n\r\n')
  connection.write(Buffer.from(`${chunks.join('')}0\r\n\r\n`, 'latin1'))
  t.equal((await connection.reply()).status, 200)
  const message = server.node.publishes[0]?.messages[0]
  t.equal(Buffer.from(String(message?.tail), 'latin1').toString(), `"d":"${'é'.repeat(3000)}"}`)
})

test('a request that is split at any byte is read like a whole one', async (t) => {
  const server = await TestServer.set(t)
  const connection = await server.open()
  const body = '{"channel":"\\u0061","message":{"é":[1.50,"\\ud83d\\ude00"]}}'
  const head = 'POST /main/bus/publish HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nIdempotency-Key: é\r\n'
  const bytes = Buffer.from(`${head}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}`)
  for (let i = 1; i < bytes.length; i++) {
    connection.write(bytes.subarray(0, i))
    // The server has read the bytes by now, since it served another connection meanwhile.
    if (i % 16 === 0) await server.roundTrip()
    t.equal((await connection.write(bytes.subarray(i)).reply()).status, 200)
  }
  const [first, ...others] = server.node.publishes.map(({ messages }) => messages[0])
  t.equal(others.length, bytes.length - 2)
  t.match(first, { channel: 'a', dedupKey: { key: String } })
  for (const other of others) t.strictSame(other, first)
})

test('errors of the core have a status and a Retry-After', async (t) => {
  const server = await TestServer.set(t)
  const codes = [
    ['key_conflict', 409, undefined],
    ['too_few_replicas', 503, '1'],
    ['overloaded', 503, '1'],
    ['draining', 503, '1'],
  ] as const
  for (const [code, status, retryAfter] of codes) {
    server.node.outcome = () => ({ ok: false, code, reason: 'why', unknown: false })
    const reply = await server.post('/main/bus/publish', '{"channel":"a","message":{}}')
    t.equal(reply.status, status)
    t.equal(reply.headers.get('retry-after'), retryAfter)
    t.equal(reply.body, `{"error":{"code":"${code}","message":"why"}}`)
  }
  server.node.outcome = () => ({ ok: false, code: 'outcome_unknown', reason: 'late', unknown: true })
  const unknown = await server.post('/main/bus/publish', '{"channel":"a","message":{}}')
  t.equal(unknown.status, 503)
  t.strictSame(jsonOf(unknown), { error: { code: 'outcome_unknown', message: 'late' }, outcome: 'unknown' })
  server.node.onStep = (input) => {
    if (input.type === 'subscribe') server.node.refuse('bad_cursor')
  }
  const poll = await server.post('/main/bus/poll', '{"channels":["a"],"cursor":"%"}')
  t.equal(poll.status, 400)
  t.equal(codeOf(poll), 'bad_cursor')
})

test('the core gets no request while the node is not ready', async (t) => {
  const server = await TestServer.set(t)
  server.node.ready = false
  const bodies = [
    ['/main/bus', '{"channels":["a"]}'],
    ['/main/bus/poll', '{"channels":["a"]}'],
    ['/main/bus/publish', '{"channel":"a","message":{}}'],
    ['/main/bus/notify', '{"title":"t","user":1}'],
  ] as const
  for (const [target, body] of bodies) {
    const reply = await server.post(target, body)
    t.equal(reply.status, 503)
    t.equal(codeOf(reply), 'not_ready')
    t.equal(reply.headers.get('retry-after'), '1')
  }
  server.node.draining = true
  const reply = await server.post('/main/bus', '{"channels":["a"]}')
  t.equal(codeOf(reply), 'draining')
  t.equal(reply.headers.get('connection'), 'close')
  t.equal(server.node.inputs.length, 0)
})

test('a poll ends when its connection closes', async (t) => {
  const server = await TestServer.set(t)
  const poll = '{"channels":["a"]}'
  const connection = await server.open()
  connection.send('POST', '/main/bus', poll).send('POST', '/main/bus/poll', poll)
  await waiting(server, 1)
  connection.close()
  await until('it is gone', () => server.server.counters().http_connections === 0)
  t.equal(server.node.waiting.size, 0)
  server.node.answer(one)
  t.equal(server.node.reports.length, 0)
})

test('an internal error gives 500, and other requests are served', async (t) => {
  const server = await TestServer.set(t)
  server.node.onStep = ({ type }) => {
    if (type === 'subscribe') throw new Error('a bug')
  }
  const reply = await server.post('/main/bus/poll', '{"channels":["a"]}')
  t.equal(reply.status, 500)
  t.equal(codeOf(reply), 'internal')
  t.match(server.node.reports, [{ event: 'http_internal_error', detail: { error: /a bug/ } }])
  t.equal((await server.ask('GET', '/livez')).status, 200)
})
