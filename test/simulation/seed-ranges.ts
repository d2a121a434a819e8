// How much of a range of seeds runs. The suite `seeds` repeats every test file that imports this module, with all seeds.

const runsAll = process.env['CARILLON_ALL_SEEDS'] === '1'

/** Returns how many of a range's `count` seeds run now: the first third, or all. */
export const countSeeds = (count: number): number => (runsAll ? count : Math.ceil(count / 3))
