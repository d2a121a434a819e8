// Resumable streams through the client library and a real node.
import { type Test, test } from 'tap'
import type { TokenClaims } from '../../../../src/index.js'
import { cancelStream, readStream, writeStream } from '../../../../src/sdk/streams/index.js'
import { clientAt, jwtSecret } from '../../../support/kinds-of-nodes.js'
import { Reading } from '../../../support/streams.js'
import { embed, startNode, type TestOptions } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const all = ['response:*', 'cancel:*']

const setUp = async (t: Test, options: TestOptions = {}) => {
  const { url } = await startNode(t, { auth: 'jwt', jwtSecret, ...options })
  const client = (claims: TokenClaims) => clientAt(t, { name: '', url, transport: 'ws' }, claims)
  const backend = () => client({ sub: 'backend', publish: all, subscribe: all, patterns: true })
  const ann = client({ sub: 'ann', subscribe: 'response:ann:*' })
  return { client, backend, bus: backend(), ann, read: (channel: string) => new Reading(readStream(ann, channel)) }
}

test('one client writes 5,000 streams in shared requests, and refused ones fail alone', async (t) => {
  const { bus, read } = await setUp(t, { maxMessageBytes: 4000 })
  const [subscriptions, flushes] = [t.capture(bus, 'subscribe', bus.subscribe), new Set<number>()]
  let turn = 0
  const { publishText } = bus
  t.capture(bus, 'publishText', (...args: Parameters<typeof publishText>) => {
    if (!flushes.has(turn)) setImmediate(() => turn++)
    flushes.add(turn)
    return publishText.apply(bus, args)
  })
  const channels = Array.from({ length: 5000 }, (_, i) => (i === 7 ? 'forbidden' : `response:ann:${i}`))
  const writers = channels.map((channel) => writeStream(bus, channel).getWriter())
  const results = await Promise.allSettled(
    writers.map(async (writer, i) => {
      for (const chunk of ['a', i === 9 ? '\0'.repeat(1000) : 'b', `${i}`]) await writer.write(chunk)
      await writer.close()
    }),
  )
  const failed = results.flatMap((result, i) => (result.status === 'rejected' ? `${i} ${result.reason.code}` : []))
  t.strictSame(failed, ['7 forbidden', '9 too_large'])
  t.strictSame([subscriptions().length, flushes.size < 10], [1, true])
  for (const i of [0, 8, 4999]) t.strictSame(await read(`response:ann:${i}`).ended, [`ab${i}`, 'done'])
})

test('readers learn of a refused message, also if it was the last, and get nothing that came after it', async (t) => {
  const { bus, read } = await setUp(t, { maxMessageBytes: 1024 })
  for (const size of [2000, 20_000]) {
    const writer = writeStream(bus, `response:ann:${size}`, { mergeMs: 1000 }).getWriter()
    for (const chunk of ['a', { text: 'x'.repeat(size) }, 'b']) await writer.write(chunk)
    await t.rejects(size === 2000 ? writer.close() : writer.closed, { code: 'too_large' })
    t.match(await read(`response:ann:${size}`).ended, [/^a$/, size === 2000 ? /aborted/ : /aborted|incomplete/])
  }
})

test('another process cancels a stream, also before it begins, and late readers get the text so far', async (t) => {
  const { bus, backend, read } = await setUp(t)
  const stream = writeStream(bus, 'response:ann:1')
  const writer = stream.getWriter()
  const reading = read('response:ann:1')
  await writer.write('so far')
  await until('the first chunk', () => reading.text !== '')
  for (const id of [2, 1]) await cancelStream(backend(), `response:ann:${id}`)
  await t.rejects(writer.closed, { name: 'StreamError', code: 'stream_cancelled' })
  t.match(stream.signal.reason, { code: 'stream_cancelled' })
  for (const each of [reading, read('response:ann:1')]) t.strictSame(await each.ended, ['so far', 'stream_cancelled'])
  await t.rejects(writeStream(backend(), 'response:ann:2').getWriter().closed, { code: 'stream_cancelled' })
})

test('a writer that may not learn of cancellations fails with advice, unless it opts out', async (t) => {
  const { client, read } = await setUp(t)
  const bus = client({ sub: 'ann', publish: 'response:ann:*' })
  for (const id of [1, 2])
    await t.rejects(writeStream(bus, `response:ann:${id}`).close(), {
      code: 'forbidden',
      message: /cancellable: false/,
    })
  await writeStream(bus, 'response:ann:3', { cancellable: false }).close()
  t.strictSame(await read('response:ann:3').ended, ['', 'done'])
})

test('a reader fails if it is forbidden, aborted or closed, if the start is evicted, or if nothing begins', async (t) => {
  const { bus, ann, read } = await setUp(t, { retentionCount: 2 })
  const writer = writeStream(bus, 'response:ann:long').getWriter()
  await writer.write('x'.repeat(50_000))
  await writer.close()
  t.strictSame(await read('response:ann:long').ended, ['', 'stream_incomplete'])
  t.strictSame(await read('response:bo:1').ended, ['', 'forbidden'])
  const wait = (options: object) => new Reading(readStream(ann, 'response:ann:none', options)).ended
  t.strictSame(await wait({ startTimeoutMs: 1 }), ['', 'stream_not_found'])
  const aborter = new AbortController()
  const aborted = wait({ signal: aborter.signal })
  await ann.history('response:ann:none')
  aborter.abort()
  for (const each of [aborted, wait({ signal: aborter.signal })]) t.strictSame(await each, ['', 'AbortError'])
  const waiting = wait({})
  await ann.history('response:ann:none')
  await ann.close()
  t.strictSame(await waiting, ['', 'closed'])
})

test('an embedded node carries a large stream, also where streams cannot be iterated', async (t) => {
  const node = await embed(t)
  const iterator = Object.getOwnPropertyDescriptor(ReadableStream.prototype, Symbol.asyncIterator) ?? {}
  Reflect.deleteProperty(ReadableStream.prototype, Symbol.asyncIterator)
  const reading = new Reading(readStream(node, 'a'))
  Object.defineProperty(ReadableStream.prototype, Symbol.asyncIterator, iterator)
  const text = 'a🔔'.repeat(200_000)
  await new Blob([text]).stream().pipeThrough(new TextDecoderStream()).pipeTo(writeStream(node, 'a'))
  t.ok((await reading.ended).join() === `${text},done`)
})
