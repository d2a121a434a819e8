import { test } from 'tap'
import { Floors } from '../../../../src/core/log/floors.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'

test('a floor only rises, and leaves the others alone', (t) => {
  const kinds = ['evicted', 'expired', 'aged', 'highestOfChannels', 'failed'] as const
  for (const kind of kinds) {
    const floors = new Floors()
    const hasRisen = [5, 5, 4].map((seq) => floors.raise(kind, seq))
    t.strictSame(hasRisen, [true, false, false], kind)
    t.strictSame(
      kinds.map((each) => floors[each]),
      kinds.map((each) => (each === kind ? 5 : 0)),
    )
  }
  t.end()
})

test('a cursor that names a forgotten origin is exempt from its proxy floor, until that floor is merged', (t) => {
  const floors = new Floors()
  const forgotten = Array.from({ length: 9 }, (_, i) => `origin${i}` as NodeId)
  for (const [i, id] of forgotten.slice(0, 8).entries()) floors.addProxy(id, 10 + i)
  t.equal(floors.forCursor(), 17)
  t.equal(floors.forCursor(forgotten), 0)

  floors.addProxy('origin8' as NodeId, 18)
  t.equal(floors.forCursor(forgotten), 10)
  t.end()
})
