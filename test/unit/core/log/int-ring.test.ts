import { test } from 'tap'
import { Int32Ring } from '../../../../src/core/log/arena.js'
import { fc } from '../../../support/seed.js'

type Move =
  { readonly push: number } | { readonly shift: number } | { readonly remove: number } | { readonly put: number }

const moves: fc.Arbitrary<readonly Move[]> = fc.array(
  fc.oneof(
    { weight: 4, arbitrary: fc.record({ push: fc.nat(300) }) },
    { weight: 3, arbitrary: fc.record({ shift: fc.nat(300) }) },
    { weight: 1, arbitrary: fc.record({ remove: fc.nat() }) },
    { weight: 1, arbitrary: fc.record({ put: fc.nat() }) },
  ),
  { maxLength: 60 },
)

const play = (list: readonly Move[]): boolean => {
  const rowIds = new Int32Ring()
  const twin: number[] = []
  let number = -1
  for (const move of list) {
    const { length } = twin
    if ('push' in move)
      for (let i = 0; i < move.push; i++) {
        rowIds.push(++number)
        twin.push(number)
      }
    else if ('shift' in move)
      for (let i = 0; i < move.shift && rowIds.length > 0; i++) {
        rowIds.shift()
        twin.shift()
      }
    else if (length > 0 && 'remove' in move) {
      rowIds.remove(move.remove % length)
      twin.splice(move.remove % length, 1)
    } else if (length > 0 && 'put' in move) {
      rowIds.set(move.put % length, ++number)
      twin[move.put % length] = number
    }
    if (rowIds.length !== twin.length || rowIds.at(twin.length) !== undefined) return false
    if (!twin.every((each, i) => rowIds.at(i) === each)) return false
  }
  return true
}

test('a ring of numbers behaves like a list, at both ends and in the middle', async (t) => {
  await fc.assert(fc.property(moves, play), { numRuns: 400 })
  t.pass()
})

test('a number is removed from any place, wherever the ring wraps around', (t) => {
  const wrong: string[] = []
  for (let head = 0; head < 8; head++)
    for (let index = 0; index < 7; index++) {
      const ring = new Int32Ring()
      for (let n = 0; n < 7 + head; n++) {
        ring.push(n - head)
        if (n >= 7) ring.shift()
      }
      ring.remove(index)
      const left = [0, 1, 2, 3, 4, 5, 6].filter((n) => n !== index)
      if (left.some((n, i) => ring.at(i) !== n)) wrong.push(`${index} with the head at ${head}`)
    }
  t.strictSame(wrong, [])
  t.end()
})
