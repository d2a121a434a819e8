import { test } from 'tap'
import { empty } from '../support/fake-bus.js'
import { StreamingNode } from '../support/streaming-node.js'
import { TestServer } from '../support/test-server.js'
import { until } from '../support/until.js'

const poll = '{"channels":["a"]}'

test('a client that should connect again gets its answer first', async (t) => {
  const stage = await TestServer.set(t)
  const wires = [await stage.open(), await stage.open()]
  for (const wire of wires) wire.send('POST', '/main/bus/poll', poll)
  await until('both polls wait', () => stage.bus.waiting.size === 2)
  stage.server.server.move(1)
  stage.bus.answer(empty)
  const closing = (await Promise.all(wires.map((wire) => wire.reply()))).map(({ headers }) => headers.get('connection'))
  t.same(closing.sort(), ['close', 'keep-alive'])
  await Promise.race(wires.map((wire) => wire.closed))
})

test('a stream that should move ends with a retry time, and the others stay', async (t) => {
  const stage = await StreamingNode.set(t)
  const readers = [stage.events('channel=a'), stage.events('channel=a')]
  for (const reader of readers) await reader.events.first(1)
  stage.node.http.server.move(1)
  const moved = await Promise.race(readers.map((reader) => reader.closed.then(() => reader)))
  const stays = readers.find((reader) => reader !== moved)
  t.equal(JSON.parse(moved.events.items.at(-1)?.data ?? '').error.code, 'draining')
  await stage.publish('a', { n: 1 })
  t.equal((await stays?.events.nth(1))?.type, 'message')
})
