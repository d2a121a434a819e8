// centrifuge-js moves to another node after its channels have been quiet for several retention periods.
import { type Test, test } from 'tap'
import { endpointOf, Sdk } from '../../support/centrifugo.js'
import { poll, publish, startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from '../jetstream/nats.js'

const options = { retentionSeconds: 1 }

const backends = {
  mesh: (t: Test) => startNodes(t, 2, options),
  JetStream: async (t: Test) => {
    const jetstream = urlsOf(await startNats(t))
    const nodes = await Promise.all(['a', 'b'].map((name) => startNode(t, { ...options, jetstream, name })))
    await until('both are ready', () => nodes.every(({ ready }) => ready))
    return nodes
  },
}

for (const [backend, start] of Object.entries(backends))
  test(`${backend}: quiet channels recover, and a channel with a lost message does not`, async (t) => {
    const [first, second] = await start(t)
    if (!first || !second) throw new Error('two nodes are needed')
    await publish(first, 'other', {})
    await publish(second, 'other', {})
    const sdk = new Sdk(t, first.url)
    const subscriptions = await Promise.all(['empty', 'used', 'lost'].map((channel) => sdk.subscribe(channel)))
    await publish(first, 'used', { n: 0 })
    await subscriptions[1]?.numbers(1)
    sdk.client.disconnect()

    await publish(first, 'lost', {})
    const { message_id: cursor } = JSON.parse((await publish(first, 'other', {})).text)
    await publish(first, 'other', {})
    await until('a native cursor is too old for any channel', async () => {
      return (await poll(second, { channels: ['empty'], cursor, timeout: 0 })).gap
    })

    // The SDK has no method that changes its address.
    Reflect.set(sdk.client, '_endpoint', endpointOf(second.url))
    sdk.client.connect()
    const replies = await Promise.all(subscriptions.map(({ confirmations }) => confirmations.nth(1)))
    t.match(replies, [{ recovered: true }, { recovered: true }, { recovered: false }])
    t.equal(second.http.server.pushRegistry.openCount, 1, 'the client has moved')
    for (const channel of ['empty', 'used', 'lost']) await publish(first, channel, { n: 1 })
    const received = await Promise.all(subscriptions.map((each, i) => each.numbers(i === 1 ? 2 : 1)))
    t.strictSame(received, [[1], [0, 1], [1]])
    t.ok(subscriptions.every(({ confirmations }) => confirmations.items.length === 2))
  })
