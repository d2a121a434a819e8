// Merges the status and metrics of a node's main process and its worker processes into one report for the node.

import type { HistogramData } from '../../core/status.js'
import { missing } from '../../shared/missing.js'
import type { Numbers, Snapshot, Traffic } from './metrics.js'

/**
 * The counters that describe the message log. They are not summed over processes, because every process counts the same
 * messages.
 */
const logCounters: ReadonlySet<string> = new Set(['published', 'committed', 'duplicates', 'evicted', 'views'])

/**
 * The gauges that are summed over a node's processes. The remaining gauges describe the message log; every process has
 * a copy of that log, so a sum would count each message several times.
 */
const clientGauges: ReadonlySet<string> = new Set([
  'subscriptions',
  'memory_bytes',
  'resident_bytes',
  'streams',
  'subscribers',
  'publishing',
])

const isOfClients = (name: string): boolean => !logCounters.has(name) && !name.startsWith('peer_')

/**
 * Returns the sum of two sets of metrics, adding the values that have the same name. A value of the second set, `more`,
 * is included only if `isWanted` accepts its name.
 */
const plus = (numbers: Numbers, more: Numbers, isWanted = (_name: string) => true): Numbers => {
  const sums: { [name: string]: number } = { ...numbers }
  for (const [name, value] of Object.entries(more)) if (isWanted(name)) sums[name] = (sums[name] ?? 0) + value
  return sums
}

const plusMap = (a: ReadonlyMap<string, number>, b: ReadonlyMap<string, number>): ReadonlyMap<string, number> =>
  new Map(Object.entries(plus(Object.fromEntries(a), Object.fromEntries(b))))

const addHistograms = (a: HistogramData, b: HistogramData): HistogramData => ({
  bounds: a.bounds,
  counts: a.counts.map((count, i) => count + (b.counts[i] ?? missing())),
  sum: a.sum + b.sum,
})

/** Adds up the traffic of two processes. For the queueing delay, the longer one counts. */
const plusTraffic = (a: Traffic, b: Traffic): Traffic => ({
  requests: a.requests + b.requests,
  refusals: plusMap(a.refusals, b.refusals),
  cuts: plusMap(a.cuts, b.cuts),
  limits: plusMap(a.limits, b.limits),
  queueDelayMs: Math.max(a.queueDelayMs, b.queueDelayMs),
  connections: a.connections + b.connections,
  subscribers: a.subscribers + b.subscribers,
  polls: a.polls + b.polls,
  capacity: a.capacity + b.capacity,
  reached: [...new Set([...a.reached, ...b.reached])],
  maxima: plus(a.maxima, b.maxima),
  pushConnections: plus(a.pushConnections, b.pushConnections),
  delivered: plus(a.delivered, b.delivered),
})

/** Adds a worker's client traffic and subscribers to the state of its node. */
export const plusWorker = (node: Snapshot, worker: Snapshot): Snapshot => {
  const { status, traffic, version } = node
  const { counters, gauges, times } = worker.status
  return {
    version,
    status: {
      ...status,
      node_internals: status.node_internals === true || worker.status.node_internals === true,
      counters: plus(status.counters, counters, isOfClients),
      gauges: plus(status.gauges, gauges, (name) => clientGauges.has(name)),
      times: { ...status.times, delivery: addHistograms(status.times.delivery, times.delivery) },
    },
    traffic: plusTraffic(traffic, worker.traffic),
  }
}

/**
 * Returns the metrics that outlive an exited worker: its counters, but not its gauges. The counters must stay in the
 * node's totals, because a counter that decreases would give wrong rates.
 */
export const endedWorker = ({ version, status, traffic }: Snapshot): Snapshot => ({
  version,
  status: { ...status, gauges: {} },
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
