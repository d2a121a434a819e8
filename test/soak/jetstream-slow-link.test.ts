// A node whose link from NATS carries half of what is published falls ever further behind, and must say so.
import { once } from 'node:events'
import { type AddressInfo, connect as connectTcp, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { coreDefaults } from '../../src/core/options.js'
import { connect } from '../../src/sdk/client/index.js'
import { startNats } from '../interop/jetstream/nats.js'
import { host } from '../support/free-port.js'
import { startProcess } from '../support/node-processes.js'
import { askAnew } from '../support/request.js'
import { until } from '../support/until.js'

const bytesPerSecond = 100_000
const messagesPerSecond = 20
const seconds = 40

/** Returns the URL of a proxy that passes the bytes from a NATS server at `bytesPerSecond` while `link.isSlow`. */
const throttle = async (t: Test, port: number, link: { isSlow: boolean }): Promise<string> => {
  const proxy = createServer(async (near) => {
    const far = connectTcp(port, host)
    near.on('error', () => {}).on('close', () => far.destroy())
    near.pipe(far)
    try {
      for await (const chunk of far)
        for (let at = 0; at < chunk.length && near.writable; at += 5000) {
          const packet = chunk.subarray(at, at + 5000)
          near.write(packet)
          if (link.isSlow) await sleep((1000 * packet.length) / bytesPerSecond)
        }
    } catch {
      // The node has given up this connection.
    }
    near.destroy()
  })
  await once(proxy.listen(0, host), 'listening')
  t.teardown(() => proxy.close())
  return `nats://${host}:${(proxy.address() as AddressInfo).port}`
}

test('a node on a slow link from NATS is not ready while it is behind', async (t) => {
  const [server] = await startNats(t)
  const start = async (name: string, jetstream: string) => {
    const node = await startProcess(t, ['--jetstream', jetstream, '--name', name])
    await node.answers('/readyz', 200)
    const bus = connect({ servers: [`http://${host}:${node.port}`], discover: false })
    t.teardown(() => bus.close())
    return { node, bus }
  }
  const link = { isSlow: true }
  const fast = await start('fast', server?.url ?? '')
  const slow = await start('slow', await throttle(t, server?.port ?? 0, link))
  await fast.bus.publish('creates', {})
  const received: unknown[] = []
  await slow.bus.subscribe('a', ({ message }) => received.push(message?.['n'] ?? 'gap')).ready
  const text = 'x'.repeat((2 * bytesPerSecond) / messagesPerSecond)
  const storedMs: number[] = []
  const checks: { readonly isReady: boolean; readonly behindMs: number }[] = []
  for (let n = 0; n < seconds * messagesPerSecond; n++) {
    await Promise.all([fast.bus.publish('a', { n, text }), sleep(1000 / messagesPerSecond)])
    storedMs.push(performance.now())
    const { ready = false, log } = (await slow.node.status()) ?? {}
    // The first message of the JetStream stream is the one that has created it.
    const read = log?.kind === 'jetstream' ? (log.streams[0]?.committed ?? 1) - 1 : 0
    const askedMs = storedMs[n] ?? 0
    checks.push({ isReady: ready, behindMs: askedMs - (storedMs[read] ?? askedMs) })
  }
  const whileReady = checks.filter(({ isReady }) => isReady).map(({ behindMs }) => behindMs)
  t.comment(
    `ready in ${whileReady.length} of ${checks.length} checks, at most ${Math.max(...whileReady) | 0} ms behind`,
  )
  t.equal(whileReady.filter((ms) => ms > coreDefaults.maxObserverLagMs + 1000).length, 0)
  t.equal((await askAnew(slow.node.port, '/readyz')).status, 503)
  link.isSlow = false
  await until('the subscriber has all messages', () => received.length >= storedMs.length)
  t.strictSame(received, [...storedMs.keys()])
})
