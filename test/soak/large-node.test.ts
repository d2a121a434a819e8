import tap from 'tap'
import { run } from '../support/cli.js'

tap.test('a node with 50,000 users and a million channels answers an operator', async (t) => {
  const { stdout, stderr } = await run([], '', { NODE_OPTIONS: '--max-old-space-size=8192' }, 'test/soak/large-node.ts')
  t.equal(stderr, '')
  const results = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  for (const { name, ms, longestMs } of results) t.comment(`${name}: ${ms} ms, longest turn ${longestMs} ms`)
  const [, clients, top, exact] = results.map(({ answer }) => answer)
  t.equal(clients.total, 50_000)
  t.equal(top.tenants[0].messages, 1_000_000)
  t.equal(top.tenants[0].subscribers, 50_000)
  t.equal(exact.channels[0].name, 'user:999999')
})
