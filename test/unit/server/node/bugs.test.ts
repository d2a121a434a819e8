// An embedded node stops after a bug in ordering, instead of delivering messages that may be wrong.
import { test } from 'tap'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import type { CarillonError } from '../../../../src/sdk/client/index.js'
import { embed } from '../../../support/test-nodes.js'
import { once, plant } from './plant.js'

for (const bug of ['an exception in ordering', 'a broken invariant'])
  test(`after ${bug}, an embedded node delivers nothing, reports node_failed and closes`, async (t) => {
    const errors: CarillonError[] = []
    const node = await embed(t, { onError: (error) => errors.push(error) })
    const seen: unknown[] = []
    await node.subscribe('a', (event) => seen.push(event)).ready
    if (bug === 'a broken invariant') t.capture(LamportOrderedLog.prototype, 'isInOrder', () => false)
    else plant(t, LamportOrderedLog.prototype, 'advance', once())
    await t.rejects(node.publish('a', {}))
    t.match(errors, [{ code: 'node_failed' }])
    await node.close()
    t.equal(node.ready, false)
    t.strictSame(seen, [])
  })
