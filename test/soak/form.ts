// The two forms of the soak. The short form is the default, and takes about an hour. `CARILLON_SOAK_MINUTES` selects
// the long form, for a release: each run with a duration lasts that long, and every case runs. Use at least 20 minutes,
// because the timeout of a file grows with that value.
import { seed } from '../support/seed.js'

const longMinutes = Number(process.env['CARILLON_SOAK_MINUTES'] ?? 0)

export const isLong = longMinutes > 0

/** Returns the duration of a run in minutes, given that of its short form. */
export const chooseMinutes = (short: number): number => (isLong ? longMinutes : short)

/** Returns all cases in the long form, and otherwise one. The seed chooses it, so runs with fresh seeds cover all. */
export const chooseCases = <Case>(cases: readonly Case[]): readonly Case[] =>
  isLong ? cases : cases.filter((_, i) => (i + 1) % cases.length === seed % cases.length)
