import { test } from 'tap'
import type { Run } from '../../../../src/core/log/record-store.js'
import { missing } from '../../../../src/shared/missing.js'
import { message, nodeId, textsOf } from '../../../support/single-node.js'
import { BareStore } from './bare-store.js'

const three = [1, 2, 3].map((text) => message('a', text))
const gapsOf = (answers: () => readonly { gap?: { reason: string } }[]) => answers().map(({ gap }) => gap?.reason)

test('the records of a block are committed together', (t) => {
  const bare = new BareStore()
  bare.commit([message('a', 0)], 1, 100)
  t.equal(bare.store.runAt(bare.append(three, 3, 200)[0]).length, 3)
  t.end()
})

test('delivery times are never negative, and leave out messages older than the retention time', (t) => {
  const bare = new BareStore({ retentionMs: 1000 })
  for (const ageMs of [-500, 7, 1000]) {
    bare.ageMs = ageMs
    bare.wait('now', ['a'])
    bare.commit([message('a', ageMs)])
  }
  const { counts, sum } = bare.results.deliveryTimes.data()
  t.strictSame([counts.reduce((all, count) => all + count), sum], [2, 7])
  t.end()
})

test('with a cluster clock, a time to live counts from the publish, and retention from the arrival', (t) => {
  const bare = new BareStore({ retentionMs: 1000 })
  bare.store.hasClusterClock = true
  bare.results.nowMs = 5000
  bare.ageMs = 400
  bare.commit([message('a', 'slow', { ttlMs: 500 })])
  bare.commit([message('a', 'plain')])
  const waiting = bare.append([message('a', 'waited', { ttlMs: 500 })])
  bare.results.nowMs = 5300
  bare.ageMs = 0
  bare.log.commit(waiting)
  bare.store.commit(waiting)
  t.strictSame(textsOf(bare.read('earliest', ['a'])), ['plain', 'waited'])
  bare.results.nowMs = 5700
  bare.store.sweep(5700, true)
  t.strictSame(textsOf(bare.read('earliest', ['a'])), ['plain'], 'a wrong age does not extend the time to live')
  t.end()
})

const throwOnKeep = ({ store }: BareStore): void => {
  store.channels.taps.push(() => {
    throw new Error('planted')
  })
}

const losses: Record<string, (bare: BareStore, run: Run) => void> = {
  'throws when it is committed': (bare, run) => {
    throwOnKeep(bare)
    bare.store.commit(run)
  },
  'throws when it is adopted': (bare, run) => {
    throwOnKeep(bare)
    bare.store.adopt(run)
  },
  'is adopted after it has lost its payload': (bare, run) => {
    run[0].fail(new Error('planted'))
    bare.store.adopt(run)
  },
}

for (const [how, lose] of Object.entries(losses))
  test(`a record that ${how} is logged, and waiting subscribers and observers learn of the loss`, (t) => {
    const bare = new BareStore()
    let restarts = 0
    bare.store.listener = { hasFollowers: true, commit: () => {}, markDuplicate: () => {}, restart: () => restarts++ }
    const answers = bare.wait('now', ['other'])
    const before = bare.log.position()
    const run = bare.append([message('a', 1)])
    bare.log.commit(run)
    lose(bare, run)
    bare.store.subscribers.wake(before)
    t.strictSame([bare.failures, restarts, gapsOf(answers)], [1, 1, ['evicted']])
    t.equal(bare.log.records.count, 0)
    t.end()
  })

test('each of two records that have lost their payloads gives a gap', (t) => {
  const bare = new BareStore()
  const runs = [1, 2].map((text) => bare.append([message('a', text)], 1, text))
  for (const [entry] of runs.toReversed()) entry.fail(new Error('planted'))
  for (const run of runs) {
    const { cursor } = bare
    bare.log.commit(run)
    bare.store.adopt(run)
    t.equal(bare.read({ cursor }, ['a']).gap?.reason, 'evicted')
  }
  t.end()
})

test('an intact record is adopted although a later one has lost its payload', (t) => {
  const bare = new BareStore()
  const intact = bare.append([message('a', 1)], 1, 1)
  bare.append([message('a', 2)], 1, 2)[0].fail(new Error('planted'))
  bare.log.commit(intact)
  bare.store.adopt(intact)
  t.strictSame(textsOf(bare.read('earliest', ['a'])), [1])
  t.end()
})

test('adopted records stay within the limit on idempotency keys', (t) => {
  const bare = new BareStore({ maxKeys: 3 })
  const isDedupRecord = Array.from({ length: 10 }, (_, n) => {
    const run = bare.append([message('a', n, { key: `key${n}` })])
    bare.log.commit(run)
    bare.store.adopt(run)
    return run[0]
  }).map((entry) => entry.isDedupRecord)
  t.equal(isDedupRecord.filter(Boolean).length, 3)
  t.end()
})

test('a horizon gives a gap to the polls and subscriptions that wait before it, and to no others', (t) => {
  const bare = new BareStore()
  bare.commit([message('other', 0)], 1, 100)
  const waiting = [bare.wait('now', ['a']), bare.wait('now', ['a'], { isPush: true })]
  const raise = (horizon: number) => {
    const before = bare.log.position()
    bare.store.raiseHorizon(horizon, before)
    bare.store.subscribers.wake(before)
    return waiting.map(gapsOf)
  }
  t.strictSame(raise(100), [[], []])
  t.strictSame(raise(101), [['evicted'], ['evicted']])
  for (const answers of waiting)
    t.equal(bare.read(answers()[0] ?? missing(), ['a']).gap, undefined, 'the next cursor is past the horizon')
  t.end()
})

test('a sweep wakes the subscribers whose channels have been marked', (t) => {
  const bare = new BareStore()
  const answers = bare.wait('now', ['a'])
  bare.store.skip(bare.log.add(nodeId(1)), [], 1)
  bare.store.sweep(0, true)
  t.strictSame(gapsOf(answers), ['evicted'])
  t.end()
})
