import { connect, type Socket } from 'node:net'
import { isDeepStrictEqual } from 'node:util'
import { pack, unpack } from 'msgpackr'
import { test } from 'tap'
import { BinaryWriter } from '../../../../src/backend/wire/binary.js'
import { decode, encode } from '../../../../src/backend/wire/codec.js'
import { closeCodes, PeerError } from '../../../../src/backend/wire/peer-error.js'
import { packRecords } from '../../../../src/backend/wire/records.js'
import type { PeerMessage } from '../../../../src/core/peer-messages.js'
import type { Prng } from '../../../../src/verify/prng.js'
import { compare } from '../../../support/compare.js'
import { fuzz, must } from '../../../support/fuzz.js'
import { mutated, pieces } from '../../../support/mutate.js'
import { frame } from '../../../support/raw-socket.js'
import { fc } from '../../../support/seed.js'
import { SimulatedNetwork, type SimulatedNode } from '../../../support/simulated-network.js'
import { message } from '../../../support/single-node.js'
import { heartbeat, idOf, open, type Side } from '../../../unit/backend/mesh/support.js'
import { anyMessage } from '../../../unit/backend/wire/messages.js'
import { handshakeOf, peerHeaderLine } from '../mesh/raw.js'

const hex = (text: string): Uint8Array => Buffer.from(text, 'hex')

/** Markers of MessagePack, integers of the binary layout, wrong lengths and edge values. */
const words = [
  ...['c0', 'c1', 'c4ff', 'c6ffffffff', 'd9ff', 'dbffffffff', 'dcffff', 'ddffffffff', 'dfffffffff', 'c7ff01'].map(hex),
  ...['cb7ff8000000000000', 'cb7fefffffffffffff', 'cfffffffffffffffff', 'd38000000000000000', 'ceffffffff'].map(hex),
  ...['a2c0af', 'a3edb080', '90', '91', '9f', '80', '81a15f00', 'd600ffffffff'].map(hex),
  ...['02', '8000', 'ffffffffffffff0f', 'ffffffffffffff7f', 'ffffffffffffffffff'].map(hex),
  '__proto__',
  idOf(1),
]

const odd: readonly unknown[] = [
  -1,
  0,
  1.5,
  2 ** 31,
  2 ** 53,
  2 ** 53 - 1,
  -0,
  Number.NaN,
  Number.POSITIVE_INFINITY,
  '',
  '\0',
  'x'.repeat(300),
  '\ufeff',
  idOf(7),
  null,
  true,
  [],
  [[]],
  [[[[[[[[[]]]]]]]]],
  Buffer.alloc(3),
]

/** This many rounds use the same messages. Then new ones are made. */
const block = 2000
let samples: { readonly block: number; readonly messages: readonly PeerMessage[] } | undefined

const sampleOf = (prng: Prng, n: number): PeerMessage => {
  const now = Math.floor(n / block)
  if (samples?.block !== now) samples = { block: now, messages: fc.sample(anyMessage, { numRuns: 200, seed: now }) }
  return prng.pick(samples.messages)
}

/** The same tree with one value changed. */
const bent = (value: unknown, prng: Prng): unknown => {
  if (!Array.isArray(value) || value.length === 0 || prng.chance(0.15)) return prng.pick(odd)
  const list = [...value]
  const at = prng.below(list.length)
  const kind = prng.below(6)
  if (kind === 0) list.splice(at, 1)
  else if (kind === 1) list.splice(at, 0, prng.pick(list))
  else if (kind === 2) list[at] = prng.pick(list)
  else list[at] = bent(list[at], prng)
  return list
}

/** Writes a tree as the values of the binary layout. A list is preceded by its length. */
const writeTree = (writer: BinaryWriter, value: unknown): void => {
  if (Array.isArray(value)) for (const each of [value.length, ...value]) writeTree(writer, each)
  else if (value instanceof Uint8Array) writer.block(value)
  else if (typeof value === 'string') writer.text(value)
  else writer.integer(Math.min(2 ** 55, Number(value)))
}

/** Returns the frame of a message with some bytes changed, or with one value changed. */
const spoil = (message: PeerMessage, prng: Prng): Uint8Array => {
  if (prng.chance(0.5)) return mutated(encode(message), prng, words)
  if (message.type !== 'batch') return pack(bent(unpack(encode(message)), prng))
  const { view, ackVector, first, records } = message
  const fields = bent([view.ballot, view.proposer, ackVector, first, packRecords(records, first - 1)], prng)
  const writer = new BinaryWriter(64)
  for (const field of [2, fields].flat()) writeTree(writer, field)
  return writer.bytes
}

const frameOf = (prng: Prng, n: number): Uint8Array => {
  if (prng.chance(0.05)) return Buffer.from(Array.from({ length: prng.below(60) }, () => prng.below(256)))
  return spoil(sampleOf(prng, n), prng)
}

test('any bytes are a valid message or are refused', async (t) => {
  const counts = { taken: 0, refused: 0 }
  await fuzz(t, { short: 200, long: 25_000 }, (prng, n) => {
    const whole = encode(sampleOf(prng, n))
    must(!(decode(whole) instanceof PeerError), 'a good one is refused', Buffer.from(whole).toString('hex'))
    const bytes = frameOf(prng, n)
    const message = decode(bytes)
    if (message instanceof PeerError) {
      must(message.code === closeCodes.badFrame, 'another code', message.code)
      counts.refused++
      return
    }
    counts.taken++
    const again = decode(encode(message))
    must(isDeepStrictEqual(again, message), 'told otherwise', Buffer.from(bytes).toString('hex'), again)
  })
  t.ok(counts.taken > 0 && counts.refused > 0, JSON.stringify(counts))
})

/** Changes frames of one node on their way to another. */
const disturb = (net: SimulatedNetwork, prng: Prng, rate: number): void => {
  net.lose = (from, to, message) => {
    if (!prng.chance(rate)) return false
    const read = decode(spoil(message, prng))
    // The receiver cuts a link after a malformed frame.
    if (!(read instanceof PeerError) && read.type !== 'survey')
      net.step(to, { type: 'received', from: from.id, message: read })
    return true
  }
}

test('changed frames between nodes make none of them fail', async (t) => {
  let bad = 0
  await fuzz(t, { short: 30, long: 150 }, (prng) => {
    const net = new SimulatedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as [SimulatedNode, SimulatedNode, SimulatedNode]
    a.publish(message('a', 'before'))
    net.pass(20)
    disturb(net, prng, prng.between(0.01, 0.3))
    for (let n = 0; n < 5; n++) {
      prng.pick([a, b, c]).publish(message('a', n))
      net.pass(prng.below(400))
    }
    net.lose = () => false
    bad += [a, b, c].reduce((sum, { hangups }) => sum + hangups.length, 0)
    for (const node of net.nodes) {
      const kept = node.gauge('unacknowledged_bytes') + node.gauge('staged_bytes') + node.gauge('queued_bytes')
      must(kept < 2 ** 20, 'too much is kept', kept)
      must(node.engine.audit().length === 0, 'broken', node.engine.audit())
      const asked = node.poll('earliest', ['a'])
      const failure = node.reports.find(({ event }) => event === 'request_failed')
      must(!failure, 'an assertion was reached', failure)
      // A peer that claims this node's name makes it leave (R1), which it reports.
      const hasSteppedAside = node.refusals.get(asked) === 'draining'
      must(node.deliveries.has(asked) || hasSteppedAside, 'it does not answer')
    }
  })
  compare(t, bad, '>', 0, 'some was noticed')
})

/** All bytes of a peer: the upgrade, its greeting, and something in place of a proof. */
const strangerOf = (prng: Prng): Buffer => {
  const lines = [
    'GET / HTTP/1.1',
    'Host: h',
    'Connection: Upgrade',
    'Upgrade: websocket',
    peerHeaderLine,
    'Sec-WebSocket-Version: 13',
  ]
  const head = Buffer.from(`${lines.join('\r\n')}\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n`)
  const handshake = handshakeOf(idOf(prng.whole(2, 9)))
  const say = (bytes: Uint8Array): Buffer => frame(2, bytes)
  const proof = pack([Buffer.alloc(prng.pick([0, 31, 32, 33]), 1)])
  const whole = Buffer.concat([head, say(handshake.hello), say(proof), say(encode(heartbeat))])
  const isBent = prng.chance(0.3)
  const own = isBent ? Buffer.concat([head, say(pack(bent(unpack(handshake.hello), prng))), say(proof)]) : whole
  return mutated(own, prng, [...words, 'Origin: x\r\n', '\r\n\r\n'])
}

const knock = async (side: Side, prng: Prng): Promise<void> => {
  const socket: Socket = connect(side.port, '127.0.0.1')
  const closed = new Promise<void>((resolve) => socket.on('close', () => resolve()))
  socket.on('error', () => {}).resume()
  for (const piece of pieces(strangerOf(prng), prng)) {
    if (piece.length > 0 && socket.writable) socket.write(piece)
    await new Promise(setImmediate)
  }
  if (prng.chance(0.3)) socket.end()
  await closed
}

test('no stranger becomes a peer, and peers do not notice', async (t) => {
  const options = { preauthMs: 150, closeMs: 100, unauthenticatedMax: 1000, reportMs: 0 }
  const [side, friend] = [await open(t, { id: idOf(1), options }), await open(t, { id: idOf(2), options })]
  side.links.dial(friend.id, friend.address)
  await side.linkedTo(friend)
  let told = 0
  await fuzz(t, { short: 3, long: 10 }, async (prng) => {
    await Promise.all(Array.from({ length: 24 }, (_, i) => knock(side, prng.fork(i))))
    friend.links.send([side.id], heartbeat)
    await side.had('message', friend.id, ++told)
    must(side.links.status().links.length === 1, 'a stranger is linked', side.links.status().links)
    must(side.all('linked').length === 1 && side.all('unlinked').length === 0, 'a peer has noticed')
    side.happened.splice(0, side.happened.length, ...side.happened.filter(({ event }) => event !== 'report'))
  })
  t.equal(side.all('message').length, told, 'and no message but those of the peer was heard')
})
