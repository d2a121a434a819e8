import { test } from 'tap'
import { Backlog, backlogSizes } from '../../../../src/sdk/client/core/backlog.js'
import { extractElements, extractProperty } from '../../../../src/sdk/client/core/event.js'
import { responseTimeoutMs } from '../../../../src/sdk/client/core/multiplexed-connection.js'
import { upgradeDelay } from '../../../../src/sdk/client/core/transport-choice.js'
import { type Consumer, errorReply, servers, World } from './world.js'

const transports = ['ws', 'sse', 'poll'] as const
const numbers = (count: number): number[] => Array.from({ length: count }, (_, n) => n)
const transportsOf = ({ statuses }: Consumer): string[] =>
  statuses.flatMap((status) => (status.type === 'connected' ? status.transport : []))

/** Publishes one message every 100 ms. */
const tick = (world: World, count: number): void => {
  for (const n of numbers(count)) world.after(100 * n, () => world.append({ channel: 'a', n }))
}

for (const transport of transports) {
  test(`${transport}: a slow subscription stops no other, and holds few messages`, (t) => {
    const world = new World({ transport })
    const slow = world.subscribe(['a'], { from: 'earliest', eventMs: 2000, backlog: 10 })
    const quick = world.subscribe(['a'], { from: 'earliest' })
    tick(world, 100)
    world.run(5050)
    t.strictSame(quick.numbers, numbers(51))
    t.equal(slow.backlog.end, 'c10', 'it has paused')
    world.run(200_000)
    t.strictSame(slow.numbers, numbers(100))
    t.strictSame(transportsOf(slow), [transport], 'pauses are no change of state')
    t.end()
  })

  test(`${transport}: a subscription that is refused, or finds no capacity, leaves the others alone`, (t) => {
    const world = Object.assign(new World({ transport }), { forbidden: ['secret'] })
    const good = world.subscribe(['a'])
    world.run(100)
    const [secret, full, wrong] = [
      world.subscribe(['secret']),
      world.subscribe(['full']),
      world.subscribe(['a'], { from: '?x' }),
    ]
    tick(world, 20)
    world.run(5000)
    t.strictSame(good.numbers, numbers(20))
    t.equal(good.statuses.length, 1)
    t.match(secret.statuses, [{ type: 'ended', error: { name: 'RefusedError', code: 'forbidden', status: 403 } }])
    t.match(wrong.statuses, [{ type: 'ended', error: { code: 'bad_cursor' } }])
    t.match(full.statuses.at(-1), { type: 'waiting' })
    t.end()
  })

  test(`${transport}: all subscriptions survive many token renewals, with one call for each token`, (t) => {
    const world = Object.assign(new World({ transport, token: () => '' }), { tokenSeconds: 8 })
    const consumers = numbers(5).map(() => world.subscribe(['a'], { from: 'earliest' }))
    for (const n of numbers(600)) world.after(100 * n, () => world.publish('a', n))
    world.run(60_500)
    for (const consumer of consumers) {
      t.strictSame(consumer.numbers, numbers(600))
      t.equal(consumer.statuses.length, 1)
    }
    t.ok(world.tokenCalls.length <= 13, `${world.tokenCalls.length} calls`)
    if (transport === 'ws') t.equal(world.of('ws').length, 1, 'the socket stays')
    t.end()
  })

  test(`${transport}: subscriptions are told once that they wait for the token function`, (t) => {
    const world = Object.assign(new World({ transport, token: () => '' }), { tokenSeconds: 8 })
    const waiting = { type: 'waiting', reason: /token function failed/ }
    const early = world.subscribe(['a'])
    world.run(100)
    world.tokenFunction = 'fails'
    world.run(60_000)
    const late = world.subscribe(['a'])
    world.run(60_000)
    t.match(early.statuses, { length: 2, 1: waiting })
    t.match(late.statuses, { length: 1, 0: waiting })
    t.end()
  })

  test(`${transport}: a silent node is left`, (t) => {
    const world = new World({ transport })
    const consumer = world.subscribe(['a'])
    world.run(100)
    world.set(world.wires[0]?.server ?? '', 'paused')
    tick(world, 3)
    world.run(41_000)
    t.strictSame(consumer.numbers, [0, 1, 2])
    t.match(consumer.statuses, [{ type: 'connected' }, { type: 'waiting', reason: /no response/ }, { transport }])
    t.end()
  })
}

test('auto takes the best transport that opens, and later tries the best again', (t) => {
  const world = new World()
  world.blocked.set('ws', 'fails').set('sse', 'hangs')
  const consumer = world.subscribe(['a'], { from: 'earliest' })
  tick(world, 1000)
  world.run(6000)
  t.strictSame(transportsOf(consumer), ['poll'])
  world.blocked.delete('sse')
  world.run(upgradeDelay.firstMs)
  world.blocked.clear()
  world.run(2 * upgradeDelay.firstMs + 5000)
  t.strictSame(transportsOf(consumer), ['poll', 'sse', 'ws'])
  t.strictSame(consumer.numbers, numbers(1000))
  t.end()
})

test('an outage does not change the transport, and the client waits longer after each round', (t) => {
  for (const illness of ['dead', errorReply(503, 'not_ready'), { status: 502, text: '' }] as const) {
    const world = new World()
    const consumer = world.subscribe(['a'])
    world.run(2000)
    for (const server of servers) world.set(server, illness)
    world.run(300_000)
    t.ok(world.wires.length < 700, `${world.wires.length} attempts`)
    world.set('http://b', 'up')
    world.run(50_000)
    t.match(consumer.statuses.at(-1), { type: 'connected', server: 'http://b', transport: 'ws' })
  }
  t.end()
})

test('connectTimeoutMs limits the first connection only', (t) => {
  const world = new World()
  const early = world.subscribe(['a'], { connectTimeoutMs: 1000 })
  world.run(100)
  for (const server of servers) world.set(server, 'dead')
  const late = world.subscribe(['a'], { connectTimeoutMs: 1000 })
  world.run(5000)
  t.match(late.statuses.at(-1), { type: 'ended', error: { code: 'unreachable', message: /connection refused/ } })
  t.match(early.statuses.at(-1), { type: 'waiting' })
  t.end()
})

test('a token function that fails is reported once, and called again with back-off', (t) => {
  for (const tokenFunction of ['fails', 'hangs', 'forges'] as const) {
    const world = Object.assign(new World({ token: () => '' }), { tokenFunction })
    const consumer = world.subscribe(['a'])
    world.run(120_000)
    t.match(world.reports, { length: 1, 0: { code: tokenFunction === 'forges' ? 'unauthorized' : 'token_failed' } })
    t.match(consumer.statuses.at(-1), { type: 'waiting' })
    t.ok(world.tokenCalls.length < 60, `${world.tokenCalls.length} calls`)
    world.tokenFunction = 'works' as never
    world.run(20_000)
    t.match(consumer.statuses.at(-1), { type: 'connected' })
  }
  t.end()
})

test('a subscription that times out reports the refusal of its token, until the nodes stop refusing it', (t) => {
  for (const end of ['accepted', 'closed']) {
    const world = Object.assign(new World({ token: () => '' }), { tokenFunction: 'forges' })
    const timeOut = () => {
      const consumer = world.subscribe(['a'], { connectTimeoutMs: 5000 })
      world.run(6000)
      return consumer.statuses.at(-1)
    }
    if (end === 'accepted') world.subscribe(['b'])
    t.match(timeOut(), { type: 'ended', error: { code: 'unauthorized' } })
    world.tokenFunction = 'works'
    world.run(20_000)
    for (const server of servers) world.set(server, 'dead')
    t.match(timeOut(), { type: 'ended', error: { code: 'unreachable' } }, end)
  }
  t.end()
})

test('a channel that the token lacks gets one new token', (t) => {
  const world = Object.assign(new World({ token: () => '' }), { forbidden: ['granted', 'secret'] })
  world.subscribe(['a'])
  world.run(1000)
  world.forbidden = ['secret']
  const [granted, secret] = [world.subscribe(['granted']), world.subscribe(['secret'])]
  world.run(1000)
  t.match(granted.statuses, [{ type: 'connected' }])
  t.match(secret.statuses, [{ type: 'ended', error: { code: 'forbidden' } }])
  t.strictSame(world.tokenCalls, [false, true])
  t.end()
})

test('a fixed token that is refused ends the subscriptions', (t) => {
  const world = new World({ token: 'fixed' })
  for (const server of servers) world.set(server, errorReply(401, 'unauthorized'))
  const consumer = world.subscribe(['a'])
  world.run(1000)
  t.match(consumer.statuses, [{ type: 'ended', error: { code: 'unauthorized' } }])
  t.equal(world.machine.wakeAt, Number.POSITIVE_INFINITY)
  t.end()
})

test('discovery finds other nodes, goes to an emptier one when it is moved, and notices a silent one early', (t) => {
  const world = new World({ servers: ['http://a'], discover: true })
  world.loads = new Map(Object.entries({ 'http://a': 1000, 'http://b': 10 }))
  const consumer = world.subscribe(['a'])
  world.run(300_000)
  t.strictSame(world.machine.servers, ['http://a', 'http://b'])
  world.endStreams('moved')
  world.run(1000)
  t.match(consumer.statuses, { length: 2, 1: { type: 'connected', server: 'http://b' } }, 'it is never told to wait')
  world.set('http://b', 'paused')
  world.run(19_000)
  t.match(consumer.statuses.at(-1), { type: 'connected', server: 'http://a' })
  t.end()
})

test('a check that began before an idle moment keeps its time limit', (t) => {
  const world = new World({ discover: true, transport: 'poll' })
  world.blocked.set('other', 'hangs')
  const first = world.subscribe(['a'])
  world.run(10)
  first.close()
  world.run(10)
  const second = world.subscribe(['a'])
  world.run(2000)
  t.match(second.statuses, { length: 1, 0: { type: 'connected' } })
  t.equal(world.of('other').length, 1)
  t.ok(world.open.has(world.of('other')[0]?.io ?? 0))
  t.end()
})

test('behind a proxy, discovery asks only at the start', (t) => {
  const world = new World({ servers: ['http://a'], discover: true, transport: 'poll' })
  world.subscribe(['a'])
  world.run(1000)
  const { length } = world.of('other')
  world.run(300_000)
  t.equal(world.of('other').length, length)
  t.end()
})

for (const transport of ['ws', 'sse'] as const)
  for (const isBehindProxy of [true, false])
    test(`${transport}: an outage triggers ${isBehindProxy ? 'no discovery behind a proxy' : 'discovery'}`, (t) => {
      const world = new World({ servers: ['http://a'], discover: true, transport })
      if (!isBehindProxy) world.loads = new Map([['http://a', 0]])
      world.subscribe(['a'])
      world.run(5000)
      world.set('http://a', 'dead')
      world.run(30_000)
      t.equal(world.of('other').length === 0, isBehindProxy)
      t.end()
    })

test('a backlog is also limited by its size', (t) => {
  const backlog = new Backlog('c0', 1000)
  const gap = { type: 'gap', reason: 'evicted' } as const
  backlog.add(gap, 'c1', backlogSizes.pause)
  t.equal(backlog.isFull, true)
  t.equal(backlog.isOverfull, false)
  backlog.add(gap, 'c2', backlogSizes.drop)
  t.ok(backlog.isOverfull)
  t.end()
})

test('parts of JSON text keep every byte', (t) => {
  const text = '{"a":"frames", "frames": [{"n":12345678901234567890,"s":"]\\",{"}, [1, 2]]}'
  t.strictSame(extractElements(text, 'frames'), ['{"n":12345678901234567890,"s":"]\\",{"}', '[1, 2]'])
  t.equal(extractProperty(text, 'b'), undefined)
  t.end()
})

test('a member whose SSE connection is ended reconnects to its node immediately and silently', (t) => {
  const world = new World({ transport: 'sse' })
  const consumer = Object.assign(world.subscribe(['a']), { member: 'ann' })
  for (const n of numbers(5)) {
    world.run(120_000)
    world.endStreams('timeout')
    world.append({ channel: 'a', n })
  }
  world.run(100)
  t.strictSame(consumer.numbers, numbers(5))
  t.equal(consumer.statuses.length, 1)
  const requests = world.of('sse').map(({ server, body }) => [server, JSON.parse(body).subscriptions[0].member])
  t.strictSame(requests, Array(6).fill([world.of('sse')[0]?.server, 'ann']))
  world.endStreams('timeout')
  world.run(100)
  t.match(consumer.statuses[1], { type: 'waiting' }, 'a stream that ends right after its start has failed')
  t.end()
})

test('a poll is replaced when its member leaves, and not for other subscriptions', (t) => {
  const world = new World({ transport: 'poll' })
  const [other, member] = [world.subscribe(['a']), Object.assign(world.subscribe(['b']), { member: 'ann' })]
  world.subscribe(['c'])
  world.run(1000)
  const polls = world.of('poll').length
  other.close()
  world.run(1000)
  t.equal(world.of('poll').length, polls)
  member.close()
  world.run(1000)
  t.notMatch(world.of('poll').at(-1)?.body, /"member"/)
  t.end()
})

test('a backlog has caught up when the events before the first mark are processed', (t) => {
  const backlog = new Backlog('earliest', 10)
  const add = (cursor: string): void => backlog.add({ type: 'gap', reason: 'evicted' }, cursor, 1)
  add('c1')
  add('c2')
  backlog.markProcessed()
  backlog.endReplay()
  add('c3')
  backlog.endReplay()
  t.equal(backlog.hasReplayEnded, true)
  t.equal(backlog.isCaughtUp, false)
  backlog.markProcessed()
  t.equal(backlog.isCaughtUp, true)
  t.equal(backlog.cursor, 'c2')
  t.end()
})

const startWithOneUrl = (transport: (typeof transports)[number]): World =>
  Object.assign(new World({ servers: ['http://a'], discover: true, transport }), {
    loads: new Map(Object.entries({ 'http://a': 0, 'http://b': 0 })),
  })

for (const transport of transports) {
  test(`${transport}: when its node dies, a client tries an address whose probe had failed`, (t) => {
    const world = startWithOneUrl(transport)
    world.set('http://b', 'dead')
    const consumer = world.subscribe(['a'])
    world.run(1000)
    world.set('http://a', 'dead')
    world.set('http://b', 'up')
    tick(world, 1)
    world.run(3000)
    t.strictSame(consumer.numbers, [0])
    t.end()
  })

  test(`${transport}: a silent node is left after pingIntervalMs and answerMs`, (t) => {
    const world = startWithOneUrl(transport)
    const consumer = world.subscribe(['a'])
    world.run(300_000)
    if (transport !== 'poll') t.equal(world.wires.length, 2, 'an idle client has made one connection and one probe')
    world.set('http://a', 'paused')
    tick(world, 1)
    world.run((transport === 'poll' ? 15_500 : 10_500) + responseTimeoutMs)
    t.strictSame(consumer.numbers, [0])
    t.end()
  })

  test(`${transport}: requests that failed during a navigation cause no back-off after the return`, (t) => {
    const world = new World({ servers: ['http://a'], transport })
    const consumer = world.subscribe(['a'])
    world.run(100)
    world.set('http://a', 'dead')
    world.publish('a', 0, { timeoutMs: 600_000 })
    world.run(60_000)
    world.step({ type: 'page', state: 'left' })
    world.set('http://a', 'up')
    world.step({ type: 'page', state: 'active' })
    world.run(200)
    t.strictSame(consumer.numbers, [0])
    t.end()
  })
}

test('a client that knows only one node does not leave it for a missing ping', (t) => {
  const world = Object.assign(startWithOneUrl('ws'), { loads: new Map([['http://a', 0]]) })
  const consumer = world.subscribe(['a'])
  world.run(100)
  world.set('http://a', 'paused')
  world.run(30_000)
  t.equal(consumer.statuses.length, 1)
  t.end()
})
