import { once } from 'node:events'
import { createServer as createHttpServer } from 'node:http'
import { type AddressInfo, connect as connectTcp, createServer, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import tap, { type Test, test } from 'tap'
import { multiplexerLimits } from '../../src/sdk/client/core/connection-liveness.js'
import { type Client, connect, type PresenceOptions, type SubscriptionStatus } from '../../src/sdk/client/index.js'
import { freePort, host } from '../support/free-port.js'
import { clientAt, startWays } from '../support/kinds-of-nodes.js'
import { suspectFlags } from '../support/limits.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { ask, expectStatus } from '../support/request.js'
import { TcpProxy } from '../support/tcp-proxy.js'
import { startNode } from '../support/test-nodes.js'
import { unhurried } from '../support/unhurried.js'
import { until } from '../support/until.js'

// Presence through the library, on every transport and kind of node.

// A busy client may read the first frame of a push connection just before its routine end, which must not count as a
// failure.
multiplexerLimits.steadyMs = 0

/** Sets a state without the library, and returns its version. */
const sendState = async (url: string, member: string, more: object): Promise<number> => {
  const body = { channel: 'presence:room', member, ...more }
  return JSON.parse((await expectStatus(ask(url, 'POST', '/main/bus/publish', body))).text).version
}

/** Records joins as `+id`, leaves as `-id`, and updates as `id=status`. */
const watch = (bus: Client, room: string, options: PresenceOptions = {}) => {
  const events: string[] = []
  const presence = bus.presence(room, {
    ...options,
    onJoin: ({ id }) => events.push(`+${id}`),
    onLeave: ({ id }) => events.push(`-${id}`),
    onUpdate: ({ id, state }) => events.push(`${id}=${state?.['status']}`),
  })
  return { presence, events, sees: (event: string) => until(event, () => events.includes(event)) }
}

const open = (t: Test, servers: readonly string[], more: object = {}): Client => {
  const bus = connect({ ...unhurried, servers, ...more })
  t.teardown(() => bus.close())
  return bus
}

tap.jobs = 6

test('members with tokens join, update their state and leave', async (t) => {
  const grace = 4
  const ways = await startWays(t, { presenceGrace: grace }, ['--presence-grace', `${grace}`])
  t.jobs = ways.length
  for (const [i, way] of ways.entries())
    t.test(way.name, async (t) => {
      const room = `room:${i}`
      const permissions = { subscribe: ['presence:room:*', 'news'], publish: 'presence:room:*' }
      const elsewhere = ways[(i + 4) % ways.length] ?? way
      const watcher = watch(clientAt(t, way, { subscribe: 'presence:*' }), room)
      await watcher.presence.ready
      t.equal(watcher.presence.count, 0)
      t.strictSame(watcher.presence.members, [])

      const ann = { ...permissions, sub: 'ann', info: { name: 'Ann' } }
      const bus = clientAt(t, way, ann)
      const first = bus.presence(room, { member: 'ann' })
      await watcher.sees('+ann')
      t.strictSame(watcher.presence.members, [{ id: 'ann', info: { name: 'Ann' } }])
      const second = clientAt(t, elsewhere, ann).presence(room, { member: 'ann' })
      await second.ready
      await until('the second tab has the list', () => second.count === 1)
      await first.update({ status: 'here' })
      await watcher.sees('ann=here')
      await second.update({ status: 'busy' })
      await watcher.sees('ann=busy')
      // An SSE connection and a poll are replaced for each of these. However long that takes, the second tab is there.
      for (const _ of [1, 2, 3]) await bus.history('news')
      await bus.subscribe('news').ready
      await second.close()
      await sleep((grace + 2) * 1000)
      t.strictSame(watcher.events, ['+ann', 'ann=here', 'ann=busy'], 'it stays while one tab is open')

      clientAt(t, elsewhere, { ...permissions, sub: 'bo' }).presence(room, { member: 'bo' })
      await watcher.sees('+bo')
      await first.close({ grace: true })
      await watcher.sees('-ann')
      t.strictSame(watcher.events.slice(3), ['+bo', '-ann'])
      t.equal(watcher.presence.count, 1)

      await t.rejects(bus.presence(room, { member: 'bo' }).done, { code: 'forbidden' }, 'nobody poses as another')
      await t.rejects(bus.presence(room, { member: 'bo' }).update({}), { code: 'forbidden' })
      const guest = clientAt(t, way, { sub: 'guest', subscribe: 'presence:*' })
      await t.rejects(guest.presence(room, { member: 'guest' }).ready, { code: 'forbidden' })
      const elsewhereOnly = clientAt(t, way, { sub: 'guest', subscribe: 'presence:*', publish: 'presence:other' })
      await t.rejects(elsewhereOnly.presence(room, { member: 'guest' }).update({}), { code: 'forbidden' })
    })
})

/** Returns the URL of a proxy that never tells the node that a client has gone, as Apache and Varnish do. */
const hidingProxy = async (t: Test, url: string): Promise<string> => {
  const sockets: Socket[] = []
  const server = createServer((near) => {
    const far = connectTcp(Number(new URL(url).port), host)
    sockets.push(
      near.on('error', () => {}),
      far.on('error', () => {}),
    )
    near.pipe(far, { end: false })
    far.on('data', (bytes) => near.write(bytes)).on('close', () => near.destroy())
  })
  await once(server.listen(0, host), 'listening')
  t.teardown(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return `http://${host}:${(server.address() as AddressInfo).port}`
}

test('close() leaves without any grace, also behind a proxy, and a room that is opened again is not left', async (t) => {
  // No lease ends during this test, so only a leave can remove a member.
  const { url } = await startNode(t, { presenceGrace: 280, presenceTimeout: 300 })
  const proxy = await hidingProxy(t, url)
  t.jobs = 3
  for (const transport of ['ws', 'sse', 'poll'])
    t.test(transport, async (t) => {
      const watcher = watch(open(t, [url]), transport)
      const bus = open(t, [proxy], { transport, discover: false })
      const enter = () => bus.presence(transport, { member: 'ann' })
      void enter().close()
      const first = enter()
      await watcher.sees('+ann')
      void first.close()
      const again = enter()
      await sleep(1500)
      await again.update({ status: 'back' })
      await watcher.sees('ann=back')
      await again.close()
      await watcher.sees('-ann')
      await t.rejects(again.update({}), { name: 'ClosedError' })
      enter()
      await until('the next stay', () => watcher.presence.count === 1)
      t.strictSame(watcher.presence.members, [{ id: 'ann' }], 'it begins without a state')
      await bus.close()
      await until('closing the client leaves, too', () => watcher.presence.count === 0)
      t.strictSame(watcher.events, ['+ann', 'ann=back', '-ann', '+ann', '-ann'])
    })
})

test('a state outlasts a rolling restart, and returns after a restart of all nodes', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--presence-timeout', '8'])
  t.teardown(() => cluster.stop())
  const watcher = watch(open(t, cluster.urls), 'room')
  // This client cannot set the state again, so only the nodes can keep it.
  const poll = { channels: ['presence:room'], member: 'bo', timeout: 0 }
  const polling = setInterval(
    () => cluster.urls.map((url) => ask(url, 'POST', '/main/bus/poll', poll).catch(() => {})),
    500,
  )
  t.teardown(() => clearInterval(polling))
  const ann = open(t, cluster.urls).presence('room', { member: 'ann' })
  await until('both', () => watcher.presence.count === 2)
  await ann.update({ status: 'busy' })
  for (const url of cluster.urls) await sendState(url, 'bo', { state: { status: 'away' } })
  await watcher.sees('bo=away')
  for (const node of cluster.nodes) {
    await node.stop()
    node.start()
    await cluster.joined()
  }
  // Two leases expire one after the other, so each lease from before the restart has been renewed since.
  for (const member of ['cy', 'di']) {
    await expectStatus(ask(cluster.urls[0] ?? '', 'POST', '/main/bus/poll', { ...poll, member }))
    await watcher.sees(`-${member}`)
  }
  t.strictSame(
    watcher.presence.members.map(({ state }) => state),
    [{ status: 'busy' }, { status: 'away' }],
  )
  clearInterval(polling)
  await Promise.all(cluster.nodes.map((node) => node.kill()))
  for (const node of cluster.nodes) node.start()
  const restored = JSON.stringify([{ id: 'ann', state: { status: 'busy' } }])
  await until('Ann is back with her state', () => JSON.stringify(watcher.presence.members) === restored)
})

/** Crashes all nodes but a paused one, which lacks their latest messages, and starts them again. */
const loseMajority = async ({ nodes }: ProcessCluster, paused: TestProcess): Promise<void> => {
  const others = nodes.filter((node) => node !== paused)
  await Promise.all(others.map((node) => node.kill()))
  paused.resume()
  for (const node of others) node.start()
}

test('a watcher does not keep the list of a majority that has lost its memory', async (t) => {
  const cluster = await ProcessCluster.launch(3, suspectFlags)
  t.teardown(() => cluster.stop())
  const [a, b] = cluster.nodes as [TestProcess, TestProcess]
  // The cursors must name both nodes, or the watchers would get a gap.
  for (const { url } of [a, b]) await open(t, [url], { discover: false }).publish('news', {})
  // Behind this proxy, a client cannot tell that its node has changed.
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(b.url).port))
  const watchers = ['ws', 'sse', 'poll'].map((transport) =>
    watch(open(t, [`http://${host}:${proxy.port}`], { transport, discover: false }), 'room'),
  )
  a.pause()
  await until('the others go on', () => b.joined(2))
  const ann = open(t, [b.url], { discover: false }).presence('room', { member: 'ann' })
  for (const watcher of watchers) await watcher.sees('+ann')
  void ann.close({ grace: true })
  await loseMajority(cluster, a)
  proxy.lay(Number(new URL(a.url).port))
  for (const watcher of watchers) await watcher.sees('-ann')
  t.pass('every transport has the list of a')
})

test('an update that was lost with a majority is repeated, and a repeat replaces no later update', async (t) => {
  const cluster = await ProcessCluster.launch(3, suspectFlags)
  t.teardown(() => cluster.stop())
  const [a, b] = cluster.nodes as [TestProcess, TestProcess]
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(b.url).port))
  const watcher = watch(open(t, [a.url], { discover: false }), 'room')
  const ann = open(t, [`http://${host}:${proxy.port}`], { discover: false }).presence('room', { member: 'ann' })
  await watcher.sees('+ann')
  await ann.update({ status: 'here' })
  await watcher.sees('ann=here')
  a.pause()
  await until('the others go on', () => b.joined(2))
  await ann.update({ status: 'away' })
  await loseMajority(cluster, a)
  proxy.lay(Number(new URL(a.url).port))
  await watcher.sees('ann=away')

  const version = await sendState(a.url, 'ann', { state: { status: 'busy' } })
  await watcher.sees('ann=busy')
  await sendState(a.url, 'ann', { state: { status: 'stale' }, state_version: version - 1 })
  open(t, [a.url]).presence('room', { member: 'bo' })
  await watcher.sees('+bo')
  t.strictSame(watcher.presence.members[0], { id: 'ann', state: { status: 'busy' } })
  await sendState(a.url, 'ann', { state: { status: 'pinned' }, state_version: Number.MAX_SAFE_INTEGER })
  await ann.update({ status: 'back' })
  await watcher.sees('ann=back')
})

test('a watcher with polls reads the list afresh, although it never notices that its node has changed', async (t) => {
  const asked: string[] = []
  const list = { message_id: 'c', count: 1, members: [{ id: 'ghost' }] }
  const server = createHttpServer(async (request, response) => {
    const { subscriptions, timeout } = JSON.parse(await text(request))
    const [{ subscription, from }] = subscriptions
    const first = asked.push(from) === 1 ? [{ type: 'message', subscription, message: list }] : []
    await sleep(timeout * 1000)
    response.end(JSON.stringify({ frames: [...first, { type: 'heartbeat', subscription, cursor: 'c' }] }))
  })
  await once(server.listen(0, host), 'listening')
  t.teardown(() => server.close().closeAllConnections())
  const url = `http://${host}:${(server.address() as AddressInfo).port}`
  const watcher = watch(open(t, [url], { transport: 'poll', discover: false, pollTimeoutMs: 1000 }), 'room')
  await watcher.sees('-ghost')
  await until('a poll that waits', () => asked.includes('c'))
  t.strictSame(watcher.events, ['+ghost', '-ghost'])
})

test('invalid states and leaves are explained, and valid ones count towards the publish rate', async (t) => {
  const { url } = await startNode(t, { publishRate: 1, publishBurst: 2 })
  const send = (body: object, to = url) => ask(to, 'POST', '/main/bus/publish', body)
  // Invalid requests count towards the rate, too, so they go to another node.
  const other = await startNode(t)
  const ann = { channel: 'presence:room', member: 'ann' }
  const invalid: readonly (readonly [object, RegExp])[] = [
    [{ channel: ann.channel, message: {} }, /members send state or leave/],
    [{ ...ann, message: {} }, /need state or leave/],
    [{ ...ann, state: [] }, /state must be an object/],
    [{ ...ann, state: { text: 'ä'.repeat(251) } }, /at most 512 bytes/],
    [{ ...ann, member: 'a\0b', state: {} }, /member is 1 to/],
    [{ ...ann, member: undefined, state: {} }, /need member/],
    [{ ...ann, channel: 'room', state: {} }, /begins with presence:/],
    [{ ...ann, message: {}, state_version: 1 }, /needs state/],
    [{ ...ann, state: {}, ttl: 1 }, /neither channels nor ttl/],
    [{ ...ann, state: {}, presence_session: 'a', leave: true }, /one of state, leave and message/],
    [{ ...ann, leave: true }, /leave needs the presence_session/],
    [{ ...ann, presence_session: 'a b', leave: true }, /presence_session is 1 to 64/],
    [{ ...ann, presence_session: 'a', leave: false }, /leave must be true/],
    [
      {
        messages: [
          { ...ann, state: {} },
          { channel: 'a', message: {} },
        ],
      },
      /separate request/,
    ],
  ]
  for (const [body, rule] of invalid) t.match(await send(body, other.url), { status: 400, text: rule }, `${rule}`)
  const valid = [
    { ...ann, state: { text: 'ä'.repeat(250) } },
    { ...ann, presence_session: 'a', leave: true },
  ]
  t.equal((await send({ messages: Array(150).fill(valid).flat() })).status, 200)
  t.equal((await send({ ...ann, state: {} })).status, 429)
})

test('a member stays when its node is killed', async (t) => {
  const cluster = await ProcessCluster.launch(3, ['--presence-grace', '2'])
  t.teardown(() => cluster.stop())
  const [first, ...others] = cluster.nodes
  const watcher = watch(open(t, [others[0]?.url ?? ''], { discover: false }), 'room')
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(new URL(first?.url ?? '').port))
  for (const transport of ['ws', 'sse', 'poll'])
    open(t, [`http://${host}:${proxy.port}`], { transport, discover: false }).presence('room', { member: transport })
  await until('all are there', () => watcher.presence.count === 3)
  await first?.kill()
  proxy.lay(Number(new URL(others[1]?.url ?? '').port))
  const last = open(t, cluster.urls, { discover: false }).presence('room', { member: 'last' })
  await watcher.sees('+last')
  await last.close({ grace: true })
  await watcher.sees('-last')
  t.strictSame(watcher.events.slice(3), ['+last', '-last'])
})

test('a member does not notice that its SSE connection is ended now and then', async (t) => {
  // Only the push connections are short. The lease keeps its usual length.
  const node = await startNode(t, {
    presenceGrace: 60,
    heartbeatInterval: 2,
    limits: { http: { presenceTimeoutMs: 3000 } },
  })
  const statuses: string[] = []
  const onStatus = ({ type }: SubscriptionStatus) => statuses.push(type)
  const member = watch(open(t, [node.url], { transport: 'sse' }), 'room', { member: 'ann', onStatus })
  const opened = async () =>
    (JSON.parse((await ask(node.url, 'GET', '/cluster')).text).counters['streams_opened'] ?? 0) >= 3
  await member.sees('+ann')
  await until('a third push connection', opened)
  t.strictSame(member.events, ['+ann'])
  t.strictSame(statuses, ['connected'])
})

test('a large room has its count only, and its events go on when it is small again', async (t) => {
  const { url } = await startNode(t, { maxPresenceMembers: 2 })
  const bus = open(t, [url])
  const changes: number[] = []
  const watcher = watch(bus, 'room', { onChange: ({ count }) => changes.push(count) })
  await watcher.presence.ready
  const ann = bus.presence('room', { member: 'ann', info: { seat: 1 } })
  await watcher.sees('+ann')
  t.strictSame(watcher.presence.members, [{ id: 'ann', info: { seat: 1 } }])
  for (const member of ['bo', 'cy']) bus.presence('room', { member })
  await until('three', () => watcher.presence.count === 3)
  t.strictSame(watcher.presence.members, [])
  t.notOk(watcher.events.includes('-ann'))
  await ann.close()
  await watcher.sees('-ann')
  t.strictSame(watcher.events.toSorted(), ['+ann', '+bo', '+cy', '-ann'])
  t.equal(changes[0], 0)
  t.equal(changes.at(-1), 2)
})

test('after a gap, a watcher starts again with the newest list', async (t) => {
  const listen = `${host}:${await freePort()}`
  const node = await startNode(t, { listen })
  const statuses: string[] = []
  const watcher = watch(open(t, [node.url]), 'room', { onStatus: ({ type }) => statuses.push(type) })
  const gone = open(t, [node.url])
  const ann = gone.presence('room', { member: 'ann' })
  await watcher.sees('+ann')
  void ann.close({ grace: true })
  await Promise.all([node.close(), gone.close()])
  await startNode(t, { listen })
  await watcher.sees('-ann')
  open(t, [node.url]).presence('room', { member: 'bo' })
  await watcher.sees('+bo')
  t.notOk(statuses.includes('ended'))
  await watcher.presence.close()
  await watcher.presence.done
  t.strictSame(watcher.events, ['+ann', '-ann', '+bo'])
  t.equal(statuses.at(-1), 'ended')
})

test('a listener that throws stops no other', async (t) => {
  const errors: unknown[] = []
  const bus = open(t, [(await startNode(t)).url], { onError: (error: unknown) => errors.push(error) })
  const onJoin = (): never => {
    throw new Error('broken')
  }
  await new Promise<void>((resolve) =>
    bus.presence('room', { member: 'ann', onJoin, onChange: ({ count }) => count === 1 && resolve() }),
  )
  await until('the error', () => errors.length > 0)
  t.match(errors, [{ code: 'handler_failed', message: /broken/ }])
})
