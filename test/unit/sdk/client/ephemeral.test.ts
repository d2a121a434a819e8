// Ephemeral messages in the client's state machine: their two routes, their refusals, and a subscription's filter.
import { test } from 'tap'
import { Backlog, backlogSizes } from '../../../../src/sdk/client/core/backlog.js'
import { ephemeralClientLimits } from '../../../../src/sdk/client/core/ephemeral.js'
import { Multiplexer } from '../../../../src/sdk/client/core/multiplexer.js'
import type { SendEffect } from '../../../../src/sdk/client/core/network.js'
import { publishSocketLimits } from '../../../../src/sdk/client/core/publish-socket.js'
import { Senders, senderLimits } from '../../../../src/sdk/client/core/senders.js'
import { Tokens } from '../../../../src/sdk/client/core/tokens.js'
import { createNetworkIo, maxUnsentBytes } from '../../../../src/sdk/client/io.js'
import { errorFrame, messageFrame, Script } from './script.js'

const ephemeral = { ephemeral: true }
const unstored = { id: '', replicas: 0 }

const frameOf = (sequence: number, producer = 'p'): object => ({
  ...{ type: 'message', subscription: 0, channel: 'news', message: { sequence } },
  ...{ ephemeral: true, producer, sequence },
})

/** Returns a client whose subscription is open on a WebSocket. */
const connect = (backlog = new Backlog('now', 1000)) => {
  const script = new Script({ transport: 'ws' })
  const subscription = script.subscribe('news', { backlog })
  const socket = script.last.accept()
  const published = () => socket.sent.filter(({ type }) => type === 'publish') as unknown as Record<string, string>[]
  return { script, subscription, socket, published }
}

test('a message goes on the open WebSocket, and a large one over HTTP, with the same producer', (t) => {
  const { script, published } = connect()
  t.strictSame(script.publish('news', ephemeral).value, unstored)
  t.equal(script.callsTo('publish').length, 0)
  script.publish('news', ephemeral, {
    payload: JSON.stringify({ text: 'x'.repeat(ephemeralClientLimits.maxFrameSize) }),
  })
  t.match(published(), [{ sequence: 0 }])
  const key = `carillon:${published()[0]?.['producer']}:1`
  t.match(script.lastTo('publish').body, { ephemeral: true, messages: [{ key }] })
  t.equal(published().length, 1)
  t.end()
})

test('a message on the WebSocket causes no further step of the state machine', (t) => {
  const { script } = connect()
  const evaluate = t.capture(Multiplexer.prototype, 'evaluate', Multiplexer.prototype.evaluate)
  script.publish('news', ephemeral)
  t.equal(evaluate.calls.length, 0)
  t.end()
})

test('a client that has paused takes a new producer id', (t) => {
  const { script, published } = connect()
  script.publish('news', ephemeral)
  script.run(ephemeralClientLimits.maxPauseMs + 1)
  script.publish('news', ephemeral)
  const countProducers = (): number => new Set(published().map((frame) => frame['producer'])).size
  t.equal(countProducers(), 2)
  script.publish('news', { ...ephemeral, ttlMs: 20_000 })
  script.publish('other', ephemeral)
  script.run(ephemeralClientLimits.maxPauseMs + 1)
  script.publish('news', ephemeral)
  t.equal(countProducers(), 2, 'not while one of its messages lives')
  t.end()
})

test('over HTTP, a message delays no ordinary one, and its timeout goes to onError', (t) => {
  const script = new Script()
  const waiting = script.publish('news', ephemeral)
  const ordinary = script.publish('news')
  t.match(script.last.confirm().body, { sequence: 0 })
  t.ok(ordinary.value)
  t.equal(
    script.runUntil(() => waiting.value),
    ephemeralClientLimits.timeoutMs,
  )
  t.strictSame([waiting.value, waiting.error, script.reports.length], [unstored, undefined, 1])
  t.end()
})

test('a refusal for load goes to onError, any other is tried over HTTP, and the WebSocket stays open', (t) => {
  const { script, socket, published } = connect()
  for (const _ of [1, 2]) script.publish('news', ephemeral)
  const [first, second] = published()
  socket.send(errorFrame('too_many_requests', { id: first?.['id'] }))
  t.match(script.reports, [{ name: 'RefusedError', code: 'too_many_requests', status: 429 }])
  socket.send(errorFrame('forbidden', { id: second?.['id'] }))
  t.match(script.callsTo('publish'), [{ body: { messages: [{ key: `carillon:${second?.['producer']}:1` }] } }])
  t.ok(socket.isOpen)
  t.end()
})

test('the refusal of a message that is no longer remembered is reported', (t) => {
  const { script, socket, published } = connect()
  for (let n = 0; n <= ephemeralClientLimits.maxSent; n++) script.publish('news', ephemeral)
  socket.send(errorFrame('forbidden', { id: published()[0]?.['id'] }))
  t.match(script.reports, [{ code: 'forbidden', status: 403 }])
  t.end()
})

const { minRequests, unconfirmed } = publishSocketLimits

/** Returns a client that has published often enough to have a socket of its own. */
const openOwnSocket = (script = new Script({}, () => true)) => {
  for (let n = 0; n < minRequests; n++) {
    script.publish('news', ephemeral)
    script.lastTo('publish').confirm()
  }
  const socket = script.lastTo('socket').open()
  const listKinds = (): string[] => socket.sent.map((frame) => ('messages' in frame ? 'request' : 'frame'))
  const confirm = () => socket.send({ type: 'published', id: socket.sent.at(-1)?.id, message_ids: [''], replicas: 0 })
  return { script, socket, listKinds, confirm }
}

test('without subscriptions, a burst goes on a socket of its own: some frames, and then batches', (t) => {
  const { script, socket, listKinds, confirm } = openOwnSocket()
  for (let n = 0; n < unconfirmed.maxCount + 4; n++) script.publish('news', ephemeral)
  t.strictSame(listKinds(), [...Array(unconfirmed.maxCount).fill('frame'), 'request'])
  confirm()
  t.match(socket.sent.at(-1), { ephemeral: true, messages: { length: 3 } })
  socket.send({ type: 'published', id: socket.sent.at(-1)?.id, message_ids: ['', '', ''], replicas: 0 })
  script.publish('news', ephemeral)
  t.equal(listKinds().at(-1), 'frame')
  t.equal(script.callsTo('publish').length, minRequests)
  script.step({ type: 'close' })
  t.notOk(socket.isOpen)
  t.end()
})

test('a socket of its own must respond from time to time, and is given up if it is dead or idle', (t) => {
  const { script, socket, listKinds } = openOwnSocket()
  for (const ms of [unconfirmed.maxMs - 1, 1]) {
    script.run(ms)
    script.publish('news', ephemeral)
  }
  t.strictSame(listKinds(), ['frame', 'request'])
  t.equal(script.awaitEnd(socket), ephemeralClientLimits.timeoutMs)

  const idle = openOwnSocket()
  t.equal(idle.script.awaitEnd(idle.socket), publishSocketLimits.idleMs)
  const checked = openOwnSocket()
  checked.script.step({ type: 'check' })
  t.notOk(checked.socket.isOpen)
  t.end()
})

test('a refusal on a socket of its own reaches onError, and any other error ends the socket', (t) => {
  const { script, socket } = openOwnSocket()
  script.publish('news', ephemeral)
  socket.send(errorFrame('overloaded', { id: socket.sent[0]?.id }))
  t.match(script.reports, [{ code: 'overloaded' }])
  t.ok(socket.isOpen)
  socket.send(errorFrame('draining'))
  t.notOk(socket.isOpen)
  t.end()
})

test('a socket of its own carries nothing after a sign-out', (t) => {
  const script = new Script({ token: async () => 'unused' }, () => true)
  script.publish('news', ephemeral)
  script.giveToken('first')
  script.lastTo('publish').confirm()
  const { socket } = openOwnSocket(script)
  script.publish('news', ephemeral)
  const tokens = t.capture(Tokens.prototype, 'onResult', Tokens.prototype.onResult)
  script.giveToken('first')
  Object.assign(tokens.calls[0]?.receiver as Tokens, { isSuspended: true })
  script.publish('news', ephemeral)
  t.notMatch(socket.sent.at(-1), { channel: 'news', sequence: minRequests + 2 })
  t.end()
})

test('a subscriber whose WebSocket is not open yet opens no second one', (t) => {
  const script = new Script({}, () => true)
  script.subscribe()
  for (let n = 0; n < minRequests; n++) {
    script.publish('news', ephemeral)
    script.lastTo('publish').confirm()
  }
  t.equal(script.callsTo('socket').length, 1)
  t.end()
})

test('an event repeats the cursor, and no message comes twice or late, also from another node', (t) => {
  const { script, subscription, socket } = connect()
  socket.send(frameOf(1), messageFrame(0, 'c1'), frameOf(3)).fail()
  script.awaitRetry()
  t.match(script.last.accept().subscriptions, [{ from: 'c1' }])
  script.last.send(frameOf(2), frameOf(3), frameOf(0, 'q'))
  const events = subscription.take().map(({ id, message }) => `${id} ${message?.['sequence']}`)
  t.strictSame(events, ['c0 1', 'c1 undefined', 'c1 3', 'c0 0'])
  t.end()
})

test("a slow application gets each sender's newest message, and its subscription does not pause for them", (t) => {
  const { subscription, socket } = connect(new Backlog('now', 10))
  const hundred = [...Array(100).keys()]
  socket.send(...hundred.map((n) => frameOf(n)), ...hundred.map((n) => frameOf(0, `q${n}`)), messageFrame(0, 'c1'))
  t.notOk(subscription.backlog.isFull)
  const sequences = subscription.take().map(({ message }) => message?.['sequence'])
  t.strictSame(sequences, [0, 1, 2, 3, 99, ...hundred.map(() => 0), undefined])
  t.end()
})

const messageOf = (producer: string, sequence = 0, ttlMs = 1000) =>
  ({
    type: 'message',
    channel: 'a',
    message: { message_id: '' },
    id: '',
    late: false,
    producer,
    sequence,
    ttlMs,
  }) as const

test('a subscription forgets the sender that has been silent longest, and holds a limited size of messages', (t) => {
  const senders = new Senders(new Backlog('now', 10), false)
  for (let n = 0; n <= senderLimits.maxCount; n++) senders.add(messageOf(`${n}`), 0, 0)
  t.strictSame([senders.add(messageOf('1'), 0, 0), senders.add(messageOf('0'), backlogSizes.drop, 0)], [false, true])
  t.notOk(senders.add(messageOf('new'), 0, 0))
  t.end()
})

test("only a sender's newest message expires, once, and behind the messages that wait", (t) => {
  const backlog = new Backlog('now', 10)
  const senders = new Senders(backlog, true)
  senders.add(messageOf('p', 0), 0, 0)
  senders.add(messageOf('q', 5), 0, 0)
  senders.add(messageOf('p', 1), 0, 1)
  t.equal(senders.nextMs, 1000)
  senders.expire(1000)
  t.equal(senders.nextMs, 1000 + senderLimits.searchMs)
  for (const nowMs of [1100, 1200]) senders.expire(nowMs)
  const seen: string[] = []
  for (; backlog.next?.type === 'message'; backlog.markProcessed())
    seen.push(`${backlog.isNextExpired ? '-' : '+'}${backlog.next.producer}${backlog.next.sequence}`)
  t.strictSame(seen, ['+p0', '+q5', '+p1', '-q5', '-p1'])
  t.end()
})

test('a WebSocket with much unsent data drops ephemeral frames, and no others', async (t) => {
  const sent: string[] = []
  const listeners = { onopen: null, onmessage: null, onclose: null, onerror: null }
  const socket = { ...listeners, bufferedAmount: 0, send: (text: unknown) => void sent.push(String(text)), close() {} }
  const open = createNetworkIo({ openSocket: () => socket, describeFailure: () => ({ reason: '' }) })
  const io = open({ type: 'connect', io: 1, url: 'ws://a', token: '' }, () => {})
  await Promise.resolve()
  const toEffect = (text: string): SendEffect => ({ type: 'send', io: 1, text, isEphemeral: true })
  const [first, second] = [toEffect('first'), toEffect('second')]
  io.send?.(first)
  socket.bufferedAmount = maxUnsentBytes + 1
  io.send?.(second)
  io.send?.({ type: 'send', io: 1, text: 'subscribe' })
  t.strictSame(sent, ['first', 'subscribe'])
  t.strictSame([first.isDropped, second.isDropped], [undefined, true])
})
