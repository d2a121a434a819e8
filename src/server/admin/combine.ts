// Merges the status and metrics of a node's main process and its worker processes into one report for the node.

import { isSummedCounter, isSummedGauge } from '../../core/metric-names.js'
import type { HistogramData } from '../../core/status.js'
import { missing } from '../../shared/missing.js'
import type { Snapshot, Traffic } from './metrics.js'

type Values<Name extends string> = { readonly [Key in Name]?: number }

/** Adds up the values that have the same name. A value of `more` is included only if `isSummed` accepts its name. */
const addValues = <Name extends string, Sums extends Values<Name>>(
  values: Sums,
  more: Sums,
  isSummed = (_name: Name) => true,
): Sums => {
  const entries = Object.entries(more) as [Name, number][]
  const sums = entries.filter(([name]) => isSummed(name)).map(([name, value]) => [name, (values[name] ?? 0) + value])
  return { ...values, ...Object.fromEntries(sums) }
}

const addMaps = (a: ReadonlyMap<string, number>, b: ReadonlyMap<string, number>): ReadonlyMap<string, number> =>
  new Map(Object.entries(addValues(Object.fromEntries(a), Object.fromEntries(b))))

const addHistograms = (a: HistogramData, b: HistogramData): HistogramData => ({
  bounds: a.bounds,
  counts: a.counts.map((count, i) => count + (b.counts[i] ?? missing())),
  sum: a.sum + b.sum,
})

/** Adds up the traffic of two processes. For the queueing delay, the longer one counts. */
const addTraffic = (a: Traffic, b: Traffic): Traffic => ({
  requests: a.requests + b.requests,
  refusals: addMaps(a.refusals, b.refusals),
  disconnects: addMaps(a.disconnects, b.disconnects),
  limits: addMaps(a.limits, b.limits),
  queueDelayMs: Math.max(a.queueDelayMs, b.queueDelayMs),
  connections: a.connections + b.connections,
  subscribers: a.subscribers + b.subscribers,
  polls: a.polls + b.polls,
  capacity: a.capacity + b.capacity,
  reached: [...new Set([...a.reached, ...b.reached])],
  maxima: addValues(a.maxima, b.maxima),
  pushConnections: addValues(a.pushConnections, b.pushConnections),
  delivered: addValues(a.delivered, b.delivered),
})

/** Adds a worker's client traffic, subscribers and warnings to the state of its node. */
export const addWorker = (node: Snapshot, worker: Snapshot): Snapshot => {
  const { status, traffic, version } = node
  const { counters, gauges, times } = worker.status
  const warnings = [...new Set([status.warnings ?? [], worker.status.warnings ?? []].flat())]
  return {
    version,
    status: {
      ...status,
      node_internals: status.node_internals === true || worker.status.node_internals === true,
      ...(warnings.length > 0 && { warnings }),
      counters: addValues(status.counters, counters, isSummedCounter),
      gauges: addValues(status.gauges, gauges, isSummedGauge),
      times: { ...status.times, delivery: addHistograms(status.times.delivery, times.delivery) },
    },
    traffic: addTraffic(traffic, worker.traffic),
  }
}

/**
 * Returns the metrics that outlive an exited worker: its counters, but not its gauges. The counters must stay in the
 * node's totals, because a counter that decreases would give wrong rates.
 */
export const withoutGauges = ({ version, status, traffic }: Snapshot): Snapshot => ({
  version,
  status: { ...status, gauges: {}, warnings: [] },
  traffic: {
    ...traffic,
    queueDelayMs: 0,
    connections: 0,
    subscribers: 0,
    polls: 0,
    capacity: 0,
    reached: [],
    maxima: {},
    pushConnections: {},
  },
})
