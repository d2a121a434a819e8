// Which subscriptions a client requests, what it makes of their frames, and what it does when a node refuses one.
import { test } from 'tap'
import { Backlog, backlogSizes } from '../../../../src/sdk/client/core/backlog.js'
import { Multiplexer } from '../../../../src/sdk/client/core/multiplexer.js'
import { a, b, errorFrame, messageFrame, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const refusal = (code: string, subscription = 0): object => errorFrame(code, { subscription })

test('an event has exactly the attributes of its frame, and frames of unknown types are skipped', (t) => {
  const script = new Script()
  const [plain, exact] = [script.subscribe(), script.subscribe('news', { withText: true })]
  const socket = script.last.accept()
  const message = { message_id: 'c1', text: '' }
  const event = { type: 'message', channel: 'news', message, id: 'c1', late: false }
  for (const more of [{}, { channels: ['news', 'sport'] }, { traceparent: '00-1' }, { sender: 'ann' }]) {
    socket.send({ ...messageFrame(0, 'c1'), ...more })
    t.strictSame(plain.take(), [{ ...event, ...more }])
  }
  socket.send(messageFrame(1, 'c1'))
  t.strictSame(exact.take(), [{ ...event, text: JSON.stringify(message) }])
  for (const more of [{}, { oldest: 'c3' }]) {
    socket.send({ type: 'gap', subscription: 0, reason: 'evicted', cursor: 'c2', ...more })
    t.strictSame(plain.take(), [{ type: 'gap', reason: 'evicted', ...more }])
  }
  socket.send({ ...messageFrame(0, 'c2'), type: 'future' }, { type: 'future', subscription: 0 })
  t.strictSame(plain.take(), [])
  t.equal(plain.backlog.cursor, 'c2')
  t.end()
})

test('a paused subscription takes the frames that were on their way, but none after it has resumed', (t) => {
  const script = new Script()
  const news = script.subscribe('news', { backlog: new Backlog('now', 1) })
  const socket = script.last.accept().send(messageFrame(0, 'c1'))
  t.equal(socket.sent.at(-1)?.type, 'unsubscribe')
  socket.send(messageFrame(0, 'c2'))
  script.step({ type: 'resume' })
  script.run(100_000)
  t.equal(news.take().length, 2)
  t.strictSame(socket.sent.slice(2), [{ type: 'subscribe', subscription: 1, channels: ['news'], from: 'c2' }])
  socket.send(messageFrame(0, 'c3'), messageFrame(1, 'c3'))
  t.equal(news.take().length, 1)
  t.end()
})

test('a subscription that was paused before its node accepted it is requested again', (t) => {
  const script = new Script()
  script.subscribe('room', { member: 'ann' })
  const socket = script.last.open()
  script.step({ type: 'page', state: 'frozen' })
  socket.accept()
  script.step({ type: 'page', state: 'active' })
  t.strictSame(
    socket.sent.map(({ type }) => type),
    ['subscribe', 'unsubscribe', 'subscribe'],
  )
  t.end()
})

for (const transport of ['ws', 'sse'] as const)
  test(`${transport}: messages that an overfull backlog has dropped are fetched again`, (t) => {
    const sizes = { ...backlogSizes }
    t.teardown(() => Object.assign(backlogSizes, sizes))
    Object.assign(backlogSizes, { pause: 500, drop: 1000 })
    const script = new Script({ transport })
    const news = script.subscribe()
    const first = script.last.accept().send(messageFrame(0, 'c1', 'x'.repeat(1000)), messageFrame(0, 'c2'))
    t.strictSame(first.sent.slice(-1), transport === 'ws' ? [{ type: 'unsubscribe', subscription: 0 }] : [])
    t.equal(news.take().length, 1)
    first.send(messageFrame(0, 'c3'))
    t.strictSame(news.take(), [])
    t.equal(script.last.subscriptions.at(-1)?.from, 'c1')
    t.equal(first.sent.length, transport === 'ws' ? 3 : 0)
    t.end()
  })

for (const transport of ['sse', 'poll'] as const) {
  test(`${transport}: a new subscription waits for an unanswered request, unless nobody needs that any more`, (t) => {
    const script = new Script({ transport })
    const first = script.subscribe('first')
    script.subscribe('second')
    t.equal(script.calls.length, 1)
    first.close()
    script.subscribe('third')
    t.strictSame(script.last.accept().channels, ['second'])
    t.strictSame(script.last.channels, ['second', 'third'])
    t.end()
  })

  test(`${transport}: no request is open while all subscriptions are paused`, (t) => {
    const script = new Script({ transport })
    const [other] = script.together(() => [
      script.subscribe(),
      script.subscribe('slow', { backlog: new Backlog('now', 1) }),
    ])
    script.last.accept()
    script.last.send(messageFrame(1, 'c1'))
    other?.close()
    t.strictSame(script.openCalls, [])
    t.end()
  })
}

test('subscriptions that did not fit into one poll come first in the next, and closed ones get nothing', (t) => {
  const script = new Script({ transport: 'poll' })
  const [, closed] = script.together(() => ['busy', 'closed', 'starved'].map((name) => script.subscribe(name)))
  script.last.accept()
  closed?.close()
  script.last.send(messageFrame(0, 'c1'), messageFrame(1, 'c2'), messageFrame(9, 'c3'))
  t.strictSame(script.last.channels, ['starved', 'busy'])
  t.strictSame(closed?.take(), [])
  t.end()
})

test('each new push connection reads the list of a room afresh, and a room without a list is empty', (t) => {
  const script = new Script({ transport: 'sse' })
  const room = script.subscribe('room', { isState: true, backlog: new Backlog('last', 10) })
  const caughtUp = { type: 'caught_up', subscription: 0, cursor: 'c1' }
  script.last.accept().send(messageFrame(0, 'c1'), caughtUp)
  t.strictSame(
    room.take().map(({ id }) => id),
    ['c1'],
  )
  script.subscribe()
  t.equal(script.last.subscriptions[0]?.from, 'last')
  script.last.accept().send(caughtUp)
  t.strictSame(room.take(), [{ type: 'gap', reason: 'empty' }])
  t.end()
})

test('polls read the list of a room afresh after pollTimeoutMs, after a failure and after a move', (t) => {
  const script = new Script({ transport: 'poll' })
  script.subscribe('room', { isState: true })
  const frames = [messageFrame(0, 'c1')]
  const events = [
    () => script.run(25_000) ?? script.last.answer({ frames }),
    () => script.last.fail(),
    () => script.last.answer({ frames, moved: true }),
  ]
  for (const happen of events) {
    script.last.answer({ frames })
    t.equal(script.last.subscriptions[0]?.from, 'c1')
    happen()
    script.awaitRetry()
    t.equal(script.last.subscriptions[0]?.from, 'last')
    t.equal(script.last.body.timeout, 0)
  }
  t.end()
})

for (const code of ['overloaded', 'too_many_requests'])
  test(`${code}: a subscription backs off alone while its node serves others`, (t) => {
    const script = new Script()
    script.subscribe()
    const socket = script.last.accept()
    script.subscribe('more')
    const pauses = [1, 2, 3].map((number) => {
      socket.send(refusal(code, number))
      return script.runUntil(() => socket.sent[number + 1])
    })
    t.strictSame(pauses, [125, 250, 500])
    socket.send(refusal('draining', 4))
    t.equal(socket.isOpen, false, 'any other trouble of the node concerns all subscriptions')
    t.end()
  })

test('a client leaves a node that has no capacity for its only subscription', (t) => {
  const script = new Script()
  script.subscribe()
  script.last.open().send(refusal('overloaded'))
  t.equal(script.awaitRetry(), pauseMs)
  t.equal(script.last.server, b)
  t.end()
})

test('a forbidden subscription ends when a second node agrees, and an invalid one immediately', (t) => {
  const cases = [
    ['ws', 'key', 'forbidden', [a, b]],
    ['sse', undefined, 'forbidden', [a, b]],
    // A new socket may have a newer cookie.
    ['ws', undefined, 'forbidden', [a, a, b]],
    ['ws', undefined, 'bad_cursor', [a]],
  ] as const
  for (const [transport, token, code, servers] of cases) {
    const script = new Script({ transport, token })
    const news = script.subscribe()
    for (const _ of servers) script.last.open().send(refusal(code))
    t.strictSame(
      script.calls.map(({ server }) => server),
      servers,
    )
    t.strictSame(news.types(), ['ended'])
  }
  t.end()
})

test('each time a subscription loses its permission, all subscriptions move to another node', (t) => {
  const script = new Script({ token: 'key' })
  script.subscribe()
  script.subscribe('other')
  for (const server of [b, a]) {
    script.last.accept().send(refusal('forbidden'))
    t.equal(script.last.server, server)
  }
  t.end()
})

test('a forbidden subscription is requested again even if the token function returns the same token', (t) => {
  const script = new Script({ token: () => '' })
  script.subscribe()
  script.giveToken('same')
  const socket = script.last.open().send(refusal('forbidden'))
  t.equal(socket.sent.length, 1)
  script.giveToken('same')
  t.strictSame(socket.channels, ['news', 'news'])
  t.end()
})

test('a forbidden connection is tried with one newer token before its subscriptions end', (t) => {
  const script = new Script({ transport: 'sse', token: () => '' })
  const news = script.subscribe()
  for (const token of ['old', 'new']) {
    script.giveToken(token)
    for (const _ of [1, 2]) script.last.reply(errorReply(403, 'forbidden'))
  }
  t.strictSame(
    script.calls.map(({ token }) => token),
    ['old', 'old', 'new'],
  )
  t.strictSame(news.types(), ['ended'])
  t.end()
})

test('the subscription that makes a request invalid is found by halving, and ends alone', (t) => {
  const script = new Script({ transport: 'sse' })
  script.subscribe('0')
  script.last.accept()
  const added = script.together(() => [...'1X34'].map((name) => script.subscribe(name)))
  const requests = [1, 2, 3, 4, 5].map(() => {
    const { last } = script
    return (last.channels.includes('X') ? last.reply(errorReply(400, 'bad_request')) : last.accept()).channels.join('')
  })
  t.strictSame(requests, ['01X34', '01X', '01', '01X', '0134'])
  t.strictSame(
    added.flatMap(({ types }) => types()),
    ['connected', 'ended', 'connected', 'connected'],
  )
  t.end()
})

test('when a search has found no subscription at fault, new ones are requested together again', (t) => {
  const script = new Script({ transport: 'sse' })
  script.together(() => [...'12'].map((name) => script.subscribe(name)))
  script.last.send(errorFrame('too_large'))
  for (const _ of [1, 2]) script.last.accept()
  script.together(() => [...'34'].map((name) => script.subscribe(name)))
  t.strictSame(script.last.channels, [...'1234'])
  t.end()
})

test('ordinary messages cause no evaluation, but one that fills the backlog does, and so does any other frame', (t) => {
  const script = new Script()
  script.subscribe('news', { backlog: new Backlog('now', 3) })
  const socket = script.last.accept()
  const evaluations = t.capture(Multiplexer.prototype, 'evaluate', Multiplexer.prototype.evaluate)
  const countFor = (...frames: readonly object[]): number => socket.send(...frames) && evaluations().length
  t.equal(countFor(messageFrame(0, 'c1')), 0)
  t.equal(countFor(messageFrame(0, 'c2'), { type: 'ping' }), 1)
  t.equal(countFor(messageFrame(0, 'c3')), 1)
  t.match(socket.sent.at(-1), { type: 'unsubscribe' })
  t.end()
})
