// The requests in which a client publishes: their content, their size, their overlap, and the fate of each message.
import { type Test, test } from 'tap'
import { encodeMessage, outboxLimits, type PublishCall } from '../../../../src/sdk/client/core/outbox.js'
import { a, type Call, notSent, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const setLimits = (t: Test, limits: Partial<typeof outboxLimits>): void => {
  const before = { ...outboxLimits }
  Object.assign(outboxLimits, limits)
  t.teardown(() => Object.assign(outboxLimits, before))
}

/** Publishes one message for each letter, on a channel of that name. Capital letters get an idempotency key. */
const publishAll = (script: Script, letters: string, size = 0) => {
  const json = JSON.stringify({ text: 'x'.repeat(size) })
  return script.together(() =>
    [...letters].map((name) => script.publish(name, name < 'a' ? { key: name } : {}, { payload: json })),
  )
}

const inFlight = ({ openCalls }: Script): string[] => openCalls.map(({ channels }) => channels.join(''))
const oldest = ({ openCalls }: Script): Call => openCalls[0] as Call

const batchErrorReply = (code: string, errors: Record<number, string>, more = {}) => {
  const named = Object.entries(errors).map(([index, code]) => ({
    index: Number(index),
    code,
    message: code,
    status: 400,
  }))
  return errorReply(400, code, { error: { code, errors: named }, ...more })
}

test('the options of a publish reach the node, and messages with other terms get a request of their own', (t) => {
  const script = new Script()
  script.together(() => {
    script.publish('a', { key: 'k', ttlMs: 1500, ack: 'local', minReplicas: 2 })
    script.publish('b', { key: 'l', traceparent: '00-1' })
  })
  t.strictSame(script.last.confirm().body, {
    messages: [{ key: 'k', channel: 'a', ttl: 1.5, message: {} }],
    min_replicas: 2,
  })
  t.strictSame(script.last.body, { messages: [{ key: 'l', channel: 'b', traceparent: '00-1', message: {} }] })
  t.equal(script.last.token, undefined)
  t.end()
})

test('a second request overlaps the first only if it is full, and numbers keep the two in order', (t) => {
  setLimits(t, { batchCount: 2 })
  const cases = { abc: ['ab'], abcd: ['ab', 'cd'], abcdef: ['ab', 'cd'], aBcd: ['aB'], abCd: ['ab'] }
  for (const [letters, requests] of Object.entries(cases)) {
    const script = new Script()
    publishAll(script, letters)
    script.step({ type: 'tick' })
    t.strictSame(inFlight(script), requests)
  }
  t.end()
})

test('a request is also full when the next message does not fit', (t) => {
  setLimits(t, { batchSize: 2500 })
  const script = new Script()
  publishAll(script, 'abcd', 1000)
  t.strictSame(inFlight(script), ['ab'])
  publishAll(script, 'e', 1000)
  t.strictSame(inFlight(script), ['ab', 'cd'])
  t.match(script.last.body, { sequence: 2, acked_below: 0 })
  t.end()
})

test('the failure of an overlapping second request does not fail its messages', (t) => {
  setLimits(t, { batchCount: 1 })
  const script = new Script()
  publishAll(script, 'abc')
  script.last.reply(errorReply(400, 'bad_request'))
  t.strictSame(inFlight(script), ['a'])
  oldest(script).confirm()
  t.strictSame(inFlight(script), ['b', 'c'])
  t.end()
})

test('an overlapping request that gets no connection is sent again to its node, and none overlaps for a while', (t) => {
  setLimits(t, { batchCount: 1 })
  const script = new Script({ publishTimeoutMs: 10 * outboxLimits.noOverlapMs })
  publishAll(script, 'abcd')
  const unsent = script.last
  Object.assign(unsent.effect, { isUnsent: true })
  oldest(script).confirm()
  t.strictSame(inFlight(script), ['b'], 'no request overlaps one that waits for its connection')

  script.awaitEnd(unsent)
  t.strictSame([inFlight(script), script.last.server], [['b'], a])
  for (const next of [['c'], ['d'], []]) {
    script.last.confirm()
    t.strictSame(inFlight(script), next)
  }
  script.run(outboxLimits.noOverlapMs)
  publishAll(script, 'ef')
  t.strictSame(inFlight(script), ['e', 'f'])
  t.end()
})

test('a retry keeps its numbers, and takes new messages only if theirs follow without a jump', (t) => {
  setLimits(t, { batchCount: 3 })
  const script = new Script()
  publishAll(script, 'a')
  publishAll(script, 'bcdEf')
  script.last.confirm()
  oldest(script).fail()
  script.awaitRetry()
  t.strictSame(inFlight(script), ['aE'])
  t.equal(script.last.confirm().body.sequence, 0)
  t.equal(script.last.body.sequence, 4)
  t.end()
})

test('after a search for a bad message, requests have their full size, and overlap again after an empty queue', (t) => {
  setLimits(t, { batchCount: 4 })
  const script = new Script()
  publishAll(script, 'ab')
  for (const _ of [1, 2]) script.last.reply(errorReply(400, 'bad_request'))
  publishAll(script, 'cdefghijklmno')
  for (const letters of ['b', 'cdef', 'ghij', 'klmn', 'o']) {
    t.strictSame(inFlight(script), [letters])
    script.last.confirm()
  }
  script.publish()
  script.last.confirm()
  publishAll(script, 'abcdefgh')
  t.strictSame(inFlight(script), ['abcd', 'efgh'])
  t.end()
})

test('requests do not overlap while they are still growing', (t) => {
  const script = new Script()
  publishAll(script, 'ab')
  script.last.reply(errorReply(413, 'too_large'))
  for (const _ of 'ab') script.last.confirm()
  publishAll(script, 'cdefghijklmnopq')
  script.last.confirm()
  t.strictSame(inFlight(script), ['fghij'])
  t.end()
})

test('named errors are refused, and the rest is sent again together', (t) => {
  for (const [code, rest] of [
    ['bad_channel', 'bcd'],
    ['forbidden', 'cd'],
  ] as const) {
    const script = new Script()
    const [first] = publishAll(script, 'abcd')
    script.last.reply(batchErrorReply(code, { 0: 'bad_channel', 1: 'forbidden' }))
    t.equal(first?.error?.code, 'bad_channel')
    t.strictSame(inFlight(script), [rest])
  }
  t.end()
})

test('a fault that names no message of the request does not stall the search', (t) => {
  const script = new Script()
  publishAll(script, 'ab')
  script.last.reply(batchErrorReply('bad_channel', { 7: 'bad_channel' }))
  t.strictSame(inFlight(script), ['a'])
  t.end()
})

test('a refusal that no single message can cause rejects the whole request', (t) => {
  const script = new Script()
  const sent = publishAll(script, 'ab')
  script.last.reply(errorReply(404, 'not_found'))
  t.strictSame(
    sent.map(({ error }) => error?.code),
    ['not_found', 'not_found'],
  )
  t.end()
})

test('each forbidden message is retried at a second node', (t) => {
  setLimits(t, { batchCount: 1 })
  const script = new Script()
  publishAll(script, 'AB')
  for (const _ of [1, 2, 3]) script.last.reply(errorReply(403, 'forbidden'))
  t.strictSame(inFlight(script), ['B'])
  t.end()
})

test('of a request that was stored in part, each message gets its own result', (t) => {
  const script = new Script()
  const [stored, refused] = publishAll(script, 'aB')
  const partial = { outcome: 'partial', message_ids: ['c1', null], replicas: 2 }
  script.last.reply(batchErrorReply('key_conflict', { 1: 'key_conflict', 7: 'key_conflict' }, partial))
  t.strictSame(stored?.value, { id: 'c1', replicas: 2 })
  t.equal(refused?.error?.code, 'key_conflict')
  t.equal(refused?.value, undefined)
  t.end()
})

test('a message whose number is taken is sent by a new producer, unless it may be stored', (t) => {
  const script = new Script()
  script.publish()
  const { producer } = script.last.reply(errorReply(409, 'key_conflict')).body
  t.not(script.last.confirm().body.producer, producer)
  const doubtful = script.publish()
  script.last.fail()
  script.awaitRetry()
  script.last.reply(errorReply(409, 'key_conflict'))
  t.equal(doubtful.error?.code, 'outcome_unknown')
  t.end()
})

test('a cancelled message that was sent has an unknown outcome, and a key for its retry', (t) => {
  const script = new Script()
  const sent = publishAll(script, 'ab')
  const { producer } = script.last.body
  script.publish('c')
  for (const [n, publish] of sent.entries()) {
    t.strictSame(inFlight(script), ['ab'])
    for (const _ of [1, 2]) script.step({ type: 'cancel', publish, reason: new Error('enough') })
    t.match(publish.error, { code: 'outcome_unknown', reason: /^enough$/, key: `carillon:${producer}:${n}` })
  }
  t.strictSame(inFlight(script), ['c'])
  t.strictSame(script.last.body.messages, [{ channel: 'c', message: {} }])
  t.not(script.last.body.producer, producer)
  t.end()
})

test('a client stays one producer until it pauses, also if it cancels a message that was not sent', (t) => {
  const script = new Script()
  script.publish()
  script.step({ type: 'cancel', publish: script.publish(), reason: 'enough' })
  for (const ms of [outboxLimits.pauseMs, outboxLimits.pauseMs + 1]) {
    script.last.confirm()
    script.run(ms)
    script.publish()
  }
  t.strictSame(
    script.calls.map(({ body }) => body.sequence),
    [0, 1, 0],
  )
  t.end()
})

test('each message ends at its own deadline, and says whether it was sent', (t) => {
  const script = new Script()
  const sent = [300, 100, 200, 400].map((timeoutMs) => script.publish('a', { timeoutMs }))
  for (const n of [1, 2, 0, 3])
    t.equal(
      script.runUntil(() => sent[n]?.error),
      100,
    )
  t.match(sent[0]?.error, { reason: 'no response in time' })
  t.match(sent[1]?.error, { reason: 'it could not be sent in time' })
  t.end()
})

test('trouble is reported when all nodes have failed, and again only after the queue was emptied', (t) => {
  const script = new Script()
  const countAfterFailure = (): number => {
    script.last.fail(notSent)
    script.awaitRetry()
    return script.troubles.length
  }
  script.publish()
  t.strictSame([1, 2].map(countAfterFailure), [0, 1])
  script.publish()
  script.last.confirm()
  t.strictSame([1, 2].map(countAfterFailure), [1, 1])
  script.last.confirm()
  script.publish()
  t.strictSame([1, 2].map(countAfterFailure), [1, 2])
  t.end()
})

test('a message does not inherit the failures of one that has timed out', (t) => {
  const script = new Script()
  script.publish('a', { timeoutMs: 10 })
  script.last.fail(notSent)
  script.run(10)
  const sent = script.publish('a', { timeoutMs: 10 })
  script.run(10)
  t.match(sent.error, { reason: 'no response in time' })
  t.end()
})

test("a member's state does not wait behind messages, and is retried like them", (t) => {
  const script = new Script()
  script.publish()
  script.publish('room', {}, { presence: { field: 'state', member: 'ann', presence_session: 'v' } })
  oldest(script).confirm()
  script.last.fail()
  script.awaitRetry()
  t.strictSame(script.calls[2]?.body.messages, [{ channel: 'room', member: 'ann', presence_session: 'v', state: {} }])
  t.end()
})

test('the timeout of a large request doubles each time up to a limit, and successes shrink it again', (t) => {
  const script = new Script({ servers: [a], attemptTimeoutMs: 100, publishTimeoutMs: Number.POSITIVE_INFINITY })
  const measureSeconds = (): number => {
    const ms = script.awaitEnd()
    script.awaitRetry()
    return Math.round(ms / 1000)
  }
  script.publish()
  t.equal(script.awaitEnd(), 100, 'the timeout of a small request says nothing about the link')
  script.awaitRetry()
  script.run(50)
  script.last.confirm()
  publishAll(script, 'a', 49_900)
  t.strictSame(Array.from({ length: 8 }, measureSeconds), [1, 2, 4, 8, 16, 32, 50, 50])
  script.run(40_000)
  script.last.confirm()
  publishAll(script, 'a', 49_900)
  t.equal(measureSeconds(), 25)
  script.last.confirm()
  publishAll(script, 'a', 600_000)
  t.strictSame([1, 2].map(measureSeconds), [0, 24], 'a fast link that times out counts as slow')
  t.end()
})

test('the refusal of a message names the invalid value, and valid values are accepted', (t) => {
  const error = Object.assign(new Error('a'), { toJSON: () => ({}) })
  t.throws(() => encodeMessage({ error }), /^a message must .* "error", which is of type Error$/)
  t.throws(() => encodeMessage({ at: new Date('soon') }), /"at", which is Invalid Date$/)
  const circle: { self?: object } = {}
  circle.self = circle
  t.throws(() => encodeMessage(circle), /circular/)
  t.equal(encodeMessage({ n: 1, none: undefined }), '{"n":1}')
  t.equal(encodeMessage({ none: null }), '{"none":null}')
  t.end()
})

test('a lingering publisher sends an isolated message immediately, and others at multiples of lingerMs', (t) => {
  const script = new Script({ lingerMs: 20 })
  script.run(105)
  publishAll(script, 'a')
  t.strictSame(inFlight(script), ['a'])
  script.last.confirm()
  for (const [letters, waitMs] of [
    ['bc', 5],
    ['de', 10],
  ] as const) {
    for (const letter of letters) {
      script.run(5)
      publishAll(script, letter)
    }
    t.strictSame([script.awaitRetry(), inFlight(script)], [waitMs, [letters]])
    script.last.confirm()
  }
  t.equal(script.machine.wakeAt, Number.POSITIVE_INFINITY)
  script.run(20)
  publishAll(script, 'f')
  t.strictSame(inFlight(script), ['f'])
  t.end()
})

test('a full batch, a message with little time and a presence request do not linger', (t) => {
  setLimits(t, { batchCount: 3, batchSize: 1000 })
  const presence = { field: 'leave', member: 'ann', presence_session: 's' } as const
  const cases: readonly [(script: Script) => unknown, number][] = [
    [(script) => publishAll(script, 'bc'), 0],
    [(script) => publishAll(script, 'bcd'), 1],
    [(script) => publishAll(script, 'b', 1000), 1],
    [(script) => script.publish('b', { timeoutMs: 40 }), 0],
    [(script) => script.publish('b', { timeoutMs: 39 }), 1],
    [(script) => script.publish('b', {}, { presence }), 1],
  ]
  for (const [act, requests] of cases) {
    const script = new Script({ lingerMs: 20 })
    for (const more of [{}, { presence }]) {
      script.publish('a', {}, more)
      script.last.confirm()
    }
    act(script)
    t.equal(script.openCalls.length, requests, String(act))
  }
  t.end()
})

test('messages that need several requests linger only once', (t) => {
  const script = new Script({ lingerMs: 20 })
  script.publish('a')
  script.last.confirm()
  for (const name of 'bcde') script.publish(name, 'bd'.includes(name) ? { minReplicas: 1 } : {})
  t.equal(script.awaitRetry(), 20)
  while (script.openCalls.length > 0) oldest(script).confirm()
  t.equal(script.calls.flatMap(({ channels }) => channels).join(''), 'abcde')
  script.publish('f')
  t.equal(script.awaitRetry(), 20, 'the next message lingers again')
  t.end()
})

test('a batch that is full for a slow link does not linger', (t) => {
  const script = new Script({ lingerMs: 5000 })
  script.publish('a')
  script.run(1000)
  script.last.confirm()
  publishAll(script, 'bc', 30_000)
  t.equal(inFlight(script)[0], 'b')
  t.end()
})

test('a retry does not linger', (t) => {
  const script = new Script({ lingerMs: 5000 })
  script.publish('a')
  script.last.fail(notSent)
  t.equal(script.awaitRetry(), pauseMs)
  t.end()
})

test('a refused batch does not wait for the request that the node holds behind it', (t) => {
  setLimits(t, { batchCount: 2 })
  const refuse = (index: number, code: string) => {
    const script = new Script()
    publishAll(script, 'abcd')
    oldest(script).reply(batchErrorReply(code, { [index]: code }))
    script.step({ type: 'tick' })
    return inFlight(script)
  }
  t.strictSame(refuse(0, 'bad_json'), ['cd', 'b'])
  t.strictSame(refuse(1, 'bad_json'), ['a'], 'the node would wait for b in vain')
  t.end()
})

test('a message counts once for each of its channels', (t) => {
  setLimits(t, { batchCount: 3 })
  const script = new Script()
  script.together(() => [1, 2].map(() => script.publish('', {}, { channel: ['a', 'b'] })))
  t.equal(oldest(script).body.messages.length, 1)
  t.end()
})

test('in an outage, no retry starts so late that the deadline leaves its outcome unknown', (t) => {
  const script = new Script()
  const results = [3000, 3100, 3200, 3300].flatMap((timeoutMs) => [
    script.publish('a', { timeoutMs }),
    script.revoke(timeoutMs),
  ])
  for (let i = 0; i < 40; i++) {
    const { openCalls } = script
    script.run(110)
    for (const call of openCalls) call.fail(notSent)
  }
  t.strictSame(new Set(results.map(({ error }) => error?.code)), new Set(['unreachable']))
  t.end()
})

test('a message that times out before it has a connection is never sent, and the others try another node', (t) => {
  const script = new Script()
  const [hasty] = script.together(() => [script.publish('a', { timeoutMs: 1000 }), script.publish('b')])
  Object.assign(script.last.effect, { isUnsent: true })
  script.run(1000 + pauseMs)
  t.equal(hasty?.error?.code, 'unreachable')
  t.strictSame(inFlight(script), ['b'])
  t.not(script.last.server, a)
  t.end()
})

test('after a node has refused a large message for its bytes, the client applies that limit for a while', (t) => {
  setLimits(t, { batchSize: 100 })
  /** Returns a message of this many bytes. */
  const sized = (bytes: number, letter = 'x'): string =>
    `{"a":"${letter.repeat((bytes - 8) / Buffer.byteLength(letter))}"}`
  const isSent = (script: Script, json: string): boolean => {
    const result = script.publish('a', {}, { payload: json })
    const [call] = script.openCalls
    if (call) call.confirm()
    else t.equal(result.error?.code, 'too_large')
    return call !== undefined
  }
  const refuse = (call: Partial<PublishCall>, max_bytes?: number): Script => {
    const script = new Script()
    script.publish('a', {}, call)
    script.last.reply(errorReply(413, 'too_large', { error: { code: 'too_large', message: '1 bytes', max_bytes } }))
    return script
  }

  const json = sized(400)
  const limit = 300
  const script = refuse({ payload: json }, limit)
  t.notOk(isSent(script, sized(301)))
  t.notOk(isSent(script, sized(302, 'é')), 'the limit counts bytes')
  t.ok(isSent(script, sized(300)))
  script.run(outboxLimits.tooLargeMs)
  t.ok(isSent(script, json), 'the limit may have been raised')

  const presence = { field: 'state', member: 'ann', presence_session: 's' } as const
  t.ok(isSent(refuse({ payload: json }), json), 'the text of the error does not count')
  t.ok(isSent(refuse({ payload: sized(300) }, limit), json), 'the message has not caused the refusal')
  t.ok(isSent(refuse({ payload: json }, 50), sized(100)), 'a small message is always sent')
  t.ok(isSent(refuse({ payload: json, presence }, limit), json))
  t.end()
})
