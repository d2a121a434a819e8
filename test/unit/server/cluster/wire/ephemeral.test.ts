// The limits of the encoding of ephemeral messages, on a link, in a relay and on NATS.
import { test } from 'tap'
import { ephemeralLimits } from '../../../../../src/core/ephemeral/limits.js'
import type { EphemeralMessage } from '../../../../../src/core/peer-messages.js'
import { decodeBroadcast, encodeBroadcast } from '../../../../../src/server/cluster/jetstream/codec.js'
import { attempt, decode, encode } from '../../../../../src/server/cluster/wire/codec.js'
import { encodeEphemeral, parseEphemeral } from '../../../../../src/server/cluster/wire/ephemeral.js'
import { idOf } from '../mesh/support.js'

const message: EphemeralMessage = {
  ...{ tenant: 'main', channel: 'é', tail: '"n":"\xc3\xa9"}', attributes: ',"sender":"\xc3\xa9"', principal: 'änn' },
  ...{ producer: 'p-1', origin: 'node_A', sequence: 2 ** 52, serial: 9, ttlMs: 5000, ageMs: 7 },
}

test('messages arrive unchanged on each route', (t) => {
  const messages = [message, { ...message, tail: '\xff'.repeat(ephemeralLimits.maxMessageBytes), attributes: '' }]
  const direct = { type: 'ephemeral', messages } as const
  const relay = { type: 'relay', from: idOf(1), to: idOf(2), message: direct } as const
  const broadcast = { from: idOf(1), messages }
  t.strictSame(decode(encode(direct)), direct)
  t.strictSame(decode(encode(relay)), relay)
  t.strictSame(decodeBroadcast(encodeBroadcast(broadcast)), broadcast)
  t.end()
})

test('a list with a wrong layout or range is refused', (t) => {
  const good = encodeEphemeral([message])
  const withFields = (fields: Partial<EphemeralMessage>): Uint8Array => encodeEphemeral([{ ...message, ...fields }])
  const cases: readonly (readonly [bytes: Uint8Array, reason: string])[] = [
    [Buffer.concat([good, Buffer.of(0)]), 'bytes after the end'],
    [good.subarray(0, -1), 'cut off'],
    [good.subarray(0, -12), 'cut off'],
    [Buffer.of(2, 0), 'expected ephemeral messages'],
    [Buffer.of(3, 0x81, 0x80, 0x04), 'up to 65536'],
    [withFields({ tenant: '' }), 'empty'],
    [withFields({ channel: '' }), 'empty'],
    [withFields({ tenant: 'x'.repeat(258) }), 'up to 257'],
    [withFields({ channel: 'x'.repeat(257_001) }), 'up to 257000'],
    [withFields({ principal: 'x'.repeat(2 ** 20 + 1) }), `up to ${2 ** 20}`],
    [withFields({ producer: 'x'.repeat(65) }), 'up to 64'],
    [withFields({ producer: '"' }), 'expected a producer'],
    [withFields({ origin: 'short' }), 'expected an origin'],
    [withFields({ origin: 'quote"' }), 'expected an origin'],
    [withFields({ attributes: 'x'.repeat(4097) }), 'up to 4096'],
    [withFields({ tail: 'x'.repeat(ephemeralLimits.maxMessageBytes + 1) }), 'up to 65536'],
  ]
  for (const [bytes, reason] of cases)
    t.match(
      attempt(() => parseEphemeral(bytes)),
      { reason },
    )
  t.end()
})
