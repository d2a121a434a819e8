// Connection state recovery of Socket.IO. test/process/socket-io.test.ts kills servers and partitions their cluster.
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Test, test } from 'tap'
import type { Bus } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { historyLimits } from '../../../../src/sdk/socket-io/history.js'
import { logLimits } from '../../../../src/sdk/socket-io/log.js'
import { peerLimits } from '../../../../src/sdk/socket-io/peers.js'
import { sessionLimits } from '../../../../src/sdk/socket-io/sessions.js'
import { advanceClocks, stopWallClock } from '../../../support/clock.js'
import { forward } from '../../../support/forward.js'
import { serve } from '../../../support/serve.js'
import { embed } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'
import { reconnectionAt, type Served, startServer, startServers, Visitor } from './servers.js'

const twoServers = async (t: Test, connectionStateRecovery = {}) => {
  const node = await embed(t)
  const [a, b] = await startServers(t, [node, node], { connectionStateRecovery })
  return { node, a, b, visitor: await new Visitor(t).visit(a) }
}

/** Resolves when the other server has read all that this one has written. */
const settled = (server: Served): Promise<unknown> => server.io.fetchSockets()

/** Resolves when the log holds a batch with this text. */
const stored = async (bus: Bus, text: string): Promise<void> => {
  for await (const { message } of bus.subscribe<{ text: string }>('socket.io', { from: 'earliest' }))
    if (message?.text.includes(text)) return
}

const withLimit = <Limits extends object>(t: Test, limits: Limits, changed: Partial<Limits>): void => {
  const before = { ...limits }
  Object.assign(limits, changed)
  t.teardown(() => Object.assign(limits, before))
}

/** Returns a bus whose publishes wait from `hold` until `release`, as those of a blocked or dead server do. */
const withGate = (t: Test, bus: Bus) => {
  let held: Promise<void> | undefined
  const gate = {
    bus: {
      subscribe: bus.subscribe.bind(bus),
      publish: (channel: string, message: object) => Promise.resolve(held).then(() => bus.publish(channel, message)),
    } as Bus,
    hold(): void {
      held = new Promise((resolve) => Object.assign(gate, { release: resolve }))
      t.teardown(() => gate.release())
    },
    release(): void {},
  }
  return gate
}

test('a new server reads only the minutes in which clients can recover', async (t) => {
  const node = await embed(t)
  const subscribe = t.capture(node, 'subscribe', node.subscribe.bind(node))
  await startServer(t, node, { connectionStateRecovery: { maxDisconnectionDuration: 30_000 } })
  t.match(subscribe()[0]?.args[2], { from: 'last:150s' })
})

for (const isSilent of [false, true])
  for (const where of ['a', 'b'] as const)
    test(`a client returns to ${where} after a cut that a ${isSilent ? 'misses' : 'notices'}`, async (t) => {
      const { visitor, ...servers } = await twoServers(t)
      const { a, b } = servers
      const old = visitor.socket
      old.data = { user: 'ann', avatar: Buffer.of(1) }
      old.join('x')
      a.io.to('x').emit('e', 1)
      await visitor.upTo(1)
      await visitor.cut(isSilent)
      old.data.user = 'bo'
      a.io.to('x').emit('e', 2)
      old.emit('e', Buffer.of(3))
      a.io.volatile.emit('e', 'volatile')
      a.io.except('x').emit('e', 'for others')
      a.io.of('/other').emit('e', 'another namespace')
      a.io.timeout(1).emit('e', 'with an acknowledgement', () => {})
      a.io.local.emit('e', 4)
      await settled(a)
      b.io.local.emit('e', 'local at b')
      await settled(b)
      await visitor.visit(servers[where])
      b.io.to('x').emit('e', 5)
      t.strictSame(await visitor.upTo(5), [2, Buffer.of(3), 4, 5])
      t.match(visitor.socket, { recovered: true, id: old.id, data: { user: 'bo', avatar: Buffer.of(1) } })
      t.equal(visitor.client.recovered, true)
      t.equal(old.connected, false)
      t.equal((await a.io.fetchSockets()).length, 1)
    })

test('a returning client waits for a slow server, which has the logout', async (t) => {
  const node = await embed(t)
  const gate = withGate(t, node)
  const [a, b] = await startServers(t, [gate.bus, node])
  a.io.on('connection', (socket) => Object.assign(socket.data, { user: 'ann' }))
  const visitor = await new Visitor(t).visit(a)
  const old = visitor.socket
  gate.hold()
  old.data.user = null
  await visitor.cut(true)
  const returned = visitor.visit(b)
  await until('the old socket is closed', () => old.disconnected)
  gate.release()
  await returned
  t.match(visitor.socket, { recovered: true, data: { user: null } })
})

test('during an outage of the bus, servers do not consider each other dead', async (t) => {
  const wall = stopWallClock(t)
  withLimit(t, peerLimits, { checkMs: 1 })
  const node = await embed(t)
  const [first, second] = [withGate(t, node), withGate(t, node)]
  const [a] = await startServers(t, [first.bus, second.bus])
  // In the worst case, the outage begins just after an own batch, and just before the other server's next heartbeat.
  await settled(a)
  second.hold()
  const pass = async (ms: number): Promise<void> => {
    for (const endMs = wall.ms + ms; wall.ms < endMs; await sleep(2 * peerLimits.checkMs)) wall.ms += 100
  }
  await pass(0.9 * peerLimits.heartbeatMs)
  a.io.emit('e', 'the last batch')
  await stored(node, 'the last batch')
  first.hold()
  await pass(peerLimits.silenceMs)
  t.equal(await a.io.sockets.adapter.serverCount(), 2)
  for (const gate of [first, second]) gate.release()
})

test('a client of a dead server recovers the data of the last check', async (t) => {
  withLimit(t, sessionLimits, { checkMs: 10 })
  withLimit(t, peerLimits, { heartbeatMs: 50, greetingMs: 200, checkMs: 20 })
  const node = await embed(t)
  const gate = withGate(t, node)
  const [a, b] = await startServers(t, [gate.bus, node])
  const visitor = await new Visitor(t).visit(a)
  visitor.socket.data.user = 'stored by the check'
  await stored(node, 'stored by the check')
  gate.hold()
  await visitor.cut(true)
  const returned = visitor.visit(b)
  await reconnectionAt(b)
  advanceClocks(peerLimits.silenceMs)
  await returned
  t.match(visitor.socket, { recovered: true, data: { user: 'stored by the check' } })

  // The server was only paused, and what it writes about the session now is out of date.
  visitor.socket.data.user = 'newer'
  gate.release()
  await settled(a)
  await visitor.cut()
  t.match((await visitor.visit(a)).socket, { recovered: true, data: { user: 'newer' } })
})

for (const skipMiddlewares of [true, false])
  test(`the only client of a child namespace returns to a live one, ${skipMiddlewares ? 'without' : 'with'} middlewares`, async (t) => {
    const node = await embed(t)
    const options = { cleanupEmptyChildNamespaces: true, connectionStateRecovery: { skipMiddlewares } }
    const [a, b] = await startServers(t, [node, node], options)
    a.io.of(/^\/team-\d$/).use((_socket, next) => setImmediate(next))
    const visitor = await new Visitor(t, '/team-7').visit(a)
    await visitor.cut(true)
    await visitor.visit(a)
    a.io.of('/team-7').emit('e', 1)
    await settled(a)
    b.io.of('/team-7').emit('e', 2)
    t.equal(visitor.client.recovered, true)
    t.strictSame(await visitor.upTo(2), [1, 2])
    visitor.client.disconnect()
    await until('no namespace', () => !a.io._nsps.has('/team-7'))
  })

test('the last events before a close arrive once, in order with those of other servers', async (t) => {
  const node = await embed(t)
  const gate = withGate(t, node)
  const [a, b] = await startServers(t, [gate.bus, node])
  const [visitor, witness] = [await new Visitor(t).visit(a), await new Visitor(t).visit(b)]
  gate.hold()
  a.io.emit('e', 2)
  a.io.emit('e', 3)
  const closed = a.io.close()
  b.io.emit('e', 1)
  await witness.upTo(1)
  gate.release()
  await Promise.all([closed, until('a disconnect', () => visitor.client.disconnected)])
  t.strictSame(visitor.got, [1, 2, 3])
  await visitor.visit(b)
  b.io.emit('e', 4)
  t.equal(visitor.client.recovered, true)
  t.strictSame(await visitor.upTo(4), [1, 2, 3, 4])
})

test('a socketsLeave that crosses the disconnect of its socket still counts', async (t) => {
  const node = await embed(t)
  const gate = withGate(t, node)
  const [a, b] = await startServers(t, [gate.bus, node])
  const visitor = await new Visitor(t).visit(a)
  visitor.socket.join('staff')
  await settled(a)
  gate.hold()
  await visitor.cut()
  b.io.socketsLeave('staff')
  await b.io
    .timeout(50)
    .fetchSockets()
    .catch(() => {})
  gate.release()
  t.strictSame([...(await visitor.visit(b)).socket.rooms], [visitor.socket.id])
})

test('a server outlasts a bus that refuses it for a while', async (t) => {
  withLimit(t, logLimits, { retryMs: 20 })
  const node = await embed(t, { listen: '127.0.0.1:0' })
  let isRefusing = false
  const proxy = createServer((incoming, response) => {
    if (isRefusing) return void response.writeHead(401).end()
    forward(incoming, response, `${node.url}${incoming.url}`)
  })
  const { host } = await serve(t, proxy)
  const client = connect({ ...unhurried, servers: [`http://${host}`], discover: false, transport: 'poll' })
  t.teardown(() => client.close())
  const [a, b] = await startServers(t, [client, node])
  const visitor = await new Visitor(t).visit(a)
  const refuse = async (): Promise<void> => {
    isRefusing = true
    // This event does not arrive yet if the client is between two polls.
    b.io.emit('ends the poll')
    a.errors.length = 0
    await until('a refusal', () => a.errors.length > 1)
  }

  await refuse()
  b.io.emit('e', 1)
  a.io.emit('e', 2)
  await until('more refusals', () => a.errors.length > 6)
  isRefusing = false
  t.strictSame(await visitor.upTo(2), [1, 2], 'a short refusal loses nothing')
  t.equal(visitor.client.connected, true, 'a short refusal loses nothing')

  await refuse()
  withLimit(t, logLimits, { refusedMs: 0 })
  await until('a disconnect', () => visitor.client.disconnected)
  isRefusing = false
  await until('a response', () =>
    a.io
      .timeout(200)
      .fetchSockets()
      .catch(() => false),
  )
  await visitor.visit(a)
  b.io.emit('e', 3)
  t.equal(visitor.client.recovered, false, 'after a long one, its clients are told')
  t.strictSame(await visitor.upTo(3), [3], 'after a long one, its clients are told')
})

test('a replay follows the joins and leaves of the session', async (t) => {
  const { a, b, visitor } = await twoServers(t)
  await visitor.cut(true)
  a.io.to('x').emit('e', 'before the join')
  visitor.socket.join('x')
  a.io.to('x').emit('e', 1)
  visitor.socket.leave('x')
  a.io.to('x').emit('e', 'after the leave')
  visitor.socket.conn.close()
  await until('a disconnect', () => visitor.socket.disconnected)
  a.io.in(visitor.socket.id).socketsJoin(['y', 'z'])
  a.io.in('y').socketsLeave('z')
  a.io.to('z').emit('e', 'after socketsLeave')
  a.io.to('y').emit('e', 2)
  await settled(a)
  await visitor.visit(b)
  t.strictSame(await visitor.upTo(2), [1, 2])
  t.strictSame([...visitor.socket.rooms], [visitor.socket.id, 'y'])
})

test('a server that starts later recovers clients, and repeats no old request', async (t) => {
  const { node, a, b, visitor } = await twoServers(t)
  a.io.serverSideEmit('tell')
  a.io.emit('e', 1)
  await Promise.all([a.io.close(), b.io.close()])
  // It reads nothing until the client is there, and then learns that older messages are gone.
  let read = (): void => {}
  const reading = new Promise<void>((resolve) => {
    read = resolve
  })
  const slow = {
    subscribe(channel: string, handler: (event: object) => void, options: object) {
      const started = reading.then(() => handler({ type: 'gap', reason: 'evicted' }))
      return node.subscribe(channel, (event) => started.then(() => handler(event)), options)
    },
    publish: node.publish.bind(node),
  }
  const next = await startServer(t, slow as unknown as Bus)
  void reconnectionAt(next).then(read)
  next.io.on('tell', () => t.fail('an old request'))
  await until('a disconnect', () => visitor.client.disconnected)
  await visitor.visit(next)
  next.io.emit('e', 2)
  t.equal(visitor.client.recovered, true)
  t.strictSame(await visitor.upTo(2), [1, 2])
})

test('events wait for the middlewares, and go to no client that they refuse', async (t) => {
  const { a, b, visitor } = await twoServers(t, { skipMiddlewares: false })
  let isAllowed = false
  b.io.use((_socket, next) => {
    b.io.emit('e', isAllowed ? 3 : 2)
    void settled(b).then(() => {
      if (isAllowed) b.io.emit('e', 4)
      next(isAllowed ? undefined : new Error('no'))
    })
  })
  await visitor.cut()
  a.io.emit('e', 1)
  await settled(a)
  await new Promise((resolve) => visitor.aim(b.url).connect().once('connect_error', resolve))
  await until('a closed connection', () => visitor.client.io.engine.readyState === 'closed')
  t.strictSame(visitor.got, [])
  t.strictSame(visitor.client.receiveBuffer, [])
  isAllowed = true
  await visitor.visit(b)
  t.equal(visitor.client.recovered, true)
  t.strictSame(await visitor.upTo(4), [1, 2, 3, 4])
})

test('a volatile event does not spoil the offset', async (t) => {
  const { a, b, visitor } = await twoServers(t)
  a.io.volatile.emit('e', 'a text')
  await visitor.upTo('a text')
  await visitor.cut()
  t.equal((await visitor.visit(b)).client.recovered, true)
})

test('a quiet client stays recoverable for longer than the history is retained', async (t) => {
  withLimit(t, historyLimits, { refreshMs: 100 })
  const wall = stopWallClock(t)
  const { b, visitor } = await twoServers(t, { maxDisconnectionDuration: 2000 })
  for (let i = 0; i < 22; i++) {
    wall.ms += historyLimits.refreshMs
    const before = visitor.session._lastOffset
    await until('a new offset', () => visitor.session._lastOffset !== before)
  }
  await visitor.cut()
  t.equal((await visitor.visit(b)).client.recovered, true)
})

type Spoil = (given: Awaited<ReturnType<typeof twoServers>> & { readonly t: Test }) => unknown

const afterCut =
  (spoil: Spoil): Spoil =>
  async (given) => {
    await given.visitor.cut()
    await spoil(given)
  }

const withOffset = (change: (offset: string) => string): Spoil =>
  afterCut(({ visitor: { session } }) => Object.assign(session, { _lastOffset: change(session._lastOffset ?? '') }))

const unrecoverable: { readonly [why: string]: Spoil } = {
  'an invented id': afterCut(({ visitor }) => Object.assign(visitor.session, { _pid: 'A'.repeat(20) })),
  'a huge id': afterCut(({ visitor }) => Object.assign(visitor.session, { _pid: 'A'.repeat(500_000) })),
  'an invented offset': withOffset(() => 'abc.0'),
  'an offset beyond its batch': withOffset((offset) => `${offset}99`),
  'the offset "earliest"': withOffset(() => 'earliest'),
  'an offset from before the session': async ({ t, a, visitor }) => {
    const later = await new Visitor(t).visit(a)
    await visitor.cut()
    visitor.session._pid = later.session._pid
  },
  'the session of another namespace': afterCut(async ({ t, a, visitor }) => {
    a.io.of('/other')
    const { _pid, _lastOffset } = (await new Visitor(t, '/other').visit(a)).session
    Object.assign(visitor.session, { _pid, _lastOffset })
  }),
  'a goodbye': ({ visitor }) => until('a disconnect', () => visitor.client.disconnect() && visitor.socket.disconnected),
  'a disconnect by the server': ({ visitor }) => visitor.socket.disconnect(),
  'disconnectSockets while it is away': afterCut(({ a, visitor }) => a.io.in(visitor.socket.id).disconnectSockets()),
  'data that is not JSON': async ({ t, a, visitor }) => {
    visitor.socket.data = { n: 1n }
    await visitor.cut()
    t.match(a.errors, [{ message: /socket.data/ }])
  },
  'a room that is not JSON': async ({ visitor }) => {
    // Programs often join the room that a client names.
    void visitor.socket.join([JSON.parse('['.repeat(50_000) + ']'.repeat(50_000))])
    await visitor.cut()
  },
  'more events than a server retains': afterCut(({ t, a }) => {
    withLimit(t, historyLimits, { size: 10_000 })
    a.io.to('nobody').emit('e', 'x'.repeat(10_000))
  }),
}

for (const [why, spoil] of Object.entries(unrecoverable))
  test(`a client recovers nothing after ${why}`, async (t) => {
    const given = await twoServers(t)
    const { a, b, visitor } = given
    await spoil({ ...given, t })
    a.io.emit('e', 'missed')
    await settled(a)
    await until('a disconnect', () => visitor.client.disconnected)
    await visitor.visit(b)
    b.io.emit('e', 'new')
    t.equal(visitor.client.recovered, false)
    t.strictSame(await visitor.upTo('new'), ['new'])
  })

test('a client recovers nothing after maxDisconnectionDuration', async (t) => {
  const { a, b, visitor } = await twoServers(t, { maxDisconnectionDuration: 1 })
  await visitor.cut()
  await settled(a)
  await new Promise((resolve) => setTimeout(resolve, 5))
  t.equal((await visitor.visit(b)).client.recovered, false)
})

test('clients are told when their server has a gap, or cannot publish', async (t) => {
  const node = await embed(t)
  let pass = (_event: object): unknown => undefined
  let isBroken = false
  const faulty = {
    subscribe(channel: string, handler: typeof pass, options: object) {
      pass = handler
      return node.subscribe(channel, handler, options)
    },
    publish: (channel: string, message: object) => node.publish(isBroken ? '' : channel, message),
  }
  const server = await startServer(t, faulty as unknown as Bus)
  const visitor = await new Visitor(t).visit(server)
  pass({ type: 'gap', reason: 'evicted' })
  await until('a disconnect', () => visitor.client.disconnected)
  t.equal((await visitor.visit(server)).client.recovered, false)

  isBroken = true
  server.io.emit('e', 'lost')
  await until('a disconnect', () => visitor.client.disconnected)
  isBroken = false
  t.equal((await visitor.visit(server)).client.recovered, false)
  t.match(server.errors, [{ name: 'RefusedError' }])
})
