// Runs each comparison of `npm run compare` that needs no other server, briefly. The manual quotes their results.
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { test } from 'tap'
import { fromRoot } from '../support/paths.js'

for (const name of ['ws', 'tokens', 'workers'])
  test(`the comparison "${name}" measures both servers`, async (t) => {
    const args = [fromRoot('dist/bench/compare/servers.js'), name, '--warmup', '0', '--duration', '3']
    const { stdout } = await promisify(execFile)(process.execPath, args)
    t.comment(stdout)
    t.match(stdout, /\d\.\d +\d+\.\d$/m)
    t.notMatch(stdout, /NaN/)
  })
