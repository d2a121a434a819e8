// Holds processes to a share of the CPU time by stopping and continuing them, as the limit of a container would. That
// makes overload cheap to test.
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { isMainThread, parentPort, Worker, workerData } from 'node:worker_threads'

/** The period of the Linux scheduler's bandwidth control, which Kubernetes uses. */
const periodMs = 100

interface CpuShare {
  readonly cpuShareOf: readonly (readonly number[])[]
  readonly share: number
}

/**
 * Lets each group of processes run for `share` of the time, until the returned function is called. The groups take
 * turns, so that they do not compete for cores.
 */
export const limitCpu = (groups: CpuShare['cpuShareOf'], share: number): (() => Promise<void>) => {
  // A thread keeps the rhythm, however busy the test is.
  const thread = new Worker(new URL(import.meta.url), { workerData: { cpuShareOf: groups, share } satisfies CpuShare })
  const ended = once(thread, 'exit')
  return async () => {
    thread.postMessage('end')
    await ended
  }
}

/** Returns the CPU time that a process has used, in milliseconds. Linux counts it in hundredths of a second. */
export const cpuMsOf = (pid: number): number => {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]?.split(' ').slice(11) ?? []
  return 10 * (Number(user) + Number(system))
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
  const { cpuShareOf: groups, share } = workerData as CpuShare
  let isLimited = true
  parentPort?.once('message', () => {
    isLimited = false
  })
  signalAll(groups.flat(), 'SIGSTOP')
  while (isLimited)
    for (const pids of groups) {
      const startMs = performance.now()
      signalAll(pids, 'SIGCONT')
      await sleep(periodMs * share)
      signalAll(pids, 'SIGSTOP')
      // Timers are late on a busy machine, so the pause follows the time for which the processes have really run.
      await sleep((performance.now() - startMs) * (1 / share / groups.length - 1))
    }
  signalAll(groups.flat(), 'SIGCONT')
}
