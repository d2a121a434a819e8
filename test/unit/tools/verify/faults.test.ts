import { test } from 'tap'
import { type FaultKind, faultKinds, type PlannedFault, planFaults } from '../../../../src/tools/verify/faults.js'
import { Prng } from '../../../../src/tools/verify/prng.js'

const plans = (count: number, kinds: readonly FaultKind[] = faultKinds): PlannedFault<string>[][] => {
  const nodes = Array.from({ length: count }, (_, i) => `node-${i}`)
  return Array.from({ length: 500 }, (_, seed) => planFaults(nodes, { kinds, random: new Prng(`${seed}`) }))
}

const overlap = ([first, second]: readonly PlannedFault<string>[]): boolean =>
  first !== undefined && second !== undefined && second.afterMs > 0 && second.afterMs < first.lastsMs

test('faults overlap, and leave one node that has everything', (t) => {
  for (const count of [3, 5]) {
    const all = plans(count)
    t.ok(all.some(overlap), `a fault begins while another one lasts, with ${count} nodes`)
    t.equal(Math.max(...all.map((strikes) => strikes.length)), count - 1)
    for (const strikes of all) {
      if (new Set(strikes.map(({ node }) => node)).size < strikes.length) t.fail('a node is struck twice')
      if (strikes.filter(({ kind }) => kind === 'cut').length > 1) t.fail('two simultaneous cuts')
    }
  }
  t.end()
})

test('a cluster of one or two nodes gets one fault at a time', (t) => {
  for (const count of [1, 2]) t.ok(plans(count).every((strikes) => strikes.length === 1))
  t.ok(plans(4, ['cut']).every((strikes) => strikes.length === 1))
  t.end()
})

test('faults do not overlap if the user forbids it, and only a kill may take no time', (t) => {
  const plan = (seed: number) =>
    planFaults([...'abc'], { kinds: faultKinds, random: new Prng(`${seed}`), mayOverlap: false })
  t.equal(Array.from({ length: 50 }, (_, seed) => plan(seed)).flat().length, 50)
  const instant = plans(3)
    .flat()
    .filter(({ lastsMs }) => lastsMs === 0)
  t.strictSame([...new Set(instant.map(({ kind }) => kind))], ['kill'])
  t.end()
})
