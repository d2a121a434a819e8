// The marker which says that messages for a tenant were lost before they reached the cluster.
import { test } from 'tap'
import { lossTarget } from '../../../../src/core/channels/names.js'
import { toMarkers } from '../../../../src/core/channels/purges.js'
import type { From } from '../../../../src/core/step.js'
import { message, SingleNode } from '../../../support/single-node.js'

const markLoss = (node: SingleNode, tenant = 'main'): unknown =>
  node.publish(toMarkers({ tenant, channels: [lossTarget] }))

test('a subscriber that reads history receives one gap, where the loss was, and all messages', (t) => {
  const node = new SingleNode()
  const { cursor } = node.poll('now', ['a'], { waitMs: 0 })
  for (const text of [1, 2]) node.publish(message('a', text))
  markLoss(node)
  for (const text of [3, 4]) node.publish(message('a', text))

  let from: From = { cursor }
  const pages = Array.from({ length: 5 }, () => {
    const page = node.poll(from, ['a'], { limit: 1, waitMs: 0 })
    from = { cursor: page.cursor }
    return `${page.delivery?.gap?.reason ?? ''} ${page.texts}`.trim()
  })
  t.strictSame(pages, ['1', '2', 'data_lost 3', '4', ''])
  t.equal(node.poll({ cursor }, ['quiet']).delivery?.gap?.reason, 'data_lost', 'also on a channel without messages')
  t.equal(node.poll({ cursor }, ['a'], { isPush: true }).delivery?.gap?.reason, 'data_lost')
  t.equal(node.poll('earliest', ['a']).delivery?.gap, undefined, 'a new subscriber has missed nothing')
  t.end()
})

test('waiting subscribers receive the gap immediately, but only those of that tenant', (t) => {
  const node = new SingleNode()
  const [own, other] = [node.poll('now', ['a']), node.poll('now', ['a'], { tenant: 'other' })]
  markLoss(node)
  t.match(own.delivery, { gap: { reason: 'data_lost' }, messages: { length: 0 } })
  t.equal(other.delivery, undefined)
  t.equal(node.poll({ cursor: own.cursor }, ['a']).delivery, undefined, 'it is not repeated')
  t.end()
})

test('a message that is committed together with the marker does not hide the gap', (t) => {
  const node = new SingleNode()
  const poll = node.poll('now', ['a'])
  node.publish([...toMarkers({ tenant: 'main', channels: [lossTarget] }), message('a', 1)])
  t.strictSame([poll.delivery?.gap?.reason, poll.texts], ['data_lost', [1]])
  t.end()
})
