// Turns scenarios into tests.
import { test } from 'tap'
import type { Scenario } from './scenario.js'

/** Defines a test that plays the scenario. If something goes wrong, the scenario's result is the failure's message. */
export const play = ({ title, run }: Scenario): void => {
  test(title, (t) => {
    const fault = run()
    if (fault === undefined) t.pass(title)
    else t.fail(fault)
    t.end()
  })
}

const isScenario = (value: unknown): value is Scenario => typeof value === 'object' && value !== null && 'run' in value

/** Defines a test for each scenario that a file exports. The helpers that it exports are ignored. */
export const playAll = (exports: object): void => {
  const scenarios = Object.values(exports).filter(isScenario)
  if (scenarios.length === 0) throw new Error('the file exports no scenario')
  for (const scenario of scenarios) play(scenario)
}
