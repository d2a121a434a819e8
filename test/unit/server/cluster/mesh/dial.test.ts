// The rate limit on log entries about refused peers.
import { test } from 'tap'
import { RefusalLog } from '../../../../../src/server/cluster/mesh/links.js'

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
  for (let i = 0; i < 2000; i++) limited.add(`address ${i}`, 'reason', 1)
  limited.add('a', 'reason', 1)
  t.equal(reported.at(-1), 'a', 'the log remembers a bounded number of refusals')
  t.end()
})
