// Lets a test control time, so that it need not race a real timer or sleep through one.
import type { Test } from 'tap'

/** Stops `performance.now()` for the length of a test, which then moves it by hand. */
export const stopClock = (t: Pick<Test, 'teardown'>): { ms: number } => {
  const clock = { ms: Math.ceil(performance.now()) }
  performance.now = () => clock.ms
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
  return clock
}

/** Stops `Date.now()` for the length of a test, which then moves it by hand. */
export const stopWallClock = (t: Pick<Test, 'teardown'>): { ms: number } => {
  const { now } = Date
  const clock = { ms: now() }
  Date.now = () => clock.ms
  t.teardown(() => void Object.assign(Date, { now }))
  return clock
}

/**
 * Moves `performance.now()` and `Date.now()` forward for the rest of the process. Both keep running, and timers are not
 * affected. It is not for unit tests, which share a process, nor for tests that run concurrently.
 */
export const advanceClocks = (ms: number): void => {
  const [monotonic, wall] = [performance.now.bind(performance), Date.now]
  performance.now = () => monotonic() + ms
  Date.now = () => wall() + ms
}

/** Keeps new timeouts with a matching delay from expiring. Returns a function that expires those that are pending. */
export const holdTimeouts = (t: Pick<Test, 'teardown'>, isHeld: (delayMs: number) => boolean): (() => void) => {
  const real = { setTimeout, clearTimeout }
  const held = new Map<unknown, () => void>()
  Object.assign(globalThis, {
    setTimeout: (callback: (...args: unknown[]) => void, delayMs = 0, ...args: unknown[]) => {
      if (!isHeld(delayMs)) return real.setTimeout(callback, delayMs, ...args)
      const timer = real.setTimeout(() => {}, 0)
      held.set(timer, () => callback(...args))
      return timer
    },
    clearTimeout: (timer?: NodeJS.Timeout) => {
      held.delete(timer)
      real.clearTimeout(timer)
    },
  })
  t.teardown(() => void Object.assign(globalThis, real))
  return () => {
    for (const [timer, expire] of [...held]) if (held.delete(timer)) expire()
  }
}
