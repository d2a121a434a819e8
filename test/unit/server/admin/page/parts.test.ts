import { test } from 'tap'
import { Histogram } from '../../../../../src/core/results.js'
import { chooseAxisMax, drawPaths } from '../../../../../src/server/admin/page/chart.js'
import {
  bytes,
  describeCluster,
  describeJetStream,
  describePhase,
  describeTally,
  duration,
  escapeInvisible,
  type NodePhase,
  perSecond,
  short,
  shorten,
} from '../../../../../src/server/admin/page/format.js'
import { computeLineEnds, layout } from '../../../../../src/server/admin/page/layout.js'
import { shortenLabels } from '../../../../../src/server/admin/page/model.js'
import { type CounterSample, computePoint, quantile } from '../../../../../src/server/admin/page/rates.js'

const histogramOf = (...ms: readonly number[]): ReturnType<Histogram['data']> => {
  const histogram = new Histogram()
  for (const each of ms) histogram.add(each)
  return histogram.data()
}

test('a quantile is estimated from the difference of two histograms', (t) => {
  const none = histogramOf()
  t.equal(quantile(0.5, none, none), undefined)
  t.equal(quantile(0.5, histogramOf(7, 7), none), 7.5, 'in the middle of the bucket from 5 to 10')
  t.equal(quantile(0.99, histogramOf(99_999), none), 10_000, 'there is nothing above the last bound')
  t.equal(quantile(0.5, histogramOf(0.1, 0.1, 7), histogramOf(0.1, 0.1)), 7.5, 'of what has come since')
  t.equal(quantile(0.5, histogramOf(0.1), histogramOf(7)), undefined, 'this is another life')
  t.end()
})

const status = (published: number, id = 'n1', delivered = published): CounterSample['status'] => ({
  id: id as never,
  counters: { published, committed: 2 * published, delivered },
  times: { publish: histogramOf(), delivery: histogramOf(...Array(published).fill(7)) },
})

test('rates are computed between two reports, but not across a restart', (t) => {
  const first = { status: status(0), atMs: 0 }
  const point = computePoint(first, { status: status(10), atMs: 2000 })
  t.strictSame(point, { published: 5, committed: 10, delivered: 5, delivery99: 9.95 })
  const unread = computePoint(first, { status: status(10, 'n1', 0), atMs: 2000 })
  t.equal(unread?.delivery99, undefined, 'no latency without deliveries')
  t.equal(computePoint(first, { status: status(0), atMs: 2000 })?.delivery99, undefined)
  t.equal(computePoint(first, { status: status(3, 'n2'), atMs: 2000 }), undefined, 'none across a restart')
  t.end()
})

test('rates, durations, sizes and names are formatted for display', (t) => {
  t.strictSame([undefined, 0, 2, 0.25, 99.94, 1234.5].map(perSecond), ['–', '0', '2', '0.3', '99.9', '1,235'])
  const times = [undefined, 0.26, 2, 47.6, 1500, 20_000, 120_000, 7_200_000]
  t.strictSame(times.map(duration), ['–', '0.3 ms', '2 ms', '48 ms', '1.5 s', '20 s', '2 min', '2 h'])
  t.strictSame([5, 2048, 2 ** 20].map(bytes), ['5 bytes', '2 KiB', '1 MiB'])
  t.equal(shorten('127.0.0.1:7500', 9), '127.…7500')
  t.equal(shorten('node-1', 9), 'node-1')
  t.equal([...shorten('🔔'.repeat(20), 5)].length, 5)
  t.equal(escapeInvisible('a\u202eb\u2028c\u200dd\u{e0001}é'), 'a\\u202eb\\u2028c\u200dd\\udb40\\udc01é')
  t.end()
})

test('names are shortened as far as they remain distinct', (t) => {
  t.strictSame(shortenLabels(['node-1', 'node-2']), ['node-1', 'node-2'])
  const long = (name: string): string => `production-eu-${name}.internal.example:7500`
  t.strictSame(shortenLabels(['node-1', 'node-22'].map(long)), ['node-1', 'node-22'])
  t.strictSame(shortenLabels(['berlin', 'paris-2'].map(long)), ['berlin', 'paris-2'])
  t.strictSame(shortenLabels(['192.168.100.1:7500', '192.168.100.2:7500']), ['100.1', '100.2'])
  t.strictSame(shortenLabels(['127.0.0.1:17500', '127.0.0.1:17501', 'x']), ['127.0.0.1:17500', '127.0.0.1:17501', 'x'])
  t.strictSame(shortenLabels([long('a')]), [long('a')])
  t.strictSame(shortenLabels([long('a'), `${long('a')}-b`]).length, 2)
  t.strictSame([1, 0.5, 9999, 12_500, 200_000].map(short), ['1', '0.5', '9,999', '12.5K', '200K'])
  t.end()
})

test('the phase of each node and the state of the cluster are described in words', (t) => {
  const member = { state: 'alive', ready: true, in_view: true } as const
  t.equal(describePhase(member, undefined), 'ready')
  t.equal(describePhase(member, 'frozen'), 'changing')
  t.equal(describePhase({ ...member, ready: false }, 'draining'), 'draining')
  t.equal(describePhase({ ...member, ready: false }, 'joining'), 'joining')
  const seenByJoiningNode = { ...member, in_view: false }
  t.equal(describePhase(seenByJoiningNode, 'ready'), 'ready')
  t.equal(describePhase({ ...member, state: 'partitioned' }, 'ready'), 'partitioned')
  t.equal(describePhase({ ...member, state: 'partitioned', ready: false }, undefined), 'joining')
  const told = (...all: readonly NodePhase[]): string =>
    describeCluster(all.map((phase, i) => ({ name: `n${i + 1}`, phase }))).text
  t.equal(told('ready'), 'The node is ready.')
  t.equal(told('ready', 'ready', 'ready'), 'All 3 nodes are ready.')
  const observed = [false, false, true].map((isObserver) => ({ name: 'a', phase: 'ready', isObserver }) as const)
  t.equal(describeCluster(observed).text, 'All 2 nodes and 1 observer are ready.')
  t.equal(told('ready', 'down', 'joining'), '1 of 3 nodes ready: n3 is joining; n2 is down.')
  t.equal(
    told('partitioned', 'ready', 'partitioned', 'partitioned'),
    '1 of 4 nodes ready: n1, n3 and n4 are partitioned.',
  )
  t.equal(told(...Array<NodePhase>(9).fill('draining')), '9 nodes are stopping.')
  t.equal(describeJetStream({ log: { kind: 'mesh' } }), '')
  t.equal(describeJetStream({ log: { kind: 'jetstream', state: 'connected', streams: [] } }), 'on JetStream')
  const stream = {
    tenant: 'main',
    stream: 's',
    state: 'following',
    first: 1,
    last: 9,
    messages: 9,
    bytes: 9,
  } as const
  const streams = [{ ...stream, replicas: 1, committed: 5, lag: 4, steady: true }]
  t.equal(
    describeJetStream({ log: { kind: 'jetstream', state: 'connected', streams } }),
    'on JetStream, 4 messages behind',
  )
  t.equal(describeJetStream({ log: { kind: 'jetstream', state: 'away', streams } }), 'JetStream is disconnected')
  t.strictSame(
    (['ready', 'joining', 'down'] as const).map((phase) => describeCluster([{ name: 'a', phase }]).tone),
    ['good', 'warn', 'bad'],
  )
  t.end()
})

test('the layout gives each node its own place, and leaves room for its name', (t) => {
  for (const [width, height] of [
    [300, 260],
    [900, 400],
  ] as const)
    for (const count of [1, 2, 3, 7, 16, 64]) {
      const { spots, radius } = layout(count, width, height)
      t.equal(spots.length, count)
      for (const { x, y } of spots) {
        t.ok(x >= radius && x <= width - radius, `${count} in ${width}: ${x}`)
        t.ok(y >= radius + 34 && y <= height - radius - 34, `${count} in ${height}: ${y}`)
      }
      t.equal(new Set(spots.map(({ x, y }) => `${x} ${y}`)).size, count, 'each its own')
    }
  t.strictSame(computeLineEnds({ x: 0, y: 0 }, { x: 100, y: 0 }, 10), [
    { x: 10, y: 0 },
    { x: 90, y: 0 },
  ])
  t.end()
})

test('the example compares what both people received with what was sent', (t) => {
  const tally = (sent: string, ...received: readonly string[]): string =>
    describeTally({ sent: [...sent], received: received.map((ids) => [...ids]) }).text
  t.equal(tally('', 'x', 'x'), '')
  t.equal(tally('a', 'xa', 'a'), '1 message sent. Ann and Ben received each one exactly once, in the same order.')
  t.match(tally('abc', 'bac', 'bac'), /exactly once/)
  t.equal(tally('abc', 'abc', 'a'), '3 messages sent, 2 not yet received by both.')
  t.equal(tally('ab', 'ab', 'ba'), 'Ann and Ben received the messages in a different order.')
  t.equal(tally('ab', 'aab', 'ab'), 'A message arrived twice.')
  t.end()
})

test('a chart has a round scale, and no line where values are unknown', (t) => {
  t.strictSame([0, 2, 3, 37, 200, 201, 999].map(chooseAxisMax), [2, 2, 4, 40, 200, 400, 1000])
  const dots = [1, 2, undefined, 0].map((value, i) => ({ x: i / 4, value }))
  t.strictSame(drawPaths(dots, 2), {
    line: 'M0.0 50.0h0.01L25.0 0.0M75.0 100.0h0.01',
    area: 'M0.0 100V50.0L25.0 0.0V100ZM75.0 100V100.0V100Z',
  })
  t.end()
})
