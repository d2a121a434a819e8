// What the client does if a transport opens, but something between it and the node does not let everything through.
import { test } from 'tap'
import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import { maxSmallRequestSize, mayBeTooLarge } from '../../../../src/sdk/client/core/failure.js'
import { pollRoundMs } from '../../../../src/sdk/client/core/multiplexed-connection.js'
import { maxStalls, upgradeDelay } from '../../../../src/sdk/client/core/transport-choice.js'
import { a, type Call, messageFrame, Script } from './script.js'
import { errorReply } from './world.js'

const nameOf = ({ route, effect }: Call): string => (effect.url.includes('compress=0') ? 'plain socket' : route)

/** Returns a client with two subscriptions that resume from a cursor. */
const resume = (): Script => {
  const script = new Script({ servers: [a], idleTimeoutMs: Number.POSITIVE_INFINITY })
  script.together(() => ['news', 'other'].map((name) => script.subscribe(name, { backlog: new Backlog('c0', 1000) })))
  return script
}

const caughtUp = (subscription: number): object => ({ type: 'caught_up', subscription, cursor: 'c0' })

/** Accepts the next connection, sends these frames, and cuts it. Returns the name of its transport. */
const cut = (script: Script, ...frames: readonly object[]): string => {
  script.awaitRetry()
  const call = script.last.accept()
  call.send(...frames)
  return nameOf(call.fail())
}

test('connections on which one subscription stalls lead to no compression, and then to the next transports', (t) => {
  const script = resume()
  const tried = Array.from({ length: 3 * maxStalls }, () => cut(script, caughtUp(0)))
  t.strictSame(
    tried,
    ['socket', 'plain socket', 'events'].flatMap((name) => Array(maxStalls).fill(name)),
  )
  script.awaitRetry()
  t.equal(script.last.route, 'poll')
  t.match(script.reports, [
    { code: 'transport_failed', message: /on ws \(the connection was reset\): trying without compression/ },
    { message: /on ws .*: trying sse/ },
    { message: /on sse .*: trying poll/ },
  ])
  t.end()
})

test('a connection with progress ends a series of stalls', (t) => {
  const script = resume()
  for (const id of ['c1', 'c2', 'c3']) {
    for (let i = 1; i < maxStalls; i++) cut(script)
    cut(script, messageFrame(0, id), caughtUp(1))
  }
  t.strictSame([new Set(script.calls.map(nameOf)), script.reports], [new Set(['socket']), []])
  t.end()
})

test('the client returns to compression, and later each time that it stalls again', (t) => {
  const script = resume()
  for (const delayMs of [upgradeDelay.firstMs, 2 * upgradeDelay.firstMs]) {
    for (let i = 0; i < maxStalls; i++) t.equal(cut(script), 'socket')
    t.equal(script.awaitRetry() + script.awaitEnd(script.last.accept()), delayMs)
  }
  t.end()
})

test('a WebSocket is given up at its second timeout in a row, whatever it has let through at first', (t) => {
  for (const frames of [[], [caughtUp(0)]]) {
    const script = new Script({ servers: [a] })
    script.subscribe('news', { backlog: new Backlog('c0', 1000) })
    for (let i = 0; i < 2; i++) {
      script.awaitEnd(script.last.accept().send(...frames))
      script.awaitRetry()
    }
    t.strictSame(script.calls.map(nameOf), ['socket', 'socket', 'events'])
    t.match(script.reports, [{ code: 'transport_failed', message: /no response within 80 s\): trying sse/ }])
  }
  t.end()
})

test('a WebSocket that opens but brings no frame is reported when it fails again', (t) => {
  for (const opens of [true, false]) {
    const script = resume()
    for (const isReported of [false, opens]) {
      script.awaitRetry()
      t.equal(nameOf(script.last), 'socket')
      if (opens) script.last.open()
      script.last.fail()
      t.equal(nameOf(script.last), 'events')
      t.equal(script.reports.length, Number(isReported))
      script.awaitEnd(script.last.accept())
    }
  }
  t.end()
})

test('status 403 is about the size only if it comes from a proxy, and the request is not small', (t) => {
  t.ok(mayBeTooLarge({ status: 403 }, maxSmallRequestSize + 1))
  t.notOk(mayBeTooLarge({ status: 403 }, maxSmallRequestSize))
  t.notOk(mayBeTooLarge({ status: 403, isFromNode: true }, maxSmallRequestSize + 1))
  t.end()
})

test('subscriptions that do not fit into one request take turns in short polls', (t) => {
  const script = new Script({ transport: 'sse' })
  const all = script.together(() => [...'1234'].map((name) => script.subscribe(name)))
  for (const route of ['events', 'poll']) script.lastTo(route).reply(errorReply(413, 'too_large'))
  const polls = [1, 2, 3, 4].map(() => script.last.accept())
  t.strictSame(
    polls.map(({ channels, body }) => `${channels.join('')} ${body.timeout * 1000}`),
    ['12 0', '34 0', `12 ${pollRoundMs / 2}`, `34 ${pollRoundMs / 2}`],
  )
  t.strictSame(
    all.flatMap(({ types }) => types()),
    Array(4).fill('connected'),
  )
  t.end()
})

test('a subscription that is too large by itself ends alone, and the others share a connection again', (t) => {
  const script = new Script({ transport: 'sse' })
  const all = script.together(() => [...'12X4'].map((name) => script.subscribe(name)))
  for (let i = 0; i < 9; i++) {
    const { last } = script
    if (last.channels.includes('X')) last.reply(errorReply(413, 'too_large'))
    else last.accept()
  }
  t.strictSame(
    all.map(({ types }) => types().at(-1)),
    ['connected', 'connected', 'ended', 'connected'],
  )
  t.strictSame([script.last.route, script.last.channels.toSorted()], ['events', [...'124']])
  t.end()
})

const blocked = { status: 403, text: '<h1>Blocked</h1>' }
const longName = 'X'.repeat(maxSmallRequestSize)

test('subscriptions take no turns behind a firewall that refuses only SSE', (t) => {
  const script = new Script({ transport: 'sse' })
  script.together(() => ['1', longName].map((name) => script.subscribe(name)))
  script.last.reply(blocked)
  t.strictSame([script.last.route, script.last.channels], ['poll', ['1', longName]])
  t.end()
})

test('a subscription that a firewall refuses by itself keeps waiting, and does not block the others', (t) => {
  const script = new Script({ servers: [a], transport: 'poll' })
  const all = script.together(() => [longName, '2', '3'].map((name) => script.subscribe(name)))
  for (let i = 0; i < 20; i++) {
    script.awaitRetry()
    const { last } = script
    if (last.channels.includes(longName)) last.reply(blocked)
    else last.accept()
  }
  t.strictSame(
    all.map(({ types }) => new Set(types())),
    [new Set(['waiting']), new Set(['waiting', 'connected']), new Set(['waiting', 'connected'])],
  )
  t.end()
})
