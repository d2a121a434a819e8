import { setTimeout as sleep } from 'node:timers/promises'
import tap, { type Test, test } from 'tap'
import { type Client, connect, type PresenceOptions, type Status } from '../../src/client/index.js'
import { freePort, host } from '../support/free-port.js'
import { clientAt, startWays } from '../support/kinds-of-nodes.js'
import { TestProcesses } from '../support/node-processes.js'
import { startNode, statusOf } from '../support/test-nodes.js'
import { until } from '../support/until.js'

// Presence through the library, on every transport and kind of node.

tap.setTimeout(300_000)

const patienceMs = 90_000

/** Records joins as `+id` and leaves as `-id`. */
const watch = (bus: Client, room: string, options: PresenceOptions = {}) => {
  const events: string[] = []
  const presence = bus.presence(room, {
    ...options,
    onJoin: ({ id }) => events.push(`+${id}`),
    onLeave: ({ id }) => events.push(`-${id}`),
  })
  return { presence, events, sees: (event: string) => until(event, () => events.includes(event), patienceMs) }
}

const open = (t: Test, servers: readonly string[], more: object = {}): Client => {
  const bus = connect({ servers, ...more })
  t.teardown(() => bus.close())
  return bus
}

tap.jobs = 6

test('members come and go, with tokens', async (t) => {
  const grace = 4
  const flags = ['--presence-grace', `${grace}`, '--presence-timeout', '12']
  const ways = await startWays(t, { presenceGrace: grace, presenceTimeout: 12 }, flags)
  t.jobs = ways.length
  for (const [i, way] of ways.entries())
    t.test(way.name, async (t) => {
      const room = `room:${i}`
      const rights = { subscribe: ['presence:room:*', 'news'], publish: 'presence:room:*' }
      const elsewhere = ways[(i + 4) % ways.length] ?? way
      const watcher = watch(clientAt(t, way, { subscribe: 'presence:*' }), room)
      await watcher.presence.ready
      t.same([watcher.presence.count, watcher.presence.members], [0, []])

      const ann = { ...rights, sub: 'ann', info: { name: 'Ann' } }
      const bus = clientAt(t, way, ann)
      const first = bus.presence(room, { member: 'ann' })
      await watcher.sees('+ann')
      t.same(watcher.presence.members, [{ id: 'ann', info: { name: 'Ann' } }])
      const second = clientAt(t, elsewhere, ann).presence(room, { member: 'ann' })
      await second.ready
      await until('the second tab has the list', () => second.count === 1)
      await second.close()
      // An event stream and a poll are replaced for each of these.
      for (const _ of [1, 2, 3]) await bus.history('news')
      await sleep((grace + 2) * 1000)
      t.same(watcher.events, ['+ann'], 'it stays while one tab is open')

      clientAt(t, elsewhere, { ...rights, sub: 'bo' }).presence(room, { member: 'bo' })
      await watcher.sees('+bo')
      await first.close()
      await watcher.sees('-ann')
      t.same([watcher.events, watcher.presence.count], [['+ann', '+bo', '-ann'], 1])

      await t.rejects(bus.presence(room, { member: 'bo' }).done, { code: 'forbidden' }, 'nobody poses as another')
      const guest = clientAt(t, way, { sub: 'guest', subscribe: 'presence:*' })
      await t.rejects(guest.presence(room, { member: 'guest' }).ready, { code: 'forbidden' })
    })
})

test('a member stays when its node is killed', async (t) => {
  const cluster = await TestProcesses.launch(3, ['--presence-grace', '2'])
  t.teardown(() => cluster.stop())
  const [first, ...others] = cluster.nodes
  const watcher = watch(open(t, [others[0]?.url ?? ''], { discover: false }), 'room')
  const buses = ['ws', 'sse', 'poll'].map((transport) => {
    const bus = open(t, [first?.url ?? ''], { transport, checkMs: 200 })
    bus.presence('room', { member: transport })
    return bus
  })
  await until('all are there', () => watcher.presence.count === 3 && buses.every((bus) => bus.servers.length === 3))
  await first?.kill()
  const last = open(t, cluster.urls).presence('room', { member: 'last' })
  await watcher.sees('+last')
  await last.close()
  await watcher.sees('-last')
  t.same(watcher.events.slice(3), ['+last', '-last'])
})

test('a member does not notice that its event stream is ended now and then', async (t) => {
  const node = await startNode(t, { presenceTimeout: 3, streamHeartbeat: 2 })
  const statuses: string[] = []
  const onStatus = ({ type }: Status) => statuses.push(type)
  const member = watch(open(t, [node.url], { transport: 'sse' }), 'room', { member: 'ann', onStatus })
  const opened = async () => ((await statusOf(node)).counters['streams_opened'] ?? 0) >= 3
  await until('a third stream', opened, patienceMs)
  t.same([member.events, statuses], [['+ann'], ['connected']])
})

test('a large room has its count only, and its events go on when it is small again', async (t) => {
  const { url } = await startNode(t, { presenceMembers: 2, presenceGrace: 1 })
  const bus = open(t, [url])
  const changes: number[] = []
  const watcher = watch(bus, 'room', { onChange: ({ count }) => changes.push(count) })
  await watcher.presence.ready
  const ann = bus.presence('room', { member: 'ann', info: { seat: 1 } })
  await watcher.sees('+ann')
  t.same(watcher.presence.members, [{ id: 'ann', info: { seat: 1 } }])
  for (const member of ['bo', 'cy']) bus.presence('room', { member })
  await until('three', () => watcher.presence.count === 3)
  t.same(watcher.presence.members, [])
  t.notOk(watcher.events.includes('-ann'))
  await ann.close()
  await watcher.sees('-ann')
  t.same(watcher.events.toSorted(), ['+ann', '+bo', '+cy', '-ann'])
  t.same([changes[0], changes.at(-1)], [0, 2])
})

test('after a gap, a watcher starts again with the newest list', async (t) => {
  const listen = `${host}:${await freePort()}`
  const node = await startNode(t, { listen })
  const statuses: string[] = []
  const watcher = watch(open(t, [node.url]), 'room', { onStatus: ({ type }) => statuses.push(type) })
  const gone = open(t, [node.url])
  gone.presence('room', { member: 'ann' })
  await watcher.sees('+ann')
  await Promise.all([node.close(), gone.close()])
  await startNode(t, { listen })
  await watcher.sees('-ann')
  open(t, [node.url]).presence('room', { member: 'bo' })
  await watcher.sees('+bo')
  t.notOk(statuses.includes('ended'))
  await watcher.presence.close()
  await watcher.presence.done
  t.same([watcher.events, statuses.at(-1)], [['+ann', '-ann', '+bo'], 'ended'])
})

test('a listener that throws stops no other, and invalid arguments are explained', async (t) => {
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
  t.throws(() => bus.presence('room', { info: {} }), /info needs a member/)
  t.throws(() => bus.presence('room', { member: 'ann', info: [] }), /info must be an object/)
  t.throws(() => bus.presence('room', { member: 17 as never }), /member must be a string/)
})
