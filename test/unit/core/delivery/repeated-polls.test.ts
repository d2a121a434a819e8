import { test } from 'tap'
import type { From } from '../../../../src/core/step.js'
import { fc } from '../../../support/seed.js'
import { message, SingleNode } from '../../../support/single-node.js'

const channels = ['a', 'b']

test('repeated polls count gaps and look for recent messages each time', (t) => {
  const node = new SingleNode({ retentionCount: 1 })
  const recent: From = { recentMs: 1000 }
  const old: From = { cursor: node.poll('now', channels, { waitMs: 0 }).cursor }
  node.publish([message('a', 1), message('a', 2)])
  t.strictSame(node.poll(recent, channels).texts, [2])
  node.ms += 2000
  t.strictSame(node.poll(recent, channels).texts, [])
  for (let asked = 1; asked <= 3; asked++) {
    t.equal(node.poll(old, channels).delivery?.gap?.reason, 'evicted')
    t.equal(node.engine.status(node.now).counters.gaps, asked)
  }
  t.end()
})

const moves = fc.array(
  fc.oneof(
    fc.record({ publish: fc.constantFrom('a', 'b', 'c'), count: fc.integer({ min: 1, max: 3 }) }),
    fc.record({ ask: fc.nat(3), limit: fc.integer({ min: 1, max: 3 }) }),
    fc.record({ pass: fc.integer({ min: 1, max: 400 }) }),
  ),
  { maxLength: 60 },
)

test('equal polls and differently written ones get the same answer', async (t) => {
  await fc.assert(
    fc.property(moves, (list) => {
      const node = new SingleNode({ retentionCount: 4, retentionMs: 1000 })
      const froms: From[] = Array.from({ length: 4 }, () => ({
        cursor: node.poll('now', channels, { waitMs: 0 }).cursor,
      }))
      let text = 0
      for (const move of list) {
        if ('publish' in move) node.publish(Array.from({ length: move.count }, () => message(move.publish, ++text)))
        else if ('pass' in move) node.pass(move.pass)
        else {
          const from = froms[move.ask] as { readonly cursor: string }
          const { limit } = move
          const shared = [node.poll(from, channels, { limit }), node.poll(from, channels, { limit })]
          const own = node.poll({ ...from }, [...channels], { limit })
          const said = new Set([...shared, own].map(({ delivery }) => JSON.stringify(delivery)))
          if (said.size !== 1) return false
          if (own.delivery) froms[move.ask] = { cursor: own.cursor }
        }
      }
      return node.engine.audit().length === 0
    }),
    { numRuns: 300 },
  )
  t.pass('300 histories agreed')
})
