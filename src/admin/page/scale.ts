/** Rounds up to 1, 2 or 5 times a power of ten. */
export const roundUp = (value: number): number => {
  if (value <= 0) return 1
  const power = 10 ** Math.floor(Math.log10(value))
  const step = [1, 2, 5, 10].find((each) => each * power >= value * 0.999_999) ?? 10
  return step * power
}

export interface Scale {
  /** Returns the height of a value, from 0 at the bottom to 1 at the top. */
  at(value: number): number
  readonly ticks: readonly number[]
}

/** A scale from 0 to a round number of at least 1. */
export const linear = (greatest: number): Scale => {
  const top = roundUp(Math.max(1, greatest))
  return { at: (value) => value / top, ticks: [0, top / 2, top] }
}

/** A logarithmic scale over whole powers of ten, at least one. */
export const logarithmic = (least: number, greatest: number): Scale => {
  const low = Math.floor(Math.log10(Math.max(0.01, least)))
  const high = Math.max(low + 1, Math.ceil(Math.log10(Math.max(0.01, greatest)) - 1e-9))
  return {
    at: (value) => (Math.log10(Math.max(value, 10 ** low)) - low) / (high - low),
    ticks: Array.from({ length: high - low + 1 }, (_, i) => 10 ** (low + i)),
  }
}
