import { test } from 'tap'
import { killInBatch, sendHalf, size } from '../../../scenarios/batches.js'
import { play } from '../../../scenarios/support/play.js'
import { message } from '../../../support/single-node.js'

const all = Array.from({ length: size }, (_, i) => i)

play(killInBatch)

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
