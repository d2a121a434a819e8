// `Engine.audit` must notice a damaged state, or the simulator's use of it would prove nothing.
import { test } from 'tap'
import type { Channels } from '../../../src/core/channels/channels.js'
import { missing } from '../../../src/core/log/missing.js'
import { message, SingleNode } from '../../support/single-node.js'

const accountOf = ({ usage }: Channels) => [...usage.budgets.keys.accounts.values()][0] ?? missing()

const damages: Record<string, (store: Channels) => unknown> = {
  'I11: the budgets are off': ({ usage }) => usage.budgets.keys.holders++,
  'I11: 1 holders have no account': ({ usage }) => usage.budgets.keys.accounts.clear(),
  'I11: the holders of "" are miscounted': (store) => accountOf(store).claims.clear(),
  'I11: k has wrong holders': (store) => accountOf(store).claims.set('k', 1),
  'I12: memory of ann is off by -1': ({ usage }) => usage.memory.add('main', -1, 'ann'),
  'I12: channels of ann is off by -1': ({ usage }) => usage.channels.add('main', -1, 'ann'),
  'I12: subscribers of bo is off by 1': ({ usage }) => usage.subscribers.add('main', 1, 'bo'),
  'I12: subscriptions of ann is off by 1': ({ usage }) => usage.subscriptions.add('main', 1, 'ann'),
}

test('the audit names each kind of damage to holders and payers', (t) => {
  for (const [finding, damage] of Object.entries(damages)) {
    const node = new SingleNode()
    node.publish(message('a', 1, { key: 'k' }), { payer: 'ann' })
    node.poll('now', ['a', 'b'], { subscriber: { payer: 'ann' } })
    damage(node.engine.channels[0] ?? missing())
    t.strictSame(node.engine.audit(), [finding])
  }
  t.end()
})
