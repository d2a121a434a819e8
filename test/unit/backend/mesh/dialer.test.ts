// The delays between attempts to restore a link.
import { test } from 'tap'
import { delayMs } from '../../../../src/backend/mesh/dialer.js'
import { peerDefaults } from '../../../../src/backend/mesh/limits.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { compare } from '../../../support/compare.js'

test('a lost link is redialled twice quickly, and then with exponential backoff and jitter', (t) => {
  const delays = (chance: number): number[] => [0, 1, 2, 3, 4, 20, 2000].map((n) => delayMs(n, peerDefaults, chance))
  t.strictSame(delays(0), [0, 60, 75, 150, 300, 500, 500])
  t.strictSame(delays(1), [10, 100, 150, 300, 600, 1000, 1000])
  compare(
    t,
    peerDefaults.dialMaxMs,
    '<=',
    coreDefaults.bootstrapMs / 2,
    'a restarted node is found while it still waits',
  )
  t.end()
})
