// A node keeps exactly one working link to each peer.
import { once } from 'node:events'
import { test } from 'tap'
import type { PeerMessage } from '../../../../../src/core/peer-messages.js'
import { FrameSplitter } from '../../../../../src/server/cluster/mesh/frames.js'
import { maxShortFrameBytes } from '../../../../../src/server/cluster/mesh/link.js'
import { encode } from '../../../../../src/server/cluster/wire/codec.js'
import { closeCodes } from '../../../../../src/server/cluster/wire/peer-error.js'
import { heartbeat, idOf, secret } from '../../../../unit/server/cluster/mesh/support.js'
import { closeOf, connectAsPeer, greet, handshakeOf, nextFrame, startSilentPeer } from './raw.js'
import { startPeer, TestPeer } from './test-peer.js'

const pairOf = async (t: Parameters<typeof startPeer>[0], options = {}) => {
  const a = await startPeer(t, { id: idOf(1), options })
  const b = await startPeer(t, { id: idOf(2), options })
  return { a, b }
}

const large = (bytes: number): PeerMessage => ({
  type: 'batch',
  view: { ballot: 1, proposer: idOf(1) },
  ackVector: [1],
  first: 1,
  records: [{ tenant: 'main', channel: 'c', head: '', tail: 'x'.repeat(bytes), seq: 1, time: 1 }],
})

test('when one node dials, both are linked, and messages pass in both directions', async (t) => {
  const { a, b } = await pairOf(t)
  b.links.setSeeds([a.address])
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  const leave: PeerMessage = { type: 'leave', accepted: { ballot: 0, proposer: b.id } }
  a.links.send([b.id, idOf(9)], heartbeat)
  b.links.send([a.id], leave)
  await Promise.all([a.waitFor('message', b.id), b.waitFor('message', a.id)])
  t.strictSame(b.eventsOf('message')[0]?.message, heartbeat)
  t.strictSame(a.eventsOf('message')[0]?.message, leave)
})

for (const standardSockets of [false, true])
  test(`frames of every kind of header arrive in order, from both ends, ${standardSockets ? 'with standard sockets' : 'in place'}`, async (t) => {
    const { a, b } = await pairOf(t, { standardSockets })
    const reads = t.capture(FrameSplitter.prototype, 'onData', FrameSplitter.prototype.onData)
    b.links.setSeeds([a.address])
    await Promise.all([a.linkedTo(b), b.linkedTo(a)])
    const sizes = Array.from({ length: 60 }, (_, i) => [126 - i, 65_536 - i, maxShortFrameBytes - i]).flat()
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      for (const size of sizes) from.links.send([to.id], large(size))
      await to.waitFor('message', from.id, sizes.length)
      const payloads = to
        .eventsOf('message')
        .map(({ message }) => message?.type === 'batch' && message.records[0]?.tail)
      t.strictSame(
        payloads.map((each) => /^x*/.exec(`${each}`)?.[0].length),
        sizes,
      )
      t.equal(reads().length > 0, !standardSockets)
    }
  })

test('if two nodes dial each other simultaneously, one link remains', async (t) => {
  const { a, b } = await pairOf(t)
  a.links.dial(b.id, b.address)
  b.links.dial(a.id, a.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  // Until both nodes agree on one link, one may drop frames that the other sends on its own choice.
  const dialled = (node: TestPeer) => node.links.status().links[0]?.dialled
  while (dialled(a) === dialled(b)) await Promise.race([a.next(), b.next()])
  a.links.send([b.id], heartbeat)
  await b.waitFor('message', a.id)
  t.equal(a.links.status().links.length, 1)
  t.equal(b.links.status().links.length, 1)
})

test('a link that the peer closes is restored', async (t) => {
  const { a, b } = await pairOf(t)
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  const port = b.port
  await b.links.close()
  await a.waitFor('refused', b.id, 2)
  t.equal(a.eventsOf('unlinked', b.id).length, 1)
  const again = await new TestPeer({ id: idOf(3) }).listen(port)
  t.teardown(() => again.links.close())
  await a.linkedTo(again)
  t.equal(a.links.status().addresses[0]?.peer, again.id)
})

test('the core is told while a frame is still arriving, but not about whole frames or pongs', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const socket = await connectAsPeer(t, node)
  await greet(socket, handshakeOf(idOf(2)))
  const frame = encode(heartbeat)
  await once(socket, 'ping')
  socket.send(frame)
  for (let i = 0; i < 2; i++) await once(socket, 'ping')
  t.equal(node.eventsOf('receiving').length, 0)
  // Fragments that follow each other closely keep the node from pinging, so no pong comes between them.
  const timer = setInterval(() => socket.send(frame.subarray(0, 1), { fin: false }), 100)
  t.teardown(() => clearInterval(timer))
  await node.waitFor('receiving')
})

test('a new link from a peer replaces its old link', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const first = await connectAsPeer(t, node)
  await greet(first, handshakeOf(idOf(2)))
  const second = await connectAsPeer(t, node)
  await greet(second, handshakeOf(idOf(2)))
  t.equal(await closeOf(first), closeCodes.doubled)
  second.send(encode(heartbeat))
  await node.waitFor('message', idOf(2))
  t.equal(node.links.status().links.length, 1)
  t.strictSame(
    node.events.filter(({ peer }) => peer).map(({ event }) => event),
    ['linked', 'unlinked', 'linked', 'message'],
  )
})

test('a link dialled by the lower id remains if it responds to a probe', async (t) => {
  const { a, b } = await pairOf(t)
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  const again = await connectAsPeer(t, a)
  await t.rejects(greet(again, handshakeOf(b.id)))
  t.equal(a.eventsOf('unlinked').length, 0)
})

test('a link that does not respond to a probe is replaced by a new link', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { probeMs: 20 } })
  const dead = await startSilentPeer(t, idOf(2))
  node.links.dial(idOf(2), dead.address)
  await node.waitFor('linked', idOf(2))
  const again = await connectAsPeer(t, node)
  await greet(again, handshakeOf(idOf(2)))
  await node.waitFor('linked', idOf(2), 2)
  node.links.send([idOf(2)], heartbeat)
  t.strictSame(await nextFrame(again), encode(heartbeat))
})

test('a silent link is destroyed and dialled again', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { silentMs: 80 } })
  const responsive = await startPeer(t, { id: idOf(3) })
  const dead = await startSilentPeer(t, idOf(2))
  node.links.dial(responsive.id, responsive.address)
  node.links.dial(idOf(2), dead.address)
  await node.waitFor('linked', idOf(2), 2)
  t.equal(node.eventsOf('unlinked', responsive.id).length, 0, 'a pong keeps a link alive')
})

test('a peer whose link is quiet is dialled again before that link is given up', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { silentMs: 8000 } })
  const stuck = await startSilentPeer(t, idOf(2))
  node.links.dial(idOf(2), stuck.address)
  await node.waitFor('linked', idOf(2), 2)
  t.match(node.reports('unlinked'), [{ detail: { code: closeCodes.doubled } }], 'the new link replaces the old one')
})

test('a peer that violates the protocol is disconnected and blocked', async (t) => {
  const { a, b } = await pairOf(t)
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  a.links.hangup(b.id, closeCodes.badFrame, 'invalid frame')
  t.equal(a.eventsOf('unlinked', b.id).length, 1, 'immediately')
  await b.waitFor('unlinked', a.id)
  t.match(b.reports('unlinked'), [{ detail: { code: closeCodes.badFrame } }])
  t.match(a.reports('peer_rejected'), [{ detail: { reason: 'invalid frame', code: closeCodes.badFrame } }])
  const blocked = await connectAsPeer(t, a)
  blocked.send(handshakeOf(b.id).hello)
  t.equal(await closeOf(blocked), closeCodes.tryLater)
  t.equal(a.eventsOf('linked').length, 1)
  a.links.hangup(idOf(9), closeCodes.badFrame, 'an unknown peer')
})

test('a blocked peer may reconnect after blockedMs', async (t) => {
  const { a, b } = await pairOf(t, { blockedMs: 20, minDialMs: 5, maxDialMs: 10 })
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  a.links.hangup(b.id, closeCodes.badFrame, 'invalid frame')
  await Promise.all([a.waitFor('linked', b.id, 2), b.waitFor('linked', a.id, 2)])
})

test('a peer that does not read is disconnected', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxQueueBytes: 2 ** 20, closeMs: 10 } })
  const stalled = await connectAsPeer(t, node)
  await greet(stalled, handshakeOf(idOf(2)))
  stalled.pause()
  for (let i = 0; i < 100 && node.reports('peer_too_slow').length === 0; i++) node.links.send([idOf(2)], large(200_000))
  t.equal(node.reports('peer_too_slow').length, 1)
  await node.waitFor('unlinked', idOf(2))
})

test('ephemeral messages for a peer that does not read are dropped, and its link stays open', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxQueueBytes: 2 ** 20, closeMs: 10 } })
  const stalled = await connectAsPeer(t, node)
  await greet(stalled, handshakeOf(idOf(2)))
  stalled.pause()
  const names = { tenant: 'main', channel: 'a', attributes: '', principal: '', producer: 'p', origin: 'node_A' }
  const messages = [{ ...names, tail: 'x'.repeat(60_000), sequence: 0, serial: 1, ttlMs: 1, ageMs: 0 }]
  const message = { type: 'ephemeral', messages } as const
  for (let i = 0; i < 300; i++) node.links.send([idOf(2)], message)
  for (let i = 0; i < 300; i++) node.links.send([idOf(2)], { type: 'relay', from: idOf(1), to: idOf(3), message })
  t.strictSame(node.reports('peer_too_slow'), [])
  t.ok(node.links.status().links[0]?.queued)
})

test('a frame that exceeds the size limit is not sent', async (t) => {
  const { a, b } = await pairOf(t, { maxPeerFrameBytes: 100_000 })
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  a.links.send([b.id], large(100_000))
  a.links.send([b.id], large(90_000))
  await b.waitFor('message', a.id)
  t.match(a.reports('peer_frame_too_large'), [{ detail: { type: 'batch' } }])
  t.equal(b.eventsOf('message').length, 1)
})

test('limits the number of links, and still lets a linked peer reconnect', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxLinks: 1 } })
  await greet(await connectAsPeer(t, node), handshakeOf(idOf(2)))
  const more = await connectAsPeer(t, node)
  more.send(handshakeOf(idOf(3)).hello)
  t.equal(await closeOf(more), closeCodes.tryLater)
  await greet(await connectAsPeer(t, node), handshakeOf(idOf(2)))
})

test('nodes without a secret link, and log a warning', async (t) => {
  const [a, b] = [await startPeer(t, { id: idOf(1), secrets: [] }), await startPeer(t, { id: idOf(2), secrets: [] })]
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  t.equal(a.reports('peer_secret_missing').length, 1)
})

test('closing informs the peers, and is possible at any time', async (t) => {
  const { a, b } = await pairOf(t)
  a.links.dial(b.id, b.address)
  await Promise.all([a.linkedTo(b), b.linkedTo(a)])
  await a.links.close()
  await b.waitFor('unlinked', a.id)
  t.match(b.reports('unlinked'), [{ detail: { code: closeCodes.goingAway } }])
  await b.waitFor('refused', a.id, 2)
  const never = new TestPeer({ id: idOf(3) })
  await never.links.close()
  const dialling = new TestPeer({ id: idOf(4) })
  dialling.links.dial(b.id, b.address)
  await dialling.links.close()
})

test('after a secret is removed, the link of a member stays until a new one replaces it', async (t) => {
  for (const id of [idOf(1), idOf(3)]) {
    const secrets = [secret, Buffer.from('an old secret')]
    const node = await startPeer(t, { id, secrets, options: { proveAgainMs: 600_000 } })
    const other = await startPeer(t, { id: idOf(2) })
    other.links.setSeeds([node.address])
    await Promise.all([node.linkedTo(other), other.linkedTo(node)])
    secrets.pop()
    node.links.applyConfig(undefined)
    node.links.send([other.id], heartbeat)
    await other.waitFor('message')
    await Promise.all([node.waitFor('linked', other.id, 2), other.waitFor('linked', node.id, 2)])
    t.strictSame([...node.reports('peer_rejected'), ...other.reports('peer_rejected')], [])
  }
})
