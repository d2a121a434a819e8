import { test } from 'tap'
import { joinNames } from '../../../../src/core/channels/names.js'
import { longestValueLifetimeMs, parseRetentionRule } from '../../../../src/core/channels/retention-rules.js'
import { copyOf } from '../../../../src/core/retention/last-values.js'
import * as scenarios from '../../../scenarios/last-values.js'
import { LastValueCluster, rollValues } from '../../../scenarios/support/last-value-cluster.js'
import { playAll } from '../../../scenarios/support/play.js'
import { compare } from '../../../support/compare.js'
import { message, SingleNode } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../../../unit/core/channels/test-store.js'

playAll(scenarios)

test('an age is a whole number with a unit', (t) => {
  const ages = ['90s', '5m', '2h', '30d'].map((age) => longestValueLifetimeMs([`a:*=newest:${age}`]))
  t.strictSame(ages, [90_000, 300_000, 7_200_000, 2_592_000_000])
  for (const rule of ['newest:', 'newest:30', 'newest:0d', 'newest:1.5d', 'newest:1w', 'newest:100000d'])
    t.equal(parseRetentionRule(`a=${rule}`), undefined, rule)
  t.end()
})

test('values survive rolling restarts, and cursors stay short', (t) => {
  const { origins, ...rest } = rollValues(300, 5, 7000, { maxLastChannels: 100 })
  t.strictSame(rest, { complete: [true, true, true], repeated: 0, broken: [] })
  t.ok(origins <= 9, `${origins} origins`)
  t.end()
})

test('values survive more restarts within the retention time than a cursor can name', (t) => {
  const { origins, ...rest } = rollValues(300, 10, 0, { retentionMs: 300_000, maxCursorOrigins: 18 })
  t.strictSame(rest, { complete: [true, true, true], repeated: 0, broken: [] })
  t.ok(origins <= 18, `${origins} origins`)
  t.end()
})

test('last refuses too many channels unless all are last-value channels', (t) => {
  const cluster = new LastValueCluster('a', { maxLastChannels: 2, channelRetention: ['v:x=9', 'v:*=newest:1d'] })
  cluster.publish('a', ...[1, 2, 3].map((n) => message(`v:${n}`, n)))
  t.equal(cluster.read('a'), '1 2 3')
  cluster.publish('a', message('v:x', 4))
  t.throws(() => cluster.read('a'), /bad_request/)
  t.end()
})

test('a value ends at its age, also after it was copied forward, and frees its share', (t) => {
  const cluster = new LastValueCluster('ab', { channelRetention: ['v:*=newest:20s'], retentionBytes: 3000 })
  const endMs = cluster.net.ms + 20_000
  cluster.publish('a', message('v:1', 1))
  cluster.forget('b', cluster.restart('a', 'b'))
  t.throws(() => cluster.publish('a', message('v:2', 2)), /last values is full/)
  cluster.net.pass(endMs - 10 - cluster.net.ms)
  t.equal(cluster.read('b'), '1')
  cluster.net.pass(20)
  t.equal(cluster.read('b'), '')
  cluster.net.pass(1000)
  t.doesNotThrow(() => cluster.publish('a', message('v:2', 2)))
  t.end()
})

test('values that are not committed yet count towards the share', (t) => {
  for (const limit of [{ retentionBytes: 26_500 }, { maxChannels: 53 }, { maxMemory: 71_000 }]) {
    const cluster = new LastValueCluster('ab', limit)
    for (let n = 0; n < 40; n++) cluster.node('a').publish(message(`v:${n}`, n))
    cluster.net.pass(100)
    t.equal(cluster.read('b'), '0 1 2 3 4 5 6 7 8 9', JSON.stringify(limit))
  }
  t.end()
})

test('a node whose clock is a year ahead keeps the values that it copies', (t) => {
  const cluster = new LastValueCluster('ac')
  cluster.publish('a', message('v:1', 1))
  const { net } = cluster
  net.link(net.add('b', { founder: false }, 365 * 86_400_000), cluster.node('a'))
  net.pass(5000)
  t.equal(cluster.read('b'), '1')
  t.end()
})

test('the messages of a forgotten origin are removed over several steps, and nobody reads them meanwhile', (t) => {
  const options = { channelRetention: [], retentionMs: 300_000, maxCursorOrigins: 5, maxStepWork: 10 }
  const cluster = new LastValueCluster('ab', options)
  const [a, b] = [cluster.node('a'), cluster.node('b')]
  cluster.publish('a', ...Array.from({ length: 1000 }, (_, n) => message('v:1', n, { key: `${n}` })))
  while (cluster.page('b', 'now').cursor.includes(a.id)) cluster.restart('a', 'b')
  compare(t, b.gauge('retained_messages'), '>', 100)
  t.equal(cluster.read('b'), '')
  t.strictSame(b.engine.audit(), [])
  cluster.net.pass(1000)
  compare(t, b.gauge('retained_messages'), '<', 10)
  t.equal(b.gauge('keys'), 0)
  t.end()
})

const rule = { channelRetention: ['v:*=newest:1d'] }
const lastValue = { untilMs: 9000 }

test('a value on several channels is refused, also by a node that knows the value but not its rule', (t) => {
  const store = new TestStore()
  store.add(message('v:1', 0, { lastValue }))
  t.match(store.channels.lastValues.check([message(joinNames(['a', 'v:1']), 1)]), { code: 'bad_request' })
  t.end()
})

test('when the quota is full, a value can still be replaced, also in one batch with ordinary messages', (t) => {
  const store = new TestStore({ ...rule, maxChannels: 10 })
  const check = (...channels: string[]) => store.channels.lastValues.check([blockOn(channels)])?.limit
  for (let i = 0; i < 5; i++) store.add(message(`v:${i}`, 0, { lastValue }))
  t.strictSame([check('v:1', 'a'), check('v:new', 'a')], [undefined, 'last_values'])
  t.end()
})

test('a large value takes more of the share, and a value that shrinks makes no space before its commit', (t) => {
  const store = new TestStore({ ...rule, retentionBytes: 20_000 })
  const check = (...messages: ReturnType<typeof message>[]) => store.channels.lastValues.check(messages)?.limit
  const large = (channel: string) => message(channel, 'x'.repeat(9000))
  store.add({ ...large('v:1'), lastValue })
  t.equal(check(large('v:2')), 'last_values')
  t.equal(check(message('v:1', 0), message('v:2', 0)), 'last_values')
  t.end()
})

test('a committed value counts once towards the share, however many publishes follow', (t) => {
  const node = new SingleNode({ ...rule, retentionBytes: 26_500 })
  const outcomes = times(40, (i) => node.publish(message(`v:${i}`, i))?.ok)
  t.equal(outcomes.filter(Boolean).length, 10)
  t.end()
})

test('the copy of a value has its attributes, and what is left of its time to live', (t) => {
  const store = new TestStore()
  const attributes = ',"traceparent":"1"'
  for (const [i, more] of [{ attributes }, { ttlMs: 500 }, { ttlMs: 100 }].entries())
    store.add(message(`v:${i}`, i, { lastValue, ...more }))
  const replicas = [...store.channels.lastValues.findValuesToCopy([store.origin])].map((each) =>
    copyOf(each, store.orderedLog, 200),
  )
  t.strictSame(
    replicas.map((copy) => [copy.attributes, copy.ttlMs]),
    [
      [attributes, undefined],
      [undefined, 300],
      [undefined, 0],
    ],
  )
  t.end()
})
