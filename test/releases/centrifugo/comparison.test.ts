// Runs `npm run compare -- centrifugo` and `fleet` briefly. docs/reference/performance.md quotes their results.
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { test } from 'tap'
import { fromRoot } from '../../support/paths.js'

test('the comparison with Centrifugo measures both servers, and neither loses a notification', async (t) => {
  const args = [fromRoot('dist/bench/compare/servers.js'), 'centrifugo', '--warmup', '1', '--duration', '1']
  const { stdout } = await promisify(execFile)(process.execPath, args)
  t.comment(stdout)
  t.match(stdout, /^500 notifications a second: CPU µs per message +\d+\.\d +\d+\.\d$/m)
  t.notMatch(stdout, /NaN/)
  for (const step of ['500 notifications a second', '2,000 notifications a second', 'the same in bursts of 1,000'])
    t.match(stdout, new RegExp(`^${step}: lost deliveries +0\\.0 +0\\.0$`, 'm'))

  // A busy node may replace a cursor position with a newer one. A lost message has an infinite latency.
  const cursors = '1,000 cursor positions a second'
  t.match(stdout, new RegExp(`^${cursors}: latency p50, ms +[\\d.]+ +[\\d.]+$`, 'm'), 'most positions arrive')
  t.match(stdout, new RegExp(`^${cursors}: lost deliveries +[\\d.]+ +[\\d.]+$`, 'm'), 'the others are counted')
})

test('the comparison of fleets delivers positions through both servers', async (t) => {
  const args = [fromRoot('dist/bench/compare/servers.js'), 'fleet', '--warmup', '1', '--duration', '1']
  const { stdout } = await promisify(execFile)(process.execPath, args)
  t.comment(stdout)
  t.notMatch(stdout, /NaN/)
  t.match(stdout, /^1,000 device positions a second: latency p50, ms +[\d.]+ +[\d.]+$/m)
})
