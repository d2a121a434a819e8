import { test } from 'tap'
import { detachBlock, sizeOf } from '../../../../src/core/log/block.js'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import { ByteSlice } from '../../../../src/core/log/record.js'
import { OriginLog } from '../../../../src/core/log/record-store.js'
import { nodeId } from '../../../support/single-node.js'

const everyByte = Buffer.from(Array.from({ length: 256 }, (_, i) => i))

test('a message keeps its text when the read buffer is overwritten', (t) => {
  const origin = new OriginLog(nodeId(1), new LamportOrderedLog().records)
  const bytes = Buffer.alloc(600_000)
  for (const [seq, [from, to]] of [
    [0, 256],
    [3, 1003],
    [1, 262_145], // as long as an arena takes
    [1, 262_146],
    [7, 600_000],
  ].entries() as IterableIterator<[number, [number, number]]>) {
    bytes.fill(everyByte)
    const text = bytes.toString('latin1', from, to)
    const message = { tenant: 'main', channel: 'c', head: '', tail: new ByteSlice(bytes, from, to - from) }
    t.equal(message.tail.length, text.length)
    const kept = detachBlock(message)
    const entry = origin.append(message, seq + 1, seq + 1, 0)[0]
    t.equal(entry.size, sizeOf({ ...message, tail: text }))
    // The next request overwrites the buffer.
    bytes.fill('?')
    t.equal(entry.tail, text)
    t.equal(entry.payloadBytes, text.length)
    t.equal(kept.tail, text)
  }
  t.end()
})
