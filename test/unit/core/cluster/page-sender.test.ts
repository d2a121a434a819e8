// The pages that a node sends, as a receiver sees them. The test plays the receiver.
import { test } from 'tap'
import { patternName } from '../../../../src/core/channels/names.js'
import { maxResumes, windowLimits } from '../../../../src/core/cluster/page-sender.js'
import { countOf, splitAll } from '../../../../src/core/log/block.js'
import { Entry } from '../../../../src/core/log/record-store.js'
import { type CoreOptions, coreDefaults } from '../../../../src/core/options.js'
import type { Fetch, Page } from '../../../../src/core/peer-messages.js'
import { compare } from '../../../support/compare.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId, SingleNode } from '../../../support/single-node.js'

const request: Fetch = { type: 'fetch', transfer: 5, acked: 0, purpose: 'join', view: undefined, have: [], until: [] }

const start = (options: Partial<CoreOptions> = {}) => {
  const node = new SingleNode(options)
  let taken = 0
  /** Returns the pages that have been sent since the last call, or are sent within this time. */
  const collect = (ms = 20): Page[] => {
    node.pass(ms)
    const pages = node.effects
      .splice(0)
      .flatMap((each) => (each.type === 'send' && each.message.type === 'page' ? each.message : []))
    taken = pages.at(-1)?.number ?? taken
    return pages
  }
  /** Opens the transfer, or acknowledges all of its pages. */
  const fetch = (more: Partial<Fetch> = {}, ms?: number): Page[] => {
    node.received(nodeId(1), { ...request, acked: taken, ...more })
    return collect(ms)
  }
  const fetchAll = (more: Partial<Fetch> = {}): Page[] => {
    const pages = fetch(more)
    while (!pages.at(-1)?.isComplete && pages.length < 100) pages.push(...fetch())
    return pages
  }
  /** Publishes messages of 1 kB. */
  const fill = (count: number, channel = 'a'): void => {
    for (let n = 0; n < count; n++) node.publish(message(channel, 'x'.repeat(1000)))
  }
  return { node, id: node.engine.id, collect, fetch, fetchAll, fill }
}

/** Asks one member of a cluster for a copy in the name of another, and intercepts the pages that it sends. */
const fetchPages = (sender: ScriptedNode, receiver: ScriptedNode): Page[] => {
  const { net } = sender
  const pages: Page[] = []
  net.lose = (_, __, frame) => frame.type === 'page' && pages.push(frame) > 0
  net.step(sender, { type: 'received', from: receiver.id, message: request })
  net.pass(20)
  return pages
}

const partsOf = (pages: readonly Page[]) => pages.flatMap(({ parts }) => parts)
const seqsOf = (pages: readonly Page[]) =>
  partsOf(pages).flatMap(({ records }) => splitAll(records).map(({ seq }) => seq))
const floorsOf = (pages: readonly Page[]) =>
  partsOf(pages).flatMap(({ floors }) =>
    floors.map((floor) => `${floor.kind === 'channel' ? floor.channel : floor.kind} ${floor.seq}`),
  )
const countsOf = (pages: readonly Page[]) => pages.map((page) => seqsOf([page]).length)

test('a transfer begins with an empty page, and then follows the end of the log', (t) => {
  const { node, fetch, collect, fill } = start()
  fill(3)
  node.pass(1)
  t.strictSame(countsOf(fetch({}, 0)), [0, 3])
  node.received(nodeId(2), { ...request, until: [[node.engine.id, 3]] })
  collect(0)
  fill(2)
  t.strictSame(collect(1), [], 'new commits are collected for a moment')
  t.strictSame(seqsOf(collect()), [4, 5])
  t.strictSame(collect(1000), [])
  t.end()
})

test('a repeated request gets an empty page, and that of an earlier transfer gets nothing', (t) => {
  const { fetch, fill } = start()
  fill(1)
  const last = fetch().at(-1)
  t.strictSame(fetch(), [])
  t.match(fetch(), { length: 1, 0: { previous: last?.number, parts: { length: 0 } } })
  t.strictSame(fetch({ transfer: 4, acked: 0 }), [])
  t.end()
})

test('a transfer ends when its receiver is silent, and the receiver is told to begin again', (t) => {
  const { fetch, collect, fill } = start()
  fetch()
  collect(4 * coreDefaults.suspectTimeoutMs)
  fill(1)
  t.match(fetch(), { length: 1, 0: { previous: 0, isComplete: false } })
  t.end()
})

test("an observer's transfer ends with its first complete page, or when the node stops", (t) => {
  const { node, fetch, fill } = start()
  fetch({ purpose: 'follow' })
  fill(100)
  t.strictSame([...fetch(), ...fetch()], [])
  fetch({ purpose: 'follow', transfer: 6, acked: 0 }, 0)
  node.step({ type: 'drain' })
  t.strictSame(fetch({ purpose: 'follow', transfer: 6 }), [])
  t.end()
})

test('a transfer carries only the requested range, as far as the sender has it', (t) => {
  const fetchRange = (have: number, until: number) => {
    const { id, fetch, fill } = start({ retentionCount: 3 })
    fill(5)
    const pages = fetch({ have: [[id, have]], until: [[id, until]] })
    return { seqs: seqsOf(pages), floors: floorsOf(pages), to: partsOf(pages).at(-1)?.to, left: pages[0]?.remaining }
  }
  t.strictSame(fetchRange(0, 1), { seqs: [], floors: ['a 1'], to: 1, left: 0 })
  t.strictSame(fetchRange(2, 4), { seqs: [3, 4], floors: [], to: 4, left: 2 })
  t.strictSame(fetchRange(1, 9), { seqs: [3, 4, 5], floors: ['a 2'], to: 5, left: 3 })
  t.strictSame(fetchRange(7, 9), { seqs: [], floors: [], to: undefined, left: 0 })
  t.end()
})

test('a transfer carries the floors that the transfer before it has not delivered', (t) => {
  /** The first transfer has an empty page that skips four evicted records, and then a page with their floor. */
  const reopen = (pagesTaken: number, have: number, isBounded = false): string[] => {
    const { node, id, fetch, fill } = start({ retentionCount: 1 })
    fill(5)
    fetch({ acked: fetch({ until: [[id, 5]] })[pagesTaken - 1]?.number ?? 0 })
    node.publish(message('b', 1))
    const again: Partial<Fetch> = { acked: 0, have: [[id, have]], until: isBounded ? [[id, 5]] : [] }
    fetch({ ...again, transfer: 6 })
    return floorsOf(fetch({ ...again, transfer: 7 }))
  }
  t.strictSame(reopen(1, 4), ['a 4'], 'also if its successor breaks, too')
  t.strictSame(reopen(2, 5), [], 'not if they were acknowledged')
  t.strictSame(reopen(2, 0), ['a 4'], 'unless the receiver has dropped them')
  t.strictSame(reopen(1, 6), [], 'not if the receiver has continued at another node')
  t.strictSame(reopen(1, 4, true), [], 'not in a transfer for selected logs, which has no floors for the others')
  t.end()
})

test('only a few transfers in a row take over floors, so that a catch-up ends on a bad link', (t) => {
  const { id, fetch, fill } = start({ retentionCount: 1 })
  let transfer = request.transfer
  const reopen = (have: number): number =>
    floorsOf(fetch({ transfer: ++transfer, acked: 0, have: [[id, have]] })).length
  reopen(0)
  reopen(0)
  // An acknowledgement starts the count again.
  fetch({ transfer })
  fill(5)
  const counts = [0, ...Array(maxResumes).fill(4)].map(reopen)
  t.strictSame(counts, [...Array(maxResumes).fill(1), 0])
  t.end()
})

test('a record that a broken transfer could not read is reported as lost by the next one', (t) => {
  const { id, fetch, fill } = start()
  fill(1)
  const { restore } = t.capture(Entry.prototype, 'copy', () => {
    throw new Error('a planted bug')
  })
  fetch()
  restore()
  t.match(partsOf(fetch({ transfer: 6, acked: 0, have: [[id, 1]] })), [{ since: 0, lost: 1 }])
  t.end()
})

test('a transfer does not vouch for uncommitted records that a broken one has sent', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const pages: Page[] = []
  net.lose = (_, __, frame) => frame.type !== 'page' || pages.push(frame) > 0
  a.publish(message('a', 1))
  for (const more of [{ until: [[a.id, 1]] }, { transfer: 6, have: [[a.id, 1]] }] as const)
    net.step(a, { type: 'received', from: b.id, message: { ...request, ...more } })
  t.strictSame(seqsOf(pages), [1])
  t.strictSame(partsOf(pages.filter(({ transfer }) => transfer === 6)), [])
  t.end()
})

test('a running transfer sends a floor only for a record that it could not send', (t) => {
  const { node, fetch, collect, fill } = start({ retentionCount: 1 })
  node.poll('now', [patternName('*')])
  fill(2, 'old')
  t.strictSame(floorsOf(fetch()), ['old 1'])
  fill(1, 'old')
  fill(2, 'new')
  const pages = collect()
  t.strictSame(floorsOf(pages), ['new 4'])
  t.equal(pages.at(-1)?.isComplete, true)
  t.end()
})

test('floors follow the records in pages of limited size, and until then all channels count as evicted', (t) => {
  const { fetch, fetchAll, fill } = start({ retentionCount: 1, maxPeerBatchBytes: 1 })
  fetch()
  for (const channel of ['a', 'b']) fill(2, channel)
  t.strictSame(
    fetchAll().map((page) => [...seqsOf([page]), ...floorsOf([page]), `lost ${page.parts[0]?.lost}`]),
    [
      [2, 'lost 3'],
      [4, 'lost 3'],
      ['a 1', 'lost 3'],
      ['b 3', 'lost 0'],
    ],
  )
  t.end()
})

test('a page ends between two batches if it can', (t) => {
  const { node, fetchAll } = start({ maxPeerBatchBytes: 7000 })
  for (const count of [1, 4, 4, 12]) node.publish(Array(count).fill(message('a', 'x'.repeat(1000))))
  t.strictSame(countsOf(fetchAll()).slice(0, 3), [0, 5, 4])
  t.end()
})

test('the records of several origins are sent in Lamport order', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { maxPeerBatchBytes: 1 }) as [ScriptedNode, ScriptedNode]
  for (const [i, node] of [a, b, b, a, b].entries()) {
    node.publish(message(`${i}`, i))
    net.pass(20)
  }
  const pages = fetchPages(a, b)
  t.equal(
    partsOf(pages)
      .flatMap(({ records }) => splitAll(records).map(({ channel }) => channel))
      .join(''),
    '01234',
  )
  t.end()
})

test('the window doubles with each round trip, and shrinks when pages queue', (t) => {
  const { fetch, collect, fill } = start({ maxPeerBatchBytes: 1 })
  fill(300)
  const first = seqsOf(fetch()).length
  compare(t, first * 1000, '<=', windowLimits.least)
  t.equal(seqsOf(fetch({}, 40)).length, 2 * first)
  t.equal(seqsOf(fetch({}, 80)).length, 4 * first)
  collect(2000)
  t.equal(seqsOf(fetch()).length, first)
  t.end()
})

test('the large window of a view change does not shrink because there was little to send', (t) => {
  const { fetch, fill } = start()
  fetch({ purpose: 'sync' })
  fill(300)
  t.equal(seqsOf(fetch()).length, 300)
  t.end()
})

test('a transfer of one log sends no floors of the others', (t) => {
  const { fetch, collect, fill } = start({ retentionCount: 1, maxPeerBatchBytes: 1 })
  fill(2)
  const pages = fetch({ until: [[nodeId(7), 5]] })
  t.match(pages, { length: 1, 0: { isComplete: true } })
  fill(2)
  t.match(fetch(), { length: 0 })
  t.match([...collect(), ...fetch()], { length: 1, 0: { isComplete: true } })
  t.end()
})

test('a page calls no record lost that lies beyond its own end', (t) => {
  const { fetchAll, fill } = start({ retentionCount: 1, maxPeerBatchBytes: 1 })
  fill(1, 'a')
  fill(1, 'b')
  fill(3, 'c')
  t.strictSame(
    partsOf(fetchAll())
      .slice(0, 3)
      .map(({ to, lost }) => [to, lost]),
    [
      [0, 0],
      [1, 1],
      [4, 4],
    ],
  )
  t.end()
})

test('a range may end within a batch', (t) => {
  const { node, id, fetchAll } = start()
  node.publish([1, 2, 3, 4].map((text) => message('a', text)))
  t.strictSame(seqsOf(fetchAll({ until: [[id, 2]] })), [1, 2])
  t.end()
})

test('a page does not end within a batch that fits, even if its messages are stored one by one', (t) => {
  const { node, fetchAll } = start({ maxPeerBatchBytes: 7000 })
  for (const batch of 'ab') node.publish([1, 2, 3, 4, 5].map((n) => message('a', 'x'.repeat(1000), { key: batch + n })))
  t.strictSame(countsOf(fetchAll()), [0, 5, 5])
  t.end()
})

test('the batches of two origins that overlap in time are sent in Lamport order', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b'], { maxPeerBatchBytes: 2500 }) as [ScriptedNode, ScriptedNode]
  net.pass(20)
  for (const node of [a, b]) node.publish([1, 2].map(() => message('a', 'x'.repeat(1000))))
  net.pass(20)
  const pages = fetchPages(a, b)
  const times = pages.flatMap((page) =>
    partsOf([page])
      .flatMap(({ records }) => splitAll(records).map(({ time }) => time))
      .sort((x, y) => x - y),
  )
  t.equal(times.length, 4)
  t.strictSame(
    times,
    times.toSorted((x, y) => x - y),
  )
  t.end()
})

test('a page takes a whole batch in one piece, although another origin has later records', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  for (const node of [a, b]) {
    node.publish([1, 2, 3].map((n) => message('a', n)))
    net.pass(20)
  }
  const pages = fetchPages(a, b)
  t.strictSame(
    partsOf(pages).flatMap(({ records }) => records.map(countOf)),
    [3, 3],
  )
  t.end()
})

test('a node that stops sends no further pages to an observer that is still copying', (t) => {
  const { node, fetch, collect, fill } = start({ maxPeerBatchBytes: 1 })
  fill(10)
  fetch({ purpose: 'follow' }, 0)
  node.step({ type: 'drain' })
  fetch({ purpose: 'follow' }, 0)
  t.equal(collect().length, 0)
  t.end()
})

test('floors come only after all records, even if a page has capacity for them earlier', (t) => {
  const { node, fetchAll, fill } = start({ retentionCount: 4, maxPeerBatchBytes: 7000 })
  fill(5, 'old')
  for (const channel of 'ab') node.publish(Array(4).fill(message(channel, 'x'.repeat(1000))))
  const pages = fetchAll()
  t.strictSame(floorsOf(pages.slice(0, -1)), [])
  t.strictSame(floorsOf(pages), ['old 1'])
  t.end()
})

test('a transfer sends each retirement once, also one that is agreed later', (t) => {
  const { node, id, fetch, fetchAll, fill } = start()
  fill(1)
  fetchAll()
  const retirement = { id, seq: 0, after: [], lastTime: 1, time: 2 }
  Object.assign(node.engine.channels[0]?.orderedLog.get(id) ?? {}, { retirement })
  const pages = [1, 2].flatMap(() => {
    fill(1)
    return fetch()
  })
  t.strictSame(
    pages.map(({ retired }) => retired),
    [[retirement], []],
  )
  t.end()
})
