// Measures the load of this process: the share of the time in which its event loop has work, whether it gets a CPU or
// not. The cause of a shortage does not matter. A container's CPU limit and other processes raise the load alike.
import { performance } from 'node:perf_hooks'
import { tryRead } from './system-file.js'

/** Totals since the start of the thread, in milliseconds. */
export interface ThreadTimes {
  /** The time that the event loop has spent outside and inside its wait for events. */
  readonly activeMs: number
  readonly idleMs: number
  /**
   * The time that the thread has run or waited for a CPU, or 0 if the system does not say. The event loop counts the
   * wait after a wake-up as idle, so this shows sooner that the cores are crowded.
   */
  readonly runnableMs: number
}

export const readThreadTimes = (read = tryRead): ThreadTimes => {
  const { active, idle } = performance.eventLoopUtilization()
  const [runningNs = 0, waitingNs = 0] = read('/proc/thread-self/schedstat').split(' ').map(Number)
  return { activeMs: active, idleMs: idle, runnableMs: (runningNs + waitingNs) / 1e6 }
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
    const busyMs = Math.max(activeMs, now.runnableMs - before.runnableMs)
    return elapsedMs > 0 ? Math.min(1, busyMs / elapsedMs) : 0
  }
}
