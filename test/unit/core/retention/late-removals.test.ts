// What a store remembers of messages that it removes out of turn: for the copy of a last value, or after a purge.
import { test } from 'tap'
import { toMarkers } from '../../../../src/core/channels/purges.js'
import { copyOf } from '../../../../src/core/retention/last-values.js'
import { missing } from '../../../../src/shared/missing.js'
import { message } from '../../../support/single-node.js'
import { TestStore } from '../channels/test-store.js'

const lastValue = { untilMs: 1_000_000 }

test('a value that its own copy replaces counts as evicted from its whole log, and not from its channel', (t) => {
  const store = new TestStore({ channelRetention: ['v:*=newest:1d'] })
  const { origin, other, orderedLog } = store
  store.add(message('v:1', 'old', { lastValue }))
  store.add(message('v:1', 'new', { lastValue }))
  t.strictSame([origin.floors.evicted, store.floorOf('v:1')], [0, 1], 'a newer value concerns only its channel')

  const [original] = store.add(message('v:2', 'copied', { lastValue }))
  store.add(copyOf(original, orderedLog, 0), { origin: other })
  t.strictSame([origin.floors.evicted, store.floorOf('v:2')], [3, undefined])
  t.end()
})

/** Purges the channel `a`. Returns the marker, whose `missedBefore` says which gaps get the reason `purged`. */
const purge = (store: TestStore) => {
  const [marker = missing()] = toMarkers({ tenant: 'main', channels: ['a'] }, '', undefined)
  store.add({ ...marker, lastValue })
  return store.channels.purges.findCovering('main', 'a', 0) ?? missing()
}

test('a purge that is done within its step concerns only the cursors before it', (t) => {
  const store = new TestStore()
  store.add(message('a', 1))
  const marker = purge(store)
  store.add(message('a', 2))
  t.equal(marker.missedBefore, marker.time)
  t.end()
})

test('a purge that takes several steps also concerns the cursors that were issued meanwhile', (t) => {
  const store = new TestStore({ maxStepWork: 10 })
  for (let i = 0; i < 100; i++) store.add(message('a', i))
  const marker = purge(store)
  const [{ time }] = store.add(message('other', 0))
  store.beginStep()
  store.channels.applyPurges()
  t.equal(marker.missedBefore, time + 1)
  t.end()
})

test('a restored value that a purge removes on arrival concerns the cursors up to that moment', (t) => {
  const store = new TestStore()
  const copy = copyOf(store.add(message('a', 1, { lastValue }))[0], store.orderedLog, 0)
  const marker = purge(store)
  const [{ time }] = store.add(copy, { origin: store.other })
  t.strictSame([store.timesIn('a'), marker.missedBefore], [[], time + 1])
  t.end()
})

test('a copied floor of a purged channel concerns the cursors up to that moment', (t) => {
  const store = new TestStore()
  const marker = purge(store)
  const [{ time }] = store.add(message('other', 0))
  store.channels.applyFloor(store.origin, { tenant: 'main', channel: 'a', seq: 1 }, 0)
  t.equal(marker.missedBefore, time + 1)
  t.end()
})
