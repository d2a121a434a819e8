import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import tap, { test } from 'tap'
import { formatVerdict, planOwnNodes } from '../../src/tools/cli/verify.js'
import { readHistory } from '../../src/tools/verify/checker/history.js'
import { checkHistory } from '../../src/tools/verify/checker/verdict.js'
import { faultKinds } from '../../src/tools/verify/faults.js'
import { type RunProgress, verify } from '../../src/tools/verify/run.js'
import { compare } from '../support/compare.js'
import { carillon as command } from '../support/paths.js'
import { seed } from '../support/seed.js'
import { foundIn } from '../unit/tools/verify/story.js'

test(`every guarantee holds while real processes are killed, paused and partitioned (seed ${seed})`, async (t) => {
  const dir = tap.testdir()
  const history = join(dir, 'history.ndjson')
  const progress: RunProgress[] = []
  const verdict = await verify({
    ...{
      nodes: await planOwnNodes({ members: 3, observers: 0, areCut: true }, [command, 'start']),
      tenant: 'main',
      seed: `${seed}`,
      faults: faultKinds,
      history,
    },
    // No member leaves the room in the last 12 s, and a failover can delay a member's first leave until 16 s have passed.
    ...{ durationMs: 35_000, rate: 1000, channels: 20, subscribers: 8, publishers: 8 },
    signal: new AbortController().signal,
    onProgress: (each) => progress.push(each),
  })
  const summary = formatVerdict(verdict).join('\n')
  t.strictSame(foundIn(verdict), {}, summary)
  compare(t, Object.keys(verdict.faults).length, '>', 0, 'there were faults')
  t.ok(
    ['byPattern', 'shared', 'leaves'].every((name) => verdict.counts[name]),
    'and all features were used',
  )
  t.strictSame(checkHistory(readHistory(await readFile(history, 'utf8'))), verdict, 'its history says the same')
  t.match(progress.at(-1), { phase: 'draining', share: 1 })
  t.comment(summary)
})

test('verify detects a node that drops room members during a page reload', async (t) => {
  const program = [command, 'start', '--presence-grace', '0.5']
  const verdict = await verify({
    nodes: await planOwnNodes({ members: 1, observers: 0, areCut: false }, program),
    ...{
      tenant: 'main',
      seed: '1',
      faults: [],
      durationMs: 10_000,
      rate: 5,
      channels: 1,
      subscribers: 1,
      publishers: 1,
    },
    signal: new AbortController().signal,
  })
  t.strictSame(Object.keys(foundIn(verdict)), ['false leave'])
})
