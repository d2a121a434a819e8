import { type Test, test } from 'tap'
import { jsonOf, RawConnection } from '../support/raw-connection.js'
import { frame } from '../support/raw-socket.js'
import { StreamingNode } from '../support/streaming-node.js'
import { until } from '../support/until.js'

const poll = '{"channels":["a"],"last_message":null}'

const pollRequest = `POST /main/bus HTTP/1.1\r\nHost: t\r\nContent-Type: application/json\r\nContent-Length: ${poll.length}\r\n\r\n${poll}`

const eventsRequest = 'GET /main/bus/events?channel=a HTTP/1.1\r\nHost: t\r\n\r\n'

const upgrade = [
  'GET /main/bus/socket?channel=a HTTP/1.1',
  'Host: t',
  'Upgrade: websocket',
  'Connection: Upgrade',
  'Sec-WebSocket-Version: 13',
  'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
]

/** A waiting poll, followed by this request. Only the start of its head arrives before the poll is answered. */
const answeredInTheMiddle = async (t: Test, next: string): Promise<{ stage: StreamingNode; wire: RawConnection }> => {
  const stage = await StreamingNode.set(t)
  const wire = await RawConnection.open(stage.port)
  t.teardown(() => wire.close())
  wire.send('POST', '/main/bus', poll)
  await until('it waits', async () => (await stage.count('subscribers')) === 1)
  wire.write(next.slice(0, 20))
  // The node has read the rest by the time it answers this request.
  await stage.count('subscribers')
  await stage.publish('a', { n: 1 })
  t.match(jsonOf(await wire.reply()), { message: { n: 1 } })
  wire.write(next.slice(20))
  return { stage, wire }
}

test('an answer of node:http waits for the answer of the poll before it', async (t) => {
  const { wire } = await answeredInTheMiddle(t, pollRequest)
  t.match(jsonOf(await wire.reply()), { message: { n: 1 } })
  t.equal((await wire.send('GET', '/readyz').reply()).status, 200)
})

test('the head of a stream waits for it, too, and comes before its events', async (t) => {
  const { stage, wire } = await answeredInTheMiddle(t, eventsRequest)
  t.equal((await wire.reply()).status, 200)
  await until('it has begun', () => wire.rest.includes('event: position'))
  await stage.publish('a', { n: 2 })
  await until('it is told', () => wire.rest.includes('"n":2'))
  t.notMatch(wire.rest, /HTTP/)
})

test('frames on such a connection are complete', async (t) => {
  const { wire } = await answeredInTheMiddle(t, 'GET /nothing HTTP/1.1\r\nHost: t\r\n\r\n')
  t.equal((await wire.reply()).status, 404)
  wire.write(`${upgrade.join('\r\n')}\r\n\r\n`)
  t.equal((await wire.reply()).status, 101)
  await until('it is subscribed', () => wire.rest.includes('"subscribed"'))
  const publish = '{"type":"publish","id":7,"channel":"a","message":{"n":3}}'
  wire.write(Buffer.concat([frame(9, 'PINGDATA'), frame(1, publish)]))
  await until('it is told', () => wire.rest.includes('"n":3') && wire.rest.includes('"published"'))
  t.match(wire.rest, '\x8a\x08PINGDATA')
})
