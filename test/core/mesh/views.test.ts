import { test } from 'tap'
import { play } from '../../support/play.js'
import {
  firstNodeIsRefused,
  nodeIsHeardLate,
  nodeIsRefused,
  oldestNodeJoins,
  outageMeetsViewChange,
  wrongClock,
} from './scenarios.js'

test('a new node whose clock is behind does not split the cluster', (t) => {
  play(t, oldestNodeJoins)
  t.end()
})

test('a node that started first stops serving when the others refuse it', (t) => {
  play(t, firstNodeIsRefused)
  t.end()
})

test('a brief outage during a view change excludes no member', (t) => {
  play(t, outageMeetsViewChange)
  t.end()
})

test('a node that joins with a clock hours ahead is not cut off, and moves no other clock', (t) => {
  play(t, wrongClock)
  t.end()
})

test('a node that another one refuses founds no cluster of its own', (t) => {
  play(t, nodeIsRefused)
  t.end()
})

test('a node that hears the others late founds no cluster of its own', (t) => {
  play(t, nodeIsHeardLate)
  t.end()
})
