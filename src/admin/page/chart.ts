import { el, Keyed, setAttributes, setText, svg } from './dom.js'
import { isConnected, type Measure, type Point } from './history.js'
import { linear, logarithmic, type Scale } from './scale.js'

export interface Line {
  readonly name: string
  readonly colour: number
  readonly points: readonly Point[]
}

interface Curve {
  readonly line: Line
  readonly measure: Measure
}

interface ChartOptions {
  readonly title: string
  /** The first measure is drawn solid and shown as a number, the second is drawn dashed. */
  readonly measures: readonly [Measure, ...Measure[]]
  readonly scale: 'linear' | 'logarithmic'
  readonly write: (value: number | undefined) => string
  /** Formats the labels of the scale. */
  readonly tick: (value: number) => string
  /** How the values of many nodes are combined. */
  readonly combine: 'sum' | 'greatest'
  /** Text without data. */
  readonly emptyText: string
}

const height = 112
const left = 46
const right = 8
const top = 10
const bottom = 8
/** With more nodes than this, only the combined value is shown. The table has the value of each node. */
const separateMax = 4

const valuesOf = (lines: readonly Line[], measures: readonly Measure[]): readonly number[] =>
  lines.flatMap(({ points }) => points.flatMap((point) => measures.flatMap((measure) => point[measure] ?? [])))

export class Chart {
  readonly root: HTMLElement
  readonly #options: ChartOptions
  readonly #now = el('output', { class: 'now' })
  readonly #svg = svg('svg', { role: 'img', height })
  readonly #ticks = svg('g', { class: 'ticks' })
  readonly #empty = svg('text', { class: 'empty' })
  readonly #cursor = svg('line', { class: 'cursor', y1: top, y2: height - bottom })
  readonly #paths: Keyed<Curve, SVGPathElement>
  #lines: readonly Line[] = []
  #spanMs = 1
  #endMs = 0
  /** Position of the pointer, from 0 to 1. */
  #pointer: number | undefined

  constructor(options: ChartOptions) {
    this.#options = options
    const paths = svg('g')
    this.#paths = new Keyed(paths, () => svg('path'))
    this.#svg.append(this.#ticks, paths, this.#cursor, this.#empty)
    this.root = el(
      'figure',
      { class: 'chart' },
      el('figcaption', {}, el('h3', {}, options.title), this.#now),
      this.#svg,
    )
    this.#now.setAttribute('aria-live', 'off')
    this.#svg.addEventListener('pointermove', (event) => this.#point(event))
    this.#svg.addEventListener('pointerleave', () => {
      this.#pointer = undefined
      this.#write()
    })
  }

  draw(lines: readonly Line[], endMs: number, spanMs: number): void {
    this.#lines = lines
    this.#endMs = endMs
    this.#spanMs = spanMs
    const { measures, emptyText } = this.#options
    const width = this.#width
    const values = valuesOf(lines, measures)
    const scale = this.#scaleOf(values)
    setAttributes(this.#svg, { viewBox: `0 0 ${width} ${height}` })
    this.#drawTicks(scale, width)
    setAttributes(this.#empty, { x: (left + width) / 2, y: height / 2 + 4 })
    setText(this.#empty, values.length === 0 ? emptyText : '')
    const curves = lines.flatMap((line) => measures.map((measure) => ({ line, measure })))
    const keyOf = ({ line, measure }: Curve): string => JSON.stringify([line.name, measure])
    this.#paths.show(curves, keyOf, (path, { line, measure }) =>
      setAttributes(path, {
        class: `line c${line.colour % 8}${measure === this.#measure ? '' : ' dashed'}`,
        d: this.#pathOf(line.points, measure, scale, width),
      }),
    )
    this.#write()
  }

  get #measure(): Measure {
    return this.#options.measures[0]
  }

  get #width(): number {
    return Math.max(160, Math.round(this.#svg.getBoundingClientRect().width))
  }

  #scaleOf(values: readonly number[]): Scale {
    let [least, greatest] = [Number.POSITIVE_INFINITY, 0]
    for (const value of values) [least, greatest] = [Math.min(least, value), Math.max(greatest, value)]
    if (this.#options.scale === 'linear') return linear(greatest)
    return values.length === 0 ? logarithmic(1, 10) : logarithmic(least, greatest)
  }

  #drawTicks({ at, ticks }: Scale, width: number): void {
    this.#ticks.replaceChildren(
      ...ticks.flatMap((tick) => {
        const y = yOf(at(tick))
        const line = svg('line', { x1: left, x2: width - right, y1: y, y2: y })
        return [line, svg('text', { x: left - 7, y: y + 4 }, this.#options.tick(tick))]
      }),
    )
  }

  #pathOf(points: readonly Point[], measure: Measure, { at }: Scale, width: number): string {
    let path = ''
    let before: Point | undefined
    for (const point of points) {
      const value = point[measure]
      if (value === undefined) continue
      const x = left + (width - left - right) * (1 - (this.#endMs - point.atMs) / this.#spanMs)
      if (x < left) continue
      const place = `${x.toFixed(1)} ${yOf(Math.min(1, Math.max(0, at(value)))).toFixed(1)}`
      // The short stroke draws a single point as a dot.
      path += isConnected(before, point) ? `L${place}` : `M${place}h0.01`
      before = point
    }
    return path
  }

  #point(event: PointerEvent): void {
    const { left: from, width } = this.#svg.getBoundingClientRect()
    const part = (event.clientX - from - left) / Math.max(1, width - left - right)
    this.#pointer = part >= 0 && part <= 1 ? part : undefined
    this.#write()
  }

  /** Shows the values at the pointer, or the latest ones. */
  #write(): void {
    const agoMs = this.#pointer === undefined ? 0 : this.#spanMs * (1 - this.#pointer)
    const isPointing = this.#pointer !== undefined
    const x = left + (this.#width - left - right) * (this.#pointer ?? 0)
    setAttributes(this.#cursor, { x1: x, x2: x, class: isPointing ? 'cursor on' : 'cursor' })
    const said = this.#lines.flatMap(({ name, colour, points }) => {
      const value = nearest(points, this.#measure, this.#endMs - agoMs)
      return value === undefined ? [] : [{ name, colour, text: this.#options.write(value) }]
    })
    const items =
      this.#lines.length > separateMax
        ? [el('span', {}, this.#together(this.#endMs - agoMs))]
        : said.map(({ name, colour, text }) => el('span', { class: `c${colour % 8}`, title: name }, text))
    this.#now.replaceChildren(...(isPointing ? [el('i', {}, `${Math.round(agoMs / 1000)} s ago`)] : []), ...items)
    const words = said.map(({ name, text }) => `${name} ${text}`).join(', ')
    this.#svg.setAttribute('aria-label', `${this.#options.title}: ${words || this.#options.emptyText}`)
  }

  #together(atMs: number): string {
    const { combine, write } = this.#options
    const values = this.#lines.flatMap(({ points }) => nearest(points, this.#measure, atMs) ?? [])
    if (values.length === 0) return ''
    if (combine === 'greatest') return `max ${write(Math.max(...values))}`
    return `total ${write(values.reduce((sum, value) => sum + value, 0))}`
  }
}

const yOf = (part: number): number => top + (height - top - bottom) * (1 - part)

/** Returns the value closest to this time, if it is within five seconds. */
const nearest = (points: readonly Point[], measure: Measure, atMs: number): number | undefined => {
  let best: Point | undefined
  for (const point of points)
    if (point[measure] !== undefined && (!best || Math.abs(point.atMs - atMs) < Math.abs(best.atMs - atMs)))
      best = point
  return best && Math.abs(best.atMs - atMs) < 5000 ? best[measure] : undefined
}
