// Runs a fixed number of seeds of the profiles, beginning with `CARILLON_TEST_SEED`, and the seeds that once failed.
import { test } from 'tap'
import { seed as firstSeed } from '../support/seed.js'
import { runAll, type Task, type TaskResult, tasksFor } from './jobs.js'
import { mutants } from './mutants/index.js'
import { countSeeds } from './seed-ranges.js'

/** How many consecutive seeds run with each profile in the suite `seeds`. */
const shares: readonly (readonly [profile: string, count: number])[] = [
  ['swarm', 50],
  ['crashes', 30],
  ['cuts', 20],
  ['dense', 25],
  ['messages', 25],
  ['tiny', 25],
  ['clocks', 20],
  ['clocksback', 10],
  ['blackout', 10],
  ['retention', 10],
  ['calm', 10],
  ['keys', 20],
  ['conflicts', 10],
  ['cables', 10],
  ['suspend', 10],
  ['names', 10],
  ['lives', 3],
  ['observers', 20],
  ['manyobservers', 3],
  ['partitions', 20],
  ['restarts', 20],
  ['histories', 20],
  ['replacements', 15],
  ['resizes', 15],
  ['producers', 25],
  ['windows', 10],
  ['crowded', 10],
  ['staging', 20],
  ['staginglasting', 4],
  ['features', 20],
  ['ephemeral', 10],
  ['lasting', 10],
  ['lastingsplits', 8],
  ['lastinghistories', 4],
  ['statefiles', 8],
  ['ages', 4],
  ['agesshort', 3],
  ['agesrestarts', 2],
  ['centrifugo', 10],
  ['centrifugocalm', 4],
  ['centrifugosplits', 10],
  ['centrifugoquiet', 4],
  ['occupancy', 6],
  ['presence', 8],
  ['presencesplits', 8],
  ['ghosts', 20],
  ['weak', 10],
  ['weakswarm', 10],
]

test('no seed violates a guarantee', async (t) => {
  const tasks: Task[] = shares.flatMap(([profile, count]) => tasksFor(profile, firstSeed, countSeeds(count)))
  // Each of these seeds fails without some rule of the core.
  for (const { caughtBy } of Object.values(mutants)) {
    if (typeof caughtBy === 'string') continue
    const [profile, seed] = caughtBy
    const isListed = tasks.some((task) => task.profile === profile && task.seed === seed)
    if (!isListed) tasks.push(...tasksFor(profile, seed, 1))
  }
  let runs = 0
  const on = ({ verdict, isNondeterministic }: TaskResult): undefined => {
    runs++
    const { profile, seed, message } = verdict
    const again = `npm run simulate -- --profile ${profile} --seed ${seed} --trace`
    if (message !== undefined) t.fail(`${message} (${again})`)
    if (isNondeterministic) t.fail(`two runs of the same seed differ (${again})`)
  }
  await runAll(tasks, on, 2)
  t.equal(runs, tasks.length, `${runs} seeds were run`)
})
