import { test } from 'tap'
import { Share } from '../../../../src/core/memory/share.js'
import { Prng } from '../../../../src/tools/verify/prng.js'

test('the largest holder of the largest part is found after any series of changes', (t) => {
  const prng = new Prng('shares')
  const whole = new Share<number>()
  const parts = Array.from({ length: 5 }, () => new Share(whole))
  const leaves = Array.from({ length: 100 }, (_, i) => new Share(parts[i % parts.length], i))
  const most = (shares: readonly Share<number>[]): number => Math.max(...shares.map(({ amount }) => amount))
  let wrong = 0
  for (let i = 0; i < 20_000; i++) {
    const leaf = prng.chance(0.3) ? (leaves[whole.largest ?? 0] as Share<number>) : prng.pick(leaves)
    const released = prng.chance(0.5) ? leaf.amount : Math.ceil(leaf.amount / 3)
    leaf.add(released > 0 && prng.chance(0.6) ? -released : prng.integer(1, 100))
    const found = leaves[whole.largest ?? 0]
    if (found?.parent?.amount !== most(parts)) wrong++
    if (found?.amount !== most(leaves.filter((each) => each.parent === found?.parent))) wrong++
  }
  t.equal(wrong, 0)
  for (const leaf of leaves) if (leaf.amount > 0) leaf.add(-leaf.amount)
  t.equal(whole.amount, 0)
  t.equal(whole.largest, undefined)
  t.end()
})
