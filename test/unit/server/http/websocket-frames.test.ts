// Browsers close a WebSocket whose frame has a longer header than it needs (RFC 6455, section 5.2).
import { test } from 'tap'
import { encodeFrameHead } from '../../../../src/server/runtime/frame-head.js'

test('a frame has the shortest header that holds its length', (t) => {
  const heads = [125, 126, 65_535, 65_536].map((bytes) => Buffer.from(encodeFrameHead(bytes), 'latin1').toString('hex'))
  t.strictSame(heads, ['817d', '817e007e', '817effff', '817f0000000000010000'])
  t.end()
})
