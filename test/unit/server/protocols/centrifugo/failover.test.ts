// An SDK recovers at a node that holds its last message, but cannot commit it until the crashed nodes are excluded.
import { test } from 'tap'
import type { Delivery, Subscriber } from '../../../../../src/core/step.js'
import { computeOffset, type Read, recover } from '../../../../../src/server/protocols/centrifugo/recovery.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../../support/scripted-network.js'
import { message } from '../../../../support/single-node.js'

const readPage = (
  node: ScriptedNode,
  { from, needsBarrier = false, barrierRetries = 0 }: Read,
): Delivery | undefined => {
  const subscriber: Subscriber = { needsBarrier, barrierRetries }
  node.poll(from, ['a'], { subscriber })
  node.net.until(() => !subscriber.needsBarrier)
  if (!node.deliveries.has(subscriber)) node.poll(from, ['a'], { subscriber })
  return node.deliveries.get(subscriber)
}

test('a client recovers while a crash stalls commits', (t) => {
  const net = new ScriptedNetwork()
  // The three nodes that stay up are a majority.
  const [a, b, c] = net.start(['a', 'b', 'c', 'd', 'e']) as [ScriptedNode, ScriptedNode, ScriptedNode]
  // b does not learn that c holds the message.
  net.lose = (from, to) => from === c && to === b
  a.publish(message('a', 'last'))
  net.pass(10)
  const [received] = readPage(a, { from: 'earliest' })?.messages ?? []
  t.ok(received, 'the client has received the message at a')
  a.up = false
  c.up = false
  t.strictSame(readPage(b, { from: 'earliest' })?.messages, [], 'b has not committed it')

  const position = { epoch: 'earliest', offset: computeOffset(received?.id ?? '') }
  const reads = recover(position, { maxRecoveryMessages: 100, maxRecoveryBytes: 10_000 })
  let step = reads.next()
  while (!step.done) step = reads.next(readPage(b, step.value))
  t.strictSame(step.value?.messages, [], 'it has recovered, and has missed nothing')
  t.end()
})
