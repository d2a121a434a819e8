import { test } from 'tap'
import { IdempotencyKeys } from '../../../src/core/channels/idempotency-keys.js'
import type { Terms } from '../../../src/core/log/record.js'
import { type Entry, OriginLog, RecordStore } from '../../../src/core/log/record-store.js'
import { coreDefaults } from '../../../src/core/options.js'
import { entry, nodeId } from '../../support/single-node.js'

const origin = new OriginLog(nodeId(1), new RecordStore())

/** Made at `ms`, which is its Lamport time, too. */
const keyed = (ms: number, key: string, terms: Terms = {}): Entry =>
  entry(origin, ms, ms, 'a', { key, digest: '', ...terms })

const make = (max = 10) => {
  const released: number[] = []
  const keys = new IdempotencyKeys(
    { ...coreDefaults, retentionMs: 1000, keysMax: max },
    ({ seq }) => released.push(seq),
    () => {},
  )
  return { keys, released }
}

test('a message holds its key; later records repeat it', (t) => {
  const { keys } = make()
  const first = keyed(1, 'k', { seen: 0 })
  t.equal(keys.claim(first, 1), undefined)
  t.ok(keys.claim(keyed(2, 'k', { seen: 0 }), 2)?.is(first))
  t.ok(keys.get('main', 'k', 2)?.is(first))
  t.equal(keys.get('other', 'k', 2), undefined, 'a key belongs to its database')
  t.end()
})

test('a key is held for the time in its own record', (t) => {
  const { keys } = make()
  keys.claim(keyed(1, 'k', { seen: 0, holdMs: 500 }), 1)
  keys.claim(keyed(2, 'other', { seen: 0 }), 2)
  t.ok(keys.get('main', 'k', 501), 'at the very end of its time')
  t.equal(keys.get('main', 'k', 502), undefined)
  t.ok(keys.get('main', 'other', 1002), 'a record that says none: the time of this node')
  t.equal(keys.get('main', 'other', 1003), undefined)
  t.end()
})

test('a record replaces a message that its node had seen, however young that is here', (t) => {
  const { keys, released } = make()
  keys.claim(keyed(1, 'k', { seen: 0 }), 1)
  const second = keyed(5, 'k', { seen: 1 })
  t.equal(keys.claim(second, 5), undefined)
  t.ok(keys.get('main', 'k', 5)?.is(second))
  t.same(released, [1])
  t.end()
})

test('a record that was on its way when a key expired still repeats it', (t) => {
  const { keys, released } = make()
  const first = keyed(1, 'k', { seen: 0 })
  keys.claim(first, 1)
  keys.expire(2000)
  t.same(released, [])
  t.ok(keys.claim(keyed(2, 'k', { seen: 0 }), 2000)?.is(first))
  keys.expire(20_000)
  t.same(released, [1], 'later its record is not kept any more')
  t.equal(keys.size, 0)
  t.end()
})

test('beyond the limit the keys that were shown first go', (t) => {
  const { keys } = make(2)
  for (const ms of [1, 2, 3]) keys.claim(keyed(ms, `k${ms}`), ms)
  t.equal(keys.size, 2)
  t.equal(keys.get('main', 'k1', 3), undefined)
  t.ok(keys.get('main', 'k3', 3))
  t.end()
})

test('if both sides of a split accepted a key, the later message holds it, in whatever order they came', (t) => {
  const early = keyed(2, 'k')
  const late = keyed(50, 'k')
  for (const order of [
    [early, late],
    [late, early],
  ]) {
    const { keys } = make()
    for (const each of order) keys.hold(each)
    t.ok(keys.get('main', 'k', 60)?.is(late))
    t.notOk(keys.holds(early))
  }
  t.end()
})

test('of two messages with one key and the same Lamport time, all nodes choose the same', (t) => {
  const first = keyed(7, 'k')
  const second = entry(new OriginLog(nodeId(2), origin.slabs), 1, 7, 'a', { key: 'k', digest: '' })
  for (const order of [
    [first, second],
    [second, first],
  ]) {
    const { keys } = make()
    for (const each of order) keys.hold(each)
    t.ok(keys.holds(second))
  }
  t.end()
})
