import { deepStrictEqual, equal } from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import { test } from 'tap'
import { slabRows } from '../../../../src/core/log/arena.js'
import { PositionColumns } from '../../../../src/core/log/position-columns.js'
import { type PositionSource, sharePosition } from '../../../../src/core/log/record.js'
import { Prng } from '../../../../src/tools/verify/prng.js'
import { seed } from '../../../support/seed.js'
import { nodeId } from '../../../support/single-node.js'

test('columns return and compare positions as a plain array does', (t) => {
  const random = new Prng(`${seed} positions`)
  const seqs = [0, 1, 2 ** 31 - 1, 2 ** 31, 2 ** 50]
  const createTable = () => ({ columns: new PositionColumns(), plain: [] as (PositionSource | undefined)[] })
  const [first, second] = [createTable(), createTable()]
  const pickRow = () => ({ ...(random.below(2) ? first : second), row: random.below(6) })

  let position: PositionSource | undefined
  for (let time = 0; time < 20_000; time++) {
    const origins = [nodeId(1), nodeId(2 + random.below(2))].slice(random.below(2))
    const numbers = origins.map(() => seqs[random.below(seqs.length)] ?? 0)
    const shared = sharePosition(origins, numbers)
    position = [position, undefined, { time, origins, seqs: numbers }, shared, shared][random.below(5)]
    const [changed, a, b] = [pickRow(), pickRow(), pickRow()]
    changed.columns.set(changed.row, position)
    changed.plain[changed.row] = position

    deepStrictEqual(a.columns.get(a.row), a.plain[a.row])
    equal(a.columns.equals(a.row, b.columns, b.row), isDeepStrictEqual(a.plain[a.row], b.plain[b.row]))
  }
  t.pass()
  t.end()
})

test('only origins that publish take a column, however high their sequence numbers are', (t) => {
  const columns = new PositionColumns()
  const origins = Array.from({ length: 50 }, (_, n) => nodeId(n))
  for (let row = 0; row < slabRows; row++) {
    const seqs = origins.map((_, n) => 2 ** 40 + (n < 3 ? row : 0))
    columns.set(row, sharePosition(origins, seqs))
  }
  t.equal(columns.bytes / slabRows, 2 + 3 * 4)
  t.end()
})
