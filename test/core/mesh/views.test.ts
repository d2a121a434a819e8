import { test } from 'tap'
import {
  firstNodeIsRefused,
  nodeIsHeardLate,
  nodeIsRefused,
  oldestNodeJoins,
  outageMeetsViewChange,
  wrongClock,
} from './scenarios.js'

test('a new node whose clock is behind does not split the cluster', (t) => {
  t.equal(oldestNodeJoins(), undefined)
  t.end()
})

test('a node that started first stops serving when the others refuse it', (t) => {
  t.equal(firstNodeIsRefused(), undefined)
  t.end()
})

test('a brief outage during a view change excludes no member', (t) => {
  t.equal(outageMeetsViewChange(), undefined)
  t.end()
})

test('a node that joins with a clock hours ahead is not cut off, and moves no other clock', (t) => {
  t.equal(wrongClock(), undefined)
  t.end()
})

test('a node that another one refuses founds no cluster of its own', (t) => {
  t.equal(nodeIsRefused(), undefined)
  t.end()
})

test('a node that hears the others late founds no cluster of its own', (t) => {
  t.equal(nodeIsHeardLate(), undefined)
  t.end()
})
