// A program that blocks its event loop pauses its own node. Its publishes have waited in no socket, and are not stale.
import { test } from 'tap'
import { pauseLimits, Results } from '../../src/core/results.js'
import { embed } from '../support/embedded.js'

test('a program that has blocked its node can publish at once', async (t) => {
  const node = await embed(t)
  await node.publish('a', {})
  const refusals = t.capture(Results.prototype, 'refuse', Results.prototype.refuse)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pauseLimits.stepMs + 100)
  await node.publish('a', {})
  t.equal(refusals().length, 0)
})
