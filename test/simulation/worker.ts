import { parentPort } from 'node:worker_threads'
import type { Done, Task } from './jobs.js'
import { loadSubject } from './load-subject.js'

/** One thread: a task in, its verdict out. */
parentPort?.on('message', async ({ twice, mutant, ...options }: Task) => {
  const { simulate } = await loadSubject(mutant)
  const verdict = simulate(options)
  const unsteady = twice && simulate(options).hash !== verdict.hash
  parentPort?.postMessage({ verdict, mutant, unsteady } satisfies Done)
})
