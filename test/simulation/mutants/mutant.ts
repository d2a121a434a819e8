// The shape of a mutant: a core without one of its rules. A mutant shows that the rule is needed, and that a test would
// notice its loss.
import type { Scenario } from '../../scenarios/support/scenario.js'
import type { Rule } from '../checkers/violation.js'
import type { scenarios } from '../subject.js'

type Scenarios = typeof scenarios
type ScenarioName = { [Name in keyof Scenarios]: Scenarios[Name] extends Scenario ? Name : never }[keyof Scenarios]

export interface FileEdits {
  /** The path below `src/`. */
  readonly file: string
  /** Each replaces a text that occurs exactly once in `file`. */
  readonly edits: readonly (readonly [from: string, to: string])[]
}

export interface Mutant extends FileEdits {
  /** The other files of a rule that is implemented in several. */
  readonly alsoIn?: readonly FileEdits[]
  /** What fails with the mutant and passes without it: a scenario, or this check of the simulator at this seed. */
  readonly caughtBy: ScenarioName | readonly [profile: string, seed: number, rule: Rule]
}

export type Mutants = Readonly<Record<string, Mutant>>
