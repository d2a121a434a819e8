// A new server that is still reading the history serves live events, and recovers clients only afterwards.
import { type Test, test } from 'tap'
import type { Bus, BusEvent } from '../../../../src/index.js'
import { timeouts } from '../../../../src/sdk/socket-io/adapter.js'
import { logLimits } from '../../../../src/sdk/socket-io/log.js'
import { embed } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'
import { reconnectionAt, startServer, Visitor } from './servers.js'

/**
 * Starts an old server with a client, and a new server that gets no history until `release` is called. `alter` may
 * replace the events of the new server's shortcut, or drop them.
 */
const withSlowHistory = async (t: Test, alter = (event: BusEvent): object | undefined => event) => {
  t.intercept(logLimits, 'historyMs', { value: 100 })
  const node = await embed(t)
  const old = await startServer(t, node)
  const returning = await new Visitor(t).visit(old)
  let release = (): void => {}
  const released = new Promise<void>((resolve) => {
    release = resolve
  })
  const slow = {
    publish: node.publish.bind(node),
    subscribe(channel: string, handler: (event: object) => void, options: { from: string }) {
      const readHistory = (event: BusEvent) => released.then(() => handler(event))
      const readLive = (event: BusEvent): void => {
        const altered = alter(event)
        if (altered) handler(altered)
      }
      return node.subscribe(channel, options.from.startsWith('last:') ? readHistory : readLive, options)
    },
  }
  const next = await startServer(t, slow as unknown as Bus)
  const early = next.io.fetchSockets()
  t.teardown(release)
  const visitor = await new Visitor(t).visit(next)
  return { old, next, returning, visitor, release, early }
}

test('live events and requests do not wait for the history, and are not repeated after it', async (t) => {
  const { old, next, visitor, release, early } = await withSlowHistory(t)
  t.equal((await early).length, 1, 'the first request finds the old server')
  old.io.emit('e', 1)
  t.strictSame(await visitor.upTo(1), [1])
  next.io.emit('e', 'x'.repeat(logLimits.partSize))
  next.io.emit('e', 2)
  t.equal((await visitor.upTo(2)).length, 2)
  release()
  await until('an offset', () => visitor.session._lastOffset !== '')
  await visitor.cut()
  old.io.emit('e', 3)
  t.equal((await visitor.visit(old)).client.recovered, true)
  t.strictSame(await visitor.upTo(3), [3])
})

test('a client that leaves before its server has the history is told that it has not recovered', async (t) => {
  const { old, visitor } = await withSlowHistory(t)
  old.io.emit('e', 1)
  await visitor.upTo(1)
  await visitor.cut()
  t.equal((await visitor.visit(old)).client.recovered, false)
})

test('a returning client waits for the history, and misses nothing', async (t) => {
  const { old, next, returning, visitor, release } = await withSlowHistory(t)
  await returning.cut(true)
  returning.socket.data.user = 'ann'
  old.io.emit('e', 1)
  const visiting = returning.visit(next)
  await reconnectionAt(next)
  old.io.emit('e', 2)
  await visitor.upTo(2)
  release()
  await visiting
  old.io.emit('e', 3)
  t.strictSame(await returning.upTo(3), [1, 2, 3])
  t.strictSame(returning.socket.data, { user: 'ann' })
})

test('a returning client does not recover if the history takes too long', async (t) => {
  t.intercept(timeouts, 'claimMs', { value: 100 })
  const { next, returning } = await withSlowHistory(t)
  await returning.cut()
  t.equal((await returning.visit(next)).client.recovered, false)
})

test('the history does not bring back a server that has closed since', async (t) => {
  const { old, next, visitor, release } = await withSlowHistory(t)
  await old.io.close()
  await next.io.fetchSockets()
  release()
  await until('an offset', () => visitor.session._lastOffset !== '')
  t.equal(await next.io.sockets.adapter.serverCount(), 1)
})

const faults = {
  'a gap': () => ({ type: 'gap', reason: 'evicted' }),
  'a batch without its first part': (event: BusEvent) => (event.message?.['index'] === 0 ? undefined : event),
}

for (const [fault, spoil] of Object.entries(faults))
  test(`after ${fault} in the shortcut, events wait for the history and keep their order`, async (t) => {
    const { old, visitor, release } = await withSlowHistory(t, (event) =>
      event.message?.['count'] === 2 ? spoil(event) : event,
    )
    const witness = await new Visitor(t).visit(old)
    old.io.emit('e', 1, 'x'.repeat(logLimits.partSize))
    await witness.upTo(1)
    old.io.emit('e', 2)
    await witness.upTo(2)
    release()
    t.strictSame(await visitor.upTo(2), [1, 2])
  })
