// `Engine.audit` must notice a damaged state, or the simulator's use of it would prove nothing.
import { test } from 'tap'
import { OriginLog } from '../../../../src/core/log/record-store.js'
import type { Channels } from '../../../../src/core/retention/channels.js'
import { missing } from '../../../../src/shared/missing.js'
import { entry, message, SingleNode } from '../../../support/single-node.js'

const accountOf = ({ usage }: Channels) => [...usage.dedupQuotas.keys.accounts.values()][0] ?? missing()

const damages: Record<string, (store: Channels) => unknown> = {
  'I11: the dedup quotas are miscounted': ({ usage }) => usage.dedupQuotas.keys.dedupRecords++,
  'I11: 1 dedup records have no account': ({ usage }) => usage.dedupQuotas.keys.accounts.clear(),
  'I11: the dedup records of "" are miscounted': (store) => accountOf(store).dedupKeys.clear(),
  'I11: k has wrong holders': (store) => accountOf(store).dedupKeys.set('k', 1),
  'I12: memory of ann is off by -1': ({ usage }) => usage.memory.add('main', -1, 'ann'),
  'I12: channels of ann is off by -1': ({ usage }) => usage.channels.add('main', -1, 'ann'),
  'I12: subscribers of bo is off by 1': ({ usage }) => usage.subscribers.add('main', 1, 'bo'),
  'I12: subscriptions of ann is off by 1': ({ usage }) => usage.subscriptions.add('main', 1, 'ann'),
}

test('the audit names each kind of damage to holders and principals', (t) => {
  for (const [finding, damage] of Object.entries(damages)) {
    const node = new SingleNode()
    node.publish(message('a', 1, { key: 'k' }), { principal: 'ann' })
    node.poll('now', ['a', 'b'], { subscriber: { principal: 'ann' } })
    damage(node.engine.channels[0] ?? missing())
    t.strictSame(node.engine.audit(), [finding])
  }
  t.end()
})

const originOf = ({ orderedLog }: Channels) => orderedLog.origins[0] ?? missing()
const strayLogIn = (store: Channels) => new OriginLog(originOf(store).id, store.orderedLog.records)
const entryOf = (store: Channels, seq: number) => originOf(store).at(seq) ?? missing()

/** Moves the Lamport time of the second record before that of the first. */
const swapTimes = (store: Channels): void => {
  const { slab, index } = entryOf(store, 2)
  slab.times[index] = 1
}

const storeDamages: readonly (readonly [RegExp, (store: Channels) => unknown])[] = [
  [/I1: the committed vector is off/, (store) => originOf(store).committed--],
  [/I1: \S+ committed 3 of 2/, (store) => originOf(store).committed++],
  [/I3: \S+ 2 out of order/, swapTimes],
  [/I7: \S+ lost 3, committed 2/, (store) => originOf(store).floors.raise('evicted', 3)],
  [/I7: a floor 3 of/, (store) => store.getOrCreate('main', 'a').raiseFloor(originOf(store), 3, 0)],
  [/I9: records own \d+ of \d+ bytes/, (store) => entry(strayLogIn(store), 3, 3, 'a', { tail: 'x'.repeat(1000) })],
  [/I9: records own 2 of 3 rowIds/, (store) => entry(strayLogIn(store), 3, 3)],
  [/I9: the sums are off/, (store) => store.count++],
  [/I9: the sums are off/, (store) => entryOf(store, 1).slab.sizes.fill(1)],
  [/I9: a has a foreign record at 0/, (store) => Object.assign(entryOf(store, 1), { isRetained: false })],
  [/I9: a is not in order at 1/, swapTimes],
  [/I11: k has wrong holders/, (store) => accountOf(store).dedupKeys.set('k', [])],
  [/I11: k has wrong holders/, (store) => accountOf(store).dedupKeys.set('k', Array(2).fill(entryOf(store, 1).rowId))],
  [/I11: other has wrong holders/, (store) => accountOf(store).dedupKeys.set('other', entryOf(store, 1).rowId)],
]

test('the audit names each kind of damage to logs and rings', (t) => {
  for (const [finding, damage] of storeDamages) {
    const node = new SingleNode()
    node.publish([message('a', 1, { key: 'k' }), message('a', 2)])
    damage(node.engine.channels[0] ?? missing())
    t.match(node.engine.audit().join('\n'), finding)
  }
  t.end()
})
