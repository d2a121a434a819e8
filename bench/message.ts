/** Data in each message of a measurement. */
export interface Mark {
  readonly publisher: number
  readonly channel: number
  /** Number of the message within its publisher and channel, from 1. */
  readonly n: number
  /** Planned time of sending, by `clock`. */
  readonly at: number
}

/** Returns milliseconds of a clock that all processes of the machine share. */
export const clock = (): number => {
  const [seconds, nanoseconds] = process.hrtime()
  return seconds * 1000 + nanoseconds / 1e6
}

/** Creates a message of about `size` bytes. */
export const write = ({ publisher, channel, n, at }: Mark, size: number): string => {
  const head = `{"p":${publisher},"c":${channel},"n":${n},"t":${at.toFixed(3)},"x":"`
  return `${head}${'x'.repeat(Math.max(0, size - head.length - 2))}"}`
}

/** Reads a message that `write` created. Missing members count as 0. */
export const read = (message: object): Mark => {
  const { p = 0, c = 0, n = 0, t = 0 } = message as { readonly [name: string]: number }
  return { publisher: p, channel: c, n, at: t }
}

/** Numbers of lost, repeated and reordered messages, gaps and errors. */
export interface Faults {
  lost: number
  doubled: number
  disordered: number
  gaps: number
  errors: number
}

export const noFaults = (): Faults => ({ lost: 0, doubled: 0, disordered: 0, gaps: 0, errors: 0 })

export const addFaults = (into: Faults, more: Faults): void => {
  for (const name of Object.keys(into) as (keyof Faults)[]) into[name] += more[name]
}

export const keyOf = ({ publisher, channel }: Pick<Mark, 'publisher' | 'channel'>): string => `${publisher}:${channel}`

/** Checks that the messages of each publisher and channel arrive once and in order. */
export class SequenceCheck {
  readonly faults = noFaults()
  readonly #seen = new Map<string, number>()

  take(mark: Mark): void {
    const key = keyOf(mark)
    const last = this.#seen.get(key) ?? 0
    if (mark.n === last + 1) this.#seen.set(key, mark.n)
    else if (mark.n === last) this.faults.doubled++
    else if (mark.n < last) this.faults.disordered++
    else {
      this.faults.lost += mark.n - last - 1
      this.#seen.set(key, mark.n)
    }
  }

  /** Returns the number of missing messages, given the number of the last one. */
  missing(last: number, key: string): number {
    return Math.max(0, last - (this.#seen.get(key) ?? 0))
  }

  /** Starts again from the first message. */
  reset(): void {
    this.#seen.clear()
  }
}
