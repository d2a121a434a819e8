// How a node catches up: what its transfer of pages carries, and what the node says meanwhile.
import { test } from 'tap'
import { progressCheckMs } from '../../../../src/core/cluster/page-receiver.js'
import { windowLimits } from '../../../../src/core/cluster/page-sender.js'
import { splitAll } from '../../../../src/core/log/block.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import type { Page } from '../../../../src/core/peer-messages.js'
import { read, tipOf } from '../../../scenarios/views.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message } from '../../../support/single-node.js'

type Three = [ScriptedNode, ScriptedNode, ScriptedNode]

const text = 'x'.repeat(1000)

/** Publishes messages of 1 kB, spread over this many channels. */
const fill = (node: ScriptedNode, count: number, channels = 100): void => {
  for (let n = 0; n < count; n += 100) {
    node.publish(Array.from({ length: 100 }, (_, i) => message(`${(n + i) % channels}`, text)))
    node.net.pass(5)
  }
}

const kinds = {
  member: (source: ScriptedNode, options: Partial<CoreOptions> = {}): ScriptedNode => {
    const node = source.net.add('new', { founder: false, ...options })
    source.net.link(node, source)
    return node
  },
  observer: (source: ScriptedNode, options: Partial<CoreOptions> = {}) => source.net.observe('new', [source], options),
}

/** Collects the pages that are sent to the node `new` from now on. */
const watchPages = (net: ScriptedNetwork): Page[] => {
  const pages: Page[] = []
  net.lose = (_, to, sent) => {
    if (sent.type === 'page' && to.name === 'new') pages.push(sent)
    return false
  }
  return pages
}

const countRecords = (pages: readonly Page[]): number =>
  pages.flatMap(({ parts }) => parts.flatMap(({ records }) => splitAll(records))).length

/** Lets each frame to the node `new` take this long. */
const moveAway = (net: ScriptedNetwork, ms: number): void => {
  net.delay = (_, to) => (to.name === 'new' ? ms : 0)
}

/** Lets each record of a page occupy the link to the node `new` for this long. */
const slowDownLink = (net: ScriptedNetwork, recordMs: number): void => {
  let freeMs = 0
  net.lose = (_, to, sent) => {
    if (to.name === 'new' && sent.type === 'page') freeMs = Math.max(freeMs, net.ms) + recordMs * countRecords([sent])
    return false
  }
  net.delay = (_, to) => (to.name === 'new' ? Math.max(0, freeMs - net.ms) : 0)
}

for (const [kind, start] of Object.entries(kinds)) {
  test(`a distant ${kind} gets each record once, in few round trips`, (t) => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b']) as Three
    fill(a, 10_000)
    moveAway(net, 400)
    const pages = watchPages(net)
    const node = start(a)
    const startMs = net.ms
    net.until(() => node.gauge('retained_messages') === 10_000)
    t.equal(countRecords(pages), 10_000)
    compare(t, net.ms - startMs, '<', 20 * 400, 'the window has grown, so 10 MB take fewer than 20 round trips')
    t.end()
  })

  test(`a new ${kind} keeps its source while a page takes longer than the suspicion time`, (t) => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b']) as Three
    for (let i = 0; i < 4; i++) a.publish(message('large', text.repeat(1000)))
    net.pass(50)
    let [freeMs, carried, longestWaitMs] = [0, 0, 0]
    net.lose = (_, to, sent) => {
      const frame = sent.type === 'relay' ? sent.message : sent
      if (to.name !== 'new' || frame.type !== 'page') return false
      carried += countRecords([frame])
      freeMs = Math.max(freeMs, net.ms) + 5000 * countRecords([frame])
      longestWaitMs = Math.max(longestWaitMs, freeMs - net.ms)
      return false
    }
    net.delay = (from, to) => (from === a && to.name === 'new' ? Math.max(0, freeMs - net.ms) : 0)
    const node = start(a)
    net.until(() => {
      if (net.ms < freeMs && net.ms % 250 === 0) net.step(node, { type: 'receiving', from: a.id })
      return node.engine.ready
    })
    t.equal(carried, 4)
    t.equal(longestWaitMs, 5000, 'heartbeats never wait behind two such pages')
    t.end()
  })

  test(`a view change does not restart the copy of a new ${kind}`, (t) => {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b', 'c']) as Three
    fill(a, 2000)
    net.delay = (from, to) => {
      if (to.name !== 'new') return 0
      return from === b ? 1000 : 200
    }
    const pages = watchPages(net)
    const node = start(a)
    net.until(() => countRecords(pages) > 0)
    net.kill(b)
    net.until(() => a.view === 'ac')
    compare(t, countRecords(pages), '<', 2000, 'the copy was still running')
    net.until(() => node.engine.ready)
    t.equal(countRecords(pages), 2000)
    t.end()
  })

  test(`a new ${kind} gets each floor once, and reports the same gaps as its source`, (t) => {
    const net = new ScriptedNetwork()
    const options = { retentionCount: 1 }
    const [a] = net.start(['a', 'b'], options) as Three
    const cursor = tipOf(a)
    a.publish(message('quiet', 'kept'))
    fill(a, 4000, 2000)
    const pages = watchPages(net)
    const node = start(a, options)
    net.until(() => node.engine.ready)
    t.equal(pages.flatMap(({ parts }) => parts.flatMap(({ floors }) => floors)).length, 2000)
    t.equal(read(node, cursor, ['1999']).gap, 'evicted')
    t.equal(read(node, cursor, ['quiet']).gap, undefined)
    t.end()
  })

  test(`a new ${kind} commits as it copies, and says how far it is behind`, (t) => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b']) as Three
    fill(a, 2000)
    moveAway(net, 100)
    const node = start(a)
    net.until(() => node.gauge('retained_messages') > 0)
    t.equal(node.engine.ready, false)
    t.match(node.status.catch_up, /^1\d\d\d messages behind, and is catching up$/)
    net.until(() => node.engine.ready)
    t.equal(node.status.catch_up, undefined)
    t.end()
  })
}

for (const [kind, start] of Object.entries(kinds))
  test(`a new ${kind} under load reports the loss of a message whose channel has long been removed`, (t) => {
    const net = new ScriptedNetwork()
    const options = { retentionMs: 2000 }
    const [a] = net.start(['a', 'b'], options) as Three
    a.publish(message('quiet', 'read'))
    net.pass(50)
    const cursor = tipOf(a)
    a.publish(message('quiet', 'lost'))
    net.pass(8 * options.retentionMs)
    const node = start(a, options)
    while (!node.engine.ready) {
      a.publish(message('busy', 1))
      net.pass(10)
    }
    t.equal(read(node, cursor, ['quiet']).gap, 'evicted')
    t.end()
  })

test('a distant node causes one view change, and none if it is too far away', (t) => {
  const joinAt = (roundTripMs: number) => {
    const net = new ScriptedNetwork()
    const [a] = net.start(['a', 'b']) as Three
    net.delay = (from, to) => (from.name === 'new' || to.name === 'new' ? roundTripMs / 2 : 0)
    const before = a.reports.length
    const node = kinds.member(a)
    net.pass(15_000)
    return { node, proposals: a.reports.slice(before).filter(({ event }) => event === 'view_proposed').length }
  }
  t.equal(joinAt(600).proposals, 1)
  const { node, proposals } = joinAt(1100)
  t.equal(proposals, 0)
  t.match(node.status.catch_up, /^too far from the cluster to be a member/)
  node.net.delay = () => 0
  node.net.until(() => node.engine.ready)
  t.end()
})

test('an observer stops serving before it stages more than its source can retain', (t) => {
  const net = new ScriptedNetwork()
  const options = { retentionBytes: 2 ** 20, maxObserverLagMs: 60_000 }
  const [a, b] = net.start(['a', 'b', 'c'], options) as Three
  const node = kinds.observer(a, options)
  net.until(() => node.engine.ready)
  net.lose = (_, to) => to === node
  fill(a, 2000)
  slowDownLink(net, 0.5)
  net.kill(b)
  let most = 0
  for (let i = 0; i < 300; i++) {
    fill(a, 200)
    net.pass(40)
    most = Math.max(most, node.gauge('staged_bytes'))
  }
  t.ok(most < 2 * options.retentionBytes + windowLimits.most, `${most} bytes were staged`)
  t.equal(node.engine.ready, false)
  t.end()
})

test('a receiver that acknowledges nothing is sent one window', (t) => {
  const net = new ScriptedNetwork()
  const [a] = net.start(['a', 'b']) as Three
  fill(a, 1000)
  const pages = watchPages(net)
  const watch = net.lose
  net.lose = (from, to, sent) => watch(from, to, sent) || (sent.type === 'fetch' && sent.acked > 0)
  kinds.member(a)
  net.pass(2000)
  compare(t, countRecords(pages), '>', 0)
  compare(t, countRecords(pages) * text.length, '<', 2 * windowLimits.least)
  t.end()
})

test('a node that keeps falling behind stays out of the view, and its status gives advice', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as Three
  fill(a, 1000)
  slowDownLink(net, 10)
  const node = kinds.member(a)
  const views = b.status.counters['views']
  for (let ms = 0; ms < progressCheckMs + 2000; ms += 500) {
    fill(a, 100)
    net.pass(495)
  }
  t.match(node.status.catch_up, /^\d+ messages behind, and copies more slowly than the cluster publishes\. Give it/)
  t.equal(b.status.counters['views'], views)
  net.pass(progressCheckMs)
  t.match(node.status.catch_up, /and is catching up$/, 'the advice ends with the load')
  net.until(() => node.engine.ready)
  t.equal(node.view, 'abnew', 'it joins once the load has ended')
  t.end()
})

test('a member that returns from a pause is not ready until it has what it missed', (t) => {
  const net = new ScriptedNetwork()
  const [a, , node] = net.start(['a', 'b', 'new']) as Three
  net.suspend(node)
  net.until(() => a.view === 'ab')
  fill(a, 5000)
  moveAway(net, 50)
  net.resume(node)
  net.until(() => !node.engine.ready)
  t.equal(node.status.unready, 'this node has fallen behind its cluster')
  net.until(() => a.state === 'frozen')
  t.equal(node.gauge('retained_messages'), 5000, 'the others freeze only when it has everything')
  net.until(() => node.engine.ready)
  t.equal(node.view, 'abnew')
  t.end()
})

for (const role of ['member', 'observer'])
  test(`a new ${role} that loses any one page has the same gaps as its source`, (t) => {
    for (const lostPage of [1, 2, 3, 4]) {
      const [net, options] = [new ScriptedNetwork(), { retentionCount: 50 }]
      const source = net.start(['a', 'b'], options)[0] as ScriptedNode
      const cursor = source.deliveries.get(source.poll('now', ['quiet']))?.cursor ?? ''
      for (let n = 0; n < 60; n++) source.publish(message('busy', 'x'.repeat(1000)))
      net.pass(20)
      let pages = 0
      net.lose = (_, __, { type }) => type === 'page' && ++pages === lostPage
      const node =
        role === 'observer' ? net.observe('new', [source], options) : net.add('new', { ...options, founder: false })
      if (role === 'member') net.link(source, node)
      net.until(() => node.engine.ready)
      const gaps = ['quiet', 'busy'].map((name) => node.deliveries.get(node.poll({ cursor }, [name]))?.gap?.reason)
      t.strictSame(gaps, [undefined, 'evicted'], `without page ${lostPage}`)
    }
    t.end()
  })
