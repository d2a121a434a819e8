// A client of Centrifugo's protocol may discard a late subscribe reply, and still process the pushes that follow it.
import { type Test, test } from 'tap'
import { PlainClient } from '../../../../support/centrifugo.js'
import { NodeClient } from '../../../../support/node-client.js'
import { startNode, type TestOptions } from '../../../../support/test-nodes.js'

const setUp = async (t: Test, options: TestOptions = {}) => {
  const server = new NodeClient(t, await startNode(t, options))
  const epoch = await server.publish('a', { n: 0 })
  const client = await PlainClient.connect(t, server.url)
  const subscribe = async (position: object) =>
    (await client.call({ subscribe: { channel: 'a', recover: true, ...position } })).subscribe
  /** Returns the messages that have been pushed so far. The reply to a command follows them. */
  const listPushes = async () => {
    await client.call({ rpc: {} })
    return client.replies.items.flatMap(({ push }) => push?.pub ?? [])
  }
  return { server, client, epoch, subscribe, listPushes }
}

for (const recovered of [true, false])
  test(`no message follows a reply with recovered: ${recovered} until the client confirms its position`, async (t) => {
    const { server, client, epoch, subscribe, listPushes } = await setUp(t)
    await server.publish('a', { n: 1 })
    const reply = await subscribe({ epoch: recovered ? epoch : '_' })
    t.equal(reply.recovered, recovered)
    await server.publish('a', { n: 2 })
    t.strictSame(await listPushes(), [])
    t.match(await client.replies.find(({ push }) => push), { push: { unsubscribe: { code: 2500 } } })
    const confirmed = await subscribe({ epoch: reply.epoch, offset: reply.publications[0]?.offset })
    t.strictSame([confirmed.recovered, confirmed.publications], [true, []])
    t.match(await client.replies.find(({ push }) => push?.pub), { push: { pub: { data: { n: 2 } } } })
    t.equal((await listPushes()).length, 1)
    t.equal(server.node.http.server.pushRegistry.getOrCreateCounts('centrifugo').delivered, recovered ? 2 : 1)
  })

test('a client that has discarded recovered: false is told so again', async (t) => {
  const { subscribe } = await setUp(t)
  for (let i = 0; i < 2; i++) t.match(await subscribe({ epoch: '_' }), { recovered: false })
})

test('a client that subscribes again before it has processed a push is not recovered', async (t) => {
  const { server, epoch, subscribe, listPushes } = await setUp(t)
  const reply = await subscribe({ epoch })
  await server.publish('a', { n: 1 })
  t.equal((await listPushes()).length, 1, 'a reply without messages needs no confirmation')
  t.match(await subscribe({ epoch: reply.epoch }), { recovered: false })
})

test('a confirmation fails if messages have been evicted meanwhile', async (t) => {
  const { server, subscribe } = await setUp(t, { retentionCount: 1 })
  const { epoch } = await subscribe({ epoch: '_' })
  for (const n of [1, 2]) await server.publish('a', { n })
  t.match(await subscribe({ epoch }), { recovered: false })
})

test('a channel has exactly one subscriber throughout a renewal', async (t) => {
  const { server, subscribe } = await setUp(t, { trackChannels: ['a'] })
  const { pushRegistry, context } = server.node.http.server
  const { epoch } = await subscribe({ epoch: '_' })
  const tracked = [...pushRegistry.addedSubscriptions][0]?.occupied?.[0]
  const counts = new Set([tracked?.subscribers])
  const step = context.node.step.bind(context.node)
  context.node.step = (input) => {
    if (input.type === 'subscribe') counts.add(tracked?.subscribers)
    step(input)
  }
  await subscribe({ epoch })
  t.strictSame([...counts], [1])
})
