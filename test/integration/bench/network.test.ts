// The sockets and subscribers of the load generator, against real nodes.
import { connect, createServer } from 'node:net'
import { type Test, test } from 'tap'
import { clock, createFaultCounts, createMessage, SequenceCheck } from '../../../bench/message.js'
import { createNetwork, type RequestFailure } from '../../../bench/network.js'
import { type BenchTransport, transports } from '../../../bench/plan.js'
import { type BenchSubscriber, MinimalSubscriber, measureReconnect, subscribeWith } from '../../../bench/subscriber.js'
import { Client } from '../../../src/sdk/client/client.js'
import { connect as connectClient } from '../../../src/sdk/client/index.js'
import { startNode, startNodes } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'

/** Subscribes with every transport of the minimal client and of the library. */
const subscribeAll = async (t: Test, servers: readonly string[]) => {
  const faults = createFaultCounts()
  const troubles: RequestFailure[] = []
  const open = createNetwork((trouble) => troubles.push(trouble))
  const terms = () => ({ channels: ['a'], check: new SequenceCheck([0], faults), onMessage: () => {} })
  const minimal = (transport: BenchTransport): BenchSubscriber =>
    new MinimalSubscriber({ open, servers, tenant: 'main', transport, token: undefined, from: 'now' }, terms())
  const library = (transport: 'ws' | 'sse' | 'poll'): BenchSubscriber =>
    subscribeWith(new Client({ ...unhurried, servers, transport }, open, servers[0]), terms())
  const subscribers = [...transports.map(minimal), ...(['ws', 'sse', 'poll'] as const).map(library)]
  t.teardown(() => {
    for (const subscriber of subscribers) subscriber.close()
  })
  await Promise.all(subscribers.map(({ ready }) => ready))
  const received = (count: number) =>
    until(`${count} messages`, () => subscribers.every(({ check }) => check.isComplete([count])))
  return { faults, troubles, received, subscribers }
}

const publish = async (url: string, n: number, size = 200): Promise<void> => {
  await using client = connectClient({ ...unhurried, servers: [url] })
  await client.publish('a', createMessage([0, n, 0], size))
}

/** Returns the URL of a proxy that passes the first kilobytes of each connection's responses on in tiny pieces. */
const startSplitter = async (t: Test, url: string): Promise<string> => {
  const server = createServer({ noDelay: true }, async (near) => {
    const far = connect(Number(new URL(url).port), '127.0.0.1')
    near.on('error', () => {}).on('close', () => far.destroy())
    near.pipe(far)
    let passed = 0
    try {
      for await (const chunk of far as AsyncIterable<Buffer>)
        for (let at = 0; at < chunk.length;) {
          const piece = chunk.subarray(at, at + (passed < 3000 ? 1 + (passed % 3) : 5000))
          near.write(piece)
          at += piece.length
          passed += piece.length
          await new Promise(setImmediate)
        }
    } catch {
      // The subscriber has left.
    }
    near.destroy()
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => void server.close())
  return `http://127.0.0.1:${(server.address() as { port: number }).port}`
}

test('all transports read messages of all sizes, however the bytes are split', async (t) => {
  const { url } = await startNode(t)
  const { faults, troubles, received } = await subscribeAll(t, [await startSplitter(t, url)])
  for (const [i, size] of [80, 200, 70_000].entries()) await publish(url, i + 1, size)
  await received(3)
  t.strictSame({ faults, troubles }, { faults: createFaultCounts(), troubles: [] })
})

test('all transports continue at another node, without a loss', async (t) => {
  const [first, second] = await startNodes(t, 3)
  if (!first || !second) throw new Error('there are two nodes')
  const { faults, received, subscribers } = await subscribeAll(t, [first.url, second.url])
  await publish(second.url, 1)
  const kill = { server: first.url, at: clock() }
  await first.close()
  const listReconnects = () => subscribers.flatMap((subscriber) => measureReconnect(subscriber, kill))
  await until('all are subscribed again, even without a new message', () => listReconnects().every(Number.isFinite))
  t.equal(listReconnects().length, subscribers.length)
  await publish(second.url, 2)
  await received(2)
  t.strictSame(faults, createFaultCounts())
})
