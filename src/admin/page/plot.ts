// Draws curves as SVG shapes. It uses no DOM, because the report of `carillon bench` draws its charts with it, too.

/** Rounds up to 1, 2 or 5 times a power of ten. */
const roundUp = (value: number): number => {
  if (value <= 0) return 1
  const power = 10 ** Math.floor(Math.log10(value))
  const step = [1, 2, 5, 10].find((each) => each * power >= value * 0.999_999) ?? 10
  return step * power
}

interface Scale {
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

/** The height of a plot and its margins, in pixels. */
export const frame = { height: 112, left: 46, right: 8, top: 10, bottom: 8 } as const

export interface Dot {
  /** From 0 at the left to 1 at the right. Dots further left are not drawn. */
  readonly x: number
  readonly value: number
  /** True if a line leads here from the previous dot. */
  readonly isConnected: boolean
}

interface Curve {
  readonly className: string
  readonly dots: readonly Dot[]
}

export interface PlotOptions {
  readonly scale: 'linear' | 'logarithmic'
  /** Formats the labels of the scale. */
  readonly tick: (value: number) => string
}

/** An SVG element. */
interface Shape {
  readonly tag: 'line' | 'text' | 'path'
  readonly attributes: { readonly [name: string]: string | number }
  readonly text?: string
}

const { height, left, right, top, bottom } = frame

const yOf = (share: number): number => top + (height - top - bottom) * (1 - Math.min(1, Math.max(0, share)))

const scaleOf = (curves: readonly Curve[], kind: PlotOptions['scale']): Scale => {
  let [least, greatest] = [Number.POSITIVE_INFINITY, 0]
  for (const { value } of curves.flatMap(({ dots }) => dots))
    [least, greatest] = [Math.min(least, value), Math.max(greatest, value)]
  if (kind === 'linear') return linear(greatest)
  return least > greatest ? logarithmic(1, 10) : logarithmic(least, greatest)
}

const pathOf = (dots: readonly Dot[], { at }: Scale, width: number): string =>
  dots
    .filter(({ x }) => x >= 0)
    .map(({ x, value, isConnected }, i) => {
      const place = `${(left + (width - left - right) * x).toFixed(1)} ${yOf(at(value)).toFixed(1)}`
      // The short stroke draws a single point as a dot.
      return isConnected && i > 0 ? `L${place}` : `M${place}h0.01`
    })
    .join('')

/** Returns the grid lines, their labels and the curves. */
export const plot = (curves: readonly Curve[], width: number, options: PlotOptions): readonly Shape[] => {
  const scale = scaleOf(curves, options.scale)
  const grid = scale.ticks.flatMap((tick): Shape[] => {
    const y = yOf(scale.at(tick))
    return [
      { tag: 'line', attributes: { x1: left, x2: width - right, y1: y, y2: y } },
      { tag: 'text', attributes: { x: left - 7, y: y + 4 }, text: options.tick(tick) },
    ]
  })
  const paths = curves.map(
    ({ className, dots }): Shape => ({ tag: 'path', attributes: { class: className, d: pathOf(dots, scale, width) } }),
  )
  return [...grid, ...paths]
}
