import { test } from 'tap'
import type { Verdict } from '../src/verify/checker/verdict.js'
import { run } from './support/cli.js'
import { compare } from './support/compare.js'
import { foundIn } from './verify/story.js'

// `carillon verify` starts each node with `carillon start`, kills with SIGKILL, and checks what all clients saw.
test('three node processes keep the promises while one is killed under load', async (t) => {
  const flags = '--nodes 3 --faults kill --duration 4 --rate 300 --seed 1 --json'
  const { code, stdout, stderr } = await run(['verify', ...flags.split(' ')])
  t.equal(code, 0, 'the command succeeds', { stderr })
  const verdict: Verdict = JSON.parse(stdout)
  t.strictSame(foundIn(verdict), {}, 'no promise is broken')
  t.equal(verdict.complete, true)
  compare(t, verdict.faults['kill'] ?? 0, '>', 0, 'a node was killed')
  compare(t, verdict.counts['acknowledged'] ?? 0, '>', 0, 'messages were published')
})
