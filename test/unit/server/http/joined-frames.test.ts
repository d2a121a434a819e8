import { test } from 'tap'
import { FrameBatch, maxJoinedBytes } from '../../../../src/server/http/websocket/frame-batch.js'
import { encodeFrame } from '../../../../src/server/http/websocket/frames.js'

test('short frames share a WebSocket message up to the limit', (t) => {
  const batch = new FrameBatch(true)
  const first = 'a'.repeat(maxJoinedBytes - 2)
  for (const text of [first, 'b', 'c', 'd']) batch.add(text)
  t.equal(batch.encodeFor(undefined).toString(), encodeFrame(`${first}\x1eb`) + encodeFrame('c\x1ed'))
  t.end()
})

test('binary frames are joined without a separator, and never with text frames', (t) => {
  const batch = new FrameBatch(true)
  for (const frame of ['a', 'B', 'C', 'd']) batch.add(frame, frame < 'a')
  t.equal(batch.encodeFor(undefined).toString(), encodeFrame('a') + encodeFrame('BC', true) + encodeFrame('d'))
  t.end()
})
