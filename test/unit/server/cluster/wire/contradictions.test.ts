// Frames that are well formed, but contradict themselves. The core asserts what these checks promise, so a frame that
// slipped through would stop the node.

import { test } from 'tap'
import type { LinkMessage } from '../../../../../src/core/peer-messages.js'
import { decode, encode } from '../../../../../src/server/cluster/wire/codec.js'
import { bytes, count, list, oneOf, text, wholeMs } from '../../../../../src/server/cluster/wire/fields.js'
import { PeerError } from '../../../../../src/server/cluster/wire/peer-error.js'
import { packRecords, parseRecords } from '../../../../../src/server/cluster/wire/records.js'
import { fc } from '../../../../support/seed.js'
import { idOf } from '../mesh/support.js'
import { anyMessage } from './messages.js'

const samples = await fc.sample(anyMessage, { seed: 1, numRuns: 200 })

const sample = (wanted: string): Record<string, unknown> => {
  const message = samples.find(({ type }) => type === wanted)
  if (!message) throw new Error(`no sample has the type ${wanted}`)
  return { ...message }
}

const judge = (message: object): string => {
  const decoded = decode(encode(message as LinkMessage))
  return decoded instanceof PeerError ? decoded.message : 'taken'
}

const id = idOf(1)
const record = { tenant: 'main', channel: 'a', head: '', tail: '}', seq: 1, time: 100 }

test('lists that belong together must have the same length', (t) => {
  const lists = {
    state: { have: [[id, 1]], committed: [1] },
    following: { committed: [[id, 1]], lost: [0] },
  }
  for (const [type, own] of Object.entries(lists)) {
    const message = { ...sample(type), ...own }
    t.equal(judge(message), 'taken')
    for (const name of Object.keys(own)) t.not(judge({ ...message, [name]: [] }), 'taken', `${type} without ${name}`)
  }
  t.end()
})

test('a page holds no record beyond the end that it announces', (t) => {
  const part = { origin: id, since: 0, after: 0, to: 1, time: 100, lost: 0, floors: [], records: [record] }
  const page = sample('page')
  t.equal(judge({ ...page, parts: [part] }), 'taken')
  for (const end of [{ to: 0 }, { time: 99 }])
    t.match(judge({ ...page, parts: [{ ...part, ...end }] }), /beyond the announced end/)
  t.end()
})

test('a relay carries neither a relay nor a message of an observer', (t) => {
  const relay = (message: object) => ({ type: 'relay', from: id, to: idOf(2), message })
  for (const inner of [relay(sample('leave')), { type: 'unfollow' }]) t.match(judge(relay(inner)), /in a relay/)
  t.end()
})

test('the details of a record must fit each other', (t) => {
  const transfer = (more: object) => parseRecords(packRecords([{ ...record, ...more }], 0), 0)[0]
  const dedupKey = { user: '', key: 'p', windowMs: 5000 }
  const details = { number: 5, since: 2, preceding: 3, publisher: 'ann' }
  t.hasStrict(transfer({ dedupKey, ...details }), details)
  t.throws(() => transfer({ dedupKey, ...details, preceding: 4 }), /contradict each other/)
  t.throws(() => transfer({ dedupKey }), /a producer without one/)
  t.throws(() => parseRecords([Buffer.alloc(0), Buffer.from('}')], 0), /content without a record/)
  t.end()
})

test('each kind of field refuses what lies just outside its range', (t) => {
  const cases = [
    [text(3, 1), ['', 'abcd', 'éé', 7]],
    [bytes(1, 2), [Buffer.alloc(0), Buffer.alloc(3), 'a']],
    [list(count, 1), [[1, 2], 'a']],
    [oneOf('a', 'b'), [2]],
  ] as const
  for (const [field, values] of cases) for (const value of values) t.throws(() => field.parse(value), /^expected /)
  t.equal(wholeMs.parse(wholeMs.pack(-3)), 0, 'a negative duration must not break the link')
  t.end()
})

test('a block of several messages must be consistent to its last record', (t) => {
  const block = { ...record, tail: '}}}', columns: { channels: ['a', 'b'], lengths: [1, 2] } }
  const transfer = (more: object) => parseRecords(packRecords([{ ...block, ...more }], 0), 0)[0]
  const dedupKey = { user: '', key: 'p' }
  t.strictSame(transfer({})?.columns, block.columns)
  const ofOne = [{ head: '{' }, { lastValue: { untilMs: 1 } }, { dedupKey: { ...dedupKey, digest: 1 } }]
  for (const more of [...ofOne, { dedupKey, number: 5, since: 1 }, { dedupKey, number: 5, preceding: 1 }])
    t.throws(() => transfer(more), /details of a single one/)
  for (const length of [0, 3, 4])
    t.throws(() => transfer({ columns: { ...block.columns, lengths: [1, length] } }), /empty message|up to 3/)
  for (const field of ['time', 'seq', 'number'])
    t.throws(() => transfer({ dedupKey, number: 1, [field]: Number.MAX_SAFE_INTEGER }), /invalid time, number/)
  const part = { origin: id, since: 0, after: 0, to: 2, time: 101, lost: 0, floors: [], records: [block] }
  t.equal(judge({ ...sample('page'), parts: [part] }), 'taken')
  for (const end of [{ to: 1 }, { time: 100 }])
    t.match(judge({ ...sample('page'), parts: [{ ...part, ...end }] }), /beyond the announced end/)
  t.match(judge({ ...sample('batch'), first: 1, records: [block, { ...record, seq: 4, time: 200 }] }), /with a hole/)
  t.end()
})
