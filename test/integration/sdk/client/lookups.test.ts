// Bursts of `history` calls, which share a connection's 1,000 subscriptions with the application.
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { startNode } from '../../../support/test-nodes.js'

test('a burst of lookups neither fails nor takes the place of a subscription', async (t) => {
  const { url } = await startNode(t)
  const bus = connect({ servers: [url] })
  t.teardown(() => bus.close())
  const lookups = Array.from({ length: 1100 }, (_, i) => bus.history(`chat:${i}`))
  const results = await Promise.allSettled([...lookups, bus.subscribe('news').ready])
  t.equal(results.filter(({ status }) => status === 'rejected').length, 0)
})

test('a waiting lookup ends when its signal aborts or the client closes', async (t) => {
  const bus = connect({ servers: ['http://127.0.0.1:2'] })
  const lookups = Array.from({ length: 250 }, () => bus.history('chat').catch((error) => error.code))
  const aborter = new AbortController()
  const waiting = bus.history('chat', { signal: aborter.signal })
  aborter.abort()
  await t.rejects(waiting, { name: 'AbortError' })
  await t.rejects(bus.history('chat', { signal: aborter.signal }), { name: 'AbortError' })
  await bus.close()
  t.strictSame(new Set(await Promise.all(lookups)), new Set(['closed']))
})

test('the wait for a turn counts towards the timeout for reaching a node', async (t) => {
  const bus = connect({ servers: ['http://127.0.0.1:2'] })
  t.teardown(() => bus.close())
  const connectTimeoutMs = 1000
  const batches = 30
  const startMs = performance.now()
  const lookUp = () => bus.history('chat', { connectTimeoutMs }).catch((error) => error.name)
  const names = await Promise.all(Array.from({ length: 100 * batches }, lookUp))
  t.strictSame(new Set(names), new Set(['UnreachableError']))
  t.ok(performance.now() - startMs < (batches / 2) * connectTimeoutMs)
})
