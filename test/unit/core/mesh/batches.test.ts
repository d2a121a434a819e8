import { test } from 'tap'
import { quietGapMs } from '../../../../src/core/mesh/replicator.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import { missing } from '../../../../src/shared/missing.js'
import { killInBatch, sendHalf, size } from '../../../scenarios/batches.js'
import * as postponedCommits from '../../../scenarios/postponed-commits.js'
import { play, playAll } from '../../../scenarios/support/play.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

const all = Array.from({ length: size }, (_, i) => i)

play(killInBatch)
playAll(postponedCommits)

test('no part of a batch is shown before all members hold all of it', (t) => {
  const { net, nodes } = sendHalf()
  for (const node of nodes) t.strictSame(node.texts(), [], node.name)
  net.lose = () => false
  net.until(() => nodes.every((node) => node.texts().length > 0))
  for (const node of nodes) t.strictSame(node.texts(), all, node.name)
  t.end()
})

test('a node that was only cut off in the middle of a batch drops all of it', (t) => {
  const { net, nodes } = sendHalf()
  const [a, b, c] = nodes
  net.lose = () => false
  for (const node of [a, b]) net.cut(node, c)
  net.until(() => a.view === 'ab' && b.view === 'ab' && !c.engine.ready)
  t.strictSame(a.texts(), [])
  t.strictSame(b.texts(), [])
  a.publish(message('a', 'meanwhile'))
  for (const node of [a, b]) net.heal(node, c)
  net.until(() => nodes.every((node) => node.view === 'abc' && node.engine.ready))
  net.pass(100)
  for (const node of nodes) {
    t.strictSame(node.texts(), ['meanwhile'], node.name)
    t.strictSame(node.engine.audit(), [])
  }
  t.end()
})

test('publishing continues after a partial batch was dropped', (t) => {
  const { net, nodes } = sendHalf()
  const [a, b, c] = nodes
  net.lose = () => false
  net.kill(c)
  const publisher = a.publish(message('a', 'next'))
  net.until(() => a.outcomes.has(publisher))
  const d = net.add('d', { founder: false })
  net.link(a, d)
  net.until(() => d.view === 'abd' && d.engine.ready)
  for (const node of [a, b, d]) {
    t.strictSame(node.texts(), ['next'], node.name)
    t.strictSame(node.engine.audit(), [])
  }
  t.end()
})

test('a quiet member sends records and acknowledgements in the same step, and a busy one after its input', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const sent: string[] = []
  const batches: PeerMessage[] = []
  net.lose = (from, _to, frame) => {
    if (frame.type !== 'batch') return false
    sent.push(from.name)
    batches.push(frame)
    return false
  }
  const exchange = (): readonly string[] => {
    net.pass(5 * quietGapMs)
    sent.length = 0
    batches.length = 0
    a.publish(message('a', 1))
    return sent.slice()
  }
  t.strictSame(exchange(), ['a'])

  const [records = missing()] = batches
  sent.length = 0
  net.step(b, { type: 'received', from: a.id, message: records })
  t.strictSame(sent, ['b'])
  for (let i = 0; i < 100; i++) net.step(a, { type: 'received', from: b.id, message: batches[1] ?? missing() })
  t.strictSame(exchange(), ['a'], 'acknowledgements do not make it busy')

  for (let i = 0; i < 100; i++) a.publish(message('a', 1))
  t.strictSame(exchange(), [])
  t.strictSame(Array.from({ length: 5 }, exchange).at(-1), ['a'], 'it becomes quiet again')
  t.end()
})
