// Measures how long an operator's queries take on a large node, and for how long they block its event loop.
import { test } from 'tap'
import { run } from '../support/cli.js'

test('a node with 50,000 users and a million channels responds to queries', async (t) => {
  const env = { NODE_OPTIONS: '--max-old-space-size=8192', CARILLON_TEST_PRODUCTION: '1' }
  const { stdout, stderr } = await run([], '', env, 'test/measure/large-node.ts')
  t.equal(stderr, '')
  const results = stdout
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
  for (const { name, ms, longestMs } of results) t.comment(`${name}: ${ms} ms, longest turn ${longestMs} ms`)
  const [, clients, top, exact] = results.map(({ response }) => response)
  t.equal(clients.total, 50_000)
  t.equal(top.tenants[0].messages, 1_000_000)
  t.equal(top.tenants[0].subscribers, 50_000)
  t.equal(exact.channels[0].name, 'user:999999')
})
