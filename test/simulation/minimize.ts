// Shrinks a failed run to the fewest faults that still fail the same check.

import type { Rule } from './checkers/violation.js'
import { drawSettings } from './settings.js'
import { type Options, simulate, type Verdict } from './simulate.js'
import type { Fault } from './world/faults.js'

/** Limits the time of the search. */
const maxRuns = 400

/**
 * Omits ever smaller groups of faults (delta debugging). Each part of a run has its own random generator, so omitting a
 * fault changes nothing but the effects of that fault.
 */
export const minimize = (options: Options, rule: Rule): { faults: readonly Fault[]; verdict: Verdict | undefined } => {
  let faults = drawSettings(options.seed, options.profile).faults
  let verdict: Verdict | undefined
  let runs = 0
  for (
    let size = Math.ceil(faults.length / 2);
    size >= 1 && runs < maxRuns;
    size = size > 1 ? Math.ceil(size / 2) : 0
  ) {
    for (let from = 0; from < faults.length && runs < maxRuns;) {
      const fewer = faults.filter((_, i) => i < from || i >= from + size)
      const tried = simulate({ ...options, change: { ...options.change, faults: fewer }, verbose: false })
      runs++
      if (tried.rule === rule) {
        faults = fewer
        verdict = tried
      } else from += size
    }
  }
  return { faults, verdict }
}
