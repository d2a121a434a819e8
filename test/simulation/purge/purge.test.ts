// Runs the simulation of purges. `CARILLON_PURGE_SEEDS` sets how many seeds run, beginning with `CARILLON_TEST_SEED`.
import { test } from 'tap'
import { seed } from '../../support/seed.js'
import { simulatePurges } from './simulate-purges.js'

const count = Number(process.env['CARILLON_PURGE_SEEDS'] ?? 40)

test('purged messages never come back, and all others stay, through crashes, partitions, stale files and changes of retention', (t) => {
  const failures = Array.from({ length: count }, (_, i) => simulatePurges(seed + i) ?? []).flat()
  t.strictSame(failures, [], `${count} seeds`)
  t.end()
})
