// The rules of src/core/occupancy/README.md, in virtual time with the default timeouts.
import { test } from 'tap'
import { occupancyTenant } from '../../../../src/core/channels/names.js'
import { bucketCount } from '../../../../src/core/occupancy/table.js'
import { type OccupancyTracker, trackingLimits } from '../../../../src/core/occupancy/tracker.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import { writeBudget } from '../../../../src/core/presence/own-publishes.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'

const tracking = { trackUsers: true, trackChannels: ['feed:*'] }

const trackerOf = (node: ScriptedNode) => node.engine.occupancy as OccupancyTracker

/** Connects a user to `feed:1`. Returns the function that disconnects it. */
const enter = (node: ScriptedNode, user: string, channels = ['feed:1'], tenant = 'main') => {
  const names = trackerOf(node).enter(tenant, channels, user, user)
  return (isExpected = false) => trackerOf(node).leave(names, isExpected, user)
}

const ask = (node: ScriptedNode, ...names: string[]): string => {
  const { table } = trackerOf(node)
  const counts = names.map((name) => table.count(name.includes(':') ? 'channels:main' : 'users:main', name))
  return counts.map((count) => count || (count === 0 && table.isCertain(node.now.ms) ? 0 : '?')).join(' ')
}

/** The users that a watcher would be sent. Pending ones are in parentheses. */
const listed = (node: ScriptedNode): string =>
  Array.from({ length: bucketCount }, (_, index) => trackerOf(node).table.list('users:main', index, '*'))
    .flatMap(({ active, pending }) => [...active, ...pending.map((name) => `(${name})`)])
    .sort()
    .join(' ')

const start = (options: Partial<CoreOptions> = {}) => {
  const net = new ScriptedNetwork()
  const [a, b, c] = net.start(['a', 'b', 'c'], { ...tracking, ...options }) as [
    ScriptedNode,
    ScriptedNode,
    ScriptedNode,
  ]
  net.pass(35_000)
  return { net, a, b, c }
}

const join = (via: ScriptedNode, name: string, aheadMs = 0): ScriptedNode => {
  const node = via.net.add(name, { ...tracking, founder: false }, aheadMs)
  via.net.link(via, node)
  via.net.until(() => node.engine.ready)
  return node
}

const feeds = (count: number, prefix = ''): string[] => Array.from({ length: count }, (_, i) => `feed:${prefix}${i}`)

test('counts add up over members and observers, and last for as long as the connections', (t) => {
  const { net, a, b, c } = start()
  const observer = net.observe('o', [b], tracking)
  net.pass(1000)
  for (const node of [a, b, observer]) enter(node, 'ann', ['feed:1', 'other:1'])
  enter(a, 'bö', ['feed:1'], 'shop')
  net.pass(600)
  t.equal(ask(c, 'ann', 'feed:1', 'other:1', 'bö'), '3 3 0 0')
  net.pass(130_000)
  t.equal(ask(observer, 'ann', 'feed:1', 'bö'), '3 3 0')
  t.equal(trackerOf(c).table.count('users:shop', 'bö'), 1)
  t.strictSame(
    [a, observer].map(({ status }) => status.counters['published']),
    [0, 0],
    'leases are not publishes',
  )
  t.strictSame(a.engine.audit(), [])
  t.end()
})

test('a node that tracks nothing writes nothing, and ignores the leases of others', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as [ScriptedNode]
  net.pass(5000)
  t.equal(a.status.counters['committed'], 0)
  enter(join(a, 'c'), 'ann')
  net.pass(5000)
  t.equal(a.gauge('channels'), 2)
  t.end()
})

test('a query sees a disconnect within a second, and a watcher after the grace period', (t) => {
  const { net, a, b } = start()
  const [closes, polls, moves] = ['ann', 'bo', 'cy'].map((user) => enter(a, user))
  net.pass(1000)
  closes?.()
  polls?.(true)
  moves?.(true)
  enter(a, 'refused')()
  const closesLater = enter(b, 'cy')
  net.pass(260)
  t.equal(ask(b, 'ann', 'refused'), '1 0')
  net.pass(740)
  t.equal(ask(b, 'ann', 'bo', 'cy', 'feed:1'), '0 1 1 1')
  net.pass(1000)
  closesLater()
  net.pass(7000)
  t.equal(listed(b), '(ann) (cy) (refused) bo')
  net.pass(4000)
  t.equal(`${listed(b)} ${ask(b, 'bo')}`, '(bo) 0')
  net.pass(31_000)
  t.equal(listed(b), '(bo)')
  net.pass(2000)
  t.equal(listed(b), '')
  t.end()
})

test('after a crash, absent names are unknown until the timeout, and nobody counts twice', (t) => {
  const { net, a, b, c } = start()
  for (const user of ['ann', 'bo']) enter(c, user)
  net.pass(1000)
  const digests = () => Array.from({ length: bucketCount }, (_, i) => trackerOf(a).table.digest('users:main', i, 'bo'))
  const before = digests()
  net.kill(c)
  enter(b, 'ann')
  net.pass(4000)
  t.equal(`${ask(a, 'ann', 'bo', 'cy', 'feed:1')}, ${listed(a)}`, '1 ? ? 1, (bo) ann')
  t.strictNotSame(digests(), before)
  const late = join(a, 'd')
  net.pass(35_000)
  t.equal(`${ask(late, 'ann', 'cy')}, ${listed(late)}`, '1 ?, (bo) ann', 'a node that joins agrees')
  net.pass(21_000)
  for (const node of [a, late]) t.equal(`${ask(node, 'ann', 'bo')}, ${listed(node)}`, '1 0, ann')
  // The replacement of the crashed node has a place in the cluster.
  t.equal(listed(join(a, 'c')).includes('bo'), false, 'an expired lease does not return')
  t.end()
})

test('a graceful restart makes only the users of that node unknown, and only if they stay away', (t) => {
  const { net, a, c } = start()
  enter(c, 'ann')
  // With a short drain timeout, the node does not wait for its last heartbeat.
  trackerOf(c).isStopping = true
  net.step(c, { type: 'drain' })
  net.step(c, { type: 'leave' })
  net.until(() => c.engine.hasLeft)
  net.kill(c)
  const next = join(a, 'c')
  net.pass(600)
  t.equal(ask(next, 'ann', 'bo'), '1 0')
  enter(a, 'cy')
  net.pass(5000)
  t.equal(ask(next, 'ann', 'bo', 'feed:1'), '1 0 1')
  net.pass(6000)
  t.equal(ask(next, 'ann', 'bo'), '? 0')
  t.end()
})

/** Stops these nodes together, each in the order of `NodeRuntime.close`. */
const stop = (...nodes: ScriptedNode[]): void => {
  const left = new Set<ScriptedNode>()
  for (const node of nodes) trackerOf(node).isStopping = true
  nodes[0]?.net.until(() => {
    for (const node of nodes.filter((each) => each.up && trackerOf(each).mayLeave)) {
      if (!left.has(node)) for (const type of ['drain', 'leave'] as const) node.net.step(node, { type })
      left.add(node)
      if (node.engine.hasLeft) node.net.kill(node)
    }
    return nodes.every(({ up }) => !up)
  })
}

// Two members lose their quorum in each restart. With a long delay, that counts as an outage.
for (const names of ['ab', 'abc'])
  for (const delayMs of names === 'ab' ? [0, 30] : [0, 30, 200])
    test(`rolling restarts of ${names.length} members, with a delay of ${delayMs} ms, leave nobody unknown`, (t) => {
      const net = new ScriptedNetwork()
      const members = net.start([...names], tracking)
      let observer = net.observe('o', members, tracking)
      net.pass(35_000)
      net.delay = () => delayMs
      const answers = new Set<string>()
      for (const pauseMs of [0, 0, 1, 70, 130, 249, 410, 750, 999]) {
        for (const [i, old] of members.entries()) {
          net.pass(pauseMs)
          // An observer may stop while the member that it follows stops, too, if a majority remains.
          if (i === 0 && members.length === 2) stop(observer)
          stop(old, ...(i === 0 ? [observer] : []))
          const other = members.at(i - 1) as ScriptedNode
          enter(other, 'ann')
          members[i] = join(other, old.name)
          if (i === 0) observer = net.observe('o', members, tracking)
          else net.offer(observer, members[i])
        }
        enter(observer, 'ann')
        net.pass(4000)
        for (const node of [...members, observer]) answers.add(ask(node, 'ann', 'bo').replace(/^[1-9]\d*/, 'online'))
      }
      t.strictSame([...answers], ['online 0'])
      t.end()
    })

test('a node that stops during a view change waits for its last heartbeat', (t) => {
  const { net, a, b, c } = start()
  net.delay = () => 100
  const next = net.add('d', { ...tracking, founder: false })
  net.link(b, next)
  net.until(() => c.state === 'frozen')
  stop(c)
  net.pass(5000)
  t.equal(ask(a, 'bo'), '0')
  t.end()
})

test('a node that has never reported may leave immediately', (t) => {
  const net = new ScriptedNetwork()
  const node = net.add('a', { ...tracking, quorum: 2 })
  net.pass(5000)
  t.ok(trackerOf(node).mayLeave)
  t.end()
})

test('a restarted node without --join writes nothing before its cluster has found it', (t) => {
  const { net } = start()
  const node = net.add('d', { ...tracking, quorum: 2 })
  net.pass(1500)
  t.equal(node.status.counters['committed'], 0)
  t.end()
})

test('clients get time to reconnect after all members restart, even if an observer survives', (t) => {
  const { net, a, b, c } = start()
  const observer = net.observe('o', [a], tracking)
  enter(observer, 'ann')
  net.pass(5000)
  for (const node of [a, b, c]) net.kill(node)
  const next = net.add('a', tracking)
  net.offer(observer, next)
  net.pass(25_000)
  t.equal(ask(next, 'ann', 'bo'), '1 ?')
  t.notOk(trackerOf(observer).table.isSettled(observer.now.ms))
  net.pass(35_000)
  for (const node of [next, observer]) t.equal(ask(node, 'ann', 'bo'), '1 0')
  t.end()
})

test('a long partition heals', (t) => {
  const { net, a, b, c } = start()
  enter(a, 'ann')
  enter(c, 'bo')
  const leaves = enter(c, 'cy')
  net.pass(1000)
  for (const node of [a, b]) net.cut(node, c)
  net.pass(2700)
  t.equal(ask(a, 'ann', 'di'), '1 ?', 'while commits are stalled')
  leaves()
  enter(c, 'di')
  net.pass(150_000)
  t.equal(ask(a, 'ann', 'bo'), '1 0')
  for (const node of [a, b]) net.heal(node, c)
  net.pass(15_000)
  for (const node of [a, c]) t.equal(`${listed(node)}, ${ask(node, 'feed:1', 'cy')}`, 'ann bo di, 3 0')
  t.end()
})

test('clients get time to reconnect after the quorum was lost', (t) => {
  const { net, a, b, c } = start({ quorum: 3 })
  for (const node of [a, b]) net.cut(node, c)
  net.pass(20_000)
  for (const node of [a, b]) net.heal(node, c)
  net.pass(15_000)
  t.equal(ask(a, 'ann'), '?')
  net.pass(15_000)
  t.equal(ask(a, 'ann'), '0')
  t.end()
})

test('slow replication is not mistaken for an outage', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b'], tracking) as [ScriptedNode]
  net.delay = () => 650
  t.doesNotThrow(() => net.until(() => trackerOf(a).table.isSettled(a.now.ms)))
  t.end()
})

for (const aheadMs of [-3_600_000, -20_000, -5000, 5000, 20_000, 3_600_000])
  test(`a clock that is ${aheadMs} ms ahead changes nothing`, (t) => {
    const { net, a } = start()
    const node = join(a, 'd', aheadMs)
    enter(node, 'ann')
    enter(a, 'bo')
    net.pass(10_000)
    for (const each of [a, node]) t.equal(ask(each, 'ann', 'bo', 'cy'), '1 1 0')
    t.end()
  })

test('a process corrects a lease that an older write has overtaken', (t) => {
  const { net, a, b } = start()
  enter(a, 'ann')
  net.pass(1000)
  b.publish({ tenant: occupancyTenant, channel: `${a.id}\u00001`, head: '', tail: '[]', ttlMs: 59_000 })
  net.pass(600)
  t.equal(ask(b, 'ann'), '1')
  t.end()
})

test('a report writes a bounded number of leases, and their capacity is used again', (t) => {
  const { net, a, b } = start()
  const { shardNames, leasesPerReport } = trackingLimits
  const tracker = trackerOf(a)
  const names = tracker.enter('main', feeds(2 * shardNames * leasesPerReport))
  net.until(() => ask(b, 'feed:0') === '1')
  // The leases of one report may come in two frames.
  net.pass(20)
  t.equal(b.gauge('channels'), 3 + leasesPerReport)
  tracker.leave(names, false)
  net.pass(12_000)
  tracker.enter('main', feeds(names.length, 'new'))
  net.pass(2000)
  t.equal(ask(b, 'feed:0', `feed:new${names.length - 1}`), '0 1')
  t.equal(b.gauge('channels'), 3 + 2 * leasesPerReport)
  t.end()
})

test('a user is charged for the names that it leaves behind, and for no others', (t) => {
  const { net, a } = start()
  const all = feeds(trackingLimits.perPrincipal - 1)
  enter(a, 'eve', all)(true)
  t.throws(() => enter(a, 'eve', ['feed:new']), { code: 'too_many_requests' })
  t.doesNotThrow(() => enter(a, 'eve', all)(true), 'it can poll again')
  const leaves = enter(a, 'ann', all)
  enter(a, 'bo', ['feed:left'])(true)
  t.throws(() => enter(a, 'ann', ['feed:left']), { code: 'too_many_requests' }, 'also for names that it takes over')
  enter(a, 'eve', all)()
  t.doesNotThrow(() => enter(a, 'eve', feeds(all.length - 1, 'eve'))())
  leaves()
  net.pass(11_000)
  for (const user of ['ann', 'eve']) t.doesNotThrow(() => enter(a, user, feeds(all.length, user)))
  t.end()
})

test('the names of a process are limited by its memory, and one tenant cannot take all', (t) => {
  const { a } = start({ maxMemory: 10_000 * trackingLimits.nameBytes })
  trackerOf(a).enter('main', feeds(9000))
  t.throws(() => enter(a, 'ann'), { code: 'overloaded' })
  t.doesNotThrow(() => enter(a, 'ann', ['feed:1'], 'shop'))
  t.doesNotThrow(() => trackerOf(a).enter('main', ['feed:1']), 'a name that is tracked already needs no memory')
  t.end()
})

/** Returns a cluster in which `a` tracks 59,000 channels, and some of those, each in a different lease. */
const startCrowded = () => {
  const cluster = start()
  const all = feeds(59_000)
  trackerOf(cluster.a).enter('main', all)
  cluster.net.pass(3000)
  return { ...cluster, scattered: all.filter((_, i) => i % trackingLimits.shardNames === 0) }
}

test('a user who keeps changing a name in every lease delays only its own changes', (t) => {
  const { net, a, b, scattered } = startCrowded()
  const before = b.status.counters['committed'] ?? 0
  const answers = new Set<string>()
  for (let i = 0; i < 10; i++) {
    let leaves = enter(a, 'eve', scattered)
    const leavesShop = enter(a, `ann${i}`, [`feed:${1000 * i + 1}`], 'shop')
    enter(a, `bo${i}`, [`feed:${3200 * i + 1}`])
    for (const passed of [1, 2]) {
      net.pass(250)
      leaves()
      net.pass(250)
      if (passed === 1) leaves = enter(a, 'eve', scattered)
    }
    const inShop = trackerOf(b).table.count('users:shop', `ann${i}`)
    answers.add(`${ask(b, `bo${i}`, `feed:${3200 * i + 1}`, 'nobody')} ${inShop}`)
    leavesShop()
  }
  t.strictSame([...answers], ['1 2 0 1'])
  // A full lease costs more than three units. Each lease is also renewed at most once in these ten seconds.
  const allowed = (writeBudget.burst + 40 * writeBudget.perSweep) / 3 + scattered.length + 100
  compare(t, (b.status.counters['committed'] ?? 0) - before, '<', allowed)
  net.pass(16_000)
  t.strictSame(new Set(ask(b, ...scattered).split(' ')), new Set(['1']), 'its own names are correct after a renewal')
  t.end()
})

test('a user who is over budget cannot delay another user of the same name, nor make that user pay', (t) => {
  const { net, a, b, scattered } = startCrowded()
  const [taken, shared] = scattered.slice(-2) as [string, string]
  const polls = scattered.slice(-900, -2)
  let endPoll = enter(a, 'cy', polls)
  net.pass(16_000)
  enter(a, 'eve', scattered.slice(0, 900))
  const leaves = enter(a, 'eve', [taken])
  const before = b.status.counters['committed'] ?? 0
  net.pass(250)
  // Eve uses up what she regains on other names first.
  enter(a, 'eve', scattered.slice(0, 900))
  leaves()
  enter(a, 'ann', [taken])
  enter(a, 'eve', [shared])
  enter(a, 'bo', [shared])
  // A long poll that is repeated between two reports changes nothing.
  endPoll(true)
  endPoll = enter(a, 'cy', polls)
  net.pass(750)
  t.equal(ask(b, taken, shared), '2 3')
  compare(t, (b.status.counters['committed'] ?? 0) - before, '<', writeBudget.burst / 2)
  t.end()
})

test('a change for which nobody pays is written within a renewal period, also into an empty lease', (t) => {
  const { net, a, b } = start()
  const names = feeds(trackingLimits.shardNames * writeBudget.burst)
  trackerOf(a).leave(trackerOf(a).enter('main', names), false)
  const kept = trackerOf(a).enter('main', feeds(names.length / 2, 'kept'))
  net.pass(15_000)
  const scattered = kept.filter((_, i) => i % trackingLimits.shardNames === 0).map(({ name }) => name)
  enter(a, 'eve', [...scattered, 'feed:new'])
  net.pass(1000)
  t.equal(ask(b, 'feed:new'), '0')
  net.pass(15_000)
  t.equal(ask(b, 'feed:new'), '1')
  t.end()
})
