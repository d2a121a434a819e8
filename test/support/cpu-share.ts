// Holds processes to a share of the CPU time by stopping and continuing them, as the limit of a container would. That
// makes overload cheap to test.
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'

/** The period of the Linux scheduler's bandwidth control, which Kubernetes uses. */
const periodMs = 100

interface CpuShare {
  readonly cpuShareOf: readonly number[]
  readonly share: number
}

/** Lets these processes run for `share` of the time, until the returned function is called. */
export const limitCpu = (pids: readonly number[], share: number): (() => Promise<void>) => {
  // A thread keeps the rhythm, however busy the test is.
  const thread = new Worker(new URL(import.meta.url), { workerData: { cpuShareOf: pids, share } satisfies CpuShare })
  const ended = once(thread, 'exit')
  return async () => {
    thread.postMessage('end')
    await ended
  }
}

const signalAll = (pids: readonly number[], signal: NodeJS.Signals): void => {
  for (const pid of pids)
    try {
      process.kill(pid, signal)
    } catch {
      // The process has ended.
    }
}

if (!isMainThread && workerData?.cpuShareOf) {
  const { cpuShareOf: pids, share } = workerData as CpuShare
  let isLimited = true
  parentPort?.once('message', () => {
    isLimited = false
  })
  while (isLimited) {
    const startMs = performance.now()
    await sleep(periodMs * share)
    signalAll(pids, 'SIGSTOP')
    // Timers are late on a busy machine, so the pause follows the time for which the processes have really run.
    await sleep(((performance.now() - startMs) * (1 - share)) / share)
    signalAll(pids, 'SIGCONT')
  }
}
