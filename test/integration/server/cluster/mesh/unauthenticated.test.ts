// The peer port refuses invalid and unauthenticated connections, without disturbing its links.
import { once } from 'node:events'
import { connect } from 'node:net'
import { pack } from 'msgpackr'
import { test } from 'tap'
import { encode } from '../../../../../src/server/cluster/wire/codec.js'
import { closeCodes } from '../../../../../src/server/cluster/wire/peer-error.js'
import { protocols } from '../../../../../src/server/cluster/wire/versions.js'
import { holdTimeouts } from '../../../../support/clock.js'
import { until } from '../../../../support/until.js'
import { heartbeat, idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { closeCodeOf, talk, upgrade } from '../../node/raw-requests.js'
import { closeOf, connectAsPeer, greet, handshakeOf, nextFrame } from './raw.js'
import { startPeer } from './test-peer.js'

const version = ['Sec-WebSocket-Version: 13']

test('a request that is not the WebSocket upgrade of a peer gets an HTTP error', async (t) => {
  const node = await startPeer(t)
  const cases: readonly (readonly [what: string, bytes: string, status: number])[] = [
    ['garbage', '\x16\x03\x01\x02\x00\x01', 400],
    ['a request', 'GET / HTTP/1.1\r\nHost: x\r\n\r\n', 426],
    ['a request with a body', `POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\n123456789`, 426],
    ['an upgrade by POST', upgrade(version, 'POST / HTTP/1.1'), 405],
    ['version 99', upgrade(['Sec-WebSocket-Version: 99']), 400],
    ['a bad key', upgrade(version, 'GET / HTTP/1.1', 'short'), 400],
    ['a web page', upgrade([...version, 'Origin: http://localhost']), 403],
    ['a web page with an opaque origin', upgrade([...version, 'Origin: null']), 403],
    ['large headers', upgrade([...version, `X-Large: ${'x'.repeat(5000)}`]), 431],
    ['no HTTP version', 'GET / HTTP/9.9\r\n\r\n', 400],
  ]
  for (const [what, bytes, status] of cases) {
    const response = await talk(node.port, bytes)
    t.equal(Number(response.split(' ')[1]), status, `${what}: ${response.split('\r\n')[0]}`)
  }
  t.equal(node.links.status().links.length, 0)
})

test('a violation of the WebSocket protocol gets the standard close code', async (t) => {
  const node = await startPeer(t, { options: { maxPeerFrameBytes: 64 * 1024, maxFragments: 4, closeMs: 10 } })
  const cases: readonly (readonly [what: string, hex: string, code: number])[] = [
    ['unmasked', '82 01 00', 1002],
    ['a reserved bit', 'c2 80 00000000', 1002],
    ['an unknown opcode', '83 80 00000000', 1002],
    ['a ping of 126 bytes', '89 fe 007e 00000000', 1002],
    ['a fragmented ping', '09 80 00000000', 1002],
    ['a continuation of nothing', '80 80 00000000', 1002],
    ['a close of one byte', '88 81 00000000 03', 1002],
    ['a close with 999', '88 82 00000000 03e7', 1002],
    ['a close with 1005', '88 82 00000000 03ed', 1002],
    ['text that is not UTF-8', '81 82 00000000 c0af', 1007],
    ['a length over the limit', '82 ff 0000000000010001 00000000', 1009],
    ['a length of 2^63', '82 ff 8000000000000000 00000000', 1009],
    ['fragments without end', `02 81 00000000 00 ${'00 81 00000000 00 '.repeat(8)}`, 1008],
  ]
  for (const [what, hex, code] of cases) {
    t.equal(await closeCodeOf(node.port, hex), code, what)
  }
})

test('an invalid hello closes the connection with a code that names the reason', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { closeMs: 50 } })
  const fields = ['test', idOf(2), 'n', 'x:1', Buffer.alloc(32), false]
  const cases: readonly (readonly [what: string, frame: Uint8Array | string, code: number])[] = [
    ['text', 'hello', closeCodes.badFrame],
    ['garbage', Buffer.from('c1c1c1', 'hex'), closeCodes.badFrame],
    ['a message', encode(heartbeat), closeCodes.badFrame],
    ['a bomb', Buffer.from('dd7fffffff', 'hex'), closeCodes.badFrame],
    ['too much', Buffer.alloc(5000), closeCodes.badFrame],
    ['far too much', Buffer.alloc(3_000_000), closeCodes.badFrame],
    ['another cluster', pack(['carillon', protocols.max, 'other', ...fields.slice(1)]), closeCodes.wrongCluster],
    ['another version', pack(['carillon', protocols.max + 1, ...fields]), closeCodes.wrongVersion],
    ['our own id', pack(['carillon', protocols.max, 'test', idOf(1), ...fields.slice(2)]), closeCodes.itself],
  ]
  for (const [what, frame, code] of cases) {
    const socket = await connectAsPeer(t, node)
    socket.on('error', () => {})
    socket.send(frame)
    t.equal(await closeOf(socket), code, what)
  }
  t.equal(node.eventsOf('linked').length, 0)
})

test('a proof is valid for its own handshake only', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const forge = async (make: (theirs: Buffer) => Uint8Array): Promise<number> => {
    const socket = await connectAsPeer(t, node)
    const handshake = handshakeOf(idOf(2))
    const hello = nextFrame(socket)
    socket.send(handshake.hello)
    const theirs = await hello
    handshake.readHello(theirs)
    socket.send(make(theirs))
    return closeOf(socket)
  }
  const before = handshakeOf(idOf(2))
  const other = handshakeOf(idOf(2), [Buffer.from('another secret altogether')])
  t.equal(await forge(() => pack([Buffer.alloc(32)])), closeCodes.wrongSecret, 'forged')
  t.equal(await forge(() => pack([Buffer.alloc(0)])), closeCodes.wrongSecret, 'empty')
  t.equal(await forge((theirs) => theirs), closeCodes.badFrame, 'reflected')
  t.equal(await forge(() => before.createProof()), closeCodes.wrongSecret, 'replayed')
  t.equal(await forge(() => other.createProof()), closeCodes.wrongSecret, 'of another secret')
  t.equal(node.eventsOf('linked').length, 0)
})

test('if the secrets differ, both nodes report it once', async (t) => {
  const options = { minDialMs: 1, maxDialMs: 5 }
  const a = await startPeer(t, { id: idOf(1), options })
  const b = await startPeer(t, { id: idOf(2), options, secrets: [Buffer.from('another secret altogether')] })
  b.links.setSeeds([a.address])
  await until('it was tried more than once', () => a.links.status().refused > 2 && b.links.status().refused > 2)
  const words = { detail: { reason: 'the secrets differ: all nodes need the same one (--secret-file)', code: 4401 } }
  t.match(a.reports('peer_rejected'), [words])
  t.match(b.reports('peer_rejected'), [words])
  t.equal(a.reports('peer_rejected').length, 1)
  t.equal(b.reports('peer_rejected').length, 1)
  t.match(b.reports('peer_rejected'), [{ detail: { address: a.address } }])
})

test('an unauthenticated connection is closed after preauthMs, at any stage of the handshake', async (t) => {
  const node = await startPeer(t, { options: { preauthMs: 20, closeMs: 10 } })
  const silent = connect(node.port, '127.0.0.1').resume()
  const incomplete = connect(node.port, '127.0.0.1').resume()
  incomplete.write('GET / HTTP/1.1\r\nHost:')
  await Promise.all([once(silent, 'close'), once(incomplete, 'close')])
  node.options.preauthMs = 77_000
  const expireHandshake = holdTimeouts(t, (ms) => ms === node.options.preauthMs)
  const upgraded = await connectAsPeer(t, node)
  expireHandshake()
  t.equal(await closeOf(upgraded), closeCodes.tooSlow, 'a WebSocket that sends no hello')
  await until('they are forgotten', () => node.links.status().unauthenticated === 0)
})

test('limits unauthenticated connections, and does not count authenticated peers', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxUnauthenticated: 2 } })
  const peer = await connectAsPeer(t, node)
  await greet(peer, handshakeOf(idOf(2)))
  const waiting = [await connectAsPeer(t, node), await connectAsPeer(t, node)]
  await greet(await connectAsPeer(t, node), handshakeOf(idOf(3)))
  await node.waitFor('linked', idOf(3))
  t.match(
    node.reports('peer_rejected'),
    [{ detail: { reason: 'too many unauthenticated peers' } }],
    'the oldest connection is closed first',
  )
  for (const each of waiting) each.terminate()
  await until('they are forgotten', () => node.links.status().unauthenticated === 0)
})

test('silent connections do not keep a node from linking', async (t) => {
  const node = await startPeer(t, { id: idOf(1), options: { maxUnauthenticated: 8 } })
  const silent = Array.from({ length: 20 }, () => connect(node.port, '127.0.0.1'))
  t.teardown(() => {
    for (const each of silent) each.destroy()
  })
  await Promise.all(
    silent.map((each) =>
      once(
        each.on('error', () => {}),
        'connect',
      ),
    ),
  )
  const newcomer = await startPeer(t, { id: idOf(2) })
  newcomer.links.setSeeds([node.address])
  await newcomer.linkedTo(node)
  t.strictSame(newcomer.eventsOf('refusal'), [])
})

test('refusals are counted, and reported once for an address and a reason', async (t) => {
  const node = await startPeer(t)
  for (let i = 0; i < 3; i++) {
    const socket = await connectAsPeer(t, node)
    socket.send('text')
    await closeOf(socket)
  }
  t.equal(node.links.status().refused, 3)
  t.strictSame(node.reports('peer_rejected'), [
    { event: 'peer_rejected', detail: { address: '127.0.0.1', reason: 'a frame of text', code: closeCodes.badFrame } },
  ])
})

test('an authenticated peer must still send valid messages', async (t) => {
  const frames: readonly (readonly [what: string, frame: Uint8Array | string, code: number])[] = [
    ['text', 'hello', closeCodes.badFrame],
    ['garbage', Buffer.from('c1', 'hex'), closeCodes.badFrame],
    ['an unknown message', pack([99]), closeCodes.badFrame],
    ['a bomb', Buffer.from('91'.repeat(1000), 'hex'), closeCodes.badFrame],
    ['a frame too large', Buffer.alloc(70_000), 1009],
  ]
  const node = await startPeer(t, { id: idOf(1), options: { maxPeerFrameBytes: 65_536, maxLinks: 1 } })
  for (const [i, [what, frame, code]] of frames.entries()) {
    const socket = await connectAsPeer(t, node)
    socket.on('error', () => {})
    await greet(socket, handshakeOf(idOf(10 + i)))
    socket.send(encode(heartbeat))
    await node.waitFor('message', idOf(10 + i))
    socket.send(frame)
    t.equal(await closeOf(socket), code, what)
    await node.waitFor('unlinked', idOf(10 + i))
  }
})

test('invalid connections do not disturb a link', async (t) => {
  const node = await startPeer(t, { id: idOf(1) })
  const peer = await startPeer(t, { id: idOf(2) })
  peer.links.dial(node.id, node.address)
  await Promise.all([node.linkedTo(peer), peer.linkedTo(node)])
  node.options.preauthMs = 250
  for (let i = 0; i < 20; i++) await talk(node.port, Buffer.alloc(100, i))
  peer.links.send([node.id], heartbeat)
  await node.waitFor('message', peer.id)
  t.equal(node.eventsOf('unlinked').length, 0)
})
