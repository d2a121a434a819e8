// Draws the nodes of the cluster and the links between them on the status page.
import { elementById, showChildren, svg } from './dom.js'
import { describeCluster, type NodePhase, phases, shorten } from './format.js'
import { computeLineEnds, layout, type Position } from './layout.js'
import type { LinkModel, Model, NodeModel } from './model.js'

/**
 * An SVG symbol for each node state, so that states can be distinguished without colour. Each symbol fits a circle of
 * radius 10.
 */
const glyphs: { readonly [S in NodePhase]: string } = {
  ready: 'M-4.5 0.500L-1.3 3.700L4.7-3.5',
  changing: 'M-4.5-1.500A5 5 0 0 1 4.5-1.500M4.5-5V-1.500H1M4.5 1.500A5 5 0 0 1-4.5 1.500M-4.5 5V1.500H-1',
  joining: 'M-5 0H4M0.5-3.800L4.3 0L0.5 3.8',
  draining: 'M0-5V4M-3.8 0.500L0 4.300L3.8 0.5',
  suspect: 'M-2.8-2.500A2.9 2.9 0 1 1 1.2 0.200Q0 0.8 0 2M0 4.900V5',
  partitioned: 'M-2-5V5M2-5V5',
  down: 'M-3.8-3.800L3.8 3.800M3.8-3.800L-3.8 3.8',
  left: 'M-4.5 0H4.5',
  unknown: 'M-4.5 0H-4.4M0 0H0.1M4.4 0H4.5',
}

/** Draws one node as a disc with the symbol of its state. Its name and a note are added unless the disc is small. */
const drawNode = (node: NodeModel, { x, y }: Position, radius: number, width: number, height: number): Element => {
  const { name, label, phase, isObserver } = node
  const { is, tone } = phases[phase]
  const classes = `node ${phase} ${tone}${isObserver ? ' observer' : ''}`
  const isSmall = radius < 10
  // Work out how many letters of the name fit, at about 7.4 pixels each.
  const letters = Math.floor(Math.min(150, width / 3.2) / 7.4)
  const [state = ''] = is.split(':')
  const role = isObserver ? 'observer' : ''
  const caption = phase === 'ready' ? role : state
  // Links run through the middle of the picture, so a label goes on the side of its node that faces outwards.
  const isInUpperHalf = y < height / 2 - 1
  const nameY = isInUpperHalf ? -radius - 8 : radius + 17
  const captionY = isInUpperHalf ? -radius - 23 : radius + 32
  return svg(
    'g',
    { 'data-key': name, class: classes, transform: `translate(${x} ${y})` },
    svg('title', {}, `${name}: ${is}`),
    svg('circle', { class: 'disc', r: radius }),
    svg('path', { class: 'glyph', d: glyphs[phase], transform: `scale(${radius / 11})` }),
    svg('text', { class: 'name', y: nameY }, isSmall ? '' : shorten(label, letters)),
    svg('text', { class: 'note', y: captionY }, isSmall ? '' : caption),
  )
}

const drawLine = (classes: string, from: Position, to: Position): Element =>
  svg('line', { class: classes, x1: from.x, y1: from.y, x2: to.x, y2: to.y })

/** Draws a link between two nodes: the wire, a flow in each direction, and a cross that marks a broken link. */
const drawLink = ({ state, forth, back }: LinkModel, key: string, [a, b]: readonly [Position, Position]): Element =>
  svg(
    'g',
    { 'data-key': key, class: `link ${state}` },
    drawLine('wire', a, b),
    drawLine(forth ? 'flow on' : 'flow', a, b),
    drawLine(back ? 'flow on' : 'flow', b, a),
    svg('path', {
      class: 'cut',
      d: 'M-5-5L5 5M5-5L-5 5',
      transform: `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2})`,
    }),
  )

/** Redraws the picture of the cluster, to fit the current size of its element. */
export const showGraph = ({ nodes, links }: Model): void => {
  const picture = elementById('picture')
  const box = picture.getBoundingClientRect()
  const width = Math.max(240, Math.round(box.width))
  const height = Math.max(100, Math.round(box.height))
  picture.setAttribute('viewBox', `0 0 ${width} ${height}`)
  const { spots, radius } = layout(nodes.length, width, height)
  const spotOf = (i: number): Position => spots[i] ?? { x: 0, y: 0 }
  const namesOf = ({ from, to }: LinkModel): string => JSON.stringify([nodes[from]?.name, nodes[to]?.name])
  const endsOf = ({ from, to }: LinkModel) => computeLineEnds(spotOf(from), spotOf(to), radius + 6)
  const broken = links.filter(({ state }) => state === 'broken').length
  const title = `${describeCluster(nodes).text}${broken > 0 ? ` Broken links: ${broken}.` : ''} The table has the details.`
  showChildren(picture, [
    svg('title', { id: 'picture-title' }, title),
    // The links come before the nodes, so that nodes are drawn on top of links.
    svg('g', {}, ...links.map((link) => drawLink(link, namesOf(link), endsOf(link)))),
    svg('g', {}, ...nodes.map((node, i) => drawNode(node, spotOf(i), radius, width, height))),
  ])
}
