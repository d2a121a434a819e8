// A node reads only what a node with the same format has stored in NATS, and skips everything else.
import { test } from 'tap'
import { decodeBatch, encodeBatch } from '../../../../../src/server/cluster/jetstream/codec.js'
import { packValue, unpack } from '../../../../../src/server/cluster/wire/codec.js'
import { message } from '../../../../support/single-node.js'

const batch = { token: 'first', seen: 7, messages: [message('a', 1), message('b', 2)] }

test('a batch is read back, but only from the stream of its own tenant', (t) => {
  t.match(decodeBatch(encodeBatch(batch), 'main'), batch)
  t.equal(decodeBatch(encodeBatch(batch), 'other'), undefined)
  t.end()
})

test('a batch of another format version is skipped, although its fields would fit', (t) => {
  const [version, fields] = unpack(encodeBatch(batch)) as [number, unknown]
  t.ok(decodeBatch(packValue([version, fields]), 'main'))
  t.equal(decodeBatch(packValue([version + 1, fields]), 'main'), undefined)
  t.end()
})

test('a message of another program is skipped', (t) => {
  t.equal(decodeBatch(Buffer.from('{"order":17}'), 'main'), undefined)
  t.end()
})
