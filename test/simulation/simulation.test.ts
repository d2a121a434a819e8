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
  ['majority', 20],
  ['majorityswarm', 10],
  ['majorityrestarts', 20],
  ['producers', 25],
  ['crowded', 10],
  ['merges', 20],
  ['mergeslasting', 4],
  ['features', 20],
  ['featuresmajority', 5],
  ['ephemeral', 10],
  ['ephemeralmajority', 3],
  ['lasting', 10],
  ['lastingsplits', 8],
  ['lastingmajority', 4],
  ['statefiles', 8],
  ['statefilesmajority', 4],
  ['ages', 4],
  ['agesshort', 3],
  ['agesrestarts', 2],
  ['centrifugo', 10],
  ['centrifugocalm', 4],
  ['centrifugosplits', 10],
  ['centrifugoquiet', 4],
  ['centrifugomajority', 4],
  ['occupancy', 6],
  ['occupancymajority', 3],
  ['presence', 8],
  ['presencesplits', 8],
  ['ghosts', 20],
  ['weak', 10],
  ['weakmajority', 5],
  ['weakswarm', 10],
]

test('no seed violates a guarantee', async (t) => {
  const tasks: Task[] = shares.flatMap(([profile, count]) => tasksFor(profile, firstSeed, countSeeds(count)))
  // An observer changes sides in a partition, and drops a message that it has delivered to other subscribers.
  tasks.push(...tasksFor('agesshort', 940_018, 1))
  // A subscriber has read all of a log that was discarded early, and resumes at a node that joined afterwards.
  tasks.push(...tasksFor('lives', 9_600_004, 1))
  // A joining node gives up on a view change that a weak member has delayed.
  tasks.push(...tasksFor('weakmajority', 9_700_008, 1))
  // A node evicts a retry in the step that accepts it. The first attempt went to a paused node.
  tasks.push(...tasksFor('weakswarm', 920_004, 1))
  // All ready nodes crash, but a member that was paused before it became ready survives.
  tasks.push(...tasksFor('producers', 930_006, 1))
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
