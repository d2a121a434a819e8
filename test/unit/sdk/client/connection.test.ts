// The one connection of a client's subscriptions: its transport, its time limits, and what follows its end.
import { test } from 'tap'
import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import { a, b, type Call, errorFrame, messageFrame, notSent, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const transports = ['ws', 'sse', 'poll'] as const
const heartbeat = { type: 'heartbeat', subscription: 0, cursor: 'c0' }
const never = Number.POSITIVE_INFINITY

const failures: readonly (readonly [string, (call: Call) => unknown, boolean])[] = [
  ['a reset', (call) => call.fail(), true],
  ["a proxy's 404", (call) => call.reply({ status: 404, text: '' }), true],
  ["a proxy's own page", (call) => call.answer({}), true],
  ['a frame that is not from a node', (call) => call.send({ hello: 1 }), true],
  ['a refused connection', (call) => call.fail(notSent), false],
  ["a node's error", (call) => call.reply(errorReply(503, 'not_ready')), false],
  ["a proxy's 401", (call) => call.reply({ status: 401, text: '' }), false],
  ["a proxy's 429", (call) => call.reply({ status: 429, text: '' }), false],
]

for (const [what, fail, counts] of failures)
  test(`${what} ${counts ? 'counts' : 'does not count'} against a transport`, (t) => {
    const script = new Script()
    const news = script.subscribe()
    script.last.fail()
    t.equal(script.last.route, 'events')
    fail(script.last)
    script.awaitRetry()
    t.equal(script.last.route, counts ? 'poll' : 'socket')
    t.equal(script.last.server, counts ? a : b)
    t.strictSame(news.types(), counts ? [] : ['waiting'])
    t.end()
  })

test('a transport that was chosen, or has worked, is given up after its third failure to open', (t) => {
  for (const transport of ['ws', 'auto'] as const) {
    const script = new Script({ transport })
    script.subscribe()
    if (transport === 'auto') script.last.accept().fail()
    const routes = [1, 2, 3, 4].map(() => {
      script.awaitRetry()
      return script.last.fail().route
    })
    t.strictSame(routes, ['socket', 'socket', 'socket', transport === 'ws' ? 'poll' : 'events'])
  }
  t.end()
})

test('a better transport is retried at growing intervals until it has worked', (t) => {
  const script = new Script({ idleTimeoutMs: never })
  script.subscribe()
  const stayOnFallback = (): number => {
    for (; script.last.route === 'socket'; script.awaitRetry()) script.last.fail()
    return script.awaitEnd(script.last.accept()) / 1000
  }
  t.strictSame(Array.from({ length: 7 }, stayOnFallback), [30, 60, 120, 240, 480, 600, 600])
  script.last.accept()
  t.equal(stayOnFallback(), 30)
  t.end()
})

test('the timeout of a socket grows up to a limit when it expires, and heartbeats shrink it again', (t) => {
  const script = new Script({ idleTimeoutMs: 1000 })
  script.subscribe()
  // Timeouts make the client fall back to SSE, which does not open here, until it tries a socket again.
  const awaitSocket = (): void => {
    for (script.awaitRetry(); script.last.route !== 'socket'; script.awaitRetry()) script.last.fail(notSent)
  }
  const measureLimit = (...frames: readonly object[]): number => {
    awaitSocket()
    script.last.open().send(...frames)
    return script.awaitEnd(script.last.accept()) / 1000
  }
  script.last.accept().fail()
  t.strictSame(
    [1, 2, 3, 4, 5, 6].map(() => measureLimit()),
    [1, 2, 4, 8, 16, 16],
  )
  t.equal(measureLimit(heartbeat), 8)
  awaitSocket()
  t.equal(script.awaitEnd(script.last.accept().send(heartbeat)), 8000, 'also on a connection that is already working')
  t.end()
})

test('an SSE connection that times out gets no more time, because it shows every byte', (t) => {
  const script = new Script({ transport: 'sse' })
  script.subscribe()
  script.awaitEnd(script.last.accept())
  script.awaitRetry()
  t.equal(script.awaitEnd(script.last.accept()), 40_000)
  t.end()
})

test('a node has attemptTimeoutMs to answer a new subscription, and a later one does not extend that', (t) => {
  const script = new Script()
  script.subscribe()
  script.subscribe('early')
  t.strictSame(script.last.sent, [], 'nothing is sent before the socket is open')
  script.last.accept()
  script.run(20_000)
  script.subscribe('second')
  script.run(1000)
  script.subscribe('third')
  t.equal(script.awaitEnd(), 4000)
  t.end()
})

for (const transport of ['ws', 'sse'] as const) {
  test(`${transport}: a refusal ends the wait for the node's response, as an acceptance does`, (t) => {
    const script = new Script({ transport })
    script.together(() => [script.subscribe(), script.subscribe('invalid')])
    if (transport === 'ws') script.last.open()
    script.last.send({ type: 'subscribed', subscription: 0, cursor: 'c0' })
    script.last.send(errorFrame('bad_channel', { subscription: 1 }))
    t.equal(script.awaitEnd(), 40_000)
    t.end()
  })
}

test('a node that pings is left when a ping is missing, or after idleTimeoutMs if that is sooner', (t) => {
  for (const idleTimeoutMs of [40_000, 7000]) {
    const script = new Script({ idleTimeoutMs })
    script.subscribe()
    t.equal(script.awaitEnd(script.last.accept().send({ type: 'ping' })), Math.min(idleTimeoutMs, 13_000))
  }
  t.end()
})

test('pauses grow while connections fail right after their start, and begin anew after a steady one', (t) => {
  const script = new Script({ servers: [a], transport: 'poll' })
  const news = script.subscribe()
  const failAfter = (ms: number): number => {
    script.last.accept()
    script.run(ms)
    script.last.accept()
    script.last.fail()
    return script.awaitRetry()
  }
  t.strictSame([0, 0, 0, 1000, 0].map(failAfter), [125, 250, 500, 125, 250])
  t.strictSame(news.statuses.at(-1), { type: 'waiting', server: a, reason: 'the connection was reset', ms: 250 })
  news.close()
  t.strictSame(script.openCalls, [])
  script.subscribe()
  t.equal(failAfter(0), 125, 'a client that was idle has forgotten its failures')
  t.end()
})

test('each subscription gives up after its own connectTimeoutMs, and the last one closes the connection', (t) => {
  const script = new Script()
  const [quick, slow] = [1000, 3000].map((connectTimeoutMs) => script.subscribe('news', { connectTimeoutMs }))
  t.equal(
    script.runUntil(() => quick?.statuses[0]),
    1000,
  )
  t.equal(
    script.runUntil(() => slow?.statuses[0]),
    2000,
  )
  t.strictSame(script.openCalls, [])
  t.end()
})

test('a first answer that keeps arriving extends connectTimeoutMs, and never shortens it', (t) => {
  const script = new Script({ transport: 'poll' })
  const [quick, slow] = script.together(() =>
    [1000, 60_000].map((connectTimeoutMs) => script.subscribe('news', { connectTimeoutMs })),
  )
  script.last.progress()
  t.equal(
    script.runUntil(() => quick?.types().includes('ended')),
    5000,
  )
  t.equal(
    script.runUntil(() => slow?.types().includes('ended')),
    55_000,
  )
  t.end()
})

test('a poll waits only if its node knows all subscriptions, and all have caught up', (t) => {
  const script = new Script({ transport: 'poll' })
  script.subscribe('news', { backlog: new Backlog('earliest', 10) })
  script.last.send(messageFrame(0, 'c0'), { ...heartbeat, more: true })
  script.last.send(heartbeat)
  script.last.fail()
  script.awaitRetry()
  t.strictSame(
    script.calls.map(({ body }) => body.timeout),
    [0, 0, 25, 0],
  )
  t.end()
})

test('a push connection has caught up when its node says so, or if it starts now', (t) => {
  const script = new Script()
  const [old, live] = [script.subscribe('news', { backlog: new Backlog('earliest', 10) }), script.subscribe()]
  script.last.accept().send(heartbeat)
  t.equal(live.backlog.isCaughtUp, true)
  t.equal(old.backlog.isCaughtUp, false)
  script.last.send({ ...heartbeat, type: 'caught_up' })
  t.equal(old.backlog.isCaughtUp, true)
  t.end()
})

test('an answer to a poll without usable frames is a failure, and nothing behind a bad frame counts', (t) => {
  const bad = [{ type: 'heartbeat', subscription: 0, cursor: 7 }, {}, null]
  for (const frames of [undefined, [], ...bad.map((frame) => [frame, messageFrame(0, 'c1')])]) {
    const script = new Script({ transport: 'poll' })
    const news = script.subscribe()
    script.last.answer({ frames })
    t.equal(script.awaitRetry(), pauseMs)
    t.equal(script.last.server, b)
    t.strictSame(news.take(), [])
  }
  t.end()
})

test('a polling client that is asked to move pauses, and tells no subscription to wait', (t) => {
  const script = new Script({ transport: 'poll' })
  const news = script.subscribe()
  script.last.answer({ frames: [heartbeat], moved: true })
  t.equal(script.awaitRetry(), pauseMs)
  t.strictSame(news.types(), ['connected'])
  t.end()
})

test('only the steady SSE connection of a room member may end without counting as a failure', (t) => {
  const cases = [
    ['sse', 'ann', 'timeout', 'connected'],
    ['sse', undefined, 'timeout', 'waiting'],
    ['ws', 'ann', 'timeout', 'waiting'],
    ['sse', 'ann', 'bad_request', 'ended'],
  ] as const
  for (const [transport, member, code, status] of cases) {
    const script = new Script({ transport })
    const room = script.subscribe('room', { member })
    script.last.accept()
    script.run(1000)
    script.last.send(errorFrame(code))
    t.equal(room.types().at(-1), status, `${transport}, ${member}, ${code}`)
  }
  t.end()
})

test('an SSE connection that ends before its first frame has failed, even after a steady one', (t) => {
  const script = new Script({ transport: 'sse' })
  const room = script.subscribe('room', { member: 'ann' })
  script.last.accept()
  script.run(1000)
  script.subscribe()
  script.last.send(errorFrame('timeout'))
  t.strictSame(room.types(), ['connected', 'waiting'])
  t.end()
})

for (const transport of transports) {
  test(`${transport}: a page that was left holds no connection, and resumes from its cursor`, (t) => {
    const script = new Script({ transport })
    const news = script.subscribe()
    script.last.accept()
    script.step({ type: 'page', state: 'left' })
    t.strictSame(script.openCalls, [])
    script.step({ type: 'page', state: 'active' })
    t.equal(script.last.accept().subscriptions[0]?.from, 'c0')
    t.strictSame(news.types(), ['connected'])
    t.end()
  })

  test(`${transport}: a frozen page leaves its rooms, and keeps its other subscriptions`, (t) => {
    const script = new Script({ transport })
    script.together(() => [script.subscribe(), script.subscribe('room', { member: 'ann' })])
    const first = script.last.open()
    script.step({ type: 'page', state: 'active' })
    t.equal(first.isOpen, true)
    script.step({ type: 'page', state: 'frozen' })
    if (transport === 'ws') t.strictSame(first.sent.slice(2), [{ type: 'unsubscribe', subscription: 1 }])
    else t.strictSame(script.last.channels, ['news'])
    t.end()
  })

  test(`${transport}: freezing a page without a room changes neither its connection nor its back-off`, (t) => {
    const script = new Script({ transport })
    script.subscribe()
    script.step({ type: 'page', state: 'frozen' })
    t.equal(script.calls.length, 1)
    script.last.fail()
    script.step({ type: 'page', state: 'active' })
    t.equal(script.awaitRetry(), pauseMs)
    t.end()
  })
}

test('a transport that failed during a navigation is used again after the return', (t) => {
  const script = new Script()
  script.subscribe()
  script.last.fail()
  for (const state of ['left', 'active'] as const) script.step({ type: 'page', state })
  t.equal(script.last.route, 'socket')
  t.end()
})
