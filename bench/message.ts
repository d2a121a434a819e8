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
