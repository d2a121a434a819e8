import { test } from 'tap'
import { joinNames } from '../../../../src/core/channels/names.js'
import { toMarkers } from '../../../../src/core/channels/purges.js'
import { missing } from '../../../../src/shared/missing.js'
import * as onJetStream from '../../../scenarios/jetstream-purges.js'
import * as inMemory from '../../../scenarios/purges.js'
import { playAll } from '../../../scenarios/support/play.js'
import { message, SingleNode } from '../../../support/single-node.js'

playAll(inMemory)
playAll(onJetStream)

test('a message that is newer than all purges costs no search of their markers', (t) => {
  const node = new SingleNode()
  for (const marker of toMarkers({ tenant: 'main', channels: ['u'] })) node.publish(marker)
  const removals = t.capture(node.engine.channels[0] ?? missing(), 'applyPurges')
  node.publish(message('u', 'later'))
  t.equal(removals().length, 0)
  t.end()
})

test('nor does the delivery of such a message, if one of its several channels has evicted it', (t) => {
  const node = new SingleNode({ retentionCount: 1 })
  node.publish(message(joinNames(['a', 'b']), 'shared'))
  node.publish(message('b', 'later'))
  const searches = t.capture(node.engine.purgesOf('main') ?? missing(), 'findCovering')
  t.equal(node.poll('earliest', ['a'], { waitMs: 0 }).delivery?.messages.length, 1)
  t.equal(searches().length, 0)
  t.end()
})
