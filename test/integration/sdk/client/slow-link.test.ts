// On a slow link, a large message takes longer than `attemptTimeoutMs`. The client must not take that for a silent
// node.
import { once } from 'node:events'
import { type AddressInfo, createConnection, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { type Test, test } from 'tap'
import { type Client, type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import { Inbox } from '../../../support/push-clients.js'
import { startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'

tap.jobs = 5

const bytesPerMs = 200
const packetBytes = 4000
const attemptTimeoutMs = 500
/** The link needs four times `attemptTimeoutMs` for this text. */
const text = 'x'.repeat(4 * attemptTimeoutMs * bytesPerMs)

/** One direction of a link that all connections of a client share. */
const createLink = () => {
  let freeAtMs = 0
  return async (from: Socket, to: Socket): Promise<void> => {
    for await (const chunk of from as AsyncIterable<Buffer>)
      for (let at = 0; at < chunk.length && !to.destroyed; at += packetBytes) {
        const packet = chunk.subarray(at, at + packetBytes)
        freeAtMs = Math.max(freeAtMs, performance.now()) + packet.length / bytesPerMs
        await sleep(freeAtMs - performance.now())
        to.write(packet)
      }
  }
}

/** Returns a client with a direct connection, and one behind the slow link. */
const connectBoth = async (t: Test, options: Partial<ConnectOptions> = {}): Promise<readonly [Client, Client]> => {
  const nodes = await startNodes(t, 2)
  const [up, down] = [createLink(), createLink()]
  const servers: string[] = []
  for (const { url } of nodes) {
    const proxy = createServer((client) => {
      const node = createConnection(Number(new URL(url).port), '127.0.0.1')
      const end = (): void => [client, node].forEach((socket) => void socket.destroy())
      for (const socket of [client, node]) socket.on('error', end)
      for (const copied of [up(client, node), down(node, client)]) copied.then(end, end)
    })
    await once(proxy.listen(0, '127.0.0.1'), 'listening')
    t.teardown(() => proxy.close())
    servers.push(`http://127.0.0.1:${(proxy.address() as AddressInfo).port}`)
  }
  const direct = connect({ ...unhurried, servers: nodes.map(({ url }) => url) })
  const slow = connect({
    ...unhurried,
    servers,
    attemptTimeoutMs,
    idleTimeoutMs: 2 * attemptTimeoutMs,
    discover: false,
    ...options,
  })
  for (const client of [direct, slow]) t.teardown(() => client.close())
  return [direct, slow]
}

test('a large message is published, and so is a short one behind it', async (t) => {
  const [direct, slow] = await connectBoth(t)
  await Promise.all([slow.publish('a', { text }), slow.publish('a', { text: 'short' })])
  t.match((await direct.history('a')).messages, { length: 2, 1: { message: { text: 'short' } } })
})

test('a burst of small messages is published', async (t) => {
  const [direct, slow] = await connectBoth(t)
  await Promise.all(Array.from({ length: 400 }, () => slow.publish('a', { text: text.slice(0, 1000) })))
  t.equal((await direct.history('a')).messages.length, 400)
})

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`a large message arrives, while another subscription waits for its start: ${transport}`, async (t) => {
    const [direct, slow] = await connectBoth(t, { transport })
    await direct.publish('a', { text })
    const lengths = new Inbox<number>()
    slow.subscribe('a', ({ message }) => lengths.put(message?.['text'].length), { from: 'earliest' })
    await slow.subscribe('b').ready
    t.equal(await lengths.nth(0), text.length)
  })
