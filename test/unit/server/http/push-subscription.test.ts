// What a subscription writes to its client for each result of the engine, above all while the socket is full. A real
// socket cannot be made full at a chosen moment, so these tests use a stand-in.
import { type Test, test } from 'tap'
import type { Delivery, Effect, From } from '../../../../src/core/step.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { PushConnection } from '../../../../src/server/http/push/connection.js'
import { PushRegistry } from '../../../../src/server/http/push/registry.js'
import type { SubscriptionTransport } from '../../../../src/server/http/push/subscription.js'
import { formatFrom } from '../../../../src/server/http/start-position.js'
import { missing } from '../../../../src/shared/missing.js'
import { FakeNode } from '../../../support/fake-node.js'

const open = (t: Test, from: From) => {
  const [node, written, deferred] = [new FakeNode(), [] as string[], [] as (() => void)[]]
  const socket = {
    writableNeedDrain: false,
    writableLength: 0,
    write: (text: string) => written.push(text),
    cork() {},
    uncork() {},
  }
  const socketBuffers = {
    isWatched: true,
    hasRoom: true,
    check() {},
    onWrite() {},
    admits: (): boolean => socketBuffers.hasRoom,
    afterNextCheck: (check: () => void): object => Object.assign(socketBuffers, { check }),
  }
  const connections = { socketBuffers }
  const workQueue = { defer: (work: () => void) => deferred.push(work) }
  const context = { node, options: httpDefaults, connections, workQueue, counters: { events: { add() {} } } }
  const pushRegistry = new PushRegistry(context as never)
  const request = {
    context,
    tenant: 'main',
    identity: {},
    connection: { socket, write: socket.write },
    reportGap() {},
    occupy() {},
  }
  const connection = new PushConnection(pushRegistry, request as never, {
    counts: pushRegistry.getOrCreateCounts('test'),
    end() {},
  })
  const transport: SubscriptionTransport = {
    format: {
      encodeDelivery: ({ gap, cursor }, at) => `${gap ? 'gap' : 'messages'} ${at}-${cursor}`,
      encodeHeartbeat: (cursor) => `heartbeat ${cursor}`,
    },
    onStarted: (cursor) => written.push(`started ${cursor}`),
    onCaughtUp: (cursor) => written.push(`caught up ${cursor}`),
    end() {},
  }
  pushRegistry.add(connection)
  t.teardown(() => connection.close())
  connection.startPrimary(transport, { channels: ['a'] } as never, from)
  const subscription = connection.primary ?? missing()
  /** Passes a result whose only message, if its type has messages, has the id `cursor`. */
  const give = (type: Effect['type'], cursor: string, more: Partial<Delivery> = {}): void => {
    const delivery = { messages: [{ id: cursor, head: '', tail: '' }], cursor, ...more }
    subscription.settle({ type, cursor, channels: ['a'], delivery } as never)
  }
  /** Runs the deferred work, and returns the positions from which the subscription has asked so far. */
  const asked = (): string[] => {
    for (const work of deferred.splice(0)) work()
    return node.polls.map(({ from }) => formatFrom(from))
  }
  const drain = (): void => {
    socket.writableNeedDrain = false
    connection.onDrain()
  }
  return { connection, subscription, transport, pushRegistry, node, socket, socketBuffers, written, give, asked, drain }
}

test('a client is told once where it starts, and once that it has caught up', (t) => {
  const { subscription, written, give, asked } = open(t, 'earliest')
  subscription.sendHeartbeat()
  give('page', '1', { more: true })
  t.strictSame(asked(), ['earliest', '1'])
  give('page', '2')
  give('subscribed', '3')
  give('push', '4')
  t.strictSame(written, ['started earliest', 'messages earliest-1', 'messages 1-2', 'caught up 2', 'messages 2-4'])
  t.strictSame(asked(), ['earliest', '1'], 'a live subscription asks no more')
  t.end()
})

test('messages that meet a full socket are read again, and nothing overtakes them', (t) => {
  const { subscription, socket, written, give, asked, drain } = open(t, 'now')
  give('subscribed', '1')
  socket.writableNeedDrain = true
  subscription.sendHeartbeat('2')
  give('push', '3')
  give('deferred', '3')
  t.strictSame(asked(), ['now'])
  drain()
  drain()
  give('push', '4')
  subscription.sendHeartbeat('4')
  t.strictSame(written, ['started 1'])
  t.strictSame(asked(), ['now', '1'])
  t.end()
})

test('a page that meets a full socket does not count as caught up', (t) => {
  const { socket, written, give, asked, drain } = open(t, { cursor: '1' })
  socket.writableNeedDrain = true
  give('page', '2')
  give('subscribed', '2')
  drain()
  t.strictSame(written, ['started 1'])
  t.strictSame(asked(), ['1', '1'])
  t.end()
})

test('a gap without messages is written even to a full socket', (t) => {
  const { socket, written, give } = open(t, { cursor: '1' })
  socket.writableNeedDrain = true
  give('page', '2', { messages: [], gap: { reason: 'evicted' } })
  t.strictSame(written, ['started 1', 'gap 1-2', 'caught up 2'])
  t.end()
})

test('a client with too much unread on other connections is served again once it has read that', (t) => {
  const { socketBuffers, written, give, asked } = open(t, 'now')
  give('subscribed', '1')
  socketBuffers.hasRoom = false
  give('ephemeral', '1')
  give('push', '2')
  socketBuffers.check()
  t.strictSame(asked(), ['now'])
  socketBuffers.hasRoom = true
  socketBuffers.check()
  socketBuffers.hasRoom = false
  t.strictSame(asked(), ['now'], 'another subscription has taken the room')
  socketBuffers.hasRoom = true
  socketBuffers.check()
  t.strictSame(asked(), ['now', '1'])
  t.strictSame(written, ['started 1'])
  t.end()
})

test('a deferred subscription goes on from the engine’s cursor, unless it has closed', (t) => {
  const { connection, written, give, asked } = open(t, 'now')
  give('subscribed', '1')
  give('deferred', '2')
  t.strictSame(asked(), ['now', '2'])
  give('deferred', '3')
  connection.close()
  connection.write('late')
  t.strictSame(asked(), ['now', '2'])
  t.strictSame(written, ['started 1'])
  t.end()
})

test('the heartbeats of a connection with many subscriptions are sent in slices', (t) => {
  const { connection, transport, pushRegistry, node, asked } = open(t, 'now')
  for (let i = 0; i < 100; i++) {
    connection.addSubscription(transport).settle({ type: 'subscribed', cursor: '1', channels: ['a'] } as never)
  }
  const sizes: number[] = []
  node.step = (input) => void (input.type === 'refreshCursors' && sizes.push(input.subscribers.length))
  pushRegistry.check(pushRegistry.nowMs + httpDefaults.heartbeatIntervalMs)
  asked()
  t.strictSame(sizes, [31, 32, 32, 5], 'the first slice also has the connection itself')
  t.end()
})
