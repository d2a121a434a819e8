// Nodes of different releases link if they have a protocol version in common.
import { test } from 'tap'
import { closeCodes } from '../../../../../src/server/cluster/wire/peer-error.js'
import { formatRange, protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { heartbeat, idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { closeOf, connectAsPeer, handshakeOf } from '../mesh/raw.js'
import { startPeer } from '../mesh/test-peer.js'

test('nodes with a common protocol are linked, whichever dials', async (t) => {
  const older = await startPeer(t, { id: idOf(1), protocols: { min: 1, max: 2 } })
  const newer = await startPeer(t, { id: idOf(2), protocols: { min: 2, max: 3 } })
  const newest = await startPeer(t, { id: idOf(3), protocols: { min: 2, max: 3 } })
  newer.links.setSeeds([older.address, newest.address])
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
  await Promise.all([older.waitFor('message'), newer.waitFor('message')])
})

test('a later release links with this one, whichever dials', async (t) => {
  const later = { min: protocols.max, max: protocols.max + 1 }
  const [dialling, current, accepting] = [
    await startPeer(t, { id: idOf(1), protocols: later }),
    await startPeer(t, { id: idOf(2) }),
    await startPeer(t, { id: idOf(3), protocols: later }),
  ]
  dialling.links.setSeeds([current.address])
  current.links.setSeeds([accepting.address])
  await Promise.all([current.linkedTo(dialling), current.linkedTo(accepting)])
  t.match(current.links.status().links, [{ protocol: protocols.max }, { protocol: protocols.max }])
  current.links.send([dialling.id, accepting.id], heartbeat)
  await Promise.all([dialling.waitFor('message'), accepting.waitFor('message')])
})

test('nodes without a common protocol do not link, and both report it until one is upgraded', async (t) => {
  const soon = { minDialMs: 5, maxDialMs: 10 }
  const older = await startPeer(t, { id: idOf(1), protocols: { min: 1, max: 2 } })
  const newer = await startPeer(t, { id: idOf(2), protocols: { min: 3, max: 4 }, options: soon })
  newer.links.setSeeds([older.address])
  await Promise.all([newer.waitFor('refusal'), older.waitFor('report')])
  t.match(newer.eventsOf('dialled').at(-1)?.refusals, [{ address: older.address, reason: /speaks protocols 1 to 2/ }])
  const code = closeCodes.wrongVersion
  t.match(newer.reports('peer_rejected'), [
    { detail: { address: older.address, code, reason: 'it speaks protocols 1 to 2, and this node protocols 3 to 4' } },
  ])
  t.match(older.reports('peer_rejected'), [
    { detail: { address: '127.0.0.1', code, reason: 'it speaks protocols 3 to 4, and this node protocols 1 to 2' } },
  ])
  t.strictSame([...newer.eventsOf('linked'), ...older.eventsOf('linked')], [])
  await older.links.close()
  const upgraded = await startPeer(t, { id: idOf(3), port: older.port, protocols: { min: 2, max: 4 } })
  await newer.linkedTo(upgraded)
  t.strictSame(newer.eventsOf('dialled').at(-1)?.refusals, [])
})

test('invalid protocol ranges and hellos are refused', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const nonsense = await connectAsPeer(t, node, { headers: { 'Carillon-Protocol': 'all of them' } })
  t.equal(await closeOf(nonsense), closeCodes.badFrame)
  const tooNew = await connectAsPeer(t, node, {
    headers: { 'Carillon-Protocol': `${protocols.max + 1}-${protocols.max + 3}` },
  })
  t.equal(await closeOf(tooNew), closeCodes.wrongVersion)
  const later = { min: protocols.max + 1, max: protocols.max + 1 }
  const newer = await startPeer(t, { id: idOf(2), protocols: later })
  const inconsistent = await connectAsPeer(t, newer, { headers: { 'Carillon-Protocol': formatRange(later) } })
  inconsistent.send(handshakeOf(idOf(3)).hello)
  t.equal(await closeOf(inconsistent), closeCodes.wrongVersion)
})
