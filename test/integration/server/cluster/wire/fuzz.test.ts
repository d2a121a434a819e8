// Random handshakes at a real peer port never become links, and do not disturb an existing link.
import { connect, type Socket } from 'node:net'
import { pack, unpack } from 'msgpackr'
import { test } from 'tap'
import { encode } from '../../../../../src/server/cluster/wire/codec.js'
import type { Prng } from '../../../../../src/tools/verify/prng.js'
import { fuzz, must } from '../../../../support/fuzz.js'
import { mutated, pieces } from '../../../../support/mutate.js'
import { frame } from '../../../../support/raw-socket.js'
import { heartbeat, idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { mutateTree, words } from '../../../../unit/server/cluster/wire/mutations.js'
import { handshakeOf, peerHeaderLine } from '../mesh/raw.js'
import { startPeer, type TestPeer } from '../mesh/test-peer.js'

/** All bytes of a peer: the upgrade, its hello, and something in place of a proof. */
const randomHandshake = (prng: Prng): Buffer => {
  const lines = [
    'GET / HTTP/1.1',
    'Host: h',
    'Connection: Upgrade',
    'Upgrade: websocket',
    peerHeaderLine,
    'Sec-WebSocket-Version: 13',
  ]
  const head = Buffer.from(`${lines.join('\r\n')}\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n`)
  const handshake = handshakeOf(idOf(prng.integer(2, 9)))
  const toFrame = (bytes: Uint8Array): Buffer => frame(2, bytes)
  const proof = pack([Buffer.alloc(prng.pick([0, 31, 32, 33]), 1)])
  const whole = Buffer.concat([head, toFrame(handshake.hello), toFrame(proof), toFrame(encode(heartbeat))])
  const isMutated = prng.chance(0.3)
  const own = isMutated
    ? Buffer.concat([head, toFrame(pack(mutateTree(unpack(handshake.hello), prng))), toFrame(proof)])
    : whole
  return mutated(own, prng, [...words, 'Origin: x\r\n', '\r\n\r\n'])
}

const sendHandshake = async (node: TestPeer, prng: Prng): Promise<void> => {
  const socket: Socket = connect(node.port, '127.0.0.1')
  const closed = new Promise<void>((resolve) => socket.on('close', () => resolve()))
  socket.on('error', () => {}).resume()
  for (const piece of pieces(randomHandshake(prng), prng)) {
    if (piece.length > 0 && socket.writable) socket.write(piece)
    await new Promise(setImmediate)
  }
  if (prng.chance(0.3)) socket.end()
  await closed
}

test('a random handshake never gives a link, and does not disturb a linked peer', async (t) => {
  const options = { closeMs: 100, maxUnauthenticated: 1000, reportMs: 0 }
  const [node, peer] = [await startPeer(t, { id: idOf(1), options }), await startPeer(t, { id: idOf(2), options })]
  node.links.dial(peer.id, peer.address)
  await Promise.all([node.linkedTo(peer), peer.linkedTo(node)])
  node.options.preauthMs = 150
  let sent = 0
  await fuzz(t, { short: 3, long: 10 }, async (prng) => {
    await Promise.all(Array.from({ length: 24 }, (_, i) => sendHandshake(node, prng.fork(i))))
    peer.links.send([node.id], heartbeat)
    await node.waitFor('message', peer.id, ++sent)
    must(node.links.status().links.length === 1, 'an unauthenticated peer is linked', node.links.status().links)
    must(node.eventsOf('linked').length === 1 && node.eventsOf('unlinked').length === 0, 'the link was disturbed')
    node.events.splice(0, node.events.length, ...node.events.filter(({ event }) => event !== 'report'))
  })
  t.equal(node.eventsOf('message').length, sent, 'only the messages of the peer were received')
})
