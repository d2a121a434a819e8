/**
 * A distribution. Each count is for values above the previous bound and up to its own. The last count has no upper
 * bound.
 */
export interface HistogramData {
  readonly bounds: readonly number[]
  readonly counts: readonly number[]
  readonly sum: number
}

/** In milliseconds. */
const boundsMs: readonly number[] = [0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000]

export class Histogram {
  readonly #counts = new Array<number>(boundsMs.length + 1).fill(0)
  #sum = 0

  add(ms: number): void {
    let i = 0
    while (i < boundsMs.length && ms > (boundsMs[i] ?? 0)) i++
    this.#counts[i] = (this.#counts[i] ?? 0) + 1
    this.#sum += ms
  }

  data(): HistogramData {
    return { bounds: boundsMs, counts: [...this.#counts], sum: this.#sum }
  }
}
