// The client behind proxies that let only some requests or frames through.
import { json } from 'node:stream/consumers'
import { test } from 'tap'
import { connect } from '../../../../src/sdk/client/browser.js'
import { fetchToken } from '../../../../src/sdk/react/fetch-token.js'
import { type Chunk, readStream, writeStream } from '../../../../src/sdk/streams/index.js'
import { createTokenRoute } from '../../../../src/sdk/token/index.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { maxUserBytes } from '../../../../src/shared/token-limits.js'
import { jwtSecret } from '../../../support/kinds-of-nodes.js'
import { serve } from '../../../support/serve.js'
import { joinTexts } from '../../../support/streams.js'
import { publish, startNode } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { UnrulyProxy } from '../../../support/unruly-proxy.js'
import { inTime, until } from '../../../support/until.js'

const patient = { ...unhurried, backoff: { firstMs: 5, maxMs: 50 } }

test('a message arrives through a proxy that closes a WebSocket at a compressed frame', async (t) => {
  const node = await startNode(t)
  const proxy = await UnrulyProxy.start(t, node.url, { webSockets: 'close at a compressed frame' })
  const errors: string[] = []
  // The entry point for browsers uses the built-in WebSocket, which offers compression.
  const bus = connect({ ...patient, servers: [proxy.url], onError: ({ code }) => errors.push(code) })
  t.teardown(() => bus.close())
  const transports: string[] = []
  const received: unknown[] = []
  bus.subscribe('news', ({ message }) => received.push(message), {
    onStatus: (status) => status.type === 'connected' && transports.push(status.transport),
  })
  await until('the subscription is established', () => transports.length > 0)

  await publish(node, 'news', { text: 'x'.repeat(600) })
  await until('the message arrives', () => received.length > 0)
  t.strictSame([errors, transports.at(-1)], [['transport_failed'], 'ws'])
})

test('small publishes pass a firewall that refuses their batch with status 403', async (t) => {
  const node = await startNode(t)
  const proxy = await UnrulyProxy.start(t, node.url, { maxBodyBytes: 8192 })
  const bus = connect({ ...patient, servers: [proxy.url] })
  t.teardown(() => bus.close())
  const numbers = Array.from({ length: 200 }, (_, n) => n)
  await inTime('all are stored', Promise.all(numbers.map((n) => bus.publish('news', { n, text: 'x'.repeat(200) }))))
  const { messages } = await bus.history('news', { from: 'last:1000' })
  t.strictSame(
    messages.map(({ message }) => message['n']),
    numbers,
  )
  t.ok(proxy.counts.tooLarge > 0)
})

test("a stream's large chunks pass a firewall that allows 8 KiB", async (t) => {
  const proxy = await UnrulyProxy.start(t, (await startNode(t)).url, { maxBodyBytes: 8192 })
  const bus = connect({ ...patient, servers: [proxy.url], transport: 'poll' })
  t.teardown(() => bus.close())
  const channel = 'c'.repeat(200)
  const chunks = ['x'.repeat(20_000), { text: '"語😀'.repeat(3000) }, { n: 1 }, '語'.repeat(6000)]
  const writer = writeStream(bus, channel).getWriter()
  await inTime('all is stored', Promise.all([...chunks.map((chunk) => writer.write(chunk)), writer.close()]))
  t.strictSame(joinTexts(await Array.fromAsync(readStream<Chunk>(bus, channel))), chunks)
})

for (const [documentCount, maxBodyBytes, tooLargeStatus] of [
  [12, 8192, 403],
  [60, 50_000, 413],
] as const)
  test(`no subscription ends if WebSockets fail, and a request for all gets status ${tooLargeStatus}`, async (t) => {
    const node = await startNode(t, { auth: 'jwt', jwtSecret })
    const proxy = await UnrulyProxy.start(t, node.url, { maxBodyBytes, tooLargeStatus })
    const documents = Array.from({ length: documentCount }, (_, n) => `doc:${n}`)
    const authorize = () => documents.map((channel) => ({ channel, publish: true }))
    const route = createTokenRoute({ secret: jwtSecret, user: () => 'ann', authorize })
    const request = () => new Request('http://app', { method: 'POST', body: '{"channels":["doc:0"]}' })
    const token = async () => (await (await route(request())).json()) as { token: string }
    const bus = connect({ ...patient, servers: [proxy.url], token })
    t.teardown(() => bus.close())
    const channels = documents.flatMap((name) => [name, `${name}:a`, `${name}:b`])
    const statuses: string[] = []
    const received = new Set<string>()
    for (const channel of channels)
      bus.subscribe(channel, () => received.add(channel), { onStatus: ({ type }) => statuses.push(type) })
    await until('all are connected', () => statuses.length === channels.length)

    proxy.faults.webSockets = 'block'
    proxy.cut()
    await Promise.all(channels.map((channel) => bus.publish(channel, {})))
    await until('all have their message', () => received.size === channels.length || statuses.includes('ended'))
    t.notOk(statuses.includes('ended'))
    t.ok(proxy.counts.tooLarge > 0)
  })

test("a firewall's 403 for a large token request does not sign the user out, but the route's own does", async (t) => {
  let isSignedIn = true
  const { host } = await serve(t, async (request, response) => {
    const { channels } = (await json(request)) as { channels: string[] }
    response.writeHead(isSignedIn ? 200 : 403).end(JSON.stringify({ token: 'own', grants: channels }))
  })
  const { url } = await UnrulyProxy.start(t, `http://${host}`, { maxBodyBytes: 8192 })
  const channels = Array.from({ length: 500 }, () => `doc:${crypto.randomUUID()}`)
  const { signal } = new AbortController()
  t.strictSame(await fetchToken(url, channels, signal), { token: 'own', grants: channels })
  isSignedIn = false
  t.equal(await fetchToken(url, channels, signal), null)
})

test("a node accepts the token route's grant for the longest document name, user ID and info", async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret })
  const channel = 'd'.repeat(httpDefaults.maxChannelBytes)
  const info = { text: 'i'.repeat(httpDefaults.maxInfoBytes - '{"text":""}'.length) }
  const authorize = () => [{ channel, publish: true, info }]
  const route = createTokenRoute({ secret: jwtSecret, user: () => 'u'.repeat(maxUserBytes), authorize })
  const response = await route(
    new Request('http://app', { method: 'POST', body: JSON.stringify({ channels: [channel] }) }),
  )
  const tokens = (await response.json()) as { token: string }
  const bus = connect({ ...patient, servers: [node.url], token: () => tokens })
  t.teardown(() => bus.close())
  await t.resolves(bus.publish(channel, {}))
})
