import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { formatId, formatPosition, withReported } from '../../../../src/core/log/cursor.js'
import { missing } from '../../../../src/shared/missing.js'
import { message, nodeId, textsOf } from '../../../support/single-node.js'
import { BareStore } from './bare-store.js'

const lastValue = { untilMs: 1e9 }

/** Returns a cursor from the last sequence number of each numbered origin. */
const cursorAt = (time: number, seqs: Record<number, number>): { cursor: string } => ({
  cursor: formatPosition({ time, origins: Object.keys(seqs).map(Number).map(nodeId), seqs: Object.values(seqs) }),
})

test('a subscriber that waits ahead of this node gets no gap for what it has passed while waiting', (t) => {
  const bare = new BareStore()
  const [{ origin }] = bare.commit([message('other', 0)], 1, 10)
  const answers = bare.wait(cursorAt(12, { 1: 1, 9: 1 }), ['a'])
  bare.commit([message('other', 0)], 9, 12)
  bare.commit([message('other', 0)], 1, 20)
  bare.store.skip(origin, [], 2)
  bare.store.raiseHorizon(15, bare.log.position())
  bare.commit([message('a', 'new')], 1, 30)
  t.strictSame(
    answers().map((delivery) => [textsOf(delivery), delivery.gap]),
    [[['new'], undefined]],
  )
  t.end()
})

test('a subscriber that waits ahead of this node gets a gap for a discarded log unless it has read that log', (t) => {
  const gapsAfter = (seqs: Record<number, number>) => {
    const bare = new BareStore()
    bare.commit([message('other', 0)], 1, 10)
    bare.commit([message('other', 0)], 2, 11)
    const answers = bare.wait(cursorAt(11, seqs), ['a'])
    const before = bare.log.position()
    bare.log.remove(nodeId(2))
    bare.forgotten.set(nodeId(2), 3)
    bare.store.channels.markAllChanged()
    bare.store.subscribers.wake(before)
    return answers().map(({ gap }) => gap?.reason)
  }
  t.strictSame(gapsAfter({ 1: 1, 9: 5 }), ['evicted'])
  t.strictSame(gapsAfter({ 1: 1, 2: 3, 9: 5 }), [])
  t.end()
})

test('last refuses a pattern that matches more than four times its limit, even if the channels are empty', (t) => {
  const isRefused = (count: number): boolean => {
    const bare = new BareStore({ maxLastChannels: 2, retentionMs: 1000 })
    bare.commit(Array.from({ length: count }, (_, n) => message(`c:${n}`, n)))
    bare.store.sweep(1000, true)
    bare.wait({ last: 1 }, [patternName('c:*')])
    return bare.effects.some((each) => each.type === 'refuse' && each.code === 'bad_request')
  }
  t.strictSame([8, 9].map(isRefused), [false, true])
  t.end()
})

test('a gap that is held back for a Tryton client is counted once, when it is sent', (t) => {
  const bare = new BareStore()
  const { cursor } = bare
  bare.store.skip(bare.commit([message('other', 0)])[0].origin, [], 1)
  const answers = bare.wait({ cursor }, ['a'], { lenientMs: 1000 })
  bare.store.channels.markAllChanged()
  bare.store.subscribers.wake(bare.log.position())
  bare.commit([message('a', 1)])
  t.match(answers(), [{ gap: { reason: 'evicted' } }])
  t.equal(bare.results.counters.gaps, 1)
  t.end()
})

test('a subscriber can alternate between the two sides of a partition without a gap', (t) => {
  const [left, right] = [new BareStore(), new BareStore()]
  right.log.remove(nodeId(1))
  left.commit([message('a', 'left')], 1)
  right.commit([message('a', 'right')], 2)
  let from = cursorAt(1, { 1: 1, 2: 1 })
  for (const side of [left, right, left]) {
    const delivery = side.read(from, ['a'])
    t.equal(delivery.gap, undefined)
    from = delivery
  }
  t.end()
})

test('a reported loss of an origin that the cursor does not name stays excused, unless there are values', (t) => {
  const isExcused = (hasValue: boolean): boolean => {
    const bare = new BareStore({ retentionCount: 3 })
    if (hasValue) bare.commit([message('value', 0, { lastValue })])
    bare.commit([1, 2, 3].map((text) => message('a', text)))
    bare.commit([1, 2, 3, 4].map((text) => message('busy', text)))
    const reported = { time: 0, origins: [nodeId(1), nodeId(9)], seqs: [8, 5] }
    const cursor = withReported(cursorAt(0, {}).cursor, reported)
    return bare.read({ cursor }, ['a', 'busy'], { limit: 1 }).cursor.includes(nodeId(9))
  }
  t.strictSame([false, true].map(isExcused), [true, false])
  t.end()
})

test('a subscriber that resumes from the id of a last value gets no gap for losses before its start', (t) => {
  const bare = new BareStore({ retentionCount: 1 })
  bare.commit([message('value', 'value', { lastValue })])
  bare.commit([message('first', 'first')])
  bare.commit([1, 2].map((text) => message('busy', text)))
  const channels = ['value', 'busy']
  const cursor = bare.read({ last: 1 }, channels).messages[0]?.id ?? missing()
  const delivery = bare.read({ cursor }, channels)
  t.strictSame([textsOf(delivery), delivery.gap], [[2], undefined])
  t.end()
})

test('a subscriber that reads old values in pages gets no gap when the horizon passes them', (t) => {
  const bare = new BareStore()
  const channels = ['v1', 'v2', 'v3']
  for (const name of channels) bare.commit([message(name, name, { lastValue })])
  bare.commit([message('other', 0)], 1, 100)
  const first = bare.read({ last: 1 }, channels, { limit: 1 })
  bare.log.raiseHorizon(50)
  const rest = bare.read(first, channels)
  t.strictSame([textsOf(rest), rest.gap], [['v2', 'v3'], undefined])
  t.end()
})

test('a gap names the oldest message that the channels still have, unless that is a copy of a value', (t) => {
  const bare = new BareStore({ retentionCount: 1 })
  const original = { time: 1, origin: { id: nodeId(9) }, seq: 1 }
  bare.commit([message('copy', 0, { lastValue: { ...lastValue, original } })], 1, 10)
  const oldest = formatId(bare.commit([message('quiet', 0)])[0])
  const { cursor } = bare
  bare.commit([1, 2].map((text) => message('busy', text)))
  t.strictSame(bare.read({ cursor }, ['quiet', 'busy']).gap, { reason: 'evicted', oldest })
  t.strictSame(bare.read({ cursor }, ['copy', 'busy']).gap, { reason: 'evicted' })
  t.end()
})

test('the cursor of the last page is the end of the log, also if that lies after the last message', (t) => {
  const endings: Record<string, (bare: BareStore) => void> = {
    'a record of another origin with the same time': (bare) => bare.commit([message('other', 0)], 2, 10),
    'a horizon': (bare) => bare.log.raiseHorizon(20),
  }
  for (const [name, end] of Object.entries(endings)) {
    const bare = new BareStore()
    bare.log.add(nodeId(2))
    bare.commit([message('a', 1)], 1, 10)
    end(bare)
    t.equal(bare.read('earliest', ['a']).cursor, bare.cursor, name)
  }
  t.end()
})

test('a message on several channels never shows the others to a subscriber, also in the middle of a run', (t) => {
  const bare = new BareStore()
  bare.commit(['a', 'a', joinNames(['a', 'secret']), 'a'].map((channel, n) => message(channel, n)))
  t.strictSame(
    bare.read('earliest', ['a']).messages.map(({ channel, channels }) => channels ?? channel),
    ['a', 'a', 'a', 'a'],
  )
  t.end()
})
