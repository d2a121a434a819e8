// A worker thread of `jobs.ts`. It receives a task, runs its seed, and sends the verdict back.
import { parentPort } from 'node:worker_threads'
import type { Task, TaskResult } from './jobs.js'
import { loadSubject } from './load-subject.js'

parentPort?.on('message', async ({ twice, mutant, ...options }: Task) => {
  const { simulate } = await loadSubject(mutant)
  const verdict = simulate(options)
  const isNondeterministic = twice && simulate(options).hash !== verdict.hash
  parentPort?.postMessage({ verdict, mutant, isNondeterministic } satisfies TaskResult)
})
