import { test } from 'tap'
import { joinNames } from '../../../../../src/core/channels/names.js'
import { createNodeId } from '../../../../../src/core/log/node-id.js'
import type { LastValue, StampedBlock } from '../../../../../src/core/log/record.js'
import { packRecords, parseRecords } from '../../../../../src/server/cluster/wire/records.js'

const transfer = (lastValue: LastValue, channel = 'a'): LastValue | undefined => {
  const record = { tenant: 'main', channel, head: '', tail: '}', seq: 1, time: 100, lastValue }
  return parseRecords(packRecords([record], 0), 0)[0]?.lastValue
}

test('a last value keeps its expiry and its original position on the wire', (t) => {
  const untilMs = Date.UTC(2100, 0)
  const original = { seq: 7, time: 99, origin: { id: createNodeId(1, () => 0.5) } }
  t.strictSame(transfer({ untilMs }), { untilMs })
  t.strictSame(transfer({ untilMs, original }), { untilMs, original })
  t.throws(() => transfer({ untilMs, original: { ...original, time: 101 } }), 'an original after its copy')
  t.throws(() => transfer({ untilMs }, joinNames(['a', 'b'])), /several channels/)
  t.end()
})

const recordAt = (seq: number, more: Partial<StampedBlock> = {}): StampedBlock => ({
  ...{ tenant: 'main', channel: 'a', head: '', tail: '}', seq, time: seq },
  ...more,
})

test("a producer's numbers survive, and take no capacity while they count up", (t) => {
  const dedupKey = { user: '', key: 'producer' }
  const pack = (...numbers: number[]): Uint8Array[] =>
    packRecords(
      numbers.map((number, i) => recordAt(i + 1, { dedupKey, number })),
      0,
    )
  const [counting, jumping] = [pack(5, 6, 7), pack(5, 9, 7)]
  t.strictSame(
    [counting, jumping].map((packed) => parseRecords(packed, 0).map(({ number }) => number)),
    [
      [5, 6, 7],
      [5, 9, 7],
    ],
  )
  t.equal(Buffer.concat(counting).length < Buffer.concat(jumping).length, true)
  t.end()
})

test('a position whose origins are out of order is refused', (t) => {
  const origins = [2, 1].map((ms) => createNodeId(ms, () => 0.5))
  const packed = packRecords([recordAt(1, { position: { time: 1, origins, seqs: [1, 1] } })], 0)
  t.throws(() => parseRecords(packed, 0), /out of order/)
  t.end()
})

test('a frame holds at most 65,536 messages', (t) => {
  const count = 40_000
  const columns = { channels: Array(count).fill('a'), lengths: Array(count).fill(1) }
  const blocks = [1, count + 1].map((seq) => recordAt(seq, { tail: '}'.repeat(count), columns }))
  t.equal(parseRecords(packRecords(blocks.slice(0, 1), 0), 0).length, 1)
  t.throws(() => parseRecords(packRecords(blocks, 0), 0), /too many records/)
  t.end()
})
