import { test } from 'tap'
import { Floors } from '../../../../src/core/log/floors.js'
import type { NodeId } from '../../../../src/core/log/node-id.js'
import { maxQuietFloors, QuietFloors } from '../../../../src/core/log/quiet-floors.js'

test('a loss that is not attributed to a channel applies to every quiet channel', (t) => {
  const losses: readonly ((floors: Floors) => unknown)[] = [
    (floors) => floors.raise('evicted', 5),
    (floors) => floors.raise('expired', 5),
    (floors) => floors.addProxy('a' as NodeId, 5),
    (floors) => floors.addRemovedChannel('main', 'a', 5),
  ]
  for (const lose of losses) {
    const floors = new Floors()
    floors.merge('evicted', 9)
    floors.merge('expired', 9)
    t.equal(floors.forQuietChannel(1), 0)
    lose(floors)
    t.equal(floors.forQuietChannel(1), 5)
  }
  t.end()
})

test('a quiet floor only rises, and the oldest of all logs is dropped beyond the limit', (t) => {
  const [quiet, first, second] = [new QuietFloors(), new Floors(), new Floors()]
  for (const seq of [3, 5, 4]) quiet.add({ floors: first, channelHash: 1, seq, id: undefined })
  for (let i = 1; i < maxQuietFloors; i++) quiet.add({ floors: second, channelHash: i, seq: i, id: undefined })
  t.strictSame([first.forQuietChannel(1), first.forQuietChannel(2)], [5, 0])
  quiet.add({ floors: second, channelHash: 0, seq: 1, id: undefined })
  t.strictSame([first.forQuietChannel(1), first.forQuietChannel(2)], [5, 5])
  t.strictSame([first.quiet.size, second.quiet.size], [0, maxQuietFloors])
  t.end()
})
