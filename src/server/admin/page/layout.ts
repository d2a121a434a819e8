// Computes where the nodes and links go in the status page's picture of the cluster.
import { missing } from '../../../shared/missing.js'

export interface Position {
  readonly x: number
  readonly y: number
}

/** The space in pixels that is kept free above and below the nodes, for their labels. */
const labelHeight = 38

/**
 * Scales the values linearly so that they fill the range from `from` to `to`. If all are equal, they are placed in the
 * middle.
 */
const stretch = (values: readonly number[], from: number, to: number): readonly number[] => {
  const least = Math.min(...values)
  const max = Math.max(...values)
  if (max - least < 0.01) return values.map(() => (from + to) / 2)
  return values.map((value) => Math.round(from + ((value - least) / (max - least)) * (to - from)))
}

/** Returns the radius of a node in pixels. The more nodes there are, the smaller each is drawn. */
const chooseRadius = (count: number, isNarrow: boolean): number => {
  if (count > 16) return 7
  if (count > 8) return 13
  return isNarrow ? 17 : 22
}

/** Places the nodes on an ellipse that fills the picture, starting at the top. Returns their positions and radius. */
export const layout = (
  count: number,
  width: number,
  height: number,
): { spots: readonly Position[]; radius: number } => {
  const isNarrow = width < 480
  const radius = chooseRadius(count, isNarrow)
  // The first node is normally drawn at the top of the picture. With exactly two nodes it is drawn at the left, so that
  // the two stand side by side.
  const turn = count === 2 ? Math.PI : -Math.PI / 2
  const angles = Array.from({ length: count }, (_, i) => turn + (2 * Math.PI * i) / count)
  const side = isNarrow ? 52 : Math.max(90, width * 0.13)
  const xs = stretch(angles.map(Math.cos), side, width - side)
  const ys = stretch(angles.map(Math.sin), radius + labelHeight, height - radius - labelHeight)
  return { spots: angles.map((_, i) => ({ x: xs[i] ?? missing(), y: ys[i] ?? missing() })), radius }
}

/** Returns the two end points of the line between two nodes. The line stops at the edge of each node's circle. */
export const computeLineEnds = (a: Position, b: Position, radius: number): readonly [Position, Position] => {
  const length = Math.hypot(b.x - a.x, b.y - a.y) || 1
  const dx = ((b.x - a.x) / length) * radius
  const dy = ((b.y - a.y) / length) * radius
  const at = (x: number, y: number): Position => ({ x: Math.round(x * 10) / 10, y: Math.round(y * 10) / 10 })
  return [at(a.x + dx, a.y + dy), at(b.x - dx, b.y - dy)]
}
