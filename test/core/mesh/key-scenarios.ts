import { SimulatedNetwork, type SimulatedNode } from '../../support/simulated-network.js'
import { message } from '../../support/single-node.js'
import type { Scenario } from './scenarios.js'

const keyed = message('a', 1, { key: 'k', digest: '1' })

const publish = (net: SimulatedNetwork, box: SimulatedNode): boolean | undefined => {
  const publisher = box.publish(keyed)
  net.until(() => box.outcomes.has(publisher))
  net.pass(50)
  const outcome = box.outcomes.get(publisher)
  return outcome?.ok ? outcome.duplicates[0] : undefined
}

/** A key is used again after the retention time of its node. The other node keeps messages for longer. */
export const useKeyAgain: Scenario = () => {
  const net = new SimulatedNetwork()
  const a = net.add('a', { retentionMs: 5000 })
  const b = net.add('b', { retentionMs: 60_000, founder: false })
  net.link(a, b)
  net.until(() => b.view === 'ab' && b.engine.ready)
  publish(net, a)
  net.pass(5000)
  if (publish(net, a) !== false) return 'the key is not free after the retention time'
  return b.texts().length === 2 ? undefined : 'a message was acknowledged, and one node does not show it'
}
