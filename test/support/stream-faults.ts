// The property of resumable streams, on any cluster of processes: whatever breaks, a reader that ends normally has the
// whole text, and every other reader has a prefix and an error.
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { cancelStream, readStream, writeStream } from '../../src/sdk/streams/index.js'
import { readerLimits } from '../../src/sdk/streams/read.js'
import type { TestProcess } from './node-processes.js'
import { fc, seed } from './seed.js'
import { Reading, textOf } from './streams.js'
import { TcpProxy } from './tcp-proxy.js'
import { until } from './until.js'

/** The flags of each node. Channels that begin with `tight` lose their start. */
export const streamFlags = ['--channel-retention', 'tight:*=4', '--suspect-timeout', '3']

const roundMs = 1500
const publishTimeoutMs = Number.POSITIVE_INFINITY
const moment = fc.integer({ min: 0, max: roundMs })
const chunk = fc.oneof(fc.string({ unit: 'grapheme' }), fc.record({ n: fc.nat() }))

const stream = fc.record({
  chunks: fc.array(chunk, { minLength: 1, maxLength: 40, size: 'max' }),
  fate: fc.constantFrom('close', 'close', 'close', 'abort', 'cancel', 'die'),
  retention: fc.constantFrom('roomy', 'roomy', 'tight'),
  readers: fc.array(moment, { minLength: 2, maxLength: 2 }),
})

const round = fc.record({
  streams: fc.array(stream, { minLength: 30, maxLength: 30 }),
  cuts: fc.array(moment, { maxLength: 4 }),
  killMs: moment,
})

/** Each round kills one node, and the last one kills all. */
export const checkStreams = async (t: Test, nodes: readonly TestProcess[], rounds: number): Promise<void> => {
  const proxies = await Promise.all(nodes.map(() => TcpProxy.open(t)))
  for (const [i, proxy] of proxies.entries()) proxy.lay(nodes[i]?.port ?? 0)
  const servers = proxies.map(({ port }) => `http://127.0.0.1:${port}`)
  const client = (transport: 'ws' | 'sse' | 'poll' = 'ws') => {
    // An attempt keeps its default time limit, as in an application. After a cut, a request may get no response at all.
    const bus = connect({
      publishTimeoutMs,
      servers,
      transport,
      discover: false,
      backoff: { firstMs: 100, maxMs: 500 },
    })
    t.teardown(() => bus.close())
    return bus
  }
  const outcomes = new Set<string>()
  const plans = await fc.sample(round, { seed, numRuns: rounds })
  for (const [number, { streams, cuts, killMs }] of plans.entries()) {
    const [backend, doomed, clients] = [client(), client(), [client(), client('sse'), client('poll')]]
    const victims = number === rounds - 1 ? nodes : nodes.slice(number % nodes.length).slice(0, 1)
    const cases = streams.map((each, i) => ({ ...each, channel: `${each.retention}:${number}:${i}` }))
    const readings = cases.map((): Reading[] => [])
    const read = (i: number): void => {
      const bus = clients[i % clients.length] ?? backend
      readings[i]?.push(
        new Reading(readStream(bus, cases[i]?.channel ?? '', { startTimeoutMs: Number.POSITIVE_INFINITY })),
      )
    }
    const write = async ({ chunks, fate, channel }: (typeof cases)[number]): Promise<void> => {
      const writer = writeStream(fate === 'die' ? doomed : backend, channel, { mergeMs: 30 }).getWriter()
      for (const each of chunks) await writer.write(each).then(() => sleep(roundMs / chunks.length))
      if (fate === 'cancel') await cancelStream(client(), channel)
      else if (fate !== 'die') await writer[fate]()
    }
    const restart = async (node: TestProcess): Promise<void> => {
      await sleep(killMs).then(() => node.kill())
      node.start()
      await node.answers('/readyz', 200)
    }
    // A slow machine must not make a live writer look dead.
    Object.assign(readerLimits, { silenceMs: Number.POSITIVE_INFINITY, graceMs: 0 })
    await Promise.all([
      ...cases.map(write),
      ...cases.flatMap(({ readers }, i) => readers.map((ms) => sleep(ms).then(() => read(i)))),
      ...cuts.map((ms) => sleep(ms).then(() => proxies.map((proxy) => proxy.cut()))),
      ...victims.map(restart),
    ])
    await doomed.close()
    for (const i of cases.keys()) read(i)
    const mustEnd = (i: number): boolean =>
      victims.length === 1 && cases[i]?.fate === 'close' && cases[i].retention === 'roomy'
    await until('the whole streams', () => readings.every((all, i) => !mustEnd(i) || all.every((each) => each.outcome)))
    readerLimits.silenceMs = 0
    // A reader of a stream that all nodes have forgotten would wait for its start.
    const isOver = ({ outcome, chunks }: Reading): boolean => outcome !== undefined || chunks.length === 0
    await until('the other streams', () => readings.flat().every(isOver))
    await Promise.all([backend, ...clients].map((bus) => bus.close()))
    const wrong: unknown[] = []
    for (const [i, { chunks, fate, channel }] of cases.entries())
      for (const [text, outcome] of await Promise.all(readings[i]?.map(({ ended }) => ended) ?? [])) {
        outcomes.add(outcome)
        const isRight =
          outcome === 'done' ? fate === 'close' && text === textOf(chunks) : textOf(chunks).startsWith(text)
        if (!isRight || (mustEnd(i) && outcome !== 'done')) wrong.push({ channel, fate, text, outcome })
      }
    t.strictSame(wrong, [], `round ${number}`)
  }
  t.ok(outcomes.has('done') && outcomes.has('stream_abandoned'), `the readers saw ${[...outcomes].sort()}`)
}
