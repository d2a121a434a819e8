// `carillon start`, which also prints each new record for the longest synchronous part of a save, for the longest step
// of the engine before it is ready (`restore`), and for the longest step afterwards.
import { Command } from 'commander'
import { Engine } from '../../src/core/engine.js'
import { StateJournal } from '../../src/server/node/state-journal.js'
import { addNodeFlags } from '../../src/tools/cli/flags.js'
import { start } from '../../src/tools/cli/start.js'

const longest = { save: 0, restore: 0, step: 0 }

const measure = <Result>(kind: keyof typeof longest, work: () => Result, describe = () => ''): Result => {
  const [startMs, before] = [performance.now(), process.cpuUsage()]
  const result = work()
  const { user, system } = process.cpuUsage(before)
  // Both are upper bounds: the CPU time includes other threads, and the wall-clock time includes other processes.
  const ms = Math.min((user + system) / 1000, performance.now() - startMs)
  if (ms > longest[kind]) console.error(`longest ${kind} ${ms.toFixed(1)} ms${describe()}`)
  longest[kind] = Math.max(longest[kind], ms)
  return result
}

const { save } = StateJournal.prototype
StateJournal.prototype.save = function* () {
  const operations = save.call(this)
  for (;;) {
    const { done, value } = measure('save', () => operations.next())
    if (done) return value
    yield value
  }
}

const { step } = Engine.prototype
Engine.prototype.step = function (input, now) {
  const describe = (): string => `, for ${input.type} with ${this.work} units of work`
  return measure(this.ready ? 'step' : 'restore', () => step.call(this, input, now), describe)
}

await addNodeFlags(new Command('start'))
  .option('--tethered')
  .action((flags) => start(flags))
  .parseAsync(process.argv.slice(3), { from: 'user' })
