import { el, Keyed, setCells, setTone } from './dom.js'
import { duration, perSecond, standings, whole } from './format.js'
import type { NodeModel } from './model.js'

const columns = ['state', 'number', 'number', 'number', 'number wide', 'number wide', 'number wide'] as const

const stateOf = ({ standing, silence, heardMs, isObserver }: NodeModel): string => {
  const is = `${standings[standing].is}${isObserver ? ' (observer)' : ''}`
  if (standing === 'down') return `${is}, last heard ${duration(heardMs)} ago`
  return silence !== undefined && standing === 'ready' ? `${is}; not reachable from this page: ${silence}` : is
}

const cells = (node: NodeModel): readonly string[] => {
  const { standing, lag, subscribers, isHeard, isObserver, point } = node
  const isDown = standing === 'down'
  return [
    stateOf(node),
    perSecond(point?.published),
    perSecond(point?.delivered),
    isDown ? '–' : whole(subscribers),
    duration(point?.publish99),
    duration(point?.delivery99),
    isHeard || isDown || isObserver ? '–' : whole(lag),
  ]
}

export class NodeTable {
  readonly #rows: Keyed<NodeModel, HTMLTableRowElement>

  constructor(body: HTMLElement) {
    this.#rows = new Keyed(body, () =>
      el('tr', {}, el('th', { scope: 'row' }), ...columns.map((name) => el('td', { class: name }))),
    )
  }

  show(nodes: readonly NodeModel[]): void {
    this.#rows.show(
      nodes,
      ({ name }) => name,
      (row, node) => {
        const [head, state] = row.cells
        if (head) this.#name(head, node)
        setCells(row, cells(node))
        if (state) setTone(state, standings[node.standing].tone)
      },
    )
  }

  #name(head: HTMLElement, { name, label, colour, url, isHeard }: NodeModel): void {
    if (head.dataset['label'] !== label) {
      head.dataset['label'] = label
      const dot = el('i', { class: `dot c${colour % 8}` })
      head.replaceChildren(el('span', { class: 'named' }, dot, el('bdi', {}, label)))
    }
    head.title = `${name} at ${url}${isHeard ? ', which reports this state' : ''}`
  }
}
