// The rate limit on log entries about refused peers.
import { test } from 'tap'
import { RefusalLog, refusalLogLimits } from '../../../../../src/server/cluster/mesh/refusal-log.js'

test('a refusal is reported once per interval for each address and reason', (t) => {
  const reported: unknown[] = []
  const limited = new RefusalLog(60_000, (report) => reported.push(report.detail?.['address']))
  for (const address of ['a', 'b', 'a']) limited.add(address, 'reason', 1)
  limited.add('a', 'another reason', 1)
  t.strictSame(reported, ['a', 'b', 'a'])
  t.equal(limited.count, 4)
  const unlimited = new RefusalLog(0, (report) => reported.push(report.event))
  for (let i = 0; i < 2; i++) unlimited.add('c', 'reason', 1)
  t.equal(reported.length, 5)
  t.end()
})

test('a stranger floods the log neither with many reasons nor from many addresses', (t) => {
  let entries = 0
  const log = new RefusalLog(60_000, () => entries++)
  for (let i = 0; i < 500; i++) log.add('a', `it speaks protocol ${i}`, 1)
  t.equal(entries, refusalLogLimits.perAddress)
  for (let i = 0; i < 5000; i++) log.add(`address ${i}`, 'reason', 1)
  t.equal(entries, refusalLogLimits.total)
  t.equal(log.count, 5500)
  t.end()
})
