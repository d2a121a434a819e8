// What a node counts for its metrics, and what it tells of errors.
import { test } from 'tap'
import { Results } from '../../../src/core/results.js'
import type { Effect } from '../../../src/core/step.js'
import { message, SingleNode } from '../../support/single-node.js'

test('deliveries are counted for each subscriber, and those to push connections once more on their own', (t) => {
  const node = new SingleNode()
  node.publish(message('a', 1))
  for (let n = 0; n < 2; n++) node.poll('now', ['a'])
  node.poll('now', ['a'], { isPush: true })
  node.publish([2, 3].map((text) => message('a', text)))
  node.poll('earliest', ['a'])
  t.match(node.engine.status(node.now).counters, { delivered: 9, delivered_to_streams: 2 })
  t.end()
})

test('each successful publish is timed, and counts as a duplicate only if it repeats a message', (t) => {
  const node = new SingleNode()
  for (const key of 'abca') node.publish(message('a', 1, { key }))
  node.publish(message('a', 1), { minReplicas: 2 })
  const { counters, times } = node.engine.status(node.now)
  t.equal(counters['duplicates'], 1)
  t.equal(times.publish.counts[0], 4)
  t.end()
})

test('gaps are counted in total and by their reason', (t) => {
  const results = new Results(() => {})
  for (const reason of [undefined, 'evicted', 'log_replaced', 'unknown_cursor', 'unknown_cursor'] as const)
    results.buildDelivery([], '', reason)
  t.match(results.counters, { gaps: 4, gaps_log_replaced: 1, gaps_unknown_cursor: 2 })
  t.end()
})

test('a contained error is reported with its stack, or as text if it is no Error', (t) => {
  const effects: Effect[] = []
  const results = new Results((effect) => effects.push(effect))
  const error = new Error('a bug')
  for (const thrown of [error, 'a text']) results.reportInternalError(thrown)
  t.strictSame(
    effects.map((effect) => effect.type === 'report' && effect.report.detail),
    [{ error: error.stack }, { error: 'a text' }],
  )
  t.end()
})

test('the refusal of a batch names its faulty messages, and other refusals have no such list', (t) => {
  const node = new SingleNode()
  node.publish(message('a', 1, { key: 'k', digest: 'one' }))
  const conflict = message('a', 2, { key: 'k', digest: 'two' })
  t.match(node.publish([message('a', 0), conflict])?.errors, [{ index: 1, code: 'key_conflict' }])
  t.equal('errors' in (node.publish(conflict) ?? {}), false)
  t.end()
})
