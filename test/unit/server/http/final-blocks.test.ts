// A compressed message may go on after a block that is marked as final (RFC 7692, section 7.2.1).
import { deflateRawSync } from 'node:zlib'
import { test } from 'tap'
import { inflate, inflateLimits } from '../../../../src/server/http/websocket/deflate.js'

const text = Buffer.from('a text that repeats, ')

/** Returns a payload with this many final blocks, of which the later ones refer to the first. */
const createPayload = (count: number): Buffer => {
  const later = Array(count - 1).fill(deflateRawSync(text, { dictionary: text }))
  return Buffer.concat([deflateRawSync(text), ...later, Buffer.of(0)])
}

test('the blocks after a final one are inflated, within the limits', (t) => {
  const { maxFinalBlocks } = inflateLimits
  t.equal(`${inflate(createPayload(maxFinalBlocks), 1000)}`, `${text}`.repeat(maxFinalBlocks))
  t.equal(inflate(createPayload(maxFinalBlocks + 1), 1000), 'invalid')
  t.equal(`${inflate(createPayload(2), 2 * text.length)}`, `${text}${text}`)
  t.equal(inflate(createPayload(2), 2 * text.length - 1), 'too_large')
  t.equal(inflate(Buffer.concat([deflateRawSync(text), deflateRawSync('x')]), text.length), 'too_large')
  t.end()
})
