// How ephemeral messages travel between members and observers.
import { test } from 'tap'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, textsOf } from '../../../support/single-node.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

/** Records each frame of ephemeral messages as the names of its two nodes, and its number of messages. */
const recordFrames = (net: ScriptedNetwork): string[] => {
  const frames: string[] = []
  net.lose = (from, to, frame) => {
    if (frame.type === 'ephemeral') frames.push(`${from.name}${to.name} ${frame.messages.length}`)
    return false
  }
  return frames
}

/** Publishes at one node, and returns the names of the nodes at which a poll gets the message. */
const reachedFrom = (net: ScriptedNetwork, origin: ScriptedNode): string => {
  const polls = net.nodes.map((node) => [node, node.poll('now', ['a'], { waitMs: 400 })] as const)
  origin.publish(message('a', origin.name), { isEphemeral: true })
  net.pass(500)
  const reached = polls.filter(([node, poll]) => textsOf(node.deliveries.get(poll) ?? { messages: [], cursor: '' })[0])
  return reached.map(([{ name }]) => name).join('')
}

test('a message crosses one link to each member and observer, wherever it is published', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c']) as Three
  const o = net.observe('o', [a])
  net.observe('p', [o])
  net.observe('q', [b])
  net.until(() => net.nodes.every(({ engine }) => engine.ready))
  for (const origin of net.nodes) {
    const frames = recordFrames(net)
    t.equal(reachedFrom(net, origin), 'abcopq', origin.name)
    t.equal(frames.length, net.nodes.length - 1)
  }
  t.end()
})

test('a message takes the relay around a broken link', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b', 'c']) as Three
  net.cut(a, b)
  net.pass(2 * coreDefaults.suspectTimeoutMs)
  t.equal(reachedFrom(net, a), 'abc')
  t.end()
})

test('a busy node sends one frame in each tick, or earlier when the frame is full', (t) => {
  const { tickMs, maxQuietMessages, maxFrameBytes } = ephemeralLimits
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Three
  const frames = recordFrames(net)
  for (let n = 0; n < maxQuietMessages + 10; n++) a.publish(message('a', n), { isEphemeral: true })
  net.pass(2 * tickMs)
  t.strictSame(frames.splice(0), [...Array(maxQuietMessages).fill('ab 1'), 'ab 10'])
  const batch = Array.from({ length: 100 }, () => message('a', 'x'.repeat(maxFrameBytes / 10)))
  a.publish(batch, { isEphemeral: true })
  compare(t, frames.length, '>=', 10)
  t.end()
})
