import { test } from 'tap'
import { formatCursor } from '../../../../src/core/log/cursor.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { compare } from '../../../support/compare.js'
import { message, nodeId, SingleNode } from '../../../support/single-node.js'

const maxMemory = 80_000

test('messages keep to a quarter of the memory, and leave the capacity of other tenants', (t) => {
  const node = new SingleNode({ maxMemory })
  let channels = 0
  while (node.publish(message(`c${channels}`, 0))?.ok) channels++
  for (let i = 0; i < 2000; i++) node.publish(message(`c${i % channels}`, i))
  t.equal(node.gauge('retained_messages'), Math.floor((maxMemory / 4 - costs.account) / costs.message))
  compare(t, node.gauge('memory_bytes'), '<', maxMemory)
  t.match(node.publish(message('new', 1, { tenant: 'other' })), { ok: true })
  t.equal(node.poll('now', ['a'], { tenant: 'other' }).refusal, undefined)
  t.end()
})

test('a trace counts as memory of its message, until that is evicted', (t) => {
  const node = new SingleNode({ maxMemory, retentionMs: 1000 })
  for (let i = 0; i < 200; i++) node.publish(message('a', i, { attributes: 'trace' }))
  t.equal(node.gauge('retained_messages'), 120)
  node.pass(10_000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('a cursor with many unknown origins gets its messages in small pages', (t) => {
  const node = new SingleNode()
  const all = Array.from({ length: 300 }, (_, i) => i)
  node.publish(all.map((i) => message('a', i)))
  const origins = Array.from({ length: 200 }, (_, i) => nodeId(-1e9 + i))
  // At any other time, such a cursor would get a gap, and lose its unknown origins.
  const time = node.engine.channels[0]?.orderedLog.lastTime ?? 0
  let cursor = formatCursor({ time, origins: [...origins, node.engine.id], seqs: [...origins.map(() => 9), 0] })
  const pages = [1, 2, 3, 4].map(() => {
    const page = node.poll({ cursor }, ['a'], { limit: 1000, waitMs: 0 })
    cursor = page.cursor
    return page.texts
  })
  t.strictSame(
    pages.map(({ length }) => length),
    [80, 80, 80, 60],
  )
  t.strictSame(pages.flat(), all)
  t.end()
})

test('a batch takes no more memory than the share of its tenant', (t) => {
  const node = new SingleNode({ maxMemory })
  const batch = Array.from({ length: 80 }, (_, i) => message(`c${i}`, i))
  t.match(node.publish(batch), { limit: 'memory' })
  t.match(node.publish(batch.slice(50)), { ok: true })
  t.end()
})
