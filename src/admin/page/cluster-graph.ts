// Draws the nodes of the cluster and the links between them on the status page.
import { elementById, Keyed, setAttributes, setText, svg } from './dom.js'
import { type NodePhase, phases, sentence, shortened } from './format.js'
import { between, layout, type Spot } from './layout.js'
import type { LinkModel, Model, NodeModel } from './model.js'

/**
 * An SVG symbol for each state of a node, so that states are not told by colour alone. Each fits a circle of radius 10.
 */
const glyphs: { readonly [S in NodePhase]: string } = {
  ready: 'M-4.5 0.500L-1.3 3.700L4.7-3.5',
  changing: 'M-4.5-1.500A5 5 0 0 1 4.5-1.500M4.5-5V-1.500H1M4.5 1.500A5 5 0 0 1-4.5 1.500M-4.5 5V1.500H-1',
  joining: 'M-5 0H4M0.5-3.800L4.3 0L0.5 3.8',
  draining: 'M0-5V4M-3.8 0.500L0 4.300L3.8 0.5',
  suspect: 'M-2.8-2.500A2.9 2.9 0 1 1 1.2 0.200Q0 0.8 0 2M0 4.900V5',
  apart: 'M-2-5V5M2-5V5',
  down: 'M-3.8-3.800L3.8 3.800M3.8-3.800L-3.8 3.8',
  left: 'M-4.5 0H4.5',
}

class NodeShape {
  readonly root = svg('g')
  readonly #disc = svg('circle', { class: 'disc' })
  readonly #glyph = svg('path', { class: 'glyph' })
  readonly #name = svg('text', { class: 'name' })
  readonly #note = svg('text', { class: 'note' })
  readonly #title = svg('title')

  constructor() {
    this.root.append(this.#title, this.#disc, this.#glyph, this.#name, this.#note)
  }

  draw(node: NodeModel, { x, y }: Spot, radius: number, width: number): void {
    const { name, label, phase, isObserver } = node
    const { is, tone } = phases[phase]
    setAttributes(this.root, {
      class: `node ${phase} ${tone}${isObserver ? ' observer' : ''}`,
      transform: `translate(${x} ${y})`,
    })
    setAttributes(this.#disc, { r: radius })
    setAttributes(this.#glyph, { d: glyphs[phase], transform: `scale(${radius / 11})` })
    const isSmall = radius < 10
    const letters = Math.floor(Math.min(150, width / 3.2) / 7.4)
    setAttributes(this.#name, { y: radius + 19 })
    setAttributes(this.#note, { y: radius + 34 })
    setText(this.#name, isSmall ? '' : shortened(label, letters))
    const [state = ''] = is.split(':')
    const role = isObserver ? 'observer' : ''
    setText(this.#note, isSmall ? '' : phase === 'ready' ? role : state)
    setText(this.#title, `${name}: ${is}`)
  }
}

class LinkShape {
  readonly root = svg('g')
  readonly #wire = svg('line', { class: 'wire' })
  readonly #forth = svg('line', { class: 'flow' })
  readonly #back = svg('line', { class: 'flow' })
  readonly #cut = svg('path', { class: 'cut', d: 'M-5-5L5 5M5-5L-5 5' })

  constructor() {
    this.root.append(this.#wire, this.#forth, this.#back, this.#cut)
  }

  draw({ state, forth, back }: LinkModel, [a, b]: readonly [Spot, Spot]): void {
    setAttributes(this.root, { class: `link ${state}` })
    setAttributes(this.#wire, { x1: a.x, y1: a.y, x2: b.x, y2: b.y })
    setAttributes(this.#cut, { transform: `translate(${(a.x + b.x) / 2} ${(a.y + b.y) / 2})` })
    this.#stream(this.#forth, forth, a, b)
    this.#stream(this.#back, back, b, a)
  }

  #stream(line: SVGLineElement, isOn: boolean, from: Spot, to: Spot): void {
    setAttributes(line, { x1: from.x, y1: from.y, x2: to.x, y2: to.y, class: isOn ? 'flow on' : 'flow' })
  }
}

export class ClusterGraph {
  readonly #root = elementById<SVGSVGElement>('picture')
  readonly #title = elementById('picture-title')
  // The group of links is created before the group of nodes, so that nodes are drawn on top of links.
  readonly #links = new Keyed(this.#root.appendChild(svg('g')), (_: LinkModel) => new LinkShape())
  readonly #nodes = new Keyed(this.#root.appendChild(svg('g')), (_: NodeModel) => new NodeShape())

  draw({ nodes, links }: Model): void {
    const box = this.#root.getBoundingClientRect()
    const [width, height] = [Math.max(240, Math.round(box.width)), Math.max(100, Math.round(box.height))]
    setAttributes(this.#root, { viewBox: `0 0 ${width} ${height}` })
    const { spots, radius } = layout(nodes.length, width, height)
    const spotOf = (i: number): Spot => spots[i] ?? { x: 0, y: 0 }
    const namesOf = ({ from, to }: LinkModel): string => JSON.stringify([nodes[from]?.name, nodes[to]?.name])
    this.#links.show(links, namesOf, (shape, link) => {
      const ends = between(spotOf(link.from), spotOf(link.to), radius + 6)
      shape.draw(link, ends)
    })
    this.#nodes.show(
      nodes,
      ({ name }) => name,
      (shape, node, i) => shape.draw(node, spotOf(i), radius, width),
    )
    const broken = links.filter(({ state }) => state === 'broken').length
    setText(
      this.#title,
      `${sentence(nodes).text}${broken > 0 ? ` Broken links: ${broken}.` : ''} The table has the details.`,
    )
  }
}
