// The seed of all random tests. It is fixed, so a new failure comes from the change under test. The nightly workflow
// sets `CARILLON_TEST_SEED=random`, which the runner replaces by a fresh number and prints with every failure.
import * as fc from 'fast-check'

export const seed = Number(process.env['CARILLON_TEST_SEED'] ?? 1)

fc.configureGlobal({ seed })

/** fast-check with that seed. Tests import it from here. */
export { fc }
