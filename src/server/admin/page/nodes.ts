// The table of nodes on the status page.

import type { GaugeName } from '../../../core/metric-names.js'
import { el, elementById, showChildren } from './dom.js'
import { bytes, duration, perSecond, phases, whole } from './format.js'
import type { NodeModel } from './model.js'

const describeState = ({ phase, lastSeenMs, isObserver }: NodeModel): string => {
  const is = `${phases[phase].is}${isObserver ? ' (observer)' : ''}`
  return phase === 'down' ? `${is} for ${duration(lastSeenMs)}` : is
}

/** Returns the number of a node's workers, as in `4`, or `3 of 4` if some are not ready. */
const describeWorkers = ({ own }: NodeModel): string | undefined => {
  if (!own?.workers?.length) return own && 'none'
  const ready = own.workers.filter((worker) => worker.ready).length
  return ready === own.workers.length ? `${ready}` : `${ready} of ${own.workers.length}`
}

const gauge =
  (name: GaugeName, format: (value: number) => string) =>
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

const drawRow = (node: NodeModel): Element => {
  const { name, url, label, phase } = node
  const cells = Object.entries(columns).map(([title, textOf]) =>
    el('td', { 'data-title': title, class: title === 'State' ? phases[phase].tone : undefined }, textOf(node) ?? '–'),
  )
  return el('tr', { 'data-key': name, title: `${name} at ${url}` }, el('th', { scope: 'row' }, label), ...cells)
}

export const showNodes = (nodes: readonly NodeModel[]): void => {
  const titles = ['Node', ...Object.keys(columns)].map((title) => el('th', { scope: 'col' }, title))
  showChildren(elementById('node-titles'), titles)
  showChildren(elementById('node-rows'), nodes.map(drawRow))
}
