import type { Test } from 'tap'

/** Plays a scenario. If it returns what went wrong, the test fails with these words as its message. */
export const play = (t: Test, scenario: () => string | undefined): void => {
  const fault = scenario()
  if (fault === undefined) t.pass('the scenario ends as expected')
  else t.fail(fault)
}
