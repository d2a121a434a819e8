// One long-lived message in every batch of 1,000 must not retain the memory of its batch. Such messages are last values
// and messages of quiet channels in turn, and all stay until the end.
//
// The memory that a node *holds* is its heap and its buffers after a full garbage collection, less those of the empty
// node. V8 measures it, so a bug in the node's own accounts cannot hide a leak. The *retained* bytes are computed
// from what was published, as `--retention-bytes` counts them: the payload and 200 bytes for each message.
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { heapOption } from '../../src/server/runtime/supervised-process.js'
import { compare } from '../support/compare.js'
import { Inspector, inspectOption } from '../support/inspector.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { ask, expectStatus, hangUp } from '../support/request.js'
import { chooseMinutes } from './form.js'

const minutes = chooseMinutes(1.5)
const batchesPerMinute = 600
const channels = 100
const retentionCount = 2000
const payloadBytes = 200
const overheadBytes = 200
/** What one more long-lived message may add, with its channel. The payloads of its batch are a hundred times that. */
const longLivedBytes = 2000

const message = { text: 'x'.repeat(payloadBytes - '{"text":""}'.length) }
const shortLived = Array.from({ length: 999 }, (_, i) => ({ channel: `busy:${i % channels}`, message }))

const createBatch = (n: number): readonly object[] =>
  shortLived.toSpliced(n % 1000, 0, { channel: n % 2 === 0 ? `value:${n}` : `quiet:${n % channels}`, message })

const inMib = (bytes: number): string => (bytes / 2 ** 20).toFixed(1)

/** Measures the empty node, and returns a function that checks its memory after a number of batches. */
const watch = async (t: Test, node: TestProcess): Promise<(batches: number) => Promise<void>> => {
  const inspector = await Inspector.attach(t, node)
  const empty = await inspector.memory()
  t.comment(`${node.name}, empty, in MiB: resident ${inMib(empty.rss)}, held ${inMib(empty.heapUsed + empty.external)}`)
  let first: { readonly batches: number; readonly held: number; readonly rss: number } | undefined
  return async (batches) => {
    const { heapUsed, external, rss } = await inspector.memory()
    const held = heapUsed + external - empty.heapUsed - empty.external
    const messages = channels * retentionCount + batches
    const [payloads, retained] = [messages * payloadBytes, messages * (payloadBytes + overheadBytes)]
    const reported = (await node.status())?.gauges['retained_bytes'] ?? 0
    const figures = Object.entries({
      resident: rss,
      heap: heapUsed,
      buffers: external,
      held,
      retained,
      reported,
      payloads,
    })
    t.comment(`${node.name}, in MiB: ${figures.map(([name, bytes]) => `${name} ${inMib(bytes)}`).join(', ')}`)
    const ratios = `${(held / retained).toFixed(2)} of the retained bytes, ${(held / payloads).toFixed(2)} of the payloads`
    compare(t, held, '<=', 1.5 * retained, `it holds ${ratios}`)
    first ??= { batches, held, rss }
    const added = (batches - first.batches) * longLivedBytes
    compare(t, held, '<=', 1.1 * first.held + added, 'the held memory is flat')
    compare(t, rss, '<=', 1.3 * first.rss + added, 'the resident memory is flat')
  }
}

test('long-lived messages do not keep their batches in memory', async (t) => {
  const retention = ['--retention-seconds', '24h', '--retention-count', `${retentionCount}`]
  const flags = [...retention, '--channel-retention', 'value:*=newest:30d']
  const cluster = await ProcessCluster.launch(3, flags, [], { NODE_OPTIONS: `${heapOption} ${inspectOption}` })
  t.teardown(() => cluster.stop())
  t.teardown(hangUp)
  const checks = await Promise.all(cluster.nodes.map((node) => watch(t, node)))
  const startMs = performance.now()
  let batches = 0
  for (let minute = 1; minute <= Math.ceil(minutes); minute++) {
    for (; batches < Math.min(minute, minutes) * batchesPerMinute; batches++) {
      await sleep(Math.max(0, startMs + (60_000 * batches) / batchesPerMinute - performance.now()))
      const url = cluster.urls[batches % cluster.urls.length] ?? ''
      await expectStatus(ask(url, 'POST', '/main/bus/publish', { messages: createBatch(batches) }))
    }
    t.comment(`minute ${minute}: ${batches} batches`)
    for (const check of checks) await check(batches)
  }
  for (const url of cluster.urls) {
    const bus = connect({ servers: [url], discover: false })
    const { messages } = await bus.history({ patterns: ['value:*', 'quiet:*'] })
    await bus.close()
    t.equal(messages.filter((each) => each.message['text'] === message.text).length, batches, 'all are still retained')
  }
})
