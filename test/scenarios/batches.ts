// A scenario in which a node crashes while it sends a batch.
import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

export const size = 20

/** Three nodes. The third publishes a batch, of which only the first frame reaches the others. */
export const sendHalf = (): { net: ScriptedNetwork; nodes: [ScriptedNode, ScriptedNode, ScriptedNode] } => {
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], { maxPeerBatchBytes: 1000 }) as [ScriptedNode, ScriptedNode, ScriptedNode]
  const [, , c] = nodes
  let first: number | undefined
  net.lose = (from, _, message) => {
    if (from !== c || message.type !== 'batch' || message.records.length === 0) return false
    first ??= message.first
    return message.first > first
  }
  c.publish(Array.from({ length: size }, (_, i) => message('a', i)))
  net.pass(50)
  return { net, nodes }
}

/** The process of the publisher's node ends in the middle of a batch. */
export const killInBatch = scenario('no node retains a batch whose origin crashes while sending it', () => {
  const { net, nodes } = sendHalf()
  const [a, b, c] = nodes
  net.kill(c)
  net.until(() => a.view === 'ab' && b.view === 'ab')
  const retained = [a, b].map((node) => node.texts().length)
  return retained.every((count) => count === 0) ? undefined : `${retained} of ${size} messages of a batch are retained`
})
