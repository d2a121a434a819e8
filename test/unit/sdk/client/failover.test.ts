// What a client concludes from a failed request, and when and where it tries again.
import { test } from 'tap'
import type { HttpReply } from '../../../../src/sdk/client/core/failure.js'
import { a, b, c, notSent, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const unauthorized = errorReply(401, 'unauthorized')

/** Gives this reply to the next requests, and returns the pause after each. */
const measurePauses = (script: Script, reply: HttpReply, length: number): number[] =>
  Array.from({ length }, () => {
    script.last.reply(reply)
    return script.awaitRetry()
  })

test('the pause doubles each time all nodes have failed, and a success starts a new round', (t) => {
  const script = new Script()
  const notReady = errorReply(503, 'not_ready')
  script.publish()
  t.strictSame(measurePauses(script, notReady, 7), [125, 125, 125, 250, 125, 500, 125])
  script.last.confirm()
  script.publish()
  t.strictSame(measurePauses(script, notReady, 4), [125, 125, 125, 250])
  t.end()
})

test('a pause leaves time for another attempt before the deadline', (t) => {
  const script = new Script()
  script.publish('a', { timeoutMs: 100 })
  t.strictSame(measurePauses(script, errorReply(503, 'not_ready'), 1), [50])
  t.end()
})

test('Retry-After is a minimum, up to an hour, and a random delay is added', (t) => {
  for (const [status, retryAfter, ms] of [
    [429, '4', 4000 + pauseMs],
    [429, '9000', 3_600_000 + pauseMs],
    [503, '4', 6000],
  ] as const) {
    const script = new Script({ servers: [a], publishTimeoutMs: Number.POSITIVE_INFINITY })
    script.publish()
    t.strictSame(measurePauses(script, { status, text: '', retryAfter }, 1), [ms])
  }
  t.end()
})

test('after a refused token, only a client that was served pauses, and only before it asks a server again', (t) => {
  const cases = [
    [[a], true, pauseMs],
    [[a], false, 0],
    [[a, b], true, 0],
  ] as const
  for (const [servers, wasServed, ms] of cases) {
    const script = new Script({ servers })
    script.publish()
    if (wasServed) script.last.confirm()
    script.publish()
    script.last.reply(errorReply(404, 'not_found'))
    script.publish()
    t.strictSame(measurePauses(script, unauthorized, 1), [ms])
  }
  t.end()
})

test('no node is asked twice about a token, however slowly the others refuse it', (t) => {
  const script = new Script({ servers: [a, b, c] })
  const sent = script.publish()
  for (const _ of [1, 2, 3]) {
    script.run(2000)
    script.last.reply(unauthorized)
  }
  t.strictSame(
    script.calls.map(({ server }) => server),
    [a, b, c],
  )
  t.equal(sent.error?.code, 'unauthorized')
  t.end()
})

test('the error of a publish explains the reply, and says whether the message may be stored', (t) => {
  const redirectedTo = 'https://new/main/bus/publish'
  const cases: readonly (readonly [HttpReply, string, RegExp])[] = [
    [{ ...unauthorized, redirectedTo }, 'redirected', /to https:\/\/new, use that URL/],
    [{ ...errorReply(405, 'bad_method'), redirectedTo }, 'redirected', /use that URL/],
    [{ ...errorReply(400, 'bad_channel'), redirectedTo }, 'bad_channel', /because of/],
    [{ status: 405, text: '', redirectedTo: 'https://new/login' }, 'unreachable', /to https:\/\/new\/login,/],
    [errorReply(200, 'of_a_proxy'), 'outcome_unknown', /status 200, not from a node/],
    [errorReply(500, 'internal'), 'outcome_unknown', /internal/],
    [errorReply(503, 'draining', { outcome: 'unknown' }), 'outcome_unknown', /draining/],
    [{ status: 502, text: '{"message_ids":["c1"]}' }, 'outcome_unknown', /status 502/],
    [{ status: 426, text: '', upgrade: 'websocket' }, 'refused', /port for other nodes/],
    [{ status: 426, text: '' }, 'unreachable', /status 426/],
    [{ status: 403, text: '', upgrade: 'websocket' }, 'unreachable', /status 403/],
  ]
  for (const [reply, code, words] of cases) {
    const script = new Script({ servers: [a] })
    const sent = script.publish('a', { timeoutMs: 10 })
    script.last.reply(reply)
    script.run(10)
    t.equal(sent.error?.code, code)
    t.match(sent.error?.message, words)
  }
  t.end()
})

test("an error frame with a gateway's error code is not treated as a refusal", (t) => {
  const script = new Script()
  const news = script.subscribe()
  script.last.accept().send({ error: { code: 'Forbidden' } })
  t.strictSame(news.types(), ['connected', 'waiting'])
  t.end()
})

test('a revocation is repeated until a node confirms it', (t) => {
  const script = new Script()
  const revoked = script.revoke()
  script.step({ type: 'tick' })
  t.equal(script.awaitEnd(), 13_000, 'the node may wait for the other nodes')
  t.equal(script.awaitRetry(), pauseMs)
  script.last.answer({ from: 'a proxy' })
  script.awaitRetry()
  const result = { answered: ['a'], missing: [] }
  script.last.answer(result)
  script.run(60_000)
  t.strictSame(revoked.value, result)
  t.equal(revoked.error, undefined)
  t.strictSame(
    script.calls.map(({ server }) => server),
    [a, b, a],
  )
  t.end()
})

test('the retries of a revocation share a key, and a different call for the same user waits for them', (t) => {
  const script = new Script()
  for (const ban of ['lift', 'lift', 'forever', 'lift']) script.revoke(60_000, 'ann', ban)
  script.revoke(60_000, 'bob', 'forever')
  const open = () => script.openCalls.map(({ body }) => `${body.user} ${body.ban}`)
  const [first, ...others] = script.openCalls
  const confirmed = { answered: ['a'], missing: [] }
  t.strictSame(open(), ['ann lift', 'ann lift', 'bob forever'])
  for (const call of others) call.answer(confirmed)
  first?.fail()
  script.runUntil(() => script.openCalls.length > 0)
  t.strictSame(script.last.body, first?.body)
  for (const next of ['ann forever', 'ann lift']) {
    script.last.answer(confirmed)
    t.strictSame(open(), [next])
  }
  t.equal(new Set(script.calls.map(({ body }) => body.key)).size, 5)
  t.end()
})

test('a revocation that fails says whether it may have been carried out', (t) => {
  const cases: readonly (readonly [(script: Script) => unknown, string])[] = [
    [() => {}, 'outcome_unknown'],
    [({ last }) => last.fail(), 'outcome_unknown'],
    [({ last }) => last.fail(notSent), 'unreachable'],
    [({ last }) => last.reply(errorReply(400, 'bad_request')), 'bad_request'],
    [(script) => script.last.fail(notSent) && script.step({ type: 'close' }), 'closed'],
  ]
  for (const [happen, code] of cases) {
    const script = new Script()
    const revoked = script.revoke(10)
    happen(script)
    script.run(10)
    t.equal(revoked.error?.code, code)
    t.strictSame(script.openCalls, [])
  }
  t.end()
})

test('only the first attempt of a query has a short timeout, and only if another node exists', (t) => {
  const timeoutsWith = (servers: string[]): number[] => {
    const script = new Script({ servers })
    const request = { route: '/occupancy', fields: {}, expects: 'users', waitMs: 0, timeoutMs: 30_000 }
    script.step({ type: 'call', request: { ...request, resolve() {}, reject() {} } })
    const first = script.awaitEnd()
    script.awaitRetry()
    return [first, script.awaitEnd()]
  }
  t.strictSame(timeoutsWith([a, b, 'http://c']), [1000, 5000])
  t.strictSame(timeoutsWith([a]), [5000, 5000])
  t.end()
})
