// What the client does when a device has been away, in virtual time.
import { test } from 'tap'
import { a, messageFrame, notSent, Script } from './script.js'

const start = (transport: 'ws' | 'sse' | 'poll') => {
  const script = new Script({ servers: [a], transport })
  const subscription = script.subscribe()
  script.last.accept()
  script.run(5000)
  return { script, subscription, call: script.last }
}

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: a check replaces a silent connection, unnoticed by the application`, (t) => {
    const { script, subscription, call } = start(transport)
    script.step({ type: 'check' })
    if (transport !== 'poll') call.send({ type: 'heartbeat', subscription: 0, cursor: 'c0' })
    script.run(500)
    script.step({ type: 'check' })
    t.equal(
      script.awaitEnd(call),
      transport === 'ws' ? 1000 : 500,
      'a buffered frame or a second signal changes nothing',
    )
    if (transport !== 'ws') t.equal(script.awaitEnd(), 1000, 'the next request may have met a dead connection, too')
    t.match(script.last.accept().subscriptions, [{ from: 'c0' }])
    const { length } = script.calls
    script.run(20_000)
    t.equal(script.calls.length, length)
    t.strictSame(subscription.types(), ['connected'])
    t.end()
  })

test('a check keeps a WebSocket that responds, and an SSE connection that receives messages or is new', (t) => {
  const [socket, busy, idle] = [start('ws'), start('sse'), start('sse')]
  for (const { script } of [socket, busy, idle]) script.step({ type: 'check' })
  t.strictSame(socket.call.sent.at(-1), { type: 'unsubscribe', subscription: 1 })
  socket.call.send({ type: 'unsubscribed', subscription: 1 })
  busy.script.run(400)
  busy.call.send(messageFrame(0, 'c1'))
  idle.script.awaitEnd()
  idle.script.last.accept()
  for (const { script } of [socket, busy, idle]) script.run(20_000)
  t.strictSame(
    [socket, busy, idle].map(({ script }) => script.calls.length),
    [1, 1, 2],
  )
  t.end()
})

test('a frame from before the latest signal proves nothing', (t) => {
  const { script, call } = start('sse')
  script.step({ type: 'check' })
  script.run(500)
  call.send(messageFrame(0, 'c1'))
  script.step({ type: 'check' })
  t.equal(script.awaitEnd(call), 1000)
  t.end()
})

test('a check ends the back-off of subscriptions, publishes and the token function', (t) => {
  const script = new Script({ servers: [a], token: () => 'token' })
  script.subscribe()
  script.publish()
  script.failToken()
  script.step({ type: 'check' })
  t.equal(script.tokenCalls.length, 2)
  script.giveToken('token')
  for (const call of script.openCalls) call.fail(notSent)
  t.equal(script.openCalls.length, 0)
  script.step({ type: 'check' })
  script.run(4000)
  t.strictSame([script.openCalls.length, script.calls.length], [2, 4], 'and the new attempts get their usual time')
  t.end()
})

test('a check respects the Retry-After of an overloaded node', (t) => {
  const script = new Script({ servers: [a], transport: 'sse' })
  script.subscribe()
  script.last.reply({ status: 503, text: '{"error":{"code":"overloaded","message":"busy"}}', retryAfter: '2' })
  script.step({ type: 'check' })
  t.equal(script.awaitRetry(), 3000)
  t.end()
})

test('after a healthy period, a dead connection is noticed as fast as the first one', (t) => {
  const noticeAfter = (frame: object, everyMs: number): number => {
    const { script } = start('ws')
    script.awaitEnd()
    script.awaitRetry()
    const call = script.last.accept()
    for (let i = 0; i < 10; i++) {
      script.run(everyMs)
      call.send(frame)
    }
    return script.awaitEnd(call)
  }
  t.equal(noticeAfter({ type: 'heartbeat', subscription: 0, cursor: 'c1' }, 1000), 40_000)
  t.equal(noticeAfter(messageFrame(0, 'c1'), 10_000), 40_000)
  t.equal(noticeAfter(messageFrame(0, 'c1'), 50_000), 80_000, 'but a slow link keeps its longer timeout')
  t.end()
})

test('a device clock that is almost a token lifetime ahead does not renew the token all the time', (t) => {
  const script = new Script({ token: () => '', attemptTimeoutMs: Number.POSITIVE_INFINITY })
  const tokenUntil = (exp: number): string => `x.${btoa(JSON.stringify({ iat: exp - 3600, exp }))}.x`
  script.subscribe()
  const pauses = [4, 4, 8].map((exp, i) => {
    script.giveToken(tokenUntil(exp))
    return script.runUntil(() => script.tokenCalls.length > i + 1)
  })
  t.strictSame(pauses, [3000, 750, 3_570_000], 'a repeated token may really be about to expire')
  t.end()
})
