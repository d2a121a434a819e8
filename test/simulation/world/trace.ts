// The record of a run: a hash of all steps, and with `--trace` a line of text for each event.

/** Two runs of the same seed must have the same hash. Otherwise something other than the seed affects the run. */
export class Trace {
  #hash = 0x811c9dc5
  readonly lines: string[] = []

  constructor(readonly verbose: boolean) {}

  get hash(): number {
    return this.#hash >>> 0
  }

  mix(number: number): void {
    this.#hash = Math.imul(this.#hash ^ (number | 0), 0x01000193)
    this.#hash ^= this.#hash >>> 15
  }

  recordStep(atMs: number, host: number, type: string, count: number): void {
    this.mix(atMs * 1000)
    this.mix(host * 64 + type.length * 8 + type.charCodeAt(0))
    this.mix(count)
  }

  /** Adds a line of text. `line` is called only if the trace is verbose, because formatting is slow. */
  log(atMs: number, line: () => string): void {
    if (this.verbose) this.lines.push(`${atMs.toFixed(3).padStart(10)} ${line()}`)
  }
}
