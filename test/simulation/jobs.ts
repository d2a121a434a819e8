// Runs many seeds in parallel, in worker threads.
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import type { Options, Verdict } from './simulate.js'

export interface Task extends Pick<Options, 'seed' | 'profile'> {
  readonly mutant?: string | undefined
  /** True if the seed runs twice, to check that both runs are the same. */
  readonly twice: boolean
}

export interface TaskResult {
  readonly verdict: Verdict
  readonly mutant: string | undefined
  /** True if the second run differed from the first. */
  readonly isNondeterministic: boolean
}

const worker = new URL('./worker.js', import.meta.url)

/** Returns tasks for consecutive seeds. One in twenty runs twice, to detect any influence other than the seed. */
export const tasksFor = (profile: string, from: number, count: number, mutant?: string): Task[] =>
  Array.from({ length: count }, (_, i) => ({ mutant, seed: from + i, profile, twice: (from + i) % 20 === 0 }))

/** Runs the tasks in `jobs` threads, until all are done or `onResult` returns `stop`. */
export const runAll = async (
  tasks: Iterable<Task>,
  onResult: (done: TaskResult) => unknown,
  jobs = availableParallelism(),
): Promise<void> => {
  const queue = tasks[Symbol.iterator]()
  let isStopped = false
  const next = (): Task | undefined => {
    const { value, done } = queue.next()
    return done || isStopped ? undefined : value
  }
  const runThread = (): Promise<void> =>
    new Promise((resolve, reject) => {
      const thread = new Worker(worker)
      const sendNext = (): void => {
        const task = next()
        if (task) thread.postMessage(task)
        else void thread.terminate().then(() => resolve())
      }
      thread.on('message', (done: TaskResult) => {
        if (!isStopped) isStopped = onResult(done) === 'stop'
        sendNext()
      })
      thread.on('error', reject)
      sendNext()
    })
  await Promise.all(Array.from({ length: jobs }, runThread))
}
