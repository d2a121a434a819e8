import { test } from 'tap'
import { OrderedLog } from '../../../src/core/log/ordered-log.js'
import { entry, nodeId } from '../../support/single-node.js'

test('a record that waits for its commit is not counted as seen', (t) => {
  const orderedLog = new OrderedLog()
  const [one, two] = [orderedLog.add(nodeId(1)), orderedLog.add(nodeId(2))]
  const first = entry(one, 1, 100)
  orderedLog.advance(first)
  t.equal(orderedLog.seen(), 100)
  const waiting = entry(two, 1, 100)
  t.equal(orderedLog.seen(), 99)
  orderedLog.advance(waiting)
  t.equal(orderedLog.seen(), 100)
  t.end()
})
