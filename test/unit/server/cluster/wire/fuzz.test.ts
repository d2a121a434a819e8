// Random and mutated frames never crash the codec or a node.
import { isDeepStrictEqual } from 'node:util'
import { pack, unpack } from 'msgpackr'
import { test } from 'tap'
import type { PeerMessage } from '../../../../../src/core/peer-messages.js'
import { BinaryWriter } from '../../../../../src/server/cluster/wire/binary.js'
import { decode, encode } from '../../../../../src/server/cluster/wire/codec.js'
import { closeCodes, PeerError } from '../../../../../src/server/cluster/wire/peer-error.js'
import { packRecords } from '../../../../../src/server/cluster/wire/records.js'
import type { Prng } from '../../../../../src/tools/verify/prng.js'
import { compare } from '../../../../support/compare.js'
import { fuzz, must } from '../../../../support/fuzz.js'
import { mutated } from '../../../../support/mutate.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../../support/scripted-network.js'
import { fc } from '../../../../support/seed.js'
import { message } from '../../../../support/single-node.js'
import { anyMessage } from './messages.js'
import { mutateTree, words } from './mutations.js'

/** This many rounds use the same messages. Then new ones are made. */
const block = 2000
let samples: { readonly block: number; readonly messages: readonly PeerMessage[] } | undefined

const samplesFor = async (n: number): Promise<readonly PeerMessage[]> => {
  const now = Math.floor(n / block)
  if (samples?.block !== now)
    samples = { block: now, messages: await fc.sample(anyMessage, { numRuns: 200, seed: now }) }
  return samples.messages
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
  if (message.type === 'ephemeral' || prng.chance(0.5)) return mutated(encode(message), prng, words)
  if (message.type !== 'batch') return pack(mutateTree(unpack(encode(message)), prng))
  const { view, ackVector, first, records } = message
  const fields = mutateTree([view.ballot, view.proposer, ackVector, first, packRecords(records, first - 1)], prng)
  const writer = new BinaryWriter(64)
  for (const field of [2, fields].flat()) writeTree(writer, field)
  return writer.bytes
}

const frameOf = (prng: Prng, messages: readonly PeerMessage[]): Uint8Array => {
  if (prng.chance(0.05)) return Buffer.from(Array.from({ length: prng.below(60) }, () => prng.below(256)))
  return spoil(prng.pick(messages), prng)
}

test('any bytes are a valid message or are refused', async (t) => {
  const counts = { taken: 0, refused: 0 }
  await fuzz(t, { short: 200, long: 25_000 }, async (prng, n) => {
    const messages = await samplesFor(n)
    const whole = encode(prng.pick(messages))
    must(!(decode(whole) instanceof PeerError), 'a valid message is refused', Buffer.from(whole).toString('hex'))
    const bytes = frameOf(prng, messages)
    const message = decode(bytes)
    if (message instanceof PeerError) {
      must(message.code === closeCodes.badFrame, 'another code', message.code)
      counts.refused++
      return
    }
    counts.taken++
    const again = decode(encode(message))
    must(
      isDeepStrictEqual(again, message),
      'it changes when it is encoded again',
      Buffer.from(bytes).toString('hex'),
      again,
    )
  })
  t.ok(counts.taken > 0 && counts.refused > 0, JSON.stringify(counts))
})

/** Changes frames of one node on their way to another. */
const disturb = (net: ScriptedNetwork, prng: Prng, rate: number): void => {
  net.lose = (from, to, message) => {
    if (!prng.chance(rate)) return false
    const read = decode(spoil(message, prng))
    // The receiver cuts a link after a malformed frame.
    if (!(read instanceof PeerError) && read.type !== 'survey')
      net.step(to, { type: 'received', from: from.id, message: read })
    return true
  }
}

test('mutated frames between nodes crash no node', async (t) => {
  let bad = 0
  let stopped = 0
  await fuzz(t, { short: 30, long: 150 }, (prng) => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
    a.publish(message('a', 'before'))
    net.pass(20)
    disturb(net, prng, prng.between(0.01, 0.3))
    for (let n = 0; n < 5; n++) {
      prng.pick([a, b, c]).publish(message('a', n))
      net.pass(prng.below(400))
    }
    net.lose = () => false
    bad += [a, b, c].reduce((sum, { hangups }) => sum + hangups.length, 0)
    // A changed acknowledgement can be a plausible lie. Its receiver stops when a record then arrives out of order.
    const running = net.nodes.filter(({ reports }) => !reports.some(({ event }) => event === 'invariant_broken'))
    stopped += net.nodes.length - running.length
    for (const node of running) {
      const kept = node.gauge('unacknowledged_bytes') + node.gauge('staged_bytes') + node.gauge('queued_bytes')
      must(kept < 2 ** 20, 'too much is retained', kept)
      must(node.engine.audit().length === 0, 'broken', node.engine.audit())
      // A changed id can make a node look replaced. It then falls behind, and must catch up by itself.
      net.until(() => node.refusals.get(node.poll('earliest', ['a'])) !== 'not_ready')
      const asked = node.poll('earliest', ['a'])
      const failure = node.reports.find(({ event }) => event === 'request_failed')
      must(!failure, 'an assertion was reached', failure)
      // A peer that claims this node's name makes it leave, which it reports.
      const hasLeft = node.refusals.get(asked) === 'draining'
      must(node.deliveries.has(asked) || hasLeft, 'it does not respond')
    }
  })
  compare(t, bad, '>', 0, 'some frames were refused')
  compare(t, stopped, '<', bad / 10, 'nearly all changes that do harm are refused instead')
})
