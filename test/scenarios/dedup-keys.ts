// Scenarios of idempotency keys and of the sequence numbers of producers.

import type { Owned } from '../../src/core/log/record.js'
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

const keyed = message('a', 1, { key: 'k', digest: '1' })

const publish = (net: ScriptedNetwork, node: ScriptedNode): boolean | undefined => {
  const publisher = node.publish(keyed)
  net.until(() => node.outcomes.has(publisher))
  net.pass(50)
  const outcome = node.outcomes.get(publisher)
  return outcome?.ok ? outcome.duplicates[0] : undefined
}

/** A key is used again after the retention time of its node. The other node retains messages for longer. */
export const useKeyAgain = scenario(
  'a key that is used again is delivered at a node with a longer retention time',
  () => {
    const net = new ScriptedNetwork()
    const a = net.add('a', { retentionMs: 5000, quorum: 2 })
    const b = net.add('b', { retentionMs: 60_000, founder: false })
    net.link(a, b)
    net.until(() => b.view === 'ab' && b.engine.ready)
    publish(net, a)
    net.pass(5000)
    if (publish(net, a) !== false) return 'the key is not free after the retention time'
    return b.texts().length === 2 ? undefined : 'a message was acknowledged, but one node does not deliver it'
  },
)

/** One request of a producer. Each message has its number as text. */
export const numbered = (from: number, count: number, ackedBelow: number | undefined = from, key = 'p', user = '') => {
  const dedupKey = { user, key, ackedBelow }
  return Array.from({ length: count }, (_, i) => message('a', from + i, { dedupKey, number: from + i }))
}

/** A retry by the key that names this number. */
export const retried = (number: number) => [message('a', number, { dedupKey: { user: '', key: 'p' }, number })]

/** Sends the requests to one node in turn. Returns a failure unless the node then has exactly the `wanted` messages. */
const expectStored = (requests: readonly (readonly Owned[])[], wanted: readonly number[]): string | undefined => {
  const net = new ScriptedNetwork()
  const [node] = net.start(['a']) as [ScriptedNode]
  for (const messages of requests) {
    node.publish(messages)
    net.pass(20)
  }
  return `${node.texts()}` === `${wanted}` ? undefined : `the node has stored ${node.texts()} instead of ${wanted}`
}

/** A message was lost in transit, later ones were stored, and then the application retries it. */
export const retrySkippedNumber = scenario("a producer's number that was never stored is not a duplicate", () =>
  expectStored([numbered(0, 2), numbered(3, 2), retried(2), retried(2), retried(4)], [0, 1, 3, 4, 2]),
)

/** An old attempt has waited in a paused node, and arrives long after its producer has settled it. */
export const retrySettledNumber = scenario(
  "a producer's number remains a duplicate after the producer has settled it",
  () => expectStored([numbered(0, 2), numbered(2, 2), numbered(4, 1), numbered(0, 2)], [0, 1, 2, 3, 4]),
)

/** A request is repeated after its numbers have expired, and is stored again. Then that attempt is retried. */
export const retryAfterExpiry = scenario("a producer's numbers that were stored again are duplicates again", () => {
  const net = new ScriptedNetwork()
  const node = net.add('a', { retentionMs: 5000 })
  net.until(() => node.engine.ready)
  for (const pauseMs of [6000, 20, 20]) {
    node.publish(numbered(0, 3))
    net.pass(pauseMs)
  }
  return `${node.texts()}` === '0,1,2' ? undefined : `the node has stored ${node.texts()} instead of 0,1,2`
})
