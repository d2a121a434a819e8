import { getPriority, setPriority } from 'node:os'
import { moveTo, shareOut } from './cores.js'
import type { Latencies } from './normal-clients.js'
import { soakSmallNode } from './small-node.js'
import { quantile, soak } from './soak.js'

/** `npm run soak` runs long enough to measure times as well. */

const say = (line: string): void => {
  process.stdout.write(`${line}\n`)
}

/** The number of stretches, their length in seconds, and the number of polls that are abandoned together. */
const [stretches = 4, seconds = 20, polls = 10_000] = process.argv.slice(2).map(Number)

const words = ({ acknowledged, delivered }: Latencies): string =>
  [acknowledged, delivered]
    .map((list) => [0.5, 0.99, 1].map((share) => quantile(list, share).toFixed(1)).join(' / '))
    .join(' ms, ')

// This part comes first, because `soak` assigns cores to this process.
let isFine = true
for (const [name, samples] of await soakSmallNode({ scale: 1, seconds, flags: ['--retention-seconds', '15'] })) {
  const times = samples.map(({ ms }) => ms)
  const p99 = quantile(times, 0.99)
  const failed = samples.filter(({ status }) => status !== 200).length
  say(`small node, ${name}: ${failed} of ${samples.length} requests failed, p99 ${p99.toFixed(1)} ms; at most 50`)
  isFine &&= failed === 0 && p99 <= 50
}

/** Beside floods, p99 may be three times the quiet p99. With costly requests in addition, it may be 50 ms. */
const run = async (isFloodOnly: boolean): Promise<void> => {
  say(isFloodOnly ? 'floods and bad input' : 'the same with costly requests')
  const plan = { stretches, quietSeconds: seconds, attackSeconds: seconds, polls, isFloodOnly, isAlone: true, say }
  const { faults, stretches: all, status } = await soak(plan)
  for (const [i, { quiet, attacked, counts }] of all.entries()) {
    say(`stretch ${i + 1}: acknowledged, delivered (p50 / p99 / max)`)
    say(`  quiet    ${words(quiet)} ms`)
    say(`  attacked ${words(attacked)} ms`)
    say(`  ${JSON.stringify(counts)}`)
  }
  for (const kind of ['acknowledged', 'delivered'] as const) {
    const times = (phase: 'quiet' | 'attacked'): number[] => all.slice(1).flatMap((stretch) => stretch[phase][kind])
    const p99 = quantile(times('attacked'), 0.99)
    const maxMs = isFloodOnly ? 3 * quantile(times('quiet'), 0.99) : 50
    say(`p99 under attack, ${kind}: ${p99.toFixed(1)} ms; at most ${maxMs.toFixed(1)}`)
    isFine &&= p99 <= maxMs
  }
  say(`faults: ${JSON.stringify(faults)}`)
  say(`counted: ${JSON.stringify(status.counters)}`)
  const [first, last] = [all.at(-2)?.memory, all.at(-1)?.memory]
  const grown = first && last ? (last.heapUsed + last.external) / (first.heapUsed + first.external) : 1
  say(`memory after the last stretch by that after the one before: ${grown.toFixed(3)}; at most 1.1`)
  isFine &&= Object.values({ ...faults, errors: faults.errors.length }).every((count) => count === 0) && grown <= 1.1
}

const [cores, priority] = [shareOut(), getPriority()]
await run(true)
// The next run divides the cores again, and its processes inherit the priority.
if (cores) moveTo(`${cores.node},${cores.others}`)
setPriority(priority)
await run(false)
process.exitCode = isFine ? 0 : 1
