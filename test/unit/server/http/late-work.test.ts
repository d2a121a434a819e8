// A node that is late makes no more work for itself, keeps its subscribers, and still shares its time fairly. The clock
// is stopped unless a test moves it.
import { type Test, test } from 'tap'
import { type AuthRequest, anonymous, type Identity } from '../../../../src/server/http/access/authenticator.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { pingLead, shardRun } from '../../../../src/server/http/push/registry.js'
import { StepLoop } from '../../../../src/server/node/step-loop.js'
import { unsubscribeCodes } from '../../../../src/server/protocols/centrifugo/codes.js'
import type { CentrifugoSocket } from '../../../../src/server/protocols/centrifugo/socket.js'
import { maxFreeItems } from '../../../../src/server/runtime/fair-slices.js'
import { shardLimits } from '../../../../src/server/runtime/sharded-timer.js'
import { immediateMs } from '../../../../src/server/runtime/work-queue.js'
import { missing } from '../../../../src/shared/missing.js'
import { holdTimeouts } from '../../../support/clock.js'
import { empty } from '../../../support/fake-node.js'
import { frame } from '../../../support/raw-socket.js'
import { until } from '../../../support/until.js'
import { get, type MemorySocket, openPort, poll, post, rest } from './in-memory.js'

const { heartbeatIntervalMs, headerTimeoutMs, presenceTimeoutMs, resubscribeMs, shedding } = httpDefaults
const tokenMs = 600_000
const pingMs = 10_000

const as = (user: string): string => `Authorization: Bearer ${user}`
const upgrade = (path: string, user = 'ann'): string =>
  get(
    path,
    ...['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13'],
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
    as(user),
  )
const pinged = (user = 'ann', ms = pingMs): string => upgrade(`/main/bus/socket?known=2&ping=${ms}`, user)
const toFrame = (request: object): Buffer => frame(1, JSON.stringify(request))
const countPings = ({ text }: MemorySocket): number => text.split('"type":"ping"').length - 1

/** Takes each token for the name of its user. */
const admit = ({ headers }: AuthRequest): Identity => {
  const user = headers.authorization?.split(' ')[1]
  return { ...anonymous, user, principal: user, untilMs: performance.now() + tokenMs }
}

const setUp = (t: Test, hasAccessControl = true) => {
  // Only the test starts the periodic checks.
  holdTimeouts(t, (ms) => ms >= httpDefaults.pushCheckMs && ms !== resubscribeMs)
  const port = openPort(t, {}, hasAccessControl ? { admit, validMs: Number.POSITIVE_INFINITY } : undefined)
  const { pushRegistry, connections, context } = port.server
  const { workQueue } = context

  /** The principal of each task that has been queued, or `node` for the node's own work. */
  const payers: string[] = []
  /** The principals whose turn does not come, each with its tasks. */
  const stalled = new Map<string, (() => void)[]>()
  const defer = workQueue.defer.bind(workQueue)
  workQueue.defer = (work, principal, ...more) => {
    const tasks = stalled.get(principal ?? 'node')
    payers.push(principal ?? 'node')
    if (tasks) tasks.push(work)
    else defer(work, principal, ...more)
  }

  /** Keeps the work of a user waiting, until the returned function is called. */
  const stall = (user: string): (() => Promise<void>) => {
    const tasks: (() => void)[] = []
    stalled.set(user, tasks)
    useUpTurn()
    return () => {
      stalled.delete(user)
      for (const work of tasks) defer(work, user)
      return rest()
    }
  }
  /** Makes the next request go through the queue. */
  const useUpTurn = (): void => {
    workQueue.tryNow('someone', () => {
      port.clock.ms += immediateMs
    })
  }
  /** Moves the clock and runs the periodic checks. Returns who is charged for the tasks that they have queued. */
  const check = (ms: number): string[] => {
    payers.length = 0
    port.clock.ms += ms
    pushRegistry.check(port.clock.ms)
    connections.check(port.clock.ms)
    return [...new Set(payers)]
  }
  const openMany = (count: number, request: string): Promise<MemorySocket[]> =>
    Promise.all(Array.from({ length: count }, () => port.connect().send(request)))
  return { ...port, pushRegistry, workQueue, stall, useUpTurn, check, openMany }
}

test('a late ping or heartbeat is queued once', async (t) => {
  const { connect, check } = setUp(t)
  const socket = await connect().send(pinged())
  socket.emit('data', toFrame({ type: 'subscribe', subscription: 0, channels: ['a'] }))
  t.strictSame([check(heartbeatIntervalMs), check(1000), check(1000)], [['node'], [], []])
  await rest()
  t.equal(countPings(socket), 2)
  t.strictSame(check(pingMs), ['node'], 'the next ping follows')
})

test('after a late check, pings are sent early, and the most urgent first', async (t) => {
  const { connect, check, clock } = setUp(t)
  const pingedUsers: string[] = []
  const open = async (user: string, intervalMs: number): Promise<void> => {
    const socket = await connect().send(pinged(user, intervalMs))
    const write = socket.write.bind(socket)
    t.capture(socket, 'write', (...args: Parameters<typeof write>) => {
      if (`${args[0]}`.includes('"type":"ping"')) pingedUsers.push(user)
      return write(...args)
    })
  }
  const pingedAfter = async (ms: number): Promise<string[]> => {
    check(ms)
    await rest()
    return pingedUsers.splice(0)
  }

  // The time without connections is no delay.
  clock.ms += 3_600_000
  await open('due after 20 s', 21_000)
  await open('due after 11 s', 12_000)
  await open('due after 10 s', 11_000)
  await open('due after 8 s', 9000)
  for (let second = 1; second <= 6; second++) t.strictSame(await pingedAfter(1000), [])
  t.strictSame(await pingedAfter(2000), ['due after 8 s', 'due after 10 s', 'due after 11 s'])
  t.strictSame(await pingedAfter(1000), [])
})

test('early pings are spread over several checks', async (t) => {
  const { connect, check } = setUp(t)
  const sockets = await Promise.all(Array.from({ length: 400 }, (_, n) => connect().send(pinged(`user${n}`))))
  for (const [ms, share] of [
    [5000, pingLead.share],
    [1000, 2 * pingLead.share],
  ] as const) {
    check(ms)
    await rest()
    t.equal(sockets.filter((socket) => countPings(socket) > 1).length, share * sockets.length)
  }
})

test('a check visits only its shards, and the free pings of a user are for all shards together', async (t) => {
  const { check, openMany, stall, pushRegistry, clock } = setUp(t)
  const sockets = await openMany(2 * shardLimits.count, pinged('eve'))
  const countPinged = (): number => sockets.filter((socket) => countPings(socket) === 2).length
  stall('eve')
  for (let second = 1; second < pingMs / 1000 - 1; second++) check(1000)
  clock.ms += 1000
  pushRegistry.check(clock.ms, [0])
  await rest()
  t.equal(countPinged(), shardRun)
  for (let shard = 1; shard < shardLimits.count; shard++) pushRegistry.check(clock.ms, [shard])
  await rest()
  t.equal(countPinged(), maxFreeItems)
})

test('a WebSocket that only publishes does not wait among the new subscribers', async (t) => {
  const { connect, workQueue } = setUp(t)
  t.capture(workQueue, 'deferConnection')
  const subscriber = await connect().send(pinged())
  const publisher = await connect().send(upgrade('/main/bus/socket?publisher=1'))
  t.strictSame([subscriber.statuses, publisher.statuses], [[], [101]])
})

test('while the node refuses subscribers, a queued one that gives up is closed outside the queue', async (t) => {
  const { connect, workQueue } = setUp(t)
  const served = await connect().send(poll(as('ann')))
  t.capture(workQueue, 'deferConnection')
  const [early, late] = [await connect().send(pinged()), await connect().send(pinged())]
  early.emit('end')
  t.intercept(workQueue, 'refusesSubscribers', { value: true })
  for (const socket of [served, late]) socket.emit('end')
  t.strictSame([served.state, early.state, late.state], ['open', 'open', 'closed'])
})

test('the lead of pings is limited, and runs out', async (t) => {
  const { connect, check } = setUp(t)
  const socket = await connect().send(pinged())
  const countPingsIn = async (seconds: number): Promise<number> => {
    const before = countPings(socket)
    for (let second = 0; second < seconds; second++) {
      socket.emit('data', frame(10, ''))
      check(1000)
      await rest()
    }
    return countPings(socket) - before
  }
  check(10 * pingLead.maxMs)
  await rest()
  t.equal(await countPingsIn(10), 2, 'at most twice as many as usual')
  await countPingsIn(40)
  t.equal(await countPingsIn(45), 5)
})

test('a late timeout is queued once, and its client is charged for it', async (t) => {
  const { connect, check } = setUp(t)
  const socket = connect('10.0.0.66')
  t.strictSame([check(headerTimeoutMs), check(5000)], [['10.0.0.66'], []])
  await rest()
  t.strictSame(socket.statuses, [408])
})

test('the end of a slow client is queued once', async (t) => {
  const { connect, check, node } = setUp(t)
  const socket = await connect().send(pinged())
  socket.stopReading()
  socket.emit('data', toFrame({ type: 'subscribe', subscription: 0, channels: ['a'] }))
  socket.emit('data', toFrame({ type: 'unsubscribe', subscription: 1 }))
  node.answer(empty)
  check(1000)
  t.strictSame([check(2 * httpDefaults.slowMs), check(1000)], [['node'], []])
})

test('an idle SSE connection causes no work between its heartbeats', async (t) => {
  const { connect, check, pushRegistry } = setUp(t)
  await connect().send(post('/main/bus/events', { subscriptions: [{ subscription: 0, channels: ['a'] }] }, as('ann')))
  const [subscription = missing()] = pushRegistry.addedSubscriptions
  subscription.settle({ type: 'page', subscribers: [subscription], delivery: empty })
  t.strictSame(check(heartbeatIntervalMs), ['node'])
  await rest()
  t.strictSame(check(1000), [])
})

test('a user with many connections is charged for their pings, but cannot delay the expiry of its token', async (t) => {
  const { connect, check, openMany, stall, pushRegistry } = setUp(t)
  const heavy = await openMany(maxFreeItems + 5, pinged('eve'))
  const light = await connect().send(pinged())
  stall('eve')
  t.strictSame(check(pingMs), ['node', 'eve'])
  await rest()
  t.equal(countPings(light), 2)
  t.equal(heavy.filter((socket) => countPings(socket) === 2).length, maxFreeItems)
  t.strictSame([check(tokenMs), check(1000)], [['node'], []])
  await rest()
  t.equal(pushRegistry.openCount, 0)
})

test('a connection gets its pings while the heartbeats of its many subscriptions wait', async (t) => {
  const { connect, check, stall } = setUp(t)
  const socket = await connect().send(pinged())
  for (let subscription = 0; subscription < maxFreeItems + 5; subscription++)
    socket.emit('data', toFrame({ type: 'subscribe', subscription, channels: ['a'] }))
  stall('ann')
  t.strictSame(check(pingMs), ['node', 'ann'])
  await rest()
  t.strictSame(check(pingMs), ['node'])
  await rest()
  t.equal(countPings(socket), 3)
})

test('without access control, an address is charged only for pings that are more frequent than usual', async (t) => {
  const { check, openMany } = setUp(t, false)
  await openMany(maxFreeItems + 1, pinged())
  t.strictSame(check(pingMs), ['node'])
  await openMany(maxFreeItems + 1, pinged('', 1))
  t.strictSame(check(1000), ['node', '10.0.0.1'])
})

test('a user with many long polls is charged for their responses', (t) => {
  const counts = new Map<string, number>()
  let payer = 'immediate'
  const settle = (): void => void counts.set(payer, (counts.get(payer) ?? 0) + 1)
  const subscribers = [...Array<string>(2000).fill('eve'), 'ann'].map((principal) => ({ principal, settle }))
  const defer = (work: () => void, principal = 'node'): void => {
    payer = principal
    work()
  }
  const loop = new StepLoop({ defer, afterSteps() {} } as never)
  loop.start({ step: () => [{ type: 'page', subscribers }], wakeAt: Number.POSITIVE_INFINITY } as never)
  t.strictSame(Object.fromEntries(counts), { immediate: 500, node: maxFreeItems + 1, eve: 1500 - maxFreeItems })
  t.end()
})

test('a WebSocket is not closed for a pong that the node has not read yet', async (t) => {
  const { connect, check, stall } = setUp(t)
  const [socket, silent] = await Promise.all([connect().send(pinged()), connect().send(pinged())])
  const pong = frame(10)
  check(heartbeatIntervalMs)
  await rest()
  check(heartbeatIntervalMs)
  socket.emit('data', pong)
  await rest()
  t.strictSame([socket.state, silent.state], ['open', 'closed'], 'after a pause, timers run before sockets are read')

  stall('ann')
  socket.emit('data', Buffer.concat([toFrame({ type: 'unsubscribe', subscription: 0 }), pong]))
  check(heartbeatIntervalMs)
  await rest()
  t.equal(socket.state, 'open', 'the pong waits behind a queued request')
})

test('a Centrifugo client is not made to reconnect while its commands wait for their turn', async (t) => {
  const expireDeadlines = holdTimeouts(t, (ms) => ms === resubscribeMs)
  const { connect, stall, pushRegistry } = setUp(t)
  const socket = await connect().send(upgrade('/main/connection/websocket'))
  socket.emit('data', toFrame({ id: 1, connect: {} }))
  const { transport } = await until('the client has connected', () => [...pushRegistry.connections][0])
  await rest()
  ;(transport as CentrifugoSocket).pushUnsubscribe('a', unsubscribeCodes.insufficient, '')
  socket.emit('data', toFrame({}))
  await rest()

  const release = stall('ann')
  socket.emit('data', toFrame({ id: 2, rpc: {} }))
  expireDeadlines()
  t.equal(pushRegistry.openCount, 1)
  await release()
  expireDeadlines()
  t.equal(pushRegistry.openCount, 0, 'none of the commands was a subscribe')
})

test('a late token refresh is not shed', async (t) => {
  const { connect, useUpTurn, clock } = setUp(t)
  const socket = await connect().send(pinged())
  useUpTurn()
  socket.emit('data', toFrame({ type: 'authenticate', id: 0, token: 'ann' }))
  clock.ms += 2 * shedding.maxDelayMs
  await rest()
  t.match(socket.text, '"type":"authenticated"')
})

test('the SSE connection of a room member is neither closed nor moved while new subscribers are shed', async (t) => {
  const { connect, check, clock, pushRegistry, server } = setUp(t)
  await connect().send(get('/main/bus/events?channel=presence:room&member=ann&resumes=1', as('ann')))
  clock.ms += 2 * presenceTimeoutMs
  const newcomer = connect()
  newcomer.emit('data', Buffer.from(poll(as('bob'))))
  setImmediate(() => {
    clock.ms += shedding.maxConnectDelayMs
  })
  await rest()
  t.strictSame(newcomer.statuses, [503])

  server.move({ pushConnections: 1 })
  check(0)
  await rest()
  t.equal(pushRegistry.openCount, 1)
  check(heartbeatIntervalMs)
  await rest()
  t.equal(pushRegistry.openCount, 0)
})

test('a probe does not wait in the queue', async (t) => {
  const { connect, stall } = setUp(t)
  for (const path of ['/livez', '/readyz']) {
    const socket = connect()
    stall('10.0.0.1')
    socket.emit('data', Buffer.from(get(path)))
    await rest()
    t.strictSame(socket.statuses, [200])
  }
})

test('without access control, probes on the client port count towards the share of their address', async (t) => {
  const { connect, stall } = setUp(t, false)
  const socket = connect()
  stall('10.0.0.1')
  socket.emit('data', Buffer.from(get('/livez')))
  await rest()
  t.strictSame(socket.statuses, [])
})
