import { test } from 'tap'
import { HybridLogicalClock, ticksPerMs } from '../../../../src/core/log/hybrid-logical-clock.js'
import { byOrderPosition } from '../../../../src/core/log/lamport-order.js'
import { createNodeId, parseNodeId } from '../../../../src/core/log/node-id.js'
import { OriginLog, RecordStore } from '../../../../src/core/log/record-store.js'
import { entry, nodeId } from '../../../support/single-node.js'

const hour = 3_600_000

test('Lamport time rises with every stamp and with the clock, and never goes back', (t) => {
  const lamport = new HybridLogicalClock({ ms: 10, wall: 1000 })
  const first = lamport.stamp(10)
  t.equal(first, 1000 * ticksPerMs)
  t.equal(lamport.stamp(10), first + 1)
  lamport.witness(first + 100)
  t.equal(lamport.stamp(10), first + 101)
  lamport.witness(first)
  t.equal(lamport.stamp(11), 1001 * ticksPerMs)
  lamport.setClock(500, 11)
  t.equal(lamport.stamp(11), 1001 * ticksPerMs + 1, 'the clock of the cluster that it joins shows less')
  t.end()
})

test('a new node adopts the clock of the cluster; a ready one only advances', (t) => {
  const lamport = new HybridLogicalClock({ ms: 0, wall: 5 * hour })
  lamport.setClock(3 * hour, 100)
  t.equal(lamport.clockMs(200), 3 * hour + 100)
  lamport.advanceClock(2 * hour, 200)
  t.equal(lamport.clockMs(200), 3 * hour + 100)
  lamport.advanceClock(4 * hour, 200)
  t.equal(lamport.clockMs(200), 4 * hour)
  t.end()
})

test('a stamp that no clock of the cluster explains is not admitted', (t) => {
  const wall = 50 * hour
  const lamport = new HybridLogicalClock({ ms: 0, wall })
  t.ok(lamport.isPlausible((wall + hour) * ticksPerMs, 0))
  t.notOk(lamport.isPlausible((wall + hour) * ticksPerMs + 1, 0))
  t.ok(lamport.isPlausible((wall + 3 * hour) * ticksPerMs, 0, wall + 2 * hour), 'the sender has told its time')
  for (const time of [Number.NaN, Number.POSITIVE_INFINITY, 1.5, -1, 2 ** 53]) t.notOk(lamport.isPlausible(time, 0))
  lamport.witness((wall + hour) * ticksPerMs)
  t.ok(lamport.isPlausible((wall + 2 * hour) * ticksPerMs, 0), 'what the cluster has agreed on is the measure')
  t.end()
})

test('node ids sort by age, and a malformed id is refused', (t) => {
  const ids = [0, 1, 63, 64, 1e12, 1.8e12, 2 ** 47].map((ms) => createNodeId(ms, () => 0.999999999999))
  t.strictSame([...ids].sort(), ids)
  for (const id of ids) t.equal(parseNodeId(id), id)
  for (const no of ['', 'short', `${ids[0]}x`, 'aaaaaaaaaaaaa.', 'aaaaaaaaaaaaaé', 14, null, undefined, {}])
    t.equal(parseNodeId(no), undefined)
  t.not(
    createNodeId(5, () => 0.1),
    createNodeId(5, () => 0.2),
  )
  t.end()
})

test('an earlier time from a peer does not set the Lamport time back', (t) => {
  const lamport = new HybridLogicalClock({ ms: 0, wall: 1000 })
  const first = lamport.stamp(0, 10)
  lamport.witness(first)
  t.equal(lamport.stamp(0), first + 10)
  t.end()
})

test('a wall clock in the far future still gives safe integers as Lamport times', (t) => {
  t.ok(Number.isSafeInteger(new HybridLogicalClock({ ms: 0, wall: 2 ** 50 }).stamp(0)))
  t.end()
})

test('copies of one value sort in the order of the log', (t) => {
  const origin = new OriginLog(nodeId(2), new RecordStore())
  const lastValue = { untilMs: 1, original: { time: 1, origin: { id: nodeId(1) }, seq: 1 } }
  const [first, second] = [entry(origin, 1, 10, 'a', { lastValue }), entry(origin, 2, 20, 'a', { lastValue })]
  t.strictSame(
    [byOrderPosition(first, second), byOrderPosition(first, first), byOrderPosition(second, first)],
    [-1, 0, 1],
  )
  t.end()
})
