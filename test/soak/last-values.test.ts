// 100,000 last values through rolling restarts. Smaller versions are in test/core and test/process.
import { test } from 'tap'
import { rollProcesses } from '../support/last-value-processes.js'
import { rollValues } from '../unit/core/channels/last-value-cluster.js'

test('two rolling restarts of real nodes', (t) => rollProcesses(t, 100_000, 2))

test('100 rolling restarts in virtual time', (t) => {
  const { origins, ...rest } = rollValues(100_000, 100, 20_000)
  t.strictSame(rest, { complete: [true, true, true], repeated: 0, broken: [] })
  t.ok(origins <= 12, `at most ${origins} origins in a cursor or id`)
  t.end()
})
