// The quick suite's one test with real processes. The process and interop suites have the thorough ones.
import { test } from 'tap'
import { connect } from '../src/sdk/client/index.js'
import { run } from './support/cli.js'
import { ProcessCluster, type TestProcess } from './support/node-processes.js'
import { unhurried } from './support/unhurried.js'
import { until } from './support/until.js'

test('a subscriber gets each message once and in order, although its node is killed', async (t) => {
  const cluster = await ProcessCluster.launch(3)
  const [first, second, third] = cluster.nodes as [TestProcess, TestProcess, TestProcess]
  const bus = connect({ ...unhurried, servers: [first.url], onError: () => {} })
  t.teardown(() => bus.close().finally(() => cluster.stop()))
  const received: unknown[] = []
  await bus.subscribe('news', (event) => received.push(event.message?.['n'] ?? event.type)).ready
  await until('the client has discovered all nodes', () => bus.servers.length === 3)
  const publish = (numbers: readonly number[]) => Promise.all(numbers.map((n) => bus.publish('news', { n })))
  const numbers = Array.from({ length: 201 }, (_, n) => n)

  await publish(numbers.slice(0, 100))
  await Promise.all([publish(numbers.slice(100, 200)), first.kill()])
  t.match(await run(['publish', 'news', '{"n":200}', '--server', second.url]), { code: 0 })
  await until('the last message has arrived', () => received.includes(200))
  t.strictSame(received, numbers)

  first.start()
  await cluster.joined()
  for (const { name, url } of [first, third]) {
    const { stdout } = await run(['subscribe', 'news', '--from', 'earliest', '--count', '201', '--server', url])
    const lines = stdout.trim().split('\n')
    t.strictSame(
      lines.map((line) => JSON.parse(line).message.n),
      numbers,
      `${name} has the whole history`,
    )
  }
})
