import { test } from 'tap'
import { WaitingSubscription } from '../../../../src/core/channels/channel.js'
import { Timeouts } from '../../../../src/core/delivery/waiting-list.js'
import { compare } from '../../../support/compare.js'

test('any number of subscribers may be due at the same moment', (t) => {
  const deadlines = new Timeouts()
  const count = 200_000
  for (let i = 0; i < count; i++) deadlines.add(new WaitingSubscription({}, [], 1, 1000, false, undefined))
  t.equal(deadlines.due(999).length, 0)
  compare(t, deadlines.due(1000).length, '<', count / 100, 'a few in each step')
  let ended = 0
  for (let due = deadlines.due(1000); due.length > 0; due = deadlines.due(1000)) {
    for (const poll of due) deadlines.remove(poll)
    ended += due.length
  }
  t.equal(ended, count)
  t.equal(deadlines.size, 0)
  t.end()
})
