// 100,000 last values through rolling restarts. Smaller versions are in test/slow-unit and test/process.
import { test } from 'tap'
import { rollValues } from '../scenarios/support/last-value-cluster.js'
import { rollProcesses } from '../support/last-value-processes.js'
import { isLong } from './form.js'

test('last values survive rolling restarts of real nodes', (t) => rollProcesses(t, 100_000, isLong ? 2 : 1))

// Each round adds three origins, so cursors that kept them would exceed the bound in the fourth.
const rounds = isLong ? 100 : 8

test(`last values survive ${rounds} rolling restarts in virtual time, and cursors stay short`, (t) => {
  const { origins, ...rest } = rollValues(100_000, rounds, 20_000)
  t.strictSame(rest, { complete: [true, true, true], repeated: 0, broken: [] })
  t.ok(origins <= 12, `at most ${origins} origins in a cursor or id`)
  t.end()
})
