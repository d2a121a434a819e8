// A client port spreads its work over turns of the event loop.
import { test } from 'tap'
import { stopClock } from '../../../support/clock.js'
import { compare } from '../../../support/compare.js'
import { codeOf, type RawConnection } from '../../../support/raw-connection.js'
import { TestServer } from '../../../support/test-server.js'

const publishing = (text: string): string => {
  const body = `{"channel":"a","message":{"text":"${text}"}}`
  // The fast path does not know this request, so node:http reads it.
  const head = ['POST /main/bus/publish HTTP/1.1', 'Host: h', 'TE: trailers', 'Content-Type: application/json']
  return `${head.join('\r\n')}\r\nContent-Length: ${body.length}\r\n\r\n${body}`
}

const allGood = async (connection: RawConnection, count: number): Promise<boolean> => {
  for (let i = 0; i < count; i++) if ((await connection.reply()).status !== 200) return false
  return true
}

test('many pipelined requests for node:http are deferred and keep their order', async (t) => {
  // The queue gets as much time as reading the first request has taken, which must not depend on the machine.
  stopClock(t)
  const server = await TestServer.set(t, { turnMs: 0 })
  let turn = 0
  const turns: number[] = []
  const texts: string[] = []
  const count = (): void => {
    turn++
    if (turns.length < 200) setImmediate(count)
  }
  setImmediate(count)
  server.node.onStep = (input) => {
    turns.push(turn)
    if (input.type === 'publish') texts.push(...input.messages.map((message) => JSON.stringify(message)))
  }
  const connection = await server.open()
  connection.write(Array.from({ length: 200 }, (_, n) => publishing(`number ${n}.`)).join(''))
  t.ok(await allGood(connection, 200))
  const most = Math.max(...turns.map((each) => turns.filter((other) => other === each).length))
  t.ok(most <= 16, `${most} in one turn`)
  t.equal(server.server.counters().http_fast_path, 0)
  t.strictSame(
    texts.map((text) => /number (\d+)\./.exec(text)?.[1]),
    Array.from({ length: 200 }, (_, n) => String(n)),
  )
})

test('a body in many chunks is complete', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0 })
  const connection = await server.open()
  const text = 'x'.repeat(900_000)
  let length = 0
  server.node.onStep = (input) => {
    if (input.type === 'publish') length = Math.max(length, JSON.stringify(input.messages).length)
  }
  connection.write(publishing(text) + publishing('small'))
  t.equal((await connection.reply()).status, 200)
  compare(t, length, '>', text.length)
  t.equal((await connection.reply()).status, 200)
})

test('many requests that time out are answered in turns', async (t) => {
  const server = await TestServer.set(t, { turnMs: 0, headerTimeoutMs: 50, checkMs: 10, lingerMs: 10 })
  const connections = await Promise.all(Array.from({ length: 20 }, () => server.open()))
  for (const [i, connection] of connections.entries()) if (i % 2 === 0) connection.write('GET /livez HTTP/1.1\r\nX: ')
  for (const connection of connections) {
    t.equal(codeOf(await connection.reply()), 'timeout')
    await connection.closed
  }
  t.equal(server.server.counters().http_refused, 20)
})
