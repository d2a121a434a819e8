// A link reads simple frames itself, and leaves all others to the `ws` library.

import { test } from 'tap'
import { createFrame, FrameSplitter, sizeOfFrame } from '../../../../../src/server/cluster/mesh/frames.js'
import { BufferedSocket } from '../../../../../src/server/runtime/socket-internals.js'
import { fc } from '../../../../support/seed.js'

const open = () => {
  const socket = new BufferedSocket()
  const splitter = new FrameSplitter(socket)
  const passedOn: Buffer[] = []
  socket.on('data', (part: Buffer) => passedOn.push(part))
  return { socket, splitter, passedOn }
}

const listen = (splitter: FrameSplitter, onMessage: (payload: Buffer) => void): void => {
  splitter.listener = { onInput: () => {}, onMessage: (bytes, start, end) => onMessage(bytes.subarray(start, end)) }
}

const sizes = fc.oneof(fc.integer({ min: 0, max: 130 }), fc.integer({ min: 65_530, max: 65_540 }))

test('however the input is divided, each frame arrives once and in order', async (t) => {
  const reads = fc.array(fc.oneof(fc.integer({ min: 1, max: 9 }), fc.integer({ min: 1, max: 70_000 })), {
    minLength: 1,
  })
  await fc.assert(
    fc.property(fc.array(sizes, { maxLength: 6 }), fc.boolean(), reads, (lengths, isMasked, readSizes) => {
      const input = Buffer.concat(lengths.map((length, i) => createFrame(Buffer.alloc(length, i + 1), isMasked)))
      const { splitter, passedOn: output } = open()
      listen(splitter, (payload) => output.push(createFrame(payload, isMasked)))
      const shared = Buffer.alloc(70_000)
      for (let at = 0, i = 0; at < input.length; i++) {
        const size = input.copy(shared, 0, at, at + (readSizes[i] ?? shared.length))
        splitter.onData(shared, size)
        shared.fill(0xff)
        at += size
      }
      const total = lengths.reduce((sum, length) => sum + sizeOfFrame(length, isMasked), 0)
      return Buffer.concat(output).equals(input) && total === input.length
    }),
  )
  t.pass('the frames are unchanged')
})

test('only a whole binary message without a real mask is read in place', (t) => {
  const cases = [
    ['unmasked', '8201 07', true],
    ['a mask of zeros', '8281 00000000 07', true],
    ['a mask', '8281 00000001 07', false],
    ['text', '8101 07', false],
    ['a fragment', '0201 07', false],
    ['a ping', '8901 07', false],
  ] as const
  for (const [name, text, isInPlace] of cases) {
    const frame = Buffer.from(text.replaceAll(' ', ''), 'hex')
    const { splitter, passedOn } = open()
    const messages: string[] = []
    listen(splitter, (payload) => messages.push(payload.toString('hex')))
    splitter.onData(frame, frame.length)
    t.strictSame([messages, passedOn], isInPlace ? [['07'], []] : [[], [frame]], name)
  }
  t.end()
})

test('a socket whose first frame may have begun stays a stream', (t) => {
  const socket = new BufferedSocket()
  socket.unshift(Buffer.from([0x82]))
  new FrameSplitter(socket)
  t.equal(socket.receiver, undefined)
  t.type(open().socket.receiver, FrameSplitter)
  t.end()
})
