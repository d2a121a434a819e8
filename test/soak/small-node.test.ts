// Each attack on a limit, at a fortieth of its size. test/measure/attacks.test.ts runs them at full size.
import { test } from 'tap'
import { attackSmallNode } from './small-node.js'

test('a small node counts each attack by its limit, serves others, and gets its memory back', async (t) => {
  // A slow machine must fill the memory before the first keys expire, so the budget is small.
  const flags = ['--max-memory', '4MiB', '--retention-seconds', '3']
  for (const [name, samples] of await attackSmallNode(t, { scale: 0.025, seconds: 0, flags }))
    t.same([...new Set(samples.map(({ status }) => status))], [200], name)
})
