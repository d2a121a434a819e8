import { test } from 'tap'
import type { Effect } from '../../src/core/protocol.js'
import { ResultDelivery } from '../../src/node/result-delivery.js'

test('answers for thousands of polls are spread over several turns of the event loop', async (t) => {
  const failures: Effect[] = []
  const delivery = new ResultDelivery((_, effect) => failures.push(effect))
  const answered: number[] = []
  const polls = (count: number, from: number): readonly object[] =>
    Array.from({ length: count }, (_, i) => ({
      settle: () => {
        answered.push(from + i)
        if (i === 1) throw new Error('of this request')
      },
    }))
  const answer = { messages: [], cursor: '' }
  delivery.answer({ type: 'answer', subscribers: polls(1200, 0), answer })
  delivery.answer({ type: 'answer', subscribers: polls(1200, 10_000), answer })
  delivery.answer({ type: 'answer', subscribers: polls(1, 20_000), answer })
  t.ok(answered.length < 1500)
  t.ok(answered.includes(20_000), 'a single poll does not wait for others')
  while (answered.length < 2401) await new Promise(setImmediate)
  t.equal(new Set(answered).size, 2401)
  t.equal(failures.length, 2, 'one error stops no other response')
})
