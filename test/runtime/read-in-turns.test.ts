import { once } from 'node:events'
import { Readable } from 'node:stream'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { test } from 'tap'
import { readInTurns } from '../../src/runtime/node-internals/read-in-turns.js'
import { WorkQueue } from '../../src/runtime/work-queue.js'

const input = Buffer.from(Array.from({ length: 100_000 }, (_, i) => i % 251))

/** Returns a flowing stream whose turns have no time, and the chunks that it has emitted. */
const open = async (): Promise<{ stream: Readable; chunks: Buffer[] }> => {
  const stream = new Readable({ read: () => {} })
  const chunks: Buffer[] = []
  readInTurns(stream, new WorkQueue({ turnMs: 0 }))
  stream.on('data', (chunk) => chunks.push(chunk))
  await nextTurn()
  return { stream, chunks }
}

test('a small request in two parts never waits', async (t) => {
  const { stream, chunks } = await open()
  for (let i = 1; i <= 5; i++) {
    t.ok(stream.push(input.subarray(0, 400)) && stream.push(input.subarray(0, 400)))
    t.equal(chunks.length, 2 * i)
    await nextTurn()
  }
})

test('much input takes several turns, and arrives whole before the end', async (t) => {
  for (const size of [32, input.length]) {
    const { stream, chunks } = await open()
    let hasRoom = true
    for (let at = 0; at < input.length; at += size) hasRoom = stream.push(input.subarray(at, at + size))
    t.same([Buffer.concat(chunks).length, hasRoom], [size <= 1024 ? 1024 : 0, false])
    stream.push(null)
    await once(stream, 'end')
    t.ok(Buffer.concat(chunks).equals(input))
  }
})

test('a paused stream emits nothing until it is resumed', async (t) => {
  const { stream, chunks } = await open()
  stream.push(input)
  stream.pause().push(null)
  await nextTurn()
  t.equal(chunks.length, 0)
  await once(stream.resume(), 'end')
  t.ok(Buffer.concat(chunks).equals(input))
})
