import { linear } from '../src/admin/page/scale.js'

export interface Line {
  readonly name: string
  readonly points: readonly { readonly x: number; readonly y: number }[]
}

const [width, height] = [440, 200]
/** Space for the labels of the axes. */
const [left, bottom] = [48, 20]
const colours = ['#2a78d6', '#e0812b', '#8a56c2']

const short = (value: number): string =>
  value.toLocaleString('en', { notation: 'compact', maximumSignificantDigits: 3 })

/** Draws lines as an SVG image. Both axes begin at zero. `unit` is that of x. */
export const chart = (title: string, lines: readonly Line[], unit = 's'): string => {
  const points = lines.flatMap((line) => line.points)
  const x = linear(Math.max(...points.map((point) => point.x)))
  const y = linear(Math.max(...points.map((point) => point.y)))
  const across = (value: number): string => (left + x.at(value) * (width - 2 * left)).toFixed(1)
  const down = (value: number): string => ((1 - y.at(value)) * (height - bottom)).toFixed(1)
  const rows = y.ticks.map(
    (tick) =>
      `<line x1="${left}" x2="${width - left}" y1="${down(tick)}" y2="${down(tick)}"/>` +
      `<text x="${left - 6}" y="${down(tick)}" dy=".3em" text-anchor="end">${short(tick)}</text>`,
  )
  const columns = x.ticks.map(
    (tick) => `<text x="${across(tick)}" y="${height - 4}" text-anchor="middle">${short(tick)} ${unit}</text>`,
  )
  const drawn = lines.map(({ points }, i) => {
    const path = points.map((point) => `${across(point.x)},${down(point.y)}`).join(' ')
    return `<polyline fill="none" stroke="${colours[i]}" stroke-width="1.5" points="${path}"/>`
  })
  const names = lines.map(({ name }, i) => `<b style="color:${colours[i]}">${name}</b>`)
  return `<figure><figcaption>${title}: ${names.join(', ')}</figcaption>
<svg viewBox="0 0 ${width} ${height}" role="img" aria-label="${title}">${[...rows, ...columns, ...drawn].join('')}</svg></figure>`
}
