// Reads that the rings cannot serve continue from the stream, by the same rules.

import { test } from 'tap'
import { joinNames, namesIn, patternName } from '../../../../src/core/channels/names.js'
import { toMarkers } from '../../../../src/core/channels/purges.js'
import { historyLimits } from '../../../../src/core/jetstream/history/limits.js'
import { parseCursor, withReported } from '../../../../src/core/log/cursor.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import type { Delivery, From } from '../../../../src/core/step.js'
import { missing } from '../../../../src/shared/missing.js'
import { type JetStreamNode, ScriptedJetStreamCluster } from '../../../scenarios/support/jetstream-cluster.js'
import { compare } from '../../../support/compare.js'
import { fc } from '../../../support/seed.js'
import { type MessageFields, message, SingleNode, textsOf } from '../../../support/single-node.js'

const range = (count: number, from = 0): number[] => Array.from({ length: count }, (_, i) => from + i)

const jetStreamRetentionMs = 300_000

/** A node whose rings keep nothing, unless the options say otherwise. */
const begin = (options: Partial<CoreOptions> = { retentionBytes: 1 }) => {
  const site = new ScriptedJetStreamCluster()
  site.log.stream('main')
  const node = site.start('one', options)
  const send = (messages: NewMessage | readonly NewMessage[]): void => {
    node.publish(messages)
    node.receiveEvents()
  }
  return { site, node, send }
}

const readAll = (node: JetStreamNode, from: From, channels: readonly string[], limit = 1000): unknown[] =>
  node.pages(from, channels, { limit }).flatMap((page) => [...(page.gap ? ['gap'] : []), ...textsOf(page)])

const fetchesOf = (node: JetStreamNode): number => node.engine.status(node.now).counters['stream_fetches'] ?? 0

test('reads from the stream return what rings without a limit would return', async (t) => {
  const name = fc.constantFrom('a', 'b', 'c', 'state:x', 'state:y')
  const one = fc.record({
    names: fc.array(name, { minLength: 1, maxLength: 2 }),
    ttlMs: fc.constantFrom(0, 0, 0, 1, 1e6),
  })
  const batches = fc.array(fc.array(one, { minLength: 1, maxLength: 2 }), { maxLength: 120, size: 'max' })
  const interest = fc.uniqueArray(fc.oneof(name, fc.constantFrom('*', 'state:*').map(patternName)), {
    minLength: 1,
    maxLength: 3,
  })
  const property = fc.property(
    batches,
    interest,
    fc.integer({ min: 1, max: 30 }),
    fc.integer({ min: 1, max: 9 }),
    (all, channels, last, limit) => {
      const channelRetention = ['state:*=newest']
      const { site, node, send } = begin({ retentionBytes: 1, channelRetention })
      const whole = site.start('whole', { channelRetention })
      const cursor = whole.readPage('now', ['a'])?.cursor ?? ''
      let n = 0
      for (const batch of all)
        send(
          batch.map(({ names, ttlMs }) => {
            const channel = joinNames(names)
            return message(
              channel,
              n++,
              ttlMs > 0 && !namesIn(channel).some((each) => each.startsWith('state')) ? { ttlMs } : {},
            )
          }),
        )
      site.pass(100)
      for (const from of [{ cursor }, 'earliest', { last }, { recentMs: 60_000 }] as const) {
        const expected = whole.readPage(from, channels)?.messages.map(({ id }) => id)
        const idsOf = (limit: number) =>
          node.pages(from, channels, { limit }).flatMap(({ messages }) => messages.map(({ id }) => id))
        if (String(idsOf(1000)) !== String(expected)) throw new Error(`${JSON.stringify(from)} differs`)
        // An answer that is full cannot know whether a later message replaces one of its own.
        const isLast = typeof from === 'object' && 'last' in from
        const paged = idsOf(limit).filter((id) => isLast || expected?.includes(id))
        if (String(paged) !== String(expected)) throw new Error(`${JSON.stringify(from)} differs in pages`)
      }
    },
  )
  await fc.assert(property, { numRuns: 60 })
  t.pass()
})

test('waiting subscribers that a burst overtakes continue from the stream, and share its pages', (t) => {
  const { node, send } = begin({ retentionCount: 2 })
  const polls = range(50).map(() => node.poll('now', ['a'], { waitMs: 60_000 }))
  send(range(10).map((n) => message('a', n)))
  for (const poll of polls) t.match(node.deliveries.get(poll), { messages: { length: 10 }, gap: undefined })
  t.equal(fetchesOf(node), 1)
  t.end()
})

test('a stream that is deferred keeps its subscription while it reads old messages', (t) => {
  const { node } = begin({ retentionCount: 2, maxSubscribers: 1 })
  const terms = { waitMs: 60_000, isPush: true } as const
  const stream = node.poll('now', ['a'], terms)
  const { subscription } = stream
  node.publish(range(10).map((n) => message('a', n)))
  while (fetchesOf(node) === 0) node.receiveEvents(1)
  t.match(node.refusals.get(node.poll('now', ['a'], terms)), { code: 'overloaded' }, 'nobody can take its place')
  node.receiveEvents()
  const delivery = node.deliveries.get(stream)
  t.strictSame(delivery && textsOf(delivery), range(10))
  node.poll({ cursor: delivery?.cursor ?? '' }, ['a'], { ...terms, subscriber: stream })
  t.equal(stream.subscription, subscription)
  t.equal(node.refusals.get(stream), undefined)
  t.end()
})

test('a quiet channel takes no pages of other channels', (t) => {
  const { node, send } = begin()
  for (const n of range(3)) send(message('quiet', n))
  for (const n of range(500)) send(message('busy', n))
  t.strictSame(readAll(node, 'earliest', ['quiet']), [0, 1, 2])
  t.equal(fetchesOf(node), 1)
  t.strictSame(readAll(node, { last: 2 }, ['quiet']), [1, 2])
  t.equal(fetchesOf(node), 4)
  t.end()
})

test('a long read is answered in slices, each of which any node can continue', (t) => {
  const { site, send } = begin()
  for (const n of range(300)) send([message(n % 30 === 0 ? 'quiet' : 'busy', n), message('other', n)])
  const nodes = ['two', 'three'].map((name) => site.start(name, { retentionBytes: 1 }))
  site.pageMs = historyLimits.sliceMs / 4
  const read = (from: From, channel: string): unknown[] => {
    const [texts, cursors] = [[] as unknown[], new Set<string>()]
    for (let next: From | undefined = from; next;) {
      site.pass(100)
      const page: Delivery | undefined = nodes[cursors.size % 2]?.readPage(next, [channel])
      if (!page || page.gap || cursors.has(page.cursor)) throw new Error('the read does not advance')
      cursors.add(page.cursor)
      texts.push(...textsOf(page))
      next = page.more && { cursor: page.cursor }
    }
    compare(t, cursors.size, '>', 2)
    return texts
  }
  const all = range(10).map((n) => 30 * n)
  t.strictSame(read('earliest', 'quiet'), all)
  t.strictSame(read('earliest', patternName('qu*')), all)
  t.strictSame(read({ last: 7 }, 'quiet'), all.slice(3))
  t.strictSame(read({ last: 50 }, 'quiet'), all)
  t.strictSame(read({ last: 3 }, patternName('qu*')).slice(-3), all.slice(-3), 'a pattern may give more')
  t.end()
})

test('last takes no page if the rings have enough, and holds a limited size otherwise', (t) => {
  const { node, send } = begin({ retentionCount: 3 })
  const large = (n: number): string => String(n).padEnd(historyLimits.maxBufferedBytes / 20)
  for (const n of range(100)) send(message('a', large(n)))
  t.equal(readAll(node, { last: 3 }, ['a']).length, 3)
  t.strictSame(readAll(node, { last: 1 }, ['presence:none']), [])
  t.equal(fetchesOf(node), 0)
  t.strictSame(readAll(node, { last: 90 }, ['a']).map(Number), range(90, 10))
  t.end()
})

test('a time reaches back beyond the rings, and no further', (t) => {
  const { site, node, send } = begin({ retentionMs: 1000, jetStreamRetentionMs })
  for (const n of range(20)) {
    send(message('a', n))
    site.pass(1000, 500)
  }
  t.strictSame(readAll(node, { recentMs: 4500 }, ['a']), [16, 17, 18, 19])
  t.equal(fetchesOf(node), 1)
  t.end()
})

test('a message lives as long as its ttl says, also after it has left the rings', (t) => {
  const { site, node, send } = begin({ retentionMs: 1000, jetStreamRetentionMs })
  send([message('a', 'short', { ttlMs: 2000 }), message('a', 'long', { ttlMs: 60_000 })])
  site.pass(5000, 250)
  t.strictSame(readAll(node, 'earliest', ['a']), ['long'])
  site.pass(60_000, 1000)
  t.strictSame(readAll(node, 'earliest', ['a']), [])
  t.end()
})

test('a later watcher reads only the current list of a room', (t) => {
  const { site, node, send } = begin()
  const channel = 'presence:room'
  for (const id of ['ann', 'bob', 'cy']) {
    node.poll('now', [channel], {
      waitMs: 60_000,
      isPush: true,
      memberships: [{ channel, id, entry: `{"id":"${id}"}` }],
    })
    site.pass(1500)
  }
  send(message('a', 1))
  for (const channels of [[channel, 'a'], [patternName('*')]])
    t.match(node.readPage('earliest', channels)?.messages, { length: 2, 0: { tail: /^"count":3/ } })
  t.end()
})

test('a repeated publish is left out, however far back the first one is, and on whichever channel', (t) => {
  const { site, node, send } = begin()
  const behind = site.start('behind')
  const dedupKey = { user: '', key: 'producer' }
  send(message('a', 'first', { dedupKey, number: 1 }))
  send(message('b', 'keyed', { key: 'k' }))
  const cursor = node.readPage('now', ['a'])?.cursor ?? ''
  for (const n of range(1200)) send(message('c', n))
  behind.publish(message('a', 'first', { dedupKey, number: 1 }))
  behind.publish(message('a', 'conflict', { key: 'k' }))
  send(message('a', 'end'))
  t.strictSame(readAll(node, { cursor }, ['a']), ['end'])
  t.strictSame(readAll(node, { last: 2 }, ['a']), ['first', 'end'])
  t.end()
})

test('one user gets one page at a time, and its reads count among its subscribers', (t) => {
  const { site, node, send } = begin()
  for (const n of range(40)) send(message(`own:${n}`, n))
  send(message('a', 1))
  const read = (principal: string, channel: string) => node.poll('earliest', [channel], { subscriber: { principal } })
  const flood = range(40).map((n) => read('eve', `own:${n}`))
  const other = read('ann', 'a')
  t.equal(fetchesOf(node), 2)
  t.equal(node.engine.waiting, 41)
  node.receiveEvents(2)
  t.equal(node.deliveries.get(other)?.messages.length, 1)
  node.link.events.length = 0
  site.ms += historyLimits.waitMs
  node.step({ type: 'tick' })
  t.match(
    flood.slice(1, 3).map((poll) => node.refusals.get(poll)),
    [{ code: 'not_ready' }, { limit: 'history' }],
  )
  t.equal(node.engine.waiting, 0)
  for (const n of range(10)) read(`user ${n}`, `own:${n}`)
  t.equal(node.link.events.filter(({ type }) => type === 'fetched').length, historyLimits.pages)
  t.end()
})

test('a forged cursor of a read of the last messages cannot keep a node reading', (t) => {
  const { node, send } = begin()
  for (const n of range(9)) send(message('a', n))
  const cursor = node.readPage('earliest', ['a'], { limit: 1 })?.cursor ?? ''
  for (const offset of [1, 1500, 5000, 2 ** 50]) {
    const forged = withReported(cursor, { time: 3, origins: parseCursor(cursor, 1)?.origins ?? [], seqs: [offset] })
    const poll = node.poll({ cursor: forged }, ['a'])
    node.receiveEvents(20)
    t.ok(node.deliveries.has(poll) || node.refusals.has(poll))
  }
  t.end()
})

test('costly patterns get a part of a page in each step', (t) => {
  const { site, node, send } = begin()
  site.log.pageSize = 1000
  for (const n of range(30)) send(message(joinNames(range(500).map((i) => `name:${i}`)), n))
  send(message('0:found', 1))
  node.poll(
    'earliest',
    range(32).map((n) => patternName(`${n}:*`)),
  )
  node.receiveEvents()
  compare(t, fetchesOf(node), '>=', 4)
  t.match([...node.deliveries.values()].at(-1), { messages: [{ channel: '0:found' }] })
  t.end()
})

/** Returns a node whose stream has this many messages on the channel `a`, and the cursor before them. */
const withOld = (count: number, options?: Partial<CoreOptions>) => {
  const { site, node, send } = begin(options)
  const cursor = node.readPage('now', ['a'])?.cursor ?? ''
  for (const n of range(count)) send(message('a', n))
  return { site, node, send, cursor, stream: site.log.stream('main') }
}

test('a read ends when its last subscriber has left', (t) => {
  const { node } = withOld(12)
  const [left = {}, staying = {}] = range(2).map(() => node.poll('earliest', ['a']))
  node.step({ type: 'cancel', subscriber: left })
  node.receiveEvents()
  t.equal(node.deliveries.get(left), undefined)
  t.equal(node.deliveries.get(staying)?.messages.length, 12)
  node.step({ type: 'cancel', subscriber: node.poll('earliest', ['a']) })
  node.receiveEvents()
  t.equal(fetchesOf(node), 4)
  t.equal(node.engine.waiting, 0)
  t.end()
})

test('a read is refused if its stream has been deleted, replaced or shortened', (t) => {
  const faults: readonly ((site: ScriptedJetStreamCluster) => unknown)[] = [
    ({ log }) => log.streams.clear(),
    ({ log }) => Object.assign(log.stream('main'), { id: log.stream('other').id }),
    ({ log }) => log.stream('main').last--,
  ]
  for (const fault of faults) {
    const { site, node } = withOld(3)
    fault(site)
    const poll = node.poll('earliest', ['a'])
    node.receiveEvents(1)
    t.match(node.refusals.get(poll), { code: 'not_ready', reason: /cannot return the history/ })
  }
  t.end()
})

test('reads that NATS does not answer make space for the next, and their late pages are ignored', (t) => {
  const { site, node } = withOld(3)
  const polls = range(historyLimits.pages, 1).map((limit) => node.poll('earliest', ['a'], { limit }))
  const late = node.link.events.splice(0)
  t.equal(late.length, historyLimits.pages, 'clients without a user do not wait for each other')
  site.pass(historyLimits.waitMs - 100)
  t.equal(node.refusals.size, 0)
  const next = node.poll('earliest', ['a'])
  site.pass(100)
  t.equal(node.deliveries.get(next)?.messages.length, 3)
  node.link.events.push(...late)
  node.receiveEvents()
  t.strictSame(
    polls.filter((poll) => node.deliveries.has(poll)),
    [],
  )
  t.end()
})

test('a full answer ends its read, and one message always fits', (t) => {
  for (const terms of [{ limit: 1 }, { bytes: 1 }]) {
    const { node } = withOld(12)
    t.match(node.readPage('earliest', ['a'], terms), { messages: { length: 1 }, more: true })
    t.equal(fetchesOf(node), 1)
    t.strictSame(node.pages({ last: 3 }, ['a'], terms).map(textsOf), [[9], [10], [11]])
  }
  t.end()
})

test('messages that the stream has deleted are one gap, at the place where they are missing', (t) => {
  const { node, stream, cursor } = withOld(6)
  stream.remove(4)
  t.strictSame(readAll(node, { cursor }, ['a']), [0, 1, 2, 'gap', 4, 5])
  t.strictSame(readAll(node, { last: 3 }, ['a']), [2, 4, 5])
  stream.purge(1)
  t.strictSame(readAll(node, { cursor }, ['a']), ['gap', 1, 2, 'gap', 4, 5])
  t.end()
})

test('a subject that an operator has purged gives a cursor one gap, and other channels none after a purge', (t) => {
  const { site, send, cursor, stream } = withOld(1)
  for (const n of range(6, 1)) for (const channel of ['gone', 'a']) send(message(channel, n))
  for (const n of range(6, 1)) stream.remove(2 * n)
  const node = site.start('restarted')
  const readBoth = () => ['a', 'gone'].map((channel) => readAll(node, { cursor }, [channel]))
  t.strictSame(readBoth(), [[0, 'gap', ...range(6, 1)], ['gap']])
  send(toMarkers({ tenant: 'main', channels: ['gone'] }))
  node.receiveEvents()
  t.strictSame(readBoth(), [range(7), ['gap']])
  t.end()
})

test('a node that finds the stream emptied gives the same cursor as a node that has read it', (t) => {
  const { site, node, send } = begin({})
  for (const n of range(3)) send(message('a', n))
  site.log.stream('main').purge(3)
  const timeAt = (each: JetStreamNode) => parseCursor(each.readPage('now', ['a'])?.cursor ?? '', 1)?.time
  t.equal(timeAt(site.start('two')), timeAt(node) ?? missing())
  t.end()
})

test('messages that the stream has deleted are served from the rings', (t) => {
  for (const deleted of [
    [1, 2, 3, 4, 5],
    [2, 3, 4, 5],
    [4, 5],
  ]) {
    const { node, stream, cursor } = withOld(6, { retentionCount: 3 })
    for (const seq of deleted) stream.remove(seq)
    const older = range(3).filter((n) => !deleted.includes(n + 1))
    t.strictSame(readAll(node, { cursor }, ['a']), [...older, ...(older.length < 3 ? ['gap'] : []), 3, 4, 5])
  }
  t.end()
})

test('a poll that finds nothing in the stream waits for the rest of its time', (t) => {
  const { site, node, send, cursor } = withOld(0)
  send(message('a', 'expired', { ttlMs: 10 }))
  site.pass(100)
  site.pageMs = 900
  const poll = node.poll({ cursor }, ['a'], { waitMs: 2000 })
  node.receiveEvents()
  site.pass(700)
  t.equal(node.deliveries.get(poll), undefined)
  site.pass(900)
  t.strictSame(node.deliveries.get(poll)?.messages, [])
  t.equal(fetchesOf(node), 1)
  t.end()
})

test('a Tryton client gets no empty slice, because it would ignore its cursor', (t) => {
  const { site, node, send, cursor } = withOld(0)
  for (const n of range(12)) send(message('a', n, n < 11 ? { ttlMs: 10 } : {}))
  site.pageMs = historyLimits.sliceMs
  t.equal(node.readPage({ cursor }, ['a'])?.messages.length, 0)
  t.equal(node.readPage({ cursor }, ['a'], { lenientMs: 1000 })?.messages.length, 1)
  t.end()
})

test('a replaced state is left out, even if the newer one lies beyond the answer', (t) => {
  const { node, send } = begin({ retentionCount: 1, channelRetention: ['state=newest'] })
  send(['state', 'a', 'a', 'a', 'state'].map((channel, n) => message(channel, n)))
  t.strictSame(readAll(node, 'earliest', ['a', 'state'], 1), [1, 2, 3, 4])
  t.end()
})

test('last stops searching at the newest state, and at the beginning of the stream', (t) => {
  const { node, send, stream } = withOld(100, { retentionBytes: 1, channelRetention: ['state=newest'] })
  send([message('state', 1), message('b', 2)])
  t.strictSame(readAll(node, { last: 5 }, ['state']), [1])
  stream.purge(90)
  t.strictSame(readAll(node, { last: 5 }, ['b']), [2])
  t.equal(fetchesOf(node), 2)
  t.end()
})

test('the pages of last on several channels leave out what is not among the last of its own channel', (t) => {
  const { node, send } = begin()
  for (const [n, channel] of ['a', 'b', 'b', 'b'].entries()) send(message(channel, n))
  for (const channels of [['a', 'b'], [patternName('*')]]) t.strictSame(readAll(node, { last: 1 }, channels, 1), [0, 3])
  t.end()
})

test('a node that has loaded only recent messages reads the stream for last unless its rings have enough', (t) => {
  const { site, send } = withOld(2)
  send(message('old', 'old'))
  site.pass(70_000, 1000)
  send([message('a', 2), message('a', 'expired', { ttlMs: 1 })])
  const late = site.start('late', { retentionMs: 5000, jetStreamRetentionMs })
  site.pass(100)
  t.strictSame(readAll(late, { last: 1 }, ['a']), [2])
  t.strictSame(readAll(late, { last: 1 }, ['presence:none']), [])
  t.equal(fetchesOf(late), 0)
  t.strictSame(readAll(late, { last: 2 }, ['a']), [1, 2])
  t.strictSame(readAll(late, { last: 1 }, ['a', 'old']), ['old', 2])
  t.end()
})

test('a message on several channels stays in an answer as long as it is among the last of one of them', (t) => {
  const { node, send } = begin()
  for (const [n, channel] of [joinNames(['a', 'b']), 'a', 'a'].entries()) send(message(channel, n))
  t.strictSame(readAll(node, { last: 1 }, ['a', 'b']), [0, 2])
  t.end()
})

test('last stops searching when it has enough, and counts each message once over all windows', (t) => {
  const { site, node, send } = begin()
  site.log.pageSize = 1000
  for (const n of range(330)) send(message([0, 1, 100, 300, 329].includes(n) ? 'a' : 'b', n))
  t.strictSame(readAll(node, { last: 2 }, ['a']), [300, 329])
  t.equal(fetchesOf(node), 1)
  t.strictSame(readAll(node, { last: 4 }, ['a']), [1, 100, 300, 329])
  t.end()
})

test('last finds a state that lies before the first window', (t) => {
  const { node, send } = begin({ retentionBytes: 1, channelRetention: ['state=newest'] })
  send(message('state', 'old'))
  for (const n of range(historyLimits.window.first + 1)) send(message('a', n))
  t.strictSame(readAll(node, { last: 1 }, ['state']), ['old'])
  t.end()
})

test('a full answer still takes a state that replaces one of its own', (t) => {
  const { node, send } = begin({ retentionBytes: 1, channelRetention: ['state=newest'] })
  for (const n of range(3)) send(message('state', n))
  t.strictSame(readAll(node, 'earliest', ['state'], 1), [2])
  t.end()
})

test('states that have been replaced take no capacity in an answer', (t) => {
  const { node, send } = begin({ retentionBytes: 1, maxDeliveryBytes: 2500, channelRetention: ['state=newest'] })
  for (const text of ['x', 'y', 'z']) send(message('state', text.repeat(1000)))
  send(message('a', 'after'))
  t.strictSame(textsOf(node.readPage('earliest', ['state', 'a']) ?? missing()), ['z'.repeat(1000), 'after'])
  t.end()
})

test('last on a pattern answers early when it has collected too much', (t) => {
  const { site, node, send } = begin()
  site.log.pageSize = 1
  for (const n of range(4)) send(message(`a${n}`, 'x'.repeat(historyLimits.maxBufferedBytes / 2)))
  node.readPage({ last: 1 }, [patternName('a*')])
  t.equal(fetchesOf(node), 2)
  t.end()
})

test('a poll whose time has passed during its read is answered immediately', (t) => {
  const { site, node, send, cursor } = withOld(0)
  send(message('a', 'expired', { ttlMs: 10 }))
  site.pass(100)
  site.pageMs = 500
  t.strictSame(node.readPage({ cursor }, ['a'], { waitMs: 100 })?.messages, [])
  t.end()
})

test('a cursor of another log gets its own reason, and then the oldest messages that the stream has', (t) => {
  const { node, stream } = withOld(6)
  stream.remove(2)
  stream.purge(1)
  const { cursor } = new SingleNode().poll('now', ['a'], { waitMs: 0 })
  t.strictSame(readAll(node, { cursor }, ['a']), ['gap', 2, 3, 4, 5])
  t.equal(node.readPage({ cursor }, ['a'])?.gap?.reason, 'log_replaced')
  t.end()
})

test('a read continues in the rings if the stream has meanwhile deleted all that they lack', (t) => {
  for (const from of ['earliest', { last: 5 }] as const) {
    const { node, stream } = withOld(6, { retentionCount: 3 })
    stream.purge(5)
    t.strictSame(
      readAll(node, from, ['a']).filter((text) => text !== 'gap'),
      [3, 4, 5],
    )
    t.equal(fetchesOf(node), 1)
  }
  t.end()
})

test('a message that arrives while a read finds nothing is not missed, and does not end the wait early', (t) => {
  for (const from of ['earliest', { last: 1 }] as const) {
    const { site, node, send } = withOld(0, { retentionCount: 1 })
    for (const n of range(12)) send(message('a', n, { ttlMs: 10 }))
    site.pass(100)
    const poll = node.poll(from, ['a'], { waitMs: 60_000 })
    node.receiveEvents()
    t.equal(node.deliveries.get(poll), undefined)
    send(message('a', 'new'))
    t.match(node.deliveries.get(poll), { messages: { length: 1 } })
  }
  t.end()
})

test('a read from a time leaves out a repeat whose original lies before that time', (t) => {
  const { site, node, send } = begin()
  const behind = site.start('behind')
  site.kill(behind)
  send(message('a', 'first', { key: 'k' }))
  site.pass(1000)
  behind.publish(message('a', 'first', { key: 'k' }))
  send(message('a', 'end'))
  t.strictSame(readAll(node, { recentMs: 500 }, ['a']), ['end'])
  t.end()
})

test('a read fetches no page twice for keys that their nodes have checked against the whole stream', (t) => {
  const { node, send } = begin()
  for (const n of range(8)) send(message(n % 2 === 0 ? 'a' : 'b', n, { key: `${n}` }))
  t.strictSame(readAll(node, 'earliest', ['a']), [0, 2, 4, 6])
  t.equal(fetchesOf(node), 1)
  t.end()
})

test("a read fetches other channels only for a key, and not for a producer's number, that may be a repeat", (t) => {
  const fetchesFor = (more: MessageFields): number => {
    const { site, node, send } = begin()
    const behind = site.start('behind')
    for (const n of range(6)) send(message(n < 5 ? 'a' : 'b', n))
    behind.publish(message('a', 'late', more))
    node.receiveEvents()
    t.strictSame(readAll(node, 'earliest', ['a']), [...range(5), 'late'])
    return fetchesOf(node)
  }
  t.equal(fetchesFor({ dedupKey: { user: '', key: 'producer' }, number: 1 }), fetchesFor({}))
  compare(t, fetchesFor({ key: 'k' }), '>', fetchesFor({}))
  t.end()
})

test('a repeat is left out if its original is on a channel that an earlier page has skipped', (t) => {
  const { site, node, send } = begin()
  const behind = site.start('behind')
  send(message('b', 'keyed', { key: 'k' }))
  behind.publish(message('a', 'conflict', { key: 'k' }))
  send(message('a', 'end'))
  t.strictSame(readAll(node, 'earliest', ['a']), ['end'])
  t.end()
})

test('a recent time is served from the rings if they have all of it, and otherwise from the stream', (t) => {
  const { site, node, send } = begin({ retentionCount: 2 })
  for (const n of range(5)) {
    send(message('a', n))
    site.pass(1000, 500)
  }
  t.strictSame(readAll(node, { recentMs: 1500 }, ['a']), [4])
  t.equal(fetchesOf(node), 0)
  t.strictSame(readAll(node, { recentMs: 3500 }, ['a']), [2, 3, 4])
  t.end()
})

test('a time beyond the retention time is served from the stream, even if the channel has been removed', (t) => {
  const { site, send } = withOld(1)
  site.pass(70_000, 1000)
  send(message('b', 1))
  t.strictSame(
    readAll(site.start('late', { retentionMs: 5000, jetStreamRetentionMs }), { recentMs: 80_000 }, ['a']),
    [0],
  )
  t.end()
})

test('a channel that was removed for lack of capacity is read from the stream', (t) => {
  const { site, node, send, cursor } = withOld(1, { maxChannels: 10 })
  for (const n of range(30)) {
    send(message(`other:${n}`, n))
    site.pass(500, 250)
  }
  for (const from of [{ cursor }, { recentMs: 60_000 }]) t.strictSame(readAll(node, from, ['a']), [0])
  t.end()
})

test('last takes no page for a short channel that has lost nothing, beside one that has enough', (t) => {
  const { node, send } = withOld(5, { retentionCount: 3 })
  send(message('short', 'only'))
  t.strictSame(readAll(node, { last: 2 }, ['a', 'short']), [3, 4, 'only'])
  t.equal(fetchesOf(node), 0)
  t.end()
})

test('a poll from now takes no page, even at a node that has only the newest messages', (t) => {
  const { node } = withOld(3)
  t.strictSame(readAll(node, 'now', ['a']), [])
  t.equal(fetchesOf(node), 0)
  t.end()
})

test('an unfinished search for the last messages is continued by a node whose rings have everything', (t) => {
  const { site, node, send } = begin()
  const whole = site.start('whole')
  for (const [n, channel] of ['a', 'b', 'b', 'b'].entries()) send(message(channel, n))
  whole.receiveEvents()
  const cursor = node.readPage({ last: 1 }, ['a', 'b'], { limit: 1 })?.cursor ?? ''
  t.strictSame(readAll(whole, { cursor }, ['a', 'b']), [3])
  t.end()
})

test('last reads the stream if a pattern matches more channels than the rings may be searched for', (t) => {
  const { node, send } = begin({ retentionCount: 1, maxLastChannels: 2 })
  for (const [n, channel] of ['a', 'a', 'b', 'c'].entries()) send(message(channel, n))
  t.strictSame(readAll(node, { last: 1 }, ['a', patternName('*')]), [1, 2, 3])
  t.end()
})
