import fc from 'fast-check'
import { test } from 'tap'
import { Ring } from '../../../src/core/channels/channel.js'
import { byOrder } from '../../../src/core/log/lamport-order.js'
import { type Entry, OriginLog, RecordStore } from '../../../src/core/log/record-store.js'
import { entry, nodeId } from '../../support/single-node.js'

type Move = { readonly insert: number } | { readonly shift: true } | { readonly remove: number }

const moves = fc.array(
  fc.oneof(
    { weight: 5, arbitrary: fc.record({ insert: fc.nat(60) }) },
    { weight: 2, arbitrary: fc.constant({ shift: true as const }) },
    { weight: 1, arbitrary: fc.record({ remove: fc.nat(100) }) },
  ),
  { maxLength: 400 },
)

test('a ring is a sorted list, however it is filled and emptied', (t) => {
  const records = new RecordStore()
  const origins = [new OriginLog(nodeId(1), records), new OriginLog(nodeId(2), records)]
  fc.assert(
    fc.property(moves, (list: readonly Move[]) => {
      const ring = new Ring(records)
      const twin: Entry[] = []
      let seq = 0
      for (const move of list) {
        if ('insert' in move) {
          const origin = origins[seq % 2]
          const time = move.insert * 1000 + seq++
          if (!origin) continue
          const each = entry(origin, seq, time)
          ring.insert(each)
          twin.push(each)
          twin.sort(byOrder)
        } else if (twin.length > 0) {
          const [gone] = twin.splice('shift' in move ? 0 : move.remove % twin.length, 1)
          if (gone) ring.remove(gone)
        }
        if (ring.length !== twin.length) return false
      }
      return twin.every((each, i) => ring.at(i)?.is(each) && ring.find(each) === i && ring.since(each.time) <= i)
    }),
    { seed: 3, numRuns: 300 },
  )
  t.pass('300 rings agreed with their twins')
  t.end()
})

test('where a time begins', (t) => {
  const records = new RecordStore()
  const ring = new Ring(records)
  const origin = new OriginLog(nodeId(1), records)
  const entries = [10, 20, 30].map((time) => entry(origin, time, time))
  for (const each of entries) ring.insert(each)
  t.strictSame(
    [5, 10, 11, 30, 31].map((time) => ring.since(time)),
    [0, 0, 1, 2, 3],
  )
  if (entries[0]) ring.remove(entries[0])
  t.strictSame(
    [5, 20, 21].map((time) => ring.since(time)),
    [0, 0, 1],
  )
  t.end()
})
