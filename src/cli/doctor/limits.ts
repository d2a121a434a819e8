import { check, type Finding, type Report, wrong } from './finding.js'

/** Options that set the limits, by the names that nodes report. */
const options: { readonly [limit: string]: string } = {
  connections: '--max-connections',
  connections_per_address: '--max-connections-per-address',
  pipeline: '--max-pipelined-requests',
  subscribers: '--max-waiters',
  streams: '--max-streams',
  channels: '--max-channels',
  subscriptions: '--max-subscriptions',
  subscriptions_per_connection: '--max-subscriptions-per-connection',
  memory: '--max-memory',
  request_memory: '--max-memory',
  stream_input: '--max-stream-input-bytes',
  publish_rate: '--publish-rate',
  auth_connections: '--max-session-checks',
  publish_queue: '--max-queued-publishes',
  unacknowledged_bytes: '--max-unacknowledged-bytes',
  inbound_bytes: '--max-inbound-bytes',
  outbound_total_bytes: '--max-outbound-total-bytes',
}

/** Limits are reported from this share on. */
const nearShare = 0.8

const near = ({ name, limits = {}, gauges, counters }: Report): readonly Finding[] =>
  Object.entries(limits).flatMap(([limit, most]) => {
    const now = gauges[limit] ?? counters[`http_${limit}`] ?? 0
    return now < most * nearShare
      ? []
      : [wrong(`${name} has ${now} of at most ${most} ${limit}. Raise ${options[limit]}.`)]
  })

const reached = ({ name, counters }: Report): readonly Finding[] =>
  Object.entries(options).flatMap(([limit, option]) => {
    const count = counters[`limit_${limit}`] ?? 0
    return count === 0 ? [] : [check(`${name} has refused ${count} requests since its start because of ${option}.`)]
  })

const missed = ({ name, counters: { gaps = 0 } }: Report): readonly Finding[] =>
  gaps === 0
    ? []
    : [
        check(
          `Subscribers of ${name} missed messages ${gaps} times: they returned too late. Raise --retention-seconds or --retention-count.`,
        ),
      ]

/** Finds limits that are nearly reached, or were reached since the start of the node. */
export const lookAtLimits = (report: Report): readonly Finding[] => [
  ...near(report),
  ...reached(report),
  ...missed(report),
]
