import { test } from 'tap'
import {
  machineSleeps,
  observerOutlivesMembers,
  silentNodeDies,
  silentNodeReturns,
  splitOutlastsMessages,
  subscriberHops,
  subscriberWaitsAhead,
} from './scenarios.js'

test('a forgotten node returns without a gap, and its messages are read once', (t) => {
  t.equal(silentNodeReturns(), undefined)
  t.end()
})

test('an observer that has dropped the origins of dead members reports a gap', (t) => {
  t.equal(observerOutlivesMembers(), undefined)
  t.end()
})

test('a subscriber that changes between the sides of a split hears of no false gap', (t) => {
  t.equal(subscriberHops(), undefined)
  t.end()
})

test('after a suspended machine wakes old messages are not given twice', (t) => {
  t.equal(machineSleeps(), undefined)
  t.end()
})

test('a subscriber that waits at a new node hears of no gap when the node joins others', (t) => {
  t.equal(subscriberWaitsAhead(), undefined)
  t.end()
})

test('a split that outlasts all messages leaves no gap to a subscriber that has read them', (t) => {
  t.equal(splitOutlastsMessages(), undefined)
  t.end()
})

test('a node that dies without a message leaves no gap', (t) => {
  t.equal(silentNodeDies(), undefined)
  t.end()
})
