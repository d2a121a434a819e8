import { el, setAttributes, setText, svg } from './dom.js'
import { isConnected, type Measure, type Point } from './history.js'
import { type Dot, frame, type PlotOptions, plot } from './plot.js'

export interface Line {
  readonly name: string
  readonly colour: number
  readonly points: readonly Point[]
}

interface ChartOptions extends PlotOptions {
  readonly title: string
  /** The first measure is drawn solid and shown as a number, the second is drawn dashed. */
  readonly measures: readonly [Measure, ...Measure[]]
  readonly write: (value: number | undefined) => string
  /** How the values of many nodes are combined. */
  readonly combine: 'sum' | 'greatest'
  /** Text without data. */
  readonly emptyText: string
}

const { height, left, right, top, bottom } = frame
/** With more nodes than this, only the combined value is shown. The table has the value of each node. */
const separateMax = 4

export class Chart {
  readonly root: HTMLElement
  readonly #options: ChartOptions
  readonly #now = el('output', { class: 'now' })
  readonly #svg = svg('svg', { role: 'img', height })
  readonly #plot = svg('g', { class: 'plot' })
  readonly #empty = svg('text', { class: 'empty' })
  readonly #cursor = svg('line', { class: 'cursor', y1: top, y2: height - bottom })
  #lines: readonly Line[] = []
  #spanMs = 1
  #endMs = 0
  /** Position of the pointer, from 0 to 1. */
  #pointer: number | undefined

  constructor(options: ChartOptions) {
    this.#options = options
    this.#svg.append(this.#plot, this.#cursor, this.#empty)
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
    const curves = lines.flatMap(({ colour, points }) =>
      measures.map((measure) => ({
        className: `line c${colour % 8}${measure === this.#measure ? '' : ' dashed'}`,
        dots: this.#dotsOf(points, measure),
      })),
    )
    const shapes = plot(curves, width, this.#options)
    setAttributes(this.#svg, { viewBox: `0 0 ${width} ${height}` })
    this.#plot.replaceChildren(...shapes.map(({ tag, attributes, text = '' }) => svg(tag, attributes, text)))
    setAttributes(this.#empty, { x: (left + width) / 2, y: height / 2 + 4 })
    setText(this.#empty, curves.every(({ dots }) => dots.length === 0) ? emptyText : '')
    this.#write()
  }

  get #measure(): Measure {
    return this.#options.measures[0]
  }

  get #width(): number {
    return Math.max(160, Math.round(this.#svg.getBoundingClientRect().width))
  }

  #dotsOf(points: readonly Point[], measure: Measure): readonly Dot[] {
    const known = points.filter((point) => point[measure] !== undefined)
    return known.map((point, i) => ({
      x: 1 - (this.#endMs - point.atMs) / this.#spanMs,
      value: point[measure] ?? 0,
      isConnected: isConnected(known[i - 1], point),
    }))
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

/** Returns the value closest to this time, if it is within five seconds. */
const nearest = (points: readonly Point[], measure: Measure, atMs: number): number | undefined => {
  let best: Point | undefined
  for (const point of points)
    if (point[measure] !== undefined && (!best || Math.abs(point.atMs - atMs) < Math.abs(best.atMs - atMs)))
      best = point
  return best && Math.abs(best.atMs - atMs) < 5000 ? best[measure] : undefined
}
