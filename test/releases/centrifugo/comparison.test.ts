// Runs `npm run compare -- centrifugo` briefly. docs/getting-started/comparison.md quotes its results.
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
  // A lost message has an infinite latency. Cursor positions are ephemeral, so a busy machine may lose some.
  t.notMatch(stdout.replace(/^.*cursor positions a second: latency p99.*$/m, ''), /Infinity/)
})
