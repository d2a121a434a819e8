// Measures how long the history of a quiet channel takes behind a million messages of other channels.
import { setTimeout as sleep } from 'node:timers/promises'
import { connect as connectNats } from '@nats-io/transport-node'
import { type Test, test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { encodeBatch } from '../../src/server/cluster/jetstream/codec.js'
import { formatSubject } from '../../src/server/cluster/jetstream/streams.js'
import { startNats } from '../interop/jetstream/nats.js'
import { startProcess } from '../support/node-processes.js'
import { expectStatus } from '../support/request.js'
import { message } from '../support/single-node.js'

const total = 1_000_000
/** NATS drops a block of its file from memory after five seconds. Each measurement begins without them. */
const coldMs = 7000

/**
 * Writes to the stream as nodes do, which is much faster than through a node. `old` has 100 messages before all others,
 * and `spread` has 100 between them.
 */
const fill = async (url: string, batchSize: number): Promise<void> => {
  const nats = await connectNats({ servers: url })
  const dedupKey = { user: '', key: 'producer' }
  let seq = 1
  let number = 0
  const store = async (channels: readonly string[], text: unknown): Promise<void> => {
    const messages = channels.map((channel) => message(channel, text, { dedupKey, number: ++number }))
    const subject = formatSubject('carillon', 'main', channels.length === 1 ? channels[0] : undefined)
    const data = encodeBatch({ token: `fill${++seq}`, seen: Math.max(0, seq - 20), messages })
    if (seq % Math.ceil(500 / batchSize) === 0) await nats.request(subject, data, { timeout: 60_000 })
    else nats.publish(subject, data)
  }
  for (let n = 0; n < 100; n++) await store(['old'], n)
  for (let n = 0; n < total; n += batchSize) {
    if (n % (total / 100) === 0) await store(['spread'], n / (total / 100))
    const channels = Array.from({ length: batchSize }, (_, i) => `busy:${(n + i) % 1000}`)
    await store(channels, 'x'.repeat(50))
  }
  // A node that opens the tenant reads the minute before the last message. It shall find nothing else there.
  await nats.flush()
  await sleep(65_000)
  await store(['end'], 0)
  await nats.drain()
}

/** Prints the time of each read of a quiet channel, as a part of the time for reading the whole stream. */
const measure = async (t: Test, batchSize: number): Promise<void> => {
  const url = (await startNats(t))[0]?.url ?? ''
  const retention = ['--retention-seconds', '1', '--jetstream-retention-seconds', '3600']
  const start = async () => {
    const node = await startProcess(t, ['--jetstream', url, ...retention, '--jetstream-retention-bytes', '1GiB'])
    await node.answers('/readyz', 200)
    return node
  }
  const creator = await start()
  await expectStatus(creator.tryPublish())
  await creator.cli.kill()
  await fill(url, batchSize)
  const bus = connect({ servers: [`http://127.0.0.1:${(await start()).port}`] })
  t.teardown(() => bus.close())
  await bus.publish('opens', {})
  const time = async (read: () => Promise<void>): Promise<number> => {
    await sleep(coldMs)
    const startMs = performance.now()
    await read()
    return performance.now() - startMs
  }
  // This reads every message, and delivers none. With their delivery it would take several times as long.
  const wholeMs = await time(async () => void t.same((await bus.history({ patterns: ['none*'] })).messages, []))
  t.comment(`the whole stream: ${wholeMs.toFixed(0)} ms`)
  for (const channel of ['old', 'spread'])
    for (const [from, count] of Object.entries({ earliest: 100, 'last:50': 50 })) {
      const ms = await time(async () => {
        const { messages, gap } = await bus.history(channel, { from })
        const expected = Array.from({ length: count }, (_, i) => 100 - count + i)
        t.strictSame(
          messages.map(({ message }) => message['text']),
          expected,
        )
        t.equal(gap, undefined)
      })
      t.comment(`${from} of ${channel}: ${ms.toFixed(0)} ms, 1/${(wholeMs / ms).toFixed(1)} of the whole stream`)
    }
}

// NATS finds these messages by their subject, which should take at most 1/20 of the time for the whole stream.
test('behind single messages, the history of a quiet channel is complete', (t) => measure(t, 1))

test('behind batches for several channels, the history of a quiet channel is complete', (t) => measure(t, 100))
