// Measures the load of this process: the share of the time in which its event loop has work, whether it gets a CPU or
// not. The cause of a shortage does not matter. A container's CPU limit and other processes raise the load alike.
import { performance } from 'node:perf_hooks'
import { tryRead } from './system-file.js'

/**
 * Waiting for a CPU counts this many times as much as running. It shows that other processes are short of time too,
 * such as a proxy or the other workers, and each write of this process causes work for them.
 */
const waitingWeight = 2

/** Totals since the start of the thread, in milliseconds. */
export interface ThreadTimes {
  /** The time that the event loop has spent outside and inside its wait for events. */
  readonly activeMs: number
  readonly idleMs: number
  /** The time that the thread has run, and has waited for a CPU. Both are 0 if the system does not report them. */
  readonly runningMs: number
  readonly waitingMs: number
}

export const readThreadTimes = (read = tryRead): ThreadTimes => {
  const { active, idle } = performance.eventLoopUtilization()
  const [runningNs = 0, waitingNs = 0] = read('/proc/thread-self/schedstat').split(' ').map(Number)
  return { activeMs: active, idleMs: idle, runningMs: runningNs / 1e6, waitingMs: waitingNs / 1e6 }
}

export class LoadMeter {
  #previous: ThreadTimes

  constructor(private readonly readTimes: () => ThreadTimes = readThreadTimes) {
    this.#previous = readTimes()
  }

  /** Returns the load since the previous call, from 0 to 1. */
  measure(): number {
    const before = this.#previous
    const now = this.readTimes()
    this.#previous = now

    const activeMs = now.activeMs - before.activeMs
    const elapsedMs = activeMs + now.idleMs - before.idleMs
    // The event loop counts the wait for a CPU after a wake-up as idle, so the scheduler shows crowded cores sooner.
    const runnableMs = now.runningMs - before.runningMs + waitingWeight * (now.waitingMs - before.waitingMs)
    const busyMs = Math.max(activeMs, runnableMs)
    return elapsedMs > 0 ? Math.min(1, busyMs / elapsedMs) : 0
  }
}
