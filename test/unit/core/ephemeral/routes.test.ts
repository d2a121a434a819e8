// How ephemeral messages travel between members and observers.
import { test } from 'tap'
import { ClusterLog } from '../../../../src/core/cluster/cluster-log.js'
import { tickLimits } from '../../../../src/core/ephemeral/adaptive-tick.js'
import { ephemeralLimits } from '../../../../src/core/ephemeral/limits.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, textsOf } from '../../../support/single-node.js'
import { makeBusy } from './busy.js'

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
  origin.publishEphemeral(message('a', origin.name))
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

test('a node does not queue a message for sending if it has nobody to pass it to', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Three
  net.observe('o', [a])
  net.until(() => net.nodes.every(({ engine }) => engine.ready))
  const forward = t.capture(ClusterLog.prototype, 'forwardEphemeral', ClusterLog.prototype.forwardEphemeral)
  t.equal(reachedFrom(net, a), 'abo')
  t.equal(forward.calls.length, 1)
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

const sendMs = tickLimits.maxMs / ephemeralLimits.sendsPerTick

test('a busy node collects the frames that it passes on, and sends none back', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a']) as Three
  const o = net.observe('o', [a])
  const p = net.observe('p', [a])
  net.until(() => net.nodes.every(({ engine }) => engine.ready))
  makeBusy((input) => net.step(a, input))
  net.pass(sendMs)
  const frames = recordFrames(net)
  for (const node of [o, p, o, p, o]) node.publishEphemeral(message('a', 0))
  net.pass(2 * sendMs)
  t.strictSame(frames.filter((frame) => frame.startsWith('a')).sort(), ['ao 2', 'ap 3'])
  t.end()
})

test('a busy node sends a few frames in each tick, or more when they are full', (t) => {
  const { maxFrameBytes } = ephemeralLimits
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Three
  const frames = recordFrames(net)
  const publish = (): void => {
    for (let n = 0; n < 3; n++) a.publishEphemeral(message('a', n))
  }
  publish()
  makeBusy((input) => net.step(a, input))
  publish()
  net.pass(sendMs - 1)
  t.strictSame(frames.splice(0), ['ab 1', 'ab 1', 'ab 1', 'ab 20'])
  net.pass(2)
  t.strictSame(frames.splice(0), ['ab 103'])
  const batch = Array.from({ length: 100 }, () => message('a', 'x'.repeat(maxFrameBytes / 10)))
  a.publishEphemeral(batch)
  compare(t, frames.length, '>=', 10)
  t.end()
})
