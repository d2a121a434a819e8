// The metrics that a node exports, and the dashboard and alerts that use them.
import perfHooks from 'node:perf_hooks'
import { test } from 'tap'
import { parse } from 'yaml'
import { Histogram } from '../../../../src/core/results.js'
import type { Status } from '../../../../src/core/status.js'
import { families, lagSampleMs, Metrics, type Snapshot } from '../../../../src/server/admin/metrics.js'
import { readText } from '../../../support/paths.js'
import { numberAt } from './metrics-text.js'

const histogramOf = (...ms: readonly number[]) => {
  const histogram = new Histogram()
  for (const each of ms) histogram.add(each)
  return histogram.data()
}

const member = (name: string, state: Status['members'][number]['state'], lag: number): Status['members'][number] => ({
  id: name as Status['id'],
  name,
  address: `${name}:1`,
  url: `http://${name}`,
  self: name === 'a',
  state,
  ready: true,
  in_view: state === 'alive',
  lag,
  subscribers: 0,
  heard_ms: 0,
  unheard: [],
})

const snapshot: Snapshot = {
  version: '1.2.3',
  status: {
    id: 'a' as Status['id'],
    name: 'a',
    ready: true,
    state: 'ready',
    view: { id: '1', members: ['a', 'b'] },
    members: [member('a', 'alive', 0), member('b', 'alive', 7), member('c', 'down', 0)],
    counters: {
      published: 5,
      committed: 9,
      delivered: 100,
      delivered_to_streams: 60,
      gaps: 7,
      gaps_data_lost: 4,
      gaps_unknown_cursor: 1,
      views: 2,
      duplicates: 4,
    },
    gauges: { subscribers: 16, streams: 5, retained_messages: 8, retained_bytes: 800, tls_cert_seconds: -60 },
    log: { kind: 'mesh' },
    times: { publish: histogramOf(0.2, 3, 20_000), delivery: histogramOf(1) },
    feeds: [
      {
        database: 'site',
        state: 'listening',
        heard: 0,
        refused: 0,
        published: 0,
        duplicates: 0,
        dropped: 0,
        waiting: 0,
        losses: 0,
      },
    ],
  },
  traffic: {
    requests: 42,
    refusals: new Map([['bad_json', 2]]),
    disconnects: new Map([['slow_subscriber', 6]]),
    limits: new Map([['publish_rate', 9]]),
    queueDelayMs: 250,
    connections: 12,
    subscribers: 9,
    polls: 0,
    capacity: 0,
    reached: [],
    maxima: {},
    pushConnections: { sse: 3, ws: 4 },
    delivered: { sse: 10, ws: 50 },
  },
}

test('all counters are exported under stable names', async (t) => {
  const text = await new Metrics(() => snapshot).format()
  const expected: readonly (readonly [name: string, value: number])[] = [
    ['carillon_messages_published_total', 5],
    ['carillon_messages_delivered_total{transport="poll"}', 40],
    ['carillon_messages_delivered_total{transport="sse"}', 10],
    ['carillon_messages_delivered_total{transport="ws"}', 50],
    ['carillon_subscribers{transport="poll"}', 11],
    ['carillon_subscribers{transport="sse"}', 3],
    ['carillon_subscribers{transport="ws"}', 4],
    ['carillon_publish_duration_seconds_bucket{le="0.0005"}', 1],
    ['carillon_publish_duration_seconds_bucket{le="0.005"}', 2],
    ['carillon_publish_duration_seconds_bucket{le="10"}', 2],
    ['carillon_publish_duration_seconds_bucket{le="+Inf"}', 3],
    ['carillon_publish_duration_seconds_sum', 20.0032],
    ['carillon_publish_duration_seconds_count', 3],
    ['carillon_delivery_lag_seconds_count', 1],
    ['carillon_retained_messages', 8],
    ['carillon_retained_bytes', 800],
    ['carillon_gaps_total{reason="evicted"}', 2],
    ['carillon_gaps_total{reason="unknown_cursor"}', 1],
    ['carillon_gaps_total{reason="data_lost"}', 4],
    ['carillon_duplicates_dropped_total', 4],
    ['carillon_slow_consumer_disconnects_total', 6],
    ['carillon_replication_lag_messages{peer="b"}', 7],
    ['carillon_cluster_members{state="alive"}', 2],
    ['carillon_cluster_members{state="down"}', 1],
    ['carillon_has_quorum', 1],
    ['carillon_view_changes_total', 2],
    ['carillon_http_refused_total{code="bad_json"}', 2],
    ['carillon_limits_reached_total{limit="publish_rate"}', 9],
    ['carillon_certificate_remaining_seconds{file="tls-cert"}', -60],
    ['carillon_tryton_listening{database="site"}', 1],
    [`carillon_build_info{version="1.2.3",node_version="${process.version}"}`, 1],
  ]
  for (const [name, value] of expected) t.equal(numberAt(text, name), value, name)
  t.match(text, /^process_resident_memory_bytes \d+/m, 'and the process itself')
})

test('each scrape has new values and no departed peers', async (t) => {
  let seen = snapshot
  const metrics = new Metrics(() => seen)
  await metrics.format()
  t.equal(numberAt(await metrics.format(), 'carillon_messages_published_total'), 5)
  seen = { ...snapshot, status: { ...snapshot.status, members: snapshot.status.members.slice(0, 1) } }
  const text = await metrics.format()
  t.equal(numberAt(text, 'carillon_replication_lag_messages{peer="b"}'), undefined)
  t.equal(numberAt(text, 'carillon_cluster_members{state="alive"}'), 1)
})

const allowed = new Set([
  'transport',
  'reason',
  'state',
  'peer',
  'code',
  'limit',
  'database',
  'version',
  'node_version',
  'secret',
  'line',
  'file',
  'quota',
])

test('no label can be chosen by a client', (t) => {
  for (const family of families) {
    t.match(family.name, /^carillon_[a-z_]+$/)
    t.equal(/_total$/.test(family.name), family.type === 'counter', family.name)
    if (family.type !== 'histogram') for (const label of family.labels ?? []) t.ok(allowed.has(label), label)
  }
  t.end()
})

const file = (name: string): string => readText('docs/deploy/helm/files', name)

const namesIn = (text: string): readonly string[] => [...new Set(text.match(/\bcarillon_[a-z_]+/g))]

test('the dashboard and the alerts use only metrics that exist', (t) => {
  const known = new Set(
    families.flatMap(({ name, type }) => (type === 'histogram' ? [`${name}_bucket`, `${name}_count`] : [name])),
  )
  for (const name of ['grafana.json', 'alerts.yml']) {
    const names = namesIn(file(name))
    t.ok(names.length > 8, `${name} uses ${names.length}`)
    for (const each of names) t.ok(known.has(each), `${name}: ${each}`)
  }
  t.end()
})

test('the dashboard and the alerts are well-formed', (t) => {
  const { panels } = JSON.parse(file('grafana.json'))
  t.equal(new Set(panels.map(({ id }: { id: number }) => id)).size, panels.length)
  for (const { title, targets } of panels) t.ok(targets.length > 0 && targets[0].expr !== '', title)
  const { groups } = parse(file('alerts.yml'))
  for (const { alert, expr, labels, annotations } of groups[0].rules) {
    t.match({ alert, expr, labels, annotations }, { alert: /^Carillon/, expr: String, labels: { severity: String } })
    t.match(annotations, { summary: String, description: String }, alert)
  }
  t.end()
})

test('a majority is not a quorum if --quorum requires more nodes', async (t) => {
  const read = (quorum: number) => new Metrics(() => ({ ...snapshot, status: { ...snapshot.status, quorum } })).format()
  t.equal(numberAt(await read(2), 'carillon_has_quorum'), 1)
  t.equal(numberAt(await read(3), 'carillon_has_quorum'), 0)
})

test('the event loop is sampled rarely, and the interval does not count as lag', async (t) => {
  const nanoseconds = (lagSampleMs + 250) * 1e6
  const histogram = { enable() {}, reset() {}, min: 0, max: 0, mean: 0, stddev: 0, percentile: () => nanoseconds }
  const monitors = t.capture(perfHooks, 'monitorEventLoopDelay', () => histogram)
  const metrics = JSON.parse(await new Metrics(() => t.fail() as never).collectProcess('main'))
  const read = (kind: string): number =>
    metrics.find(({ name }: { name: string }) => name === `nodejs_eventloop_lag_${kind}_seconds`).values[0].value
  t.match(monitors(), [{ args: [{ resolution: lagSampleMs }] }])
  t.strictSame([read('min'), read('p99').toFixed(3)], [0, '0.250'])
})
