import type { UIMessageChunk } from 'ai'
import { test } from 'tap'
import { createPacker, createUnpacker } from '../../../../src/sdk/ai-sdk/deltas.js'

test('only a delta that continues its part without metadata becomes a string', (t) => {
  const text = (id: string, delta: string, more = {}) => ({ type: 'text-delta', id, delta, ...more })
  const input = (inputTextDelta: string) => ({ type: 'tool-input-delta', toolCallId: 'c', inputTextDelta })
  const chunks = [
    { type: 'start' },
    ...[text('1', 'a'), text('1', 'b'), text('2', 'c'), text('2', 'd', { providerMetadata: {} }), text('2', 'e')],
    ...[text('2', 'f', { type: 'reasoning-delta' }), text('2', 'g', { type: 'reasoning-delta' })],
    ...[input('h'), input('i')],
  ] as UIMessageChunk[]
  const packed = chunks.map(createPacker())
  t.strictSame(
    packed.filter((each) => typeof each === 'string'),
    ['b', 'e', 'g', 'i'],
  )
  t.strictSame(packed.map(createUnpacker()), chunks)
  t.throws(() => createUnpacker()('text'), /plain text/)
  t.end()
})
