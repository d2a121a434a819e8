import { test } from 'tap'
import { FrameBatch, maxJoinedBytes } from '../../../../src/server/http/websocket/frame-batch.js'
import { encodeFrame } from '../../../../src/server/http/websocket/frames.js'

test('short frames share a WebSocket message up to the limit', (t) => {
  const batch = new FrameBatch(false, '|')
  const first = 'a'.repeat(maxJoinedBytes - 2)
  for (const text of [first, 'b', 'c', 'd']) batch.add(text)
  t.equal(batch.encodeFor(undefined).toString(), encodeFrame(`${first}|b`) + encodeFrame('c|d'))
  t.end()
})
