// The names of a node's counters and gauges, as `/cluster` reports them. `server/admin/metrics.ts` turns them into
// Prometheus metrics.
//
// The compiler rejects an unknown name only in an object literal that is given its type directly. So a literal that is
// spread or kept in a variable needs `: CounterValues` or `satisfies CounterValues`, and likewise for gauges.
import type { Limit } from '../shared/errors.js'

/**
 * How a node with worker processes computes a value for the whole node.
 * - `sum`: the values of all processes are added up, because each process has its own clients.
 * - `main`: only the main process counts. Every process has a copy of the log, so a sum would count each message
 *   several times.
 */
type Aggregation = 'sum' | 'main'

const counters = {
  // Messages and subscribers.
  published: 'main',
  committed: 'main',
  duplicates: 'main',
  ephemeral_published: 'sum',
  ephemeral_dropped: 'sum',
  evicted: 'main',
  keys_evicted: 'sum',
  producers_evicted: 'sum',
  delivered: 'sum',
  delivered_to_streams: 'sum',
  gaps: 'sum',
  gaps_unknown_cursor: 'sum',
  gaps_log_replaced: 'sum',
  gaps_data_lost: 'sum',
  gaps_purged: 'sum',

  // The cluster.
  views: 'main',
  peer_frames_sent: 'main',
  peer_bytes_sent: 'main',
  stream_fetches: 'sum',
  stream_restarts: 'sum',
  stream_holes: 'sum',

  // The outbox and webhooks.
  outbox_relayed: 'main',
  outbox_refused: 'main',
  webhook_messages: 'main',
  webhook_gaps: 'main',

  // The client port.
  http_requests: 'sum',
  http_fast_path: 'sum',
  http_slow_path: 'sum',
  http_refused: 'sum',
  http_cut: 'sum',
  http_connections: 'sum',
  moved: 'sum',
  streams_opened: 'sum',
  streams_slow: 'sum',
  compression_saved_bytes: 'sum',
  auth_checks: 'sum',
  auth_failures: 'sum',
} as const satisfies Record<string, Aggregation>

const gauges = {
  // Clients.
  subscribers: 'sum',
  subscriptions: 'sum',
  streams: 'sum',
  publishing: 'sum',

  // The log.
  channels: 'main',
  keys: 'main',
  producers: 'main',
  retained_messages: 'main',
  retained_bytes: 'main',
  record_table_bytes: 'main',
  unacknowledged_bytes: 'main',
  queued_bytes: 'main',
  staged_bytes: 'main',
  stream_lag: 'main',

  // Memory, limits and quotas.
  memory_bytes: 'sum',
  resident_bytes: 'sum',
  capacity_memory: 'main',
  capacity_subscribers: 'main',
  max_memory: 'main',
  max_channels: 'main',
  max_retained_bytes: 'main',
  last_values_usage: 'main',
  revocations_usage: 'main',
  purges_usage: 'main',

  // The node and its cluster.
  uptime_seconds: 'main',
  observers: 'main',
  skew: 'main',
  failover_shortfall: 'main',
  state_file_failing: 'main',
  outbox_relay: 'main',
  outbox_failing: 'main',
  outbox_pending: 'main',
  outbox_marked: 'main',
  webhook_sender: 'main',
  webhook_failing: 'main',
  tls_cert_seconds: 'main',
  peer_ca_seconds: 'main',
} as const satisfies Record<string, Aggregation>

/** Counts the refusals that one limit has caused. These counters are summed over all processes. */
type LimitCounterName = `limit_${Limit}`

export type CounterName = keyof typeof counters | LimitCounterName
export type GaugeName = keyof typeof gauges

/** The values of some counters. Each part of a node reports only its own. */
export type CounterValues = { readonly [Name in CounterName]?: number }
export type GaugeValues = { readonly [Name in GaugeName]?: number }

const isLimitCounter = (name: CounterName): name is LimitCounterName => name.startsWith('limit_')

export const isSummedCounter = (name: CounterName): boolean => isLimitCounter(name) || counters[name] === 'sum'

export const isSummedGauge = (name: GaugeName): boolean => gauges[name] === 'sum'
