// Draws a card with a current value and a line chart of its history. It does not use the DOM, because the HTML report
// of `carillon bench` uses it, too.

export interface Attributes {
  readonly [name: string]: string | number | boolean | undefined
}

/** Creates an element. Children that are strings become text. */
export type CreateElement<E> = (name: string, attributes: Attributes, ...children: readonly (E | string)[]) => E

export interface Dot {
  /** The horizontal position, from 0 at the left edge to 1 at the right edge. */
  readonly x: number
  /** The measured value. Undefined leaves a gap in the line. */
  readonly value: number | undefined
}

export interface Chart {
  readonly title: string
  /** The current value, which is shown in large type above the chart. */
  readonly value: number | undefined
  readonly format: (value: number | undefined) => string
  readonly dots: readonly Dot[]
  /** Labels of the time axis, from left to right. */
  readonly times: readonly string[]
}

/**
 * Returns the top of the vertical axis: a round number that is at least the greatest value. The number is even, so that
 * the label at half height is an integer.
 */
export const topOf = (greatest: number): number => {
  const power = 10 ** Math.floor(Math.log10(Math.max(2, greatest)))
  return power * ([2, 4, 6].find((step) => step * power >= greatest) ?? 10)
}

/** Returns the line and the area below it, as SVG paths in a square of 100 units. */
export const drawPaths = (dots: readonly Dot[], top: number): { line: string; area: string } => {
  const paths = { line: '', area: '' }
  for (const [i, { x, value }] of dots.entries()) {
    if (value === undefined) continue
    const [left, y] = [(100 * x).toFixed(1), (100 - (100 * value) / top).toFixed(1)]
    const isFirst = dots[i - 1]?.value === undefined
    // Start each line with a tiny stroke, so that an isolated point is still drawn as a dot.
    paths.line += isFirst ? `M${left} ${y}h0.01` : `L${left} ${y}`
    paths.area += isFirst ? `M${left} 100V${y}` : `L${left} ${y}`
    if (dots[i + 1]?.value === undefined) paths.area += 'V100Z'
  }
  return paths
}

export const drawChart = <E>(make: CreateElement<E>, { title, value, format, dots, times }: Chart): E => {
  const top = topOf(dots.reduce((most, dot) => Math.max(most, dot.value ?? 0), 0))
  const { line, area } = drawPaths(dots, top)
  const axis = (name: string, labels: readonly string[]): E =>
    make('div', { class: name, 'aria-hidden': 'true' }, ...labels.map((label) => make('span', {}, label)))
  const drawing = make(
    'svg',
    { viewBox: '0 0 100 100', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    make('path', { class: 'grid', d: 'M0 0H100M0 50H100M0 100H100' }),
    make('path', { class: 'area', d: area }),
    make('path', { class: 'line', d: line }),
  )
  const caption = make('figcaption', { class: 'hint' }, title, make('strong', {}, format(value)))
  const scale = axis('scale', [format(top), format(top / 2), '0'])
  return make('figure', { class: 'card chart' }, caption, scale, drawing, axis('times', times))
}
