import { test } from 'tap'
import { play } from '../support/play.js'
import {
  cutCable,
  dieOftenApart,
  diesOften,
  joinWhileForgetting,
  lateLifeMeetsCursor,
  memberDiesAtInstall,
  memberReturns,
  otherSideForgets,
  readerStopsAtForgottenEnd,
} from '../unit/core/mesh/scenarios.js'

// These scenarios take seconds. The quick ones are in test/unit/core/mesh.

test('one cut link of three changes no view, whichever it is and however it is cut', (t) => {
  play(t, cutCable)
  t.end()
})

test('a member that catches up stays in the view', (t) => {
  play(t, memberReturns)
  t.end()
})

test('a new node keeps the messages that it has confirmed', (t) => {
  play(t, memberDiesAtInstall)
  t.end()
})

test('messages of a node that died on the other side of a long partition are reported as a gap', (t) => {
  play(t, otherSideForgets)
  t.end()
})

test('every node accepts publishes, however often one of them restarted', (t) => {
  play(t, diesOften)
  t.end()
})

test('a subscriber that has read all of a node that is forgotten early gets no gap', (t) => {
  play(t, readerStopsAtForgottenEnd)
  t.end()
})

test('a node that joins late reports no false gap when it forgets nodes that died earlier', (t) => {
  play(t, lateLifeMeetsCursor)
  t.end()
})

test('nodes accept their own cursors, however often nodes died on both sides of a partition', (t) => {
  play(t, dieOftenApart)
  t.end()
})

test('a node that joins while a dead origin is forgotten gives messages the same ids as the members', (t) => {
  play(t, joinWhileForgetting)
  t.end()
})
