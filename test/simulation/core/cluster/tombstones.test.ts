import { test } from 'tap'
import { play } from '../../../support/play.js'
import {
  machineSleeps,
  observerOutlivesMembers,
  silentNodeDies,
  silentNodeReturns,
  splitOutlastsMessages,
  subscriberHops,
  subscriberWaitsAhead,
} from '../../../unit/core/mesh/scenarios.js'

test('a forgotten node returns without a gap, and its messages are read once', (t) => {
  play(t, silentNodeReturns)
  t.end()
})

test('an observer that has dropped the origins of dead members reports a gap', (t) => {
  play(t, observerOutlivesMembers)
  t.end()
})

test('a subscriber that changes between the sides of a partition receives no false gap', (t) => {
  play(t, subscriberHops)
  t.end()
})

test('old messages are not delivered twice after a suspended machine resumes', (t) => {
  play(t, machineSleeps)
  t.end()
})

test('a subscriber that waits at a new node receives no gap when the node joins others', (t) => {
  play(t, subscriberWaitsAhead)
  t.end()
})

test('a partition that outlasts all messages causes no gap for a subscriber that has read them', (t) => {
  play(t, splitOutlastsMessages)
  t.end()
})

test('a node that dies without a message leaves no gap', (t) => {
  play(t, silentNodeDies)
  t.end()
})
