import { test } from 'tap'
import { createBatch, type MessageBatch } from '../../../../src/server/webhooks/message-batch.js'

const batchOf = (head: string, tail: string, cursor = 'c') =>
  createBatch('main', { messages: [{ channel: 'a', id: 'i', head, tail }], cursor }, true) as MessageBatch

test('the payload lacks message_id, wherever that has been', (t) => {
  for (const [head, tail, expected] of [
    ['', '"a":1}', { a: 1 }],
    ['{"message_id":', ' }', {}],
    ['{"message_id":', ' ,"a":1}', { a: 1 }],
    ['{"a":1, "message_id":', '}', { a: 1 }],
    ['{"a":1,"message_id":', ',"b":2}', { a: 1, b: 2 }],
  ] as const)
    t.strictSame(JSON.parse(`${batchOf(head, tail).body}`).events[0].message, expected)
  t.end()
})

test('a request has the same id only with the same body at the same position', (t) => {
  const ids = [batchOf('', '"a":1}'), batchOf('', '"a":1}'), batchOf('', '"a":2}'), batchOf('', '"a":1}', 'd')]
  t.equal(ids[0]?.id, ids[1]?.id)
  t.equal(new Set(ids.map((batch) => batch.id)).size, 3)
  t.end()
})

test('a member list is no message, and a feed without a position begins with a gap', (t) => {
  const message = { channel: 'a', id: 'i', head: '', tail: '"a":1}' }
  t.equal(createBatch('main', { messages: [{ ...message, channel: 'presence:a' }], cursor: 'c' }, true), undefined)
  t.match(createBatch('main', { messages: [message], cursor: 'c' }, false), { gap: 'no_position' })
  t.end()
})

test('a message that is larger than a batch goes alone', (t) => {
  const large = { channel: 'a', id: 'first', head: '', tail: `"a":"${'x'.repeat(100_000)}"}` }
  const batch = createBatch('main', { messages: [large, { ...large, id: 'second' }], cursor: 'end' }, true)
  t.strictSame(batch, { fittingCount: 1 })
  t.match(batchOf(large.head, large.tail), { messages: { length: 1 } })
  t.end()
})
