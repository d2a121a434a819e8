import { test } from 'tap'
import {
  type Cursor,
  formatCursor,
  formatId,
  formatIds,
  formatPosition,
  idBefore,
  identifyMessage,
  parseCursor,
  withReported,
} from '../../../../src/core/log/cursor.js'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import { alphabet } from '../../../../src/core/log/node-id.js'
import { fc } from '../../../support/seed.js'
import { entry, nodeId } from '../../../support/single-node.js'

const maxOrigins = 64

const cursors: fc.Arbitrary<Cursor> = fc
  .record({
    time: fc.maxSafeNat(),
    parts: fc.uniqueArray(fc.tuple(fc.nat(10_000), fc.maxSafeNat()), {
      maxLength: 40,
      selector: ([number]) => number,
    }),
  })
  .map(({ time, parts }) => {
    const sorted = parts.filter(([, seq]) => seq > 0).sort(([a], [b]) => a - b)
    return {
      time,
      origins: sorted.map(([number]) => nodeId(number)),
      seqs: sorted.map(([, seq]) => seq),
    }
  })

test('a cursor is unchanged after it is formatted and parsed', async (t) => {
  await fc.assert(
    fc.property(cursors, (cursor) => {
      t.strictSame(parseCursor(formatCursor(cursor), maxOrigins), cursor)
    }),
  )
})

test('the text of a position does not depend on positions written before', async (t) => {
  await fc.assert(
    fc.property(cursors, fc.nat(5000), (cursor, more) => {
      const { origins } = cursor
      for (const add of [0, 1, more]) {
        const position = { time: cursor.time + add, origins, seqs: cursor.seqs.map((seq) => Math.max(1, seq - add)) }
        t.equal(formatPosition(position), formatCursor(position))
      }
    }),
  )
})

test('a parsed cursor shares the list of known origins only if it has exactly those origins', async (t) => {
  const known = [nodeId(1), nodeId(2), nodeId(3)]
  await fc.assert(
    fc.property(fc.subarray(known), fc.nat(3), (origins, more) => {
      const all = more > 0 ? [...origins, nodeId(3 + more)] : origins
      const cursor = { time: 1, origins: all, seqs: all.map((_, i) => i + 1) }
      const parsed = parseCursor(formatCursor(cursor), maxOrigins, known)
      t.strictSame(parsed, cursor)
      t.equal(parsed?.origins === known, more === 0 && origins.length === known.length)
    }),
  )
})

test('a cursor that lost or changed a character is refused, at whatever place', (t) => {
  const cursor: Cursor = { time: 123456789, origins: [nodeId(1), nodeId(2)], seqs: [70, 4096] }
  const text = formatCursor(cursor)
  t.strictSame(parseCursor(text, maxOrigins), cursor)
  for (let i = 0; i < text.length; i++) {
    t.equal(parseCursor(text.slice(0, i), maxOrigins), undefined, `cut at ${i}`)
    t.equal(parseCursor(text.slice(0, i) + text.slice(i + 1), maxOrigins), undefined, `without ${i}`)
    const other = text[i] === 'B' ? 'C' : 'B'
    t.equal(parseCursor(text.slice(0, i) + other + text.slice(i + 1), maxOrigins), undefined, `changed at ${i}`)
  }
  for (const more of [' ', '\0', '.', '-', 'é', '\ud800']) t.equal(parseCursor(text + more, maxOrigins), undefined)
  t.end()
})

test('any text that parses as a cursor is formatted back to the same text', async (t) => {
  const junk = fc.oneof(fc.string(), fc.string({ unit: 'binary' }), fc.stringMatching(/^1\.[-0-9A-Za-z_.~]*$/))
  await fc.assert(
    fc.property(junk, (text) => {
      const cursor = parseCursor(text, maxOrigins)
      return cursor === undefined || formatCursor(cursor) === text
    }),
    { numRuns: 2000 },
  )
  t.pass()
})

test('cursors with too many origins, or too long, or out of order, are refused', (t) => {
  const of = (count: number, order: (a: number, b: number) => number = (a, b) => a - b): string => {
    const numbers = Array.from({ length: count }, (_, i) => i).sort(order)
    return formatCursor({ time: 5, origins: numbers.map(nodeId), seqs: numbers.map(() => 1) })
  }
  t.ok(parseCursor(of(maxOrigins), maxOrigins))
  t.equal(parseCursor(of(maxOrigins + 1), maxOrigins), undefined)
  t.equal(parseCursor(of(400), 1000), undefined, 'more than 6 KiB')
  t.equal(
    parseCursor(
      of(3, (a, b) => b - a),
      maxOrigins,
    ),
    undefined,
  )
  const twice = formatCursor({ time: 5, origins: [nodeId(1), nodeId(1)], seqs: [1, 1] })
  t.equal(parseCursor(twice, maxOrigins), undefined)
  t.end()
})

test('the numbers in a cursor have one canonical encoding', (t) => {
  const base64 = (time: number) => formatCursor({ time, origins: [], seqs: [] }).split('.')[1] ?? ''
  t.equal(base64(2 ** 24), '0----')
  t.equal(base64(0), '-')
  t.equal(base64(63), 'z')
  t.equal(base64(64), '0-')
  t.equal(base64(Number.MAX_SAFE_INTEGER).length, 9)
  t.end()
})

/** Appends a correct checksum, as a client that forges a cursor would. */
const seal = (text: string): string => {
  const hash = [...text].reduce((sum, letter) => Math.imul(sum ^ letter.charCodeAt(0), 0x01000193), 0x811c9dc5)
  return `${text}.${[18, 12, 6, 0].map((shift) => alphabet[((hash ^ (hash >>> 24)) >> shift) & 63]).join('')}`
}

test('the marks that version 1.0.0 puts before an origin are ignored', (t) => {
  const origins = [nodeId(1), nodeId(2)]
  const parse = (marks: string) => parseCursor(seal(`1.4.${marks}${origins[0]}0.~${origins[1]}1`), maxOrigins)
  for (const marks of ['', '~', '~~']) t.strictSame(parse(marks), { time: 5, origins, seqs: [1, 2] })
  t.equal(parse('~~~'), undefined)
  t.end()
})

test('a malformed cursor is refused although its checksum is correct', (t) => {
  const id = nodeId(1)
  const valid = seal(`1.4.${id}0`)
  t.strictSame(parseCursor(valid, maxOrigins), { time: 5, origins: [id], seqs: [1] })
  const malformed = {
    'no time': seal(`1..${id}0`),
    'nothing but a checksum': seal('1'),
    'no sequence number': seal(`1.4.${id}`),
    'a leading zero': seal(`1.-4.${id}0`),
    'a number that is too long': seal(`1.${'0'.repeat(10)}`),
    'another separator before an origin': seal(`1.4!${id}0`),
    'another separator before the checksum': `${valid.slice(0, -5)}!${valid.slice(-4)}`,
    'a damaged first part': `${valid}0..${valid}`,
    'a damaged second part': `${valid}..${valid}0`,
    'a damaged third part': `${valid}..${valid}..${valid}0`,
    'an empty third part': `${valid}..${valid}..${seal('1.-')}`,
    'a fourth part': `${valid}..${valid}..${valid}..${valid}`,
  }
  for (const [name, text] of Object.entries(malformed)) t.equal(parseCursor(text, maxOrigins), undefined, name)
  t.end()
})

test('the optional parts of a cursor are present after parsing only if they were written', (t) => {
  const cursor: Cursor = { time: 5, origins: [nodeId(1)], seqs: [1] }
  const reported = { ...cursor, seqs: [9] }
  const lastOrigin = nodeId(2)
  const all: Partial<Cursor>[] = [{}, { lastOrigin }, { floorsHash: 7 }, { lastOrigin, floorsHash: 7 }]
  for (const more of all) {
    const text = withReported(formatCursor(cursor), reported, more.lastOrigin, more.floorsHash)
    t.strictSame(parseCursor(text, maxOrigins), { ...cursor, reported, ...more })
  }
  t.end()
})

test('an id names only origins that have records, and exists only after the commit', (t) => {
  const log = new LamportOrderedLog()
  const origin = log.add(nodeId(1))
  log.add(nodeId(2))
  const third = entry(origin, 3, 1)
  t.strictSame([formatId(third), idBefore(third, 1)], ['', ''])
  log.commit([third])
  t.equal(formatId(third), formatCursor({ time: 1, origins: [origin.id], seqs: [3] }))
  t.equal(idBefore(third, 2), formatPosition({ time: 0, origins: [origin.id], seqs: [1] }), 'no time is negative')
  t.end()
})

test('records that have positions of their own get those positions as ids', (t) => {
  const log = new LamportOrderedLog()
  const origin = log.add(nodeId(1))
  const run = [entry(origin, 1, 10), entry(origin, 2, 11)] as const
  const positions = run.map(({ time, seq }) => ({ time, origins: [origin.id, nodeId(2)], seqs: [seq, 7 * seq] }))
  for (const [i, each] of run.entries()) log.commit([each], positions[i])
  t.strictSame(formatIds(run), positions.map(formatPosition))
  t.end()
})

test('a last value is identified by its position and origin, whoever has read it', (t) => {
  const at = (seq: number) => ({ time: 5, origins: [nodeId(1)], seqs: [seq] })
  const id = formatPosition(at(1))
  const identify = (reported: number, origin: number) => identifyMessage(withReported(id, at(reported), nodeId(origin)))
  t.strictSame([identifyMessage(id), identify(7, 1)], [id, id])
  t.equal(identify(7, 2), identify(8, 2))
  t.not(identify(7, 2), identify(7, 3), 'values of two discarded logs differ, even at the same Lamport time')
  t.end()
})
