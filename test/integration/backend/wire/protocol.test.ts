import { test } from 'tap'
import { decode, encode } from '../../../../src/backend/wire/codec.js'
import { closeCodes, PeerError } from '../../../../src/backend/wire/peer-error.js'
import { agree, announce, protocols } from '../../../../src/backend/wire/versions.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import { refusalCodes, refusalLimits } from '../../../../src/shared/errors.js'
import { compare } from '../../../support/compare.js'
import { SimulatedNetwork } from '../../../support/simulated-network.js'
import { heartbeat, idOf, open } from '../../../unit/backend/mesh/support.js'
import { closeOf, handshakeOf, knock } from '../mesh/raw.js'

test('two nodes speak the highest protocol that both know', (t) => {
  const own = { min: 2, max: 4 }
  const ackVectors: readonly (readonly [header: unknown, spoken: number])[] = [
    ['2-4', 4],
    ['1-2', 2],
    ['3-9', 4],
    ['4-4', 4],
  ]
  for (const [header, spoken] of ackVectors) t.equal(agree(own, header), spoken, String(header))
  t.match(agree(own, '5-6'), {
    code: closeCodes.wrongVersion,
    message: 'it speaks protocols 5 to 6, and this node protocols 2 to 4',
  })
  t.match(agree(own, '1-1'), { code: closeCodes.wrongVersion, message: /^it speaks protocol 1,/ })
  for (const header of [undefined, '', '3', '4-3', '1-', '1-2, 1-2', 'a-b', '1-99999999']) {
    const answer = agree(own, header)
    t.equal(answer instanceof PeerError && answer.code, closeCodes.badFrame, JSON.stringify(header))
  }
  t.end()
})

test('the protocols of this build', (t) => {
  compare(t, protocols.min, '>=', 1)
  compare(t, protocols.min, '<=', protocols.max)
  t.equal(agree(protocols, announce(protocols)), protocols.max)
  t.end()
})

test('nodes with a common protocol are linked, whichever dials', async (t) => {
  const older = await open(t, { id: idOf(1), protocols: { min: 1, max: 2 } })
  const newer = await open(t, { id: idOf(2), protocols: { min: 2, max: 3 } })
  const newest = await open(t, { id: idOf(3), protocols: { min: 2, max: 3 } })
  newer.links.seeds([older.address, newest.address])
  await Promise.all([newer.linkedTo(older), newer.linkedTo(newest), older.linkedTo(newer)])
  const spoken = newer.links.status().links.map(({ id, protocol }) => [id, protocol])
  t.strictSame(
    new Map(spoken as [string, number][]),
    new Map([
      [older.id, 2],
      [newest.id, 3],
    ]),
  )
  newer.links.send([older.id], heartbeat)
  older.links.send([newer.id], heartbeat)
  await Promise.all([older.had('message'), newer.had('message')])
})

test('a later release links with this one, whichever dials', async (t) => {
  const later = { min: protocols.max, max: protocols.max + 1 }
  const [dialling, current, accepting] = [
    await open(t, { id: idOf(1), protocols: later }),
    await open(t, { id: idOf(2) }),
    await open(t, { id: idOf(3), protocols: later }),
  ]
  dialling.links.seeds([current.address])
  current.links.seeds([accepting.address])
  await Promise.all([current.linkedTo(dialling), current.linkedTo(accepting)])
  t.match(current.links.status().links, [{ protocol: protocols.max }, { protocol: protocols.max }])
  current.links.send([dialling.id, accepting.id], heartbeat)
  await Promise.all([dialling.had('message'), accepting.had('message')])
})

test('nodes whose ranges do not meet are not linked: both say so, until one of them is another', async (t) => {
  const soon = { dialMinMs: 5, dialMaxMs: 10 }
  const older = await open(t, { id: idOf(1), protocols: { min: 1, max: 2 } })
  const newer = await open(t, { id: idOf(2), protocols: { min: 3, max: 4 }, options: soon })
  newer.links.seeds([older.address])
  await Promise.all([newer.had('refusal'), older.had('report')])
  t.match(newer.all('dialled').at(-1)?.refusals, [{ address: older.address, reason: /speaks protocols 1 to 2/ }])
  const code = closeCodes.wrongVersion
  t.match(newer.reports('peer_rejected'), [
    { detail: { address: older.address, code, reason: 'it speaks protocols 1 to 2, and this node protocols 3 to 4' } },
  ])
  t.match(older.reports('peer_rejected'), [
    { detail: { address: '127.0.0.1', code, reason: 'it speaks protocols 3 to 4, and this node protocols 1 to 2' } },
  ])
  t.strictSame([...newer.all('linked'), ...older.all('linked')], [])
  await older.links.close()
  const upgraded = await open(t, { id: idOf(3), port: older.port, protocols: { min: 2, max: 4 } })
  await newer.linkedTo(upgraded)
  t.strictSame(newer.all('dialled').at(-1)?.refusals, [])
})

test('invalid protocol ranges and greetings are refused', async (t) => {
  const side = await open(t, { id: idOf(1) })
  const nonsense = await knock(t, side, { headers: { 'Carillon-Protocol': 'all of them' } })
  t.equal(await closeOf(nonsense), closeCodes.badFrame)
  const liar = await knock(t, side, { headers: { 'Carillon-Protocol': `${protocols.max + 1}-${protocols.max + 3}` } })
  t.equal(await closeOf(liar), closeCodes.wrongVersion)
  const later = { min: protocols.max + 1, max: protocols.max + 1 }
  const newer = await open(t, { id: idOf(2), protocols: later })
  const turncoat = await knock(t, newer, { headers: { 'Carillon-Protocol': announce(later) } })
  turncoat.send(handshakeOf(idOf(3)).hello)
  t.equal(await closeOf(turncoat), closeCodes.wrongVersion)
})

test('a node that reaches others and can not talk to them is not ready, so there are no two clusters', (t) => {
  const net = new SimulatedNetwork()
  const refusals = [{ address: 'b:1', reason: 'it belongs to another cluster (--cluster)' }]
  const node = net.add('a', { founder: false, bootstrapMs: 2000 })
  net.step(node, { type: 'dialled', refusals: [], isUndecided: true })
  net.pass(10_000)
  t.equal(node.state, 'joining', 'it does not know yet whether anything answers')
  net.step(node, { type: 'dialled', refusals, isUndecided: false })
  net.pass(10_000)
  t.equal(node.state, 'joining')
  t.strictSame(node.status.refusals, refusals)
  net.step(node, { type: 'dialled', refusals: [], isUndecided: false })
  net.pass(200)
  t.equal(node.state, 'ready')
  t.equal(node.status.refusals, undefined)
  const [, other] = [node, net.add('c', { founder: false, bootstrapMs: 2000 })]
  net.step(other, { type: 'dialled', refusals, isUndecided: false })
  net.link(node, other)
  net.until(() => other.state === 'ready' && node.view === 'ac')
  t.pass('beside a node that is ready it is, too')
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
