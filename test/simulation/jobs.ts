import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import type { Options, Verdict } from './simulate.js'

export interface Task extends Pick<Options, 'seed' | 'profile'> {
  readonly mutant?: string | undefined
  /** Run it a second time, and compare. */
  readonly twice: boolean
}

export interface Done {
  readonly verdict: Verdict
  readonly mutant: string | undefined
  /** The second run went another way. */
  readonly unsteady: boolean
}

const worker = new URL('./worker.js', import.meta.url)

/** One run in twenty is repeated: a difference means that something besides the seed has a say. */
export const tasksFor = (profile: string, from: number, count: number, mutant?: string): Task[] =>
  Array.from({ length: count }, (_, i) => ({ mutant, seed: from + i, profile, twice: (from + i) % 20 === 0 }))

/** Works tasks off in several threads, as fast as they come free, until `on` says that it is enough. */
export const runAll = async (
  tasks: Iterable<Task>,
  on: (done: Done) => unknown,
  jobs = availableParallelism(),
): Promise<void> => {
  const queue = tasks[Symbol.iterator]()
  let enough = false
  const next = (): Task | undefined => {
    const { value, done } = queue.next()
    return done || enough ? undefined : value
  }
  const one = (): Promise<void> =>
    new Promise((resolve, reject) => {
      const thread = new Worker(worker)
      const give = (): void => {
        const task = next()
        if (task) thread.postMessage(task)
        else void thread.terminate().then(() => resolve())
      }
      thread.on('message', (done: Done) => {
        if (!enough) enough = on(done) === 'enough'
        give()
      })
      thread.on('error', reject)
      give()
    })
  await Promise.all(Array.from({ length: jobs }, one))
}
