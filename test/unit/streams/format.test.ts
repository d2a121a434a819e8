import { test } from 'tap'
import { createUnpacker, pack, type UiChunk } from '../../../src/ai-sdk/deltas.js'
import { type Chunk, Sequence, streamSizeMax } from '../../../src/streams/format.js'
import { PendingChunks } from '../../../src/streams/pending.js'
import { readerCases } from '../../support/reader-cases.js'
import { fc } from '../../support/seed.js'
import { joinTexts, textOf } from '../../support/streams.js'

const chunk = fc.oneof(fc.string({ unit: 'grapheme' }), fc.record({ text: fc.string() }, { noNullPrototype: true }))

test('messages hold all chunks in order, stay within their size, and never split a character', (t) => {
  const sizeMax = 12
  fc.assert(
    fc.property(fc.array(fc.array(chunk)), (bursts) => {
      const pending = new PendingChunks()
      const messages: Chunk[][] = []
      const send = () => messages.push(JSON.parse(`[${pending.take(sizeMax)}]`))
      for (const burst of bursts) {
        for (const each of burst) pending.add(each)
        send()
      }
      while (pending.size > 0) send()
      const contentOf = (each: Chunk): string => (Array.isArray(each) ? each[1] : textOf([each]))
      const fits = (chunks: Chunk[]): boolean => chunks.map(contentOf).join('').length <= sizeMax
      const sequence = new Sequence()
      const received = messages.flatMap((chunks, seq) => sequence.take({ writer: 'w', seq, chunks }) ?? [])
      const isWhole = JSON.stringify(joinTexts(received)) === JSON.stringify(joinTexts(bursts.flat()))
      return isWhole && messages.every(fits) && !messages.flat().some((each) => /\p{Cs}/u.test(contentOf(each)))
    }),
  )
  t.end()
})

test('a chunk is a string or a JSON object, and later changes to an object are not sent', (t) => {
  const pending = new PendingChunks()
  for (const bad of [1, null, undefined, [], new Date(), new Uint8Array(1), new ArrayBuffer(1)])
    t.throws(() => pending.add(bad as Chunk), /a string or a JSON object/)
  const object = { n: 1 }
  for (const each of ['a', 'b', object]) pending.add(each)
  object.n++
  t.equal(pending.take(100), '"ab",{"n":1}')
  t.end()
})

test('a reader assembles no object beyond the size of a stream', (t) => {
  const sequence = new Sequence()
  sequence.take({ writer: 'w', seq: 0, chunks: [['more', 'x'.repeat(streamSizeMax)]] })
  t.equal(sequence.outcome, undefined)
  sequence.take({ writer: 'w', seq: 1, chunks: [['more', 'x']] })
  t.equal(sequence.outcome, 'stream_too_large')
  t.end()
})

// test/interop/python/reader-cases.test.ts runs the same cases with the reader of the Python client.
for (const { title, events, text, outcome, cause } of readerCases)
  test(title, (t) => {
    const sequence = new Sequence()
    const chunks: Chunk[] = []
    for (const event of events) {
      if (sequence.outcome) break
      if ('gap' in event) sequence.takeGap(event.gap)
      else chunks.push(...(sequence.take(event.message) ?? []))
    }
    t.strictSame([textOf(chunks), sequence.outcome ?? sequence.silence], [text, outcome])
    if (cause) t.match(sequence.createError('stream_incomplete', 'channel').message, cause)
    t.end()
  })

const packAll = async (chunks: readonly UiChunk[]): Promise<(UiChunk | string)[]> => {
  const packed: (UiChunk | string)[] = []
  for await (const each of new ReadableStream<UiChunk>({
    start(controller) {
      for (const each of chunks) controller.enqueue(each)
      controller.close()
    },
  }).pipeThrough(pack('m')))
    packed.push(each)
  return packed
}

test('only a delta that continues its part without metadata becomes a string', async (t) => {
  const text = (id: string, delta: string, more = {}) => ({ type: 'text-delta', id, delta, ...more })
  const input = (inputTextDelta: string) => ({ type: 'tool-input-delta', toolCallId: 'c', inputTextDelta })
  const chunks = [
    { type: 'start', messageId: 'own' },
    ...[text('1', 'a'), text('1', 'b'), text('2', 'c'), text('2', 'd', { providerMetadata: {} }), text('2', 'e')],
    ...[text('2', 'f', { type: 'reasoning-delta' }), text('2', 'g', { type: 'reasoning-delta' })],
    ...[input('h'), input('i')],
  ]
  const packed = await packAll(chunks)
  t.strictSame(
    packed.filter((each) => typeof each === 'string'),
    ['b', 'e', 'g', 'i'],
  )
  t.strictSame(packed.map(createUnpacker()), chunks)
  t.throws(() => createUnpacker()('text'), /plain text/)
})

test('a packed stream begins with a start that names its message', async (t) => {
  const start = { type: 'start', messageId: 'm' }
  const later = { type: 'start', messageId: 'other' }
  t.strictSame(await packAll([{ type: 'start' }, later]), [start, { type: 'start', messageId: undefined }])
  t.strictSame(await packAll([{ type: 'finish' }]), [start, { type: 'finish' }])
})
