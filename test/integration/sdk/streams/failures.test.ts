// Large objects, used channels and dead writers, through the client library and a real node.
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { maxStreamSize } from '../../../../src/sdk/streams/format.js'
import { type Chunk, readStream, writeStream } from '../../../../src/sdk/streams/index.js'
import { readerLimits } from '../../../../src/sdk/streams/read.js'
import { Reading } from '../../../support/streams.js'
import { startNode } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const setUp = async (t: Test) => {
  const { url } = await startNode(t)
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  const write = async (channel: string, ...chunks: Chunk[]): Promise<void> => {
    const writer = writeStream(bus, channel).getWriter()
    for (const chunk of chunks) await writer.write(chunk)
    await writer.close()
  }
  return { bus, write, read: (channel: string) => new Reading(readStream(bus, channel)) }
}

test('an image of 5 MB and a deeply nested object arrive', async (t) => {
  const { write, read } = await setUp(t)
  const image = { url: Buffer.alloc(5_000_000, 'image').toString('base64') }
  const deep = JSON.parse(`${'{"a":'.repeat(70)}1${'}'.repeat(70)}`)
  const chunks = ['before', image, deep, 'after']
  await write('a', ...chunks)
  const reading = read('a')
  await reading.ended
  t.equal(reading.outcome, 'done')
  t.ok(JSON.stringify(reading.chunks) === JSON.stringify(chunks))
})

test('a stream that grows too large fails its writer and its readers with that cause', async (t) => {
  const { write, read } = await setUp(t)
  await t.rejects(write('a', 'text', { data: 'x'.repeat(maxStreamSize - 12) }), { code: 'stream_too_large' })
  t.strictSame(await read('a').ended, ['text', 'stream_too_large'])
})

test('a writer fails on a channel that another writer has used, even if that stream is gone', async (t) => {
  const { bus, write, read } = await setUp(t)
  await write('a', 'first')
  await t.rejects(write('a', 'second'), { code: 'stream_channel_used' })
  t.strictSame(await read('a').ended, ['first', 'done'])

  const open = writeStream(bus, 'a')
  await open.getWriter().write('third')
  await until('the open writer fails', () => open.signal.aborted)

  await bus.purge({ channels: 'a' })
  await t.rejects(write('a', 'fourth'), { code: 'stream_channel_used' })
  t.strictSame(await read('a').ended, ['', 'stream_incomplete'])
})

test('a writer goes on if its own start is purged before its lookup, or if the lookup fails', async (t) => {
  const { bus, write } = await setUp(t)
  const history = bus.history.bind(bus)
  const purgeFirst = async (channel: string) => {
    await bus.purge({ channels: channel })
    return history(channel)
  }
  Object.assign(bus, { history: purgeFirst })
  await t.resolves(write('a', 'text'))
  Object.assign(bus, { history: () => Promise.reject(new Error('no node responds')) })
  await t.resolves(write('b', 'text'))
})

test("a reader asks for the age of a quiet replay, and reports a dead writer by the node's clock", async (t) => {
  const { bus, read } = await setUp(t)
  const limits = { ...readerLimits }
  t.teardown(() => void Object.assign(readerLimits, limits))
  Object.assign(readerLimits, { silenceMs: 2000, quietMs: 10, checkMs: 10 })
  await bus.publish('a', { writer: 'w', seq: 0, chunks: ['half'] })
  await sleep(readerLimits.silenceMs + 100)

  const lookups = t.capture(bus, 'history', bus.history)
  t.strictSame(await read('a').ended, ['half', 'stream_abandoned'])
  t.match(lookups()[0]?.args, ['a', { from: 'last:2s' }])
})
