import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { minDenseChannels } from '../../../../src/core/delivery/unread.js'
import { formatPosition } from '../../../../src/core/log/cursor.js'
import type { From } from '../../../../src/core/step.js'
import { compare } from '../../../support/compare.js'
import { type MessageFields, message, nodeId, textsOf } from '../../../support/single-node.js'
import { BareStore } from './bare-store.js'

const maxStepWork = 50
const range = (length: number): number[] => Array.from({ length }, (_, i) => i)
const batch = (channel: string, length: number, more?: MessageFields) =>
  range(length).map((n) => message(channel, n, more))
const names = range(minDenseChannels).map((n) => `c:${n}`)
const pattern = [patternName('c:*')]

/** Reads to the end of the log. Returns the texts, the number of pages, and the most work that a page took. */
const readAll = (bare: BareStore, start: From, channels: readonly string[]) => {
  const all = { texts: [] as unknown[], pages: 0, work: 0 }
  for (let from: From | undefined = start; from; all.pages++) {
    const delivery = bare.read(from, channels)
    all.texts.push(...delivery.messages.map(({ tail }) => JSON.parse(`{${tail}`).text))
    all.work = Math.max(all.work, bare.results.work)
    from = delivery.more && delivery
  }
  return all
}

test('a cursor with many unknown origins gets shorter pages, because each id repeats them', (t) => {
  const bare = new BareStore()
  bare.commit(batch('a', 100))
  const origins = range(201).map((n) => nodeId(1 + n))
  const cursor = formatPosition({ time: bare.log.lastTime, origins, seqs: origins.map(() => 1) })
  t.equal(bare.read({ cursor }, ['a']).messages.length, 80)
  t.equal(bare.read({ cursor }, ['a'], { limit: 3 }).messages.length, 3)
  t.end()
})

test('the work of a poll does not grow with the messages that it has read', (t) => {
  for (const channels of [['c:0'], ['c:0', 'c:1'], pattern]) {
    const bare = new BareStore()
    bare.commit([...batch('c:0', 200), ...range(200).map((n) => message(`c:${n}`, n))])
    const from = bare.read('now', channels)
    bare.commit([message('c:0', 'new')])
    const { texts, work } = readAll(bare, from, channels)
    t.strictSame(texts, ['new'])
    compare(t, work, '<', maxStepWork)
  }
  t.end()
})

test('a pattern with more matches than are merged finds a message without visiting each channel', (t) => {
  const bare = new BareStore({ maxPatternChannels: 10 })
  bare.commit(range(200).map((n) => message(`c:${n}`, n)))
  const from = bare.read('now', pattern)
  bare.commit([message('other', 0), ...batch('c:0', 300)])
  t.strictSame(textsOf(bare.read(from, pattern, { limit: 1 })), [0])
  compare(t, bare.results.work, '<', maxStepWork)
  t.end()
})

test('a quiet channel is read without passing the messages of other channels', (t) => {
  const bare = new BareStore({ maxStepWork })
  const { cursor } = bare
  bare.commit(batch('other', 300))
  bare.commit(batch('c:0', 2))
  for (const channels of [['c:0'], pattern]) t.strictSame(textsOf(bare.read({ cursor }, channels, { limit: 1 })), [0])
  t.equal(bare.read({ cursor }, ['empty']).more, undefined)
  t.end()
})

test('expired messages are skipped in bounded steps, and the messages behind them keep their order', (t) => {
  for (const channels of [['a'], ['b', 'a']]) {
    const bare = new BareStore({ maxStepWork })
    const { cursor } = bare
    bare.commit(batch('a', 400, { ttlMs: 10 }))
    for (const name of channels.toSorted()) bare.commit([message(name, name)])
    bare.results.nowMs = 10
    const { texts, pages, work } = readAll(bare, { cursor }, channels)
    t.strictSame(texts, channels.toSorted())
    compare(t, pages, '>=', 400 / maxStepWork)
    compare(t, work, '<', 3 * maxStepWork)
  }
  t.end()
})

test('a message on several followed channels comes once, and each further channel counts as work', (t) => {
  const bare = new BareStore({ maxStepWork })
  bare.commit(batch(joinNames(names), 20))
  const { texts, pages } = readAll(bare, 'earliest', names)
  t.strictSame(texts, range(20))
  compare(t, pages, '>', 1)
  t.end()
})

test('last returns what a channel has, however many messages it asks for and however many have expired', (t) => {
  const bare = new BareStore()
  bare.commit(batch('a', 2))
  bare.commit(batch('expired', 4, { ttlMs: 10 }))
  bare.results.nowMs = 10
  t.strictSame(textsOf(bare.read({ last: 1_000_000 }, ['a'])), [0, 1])
  for (const last of [1, 4, 5]) t.strictSame(textsOf(bare.read({ last }, ['a', 'expired'])), [0, 1].slice(-last))
  t.end()
})

test('last stops looking behind expired messages when that takes too much work', (t) => {
  const bare = new BareStore({ maxLastChannels: 10 })
  bare.commit(batch('a', 1))
  bare.commit(batch('a', 500, { ttlMs: 10 }))
  bare.results.nowMs = 10
  bare.read({ last: 1 }, ['a'])
  compare(t, bare.results.work, '<', 100)
  t.end()
})

test('a first page that has met only expired messages has a cursor that leads to the others', (t) => {
  const bare = new BareStore({ maxLastChannels: 10 })
  bare.commit(batch('a', 200, { ttlMs: 10 }))
  bare.commit([message('a', 'live')])
  bare.results.nowMs = 10
  t.match(readAll(bare, { last: 200 }, ['a']), { texts: ['live'], pages: 2 })
  t.end()
})

test('a subscriber of many busy channels gets their messages and no others', (t) => {
  for (const others of [[], batch('other', 20)]) {
    const bare = new BareStore()
    bare.commit([...others, ...[...names, 'other', ...names].map((name) => message(name, name))])
    t.strictSame(textsOf(bare.read('earliest', names)), [...names, ...names])
  }
  t.end()
})

test('a subscriber of many channels gets a copied value at the place of its original', (t) => {
  const bare = new BareStore()
  const original = { time: 1, origin: { id: nodeId(9) }, seq: 1 }
  bare.commit(
    names.map((name) => message(name, name)),
    1,
    10,
  )
  bare.commit([message('value', 'value', { lastValue: { untilMs: 1e9, original } })])
  t.strictSame(textsOf(bare.read('earliest', [...names, 'value'])), ['value', ...names])
  t.end()
})

test('a scan of the log skips other tenants, and records that are kept only for their keys', (t) => {
  const bare = new BareStore({ maxPatternChannels: 0, retentionCount: 1 })
  const { cursor } = bare
  bare.commit([message('c:0', 'evicted', { key: 'key' })])
  bare.commit([message('a', 'foreign', { tenant: 'other' })])
  bare.commit([message('c:0', 'matched')])
  bare.commit([message('a', 'named')])
  t.strictSame(textsOf(bare.read({ cursor }, ['a', ...pattern])), ['matched', 'named'])
  t.end()
})
