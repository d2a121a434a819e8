// The Prometheus metrics of a node. The hot path only increments plain counters; this file converts a snapshot of them
// to the text format when `/metrics` is requested. The reference page is generated from the table `families`. No label
// takes a value that a client can choose, so the number of series is bounded.
import { createRequire } from 'node:module'
import type { Gauge, Histogram, Registry } from '@prometheus-io/client'
import type { CounterName, GaugeName } from '../../core/metric-names.js'
import type { HistogramData, Status } from '../../core/status.js'

export interface Numbers {
  readonly [name: string]: number
}

/** The counters of the HTTP server that serves clients. */
export interface Traffic {
  readonly requests: number
  /** The number of refused requests, by error code. */
  readonly refusals: ReadonlyMap<string, number>
  /** The number of connections that the node has closed, by reason. */
  readonly disconnects: ReadonlyMap<string, number>
  /** The number of refused requests, by the name of the limit that caused the refusal. */
  readonly limits: ReadonlyMap<string, number>
  /** The longest time that a recent request has waited in the work queue, in milliseconds. */
  readonly queueDelayMs: number
  readonly connections: number
  /** The number of subscribers: push connections and waiting long polls. */
  readonly subscribers: number
  /** The number of waiting long polls. They are included in `subscribers`. */
  readonly polls: number
  /** An estimate of how many more subscribers the limits on push connections, connections and memory allow. */
  readonly capacity: number
  /** The names of the resource limits that the node has reached, and that keep it from accepting more subscribers. */
  readonly reached: readonly string[]
  /** The values of the per-process limits on clients, by name. */
  readonly maxima: Numbers
  /** The number of open push connections, by transport. */
  readonly pushConnections: Numbers
  /** The number of messages delivered on push connections, by transport. */
  readonly delivered: Numbers
}

export interface Snapshot {
  readonly version: string
  readonly status: Status
  readonly traffic: Traffic
}

/** One time series of a metric: its label value (or values, if there are several labels), and its current value. */
type Series = readonly [labels: string | readonly string[], value: number]

interface ValueFamily {
  readonly type: 'counter' | 'gauge'
  readonly name: string
  readonly help: string
  readonly labels?: readonly string[]
  /** Returns the metric's value, or all of its time series if the metric has labels. Undefined counts as 0. */
  read(snapshot: Snapshot): Iterable<Series> | number | undefined
}

interface HistogramFamily {
  readonly type: 'histogram'
  readonly name: string
  readonly help: string
  /** Returns the histogram, with values in milliseconds. The values are converted to seconds for Prometheus. */
  read(snapshot: Snapshot): HistogramData
}

export type Family = ValueFamily | HistogramFamily

const counted = (name: string, counter: CounterName, help: string): Family => ({
  type: 'counter',
  name,
  help,
  read: ({ status }) => status.counters[counter],
})

const measured = (name: string, gauge: GaugeName, help: string): Family => ({
  type: 'gauge',
  name,
  help,
  read: ({ status }) => status.gauges[gauge],
})

const memberStates = ['alive', 'suspect', 'down', 'left', 'partitioned'] as const

/** Returns the deliveries by transport. Long polls account for all those that were not pushed. */
const delivered = ({ status, traffic }: Snapshot): Series[] => {
  const { delivered: all = 0, delivered_to_streams: pushed = 0 } = status.counters
  return [['poll', all - pushed], ...Object.entries(traffic.delivered)]
}

/** Returns the subscribers by transport. Long polls account for all those that are not on push connections. */
const subscribers = ({ status, traffic }: Snapshot): Series[] => {
  const { subscribers: all = 0, streams = 0 } = status.gauges
  return [['poll', all - streams], ...Object.entries(traffic.pushConnections)]
}

/**
 * Returns the gaps by reason. `evicted` has no counter of its own, and is what the other reasons leave of the total.
 */
const gaps = ({ status: { counters } }: Snapshot): Series[] => {
  const reasons = ['unknown_cursor', 'log_replaced', 'data_lost', 'purged'] as const
  const others = reasons.map((reason): Series => [reason, counters[`gaps_${reason}`] ?? 0])
  const evicted = others.reduce((rest, [, count]) => rest - count, counters.gaps ?? 0)
  return [['evicted', evicted], ...others]
}

const quotaUsages = ({ status }: Snapshot): Series[] =>
  (['last_values', 'revocations', 'purges'] as const).map((quota) => [quota, status.gauges[`${quota}_usage`] ?? 0])

const members = ({ status }: Snapshot): Series[] =>
  memberStates.map((state) => [state, status.members.filter((member) => member.state === state).length])

const lag = ({ status }: Snapshot): Series[] =>
  status.members.filter(({ self }) => !self).map((member) => [member.name, member.lag])

const goneStates = ['left', 'down', 'suspect']

/** Returns 1 if this node's view holds a quorum of reachable nodes, and otherwise 0. Only a mesh member needs one. */
const hasQuorum = ({ status }: Snapshot): number => {
  // A node that reaches too few others keeps its last member list, which may include nodes that are gone.
  const present = status.members.filter(({ in_view: inView, state }) => inView && !goneStates.includes(state))
  return Number(present.length >= (status.quorum ?? 0))
}

const feeds = ({ status }: Snapshot): Series[] =>
  (status.feeds ?? []).map(({ database, state }) => [database, Number(state === 'listening')])

/** Returns the seconds until each configured certificate expires. */
const certificates = ({ status: { gauges } }: Snapshot): Series[] => {
  const secondsByFile = { 'tls-cert': gauges.tls_cert_seconds, 'peer-ca': gauges.peer_ca_seconds }
  return Object.entries(secondsByFile).flatMap(([file, seconds]) => (seconds === undefined ? [] : [[file, seconds]]))
}

/** Returns the values of the limits in effect, by name. */
const maxima = ({ traffic, status: { gauges } }: Snapshot): Series[] => {
  const { max_channels: channels = 0, max_retained_bytes: retained_bytes = 0 } = gauges
  return Object.entries({ ...traffic.maxima, channels, retained_bytes })
}

const build = ({ version }: Snapshot): Series[] => [[[version, process.version], 1]]

/** The node's metrics, apart from the standard process metrics. No label takes a value that a client can choose. */
// biome-ignore format: a table with two lines per metric
export const families: readonly Family[] = [
  counted('carillon_messages_published_total', 'published', 'Messages accepted by this node.'),
  counted('carillon_messages_committed_total', 'committed', 'Messages committed here, whichever node accepted them.'),
  { type: 'counter', name: 'carillon_messages_delivered_total', labels: ['transport'], read: delivered,
    help: 'Deliveries to subscribers of this node.' },
  counted('carillon_compression_saved_bytes_total', 'compression_saved_bytes', 'Bytes that WebSocket compression has saved in deliveries to subscribers.'),
  { type: 'gauge', name: 'carillon_subscribers', labels: ['transport'], read: subscribers,
    help: 'Waiting polls and streaming connections at this node.' },
  measured('carillon_subscriber_skew', 'skew', "Largest difference between a node's subscribers and its fair share, as a fraction of that share."),
  { type: 'gauge', name: 'carillon_limit', labels: ['limit'], read: maxima,
    help: 'The limits in effect, scaled to the available memory: streaming_connections, connections, memory, channels and retained_bytes.' },
  { type: 'gauge', name: 'carillon_subscriber_capacity_remaining', read: ({ traffic }) => traffic.capacity,
    help: 'An estimate of how many more subscribers the tightest limit of this node allows.' },
  { type: 'gauge', name: 'carillon_quota_usage_ratio', labels: ['quota'], read: quotaUsages,
    help: 'How full a storage quota is: last_values, revocations or purges. At 1, new ones are refused with quota_exceeded.' },
  measured('carillon_failover_shortfall', 'failover_shortfall', 'If this node failed, how many of its subscribers would not fit on the other nodes.'),
  counted('carillon_subscribers_moved_total', 'moved', 'Connections that this node has closed for load balancing.'),
  measured('carillon_subscriptions', 'subscriptions', 'Channel subscriptions of all waiting polls and streaming connections.'),
  measured('carillon_memory_bytes', 'memory_bytes', 'Heap for channels, messages and subscribers; see --max-memory.'),
  { type: 'histogram', name: 'carillon_publish_duration_seconds', read: ({ status }) => status.times.publish,
    help: 'Time from a publish until all cluster members hold the message.' },
  { type: 'histogram', name: 'carillon_delivery_lag_seconds', read: ({ status }) => status.times.delivery,
    help: 'Time from when any node accepts a message until this node commits it. Leaves out most messages without a subscriber here. Includes clock skew between nodes.' },
  measured('carillon_retained_messages', 'retained_messages', 'Retained messages.'),
  measured('carillon_retained_bytes', 'retained_bytes', 'Bytes of retained messages.'),
  measured('carillon_record_table_bytes', 'record_table_bytes', 'Memory allocated for message metadata, including reusable free space.'),
  measured('carillon_unacknowledged_bytes', 'unacknowledged_bytes', 'Bytes of messages that some member has not confirmed yet.'),
  measured('carillon_publishes_waiting', 'publishing', 'Publishes awaiting a response.'),
  measured('carillon_observers', 'observers', 'Observers that follow this node, directly or through others.'),
  measured('carillon_channels', 'channels', 'Channels with messages.'),
  measured('carillon_idempotency_keys', 'keys', 'Retained idempotency keys.'),
  measured('carillon_producer_records', 'producers', 'Deduplication records of producers.'),
  counted('carillon_keys_evicted_total', 'keys_evicted', 'Idempotency keys that were evicted early because memory was full.'),
  counted('carillon_producers_evicted_total', 'producers_evicted', 'Producers that were evicted early because memory was full.'),
  counted('carillon_messages_evicted_total', 'evicted', 'Messages evicted by age, count or size.'),
  { type: 'counter', name: 'carillon_gaps_total', labels: ['reason'], read: gaps,
    help: 'Responses that reported missing messages.' },
  counted('carillon_duplicates_dropped_total', 'duplicates', 'Publishes that repeated an idempotency key.'),
  counted('carillon_ephemeral_published_total', 'ephemeral_published', 'Ephemeral messages accepted by this node.'),
  counted('carillon_ephemeral_dropped_total', 'ephemeral_dropped', 'Ephemeral messages that expired or did not fit into the queue of this node.'),
  { type: 'counter', name: 'carillon_slow_consumer_disconnects_total', read: ({ traffic }) => traffic.disconnects.get('slow_subscriber'),
    help: 'Connections closed because the client read too slowly.' },
  { type: 'gauge', name: 'carillon_replication_lag_messages', labels: ['peer'], read: lag,
    help: 'Messages from this node that the peer has not acknowledged.' },
  { type: 'gauge', name: 'carillon_cluster_members', labels: ['state'], read: members,
    help: 'Known nodes, including this one.' },
  { type: 'gauge', name: 'carillon_has_quorum', read: hasQuorum,
    help: '1 if this node works with a majority of its cluster, and with at least its minimum of nodes. Always 1 at an observer and on JetStream.' },
  measured('carillon_state_file_failing', 'state_file_failing', '1 if the last write to the file of --state-file has failed.'),
  measured('carillon_webhook_sender', 'webhook_sender', '1 if this node is the one that sends webhooks.'),
  measured('carillon_webhook_failing', 'webhook_failing', '1 if this node sends webhooks, and cannot deliver them.'),
  counted('carillon_webhook_messages_total', 'webhook_messages', 'Messages that the webhook endpoint has accepted from this node.'),
  counted('carillon_webhook_gaps_total', 'webhook_gaps', 'Gaps of which this node has told the webhook endpoint, other than no_position.'),
  measured('carillon_outbox_relay', 'outbox_relay', '1 if this node is the one that relays the outbox.'),
  measured('carillon_outbox_failing', 'outbox_failing', '1 if this node cannot use the database of --outbox, or a row blocks the relay.'),
  measured('carillon_outbox_pending_rows', 'outbox_pending', 'Rows of the outbox that wait to be relayed, counted up to 100,000.'),
  measured('carillon_outbox_marked_rows', 'outbox_marked', 'Rows of the outbox that have an error, counted up to 100,000.'),
  counted('carillon_outbox_relayed_total', 'outbox_relayed', 'Rows of the outbox that this node has relayed.'),
  counted('carillon_outbox_refused_total', 'outbox_refused', 'Rows of the outbox that this node has marked with an error.'),
  counted('carillon_view_changes_total', 'views', 'Membership changes.'),
  { type: 'gauge', name: 'carillon_ready', read: ({ status }) => Number(status.ready),
    help: '1 if this node accepts requests.' },
  { type: 'counter', name: 'carillon_http_requests_total', read: ({ traffic }) => traffic.requests,
    help: 'HTTP requests, and publishes on WebSockets.' },
  counted('carillon_http_slow_path_total', 'http_slow_path', 'Publishes and polls that needed the general HTTP parser, which triples their cost.'),
  { type: 'counter', name: 'carillon_http_refused_total', labels: ['code'], read: ({ traffic }) => traffic.refusals,
    help: 'Refused requests.' },
  { type: 'counter', name: 'carillon_limits_reached_total', labels: ['limit'], read: ({ traffic }) => traffic.limits,
    help: 'Refusals because a limit was reached.' },
  { type: 'gauge', name: 'carillon_queue_delay_seconds', read: ({ traffic }) => traffic.queueDelayMs / 1000,
    help: 'The longest time that a request has waited for CPU time in the last 5 s. At 2 s, requests are shed.' },
  { type: 'counter', name: 'carillon_requests_shed_total', read: ({ traffic }) => traffic.limits.get('queue_delay'),
    help: 'Requests and new connections that were rejected because the node was overloaded.' },
  { type: 'gauge', name: 'carillon_certificate_remaining_seconds', labels: ['file'], read: certificates,
    help: 'Time until the certificate in the file of --tls-cert or --peer-ca expires. Negative afterwards.' },
  { type: 'gauge', name: 'carillon_http_connections', read: ({ traffic }) => traffic.connections,
    help: 'Open client connections.' },
  { type: 'gauge', name: 'carillon_tryton_listening', labels: ['database'], read: feeds,
    help: '1 if this node receives the notifications of the trytond database.' },
  { type: 'gauge', name: 'carillon_build_info', labels: ['version', 'node_version'], read: build,
    help: 'Always 1.' },
]

const maxProcessAgeMs = 5000

/** The library always samples the event loop's utilization. It is not exported, so the timer should seldom fire. */
const utilizationSampleMs = 86_400_000

/**
 * How often the lag of the event loop is sampled. The default of 10 ms would take a third of an idle node's CPU time.
 */
export const lagSampleMs = 200

/** Serves `/metrics`, by formatting the node's current counters on each request. */
export class Metrics {
  /**
   * The standard process metrics: CPU time, memory and event-loop delay. They are created on first use, because they
   * run timers.
   */
  #process: Registry | undefined
  /** The cached result of `collectProcess`, and the time at which it was computed. */
  #processJson = Promise.resolve('[]')
  #processMs = Number.NEGATIVE_INFINITY

  constructor(
    private readonly snapshot: () => Snapshot,
    /** Collects the process metrics of all processes of the node. Undefined unless the node has workers. */
    private readonly collectAllProcesses?: () => Promise<readonly string[]>,
  ) {}

  get contentType(): string {
    return loadLibrary().prometheusContentType
  }

  /** Returns all metrics in Prometheus's text format. Throws NodeError while the node is starting. */
  async format(): Promise<string> {
    const registry = createRegistry(this.snapshot())
    const processes = await this.collectAllProcesses?.()
    const ofProcesses = processes
      ? loadLibrary().AggregatorRegistry.aggregate(processes.map((json) => JSON.parse(json)))
      : this.#getProcessRegistry()
    return `${await registry.metrics()}\n${await ofProcesses.metrics()}`
  }

  /**
   * Returns this process's metrics as JSON, labelled with `process`. The result is cached for five seconds, because
   * counting open files is slow.
   */
  collectProcess(process: string): Promise<string> {
    const nowMs = performance.now()
    if (nowMs < this.#processMs + maxProcessAgeMs) return this.#processJson
    this.#processMs = nowMs
    const registry = this.#getProcessRegistry()
    registry.setDefaultLabels({ process })
    this.#processJson = registry.getMetricsAsJSON().then((metrics) => JSON.stringify(metrics))
    return this.#processJson
  }

  /** Returns the registry of this process's standard metrics, and sets it up at the first call. */
  #getProcessRegistry(): Registry {
    if (this.#process) return this.#process
    const { Registry, collectDefaultMetrics } = loadLibrary()
    this.#process = new Registry()
    collectDefaultMetrics({
      register: this.#process,
      eventLoopMonitoringPrecision: lagSampleMs,
      eventLoopUtilizationTimeout: utilizationSampleMs,
    })

    // promtool refuses these names, because they include the metric's type.
    for (const type of ['summary', 'histogram'])
      this.#process.removeSingleMetric(`nodejs_eventloop_utilization_${type}`)

    // Node.js reports the whole time between two samples as the lag, so the interval itself must be subtracted.
    for (const kind of ['min', 'max', 'mean', 'p50', 'p90', 'p99']) {
      const gauge = this.#process.getSingleMetric(`nodejs_eventloop_lag_${kind}_seconds`) as Gauge
      const set = gauge.set.bind(gauge) as (seconds: number) => void
      gauge.set = (_labels: unknown, value?: number) => {
        const seconds = Number(value)
        // Without samples, the minimum is 2^63 nanoseconds, and the mean is NaN.
        const isMeasured = seconds <= process.uptime()
        set(isMeasured ? Math.max(0, seconds - lagSampleMs / 1000) : 0)
      }
    }

    // Prometheus reserves the suffix `_total` for counters. These gauges are only sums of the gauges without the
    // suffix.
    for (const kind of ['handles', 'requests', 'resources'])
      this.#process.removeSingleMetric(`nodejs_active_${kind}_total`)
    return this.#process
  }
}

/** Converts a histogram to Prometheus's form, in which each bucket counts all values up to its bound, in seconds. */
const listBuckets = (name: string, { bounds, counts, sum }: HistogramData): readonly object[] => {
  let total = 0
  const buckets = counts.map((count, i) => {
    total += count
    const bound = bounds[i]
    return { metricName: `${name}_bucket`, labels: { le: bound === undefined ? '+Inf' : bound / 1000 }, value: total }
  })
  return [...buckets, { metricName: `${name}_sum`, value: sum / 1000 }, { metricName: `${name}_count`, value: total }]
}

/** Loads the Prometheus client on the first request to `/metrics`, so that a node starts sooner. */
const loadLibrary = (): typeof import('@prometheus-io/client') =>
  createRequire(import.meta.url)('@prometheus-io/client')

/**
 * Builds a registry from a snapshot of the node's plain counters. The node does not use the library's
 * counters directly, because they are too slow to increment for each message.
 */
const createRegistry = (snapshot: Snapshot): Registry => {
  const { Registry, Gauge, Counter } = loadLibrary()
  const registry = new Registry()
  for (const family of families) {
    const { name, help, type } = family
    if (type === 'histogram') {
      const get = (): object => ({ name, help, type, values: listBuckets(name, family.read(snapshot)) })
      registry.registerMetric({ name, help, type, get } as unknown as Histogram)
      continue
    }
    const config = { name, help, registers: [registry], labelNames: [...(family.labels ?? [])] }
    const metric = type === 'gauge' ? new Gauge(config) : new Counter(config)
    const reading = family.read(snapshot) ?? 0
    if (typeof reading === 'number') metric.inc(reading)
    else for (const [labels, value] of reading) metric.labels(...[labels].flat()).inc(value)
  }
  return registry
}
