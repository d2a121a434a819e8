// What every adapter of Socket.IO offers, and the order of calls. `recovery.test.ts` has clients that reconnect.
import { type Test, test } from 'tap'
import { connect } from '../../../../src/sdk/client/index.js'
import { createAdapter } from '../../../../src/sdk/socket-io/index.js'
import { logLimits } from '../../../../src/sdk/socket-io/log.js'
import { Inbox } from '../../../support/push-clients.js'
import { embed, embedCluster } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until, waitLimitMs } from '../../../support/until.js'
import { startServer, startServers, Visitor } from './servers.js'

const setups = [
  { name: 'embedded nodes with recovery', isEmbedded: true, options: {} },
  { name: 'clients without recovery', isEmbedded: false, options: { connectionStateRecovery: undefined as never } },
]

for (const { name, isEmbedded, options } of setups)
  test(`the adapter offers the API of Socket.IO on ${name}`, async (t) => {
    const nodes = await embedCluster(t, 3, { listen: '127.0.0.1:0' })
    const buses = isEmbedded
      ? nodes
      : nodes.map(({ url }) => connect({ ...unhurried, servers: [url], discover: false }))
    t.teardown(() => Promise.all(buses.map((bus) => bus.close())))
    const servers = await startServers(t, buses, options)
    const [{ io }, second, third] = servers
    const visitAll = (t: Test, namespace?: string) =>
      Promise.all(servers.map((server) => new Visitor(t, namespace).visit(server))) as Promise<
        [Visitor, Visitor, Visitor]
      >
    const gotBy = (all: readonly Visitor[]): Promise<unknown[][]> => {
      for (const namespace of ['/', '/other']) io.of(namespace).emit('e', 'end')
      return Promise.all(all.map(async (visitor) => (await visitor.upTo('end')).slice(0, -1)))
    }
    const subtest = (title: string, run: (t: Test, visitors: [Visitor, Visitor, Visitor]) => Promise<void>) =>
      t.test(title, async (t) => {
        await until('no socket', () => servers.every(({ io }) => io.sockets.sockets.size === 0))
        await run(t, await visitAll(t))
      })
    for (const server of servers) server.io.of('/other')

    await subtest('rooms, except, local and namespaces select the receivers', async (t, [a, b, c]) => {
      const others = await visitAll(t, '/other')
      b.socket.join(['x', 'y'])
      c.socket.join('y')
      io.to(['x', 'y']).emit('e', 'in both')
      io.to('y').except('x').emit('e', 'only in y')
      io.except('y').emit('e', 'outside')
      io.local.emit('e', 'local')
      io.of('/other').emit('e', 'other')
      a.socket.broadcast.emit('e', 'from a')
      io.to(b.socket.id).emit('e', 'for b')
      t.strictSame(await gotBy([a, b, c, ...others]), [
        ['outside', 'local'],
        ['in both', 'from a', 'for b'],
        ['in both', 'only in y', 'from a'],
        ...others.map(() => ['other']),
      ])
    })

    await subtest('bytes and large events arrive intact, and arguments as they were at the call', async (t, all) => {
      const bytes = { list: [Buffer.of(1, 2), new Uint8Array([0, 3, 4]).subarray(1), new Uint8Array([5]).buffer] }
      const text = '😀"'.repeat(4 * logLimits.partSize)
      const changing = { n: 1, like: { type: 'Buffer', data: [1] } }
      for (const value of [bytes, text, changing]) io.emit('e', value)
      changing.n++
      for (const [first, second, third] of await gotBy(all)) {
        t.strictSame(first, { list: [Buffer.of(1, 2), Buffer.of(3, 4), Buffer.of(5)] })
        t.equal(second, text)
        t.strictSame(third, { ...changing, n: 1 })
      }
      t.throws(() => io.emit('e', 1n), TypeError)
    })

    await subtest('all clients get one order', async (t, all) => {
      for (let n = 0; n < 30; n++) {
        for (const [i, server] of servers.entries()) server.io.emit('e', `${i}:${n}`)
        await new Promise((resolve) => setTimeout(resolve, 1))
      }
      await until('all events', () => all.every(({ got }) => got.length === 90))
      for (const { got } of all) t.strictSame(got, all[0].got)
    })

    await subtest('acknowledgements arrive from all servers, or time out', async (t, [a, b, c]) => {
      for (const [i, { client }] of [a, b, c].entries()) client.on('ask', (answer) => answer(Buffer.of(i)))
      const all: Buffer[] = await io.timeout(waitLimitMs).emitWithAck('ask')
      t.strictSame(all.toSorted(Buffer.compare), [Buffer.of(0), Buffer.of(1), Buffer.of(2)])
      t.strictSame(await io.to('nobody').timeout(waitLimitMs).emitWithAck('ask'), [])
      t.strictSame(await a.socket.emitWithAck('ask'), Buffer.of(0))
      const [remote] = await io.in(c.socket.id).fetchSockets()
      t.strictSame(
        await new Promise((done) =>
          remote?.timeout(waitLimitMs).emit('ask', (_: unknown, value: unknown) => done(value)),
        ),
        Buffer.of(2),
      )
      await t.rejects(io.timeout(50).emitWithAck('unheard'), /timed out/)
    })

    await subtest(
      'socketsJoin, socketsLeave, fetchSockets and disconnectSockets reach all servers',
      async (t, [a, b, c]) => {
        c.socket.data = { name: 'c' }
        io.except(b.socket.id).socketsJoin('x')
        io.to('x').emit('e', 1)
        io.in(a.socket.id).socketsLeave('x')
        io.to('x').emit('e', 2)
        t.strictSame(await gotBy([a, b, c]), [[1], [], [1, 2]])
        t.match(await io.in('x').fetchSockets(), { length: 1, 0: { id: c.socket.id, data: { name: 'c' } } })
        t.equal((await io.fetchSockets()).length, 3)
        t.equal((await io.local.fetchSockets()).length, 1)
        io.emit('e', 'bye')
        io.disconnectSockets(true)
        await until('no connection', () => [a, b, c].every(({ client }) => client.disconnected))
        t.strictSame(a.got, ['bye'])
        t.strictSame(b.got, ['bye'])
        t.strictSame(c.got, ['bye'])
      },
    )

    await subtest('an event goes to the sockets that were its receivers at the call', async (t, [a]) => {
      a.socket.on('ask', (answer) => {
        io.to('x').emit('e', 'before the join')
        a.socket.join('x')
        io.to('x').emit('e', 1)
        a.socket.leave('x')
        io.to('x').emit('e', 'after the leave')
        a.socket.emit('e', 2)
        answer()
        io.timeout(1).emit('e', 4, () => {})
      })
      a.client.emit('ask', () => a.got.push(3))
      t.strictSame(await a.upTo(4), [1, 2, 3, 4])
      io.emit('e', 5)
      a.socket.emit('e', 6)
      a.socket.disconnect()
      t.equal(a.socket.connected, false)
      await until('a disconnect', () => a.client.disconnected)
      t.strictSame(a.got, [5, 6])
    })

    await t.test('serverSideEmit reaches the other servers that are running', async (t) => {
      const received = new Inbox<unknown>()
      for (const [i, server] of servers.entries())
        server.io.on('tell', (value) => received.put([i, value])).on('ask', (answer) => answer(i))
      io.serverSideEmit('tell', 'hello')
      t.strictSame((await io.serverSideEmitWithAck('ask')).toSorted(), [1, 2])
      t.strictSame((await received.first(2)).toSorted(), [
        [1, 'hello'],
        [2, 'hello'],
      ])
      await third.io.close()
      await until('two servers', async () => (await io.sockets.adapter.serverCount()) === 2)
      t.strictSame(await io.serverSideEmitWithAck('ask'), [1])
    })
    t.strictSame(servers[0].errors, [])
    t.strictSame(second.errors, [])
    t.strictSame(third.errors, [])
  })

test('a namespace may come and go at run time', async (t) => {
  const node = await embed(t)
  const [first, second] = await startServers(t, [node, node], { cleanupEmptyChildNamespaces: true })
  first.io.of(/^\/doc-\d$/)
  for (const round of [1, 2]) {
    const visitor = await new Visitor(t, '/doc-1').visit(first)
    second.io.of('/doc-1').emit('e', round)
    t.strictSame(await visitor.upTo(round), [round])
    visitor.client.disconnect()
    await until('no namespace', () => !first.io._nsps.has('/doc-1'))
  }
})

test('the first and the last socket of a namespace find those at other servers', async (t) => {
  const node = await embed(t)
  const servers = await startServers(t, [node, node, node], { cleanupEmptyChildNamespaces: true })
  const found = new Inbox<number>()
  for (const { io } of servers)
    io.of(/^\/team-\d$/).on('connection', async (socket) => {
      socket.on('disconnect', async () => found.put((await socket.nsp.fetchSockets()).length))
      const answers = socket.nsp.timeout(waitLimitMs).emitWithAck('ask')
      found.put((await socket.nsp.fetchSockets()).length)
      found.put((await answers).length)
    })
  const [ann, bo] = [new Visitor(t, '/team-7'), new Visitor(t, '/team-7')]
  for (const { client } of [ann, bo]) client.on('ask', (answer) => answer())
  await ann.visit(servers[0])
  await found.first(2)
  await bo.visit(servers[1])
  await found.first(4)
  bo.client.disconnect()
  t.strictSame(await found.first(5), [1, 1, 2, 2, 1])
})

test('the first request of a new server reaches all others', async (t) => {
  const node = await embed(t)
  const first = await startServer(t, node)
  first.io.on('ask', (answer) => answer('first'))
  await new Visitor(t).visit(first)
  const { io } = await startServer(t, node)
  const [sockets, answers] = await Promise.all([io.fetchSockets(), io.serverSideEmitWithAck('ask')])
  t.equal(sockets.length, 1)
  t.strictSame(answers, ['first'])
})

test('a listener for connect that is older than the adapter reaches its socket', async (t) => {
  const server = await startServer(t, await embed(t))
  const adapter = server.io.adapter()
  await server.io.sockets.adapter.close()
  server.io.sockets.prependListener('connect', (socket) => {
    socket.emit('e', 1)
    server.io.emit('e', 2)
  })
  server.io.adapter(adapter as never)
  t.strictSame(await (await new Visitor(t).visit(server)).upTo(2), [1, 2])
})

test('volatile events of one batch reach an idle client, and none pile up for a busy one', async (t) => {
  const server = await startServer(t, await embed(t))
  const visitor = await new Visitor(t).visit(server)
  for (const n of [1, 2, 3]) server.io.volatile.emit('e', n)
  t.strictSame(await visitor.upTo(3), [1, 2, 3])
  await server.io.fetchSockets()
  visitor.socket.conn.transport.writable = false
  server.io.volatile.emit('e', 4)
  await server.io.fetchSockets()
  visitor.socket.conn.transport.writable = true
  server.io.emit('e', 5)
  t.strictSame(await visitor.upTo(5), [5])
})

test('after attachApp, events arrive, and a private one goes to no other client', async (t) => {
  const node = await embed(t)
  const [a, b] = await startServers(t, [node, node])
  // uWebSockets.js is not on npm. What matters is that attachApp changes the prototype of all adapters.
  const app = { any: () => app, ws: () => app, get: () => app, publish: () => t.fail('an event went to a topic') }
  const { engine } = a.io
  a.io.attachApp(app)
  a.io.engine = engine
  for (const { io } of [a, b])
    io.engine.on('connection', ({ transport }) => Object.assign(transport.socket, { subscribe() {}, unsubscribe() {} }))
  const [ann, bo] = [await new Visitor(t).visit(a), await new Visitor(t).visit(a)]
  ann.socket.join('user:ann')
  ann.socket.emit('e', 1)
  a.io.to('user:ann').emit('e', 2)
  await a.io.fetchSockets()
  b.io.to('user:ann').emit('e', 3)
  b.io.emit('e', 4)
  t.strictSame(await ann.upTo(4), [1, 2, 3, 4])
  t.strictSame(await bo.upTo(4), [4])
  t.strictSame(a.errors, [])
})

test('values that are not JSON are reported where they arise', async (t) => {
  const node = await embed(t)
  const [a, b] = await startServers(t, [node, node], { connectionStateRecovery: undefined as never })
  t.throws(() => a.io.serverSideEmit('tell', 1n), TypeError)
  ;(await new Visitor(t).visit(b)).socket.data.n = 1n
  await t.rejects(a.io.timeout(100).fetchSockets(), /timeout/)
  t.match(await until('an error', () => b.errors[0]), { message: /BigInt/ })
})

test('a listener that throws is reported, and keeps no event from others', async (t) => {
  const node = await embed(t)
  const [first, second] = await startServers(t, [node, node])
  const visitor = await new Visitor(t).visit(second)
  second.io.on('tell', () => {
    throw new Error('typo')
  })
  first.io.serverSideEmit('tell')
  first.io.emit('e', 1)
  t.strictSame(await visitor.upTo(1), [1])
  t.match(second.errors, [{ message: 'typo' }])
})

test('an unknown option is an error', async (t) => {
  const node = await embed(t)
  t.throws(() => createAdapter(node, { key: 'shop' } as never), /createAdapter has no option key: it has channel/)
})

test('Socket.IO still has the private members that the adapter uses', async (t) => {
  const server = await startServer(t, await embed(t))
  const { socket, session } = await new Visitor(t).visit(server)
  const inner = socket as unknown as { readonly [name: string]: unknown }
  const prototype = Object.getPrototypeOf(socket)
  t.equal(inner['pid'], session._pid, 'socket.pid')
  t.type(prototype.packet, 'function', 'socket.packet')
  t.match(String(prototype.disconnect), /this\.packet\(/, 'a disconnect goes through socket.packet')
  t.match(String(prototype.ack), /\.packet\(/, 'and so does an acknowledgement')
  t.equal(server.io._opts.connectionStateRecovery?.maxDisconnectionDuration, 120_000, 'server._opts')
  t.type(Object(socket.conn.transport).socket._socket.cork, 'function', 'the stream below a WebSocket')
  t.type(inner['acks'], Map, 'socket.acks')
  for (const [owner, name] of [
    [socket, 'notifyOutgoingListeners'],
    [socket.client, 'writeToEngine'],
    [socket.nsp, '_remove'],
    [socket.nsp, '_onServerSideEmit'],
    [socket.nsp.adapter, '_encode'],
  ] as const)
    t.type(Object(owner)[name], 'function', name)
  t.match(socket.nsp, { _ids: Number, _preConnectSockets: Map }, 'the members of a namespace')
  socket._onclose('transport close')
  t.equal(socket.connected, false, 'socket._onclose')
})
