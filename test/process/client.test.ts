import { test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { run } from '../support/cli.js'
import { ProcessCluster } from '../support/node-processes.js'
import { check, roll } from '../support/rolling-restart.js'
import { publish, startNodes } from '../support/test-nodes.js'

test('through a rolling restart of all nodes, clients lose nothing, get nothing twice, and see no error', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--retention-count', '100000'])
  t.teardown(() => cluster.stop())
  const course = await roll({
    cluster,
    servers: cluster.urls.slice(0, 1),
    transports: ['poll', 'sse', 'ws'],
    subscribers: 15,
    // Short enough for clients to know all nodes before the first one stops.
    options: { pingIntervalMs: 1000 },
  })
  check(t, course)
})

test('the command reads the same on every transport, byte for byte', async (t) => {
  const [node] = await startNodes(t, 1)
  if (!node) return
  await publish(node, 'a', { n: 1, big: 'x'.repeat(100_000) })
  const text = '{"channel":"a","message":{ "n" : 12345678901234567890,\n"é":"\\u00e9"}}'
  const sent = await fetch(`${node.url}/main/bus/publish`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: text,
  })
  t.equal(sent.status, 200)
  const read = (transport: string): Promise<string> =>
    run(['subscribe', 'a', '--from', 'earliest', '--count', '2', '--transport', transport, '--server', node.url]).then(
      ({ code, stdout, stderr }) => (code === 0 ? stdout : stderr),
    )
  const [poll, sse, ws] = await Promise.all(['poll', 'sse', 'ws'].map(read))
  t.match(poll, /^.*"x{100000}".*\n\{"channel":"a","message":\{.* "n" : 12345678901234567890, "é":"\\u00e9"\}\}\n$/)
  t.equal(sse, poll)
  t.equal(ws, poll)
})

test('one client can have many subscriptions and requests, without a warning of Node.js', async (t) => {
  const [node] = await startNodes(t, 1)
  if (!node) return
  const warnings: string[] = []
  const listen = ({ message }: Error): void => void warnings.push(message)
  process.on('warning', listen)
  for (const transport of ['poll', 'sse', 'ws'] as const) {
    const client = connect({ servers: [node.url], transport })
    for (let i = 0; i < 20; i++) client.subscribe(`channel-${i}`, () => {})
    await Promise.all(Array.from({ length: 20 }, () => client.publish('a', {})))
    await client.close()
  }
  process.off('warning', listen)
  t.strictSame(warnings, [])
})
