import { test } from 'tap'
import { type Entry, OriginLog, RecordStore } from '../../../../src/core/log/record-store.js'
import { fc } from '../../../support/seed.js'
import { entry, nodeId } from '../../../support/single-node.js'

type Move = { readonly append: number } | { readonly skip: number } | { readonly drop: number }

const moves: fc.Arbitrary<readonly Move[]> = fc.array(
  fc.oneof(
    { weight: 6, arbitrary: fc.record({ append: fc.integer({ min: 1, max: 9 }) }) },
    { weight: 1, arbitrary: fc.record({ skip: fc.integer({ min: 1, max: 5 }) }) },
    { weight: 4, arbitrary: fc.record({ drop: fc.nat(200) }) },
  ),
  { maxLength: 300 },
)

/** A simple reference: one map. */
class Twin {
  readonly held = new Map<number, Entry>()
  have = 0
  time = 0

  upTo(time: number): number {
    if (this.time <= time) return this.have
    let last = 0
    for (const { seq, time: at } of this.held.values()) if (at <= time) last = Math.max(last, seq)
    return last
  }
}

const play = (list: readonly Move[]): { origin: OriginLog; twin: Twin } => {
  const origin = new OriginLog(nodeId(1), new RecordStore())
  const twin = new Twin()
  for (const move of list) {
    if ('append' in move) {
      const each = entry(origin, twin.have + 1, twin.time + move.append)
      twin.held.set(each.seq, each)
      twin.have = each.seq
      twin.time = each.time
    } else if ('skip' in move) {
      twin.have += move.skip
      twin.time += move.skip
      origin.skip(twin.have, twin.time, 0)
    } else if (twin.have > 0) {
      const seq = 1 + (move.drop % twin.have)
      origin.drop(seq)
      twin.held.delete(seq)
    }
  }
  return { origin, twin }
}

const isSame = (a: Entry | undefined, b: Entry | undefined): boolean => (a && b ? a.is(b) : a === b)

test('a log agrees with a map of its records', async (t) => {
  await fc.assert(
    fc.property(moves, (list) => {
      const { origin, twin } = play(list)
      if (origin.received !== twin.have || origin.time !== twin.time) return false
      for (let seq = 0; seq <= twin.have + 2; seq++) if (!isSame(origin.at(seq), twin.held.get(seq))) return false
      return true
    }),
    { numRuns: 500 },
  )
  t.pass('500 logs agreed')
})

test('a log finds its last retained record at or before a time', async (t) => {
  await fc.assert(
    fc.property(moves, fc.nat(600), (list, time) => {
      const { origin, twin } = play(list)
      return origin.upTo(time) === twin.upTo(time)
    }),
    { numRuns: 500 },
  )
  t.pass('500 logs agreed')
})

test('the time of an evicted record lies between its neighbours', async (t) => {
  await fc.assert(
    fc.property(moves, (list) => {
      const { origin, twin } = play(list)
      const kept = [...twin.held.values()]
      for (let seq = 1; seq <= twin.have; seq++) {
        const time = origin.timeAt(seq)
        if (kept.some((each) => each.seq > seq && each.time <= time)) return false
        if (kept.some((each) => each.seq <= seq && each.time > time)) return false
      }
      return true
    }),
    { numRuns: 300 },
  )
  t.pass('300 logs agreed')
})

test('the oldest retained record is found across holes and after drops', (t) => {
  const origin = new OriginLog(nodeId(1), new RecordStore())
  for (let seq = 1; seq <= 5; seq++) {
    const each = entry(origin, seq, seq)
    each.isRetained = seq !== 2
  }
  t.equal(origin.oldest(), undefined, 'nothing is kept that was not shown')
  origin.committed = 5
  t.equal(origin.oldest()?.seq, 1)
  const first = origin.at(1)
  if (first) first.isRetained = false
  origin.drop(1)
  t.equal(origin.oldest()?.seq, 3)
  const second = origin.at(2)
  if (second) second.isRetained = true
  origin.onRetained(2)
  t.equal(origin.oldest()?.seq, 2, 'what is kept later than its followers')
  t.end()
})

test('a record has its own time, and an evicted one the latest time that it can have had', (t) => {
  const origin = new OriginLog(nodeId(1), new RecordStore())
  for (const seq of [1, 2, 3]) entry(origin, seq, 10 * seq)
  origin.drop(2)
  origin.skip(5, 50, 0)
  origin.skip(6, 0, 0)
  t.strictSame(
    [1, 2, 3, 4, 6].map((seq) => origin.timeAt(seq)),
    [10, 29, 30, 50, 50],
  )
  t.end()
})

test('a log that is cut back to its committed records takes new records with the same numbers', (t) => {
  const origin = new OriginLog(nodeId(1), new RecordStore())
  for (const seq of [1, 2, 3, 4]) entry(origin, seq, 10 * seq)
  origin.committed = 1
  origin.truncate(3)
  t.strictSame([origin.received, origin.time, origin.records.count], [3, 30, 3])
  origin.truncate(0)
  t.strictSame([origin.received, origin.time, origin.records.count], [1, 10, 1])
  for (const seq of [2, 3]) entry(origin, seq, 100 * seq)
  t.strictSame(
    [1, 2, 3, 4].map((seq) => origin.at(seq)?.time),
    [10, 200, 300, undefined],
  )
  t.end()
})

test('an empty log keeps its time only if it restarts at its end', (t) => {
  const origin = new OriginLog(nodeId(1), new RecordStore())
  origin.skip(5, 50, 0)
  origin.restart(5)
  t.equal(origin.time, 50)
  origin.restart(2)
  t.strictSame([origin.received, origin.time], [2, 0])
  t.end()
})
