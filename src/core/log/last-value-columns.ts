// Stores the `LastValue` of each row of a `Slab` in typed arrays. As objects, they would take up to 200 bytes of heap.

import { missing } from '../../shared/missing.js'
import { slabRows } from './arena.js'
import type { LastValue, OrderPosition } from './record.js'

/** The expiry time of a row that is no last value. */
const noValue = -1

/** The order positions of the originals, for the rows that are copies. */
class Originals {
  readonly origins = new Array<OrderPosition['origin'] | undefined>(slabRows).fill(undefined)
  readonly seqs = new Float64Array(slabRows)
  readonly times = new Float64Array(slabRows)
}

export class LastValueColumns {
  readonly #untilMs = new Float64Array(slabRows).fill(noValue)
  /** Allocated with the first copy. */
  #originals: Originals | undefined

  get bytes(): number {
    const columns = this.#originals ? 4 : 1
    return columns * this.#untilMs.byteLength
  }

  has(index: number): boolean {
    return this.#untilMs[index] !== noValue
  }

  /** Returns a new object at each call. */
  get(index: number): LastValue | undefined {
    if (!this.has(index)) return undefined
    const untilMs = this.#untilMs[index] ?? missing()
    const originals = this.#originals
    const origin = originals?.origins[index]
    if (!originals || !origin) return { untilMs }

    const seq = originals.seqs[index] ?? missing()
    const time = originals.times[index] ?? missing()
    return { untilMs, original: { seq, time, origin } }
  }

  set(index: number, value: LastValue | undefined): void {
    this.#untilMs[index] = value?.untilMs ?? noValue
    const original = value?.original
    if (!original) {
      if (this.#originals) this.#originals.origins[index] = undefined
      return
    }

    this.#originals ??= new Originals()
    const { origins, seqs, times } = this.#originals
    // Each copy arrives with an object of its own, although there are only a few origins.
    origins[index] = origins.find((origin) => origin?.id === original.origin.id) ?? original.origin
    seqs[index] = original.seq
    times[index] = original.time
  }
}
