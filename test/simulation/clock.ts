// Virtual time for code that uses timers and promises. Each timer belongs to the process that has set it, so a process
// can be paused or killed at any point. Events run one at a time, and all promises settle between two events.
import { syncBuiltinESMExports } from 'node:module'
import timers, { setImmediate as settlePromises } from 'node:timers/promises'

interface Event {
  atMs: number
  readonly order: number
  readonly process: Process
  readonly run: () => void
  readonly repeatMs?: number | undefined
  isCancelled: boolean
  unref(): Event
}

/** A node, a backend, a tab, or the world around them. */
export class Process {
  isKilled = false
  pausedUntilMs = 0
  /** How far its wall clock is ahead. */
  aheadMs = 0

  constructor(readonly name: string) {}
}

const startWallMs = Date.UTC(2027, 0, 1)

export class Clock {
  ms = 1000
  readonly world = new Process('world')
  /** The process whose event is running. */
  current = this.world
  /** The pending events, latest first. */
  readonly #events: Event[] = []
  #order = 0

  /** Runs a function in a process after a delay. Events of one process that are due together run in this order. */
  after(delayMs: number, process: Process, run: () => void, repeatMs?: number): Event {
    this.#order++
    const atMs = this.ms + delayMs
    const event: Event = { atMs, order: this.#order, process, run, repeatMs, isCancelled: false, unref: () => event }
    this.#insert(event)
    return event
  }

  /** Resolves in the calling process after a delay. */
  sleep(delayMs: number): Promise<void> {
    return new Promise((resolve) => this.after(delayMs, this.current, resolve))
  }

  #insert(event: Event): void {
    const isLater = (other: Event): boolean => (other.atMs - event.atMs || other.order - event.order) > 0
    this.#events.splice(this.#events.findLastIndex(isLater) + 1, 0, event)
  }

  /** Runs events for this long, or until `isDone` returns true. */
  async pass(ms: number, isDone = (): boolean => false): Promise<void> {
    const endMs = this.ms + ms
    while (!isDone()) {
      const event = this.#events.at(-1)
      if (!event || event.atMs > endMs) {
        this.ms = endMs
        return
      }
      this.#events.pop()
      if (event.isCancelled || event.process.isKilled) continue
      this.ms = event.atMs
      await this.#run(event)
    }
  }

  async #run(event: Event): Promise<void> {
    const { process, repeatMs } = event
    if (process.pausedUntilMs > this.ms) {
      event.atMs = process.pausedUntilMs
      this.#insert(event)
      return
    }
    if (repeatMs !== undefined) {
      event.atMs += repeatMs
      this.#insert(event)
    }

    this.current = process
    event.run()
    await settlePromises()
    this.current = this.world
  }

  /** Replaces the global timers, clocks and random numbers. Returns the function that restores them. */
  install(random: () => number): () => void {
    const { setTimeout, setInterval, clearTimeout, clearInterval, setImmediate, clearImmediate } = globalThis
    const { setTimeout: sleep } = timers
    const { eventLoopUtilization } = performance
    const real = { dateNow: Date.now, performanceNow: performance.now, random: Math.random }
    const cancel = (event: Event | undefined): void => {
      if (event) event.isCancelled = true
    }

    Object.assign(globalThis, {
      setTimeout: (run: () => void, ms = 0) => this.after(ms, this.current, run),
      setInterval: (run: () => void, ms: number) => this.after(ms, this.current, run, ms),
      setImmediate: (run: () => void) => this.after(0, this.current, run),
      clearTimeout: cancel,
      clearInterval: cancel,
      clearImmediate: cancel,
    })
    Object.assign(timers, { setTimeout: (ms: number) => this.sleep(ms) })
    syncBuiltinESMExports()
    Date.now = () => startWallMs + Math.floor(this.ms + this.current.aheadMs)
    performance.now = () => this.ms
    // No virtual time passes while code runs, so a node has no load.
    performance.eventLoopUtilization = () => ({ idle: 0, active: 0, utilization: 0 })
    Math.random = random

    return () => {
      Object.assign(globalThis, { setTimeout, setInterval, clearTimeout, clearInterval, setImmediate, clearImmediate })
      Object.assign(timers, { setTimeout: sleep })
      syncBuiltinESMExports()
      Date.now = real.dateNow
      performance.now = real.performanceNow
      performance.eventLoopUtilization = eventLoopUtilization
      Math.random = real.random
    }
  }
}
