import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import type { Test } from 'tap'
import { Prng } from '../../src/tools/verify/prng.js'
import { seed } from './seed.js'
import { inTime } from './until.js'

/** `CARILLON_FUZZ_ROUND` runs only the round with that number. */
const { CARILLON_FUZZ_ROUND: round, CARILLON_FUZZ_LONG: long = '0' } = process.env

/** 0 runs the short number of rounds, 1 the long one, and 100 a hundred times that. */
const factor = Number(long)

/** The long rounds of one file take about 12 s together. */
interface Rounds {
  readonly short: number
  readonly long: number
}

/** Lets timers and sockets run after this many synchronous rounds. */
const stretch = 200

/** Heap growth beyond this is a leak. */
const heapBytes = 48 * 2 ** 20

/** Heap in use after a full garbage collection. */
export const heapUsed = (): number => {
  setFlagsFromString('--expose-gc')
  const collect: () => void = runInNewContext('gc')
  collect()
  return process.memoryUsage().heapUsed
}

const failed = (name: string, n: number, error: unknown): Error => {
  const why = error instanceof Error ? (error.stack ?? error.message) : String(error)
  return new Error(`${name}: CARILLON_TEST_SEED=${seed} CARILLON_FUZZ_ROUND=${n} repeats it: ${why}`, { cause: error })
}

/** Runs rounds. Each has its own random numbers, so it can be repeated alone. A round fails by throwing. */
export const fuzz = async (
  t: Test,
  rounds: Rounds,
  play: (prng: Prng, n: number) => void | Promise<void>,
): Promise<void> => {
  const { name } = t
  const first = Number(round ?? 0)
  const count = round === undefined ? rounds.long * factor || rounds.short : 1
  let heap: number | undefined
  for (let n = first; n < first + count; n++) {
    try {
      const played = play(new Prng(`${seed}/${name}/${n}`), n)
      if (played) await inTime('the round ends', played)
    } catch (error) {
      throw failed(name, n, error)
    }
    if (n % stretch === 0) await new Promise(setImmediate)
    if (n === Math.floor(count / 4)) heap = heapUsed()
  }
  const grown = heapUsed() - (heap ?? Number.POSITIVE_INFINITY)
  if (grown > heapBytes) throw new Error(`${name}: ${grown} bytes more are in use than after a quarter of the rounds`)
  t.pass(`${count} rounds`)
}

/** Throws with the details unless the condition holds. */
export const must = (so: boolean, what: string, ...found: readonly unknown[]): void => {
  if (!so) throw new Error(`${what}: ${found.map((each) => JSON.stringify(each)).join(' ')}`)
}
