// A queue that limits how many tasks run at the same time, in total and for each group, such as a client or database.

import { SharedLimit } from '../../shared/quota.js'

/** The error of a task that was not queued, because the queue or its group's share of the queue is full. */
export class QueueFullError extends Error {
  constructor() {
    super('the queue is full')
  }
}

/**
 * A pool of slots for tasks. A group of tasks, such as those of one client, gets another slot only while it holds fewer
 * slots than are still free. So no group gets more than half of the pool.
 */
class Slots {
  #free: number
  /**
   * Counts how many task slots each group (a client or a database) holds. The counter has no total limit of its own,
   * because one task can belong to several groups, and is then counted several times.
   */
  readonly #used = new SharedLimit(Number.POSITIVE_INFINITY, 1)

  constructor(count: number) {
    this.#free = count
  }

  /**
   * Reserves one concurrency slot for a task, and charges it to each of the task's groups (such as its client and its
   * database). Returns false if any of these groups already holds its fair share of the slots.
   */
  tryAcquire(groups: readonly string[]): boolean {
    if (this.#free === 0 || groups.some((group) => this.#used.usedBy(group) >= this.#free)) return false
    this.#free--
    for (const group of groups) this.#used.add(group, 1)
    return true
  }

  release(groups: readonly string[]): void {
    this.#free++
    for (const group of groups) this.#used.add(group, -1)
  }
}

interface QueuedTask {
  readonly groups: readonly string[]
  readonly start: () => void
}

/**
 * Runs a limited number of tasks at the same time, in order of arrival. A task waits while its group, such as its
 * client or database, has used up its share of the slots. Tasks of other groups may overtake it, so a slow group delays
 * only itself.
 */
export class FairQueue {
  readonly #running: Slots
  readonly #all: Slots
  readonly #waiting = new Set<QueuedTask>()

  /**
   * Creates a queue that runs at most `maxRunning` tasks at a time, and holds at most `maxTasks` running and waiting
   * tasks.
   */
  constructor(maxRunning: number, maxTasks: number) {
    this.#running = new Slots(maxRunning)
    this.#all = new Slots(maxTasks)
  }

  /**
   * Runs a task when a slot is free. Rejects with QueueFullError if the queue is full, and with the signal's reason if
   * the signal aborts.
   */
  async run<T>(groups: readonly string[], signal: AbortSignal, task: () => Promise<T>): Promise<T> {
    if (!this.#all.tryAcquire(groups)) throw new QueueFullError()
    try {
      if (!this.#running.tryAcquire(groups)) await this.#wait(groups, signal)
      return await task().finally(() => this.#release(groups))
    } finally {
      this.#all.release(groups)
    }
  }

  /** Resolves when `#release` has given this task a slot. Rejects if the signal aborts first. */
  #wait(groups: readonly string[], signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const abort = (): void => {
        this.#waiting.delete(waiting)
        reject(signal.reason)
      }
      // One signal may serve millions of tasks, so each removes its listener.
      const start = (): void => {
        signal.removeEventListener('abort', abort)
        resolve()
      }
      const waiting = { groups, start }
      this.#waiting.add(waiting)
      signal.addEventListener('abort', abort)
    })
  }

  /**
   * Frees the concurrency slot of a finished task. Then starts the first waiting task whose groups (such as its client
   * and its database) are all below their fair share of the slots.
   */
  #release(groups: readonly string[]): void {
    this.#running.release(groups)
    for (const waiting of this.#waiting) {
      if (!this.#running.tryAcquire(waiting.groups)) continue
      this.#waiting.delete(waiting)
      waiting.start()
      return
    }
  }
}
