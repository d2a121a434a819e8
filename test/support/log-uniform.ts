import type { Prng } from '../../src/tools/verify/prng.js'

/** Returns a random number between `min` and `max`, such that every order of magnitude is equally likely. */
export const logUniform = (prng: Prng, min: number, max: number): number => min * (max / min) ** prng.next()
