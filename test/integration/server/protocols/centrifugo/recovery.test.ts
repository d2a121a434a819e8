// A client of Centrifugo's protocol recovers the messages that it has missed, or is told that it cannot.
import { test } from 'tap'
import { barrierMs } from '../../../../../src/core/cluster/read-barrier.js'
import { createErrorResponse } from '../../../../../src/server/http/errors.js'
import { computeOffset } from '../../../../../src/server/protocols/centrifugo/recovery.js'
import { encodings, PlainClient, Sdk } from '../../../../support/centrifugo.js'
import { advanceClocks, holdTimeouts } from '../../../../support/clock.js'
import { NodeClient } from '../../../../support/node-client.js'
import { expectStatus } from '../../../../support/request.js'
import { poll, publish, startNode, startNodes } from '../../../../support/test-nodes.js'
import { until } from '../../../../support/until.js'
import { passTime } from './pass-time.js'

const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i)

const publishAll = async (server: NodeClient, numbers: readonly number[], text = ''): Promise<void> => {
  const messages = numbers.map((n) => ({ channel: 'a', message: { n, text } }))
  await (await expectStatus(server.post('publish', JSON.stringify({ messages })))).text()
}

const heartbeats = { heartbeatIntervalMs: 10_000, pushCheckMs: 20 }

for (const encoding of encodings)
  test(`${encoding}: a client that returns gets what it has missed, once and in order`, async (t) => {
    const server = new NodeClient(t, await startNode(t))
    const sdk = new Sdk(t, server.url, encoding)
    const subscription = await sdk.subscribe('a')
    let count = 0
    // The first absence resumes by the epoch. The others resume by an offset, which each of the searches finds once.
    for (const [round, missed] of [3, 0, 7, 8, 200, 999].entries()) {
      sdk.client.disconnect()
      if (missed > 0) await publishAll(server, range(count, count + missed), 'x'.repeat(200))
      sdk.client.connect()
      const expected = { wasRecovering: true, recovered: true, hasRecoveredPublications: missed > 0 }
      t.match(await subscription.confirmations.nth(round + 1), expected, `${missed} missed`)
      count += missed
      await server.publish('a', { n: count++ })
      t.strictSame(await subscription.numbers(count), range(0, count))
    }
  })

test('a position from one node recovers at another', async (t) => {
  const [first, second] = await startNodes(t, 2)
  if (!first || !second) throw new Error('two nodes are needed')
  const before = await new Sdk(t, first.url).subscribe('a')
  for (const n of [0, 1, 2]) await publish(n === 1 ? second : first, 'a', { n })
  const { offset } = await before.publications.nth(0)
  const { epoch = '' } = before.confirmations.items[0]?.streamPosition ?? {}
  const after = await new Sdk(t, second.url, 'protobuf').subscribe('a', { since: { epoch, offset } })
  t.match(after.confirmations.items, [{ recovered: true }])
  t.strictSame(await after.numbers(2), [1, 2])
})

// test/scenarios/latest-write.ts shows that such a read outlasts the stall.
test('a recovery waits at the read barrier for as long as a crash can stall commits', async (t) => {
  const node = await startNode(t)
  const steps = t.capture(node, 'step', node.step)
  await new Sdk(t, node.url).subscribe('a', { since: { epoch: 'earliest', offset: 1 } })
  const waits = steps().flatMap(({ args: [input] }) => (input.type === 'subscribe' ? input.subscriber : []))
  const longestMs = Math.max(...waits.map(({ barrierRetries = 0 }) => (barrierRetries + 1) * barrierMs))
  t.equal(longestMs, 4000)
})

test('beyond a limit or an eviction, a client is told recovered: false, and continues with new messages', async (t) => {
  const limits = { http: { maxRecoveryMessages: 10, maxRecoveryBytes: 5000, maxPageBytes: 1000 } }
  const cases = [
    ['10 messages', {}, 10, 0, true],
    ['11 messages', {}, 11, 0, false],
    ['4 kB', {}, 4, 1000, true],
    ['6 kB', {}, 6, 1000, false],
    ['a full channel', { retentionCount: 3 }, 3, 0, true],
    ['one evicted message', { retentionCount: 3 }, 4, 0, false],
    ['an eviction', { retentionCount: 3 }, 5, 0, false],
  ] as const
  for (const [name, options, missed, size, recovered] of cases)
    for (const received of [0, 1]) {
      const server = new NodeClient(t, await startNode(t, { ...options, limits }))
      const sdk = new Sdk(t, server.url)
      const subscription = await sdk.subscribe('a')
      if (received > 0) await publishAll(server, [-1])
      await subscription.numbers(received)
      sdk.client.disconnect()
      await publishAll(server, range(0, missed), 'x'.repeat(size))
      sdk.client.connect()
      t.match(await subscription.confirmations.nth(1), { wasRecovering: true, recovered }, `${name} after ${received}`)
      await server.publish('a', { n: 99 })
      const expected = [...range(-received, recovered ? missed : 0), 99]
      t.strictSame(await subscription.numbers(expected.length), expected)
    }
})

test('a position of another cluster, or of Centrifugo, is not recovered', async (t) => {
  const [old, server] = [new NodeClient(t, await startNode(t)), new NodeClient(t, await startNode(t))]
  const id = await old.publish('a', {})
  await server.publish('a', {})
  const client = await PlainClient.connect(t, server.url)
  for (const position of [
    { epoch: id },
    { epoch: id, offset: computeOffset(id) },
    { epoch: '_' },
    { epoch: 'x', offset: 7 },
  ]) {
    const { subscribe } = await client.call({ subscribe: { channel: 'a', recover: true, ...position } })
    t.match(subscribe, { was_recovering: true, recovered: false, epoch: /^1\./ }, JSON.stringify(position))
    t.strictSame(subscribe.publications, [])
    await client.call({ unsubscribe: { channel: 'a' } })
  }
})

test('an epoch may be any start position of the native API', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const id = await server.publish('a', { n: 0 })
  await publishAll(server, [1, 2])
  const starts = { '': [0, 1, 2], earliest: [0, 1, 2], last: [2], 'last:2': [1, 2], [id]: [1, 2] }
  for (const [epoch, expected] of Object.entries(starts)) {
    const subscription = await new Sdk(t, server.url).subscribe('a', { since: { epoch, offset: 0 } })
    t.strictSame(await subscription.numbers(expected.length), expected, epoch)
  }
  const { events } = new Sdk(t, server.url).open('a', { since: { epoch: 'last:0', offset: 0 } })
  t.match(await events.nth(1), { type: 'unsubscribed', code: 112, reason: /write last/ })
})

test('a client whose last value was replaced is told recovered: false, and gets the current value', async (t) => {
  const server = new NodeClient(t, await startNode(t, { channelRetention: ['a=newest:1h'] }))
  const sdk = new Sdk(t, server.url)
  const subscription = await sdk.subscribe('a')
  await server.publish('a', { n: 0 })
  await subscription.numbers(1)
  sdk.client.disconnect()
  for (const n of [1, 2]) await server.publish('a', { n })
  sdk.client.connect()
  t.match(await subscription.confirmations.nth(1), { recovered: false })
  t.strictSame(await subscription.numbers(2), [0, 2])
})

for (const arrival of ['live', 'in the subscribe reply'])
  test(`a client recovers on an unchanged last value that arrived ${arrival}`, async (t) => {
    const server = new NodeClient(t, await startNode(t, { channelRetention: ['a=newest:1h', 'b=newest:1h'] }))
    if (arrival !== 'live') await server.publish('a', { n: 0 })
    const sdk = new Sdk(t, server.url)
    const subscription = await sdk.subscribe('a', { since: { epoch: 'last', offset: 0 } })
    if (arrival === 'live') await server.publish('a', { n: 0 })
    await subscription.numbers(1)
    sdk.client.disconnect()
    await server.publish('b', {})
    sdk.client.connect()
    t.match(await subscription.confirmations.nth(1), { recovered: true })
    await server.publish('a', { n: 1 })
    t.strictSame(await subscription.numbers(2), [0, 1])
  })

test('an SDK with getState reloads its state when it cannot recover', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2 }))
  let loads = 0
  const getState = async () => {
    loads++
    return { epoch: (await poll(server.node, { channels: ['a'], timeout: 0 })).cursor, offset: 0 }
  }
  const sdk = new Sdk(t, server.url)
  const subscription = await sdk.subscribe('a', { getState, minResubscribeDelay: 1 })
  sdk.client.disconnect()
  await publishAll(server, range(0, 5))
  sdk.client.connect()
  t.match(await subscription.confirmations.nth(1), { recovered: true })
  t.equal(loads, 2)
})

test('an SDK whose getState returns the same lost position gets recovered: false, and does not loop', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2 }))
  const epoch = await server.publish('a', {})
  await publishAll(server, range(0, 5))
  let loads = 0
  const getState = () => {
    loads++
    return Promise.resolve({ epoch, offset: 0 })
  }
  const subscription = await new Sdk(t, server.url).subscribe('a', { getState, minResubscribeDelay: 1 })
  t.match(subscription.confirmations.items, [{ wasRecovering: true, recovered: false }])
  t.equal(loads, 2)
})

test('a connection remembers as many rejected positions as it may have subscriptions', async (t) => {
  const server = new NodeClient(t, await startNode(t, { limits: { http: { maxSubscriptionsPerConnection: 2 } } }))
  const client = await PlainClient.connect(t, server.url)
  const codes = []
  for (const channel of ['a', 'b', 'c', 'a', 'c', 'c']) {
    const { error } = await client.call({ subscribe: { channel, recover: true, epoch: '_', flag: 2 } })
    await client.call({ unsubscribe: { channel } })
    codes.push(error?.code)
  }
  t.strictSame(codes, [112, 112, 112, 112, undefined, 112])
})

test('a gap in a live subscription leads to recovered: false', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2 }))
  const subscription = await new Sdk(t, server.url).subscribe('a')
  // A channel cannot retain this batch, so it loses messages before they are delivered.
  await publishAll(server, range(0, 5))
  t.match(await subscription.events.nth(1), { type: 'subscribing', code: 2500, reason: 'insufficient state' })
  t.match(await subscription.confirmations.nth(1), { wasRecovering: true, recovered: false })
  await server.publish('a', { n: 9 })
  t.strictSame(await subscription.numbers(1), [9])
})

test('a connected client gets no event from a recovery, nor while its channel is quiet', async (t) => {
  const server = new NodeClient(t, await startNode(t, { retentionSeconds: 1, limits: { http: heartbeats } }))
  const epoch = await server.publish('a', { n: 0 })
  await server.publish('a', { n: 1 })
  const client = await PlainClient.connect(t, server.url)
  client.replies.each((reply) => Object.keys(reply).length === 0 && client.socket.send('{}'))
  await client.call({ subscribe: { channel: 'a', recover: true, epoch } })
  await client.call({ subscribe: { channel: 'b', recover: true, epoch: '_' } })
  for (let i = 0; i < 3; i++) {
    await server.publish('other', {})
    await passTime(server, heartbeats.heartbeatIntervalMs)
    // The reply to a command follows whatever the heartbeat has sent.
    await client.call({ rpc: {} })
  }
  await server.publish('a', { n: 2 })
  t.match(await client.replies.find(({ push }) => push), { push: { pub: { data: { n: 2 } } } })
})

test('a temporary error of a live subscription makes the client reconnect and recover', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const sdk = new Sdk(t, server.url)
  const subscription = await sdk.subscribe('a')
  for (const each of server.node.http.server.pushRegistry.addedSubscriptions)
    each.end(createErrorResponse('overloaded', 'no memory'))
  t.match(await subscription.confirmations.nth(1), { recovered: true })
  t.match(sdk.events.items.at(-2), { event: 'connecting', code: 3013 })
  t.notOk(subscription.events.items.some(({ code }) => code === 2500))
})

test('a second subscribe to a channel gets error 105, and the first subscription continues', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  const client = await PlainClient.connect(t, server.url)
  await client.call({ subscribe: { channel: 'a' } })
  t.match(await client.call({ subscribe: { channel: 'a' } }), { error: { code: 105 } })
  await server.publish('a', { n: 0 })
  t.match(await client.replies.find(({ push }) => push), { push: { pub: { data: { n: 0 } } } })
})

test('a client cannot collect more ended subscriptions than it may have open', async (t) => {
  const limits = { http: { maxSubscriptionsPerConnection: 1 } }
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2, limits }))
  const client = await PlainClient.connect(t, server.url)
  for (const channel of ['a', 'b']) {
    await client.call({ subscribe: { channel } })
    const messages = range(0, 5).map((n) => ({ channel, message: { n } }))
    await expectStatus(server.post('publish', JSON.stringify({ messages })))
    await client.replies.find(({ push }) => push?.unsubscribe && push.channel === channel)
  }
  t.match(await client.closed, { code: 3011 })
})

test('a client that ignores the request to subscribe again is made to reconnect, and others are not', async (t) => {
  const resubscribeMs = 77_000
  const expireDeadlines = holdTimeouts(t, (ms) => ms === resubscribeMs)
  const server = new NodeClient(t, await startNode(t, { retentionCount: 2, limits: { http: { resubscribeMs } } }))
  const obeying = await PlainClient.connect(t, server.url)
  const ignoring = await PlainClient.connect(t, server.url)
  const slow = await PlainClient.connect(t, server.url)
  const subscribe = { channel: 'a' }
  for (const client of [obeying, ignoring, slow]) await client.call({ subscribe })
  // A pong that answers no ping must not count for a later one.
  await slow.send('{}')
  await slow.call({ subscribe: { channel: 'b' } })
  const messages = range(0, 5).map((n) => ({ channel: 'b', message: { n } }))
  await expectStatus(server.post('publish', JSON.stringify({ messages })))
  await publishAll(server, range(0, 5))
  // The slow client has processed only the first of its two requests.
  for (const client of [obeying, ignoring, slow]) {
    await client.replies.find(({ push }) => push?.unsubscribe && push.channel === 'a')
    await client.send('{}')
    await client.call({ rpc: {} })
  }
  await obeying.call({ subscribe })
  expireDeadlines()
  t.match(await slow.call({ subscribe }), { subscribe: Object })
  t.match(await ignoring.closed, { code: 3011 })
  t.match(await obeying.call({ unsubscribe: subscribe }), { unsubscribe: Object })
})

test('a client recovers after its last message has reached the maximum age', async (t) => {
  const server = new NodeClient(t, await startNode(t, { channelRetention: ['a=100:1h'] }))
  const sdk = new Sdk(t, server.url)
  const subscription = await sdk.subscribe('a')
  await publishAll(server, [0, 1])
  await subscription.numbers(2)
  sdk.client.disconnect()
  advanceClocks(3_600_000)
  await until('both messages are evicted', async () => (await server.count('evicted')) === 2)
  await publishAll(server, [2])
  sdk.client.connect()
  t.match(await subscription.confirmations.nth(1), { recovered: true })
  t.strictSame(await subscription.numbers(3), [0, 1, 2])
})

test('a client that has missed a purged message is told recovered: false', async (t) => {
  const server = new NodeClient(t, await startNode(t))
  for (const missed of [0, 1]) {
    const sdk = new Sdk(t, server.url)
    const subscription = await sdk.subscribe('a')
    await publishAll(server, [0])
    await subscription.numbers(1)
    sdk.client.disconnect()
    if (missed > 0) await publishAll(server, [1])
    await expectStatus(server.post('purge', JSON.stringify({ channels: ['a'] })))
    sdk.client.connect()
    t.match(await subscription.confirmations.nth(1), { recovered: missed === 0 })
  }
})
