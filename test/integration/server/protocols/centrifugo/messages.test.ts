// Publishing and subscribing with Centrifugo's SDK.
import { test } from 'tap'
import { encodings, PlainClient, Sdk, textOf } from '../../../../support/centrifugo.js'
import { NodeClient } from '../../../../support/node-client.js'
import { expectStatus } from '../../../../support/request.js'
import { startNode, startNodes } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'

for (const encoding of encodings) {
  test(`${encoding}: both kinds of client read the same channel, and publish to it`, async (t) => {
    const server = new NodeClient(t, await startNode(t))
    const sdk = new Sdk(t, server.url, encoding)
    const { publications, confirmations, subscription } = await sdk.subscribe('grüße')
    t.match(confirmations.items, [{ recoverable: true, wasRecovering: false, recovered: false }])
    const native = server.socket(`?channel=${encodeURIComponent('grüße')}`)
    await native.frames.nth(0)
    const id = await server.publish('grüße', '{\n"text":\r\n"ä\\n"}')
    await sdk.publish('grüße', { n: 1 })
    await server.publish('grüße', {})
    await server.publish('grüße', { a: 1, b: 2 })
    const messages = (await native.frames.first(5)).slice(1).map((frame) => frame['message'])
    t.strictSame(messages[0], { message_id: id, text: 'ä\n' })
    t.strictSame(
      (await publications.first(4)).map(({ data }) => data),
      messages,
    )
    subscription.unsubscribe()
    await until('the node has no subscriber', async () => (await server.count('streams')) === 1)
  })

  test(`${encoding}: an invalid or large payload is rejected, and stores nothing`, async (t) => {
    const server = new NodeClient(t, await startNode(t, { maxMessageBytes: 1024 }))
    const sdk = new Sdk(t, server.url, encoding)
    const deep = JSON.parse(`${'{"a":'.repeat(70)}1${'}'.repeat(70)}`)
    await t.rejects(sdk.publish('a', deep), { code: 107, message: /nested/ })
    await t.rejects(sdk.publish('a', 'x'.repeat(1024)), { code: 106, message: /at most 1024 bytes/ })
    await t.rejects(sdk.publish('a', { text: 'x'.repeat(1024) }), { code: 106, message: /at most 1024 bytes/ })
    await t.rejects(sdk.publish('', {}), { code: 107 })
    await t.rejects(sdk.publish('a', { message_id: 'm' }), { code: 107, message: /rename/ })
    await t.rejects(sdk.publish('a', { message_id: 'm', idempotency_key: 'm' }), { code: 107, message: /rename/ })
    await t.rejects(sdk.publish('a', { idempotency_key: 7 }), { code: 107, message: /idempotency_key/ })
    await t.rejects(sdk.publish('presence:a', {}), { code: 107 })
    t.equal(await server.count('published'), 0)
  })

  test(`${encoding}: a retry with the same idempotency_key is stored once`, async (t) => {
    const sdk = new Sdk(t, (await startNode(t)).url, encoding)
    const subscription = await sdk.subscribe('a')
    for (const n of [0, 0, 1]) await sdk.publish('a', { n, idempotency_key: `k${n}` })
    t.strictSame(await subscription.numbers(2), [0, 1])
    await t.rejects(sdk.publish('a', { n: 2, idempotency_key: 'k0' }), { code: 107 })
  })

  test(`${encoding}: what Carillon lacks is not available, and the connection stays`, async (t) => {
    const server = new NodeClient(t, await startNode(t))
    const sdk = new Sdk(t, server.url, encoding)
    const { subscription } = await sdk.subscribe('a')
    const data = encoding === 'json' ? {} : Buffer.from('{}')
    const notAvailable = { code: 108, message: /^not available/ }
    await sdk.client.send(data)
    await t.rejects(sdk.client.rpc('method', data), notAvailable)
    await t.rejects(subscription.history({ limit: 1 }), notAvailable)
    await t.rejects(subscription.presence(), notAvailable)
    const { events } = sdk.open('c', { tagsFilter: { key: 'a', cmp: 'eq', val: 'b' } })
    t.match(await events.nth(1), { type: 'unsubscribed', code: 108 })
    const deltas = await sdk.subscribe('d', { delta: 'fossil' })
    await server.publish('d', { n: 1 })
    t.strictSame(await deltas.numbers(1), [1], 'a client that offers deltas gets whole messages')
    t.strictSame(
      sdk.events.items.map(({ event }) => event),
      ['connecting', 'connected'],
    )
  })

  test(`${encoding}: a trace context arrives as a tag, and a message of two channels on each`, async (t) => {
    const server = new NodeClient(t, await startNode(t))
    const sdk = new Sdk(t, server.url, encoding)
    const [a, b] = [await sdk.subscribe('a'), await sdk.subscribe('b')]
    const traceparent = `00-${'1'.repeat(32)}-${'2'.repeat(16)}-01`
    await expectStatus(
      server.post('publish', JSON.stringify({ channels: ['a', 'b', 'c'], message: { n: 1 }, traceparent })),
    )
    for (const { publications } of [a, b]) t.match(await publications.nth(0), { data: { n: 1 }, tags: { traceparent } })
  })
}

test('subscribers of both encodings get each message of a broadcast in their own encoding', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const all = await Promise.all([...encodings, ...encodings].map((each) => new Sdk(t, server.url, each).subscribe('a')))
  const messages = [0, 1, 2].map((n) => ({ channel: 'a', message: { n, text: 'x'.repeat(n * 40_000) } }))
  await expectStatus(server.post('publish', JSON.stringify({ messages })))
  for (const each of all) t.strictSame(await each.numbers(3), [0, 1, 2])
})

test('map subscriptions and map publishes are not available', async (t) => {
  const client = await PlainClient.connect(t, new NodeClient(t, await startNode(t)).url)
  t.match(await client.call({ subscribe: { channel: 'a', type: 1 } }), { error: { code: 108 } })
  t.match(await client.call({ publish: { channel: 'a', type: 1, data: {} } }), { error: { code: 108 } })
})

test('a connection has a limit of subscriptions', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { maxSubscriptionsPerConnection: 2 } } }))
  const client = await PlainClient.connect(t, server.url)
  for (const channel of ['a', 'b']) t.match(await client.call({ subscribe: { channel } }), { subscribe: Object })
  t.match(await client.call({ subscribe: { channel: 'c' } }), { error: { code: 107, message: /at most 2 subscr/ } })
  await client.call({ unsubscribe: { channel: 'b' } })
  t.match(await client.call({ subscribe: { channel: 'c' } }), { subscribe: Object })
  for (const channel of ['a', 'b', 'c']) await server.publish(channel, {})
  await client.replies.find(({ push }) => push?.channel === 'c')
  t.strictSame(
    client.replies.items.flatMap(({ push }) => push?.channel ?? []),
    ['a', 'c'],
  )
})

for (const encoding of encodings)
  test(`${encoding}: history returns the newest messages and the position after them, but nothing purged`, async (t) => {
    const server = new NodeClient(
      t,
      await startNode(t, { retentionCount: 4, limits: { http: { maxRecoveryBytes: 5000 } } }),
    )
    const sdk = new Sdk(t, server.url, encoding)
    const read = (options: object, channel = 'a') => sdk.client.history(channel, { reverse: true, ...options })
    const list = async (limit: number) =>
      (await read({ limit })).publications.map(({ data }) => JSON.parse(textOf(data)).n)
    t.strictSame(await list(3), [])
    for (let n = 0; n < 6; n++) await server.publish('a', { n })
    t.strictSame(await list(3), [5, 4, 3])
    t.strictSame(await list(1000), [5, 4, 3, 2])
    const { epoch, offset } = await read({ limit: 1 })
    await server.publish('a', { n: 6 })
    t.strictSame(await (await sdk.subscribe('a', { since: { epoch, offset } })).numbers(1), [6])
    for (const options of [{}, { limit: -1 }, { limit: 1, reverse: false }, { limit: 1, since: { epoch, offset } }])
      await t.rejects(read(options), { code: 108 })
    await t.rejects(read({ limit: 1 }, 'presence:a'), { code: 108 })
    await t.rejects(read({ limit: 1001 }), { code: 106 })
    await server.publish('a', { text: 'x'.repeat(5000) })
    await t.rejects(read({ limit: 1 }), { code: 106 })
    await expectStatus(server.post('purge', JSON.stringify({ channels: ['a'] })))
    await server.publish('a', { n: 7 })
    t.strictSame(await list(3), [7])
  })

test('publishes beyond the limit in flight wait, and keep their order', async (t) => {
  const [node] = await startNodes(t, 2, { limits: { http: { maxPipeline: 1 } } })
  const sdk = new Sdk(t, node?.url ?? '')
  const subscription = await sdk.subscribe('a')
  const numbers = Array.from({ length: 20 }, (_, n) => n)
  sdk.client.startBatching()
  const published = numbers.map((n) => sdk.publish('a', { n }))
  setImmediate(() => sdk.client.stopBatching())
  await Promise.all(published)
  t.strictSame(await subscription.numbers(numbers.length), numbers)
})

test('a message that is nested too deeply fails alone', async (t) => {
  const client = await PlainClient.connect(t, new NodeClient(t, await startNode(t)).url)
  const deep = JSON.parse(`${'['.repeat(70)}${']'.repeat(70)}`)
  t.match(await client.call({ publish: { channel: 'a', data: { deep } } }), { error: { message: /nested deeper/ } })
  t.match(await client.call({ publish: { channel: 'a', data: {} } }), { publish: Object })
})
