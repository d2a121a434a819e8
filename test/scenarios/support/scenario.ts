// A scenario plays one sequence of events on the core, in virtual time. Tests run it on the intact core, where it must
// pass. `test/simulation/mutants.test.ts` also runs it on a core that lacks one rule, where it must fail.

export interface Scenario {
  /** Says what must hold. It is the title of the scenario's test. */
  readonly title: string
  /** Plays the scenario. Returns what went wrong, in words, or undefined if the title holds. */
  readonly run: () => string | undefined
}

export const scenario = (title: string, run: Scenario['run']): Scenario => ({ title, run })
