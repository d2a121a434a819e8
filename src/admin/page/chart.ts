// A card with a figure and its course over time. It uses no DOM, because `carillon bench` draws its lines, too.

export interface Attributes {
  readonly [name: string]: string | number | boolean | undefined
}

/** Creates an element. Children that are strings become text. */
export type Make<E> = (name: string, attributes: Attributes, ...children: readonly (E | string)[]) => E

export interface Dot {
  /** From 0 at the left to 1 at the right. */
  readonly x: number
  /** An unknown value interrupts the line. */
  readonly value: number | undefined
}

export interface Chart {
  readonly title: string
  /** The large number above the line. */
  readonly value: number | undefined
  readonly format: (value: number | undefined) => string
  readonly dots: readonly Dot[]
  /** Labels of the time axis, from left to right. */
  readonly times: readonly string[]
}

/** Returns the top of the scale: a round number whose half is a whole number. */
export const topOf = (greatest: number): number => {
  const power = 10 ** Math.floor(Math.log10(Math.max(2, greatest)))
  return power * ([2, 4, 6].find((step) => step * power >= greatest) ?? 10)
}

/** Returns the line and the area below it, as SVG paths in a square of 100 units. */
export const pathsOf = (dots: readonly Dot[], top: number): { line: string; area: string } => {
  const paths = { line: '', area: '' }
  for (const [i, { x, value }] of dots.entries()) {
    if (value === undefined) continue
    const [left, y] = [(100 * x).toFixed(1), (100 - (100 * value) / top).toFixed(1)]
    const isFirst = dots[i - 1]?.value === undefined
    // The short stroke draws a single point as a dot.
    paths.line += isFirst ? `M${left} ${y}h0.01` : `L${left} ${y}`
    paths.area += isFirst ? `M${left} 100V${y}` : `L${left} ${y}`
    if (dots[i + 1]?.value === undefined) paths.area += 'V100Z'
  }
  return paths
}

export const chartOf = <E>(make: Make<E>, { title, value, format, dots, times }: Chart): E => {
  const top = topOf(dots.reduce((most, dot) => Math.max(most, dot.value ?? 0), 0))
  const { line, area } = pathsOf(dots, top)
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
