import { deepStrictEqual } from 'node:assert'
import { test } from 'tap'
import { RowIndex } from '../../../../src/core/log/row-index.js'
import { fc } from '../../../support/seed.js'

const moves = fc.array(
  fc.oneof(
    fc.record({ push: fc.integer({ min: 1, max: 200 }), step: fc.constantFrom(1, 1, 3, 2 ** 33) }),
    fc.record({ remove: fc.integer({ min: 1, max: 300 }), from: fc.nat(300) }),
  ),
  { maxLength: 30 },
)

test('the index agrees with a plain list, whatever is added and removed', async (t) => {
  await fc.assert(
    fc.property(moves, (list) => {
      const index = new RowIndex()
      const held: { seq: number; rowId: number }[] = []
      const probes = [0]
      let seq = 0
      for (const move of list) {
        if ('remove' in move) for (const gone of held.splice(move.from, move.remove)) index.delete(gone.seq)
        else
          for (let i = 0; i < move.push; i++) {
            seq += move.step
            index.push(seq, probes.length)
            held.push({ seq, rowId: probes.length })
            if (i % 40 === 0 || i === move.push - 1) probes.push(seq - 1, seq)
          }
        for (const probe of probes) {
          const later = held.filter((each) => each.seq > probe)
          deepStrictEqual(index.get(probe), held.find((each) => each.seq === probe)?.rowId)
          deepStrictEqual(index.after(probe), later[0]?.rowId)
        }
      }
    }),
    { numRuns: 40 },
  )
  t.pass()
})

test('one old record does not make the index grow with the records that follow it', (t) => {
  const index = new RowIndex()
  index.push(1, 7)
  for (let seq = 2; seq < 100_000; seq++) {
    index.push(seq, seq)
    index.delete(seq)
  }
  t.equal(index.get(1), 7)
  t.ok(index.capacity < 100, `it has ${index.capacity} places`)
  t.end()
})
