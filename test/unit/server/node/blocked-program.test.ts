// A program that blocks its event loop pauses its own node. Its publishes have waited in no socket, and are not stale.

import { test } from 'tap'
import { coreDefaults } from '../../../../src/core/options.js'
import { Results } from '../../../../src/core/results.js'
import { production } from '../../../support/limits.js'
import { embed } from '../../../support/test-nodes.js'

test('a program that has blocked its node can publish immediately', async (t) => {
  const node = await embed(t, { limits: production.pauseDetection })
  await node.publish('a', {})
  const refusals = t.capture(Results.prototype, 'refuse', Results.prototype.refuse)
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, coreDefaults.stalePauseMs + 100)
  await node.publish('a', {})
  t.equal(refusals().length, 0)
})
