// The table of nodes on the status page.
import { el, elementById, Keyed, setCells, setText, setTone } from './dom.js'
import { bytes, duration, perSecond, phases, whole } from './format.js'
import type { NodeModel } from './model.js'

const describeState = ({ phase, heardMs, isObserver }: NodeModel): string => {
  const is = `${phases[phase].is}${isObserver ? ' (observer)' : ''}`
  return phase === 'down' ? `${is} for ${duration(heardMs)}` : is
}

const describeWorkers = ({ own }: NodeModel): string | undefined => {
  if (!own?.workers?.length) return own && 'none'
  const ready = own.workers.filter((worker) => worker.ready).length
  return ready === own.workers.length ? `${ready}` : `${ready} of ${own.workers.length}`
}

const gauge =
  (name: string, format: (value: number) => string) =>
  ({ own }: NodeModel): string | undefined =>
    own?.gauges[name] === undefined ? undefined : format(own.gauges[name])

/**
 * The columns of the table of nodes. Most values come from the node itself, and are missing if the page cannot reach
 * that node.
 */
const columns: { readonly [title: string]: (node: NodeModel) => string | undefined } = {
  State: describeState,
  Subscribers: ({ subscribers }) => (subscribers === undefined ? undefined : whole(subscribers)),
  'Published/s': ({ point }) => perSecond(point?.published),
  'Delivered/s': ({ point }) => perSecond(point?.delivered),
  Workers: describeWorkers,
  Memory: gauge('resident_bytes', bytes),
  Uptime: gauge('uptime_seconds', (seconds) => duration(seconds * 1000)),
  Version: ({ own }) => own?.version,
}

const titles = Object.keys(columns)

export class NodeTable {
  readonly #rows = new Keyed(elementById('node-rows'), (_: NodeModel) =>
    el('tr', {}, el('th', { scope: 'row' }), ...titles.map((title) => el('td', { 'data-title': title }))),
  )

  constructor() {
    elementById('node-titles').append(...['Node', ...titles].map((title) => el('th', { scope: 'col' }, title)))
  }

  show(nodes: readonly NodeModel[]): void {
    this.#rows.show(
      nodes,
      ({ name }) => name,
      (row, node) => {
        const [head, state] = row.cells
        const texts = Object.values(columns).map((textOf) => textOf(node) ?? '–')
        row.title = `${node.name} at ${node.url}`
        if (head) setText(head, node.label)
        if (state) setTone(state, phases[node.phase].tone)
        setCells(row, texts)
      },
    )
  }
}
