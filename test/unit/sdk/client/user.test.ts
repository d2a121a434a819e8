// A client uses no token of another user, says so, and waits for its own user.
import { test } from 'tap'
import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import { CarillonError } from '../../../../src/sdk/client/core/errors.js'
import type { ConnectOptions } from '../../../../src/sdk/client/index.js'
import { errorFrame, messageFrame, Script } from './script.js'

const tokenOf = (sub?: string | number, claims: object = {}): string =>
  `h.${btoa(JSON.stringify({ sub, iat: 0, exp: 40, ...claims }))}.s`
const ann = tokenOf('ann')
const bob = tokenOf('bob')

const listCodes = ({ reports }: Script): readonly string[] => reports.map(({ code }) => code)

/** Lets time pass until the client calls the token function. */
const awaitCall = (script: Script): void => {
  const calls = script.tokenCalls.length
  script.runUntil(() => script.tokenCalls.length > calls)
}

const connectAs = (token: unknown, options: Partial<ConnectOptions> = {}) => {
  const script = new Script({ token: () => '', idleTimeoutMs: Number.POSITIVE_INFINITY, ...options })
  const news = script.subscribe()
  script.giveToken(token)
  script.last.accept()
  return { script, news }
}

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: after a token of another user, a client sends nothing until its own user is back`, (t) => {
    const { script, news } = connectAs(ann, { transport })
    awaitCall(script)
    script.giveToken(bob)
    t.match(script.reports, [{ code: 'other_user', message: /"bob".*"ann"/ }])
    t.match(news.statuses.at(-1), { type: 'waiting', isOtherUser: true })
    t.strictSame(script.openCalls, [])

    const sentBefore = script.calls.length
    script.publish('stored')
    script.publish('ephemeral', { ephemeral: true })
    script.publish('presence:room', {}, { presence: { field: 'state', member: 'ann', presence_session: 's' } } as never)
    script.revoke()
    awaitCall(script)
    script.giveToken(bob)
    awaitCall(script)
    script.failToken()
    t.equal(script.calls.length, sentBefore)
    t.strictSame(listCodes(script), ['other_user'])
    t.equal(script.tokenCalls.at(-1), true, 'a cached token will not do')

    awaitCall(script)
    script.giveToken(ann)
    t.strictSame(
      script.openCalls.map(({ token }) => token),
      Array(5).fill(ann),
    )
    script.calls[sentBefore]?.accept()
    t.match(news.statuses.at(-1), { type: 'connected' })
    t.end()
  })

test('a publish that times out names both users', (t) => {
  const { script } = connectAs(ann)
  awaitCall(script)
  const publish = script.together(() => script.publish('news', { timeoutMs: 50 }))
  script.last.fail({ reason: 'connection refused' })
  script.giveToken(bob)
  script.run(50)
  t.match(publish.error, { code: 'unreachable', message: /"bob".*"ann"/ })
  t.end()
})

test('a grant of another user is refused, also beside a token that names nobody', (t) => {
  for (const token of [ann, 'opaque']) {
    const { script } = connectAs({ token, grants: [tokenOf('ann', { subscribe: 'news' })] })
    script.subscribe('doc')
    script.giveToken({ token, grants: [tokenOf('bob', { subscribe: ['news', 'doc'] })] })
    t.strictSame([listCodes(script), script.openCalls], [['other_user'], []])
  }
  t.end()
})

test('a token without a user is used, and does not free the client for the next user', (t) => {
  const { script } = connectAs(tokenOf())
  for (const token of [tokenOf(7), tokenOf('7'), tokenOf()]) {
    awaitCall(script)
    script.giveToken(token)
  }
  t.strictSame(listCodes(script), [])
  awaitCall(script)
  script.giveToken(bob)
  t.strictSame(listCodes(script), ['other_user'])
  t.end()
})

test('another user is reported after a sign-out, and the refused token is not tried again', (t) => {
  const { script } = connectAs(ann)
  script.last.send(errorFrame('unauthorized'))
  script.failToken()
  awaitCall(script)
  script.giveToken(bob)
  t.strictSame([listCodes(script), script.openCalls], [['token_failed', 'other_user'], []])
  t.end()
})

test('a late token of another user is reported, unless a newer token has arrived', (t) => {
  const { script } = connectAs(ann)
  awaitCall(script)
  awaitCall(script)
  script.giveToken(bob, 2)
  t.strictSame(listCodes(script), ['token_failed', 'other_user'])

  script.giveToken(ann, 3)
  script.step({ type: 'tokenFailed', call: 2, error: script.reports[1] })
  t.strictSame([script.reports.length, script.last.isOpen], [2, true])
  t.end()
})

test('a subscription that is paused learns of the other user too', (t) => {
  const { script } = connectAs(ann)
  const slow = script.subscribe('slow', { backlog: new Backlog('now', 1) })
  const socket = script.last.accept()
  const number = socket.subscriptions.at(-1)?.subscription ?? 0
  socket.send(messageFrame(number, 'm1'), messageFrame(number, 'm2'))
  awaitCall(script)
  script.giveToken(bob)
  t.match(slow.statuses.at(-1), { type: 'waiting', isOtherUser: true })
  t.end()
})

const signOut = (script: Script): void => {
  const error = new CarillonError('unauthorized', 'the user is signed out')
  script.step({ type: 'tokenFailed', call: script.tokenCalls.length, error })
}

test('a check finds a sign-out, after which a valid token is no longer used', (t) => {
  const { script, news } = connectAs(ann)
  script.step({ type: 'check' })
  t.equal(script.tokenCalls.length, 1, 'the return to a tab costs no token')
  script.step({ type: 'check', renewsToken: true })
  t.equal(script.tokenCalls.length, 2)

  signOut(script)
  script.publish('news')
  t.strictSame([listCodes(script), script.openCalls], [['token_failed'], []])
  t.match(news.statuses.at(-1), { type: 'waiting', isOtherUser: undefined })

  awaitCall(script)
  script.giveToken(ann)
  t.equal(script.openCalls.length, 2)
  t.end()
})

test('after a sign-out, an expired token is still tried, so that a node can report a ban', (t) => {
  const { script } = connectAs(ann)
  script.run(40_000)
  script.last.send(errorFrame('unauthorized'))
  awaitCall(script)
  signOut(script)
  script.runUntil(() => script.openCalls.length > 0)
  t.match(script.openCalls, { length: 1, 0: { token: ann } })
  t.end()
})
