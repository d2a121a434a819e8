import { test } from 'tap'
import { Histogram } from '../../../../src/core/results.js'
import type { Status } from '../../../../src/core/status.js'
import { addWorker, withoutGauges } from '../../../../src/server/admin/combine.js'
import type { Snapshot } from '../../../../src/server/admin/metrics.js'

const histogramOf = (...ms: readonly number[]) => {
  const histogram = new Histogram()
  for (const each of ms) histogram.add(each)
  return histogram.data()
}

const snapshotOf = (name: string, n: number): Snapshot => ({
  version: '1.2.3',
  status: {
    id: name as Status['id'],
    name,
    ready: true,
    state: 'ready',
    view: { id: '1', members: [name] },
    members: [],
    counters: { published: n, committed: n, delivered: n, http_requests: n, peer_frames_sent: n },
    gauges: { subscribers: n, retained_messages: n },
    log: { kind: 'mesh' },
    times: { publish: histogramOf(n), delivery: histogramOf(n) },
  },
  traffic: {
    requests: n,
    refusals: new Map([['bad_json', n]]),
    disconnects: new Map([[name, n]]),
    limits: new Map(),
    queueDelayMs: n,
    connections: n,
    subscribers: n,
    polls: 1,
    capacity: 1,
    reached: ['streaming_connections'],
    maxima: { streaming_connections: 2 },
    pushConnections: { sse: n, ws: 0 },
    delivered: { sse: 0, ws: n },
  },
})

test('a node counts its messages once, and the clients of all its workers', (t) => {
  const total = [snapshotOf('x', 2), snapshotOf('y', 2)].reduce(addWorker, snapshotOf('node', 1))
  t.equal(total.status.name, 'node')
  t.strictSame(total.status.counters, {
    published: 1,
    committed: 1,
    delivered: 5,
    http_requests: 5,
    peer_frames_sent: 1,
  })
  t.strictSame(total.status.gauges, { subscribers: 5, retained_messages: 1 })
  t.strictSame(total.status.times, { publish: histogramOf(1), delivery: histogramOf(1, 2, 2) })
  t.strictSame(total.traffic, {
    requests: 5,
    refusals: new Map([['bad_json', 5]]),
    disconnects: new Map([
      ['node', 1],
      ['x', 2],
      ['y', 2],
    ]),
    limits: new Map(),
    queueDelayMs: 2,
    connections: 5,
    subscribers: 5,
    polls: 3,
    capacity: 3,
    reached: ['streaming_connections'],
    maxima: { streaming_connections: 6 },
    pushConnections: { sse: 5, ws: 0 },
    delivered: { sse: 0, ws: 5 },
  })
  t.end()
})

test('the counters of an ended worker still count, but its clients do not', (t) => {
  const { status, traffic } = addWorker(snapshotOf('node', 1), withoutGauges(snapshotOf('x', 2)))
  t.match(status, { counters: { delivered: 3 }, gauges: { subscribers: 1 } })
  t.match(traffic, { requests: 3, connections: 1, pushConnections: { sse: 1 }, delivered: { ws: 3 } })
  t.end()
})
