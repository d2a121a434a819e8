// Seeded random numbers, which make a run or a simulation reproducible.

/** Hashes text to 32 bits. Three such values seed a generator. */
const hash = (text: string, salt: number): number => {
  let hash = 0x9e3779b9 ^ salt
  for (let i = 0; i < text.length; i++) {
    hash = Math.imul(hash ^ text.charCodeAt(i), 0x85ebca6b)
    hash ^= hash >>> 13
  }
  hash = Math.imul(hash ^ (hash >>> 16), 0xc2b2ae35)
  return (hash ^ (hash >>> 15)) >>> 0
}

/**
 * A seeded random number generator (sfc32). `fork(name)` derives an independent generator from the seed and the name
 * alone, regardless of how many numbers were drawn. Removing one fault from a run therefore changes nothing else, which
 * helps to minimize a failing run.
 */
export class Prng {
  #a: number
  #b: number
  #c: number
  #count = 1

  constructor(private readonly seed: string) {
    this.#a = hash(seed, 1)
    this.#b = hash(seed, 2)
    this.#c = hash(seed, 3)
    // Discard the first numbers, so that the generator's state is well mixed.
    for (let i = 0; i < 8; i++) this.next()
  }

  fork(name: string | number): Prng {
    return new Prng(`${this.seed}/${name}`)
  }

  /** Returns a number in [0, 1). */
  readonly next = (): number => {
    const sum = (((this.#a + this.#b) | 0) + this.#count) | 0
    this.#count = (this.#count + 1) | 0
    this.#a = this.#b ^ (this.#b >>> 9)
    this.#b = (this.#c + (this.#c << 3)) | 0
    this.#c = (((this.#c << 21) | (this.#c >>> 11)) + sum) | 0
    return (sum >>> 0) / 2 ** 32
  }

  /** Returns a random integer in [0, end). */
  below(end: number): number {
    return Math.floor(this.next() * end)
  }

  /** Returns a number in [min, max). */
  between(min: number, max: number): number {
    return min + this.next() * (max - min)
  }

  /** Returns a random integer from `min` to `max`, including both. */
  integer(min: number, max: number): number {
    return min + this.below(max - min + 1)
  }

  chance(probability: number): boolean {
    return this.next() < probability
  }

  pick<T>(list: readonly T[]): T {
    const item = list[this.below(list.length)]
    if (item === undefined) throw new RangeError('nothing to pick from')
    return item
  }

  /** Returns a random selection of `min` to `max` items. */
  sample<T>(list: readonly T[], min: number, max: number): T[] {
    const count = Math.min(list.length, this.integer(min, max))
    return this.shuffled(list).slice(0, count)
  }

  /** Returns a copy of the list in random order, by sorting the items by random keys. */
  shuffled<T>(list: readonly T[]): T[] {
    return list
      .map((item) => ({ item, at: this.next() }))
      .sort((x, y) => x.at - y.at)
      .map(({ item }) => item)
  }

  /** Returns an exponentially distributed waiting time with this mean, as between the events of a Poisson process. */
  exponential(meanMs: number): number {
    return -Math.log(1 - this.next()) * meanMs
  }
}
