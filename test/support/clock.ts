// Stops the clock of `performance.now()` for the length of a test, which then moves it by hand.
import type { Test } from 'tap'

export const stopClock = (t: Pick<Test, 'teardown'>): { ms: number } => {
  const clock = { ms: Math.ceil(performance.now()) }
  performance.now = () => clock.ms
  t.teardown(() => void Reflect.deleteProperty(performance, 'now'))
  return clock
}
