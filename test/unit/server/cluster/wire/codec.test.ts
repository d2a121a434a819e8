import { deepStrictEqual } from 'node:assert'
import { pack, unpack } from 'msgpackr'
import { test } from 'tap'
import type { RecordBatch } from '../../../../../src/core/peer-messages.js'
import { decode, encode, InPlaceDecoder } from '../../../../../src/server/cluster/wire/codec.js'
import { closeCodes, PeerError } from '../../../../../src/server/cluster/wire/peer-error.js'
import { fc } from '../../../../support/seed.js'
import { idOf } from '../mesh/support.js'
import { anyMessage, toPlain } from './messages.js'

const refusalOf = (bytes: Uint8Array): PeerError => {
  const message = decode(bytes)
  if (message instanceof PeerError) return message
  throw new Error(`taken: ${JSON.stringify(message)}`)
}

const hex = (text: string): Buffer => Buffer.from(text.replaceAll(' ', ''), 'hex')

test('every message is decoded as it was encoded', async (t) => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      const decoded = decode(encode(message))
      if (decoded instanceof PeerError) throw decoded
      deepStrictEqual(toPlain(decoded), toPlain(message))
    }),
    { numRuns: 500 },
  )
  t.pass()
})

test('names keep a byte order mark, however long they are', (t) => {
  for (const length of [1, 40, 200]) {
    const channel = `\ufeff${'a'.repeat(length)}`
    const dedupKey = { user: channel, key: channel, digest: 7, keyCheckedUpTo: 1, windowMs: 1 }
    const record = { time: 5, seq: 1, head: '', tail: '}', channel, tenant: channel, dedupKey }
    const batch: RecordBatch = {
      type: 'batch',
      view: { ballot: 1, proposer: idOf(1) },
      ackVector: [],
      first: 1,
      records: [record],
    }
    t.match(decode(encode(batch)), { records: [{ channel, tenant: channel, dedupKey }] }, `${length} letters`)
  }
  t.end()
})

test('arbitrary bytes are decoded to a message or to an error', async (t) => {
  const check = (bytes: Uint8Array): void => {
    const message = decode(bytes)
    if (message instanceof PeerError && message.code !== closeCodes.badFrame) throw message
    if (!(message instanceof PeerError)) encode(message)
  }
  const frame = anyMessage.map((message) => Uint8Array.from(encode(message)))
  const wild = fc.oneof(fc.nat(255), fc.constantFrom(0xc1, 0xdd, 0xdf, 0xc9, 0xcf, 0xd9, 0x81, 0xcb, 0xff))
  const mutated = fc
    .tuple(frame, fc.array(fc.tuple(fc.nat(), wild), { minLength: 1, maxLength: 4 }))
    .map(([b, edits]) => {
      for (const [at, byte] of edits) b[at % b.length] = byte
      return b
    })
  const shape = fc.letrec((tie) => ({
    value: fc.oneof(
      { maxDepth: 6, withCrossShrink: true },
      fc.oneof(fc.integer(), fc.double(), fc.string(), fc.boolean(), fc.constant(null), fc.constant(idOf(1))),
      fc.array(tie('value'), { maxLength: 8 }),
    ),
  })).value
  const built = fc.tuple(fc.nat(14), fc.array(shape, { maxLength: 8 })).map(([tag, fields]) => pack([tag, ...fields]))
  for (const [what, bytes] of Object.entries({ random: fc.uint8Array({ maxLength: 200 }), mutated, built })) {
    await fc.assert(fc.property(bytes, check), { numRuns: 2000 })
    t.pass(what)
  }
})

test('a frame that is cut anywhere is refused', async (t) => {
  await fc.assert(
    fc.property(anyMessage, (message) => {
      const bytes = encode(message)
      for (let end = 0; end < bytes.length; end++) refusalOf(bytes.subarray(0, end))
    }),
    { numRuns: 30 },
  )
  t.pass()
})

test('structures that no message has are refused before they are built', (t) => {
  const deep = (levels: number): string => `${'91'.repeat(levels)}c0`
  const cases: readonly (readonly [what: string, bytes: string, reason: string])[] = [
    ['nothing', '', 'cut off'],
    ['an array of four billion', 'dd ff ff ff ff', 'cut off'],
    ['nested arrays of sixty thousand', 'dc ff ff'.repeat(50), 'cut off'],
    ['ten levels', deep(10), 'too deep'],
    ['a hundred thousand levels', deep(100_000), 'too deep'],
    ['more values than a message has', `dd 00 08 00 00 ${'c0'.repeat(2 ** 19)}`, 'too many values'],
    ['a map', '81 a1 61 01', 'a map'],
    ['a map of 16 bits', 'de 00 00', 'type 0xde'],
    ['a map of 32 bits', 'df ff ff ff ff', 'type 0xdf'],
    ['the byte that is never used', '91 c1', 'type 0xc1'],
    ['an extension', '91 d4 00 00', 'type 0xd4'],
    ['a date', '91 d6 ff 00 00 00 00', 'type 0xd6'],
    ['a record of msgpackr', '92 d4 72 40 91 a1 61', 'type 0xd4'],
    ['an extension of 32 bits', '91 c9 ff ff ff ff 01', 'type 0xc9'],
    ['a 64-bit integer', '91 cf 00 00 00 00 00 00 00 01', 'type 0xcf'],
    ['a signed 64-bit integer', '91 d3 00 00 00 00 00 00 00 01', 'type 0xd3'],
    ['a float of 32 bits', '91 ca 00 00 00 00', 'type 0xca'],
    ['overlong UTF-8', '91 a2 c0 af', 'text that is not UTF-8'],
    ['half a surrogate pair', '91 a3 ed a0 80', 'text that is not UTF-8'],
    ['text past the end', '91 db ff ff ff ff', 'cut off'],
    ['bytes past the end', '91 c6 ff ff ff ff', 'cut off'],
    ['half a number', '91 cb 00', 'cut off'],
    ['bytes after the end', '91 0b 00', 'bytes after the end'],
  ]
  for (const [what, bytes, reason] of cases) t.equal(refusalOf(hex(bytes)).reason, reason, what)
  t.end()
})

test('a field of the wrong type or outside its range is refused', (t) => {
  const [a, b] = [idOf(1), idOf(2)]
  const view = [1, a]
  const record = [5, null, Buffer.from('{}'), 'channel', 'main']
  const cases: readonly (readonly [what: string, value: unknown])[] = [
    ['no list', 'leave'],
    ['an empty list', []],
    ['an unknown tag', [99]],
    ['a tag of text', ['11']],
    ['a tag that names a method', ['constructor']],
    ['a field too many', [11, 1]],
    ['a field too few', [4, view]],
    ['a fraction', [4, view, 1.5]],
    ['no number', [4, view, Number.NaN]],
    ['infinity', [4, view, Number.POSITIVE_INFINITY]],
    ['below zero', [4, view, -1]],
    ['beyond exact', [4, view, 2 ** 53]],
    ['number as text', [4, view, '1']],
    ['an id of the wrong length', [7, [1, 'short']]],
    ['an id with other characters', [7, [1, 'ABCDEFGH/12345']]],
    ['an id as bytes', [7, [1, Buffer.from(a)]]],
    ['members out of order', [3, view, [b, a], a]],
    ['a member twice', [3, view, [a, a], a]],
    ['a flag as number', [5, view, [], 1, 1, []]],
    ['too many members', [3, view, Array.from({ length: 4097 }, () => a), a]],
    [
      'a copy twice',
      [
        10,
        [a, 1, 9, 9, [], 0, true],
        [
          [1, 0, null, ...record],
          [0, 0, null, ...record],
        ],
      ],
    ],
    ['a copy of what was not said', [10, [a, 1, 2, 9, [], 0, true], [[2, 0, null, ...record]]]],
    ['a position of the wrong length', [10, [a, 1, 9, 9, [], 0, true], [[1, 0, [1, [1, 2], [a]], ...record]]]],
    ['a position out of order', [10, [a, 1, 9, 9, [], 0, true], [[1, 0, [1, [1, 2], [b, a]], ...record]]]],
    ['a relay in a relay', [12, a, b, [12, a, b, [11]]]],
  ]
  for (const [what, value] of cases) t.equal(refusalOf(pack(value)).code, closeCodes.badFrame, what)
  t.end()
})

const batchOf = (dataBytes: number, count: number): RecordBatch => ({
  type: 'batch',
  view: { ballot: 12, proposer: idOf(1) },
  ackVector: [123_456, 234_567, 345_678],
  first: 123_457,
  records: Array.from({ length: count }, (_, i) => ({
    tenant: 'main',
    channel: `user:${i % 10}`,
    head: '',
    tail: 'x'.repeat(dataBytes),
    seq: 123_457 + i,
    time: 1_790_000_000_000 * 1024 + i * 1024,
  })),
})

test('a batch costs at most 1.3 times its messages and 60 bytes', (t) => {
  for (const dataBytes of [40, 100, 1000, 16_384]) {
    for (const count of [1, 2, 10, 100]) {
      const payload = count * (dataBytes + 'main'.length + 'user:1'.length)
      const { length } = encode(batchOf(dataBytes, count))
      t.ok(length <= 1.3 * payload + 60, `${count} of ${dataBytes}: ${length} for ${payload}`)
    }
  }
  t.end()
})

test('a batch with a wrong layout or range is refused, also inside a relay', (t) => {
  const good = batchOf(2, 2)
  const ackVector = encode(batchOf(0, 0))
  const withRecords = (change: object, first = good.first): Uint8Array =>
    encode({ ...good, first, records: good.records.map((each, i) => ({ ...each, seq: first + i, ...change })) })
  const invalid = 'a record with an invalid time, number or tenant'
  const cases: readonly (readonly [what: string, bytes: Uint8Array, reason: string])[] = [
    ['a byte too many', Buffer.concat([ackVector, hex('00')]), 'bytes after the end'],
    ['a byte too few', encode(good).subarray(0, -1), 'cut off'],
    ['one block', Buffer.concat([ackVector.subarray(0, -1), hex('01 00')]), 'records without content'],
    ['three blocks', Buffer.concat([ackVector.subarray(0, -1), hex('03 00 00 00')]), 'expected an integer up to 2'],
    ['a bad proposer', hex('02 01 01 61 00 01 00'), 'expected a node id'],
    ['a row too long', encode({ ...good, ackVector: new Array(4097).fill(1) }), 'expected an integer up to 4096'],
    ['a row beyond exact', encode({ ...good, ackVector: [2 ** 53] }), `expected an integer up to ${2 ** 53 - 1}`],
    ['a hole', encode({ ...good, first: 1 }), 'records with a hole'],
    ['a name too long', withRecords({ tenant: 'x'.repeat(258) }), 'expected an integer up to 257'],
    ['a name too long in UTF-8', withRecords({ tenant: 'é'.repeat(129) }), 'expected an integer up to 257'],
    ['too many channels', withRecords({ channel: 'x'.repeat(257_001) }), 'expected an integer up to 257000'],
    ['an empty name', withRecords({ channel: '' }), 'a string that is empty'],
    ['no tenant', withRecords({ tenant: '' }), invalid],
    ['times that do not increase', withRecords({ time: 5 }), invalid],
    ['times beyond exact', withRecords({ time: 2 ** 53 }), `expected an integer up to ${2 ** 53 - 1}`],
    ['sequence numbers beyond exact', withRecords({}, Number.MAX_SAFE_INTEGER), invalid],
  ]
  const relay = (bytes: Uint8Array): Uint8Array => pack([12, idOf(1), idOf(2), Buffer.from(bytes)])
  for (const [what, bytes, reason] of cases) {
    t.equal(refusalOf(bytes).reason, reason, what)
    t.equal(refusalOf(relay(bytes)).reason, reason, `${what}, relayed`)
  }
  t.equal(refusalOf(relay(relay(ackVector))).reason, 'expected a batch')
  t.end()
})

test('the outcome of a forwarded batch keeps the errors of its messages', (t) => {
  const errors = [{ index: 1, code: 'key_conflict', message: 'another message has this key' }] as const
  const outcome = { ok: true, ids: ['a', 'b'], replicas: 1, duplicates: [false, true], errors } as const
  const message = { type: 'forwarded', observer: idOf(1), number: 1, outcome } as const
  t.strictSame(decode(encode(message)), message)
  t.end()
})

test('a survey cannot be relayed', (t) => {
  const survey = unpack(encode({ type: 'survey', asker: idOf(1), number: 1, isReply: false, text: '{}' }))
  t.equal(refusalOf(pack([12, idOf(1), idOf(2), survey])).reason, 'a message survey in a relay')
  t.end()
})

test('a batch is read in place with its own view, and any other message is copied', (t) => {
  const decoder = new InPlaceDecoder()
  const shared = Buffer.alloc(1000)
  const read = (bytes: Uint8Array, length = bytes.length) => {
    shared.set(bytes, 10)
    return decoder.decode(shared, 10, 10 + length)
  }
  for (const [ballot, proposer] of [
    [1, 1],
    [1, 1],
    [1, 2],
    [2, 2],
  ] as const) {
    const batch = { ...batchOf(5, 2), view: { ballot, proposer: idOf(proposer) } }
    t.strictSame(toPlain(read(encode(batch))), toPlain(decode(encode(batch))))
    const { length } = encode(batch)
    for (const cut of [5, length - 1]) t.match(read(encode(batch), cut), { reason: /cut off/ })
  }

  const relay = encode({ type: 'relay', from: idOf(1), to: idOf(2), message: batchOf(5, 2) })
  const relayed = read(relay)
  shared.fill(0)
  t.strictSame(toPlain(relayed), toPlain(decode(relay)))
  t.end()
})
