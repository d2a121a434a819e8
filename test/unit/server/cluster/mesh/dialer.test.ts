// The attempts to restore a link: their delays, and what their outcomes prove.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { coreDefaults } from '../../../../../src/core/options.js'
import { computeBackoffMs, Dialer, type DialerDependencies } from '../../../../../src/server/cluster/mesh/dialer.js'
import { peerDefaults } from '../../../../../src/server/cluster/mesh/limits.js'
import { compare } from '../../../../support/compare.js'
import { SingleNode } from '../../../../support/single-node.js'

test('a lost link is redialled twice quickly, and then with exponential backoff and jitter', (t) => {
  const delays = (chance: number): number[] =>
    [0, 1, 2, 3, 4, 20, 2000].map((n) => computeBackoffMs(n, peerDefaults, chance))
  t.strictSame(delays(0), [0, 60, 75, 150, 300, 500, 500])
  t.strictSame(delays(1), [10, 100, 150, 300, 600, 1000, 1000])
  compare(
    t,
    peerDefaults.maxDialMs,
    '<=',
    coreDefaults.bootstrapMs / 2,
    'a restarted node is found while it still waits',
  )
  t.end()
})

for (const type of ['nobody', 'failed'] as const)
  test(`only a refused connection proves that the process behind a silent link has ended: ${type}`, async (t) => {
    const inputs: string[] = []
    const dialer = new Dialer({
      options: peerDefaults,
      self: { address: '127.0.0.1:1' } as DialerDependencies['self'],
      step: (input) => void inputs.push(input.type),
      random: () => 0,
      isLinked: () => true,
      cannotJoin: () => false,
      blockedMs: () => 0,
      connect: async () => ({ type, reason: '' }),
      onOwnAddress: () => {},
      resolve: async () => [],
    })
    t.teardown(() => dialer.close())
    const peer = new SingleNode().engine.id
    dialer.addAdvertised(peer, '127.0.0.1:2')
    dialer.onLinked(peer)
    dialer.redial(peer)
    await nextTurn()
    t.equal(inputs.includes('refused'), type === 'nobody')
  })
