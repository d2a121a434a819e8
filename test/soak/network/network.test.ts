// Runs `verify` on nodes in network namespaces, whose packets the kernel drops or rejects.
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { test } from 'tap'
import { formatVerdict } from '../../../src/tools/cli/verify.js'
import type { Verdict } from '../../../src/tools/verify/checker/verdict.js'
import { requirePackage } from '../../interop/debian.js'
import { compare } from '../../support/compare.js'
import { carillon as program } from '../../support/paths.js'
import { seed } from '../../support/seed.js'
import { foundIn } from '../../unit/tools/verify/story.js'
import { chooseCases, chooseMinutes } from '../form.js'
import type { NetworkRun } from './run.js'

/** The length of each run, without start and final reads. It is halved, so that three fit the timeout of this file. */
const seconds = (60 * chooseMinutes(1.5)) / 2

/** Users other than root get the permissions that this needs within a user namespace, where the system allows that. */
const isolate = ['unshare', ...(process.getuid?.() === 0 ? [] : ['--map-root-user']), '--net', '--mount']

for (const name of ['iproute2', 'nftables']) requirePackage(name)

const verdictOf = async (run: NetworkRun): Promise<Verdict> => {
  const driver = fileURLToPath(new URL('./run.js', import.meta.url))
  const [command = '', ...args] = [...isolate, process.execPath, driver, JSON.stringify(run)]
  const child = spawn(command, args, { stdio: ['ignore', 'pipe', 'pipe'] })
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr)])
  if (output === '') throw new Error(`the run ended without a verdict: ${errors}`)
  return JSON.parse(output)
}

const runs = [
  { nodes: 3, losesPower: false, clockMinutes: 2 },
  { nodes: 3, losesPower: true, clockMinutes: 0, hasObservers: true },
  { nodes: 5, losesPower: true, clockMinutes: 2 },
]

for (const each of chooseCases(runs)) {
  test(`${each.nodes} members${each.hasObservers ? ' with observers' : ''} survive all faults`, async (t) => {
    const dir = t.testdir()
    const verdict = await verdictOf({
      ...each,
      program,
      seed: `${seed}`,
      seconds,
      history: join(dir, 'history.ndjson'),
    })
    const lines = formatVerdict(verdict).join('\n')
    // The summary of a test run repeats only this line.
    const first = verdict.rows.flatMap(({ examples }) => examples.slice(0, 1).map(({ what }) => what))
    t.same(foundIn(verdict), {}, first.join('; ') || 'no violations')
    compare(t, Object.keys(verdict.faults).length, '>', 0, 'there were faults')
    t.comment(lines)
  })
}
