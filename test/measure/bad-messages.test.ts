// Measures how much five bad messages a second delay the other messages of the same client.
import { connect as connectTcp, createServer, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { median } from '../../bench/histogram.js'
import { type Client, connect } from '../../src/sdk/client/index.js'
import { mint, secret } from '../support/auth-server.js'
import { host } from '../support/free-port.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'

const seconds = 4
const goodEveryMs = 7
const badEveryMs = 200
const tokenMs = 150

const nested = `{"v":${'['.repeat(70)}${']'.repeat(70)}}`
const large = { text: 'x'.repeat(5_000_000) }
const badMessages: { readonly [kind: string]: (bus: Client) => Promise<unknown> } = {
  'too deep': (bus) => bus.publishText('a', nested),
  'too large': (bus) => bus.publish('a', large),
  'with a bad key': (bus) => bus.publish('a', {}, { key: 'k'.repeat(300) }),
  forbidden: (bus) => bus.publish('secret', {}),
}

/** Opens a proxy that delays all bytes by half of this round trip, and returns its URL. */
const delay = async (t: Test, port: number, roundTripMs: number): Promise<string> => {
  const forward = (from: Socket, to: Socket): void => {
    from.on('data', (bytes) => setTimeout(() => to.write(bytes), roundTripMs / 2))
    from.on('close', () => setTimeout(() => to.destroy(), roundTripMs / 2))
    from.on('error', () => {})
  }
  const server = createServer({ noDelay: true }, (near) => {
    const far = connectTcp({ port, host, noDelay: true })
    forward(near, far)
    forward(far, near)
  })
  await new Promise<void>((resolve) => server.listen(0, host, resolve))
  t.teardown(() => void server.close())
  return `http://${host}:${(server.address() as { port: number }).port}`
}

/** Returns the median delay of the good messages, in milliseconds. */
const measure = async (url: string, publishBad?: (bus: Client) => Promise<unknown>): Promise<number> => {
  const token = async (): Promise<string> => {
    await sleep(tokenMs)
    return await mint({ sub: 'ann', publish: ['a'] })
  }
  const bus = connect({ servers: [url], token, discover: false })
  await bus.publish('a', {})
  const flood = publishBad && setInterval(() => publishBad(bus).catch(() => {}), badEveryMs)

  // Each delay counts from the time at which the message was due, so a blocked event loop counts too.
  const delays: Promise<number>[] = []
  const startMs = performance.now()
  for (let dueMs = startMs; dueMs < startMs + seconds * 1000; dueMs += goodEveryMs) {
    if (dueMs > performance.now()) await sleep(dueMs - performance.now())
    delays.push(bus.publish('a', {}).then(() => performance.now() - dueMs))
  }
  clearInterval(flood)
  const result = median(await Promise.all(delays))
  await bus.close()
  return result
}

test('the other messages of a client are stored beside its bad messages', async (t) => {
  const cluster = await ProcessCluster.launch(1, ['--auth', 'jwt'], [], { CARILLON_JWT_SECRET: secret })
  t.teardown(() => cluster.stop())
  const [node] = cluster.nodes as [TestProcess]
  for (const roundTripMs of [0, 100]) {
    const url = roundTripMs > 0 ? await delay(t, node.port, roundTripMs) : `http://${host}:${node.port}`
    for (const [kind, publishBad] of Object.entries(badMessages)) {
      const ratios: number[] = []
      for (let run = 0; run < 5; run++) ratios.push((await measure(url, publishBad)) / (await measure(url)))
      t.pass(`${kind}, with a round trip of ${roundTripMs} ms: ${median(ratios).toFixed(2)} times the delay`)
    }
  }
})
