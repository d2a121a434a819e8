import { test } from 'tap'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import { entry, nodeId } from '../../../support/single-node.js'

test('a record that waits for its commit is not counted as seen', (t) => {
  const orderedLog = new LamportOrderedLog()
  const [one, two] = [orderedLog.add(nodeId(1)), orderedLog.add(nodeId(2))]
  const first = entry(one, 1, 100)
  orderedLog.advance(first)
  t.equal(orderedLog.committedTime(), 100)
  const waiting = entry(two, 1, 100)
  t.equal(orderedLog.committedTime(), 99)
  orderedLog.advance(waiting)
  t.equal(orderedLog.committedTime(), 100)
  t.end()
})

test('a later record that waits for its commit does not count as seen either', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  orderedLog.advance(entry(origin, 1, 100))
  entry(origin, 2, 200)
  t.equal(orderedLog.committedTime(), 100)
  t.end()
})

test('a reopened log continues after its discarded records', (t) => {
  const orderedLog = new LamportOrderedLog()
  orderedLog.reopen(nodeId(1), 7, 0)
  t.strictSame(orderedLog.logEnds(), [[nodeId(1), 7]])
  t.end()
})

test('the horizon, the time and the committed numbers never go back', (t) => {
  const orderedLog = new LamportOrderedLog()
  const origin = orderedLog.add(nodeId(1))
  for (const number of [100, 50]) {
    orderedLog.raiseHorizon(number)
    orderedLog.advanceTime(number - 10)
    orderedLog.advanceTo(origin, number)
    t.strictSame([orderedLog.horizon, orderedLog.lastTime, orderedLog.committed], [100, 100, [100]])
  }
  t.end()
})

test('a record is out of order if its time is earlier, or if it is equal and its origin sorts first', (t) => {
  const orderedLog = new LamportOrderedLog()
  const recordOf = (number: number, time: number) => entry(orderedLog.add(nodeId(number)), 1, time)
  orderedLog.commit([recordOf(2, 100)])
  const early = recordOf(4, 99)
  t.strictSame(
    [recordOf(1, 100), early, recordOf(3, 100)].map((each) => orderedLog.isInOrder(each)),
    [false, false, true],
  )
  t.end()
})

test('consecutive records of an origin share their position data, until another origin commits', (t) => {
  const orderedLog = new LamportOrderedLog()
  const [one, two] = [orderedLog.add(nodeId(1)), orderedLog.add(nodeId(2))]
  const [first, second, third] = [entry(one, 1, 1), entry(one, 2, 2), entry(one, 3, 3)]
  for (const each of [first, second]) orderedLog.commit([each])
  t.equal(first.positionSource, second.positionSource)
  orderedLog.advanceTo(two, 5)
  orderedLog.commit([third])
  t.strictSame(third.position?.seqs, [3, 5])
  t.end()
})
