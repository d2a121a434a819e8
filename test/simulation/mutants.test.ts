// Checks that each mutant is caught by the scenario or the seed that it names, and that these pass without it.
import { test } from 'tap'
import { createTypeCheck } from '../mutation/type-errors.js'
import { fromRoot } from '../support/paths.js'
import { runAll, type Task, type TaskResult, tasksFor } from './jobs.js'
import { loadSubject, mutatedSources } from './load-subject.js'
import { mutants } from './mutants/index.js'

/**
 * A change to the simulator or the core changes the run of each seed. If a mutant's seed no longer catches it, this
 * many other seeds are tried.
 */
const searchedSeeds = 200

const all = Object.entries(mutants)

test('scenarios catch their mutants, and pass without them', async (t) => {
  const intact = await loadSubject(undefined)
  for (const caughtBy of new Set(all.map(([, { caughtBy }]) => caughtBy)))
    if (typeof caughtBy === 'string') t.equal(intact.scenarios[caughtBy].run(), undefined, `${caughtBy} passes`)
  for (const [name, { caughtBy }] of all) {
    if (typeof caughtBy !== 'string') continue
    const { scenarios } = await loadSubject(name)
    const failure = scenarios[caughtBy].run()
    t.ok(failure, `${name}: ${failure ?? 'not caught'}`)
  }
})

/** The compiler's codes for a name, a property or an export that does not exist, and for a missing argument. */
const typingErrors = [2304, 2305, 2339, 2551, 2552, 2554]

test('no mutant is caught merely because of a typing error', (t) => {
  const check = createTypeCheck(fromRoot('tsconfig.json'))
  const findErrors = (sources: ReadonlyMap<string, string>) =>
    check(sources)
      .filter(({ code }) => typingErrors.includes(code))
      .map(({ file, messageText }) => [file?.fileName, messageText])
  // Starting the compiler takes long. So the mutants of a single file are checked together, as copies beside that file.
  const copies = new Map<string, string>()
  for (const [name] of all) {
    const changed = mutatedSources(name)
    if (changed.size > 1) t.strictSame(findErrors(changed), [], name)
    else for (const [path, text] of changed) copies.set(path.replace(/ts$/, `${name}.ts`), text)
  }
  t.strictSame(findErrors(copies), [], `${copies.size} mutants of a single file`)
  t.end()
})

/** True if this run has failed the check that its mutant names. */
const isCaught = ({ mutant, verdict }: TaskResult): boolean =>
  all.some(([name, { caughtBy }]) => name === mutant && verdict.rule === caughtBy[2])

/** Returns the first of these runs that catches its mutant. */
const search = async (tasks: readonly Task[]): Promise<TaskResult | undefined> => {
  let found: TaskResult | undefined
  await runAll(tasks, (done) => {
    if (isCaught(done)) found = done
    return found && 'stop'
  })
  return found
}

test('seeds catch their mutants, and pass without them', async (t) => {
  const named = all.flatMap(([mutant, { caughtBy }]) =>
    typeof caughtBy === 'string' ? [] : [{ mutant, profile: caughtBy[0], seed: caughtBy[1], twice: false }],
  )
  const caught = new Map<string | undefined, TaskResult>()
  await runAll(named, (done) => {
    if (isCaught(done)) caught.set(done.mutant, done)
  })
  const controls = new Map<string, Task>()
  for (const { mutant, profile } of named) {
    const found = caught.get(mutant) ?? (await search(tasksFor(profile, 1, searchedSeeds, mutant)))
    t.ok(found, `${mutant}: ${found?.verdict.rule ?? `no seed of ${profile} catches it: write a scenario for it`}`)
    if (!found) continue
    const { seed } = found.verdict
    if (!caught.has(mutant)) t.comment(`update the mutant ${mutant}: it is now caught by seed ${seed}`)
    controls.set(`${profile} ${seed}`, { profile, seed, twice: false })
  }
  // A mutant counts as caught only if its edit is the cause of the failure.
  await runAll(controls.values(), ({ verdict: { profile, seed, message } }) => {
    t.equal(message, undefined, `${profile} ${seed} passes without a mutant`)
  })
})
