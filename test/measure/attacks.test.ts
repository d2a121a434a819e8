// Measures the latency of normal clients while their node is attacked. The goals for p99 are three times the quiet p99
// beside floods, and 50 ms beside the other attacks.
import { getPriority, setPriority } from 'node:os'
import { test } from 'tap'
import { attackNode, bytesInUse, quantile } from '../soak/attacked-node.js'
import { moveTo, shareOut } from '../soak/cores.js'
import type { Latencies } from '../soak/normal-clients.js'
import { attackSmallNode } from '../soak/small-node.js'
import { compare } from '../support/compare.js'

const seconds = 20
const plan = { stretches: 4, quietSeconds: seconds, attackSeconds: seconds, polls: 10_000, isAlone: true }

const formatLatencies = ({ acknowledged, delivered }: Latencies): string =>
  [acknowledged, delivered]
    .map((list) => [0.5, 0.99, 1].map((share) => quantile(list, share).toFixed(1)).join(' / '))
    .join(' ms, ')

test('a small node serves a normal client beside each attack on a limit', async (t) => {
  for (const [name, samples] of await attackSmallNode(t, { scale: 1, seconds, flags: ['--retention-seconds', '15'] })) {
    const times = samples.map(({ ms }) => ms)
    t.comment(`${name}: p99 of ${samples.length} requests ${quantile(times, 0.99).toFixed(1)} ms`)
    t.same([...new Set(samples.map(({ status }) => status))], [200], name)
  }
})

for (const isFloodOnly of [true, false])
  test(`normal clients lose nothing beside floods and ${isFloodOnly ? 'bad input' : 'costly requests'}`, async (t) => {
    // The run changes the cores and the priority of this process, and the processes of the next run would inherit them.
    const [cores, priority] = [shareOut(), getPriority()]
    t.teardown(() => {
      if (cores) moveTo(`${cores.node},${cores.others}`)
      setPriority(priority)
    })
    const { faults, stretches, status } = await attackNode(t, { ...plan, isFloodOnly })
    for (const [i, { quiet, attacked, counts }] of stretches.entries()) {
      t.comment(`stretch ${i + 1}: acknowledged, delivered (p50 / p99 / max)`)
      t.comment(`  quiet    ${formatLatencies(quiet)} ms`)
      t.comment(`  attacked ${formatLatencies(attacked)} ms`)
      t.comment(`  ${JSON.stringify(counts)}`)
    }
    for (const kind of ['acknowledged', 'delivered'] as const) {
      const [quiet, attacked] = (['quiet', 'attacked'] as const).map((phase) => {
        const times = stretches.slice(1).flatMap((stretch) => stretch[phase][kind])
        return quantile(times, 0.99).toFixed(1)
      })
      t.comment(`p99 until ${kind}: ${quiet} ms when quiet, ${attacked} ms under attack`)
    }
    t.comment(`counters: ${JSON.stringify(status.counters)}`)
    t.same(faults, { lost: 0, repeated: 0, reordered: 0, evicted: 0, errors: [] })
    const [before = 0, after = 0] = stretches.slice(-2).map(({ memory }) => bytesInUse(memory))
    compare(t, after, '<=', 1.1 * before, 'the memory has stopped growing')
  })
