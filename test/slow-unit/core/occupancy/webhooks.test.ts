// The rules for webhooks in src/core/occupancy/README.md, in virtual time with the default timeouts.
import { test } from 'tap'
import { type WebhookFeed, webhookLimits } from '../../../../src/core/occupancy/webhook-feed.js'
import { enter, start, trackerOf, tracking, WebhookCluster } from '../../../scenarios/support/webhook-cluster.js'
import * as scenarios from '../../../scenarios/webhooks.js'
import { compare } from '../../../support/compare.js'

for (const { title, run } of Object.values(scenarios))
  test(title, (t) => {
    t.equal(run(), undefined)
    t.end()
  })

test('one node sends the state of all tenants once clients could reconnect, and then only the changes', (t) => {
  const cluster = new WebhookCluster()
  const { state, net, nodes } = cluster
  const leaves = enter(net.observe('o', [nodes[1]], tracking), 'bö', ['feed:1', 'other'], 'shop:eu')
  const reloads = enter(nodes[2], 'ann')
  cluster.pass(25)
  t.strictSame(state.events, [])
  cluster.pass(15)
  t.strictSame(state.names, ['main user ann', 'shop:eu channel feed:1', 'shop:eu user bö'])
  t.match(state.events.splice(0), { 0: 'reset', 4: 'synced', length: 5 })
  reloads()
  leaves()
  cluster.pass(5)
  enter(nodes[0], 'ann')
  enter(nodes[0], 'refused')()
  cluster.pass(60)
  t.strictSame(state.events.sort(), ['offline bö', 'vacated feed:1'])
  t.strictSame(
    cluster.requests.map(({ from }) => from),
    ['a', 'a', 'a'],
  )
  t.end()
})

test('after the sender is killed, another node sends, and removes only the users who do not return', (t) => {
  const { cluster, net, state, a, b, leave } = start()
  enter(a, 'di')
  cluster.pass(3)
  net.kill(a)
  leave.cy()
  cluster.pass(25)
  t.ok(state.events.includes('synced'))
  enter(b, 'di')
  cluster.pass(45)
  t.equal(cluster.users, 'bo di')
  t.strictSame(state.removed, ['main user cy', 'main user ann'])
  t.end()
})

test('a rolling restart removes no user who reconnects', (t) => {
  const { cluster, state, a, b, c } = start()
  cluster.stop(a)
  const first = cluster.add('a', b)
  enter(first, 'ann')
  for (const old of [b, c]) {
    cluster.pass(4)
    cluster.stop(old)
    cluster.add(old.name, first)
  }
  enter(first, 'bo')
  cluster.pass(70)
  t.equal(cluster.users, 'ann bo')
  t.strictSame(state.removed, ['main user cy'])
  t.end()
})

for (const behindSeconds of [0, 90])
  test(`after a stop of all nodes, the state is replaced, with a clock that is ${behindSeconds} s behind`, (t) => {
    const { cluster, net, state } = start()
    cluster.add('d', cluster.nodes[0])
    cluster.pass(5)
    for (const node of net.nodes) net.kill(node)
    const node = cluster.add('a', undefined, -behindSeconds * 1000)
    cluster.add('b', node, -behindSeconds * 1000)
    cluster.pass(20)
    enter(node, 'bo')
    cluster.pass(100)
    t.equal(cluster.users, 'bo')
    t.strictSame(state.removed, ['main user ann', 'main user cy'])
    t.end()
  })

test('an endpoint that is down for five minutes gets one batch with backoff, and then the difference', (t) => {
  const { cluster, state, a, leave } = start()
  cluster.isDown = true
  enter(a, 'di')
  cluster.pass(3)
  leave.bo()
  enter(a, 'ed')
  for (let i = 0; i < 10; i++) {
    const leaves = enter(a, `guest${i}`)
    cluster.pass(15)
    leaves()
    cluster.pass(15)
  }
  const { requests } = cluster
  t.equal(new Set(requests.map(({ id, body }) => id + body)).size, 1)
  t.strictSame(
    requests.slice(1, 8).map(({ ms }, i) => (ms - (requests[i]?.ms ?? 0)) / 1000),
    [1, 2, 4, 8, 16, 30, 30],
  )
  cluster.isDown = false
  cluster.pass(32)
  t.strictSame(state.events.sort(), ['offline bo', 'online di', 'online ed'])
  t.equal(cluster.feeds.get(a)?.failures, 0)
  t.end()
})

test('a node that is no longer the sender reports no failures', (t) => {
  const { cluster, a } = start()
  cluster.isDown = true
  enter(a, 'di')
  cluster.pass(3)
  cluster.add('with an earlier clock', a, -100_000)
  cluster.pass(2)
  t.match(cluster.feeds.get(a), { isSender: false, failures: 0 })
  t.end()
})

test('after a partition, the sender undoes what a node that was cut off has sent, although nothing has changed', (t) => {
  const { cluster, net, state, a, b, c, leave } = start()
  leave.cy()
  cluster.pass(15)
  for (const node of [a, b]) net.cut(node, c)
  cluster.pass(80)
  t.equal(cluster.users, 'ann bo', 'a minority sends nothing')
  // A request that the node had sent before it lost its quorum arrives only now.
  state.apply([{ type: 'offline', tenant: 'main', user: 'ann', version: `${state.version.slice(0, 17)}9` }])
  t.equal(cluster.users, 'bo')
  for (const node of [a, b]) net.heal(node, c)
  cluster.pass(30)
  t.equal(cluster.users, 'ann bo')
  t.end()
})

test('a sender whose events are discarded as outdated sends the state again', (t) => {
  const { cluster, state, a } = start()
  cluster.namesVersion = false
  state.apply([{ type: 'offline', tenant: 'main', user: 'ann', version: `${state.version.slice(0, 17)}9` }])
  enter(a, 'di')
  cluster.pass(10)
  t.equal(cluster.users, 'ann bo cy di')
  t.end()
})

test('a sender that was paused sends the state again, even if the cluster looks unchanged', (t) => {
  const { cluster, state, a } = start()
  const feed = cluster.feeds.get(a) as WebhookFeed
  cluster.feeds.delete(a)
  cluster.pass(5)
  cluster.feeds.set(a, feed)
  cluster.pass(2)
  t.strictSame(state.events, [], 'it first waits for any other sender to stop')
  cluster.pass(2)
  t.equal(state.events[0], 'reset')
  t.end()
})

test('nothing is sent while the tracking options differ', (t) => {
  const { cluster, leave } = start()
  cluster.hasMismatch = true
  leave.bo()
  cluster.pass(15)
  t.strictSame(cluster.requests, [])
  cluster.hasMismatch = false
  cluster.pass(4)
  t.equal(cluster.users, 'ann cy')
  t.end()
})

test('a large state is sent in bounded batches and turns, and only one request is open', (t) => {
  const { cluster, state, a } = start()
  const feed = cluster.feeds.get(a) as WebhookFeed
  for (let i = 0; i < webhookLimits.workPerTurn; i++) enter(a, 'ü'.repeat(20), [], `tenant${i}`)
  cluster.net.until(() => trackerOf(a).table.count('users:tenant0', 'ü'.repeat(20)) === 1)
  let turnsBehind = 0
  for (let i = 0; i < 150; i++, turnsBehind += Number(feed.isBehind)) cluster.pass(0.2)
  t.equal(state.names.length, webhookLimits.workPerTurn + 3)
  compare(t, turnsBehind, '>', 0)
  const largest = Math.max(...cluster.requests.map(({ body }) => Buffer.byteLength(body)))
  compare(t, Math.abs(largest - webhookLimits.batchBytes), '<', 200)

  enter(a, 'di')
  cluster.net.until(() => feed.next(a.now.ms) !== undefined)
  cluster.requests.length = 0
  cluster.pass(5)
  t.strictSame(cluster.requests, [])
  t.end()
})

test('steady changes cause about one request a second', (t) => {
  const { cluster, a } = start()
  for (let i = 0; i < 50; i++) {
    enter(a, `user${i}`)
    cluster.pass(0.2)
  }
  compare(t, cluster.requests.length, '<=', 10_000 / webhookLimits.intervalMs)
  t.end()
})
