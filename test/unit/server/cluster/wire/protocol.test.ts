// How nodes agree on a protocol version, and what a node does if it cannot.
import { test } from 'tap'
import type { PeerMessage } from '../../../../../src/core/peer-messages.js'
import { decode, encode } from '../../../../../src/server/cluster/wire/codec.js'
import { closeCodes, PeerError } from '../../../../../src/server/cluster/wire/peer-error.js'
import { formatRange, negotiateVersion, protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { refusalCodes, refusalLimits } from '../../../../../src/shared/errors.js'
import { compare } from '../../../../support/compare.js'
import { ScriptedNetwork } from '../../../../support/scripted-network.js'
import { idOf } from '../mesh/support.js'

test('two nodes speak the highest protocol that both know', (t) => {
  const own = { min: 2, max: 4 }
  const cases: readonly (readonly [header: unknown, spoken: number])[] = [
    ['2-4', 4],
    ['1-2', 2],
    ['3-9', 4],
    ['4-4', 4],
  ]
  for (const [header, spoken] of cases) t.equal(negotiateVersion(own, header), spoken, String(header))
  t.match(negotiateVersion(own, '5-6'), {
    code: closeCodes.wrongVersion,
    message: 'it speaks protocols 5 to 6, and this node protocols 2 to 4',
  })
  t.match(negotiateVersion(own, '1-1'), { code: closeCodes.wrongVersion, message: /^it speaks protocol 1,/ })
  for (const header of [undefined, '', '3', '4-3', '1-', '1-2, 1-2', 'a-b', '1-99999999']) {
    const answer = negotiateVersion(own, header)
    t.equal(answer instanceof PeerError && answer.code, closeCodes.badFrame, JSON.stringify(header))
  }
  t.end()
})

test('this build announces a valid range of protocols', (t) => {
  compare(t, protocols.min, '>=', 1)
  compare(t, protocols.min, '<=', protocols.max)
  t.equal(negotiateVersion(protocols, formatRange(protocols)), protocols.max)
  t.end()
})

test('a node that its peers refuse is not ready, so that it founds no second cluster', (t) => {
  const net = new ScriptedNetwork()
  const refusals = [{ address: 'b:1', reason: 'it belongs to another cluster (--cluster)' }]
  const node = net.add('a', { founder: false, quorum: 1, bootstrapMs: 2000 })
  net.step(node, { type: 'dialled', refusals: [], isUndecided: true })
  net.pass(10_000)
  t.equal(node.state, 'joining', 'it does not know yet whether anything answers')
  net.step(node, { type: 'dialled', refusals, isUndecided: false })
  net.pass(10_000)
  t.equal(node.state, 'joining')
  t.strictSame(node.status.refusals, refusals)
  net.step(node, { type: 'dialled', refusals: [], isUndecided: false })
  net.pass(1000)
  t.equal(node.state, 'ready')
  t.equal(node.status.refusals, undefined)
  t.end()
})

test('a node that one peer refuses joins a cluster that admits it', (t) => {
  const net = new ScriptedNetwork()
  const refusals = [{ address: 'x:1', reason: 'it belongs to another cluster (--cluster)' }]
  const members = net.start(['a', 'b'])
  const other = net.add('c', { founder: false, bootstrapMs: 2000 })
  net.step(other, { type: 'dialled', refusals, isUndecided: false })
  for (const member of members) net.link(member, other)
  net.until(() => other.state === 'ready' && members.every(({ view }) => view === 'abc'))
  t.pass('it becomes ready when it links with a ready node')
  t.end()
})

test('an observer can read every refusal', (t) => {
  for (const code of refusalCodes)
    for (const limit of refusalLimits.filter(Boolean)) {
      const outcome = { ok: false, code, reason: 'full', limit, unknown: false } as const
      const message: PeerMessage = { type: 'forwarded', observer: idOf(2), number: 1, outcome }
      t.strictSame(decode(encode(message)), message)
    }
  t.end()
})
