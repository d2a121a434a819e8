// How retained and staged messages share one limit.
import { test } from 'tap'
import { Eviction } from '../../../../src/core/memory/eviction.js'
import { coreDefaults } from '../../../../src/core/options.js'

test('retained messages make room for staged ones, but keep half of the limit', (t) => {
  const measureExcess = (retainedBytes: number, stagedBytes: number): number => {
    const eviction = new Eviction({ ...coreDefaults, retentionBytes: 1000 }, Number.POSITIVE_INFINITY, [])
    eviction.total.bytes = retainedBytes
    eviction.stagedBytes = stagedBytes
    return eviction.excess
  }
  t.equal(measureExcess(900, 300), 200)
  // Staging can exceed its half, because it cannot evict uncommitted records.
  t.equal(measureExcess(900, 2000), 400)
  t.equal(measureExcess(500, 2000), 0)
  t.end()
})
