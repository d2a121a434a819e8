// The geometry of line charts. It does not use the DOM, because the HTML report of `carillon bench` uses it, too.

/** The attributes of an element of HTML or SVG. */
export interface Attributes {
  readonly [name: string]: string | number | undefined
}

export interface Dot {
  /** The horizontal position, from 0 at the left edge to 1 at the right edge. */
  readonly x: number
  /** The measured value. Undefined leaves a gap in the line. */
  readonly value: number | undefined
}

/**
 * Returns the top of the vertical axis: a round number that is at least the greatest value. The number is even, so that
 * the label at half height is an integer.
 */
export const chooseAxisMax = (greatest: number): number => {
  const power = 10 ** Math.floor(Math.log10(Math.max(2, greatest)))
  return power * ([2, 4, 6].find((step) => step * power >= greatest) ?? 10)
}

/** Returns the line and the area below it, as SVG paths in a square of 100 units. */
export const drawPaths = (dots: readonly Dot[], top: number): { line: string; area: string } => {
  const paths = { line: '', area: '' }
  for (const [i, { x, value }] of dots.entries()) {
    if (value === undefined) continue
    const left = (100 * x).toFixed(1)
    const y = (100 - (100 * value) / top).toFixed(1)
    const isFirst = dots[i - 1]?.value === undefined
    // Start each line with a tiny stroke, so that an isolated point is still drawn as a dot.
    paths.line += isFirst ? `M${left} ${y}h0.01` : `L${left} ${y}`
    paths.area += isFirst ? `M${left} 100V${y}` : `L${left} ${y}`
    if (dots[i + 1]?.value === undefined) paths.area += 'V100Z'
  }
  return paths
}
