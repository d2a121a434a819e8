// A node copies the ids of messages in a view change. No id may cover a message that the node's next view lacks.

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

export const evictionsOfAbsentSenderAreDropped = scenario(
  'a node keeps a message that a node outside its view has evicted',
  () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c'], { retentionCount: 1 }) as Three
    net.cut(a, c)
    a.publish(message('a', 'shared'))
    net.pass(3)
    net.cut(a, b)
    for (const channel of ['x', 'y']) a.publish(message(channel, 'own'))
    net.pass(3)
    a.up = false
    net.kill(c)
    net.until(() => b.view === 'b')
    b.publish(message('a', 'newer'))
    a.up = true
    net.reject(a, c)
    net.heal(a, b)

    // The link breaks in the middle of the view change, just after b has said that it no longer has `shared`.
    let hasCopiedHole = false
    net.lose = (_from, to, frame) => {
      if (hasCopiedHole) return true
      const parts = to === a && frame.type === 'page' ? frame.parts : []
      hasCopiedHole = parts.some((part) => part.origin === a.id && part.to > part.after)
      return false
    }
    net.until(() => a.view === 'a')
    if (!hasCopiedHole) return 'a has copied nothing'
    return `${a.texts()}` === 'shared' ? undefined : 'a has dropped its own message'
  },
)

export const idsOfLaterViewAreDropped = scenario(
  'a node takes over no id from a member that has moved on to another view',
  () => {
    const net = new ScriptedNetwork()
    const [b, a, c] = net.start(['b', 'a', 'c']) as Three
    net.cut(a, c)
    net.cut(b, c)
    c.publish(message('a', 'earlier'))
    net.pass(5)

    // a and b begin a view change without c, in which a must fetch `shared`. Its request is lost.
    let hasFetched = false
    net.lose = (from, to, { type }) => {
      hasFetched ||= from === a && type === 'fetch'
      return (from === a && type === 'fetch') || (to === a && type === 'batch')
    }
    b.publish(message('a', 'shared'))
    net.pass(3)
    c.up = false
    net.reject(a, c)
    net.reject(b, c)
    net.until(() => hasFetched)

    // b commits both messages with c instead. a learns nothing of that, but its repeated request is served.
    net.cut(a, b)
    for (const type of ['unlinked', 'refused', 'refused'] as const) net.step(b, { type, peer: a.id })
    c.up = true
    net.heal(b, c)
    net.until(() => b.view === 'bc')
    let hasCopiedId = false
    net.lose = (from, to, frame) => {
      if (from !== a && to !== a) return false
      if (hasCopiedId) return true
      hasCopiedId = frame.type === 'page' && frame.parts.some(({ records }) => records.length > 0)
      return frame.type !== 'fetch' && frame.type !== 'page'
    }
    net.heal(a, b)
    net.until(() => a.view === 'a')
    if (!hasCopiedId) return 'a has copied no id'
    const { messages: [first] = [], cursor = '' } = a.deliveries.get(a.poll('earliest', ['a'])) ?? {}

    net.lose = () => false
    net.heal(a, c)
    net.until(() => a.view === 'abc')
    const resumed = a.deliveries.get(a.poll({ cursor: first?.id ?? cursor }, ['a']))
    return resumed && textsOf(resumed).includes('earlier') ? undefined : 'a subscriber has silently missed a message'
  },
)
