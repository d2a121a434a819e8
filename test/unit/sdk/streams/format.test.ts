import { test } from 'tap'
import { type Chunk, maxStreamSize, Sequence } from '../../../../src/sdk/streams/format.js'
import { PendingChunks } from '../../../../src/sdk/streams/pending.js'
import { readerCases } from '../../../support/reader-cases.js'
import { fc } from '../../../support/seed.js'
import { joinTexts, textOf } from '../../../support/streams.js'

const chunk = fc.oneof(
  fc.string({ unit: 'grapheme', maxLength: 40 }),
  fc.record({ text: fc.string({ maxLength: 40 }) }, { noNullPrototype: true }),
)

test('messages hold all chunks in order, stay within their size, and never split a character', async (t) => {
  const maxSize = 40
  await fc.assert(
    fc.property(fc.array(fc.array(chunk)), (bursts) => {
      const pending = new PendingChunks()
      const messages: Chunk[][] = []
      const send = () => messages.push(JSON.parse(`[${pending.dequeue(maxSize)}]`))
      for (const burst of bursts) {
        for (const each of burst) pending.add(each)
        send()
      }
      while (pending.size > 0) send()
      const contentOf = (each: Chunk): string => (Array.isArray(each) ? each[1] : textOf([each]))
      const fits = (chunks: Chunk[]): boolean => Buffer.byteLength(JSON.stringify(chunks).slice(1, -1)) <= maxSize
      const sequence = new Sequence()
      const received = messages.flatMap((chunks, seq) => sequence.handleMessage({ writer: 'w', seq, chunks }) ?? [])
      const isWhole = JSON.stringify(joinTexts(received)) === JSON.stringify(joinTexts(bursts.flat()))
      return isWhole && messages.every(fits) && !messages.flat().some((each) => /\p{Cs}/u.test(contentOf(each)))
    }),
  )
  t.pass()
})

test('a chunk is a string or a JSON object, and later changes to an object are not sent', (t) => {
  const pending = new PendingChunks()
  for (const bad of [1, null, undefined, [], new Date(), new Uint8Array(1), new ArrayBuffer(1)])
    t.throws(() => pending.add(bad as Chunk), /a string or a JSON object/)
  const object = { n: 1 }
  for (const each of ['a', 'b', object]) pending.add(each)
  object.n++
  t.equal(pending.dequeue(100), '"ab",{"n":1}')
  t.end()
})

test('a reader assembles no object beyond the size of a stream', (t) => {
  const sequence = new Sequence()
  sequence.handleMessage({ writer: 'w', seq: 0, chunks: [['more', 'x'.repeat(maxStreamSize)]] })
  t.equal(sequence.outcome, undefined)
  sequence.handleMessage({ writer: 'w', seq: 1, chunks: [['more', 'x']] })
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
      if ('gap' in event) sequence.handleGap(event.gap)
      else chunks.push(...(sequence.handleMessage(event.message) ?? []))
    }
    t.strictSame([textOf(chunks), sequence.outcome ?? sequence.silence], [text, outcome])
    if (cause) t.match(sequence.createError('stream_incomplete', 'channel').message, cause)
    t.end()
  })
