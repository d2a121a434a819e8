// Traces through two nodes, as the exporters of the real OpenTelemetry SDKs see them.
import { SpanKind, SpanStatusCode, trace } from '@opentelemetry/api'
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from '@opentelemetry/sdk-trace-node'
import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import '../../../src/sdk/client/opentelemetry.js'
import { fromRoot } from '../../support/paths.js'
import { embed, secret, startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { clients, pythons, run, runCases, source } from './python.js'

const exporter = new InMemorySpanExporter()
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register()
const tracer = trace.getTracer('test')
const unsampled = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-00`

const inRequest = <T>(work: () => Promise<T>): Promise<T> =>
  tracer.startActiveSpan('request', (span) => work().finally(() => span.end()))

const findSpan = (name: string) => until(name, () => exporter.getFinishedSpans().find((span) => span.name === name))

const connectToTwoNodes = async (t: Test) => {
  exporter.reset()
  const nodes = await startNodes(t, 2)
  const open = (i: number) => {
    const bus = connect({ servers: [nodes[i]?.url ?? ''], discover: false, onError: () => {} })
    t.teardown(() => bus.close())
    return bus
  }
  return [open(0), open(1)] as const
}

test('a handler runs in a consumer span that is linked to the producer span', async (t) => {
  const [publisher, subscriber] = await connectToTwoNodes(t)
  await subscriber.subscribe('orders', async () => {
    await new Promise(setImmediate)
    tracer.startSpan('query').end()
    throw new RangeError('no stock')
  }).ready
  const { id } = await inRequest(() => publisher.publish('orders', {}, { key: 'k' }))
  const [producer, consumer] = [await findSpan('send orders'), await findSpan('process orders')]
  const { traceId, spanId } = producer.spanContext()
  const common = { 'messaging.system': 'carillon', 'messaging.destination.name': 'orders', 'messaging.message.id': id }
  t.strictSame([producer.kind, consumer.kind], [SpanKind.PRODUCER, SpanKind.CONSUMER])
  t.has(producer.attributes, { ...common, 'messaging.operation.type': 'send' })
  t.has(consumer.attributes, { ...common, 'messaging.operation.type': 'process', 'error.type': 'RangeError' })
  t.has(consumer.links, [{ context: { traceId, spanId } }])
  t.has(consumer.parentSpanContext, { traceId, spanId })
  t.strictSame(producer.parentSpanContext, (await findSpan('request')).spanContext())
  t.strictSame((await findSpan('query')).parentSpanContext, consumer.spanContext())

  t.has(
    await inRequest(() => publisher.publish('orders', {}, { key: 'k' })),
    { duplicate: true },
    'a retry in a new span',
  )
  await t.rejects(inRequest(() => publisher.publishText(['a', ''], '{}')))
  const { status, attributes } = await findSpan('send')
  t.strictSame([status.code, attributes['error.type']], [SpanStatusCode.ERROR, 'bad_channel'])
})

test('an embedded node propagates only sampled spans', async (t) => {
  const node = await embed(t)
  await inRequest(() => node.subscribe('orders', () => node.publish('replies', {})).ready)
  await node.publish('orders', {})
  await inRequest(() => node.publish('orders', {}, { traceparent: unsampled }))
  await inRequest(() => node.publish('orders', {}))
  const traced: boolean[] = []
  for await (const event of node.subscribe('replies', { from: 'earliest' }))
    if (traced.push('traceparent' in event) === 3) break
  t.strictSame(traced, [false, false, true])
})

/** Records the name of the active span at each call of a listener. */
const watchListeners = () => {
  const seen = new Map<string, unknown>()
  const listener = (name: string) => (): undefined => {
    seen.set(name, seen.get(name) ?? Reflect.get(trace.getActiveSpan() ?? {}, 'name'))
  }
  return { seen, listener, leaks: () => [...seen].filter(([, span]) => span) }
}

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: no listener inherits the span in which the client was first used`, async (t) => {
    const { url } = await startNode(t, { trackChannels: ['*'] })
    const { seen, listener, leaks } = watchListeners()
    const bus = connect({ servers: [url], transport, token: () => listener('token')() ?? '' })
    t.teardown(() => bus.close())
    await inRequest(async () => {
      await bus.publish('other', {})
      bus.presence('room', { member: 'ann', onJoin: listener('onJoin') })
      bus.watchChannels('*', listener('watcher'))
      await bus.subscribe('other', { onStatus: listener('onStatus of a loop') }).ready
      const store = { load: () => undefined, save: listener('save') }
      await bus.subscribe('news', listener('handler'), { store, onCaughtUp: listener('onCaughtUp') }).ready
    })
    await bus.publish('news', {})
    await until('all listeners are called', () => seen.size === 7)
    t.strictSame(leaks(), [])
  })

test('an embedded node does not inherit the span in which it was created', async (t) => {
  const { seen, listener, leaks } = watchListeners()
  const authenticate = () => listener('authenticate')()
  const node = await inRequest(() =>
    embed(t, { listen: '127.0.0.1:0', peerListen: '127.0.0.1:0', quorum: 2, authenticate, secret }),
  )
  node.on('peerJoined', listener('peerJoined'))
  await embed(t, { peerListen: '127.0.0.1:0', join: [node.address], secret })
  await node.whenReady()
  await (await fetch(`${node.url}/main/bus/poll`, { method: 'POST', body: '{}' })).text()
  await until('all listeners are called', () => seen.size === 2)
  t.strictSame(leaks(), [])
})

test('no span of Python stays active after its work', async (t) => {
  const [bus] = await connectToTwoNodes(t)
  for (const _ of [1, 2, 3]) await inRequest(() => bus.publish('orders', {}))
  // From Python 3.14 on, this variable makes a thread inherit its creator's context, as in a free-threaded build.
  const env = { SERVERS: bus.servers.join(), PYTHON_THREAD_INHERIT_CONTEXT: '1' }
  for (const [origin, findPython] of Object.entries(pythons))
    await t.test(origin, (t) => runCases(t, findPython(), 'trace_lifetime.py', env))
})

for (const client of clients)
  test(`a trace passes from JavaScript to the ${client} client of Python, and back`, async (t) => {
    const [bus, other] = await connectToTwoNodes(t)
    await bus.publish('orders', {}, { traceparent: unsampled })
    await bus.publish('orders', {})
    await inRequest(() => bus.publish('orders', { last: true }))
    const { traceId, spanId } = (await findSpan('send orders')).spanContext()
    const env = { PYTHONPATH: source, SERVERS: other.servers.join(), CLIENT: client }
    const { stdout, stderr } = await run(pythons.current(), ['-B', fromRoot('test/interop/python/traced.py')], {
      env,
    })
    t.equal(stderr, '')
    const [reply, refused, consumer, ...others] = JSON.parse(stdout)
    t.strictSame(others, [])
    const links = [{ context: { trace_id: `0x${traceId}`, span_id: `0x${spanId}` } }]
    t.has(consumer, { name: 'process orders', kind: 'SpanKind.CONSUMER', parent_id: `0x${spanId}`, links })
    t.has(reply, { name: 'send replies', kind: 'SpanKind.PRODUCER', parent_id: consumer.context.span_id })
    t.has(refused, { name: 'send', attributes: { 'error.type': 'bad_channel', 'messaging.batch.message_count': 2 } })
    t.strictSame(
      (await bus.history('replies')).messages.map(({ traceparent }) => traceparent),
      [undefined, undefined, `00-${traceId}-${reply.context.span_id.slice(2)}-01`, undefined],
    )
  })
