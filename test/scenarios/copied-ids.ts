// A node returns with records that the others have committed meanwhile, and copies their ids in a view change.

import { ScriptedNetwork, type ScriptedNode } from '../support/scripted-network.js'
import { message, textsOf } from '../support/single-node.js'
import { scenario } from './support/scenario.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

/**
 * Pauses a, and lets b commit alone. The id of a's message `shared` then covers c's message `earlier`, which a lacks.
 * a also holds a later message of its own, which b lacks. `padding` are messages after `shared` that both hold.
 */
const commitWithoutOrigin = (padding: number) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c']) as Three
  net.cut(a, c)
  c.publish(message('a', 'earlier'))
  net.pass(3)
  a.publish(message('a', 'shared'))
  for (let i = 0; i < padding; i++) a.publish(message('padding', 'x'.repeat(50_000)))
  net.pass(3)

  net.cut(a, b)
  a.publish(message('a', 'own'))
  net.pass(3)
  a.up = false
  net.kill(c)
  net.until(() => b.view === 'b')
  a.up = true
  net.reject(a, c)
  net.heal(a, b)
  return { net, a, b }
}

export const ownRecordsNeedNoTransfer = scenario(
  'a returning node does not wait for a transfer of the records that only it holds',
  () => {
    const { net, a, b } = commitWithoutOrigin(0)
    net.until(() => a.view === 'ab' && b.view === 'ab')
    const hasStalled = [...a.reports, ...b.reports].some(({ event }) => event === 'view_abandoned')
    if (hasStalled) return 'a view change has stalled'
    return `${b.texts()}` === 'earlier,shared,own' ? undefined : `b has ${b.texts()}`
  },
)

export const idsOfAbsentSenderAreDropped = scenario(
  'a node takes over no id from a node that is left out of its view',
  () => {
    const { net, a, b } = commitWithoutOrigin(40)
    // The link breaks in the middle of the view change, just after a has copied the id of `shared`.
    let hasCopiedId = false
    net.lose = (_from, to, frame) => {
      if (hasCopiedId) return true
      const isOfA = ({ origin, records }: { origin: string; records: readonly unknown[] }) =>
        origin === a.id && records.length > 0
      hasCopiedId = to === a && frame.type === 'page' && frame.parts.some(isOfA)
      return false
    }
    net.until(() => a.view === 'a')
    if (!hasCopiedId) return 'a has copied no id'
    const [first] = a.deliveries.get(a.poll('earliest', ['a']))?.messages ?? []
    if (!first || `${a.texts()}` !== 'shared,own') return `a has ${a.texts()} while it is alone`

    net.lose = () => false
    net.until(() => a.view === 'ab' && b.view === 'ab')
    const resumed = a.deliveries.get(a.poll({ cursor: first.id }, ['a']))
    return resumed && textsOf(resumed).includes('earlier') ? undefined : 'a subscriber has silently missed a message'
  },
)
