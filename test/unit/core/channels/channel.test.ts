import { test } from 'tap'
import { WaitingSubscription } from '../../../../src/core/channels/channel.js'
import { RingBuffer } from '../../../../src/core/channels/ring-buffer.js'
import { groupAudiences } from '../../../../src/core/delivery/audiences.js'
import { QuietFloors } from '../../../../src/core/log/quiet-floors.js'
import { type Entry, OriginLog, RecordStore } from '../../../../src/core/log/record-store.js'
import { fc } from '../../../support/seed.js'
import { entry, message, nodeId } from '../../../support/single-node.js'
import { TestStore, times } from './test-store.js'

type Move = { readonly push: number } | { readonly shift: true } | { readonly remove: number }

const moves = fc.array(
  fc.oneof(
    { weight: 5, arbitrary: fc.record({ push: fc.nat(60) }) },
    { weight: 2, arbitrary: fc.constant({ shift: true as const }) },
    { weight: 1, arbitrary: fc.record({ remove: fc.nat(100) }) },
  ),
  { maxLength: 400 },
)

test('a ring behaves like a sorted list, however it is filled and emptied', async (t) => {
  const records = new RecordStore()
  const origins = [new OriginLog(nodeId(1), records), new OriginLog(nodeId(2), records)]
  await fc.assert(
    fc.property(moves, (list: readonly Move[]) => {
      const ring = new RingBuffer(records)
      const twin: Entry[] = []
      let seq = 0
      for (const move of list) {
        if ('push' in move) {
          const origin = origins[seq % 2]
          const time = ++seq * 1000 + (move.push % 1000)
          if (!origin) continue
          const each = entry(origin, seq, time)
          ring.push(each)
          twin.push(each)
        } else if (twin.length > 0) {
          const [gone] = twin.splice('shift' in move ? 0 : move.remove % twin.length, 1)
          if (gone) ring.remove(gone)
        }
        if (ring.length !== twin.length) return false
      }
      return twin.every((each, i) => ring.at(i)?.is(each) && ring.find(each) === i && ring.since(each.time) <= i)
    }),
    { numRuns: 300 },
  )
  t.pass('300 rings agreed with their twins')
})

test('a ring finds the first record at or after a time', (t) => {
  const records = new RecordStore()
  const ring = new RingBuffer(records)
  const origin = new OriginLog(nodeId(1), records)
  const entries = [10, 20, 30].map((time) => entry(origin, time, time))
  for (const each of entries) ring.push(each)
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

const subscribe = ({ channels }: TestStore, names: string): WaitingSubscription => {
  const opened = channels.getOrCreateAll({ tenant: 'main', channels: [...names] })
  const subscription = new WaitingSubscription({}, opened, 1, 0, false, undefined)
  subscription.attach()
  return subscription
}

test('subscribers may leave their channels in any order', (t) => {
  const store = new TestStore()
  const all = ['ab', 'ba', 'a', 'ab', 'b', 'ba'].map((names) => subscribe(store, names))
  const listIn = (name: string) => store.channels.getOrCreate('main', name).subscribers.map((each) => all.indexOf(each))
  t.notOk(all[0]?.isCurrent, 'a poll is no current stream')
  const remaining = [5, 0, 3, 1].map((index) => {
    all[index]?.detach()
    return `${listIn('a').sort()} and ${listIn('b').sort()}`
  })
  t.strictSame(remaining, ['0,1,2,3 and 0,1,3,4', '1,2,3 and 1,3,4', '1,2 and 1,4', '2 and 4'])
  t.end()
})

test('subscribers of the same changed channels form one audience', (t) => {
  const store = new TestStore()
  for (const names of ['ab', 'a', 'bax', 'b', 'ab', 'ax']) subscribe(store, names)
  const audiences = groupAudiences(store.channels.findAll({ tenant: 'main', channels: ['a', 'b'] }))
  t.strictSame(
    audiences.map(({ channels, subscriptions }) => `${channels.map(({ name }) => name)}: ${subscriptions.length}`),
    ['a,b: 3', 'a: 2', 'b: 1'],
  )
  t.end()
})

test('the floor of each origin is merged when its latest eviction is old, and lowers nothing', (t) => {
  const { channels, origin, other } = new TestStore()
  const channel = channels.getOrCreate('main', 'a')
  const floors = () => Array.from(channel.floors.values(), ({ seq }) => seq)
  channel.raiseFloor(origin, 5, 100)
  channel.raiseFloor(other, 7, 300)
  channel.raiseFloor(other, 6, 100)
  t.strictSame(floors(), [5, 7])
  origin.floors.raise('evicted', 9)
  channel.mergeFloors(200, 'evicted', new QuietFloors())
  t.strictSame([floors(), origin.floors.evicted, other.floors.evicted], [[7], 9, 0])
  t.end()
})

test('a value causes a gap for earlier cursors only once it is old', (t) => {
  const store = new TestStore()
  store.add(message('a', 0, { lastValue: { untilMs: 9000 } }))
  const marks = times(2, () => {
    store.sweep(2000)
    return store.origin.floors.evicted
  })
  t.strictSame(marks, [0, 1])
  t.end()
})
