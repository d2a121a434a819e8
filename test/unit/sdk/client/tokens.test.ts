// When a client calls the token function, and which of its results it uses.
import { test } from 'tap'
import { maxSlowRenewals } from '../../../../src/sdk/client/core/failover.js'
import type { ConnectOptions } from '../../../../src/sdk/client/index.js'
import { a, b, errorFrame, notSent, pauseMs, Script } from './script.js'
import { errorReply } from './world.js'

const lasting = (seconds: number): string => `h.${btoa(JSON.stringify({ iat: 0, exp: seconds }))}.s`
const unauthorized = errorReply(401, 'unauthorized')

const subscribe = (options: Partial<ConnectOptions> = {}) => {
  const script = new Script({ token: () => '', idleTimeoutMs: Number.POSITIVE_INFINITY, ...options })
  return { script, news: script.subscribe() }
}

test('a token is renewed with a quarter of its life left, but neither too early nor too often', (t) => {
  for (const [seconds, ms] of [
    [40, 30_000],
    [3600, 3_570_000],
    [0.1, 500],
  ] as const) {
    const { script } = subscribe()
    script.giveToken(lasting(seconds))
    script.last.accept()
    t.equal(
      script.runUntil(() => script.tokenCalls.length > 1),
      ms,
    )
  }
  t.end()
})

test('a token is trimmed, and anything but text without spaces is reported', (t) => {
  for (const wrong of ['a b', 'a\r\nb', 7, undefined]) {
    const { script } = subscribe()
    script.giveToken(wrong)
    t.match(script.reports[0], { code: 'token_failed', message: /without spaces/ })
    script.run(pauseMs)
    script.giveToken(' good\n')
    t.strictSame(
      script.calls.map(({ token }) => token),
      ['good'],
    )
  }
  t.throws(() => new Script({ token: 'a b' }), /without spaces/)
  t.end()
})

test('a call that has timed out may still bring a token, but replaces no newer one', (t) => {
  const { script } = subscribe()
  t.equal(
    script.runUntil(() => script.tokenCalls.length === 2),
    5000 + pauseMs,
  )
  script.runUntil(() => script.tokenCalls.length === 3)
  script.giveToken('second', 2)
  script.giveToken('first', 1)
  script.failToken(3)
  script.publish()
  t.equal(script.last.token, 'second')
  t.equal(script.reports.length, 1)
  t.end()
})

test('the late failure of an earlier call does not end the current one', (t) => {
  const { script } = subscribe()
  script.runUntil(() => script.tokenCalls.length === 2)
  script.failToken(1)
  script.run(4000)
  t.equal(script.tokenCalls.length, 2)
  t.end()
})

for (const transport of ['ws', 'sse'] as const)
  test(`${transport}: a failing token function delays new subscriptions only once the token has expired`, (t) => {
    const { script, news } = subscribe({ transport })
    script.giveToken(lasting(40))
    script.last.accept()
    script.run(30_000)
    script.failToken()
    const early = script.subscribe('early')
    const stream = script.last.accept()
    script.run(10_000)
    const late = script.subscribe('late')
    t.strictSame(news.types(), ['connected'])
    t.strictSame(early.types(), ['connected'])
    t.strictSame(late.types(), ['waiting'])
    t.strictSame(stream.channels, ['news', 'early'])
    t.equal(stream.isOpen, true)
    t.end()
  })

test('an SSE connection is reopened with each new token', (t) => {
  const { script } = subscribe({ transport: 'sse' })
  script.giveToken(lasting(40))
  t.equal(script.last.accept().isOpen, true)
  script.run(30_000)
  script.giveToken('new')
  t.equal(script.last.token, 'new')
  t.end()
})

test('when a push connection ends because of its token, the client silently returns to its node with a valid one', (t) => {
  const cases = [
    [errorFrame('unauthorized'), 'new'],
    [errorFrame('auth_unavailable', { id: 0 }), 'old'],
  ] as const
  for (const [frame, token] of cases) {
    const { script, news } = subscribe()
    script.giveToken('old')
    script.last.accept().send(frame)
    script.giveToken('new')
    t.match(script.calls[1], { server: a, token })
    t.strictSame(news.types(), ['connected'])
  }
  t.end()
})

test('a fixed token that ends a push connection is tried again there, and then at another node', (t) => {
  const { script } = subscribe({ token: 'fixed' })
  script.last.accept().send(errorFrame('unauthorized'))
  script.last.open().send(errorFrame('unauthorized'))
  t.strictSame(
    script.calls.map(({ server }) => server),
    [a, a, b],
  )
  t.end()
})

test('a refused token is replaced once, and then other nodes are asked', (t) => {
  for (const refusal of [unauthorized, { status: 401, text: 'from a proxy' }]) {
    const script = new Script({ token: () => '' })
    const sent = script.publish()
    for (const token of ['old', 'new']) {
      script.giveToken(token)
      script.last.reply(refusal)
    }
    script.awaitRetry()
    script.last.reply(refusal)
    t.strictSame(
      script.calls.map(({ server, token }) => `${server} ${token}`),
      [`${a} old`, `${a} new`, `${b} new`],
    )
    t.equal(sent.error?.name, 'RefusedError')
  }
  t.end()
})

test('a replacement that has expired on its way does not count against the node', (t) => {
  const script = new Script({ token: () => '' })
  script.publish()
  for (const token of ['old', lasting(1)]) {
    script.giveToken(token)
    script.run(1000)
    script.last.reply(unauthorized)
  }
  script.giveToken('new')
  t.match(script.last, { server: a, token: 'new' })
  t.end()
})

test('a replacement that may have expired in a slow token function does not count either', (t) => {
  // The longer delay lets the call time out, and a further one begin.
  for (const delayMs of [3000, 5000 + pauseMs]) {
    const script = new Script({ token: () => '', publishTimeoutMs: 30_000 })
    script.publish()
    script.giveToken('old')
    script.last.reply(unauthorized)
    script.run(delayMs)
    // After a timeout, the client tries its old token again.
    if (script.calls.length > 1) script.last.reply(unauthorized)
    script.giveToken(lasting(2), 2)
    script.run(1000)
    script.last.reply(unauthorized)
    const prompt = lasting(3)
    script.giveToken(prompt)
    t.match(script.last, { server: a, token: prompt }, `${delayMs} ms`)
  }
  t.end()
})

test('a token function that is always too slow does not hide that its tokens are invalid', (t) => {
  const script = new Script({ token: () => '' })
  const sent = script.publish()
  for (let i = 0; i <= maxSlowRenewals; i++) {
    script.run(3000)
    script.giveToken(lasting(2))
    script.last.reply(unauthorized)
  }
  script.awaitRetry()
  script.last.reply(unauthorized)
  t.match(sent.error, { code: 'unauthorized' })
  t.end()
})

test('a replacement that arrives promptly counts, however old the client is', (t) => {
  const script = new Script({ token: () => '' })
  script.run(60_000)
  script.publish()
  for (const token of ['old', lasting(2)]) {
    script.giveToken(token)
    script.last.reply(unauthorized)
  }
  script.awaitRetry()
  t.match(script.last, { server: b, token: lasting(2) })
  t.end()
})

test('the refusal of a token that was replaced meanwhile does not discard its successor', (t) => {
  const { script } = subscribe({ transport: 'poll' })
  script.publish()
  script.giveToken('first')
  for (const token of ['second', 'third']) {
    script.lastTo('poll').accept()
    script.lastTo('poll').reply(unauthorized)
    script.giveToken(token)
    script.lastTo('publish').reply(unauthorized)
    t.match(script.last, { route: 'publish', server: a, token })
  }
  t.end()
})

test('a message is forbidden only with a newer token, and times out if the token function hangs', (t) => {
  const script = new Script({ token: () => '' })
  const refused = script.publish()
  script.giveToken('old')
  for (const _ of [1, 2]) script.last.reply(errorReply(403, 'forbidden'))
  script.giveToken('new')
  script.last.reply(errorReply(403, 'forbidden'))
  t.equal(refused.error?.code, 'forbidden')

  const waiting = script.publish()
  for (const _ of [1, 2]) script.last.reply(errorReply(403, 'forbidden'))
  script.run(30_000)
  t.match(waiting.error, { code: 'unreachable', message: /the token function failed/ })
  t.end()
})

test('a forbidden subscription needs a token that was asked for after it was created and refused', (t) => {
  const { script } = subscribe()
  script.giveToken('first')
  script.subscribe('early')
  const socket = script.last.accept()
  const forbid = (subscription: number) => socket.send(errorFrame('forbidden', { subscription }))
  forbid(0)
  script.subscribe('late')
  forbid(2)
  script.giveToken('second')
  t.equal(script.tokenCalls.length, 3)
  script.giveToken('third')
  forbid(1)
  t.strictSame(script.tokenCalls, [false, true, true, true])
  t.end()
})

test('other failures ask for no new token', (t) => {
  const script = new Script({ token: () => '' })
  const sent = script.publish()
  script.giveToken('good')
  script.last.reply(errorReply(400, 'bad_channel'))
  t.equal(sent.error?.message, `${a} refused: because of bad_channel`)
  t.equal(script.tokenCalls.length, 1)
  t.end()
})

test('a client without a token is told how to give one', (t) => {
  const cases = [
    [undefined, 'a token is needed', /pass `token` to connect/],
    ['lost-by-a-proxy', 'a token is needed', /needed$/],
    [undefined, 'no session', /no session$/],
  ] as const
  for (const [token, message, words] of cases) {
    const script = new Script({ token })
    const sent = script.publish()
    for (const _ of [a, b]) script.last.reply(errorReply(401, '', { error: { code: 'unauthorized', message } }))
    t.match(sent.error?.message, words)
  }
  t.end()
})

test('a refused token is sent once more after each failure of the token function, and so reveals a later ban', (t) => {
  const { script, news } = subscribe({ transport: 'poll' })
  script.giveToken(lasting(40))
  script.last.reply(unauthorized)
  for (const count of [1, 2, 3]) {
    script.runUntil(() => script.tokenCalls.length > count)
    t.equal(script.calls.length, count)
    script.failToken()
    t.equal(script.calls.length, count + 1)
    const error = { code: 'unauthorized', message: 'no', ...(count === 3 && { banned: true }) }
    script.last.reply(errorReply(401, 'unauthorized', { error }))
  }
  t.match(news.statuses.at(-1), { type: 'ended', error: { banned: true } })

  script.subscribe()
  script.runUntil(() => script.tokenCalls.length > 4)
  script.failToken()
  t.equal(script.calls.length, 4, 'the token of a banned user is not sent again')
  t.end()
})

test('a device that is offline with an expired token reports that it waits', (t) => {
  const { script, news } = subscribe({ transport: 'sse' })
  script.giveToken(lasting(40))
  const connection = script.last.accept()
  script.runUntil(() => script.tokenCalls.length > 1)
  script.failToken()
  script.run(11_000)
  t.match(news.statuses.at(-1), { type: 'connected' })

  connection.fail()
  const added = script.subscribe('other')
  for (let attempt = 0; attempt < 3; attempt++) {
    script.runUntil(() => script.openCalls.length > 0)
    script.last.fail(notSent)
  }
  for (const { statuses } of [news, added])
    t.match(statuses.at(-1), { type: 'waiting', reason: /the token function failed/ })
  t.end()
})

const forbidFirst = (script: Script): void => {
  const errors = [{ index: 0, code: 'forbidden', message: 'no', status: 403 }]
  script.last.reply(errorReply(403, 'forbidden', { error: { code: 'forbidden', message: 'no', errors } }))
}

/** Publishes a forbidden message, which fails after two nodes and a token function that takes 100 ms. */
const retryInVain = (script: Script, hasOthers: boolean): void => {
  const refused = script.publish('secret')
  if (hasOthers) script.publish()
  forbidFirst(script)
  forbidFirst(script)
  script.run(100)
  script.giveToken(`token${script.tokenCalls.length}`)
  forbidFirst(script)
  if (refused.error?.code !== 'forbidden') throw new Error('the message has not failed')
  if (hasOthers) script.last.confirm()
}

test('after a retry has delayed other messages in vain, forbidden messages fail without one for a while', (t) => {
  for (const hasOthers of [true, false]) {
    const script = new Script({ token: () => '' })
    script.publish()
    script.giveToken('first')
    script.last.confirm()
    retryInVain(script, hasOthers)

    script.run(399)
    const second = script.publish('secret')
    forbidFirst(script)
    t.equal(second.error?.code, hasOthers ? 'forbidden' : undefined)
    if (!hasOthers) continue
    script.run(1)
    t.doesNotThrow(() => retryInVain(script, true))
  }
  t.end()
})
