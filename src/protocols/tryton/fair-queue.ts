import { BusError } from '../../core/errors.js'

/** Counts free places for tasks. One group never holds more places than are free, so at most half of them. */
class Places {
  #free: number
  readonly #taken = new Map<string, number>()

  constructor(count: number) {
    this.#free = count
  }

  /** Takes one place for a task that belongs to all these groups. Returns false if one of them has no place left. */
  take(groups: readonly string[]): boolean {
    if (this.#free === 0 || groups.some((group) => this.#takenBy(group) >= this.#free)) return false
    this.#free--
    for (const group of groups) this.#taken.set(group, this.#takenBy(group) + 1)
    return true
  }

  release(groups: readonly string[]): void {
    this.#free++
    for (const group of groups) {
      const left = this.#takenBy(group) - 1
      if (left > 0) this.#taken.set(group, left)
      else this.#taken.delete(group)
    }
  }

  #takenBy(group: string): number {
    return this.#taken.get(group) ?? 0
  }
}

interface Waiting {
  readonly groups: readonly string[]
  readonly start: () => void
}

/**
 * Runs a limited number of tasks at the same time, in order of arrival.
 * A task waits while its group has its share of the places; tasks of other groups pass it. A slow group therefore
 * delays only itself.
 */
export class FairQueue {
  readonly #running: Places
  readonly #all: Places
  readonly #waiting = new Set<Waiting>()

  /** `tasksMax` limits running and waiting tasks together. */
  constructor(runningMax: number, tasksMax: number) {
    this.#running = new Places(runningMax)
    this.#all = new Places(tasksMax)
  }

  /** Rejects with a BusError if too many tasks wait, and with the signal's reason if it aborts. */
  async run<T>(groups: readonly string[], signal: AbortSignal, task: () => Promise<T>): Promise<T> {
    if (!this.#all.take(groups)) {
      // Answer 429, not 503: a proxy would consider the node broken and stop using it for all clients.
      const words = 'too many sessions of this client or database wait to be checked'
      throw new BusError('too_many_requests', words, { limit: 'auth_connections' })
    }
    try {
      if (!this.#running.take(groups)) await this.#wait(groups, signal)
      return await task().finally(() => this.#release(groups))
    } finally {
      this.#all.release(groups)
    }
  }

  #wait(groups: readonly string[], signal: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const waiting = { groups, start: resolve }
      this.#waiting.add(waiting)
      signal.addEventListener('abort', () => {
        if (this.#waiting.delete(waiting)) reject(signal.reason)
      })
    })
  }

  /** Starts the next task that has a place. */
  #release(groups: readonly string[]): void {
    this.#running.release(groups)
    for (const waiting of this.#waiting) {
      if (!this.#running.take(waiting.groups)) continue
      this.#waiting.delete(waiting)
      waiting.start()
      return
    }
  }
}
