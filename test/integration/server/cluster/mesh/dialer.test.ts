// Which addresses a node dials, and for how long.
import { test } from 'tap'
import { closeCodes } from '../../../../../src/server/cluster/wire/peer-error.js'
import { until } from '../../../../support/until.js'
import { idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { startPeer, TestPeer } from './test-peer.js'

const soon = { minDialMs: 5, maxDialMs: 10 }

test('a seed is dialled until a node listens there', async (t) => {
  const early = await startPeer(t, { id: idOf(1), options: soon })
  const gone = await new TestPeer({ id: idOf(2) }).listen()
  await gone.links.close()
  early.links.setSeeds([gone.address])
  await until('it has tried', () => (early.links.status().addresses[0]?.attempts ?? 0) > 3)
  t.equal(early.eventsOf('refused').length, 0, 'no known peer has that address')
  const late = await startPeer(t, { id: idOf(3), port: gone.port })
  await Promise.all([early.linkedTo(late), late.linkedTo(early)])
})

test('peers reach each address of a host, and closing ends all of them', async (t) => {
  const both = await new TestPeer({ id: idOf(1) }).listen(0, '127.0.0.1', '127.0.0.2')
  const node = await startPeer(t, { id: idOf(2), options: soon })
  const address = `127.0.0.2:${both.port}`
  node.links.setSeeds([address])
  await node.linkedTo(both)
  await both.links.close()
  const late = await startPeer(t, { id: idOf(3), options: soon })
  late.links.setSeeds([address])
  await late.until(() => late.eventsOf('dialled').length > 0)
  t.strictSame(late.links.status().links, [])
})

test('a node that dials its own address gets neither a link nor a refusal', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  node.links.setSeeds([`localhost:${node.port}`])
  await until('it has found itself', () => node.links.status().addresses.some(({ attempts }) => attempts > 1))
  node.links.dial(node.id, 'other:1')
  node.links.dial(idOf(2), node.address)
  t.strictSame([...new Set(node.links.status().addresses.map(({ address }) => address))], [`localhost:${node.port}`])
  t.strictSame(node.links.status().links, [])
  t.equal(node.links.status().refused, 0)
})

test('two addresses of one peer give one link, and the peer is redialled after it closes', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: soon })
  const other = await new TestPeer({ id: idOf(2) }).listen()
  node.links.setSeeds([`localhost:${other.port}`, other.address])
  await node.linkedTo(other)
  await until('both are known', () => node.links.status().addresses.every(({ peer }) => peer === other.id))
  t.equal(node.eventsOf('linked').length, 1)
  await other.links.close()
  await node.waitFor('refused', other.id, 2)
})

test('a forgotten node is no longer dialled, unless its address is in --join', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: soon })
  const gone = await new TestPeer({ id: idOf(2) }).listen()
  const seed = await new TestPeer({ id: idOf(3) }).listen()
  node.links.setSeeds([seed.address])
  node.links.dial(gone.id, gone.address)
  await Promise.all([node.linkedTo(gone), node.linkedTo(seed)])
  await Promise.all([gone.links.close(), seed.links.close()])
  await Promise.all([node.waitFor('refused', gone.id), node.waitFor('refused', seed.id)])
  node.links.forget(gone.id)
  node.links.forget(seed.id)
  t.match(node.links.status().addresses, [{ address: seed.address, peer: undefined }])
  const back = await startPeer(t, { id: idOf(4), port: seed.port })
  await node.linkedTo(back)
  t.equal(node.links.status().addresses[0]?.peer, back.id)
})

test('if two nodes claim one address, the newer node gets it', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const newer = await startPeer(t, { id: idOf(5) })
  node.links.dial(newer.id, newer.address)
  node.links.dial(idOf(2), newer.address)
  await node.linkedTo(newer)
  t.match(node.links.status().addresses, [{ peer: newer.id }])
  node.links.dial(idOf(2), newer.address)
  t.match(node.links.status().addresses, [{ peer: newer.id }])
})

test('invalid addresses are not dialled, and the number of addresses is limited', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxAddresses: 2 } })
  const nonsense = ['', 'host', 'a b:1', 'http://x/', '[fe80::1%eth0]:1', 'host:99999']
  for (const [i, address] of nonsense.entries()) node.links.dial(idOf(10 + i), address)
  t.strictSame(node.links.status().addresses, [])
  for (const port of [1, 2, 3]) node.links.dial(idOf(20 + port), `127.0.0.1:${port}`)
  t.equal(node.links.status().addresses.length, 2)
})

test('a peer with another secret or cluster name is reported once, and dialled again', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: soon })
  const foreign = await startPeer(t, { id: idOf(2), cluster: 'other' })
  const otherSecret = await startPeer(t, { id: idOf(3), secrets: [Buffer.from('not the secret')] })
  const noSecret = await startPeer(t, { id: idOf(4), secrets: [] })
  node.links.setSeeds([foreign.address, otherSecret.address, noSecret.address])
  await until('all were tried again', () => node.links.status().addresses.every(({ attempts }) => attempts > 2))
  const codes = node
    .reports('peer_rejected')
    .filter(({ detail }) => String(detail?.['address']).includes(':'))
    .map(({ detail }) => `${detail?.['address']} ${detail?.['code']}`)
  t.strictSame(
    codes.sort(),
    [
      `${foreign.address} ${closeCodes.wrongCluster}`,
      `${otherSecret.address} ${closeCodes.wrongSecret}`,
      `${noSecret.address} ${closeCodes.wrongSecret}`,
    ].sort(),
  )
  t.equal(node.eventsOf('linked').length + noSecret.eventsOf('linked').length, 0)
})
