// Starts a Socket.IO server behind 400,000 recent batches, and measures how long live events and recoveries wait.
import { test } from 'tap'
import type { Bus } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { encode } from '../../src/sdk/socket-io/entry.js'
import { startServer, Visitor } from '../integration/sdk/socket-io/servers.js'
import { startNats, urlsOf } from '../interop/jetstream/nats.js'
import { freePort, host } from '../support/free-port.js'
import { TestProcess } from '../support/node-processes.js'
import { embed } from '../support/test-nodes.js'
import { until } from '../support/until.js'

const total = 400_000
const setups = ['a client of a node', 'a client of a node on JetStream', 'a new embedded node on JetStream']

/** Publishes the batches of a server whose events go to an empty room. */
const fill = async (bus: Bus): Promise<void> => {
  const opts = { rooms: ['empty'], except: [], flags: {} }
  const text = `[${encode({ uid: 'filler', nsp: '/', type: 'event', packet: { type: 2, data: ['e', 0] }, opts })}]`
  const publish = (n: number): Promise<unknown> =>
    bus.publish('socket.io', { uid: 'filler', first: n, tag: n, at: Date.now(), count: 1, index: 0, text })
  for (let n = 0; n < total; n += 200) await Promise.all(Array.from({ length: 200 }, (_, i) => publish(n + i)))
}

for (const setup of setups)
  test(`a new server delivers live events before it has read a long history, with ${setup}`, async (t) => {
    const jetstream = setup.includes('JetStream') ? urlsOf(await startNats(t)) : undefined
    const flags = jetstream ? ['--jetstream', jetstream] : ['--channel-retention', `socket.io=${2 * total}`]
    const port = await freePort()
    const node = new TestProcess({ name: 'a', port, args: ['--listen', `${host}:${port}`, ...flags] })
    t.teardown(() => node.kill())
    node.start()
    await until('it is ready', () => node.status().then((each) => each?.ready))
    const open = (): Bus => {
      const client = connect({ servers: [node.url] })
      t.teardown(() => client.close())
      return client
    }
    const emitter = await startServer(t, open())
    await fill(open())
    await until('the old server is current', () => emitter.io.fetchSockets().catch(() => false))
    const startMs = performance.now()
    const note = (what: string): void => t.comment(`${what} after ${(performance.now() - startMs).toFixed(0)} ms`)
    const embedded = setup.includes('embedded') ? await embed(t, { jetstream }) : undefined
    await until('the node is ready', () => embedded?.ready ?? true)
    note('bus ready')
    const server = await startServer(t, embedded ?? open())
    const visitor = await new Visitor(t).visit(server)
    let emitted = 0
    const timer = setInterval(() => emitter.io.emit('e', emitted++), 20)
    t.teardown(() => clearInterval(timer))
    await until('an event', () => visitor.got.length > 0)
    note('first event')
    t.equal(visitor.session._lastOffset, '', 'the first event does not wait for the history')
    await until('an offset', () => visitor.session._lastOffset !== '')
    note('recovery possible')
    await visitor.cut()
    t.equal((await visitor.visit(server)).client.recovered, true)
    clearInterval(timer)
    t.strictSame(
      await visitor.upTo(emitted - 1),
      Array.from({ length: emitted }, (_, n) => n),
    )
  })
