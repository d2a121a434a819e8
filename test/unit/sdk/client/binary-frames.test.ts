// The binary frames of the client: what it reads from a node's encoder, and when it sends a repeat.
import { test } from 'tap'
import { binaryMark } from '../../../../src/core/log/record.js'
import { readBinaryFrames } from '../../../../src/sdk/client/core/binary-frames.js'
import { decodeUtf8, encodeUtf8 } from '../../../../src/sdk/client/core/bytes.js'
import { EphemeralSender } from '../../../../src/sdk/client/core/ephemeral.js'
import { parseFrame, splitFrames } from '../../../../src/sdk/client/core/event.js'
import { Network, type SendEffect } from '../../../../src/sdk/client/core/network.js'
import { withDefaults } from '../../../../src/sdk/client/core/options.js'
import { Outbox, PublishCall } from '../../../../src/sdk/client/core/outbox.js'
import { Tokens } from '../../../../src/sdk/client/core/tokens.js'
import { FrameBatch } from '../../../../src/server/http/websocket/frame-batch.js'
import { addEphemeralFrame } from '../../../../src/server/protocols/native/binary-frames.js'
import { compare } from '../../../support/compare.js'
import { fc } from '../../../support/seed.js'

const ignore = (): void => {}

const encodePosition = (vehicle: number): Uint8Array => {
  const batch = new FrameBatch()
  const message = { channel: `pos:3:${vehicle}`, producer: 'p'.repeat(12), sequence: 9999, ttlMs: 30_000 }
  addEphemeralFrame(batch, 0, { ...message, tail: binaryMark + 'x'.repeat(13) }, undefined)
  return new Uint8Array(Buffer.from(batch.encodeFor(undefined).toString(), 'latin1'))
}

test('text survives UTF-8', async (t) => {
  await fc.assert(
    fc.property(fc.string({ unit: 'binary' }), (text) => {
      const bytes = encodeUtf8(text)
      return bytes === Buffer.from(text).toString('latin1') && decodeUtf8(bytes) === text
    }),
  )
  t.equal(decodeUtf8('%41'), '%41')
})

test('a position of 13 bytes takes at most 48, even if its channel and sender are new', (t) => {
  compare(t, encodePosition(12_345).length, '<=', 48)
  t.end()
})

test('a frame that is cut short, or has invalid base64, is not from a node', (t) => {
  const frame = encodePosition(1).subarray(2)
  t.match(readBinaryFrames(frame), [{ sequence: 9999, ttlMs: 30_000, payload: { length: 13 } }])
  for (let length = 1; length < frame.length; length++) t.strictSame(splitFrames([frame.subarray(0, length)]), [''])
  t.equal(parseFrame('{"type":"message","binary":true,"message":{"message_id":"1","base64":"?"}}'), undefined)
  t.end()
})

test('no repeat follows a dropped frame, a request, or a frame on another socket', (t) => {
  const network = new Network({ ...withDefaults({ servers: ['http://a'] }), hasBinaryFrames: true }, Math.random)
  const tokens = new Tokens(network)
  const createId = (): string => 'i'.repeat(16)
  const sender = new EphemeralSender(network, tokens, new Outbox(network, tokens, createId, ignore), createId, ignore)
  const open = () => ({
    server: 'http://a',
    exchange: network.connect({ server: 'http://a', token: '' }, '/', { onFailure: ignore }),
  })
  const send = (socket: ReturnType<typeof open> | undefined): SendEffect => {
    sender.add(new PublishCall('a', '{}', { ephemeral: true }, ignore, ignore), socket)
    return network.effects.findLast(({ type }) => type === 'send') as SendEffect
  }

  const [first, second] = [open(), open()]
  t.notOk(send(first).bytes)
  const repeat = send(first)
  t.strictSame(repeat.bytes, new Uint8Array(Buffer.from('\x01{}')))
  repeat.isDropped = true
  t.notOk(send(first).bytes)
  send(undefined)
  t.notOk(send(first).bytes)
  t.notOk(send(second).bytes)
  t.ok(send(second).bytes)
  sender.onErrorFrame({ id: '0', error: { code: 'forbidden', message: '' } }, second)
  t.notOk(send(second).bytes, 'nor the retry of a refused message')
  t.end()
})
