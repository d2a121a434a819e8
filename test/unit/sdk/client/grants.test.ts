// How a client requests grants for its channels, and what it does when a user is removed from some of them.
import { test } from 'tap'
import { Glob } from '../../../../src/core/channels/glob.js'
import { covers, decodeClaims } from '../../../../src/sdk/client/core/claims.js'
import { Grants } from '../../../../src/sdk/client/core/grants.js'
import { maxSilentRefusals } from '../../../../src/sdk/client/core/multiplexer.js'
import { outboxLimits } from '../../../../src/sdk/client/core/outbox.js'
import { maxRequestedChannels, publishedChannelLimits } from '../../../../src/sdk/client/core/tokens.js'
import type { ConnectOptions, RefusedError } from '../../../../src/sdk/client/index.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { fc } from '../../../support/seed.js'
import { type Call, errorFrame, Script } from './script.js'
import { errorReply } from './world.js'

const toToken = (claims: object): string => `h.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.s`

/** A client whose application grants documents. Its tokens last 600 s from their arrival, and name the call that has returned them. */
class Tab extends Script {
  constructor(options: Partial<ConnectOptions> = {}) {
    super({ token: () => '', idleTimeoutMs: Number.POSITIVE_INFINITY, ...options })
  }

  /** Responds to the latest call of the token function. */
  grant(...documents: readonly string[]): void {
    const own = { iat: -600, exp: 0, call: this.tokenCalls.length }
    const toGrant = (name: string) => {
      const names = [name, `${name}:*`, `presence:${name}`]
      return toToken({ ...own, subscribe: names, publish: names })
    }
    this.giveToken({ token: toToken({ ...own, subscribe: 'news' }), grants: documents.map(toGrant) })
  }

  /** Lets time pass until the token function is called again, and returns how long that took. */
  awaitCall(): number {
    const { length } = this.tokenCalls
    return this.runUntil(() => this.tokenCalls.length > length)
  }
}

/** Describes grants as `document@call`. */
const describe = (tokens: readonly string[] = []): string =>
  tokens
    .map((token) => decodeClaims(token) as { subscribe: string[]; call: number })
    .map(({ subscribe, call }) => `${subscribe[0]}@${call}`)
    .join()

const listRequests = (call: Call): readonly string[] =>
  call.subscriptions.map(({ channels, tokens }) => `${channels} ${describe(tokens)}`.trim())

const removal = (subscription: number, seconds = 1): object =>
  errorFrame('forbidden', { subscription, retry_after: seconds })

const forbid = (indexes: readonly number[], more: object = {}) => {
  const error = { code: 'forbidden', message: 'no', status: 403 }
  return errorReply(403, 'forbidden', {
    error: { ...error, errors: indexes.map((index) => ({ ...error, index })) },
    ...more,
  })
}

test('the client reads claims as nodes do', async (t) => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', '*', ':') })
  await fc.assert(
    fc.property(text, text, (pattern, name) => covers([pattern], name) === new Glob(pattern).matches(name)),
  )
  t.same(decodeClaims(toToken({ sub: 'Zoë 100%' })), { sub: 'Zoë 100%' })
  t.equal(outboxLimits.maxGrants, httpDefaults.maxSubscriptionTokens)
})

test('the needs of one moment become one call, and each request carries only its own grants', (t) => {
  const tab = new Tab()
  tab.together(() => {
    tab.subscribe('news')
    tab.subscribe('', { channels: ['a', 'a:typing', 'b'] })
    tab.subscribe('presence:b', { member: 'ann' })
    tab.publish('c')
  })
  t.same(tab.wanted, ['news', 'a', 'a:typing', 'b', 'presence:b', 'c'])
  tab.grant('a', 'b', 'c')
  const socket = tab.lastTo('socket').accept()
  t.same(listRequests(socket), ['news', 'a,a:typing,b a@1,b@1', 'presence:b b@1'])
  t.equal(describe(tab.lastTo('publish').body.tokens), 'c@1')

  tab.subscribe('a:cursors')
  t.equal(tab.tokenCalls.length, 1, 'a grant covers the whole document')
  tab.together(() => ['d', 'e'].map((name) => tab.subscribe(name)))
  tab.grant('a', 'b', 'c', 'd', 'e')
  t.same(listRequests(socket).slice(3), ['a:cursors a@1', 'd d@2', 'e e@2'], 'and the others are not requested again')
  t.end()
})

test("only the application's no to that very channel is forbidden", (t) => {
  const tab = new Tab()
  tab.subscribe('news')
  const late = tab.subscribe('a')
  tab.grant()
  t.same(late.statuses, [], 'the first call did not name it')
  tab.last.accept()

  for (const _ of [1, 2, 3]) {
    tab.failToken()
    tab.awaitCall()
  }
  t.match(late.statuses, { length: 1, 0: { type: 'waiting', reason: /token function failed/ } })
  tab.grant()
  t.match(late.statuses[1], { type: 'ended', error: { code: 'forbidden', channels: ['a'] } })
  t.equal(tab.calls.length, 1)
  t.end()
})

test('a token function without grants is told the channels, and retried until it responds', (t) => {
  const tab = new Tab()
  const { types } = tab.subscribe('a')
  tab.giveToken('first')
  const socket = tab.last.open().send(errorFrame('forbidden', { subscription: 0 }))
  tab.failToken()
  tab.awaitCall()
  t.same([tab.wanted, types()], [['a'], ['waiting']])
  tab.giveToken('second')
  socket.accept()
  t.same(types(), ['waiting', 'connected'])
  t.end()
})

test('joining a room needs the permission to publish, and leaving it none', (t) => {
  const tab = new Tab()
  const member = tab.subscribe('presence:a', { member: 'ann' })
  tab.giveToken({ token: toToken({ subscribe: 'presence:a' }), grants: [] })
  t.match(member.statuses, [{ error: { code: 'forbidden' } }])
  tab.publish('presence:b', {}, { presence: { field: 'leave', member: 'ann', presence_session: 's' } })
  t.same([tab.last.route, tab.tokenCalls.length], ['publish', 1])
  t.end()
})

for (const transport of ['ws', 'sse'] as const) {
  test(`${transport}: a subscription switches to the latest grant when its own is due, and shows nothing`, (t) => {
    const tab = new Tab({ transport })
    const { types } = tab.subscribe('a')
    tab.grant('a')
    const first = tab.last.accept()
    tab.run(100_000)
    tab.publish('b')
    tab.grant('a', 'b')
    tab.lastTo('publish').confirm()
    t.same(listRequests(first), ['a a@1'])
    t.ok(first.isOpen)

    const current = () => tab.lastTo(first.route)
    t.equal(
      tab.runUntil(() => listRequests(current()).at(-1) === 'a a@2'),
      470_000,
    )
    t.equal(current().accept().subscriptions.at(-1)?.from, 'c0')
    t.same([types(), tab.tokenCalls.length], [['connected'], 2])
    t.end()
  })

  test(`${transport}: a removal ends one subscription, and the connection stays`, (t) => {
    const tab = new Tab({ transport })
    const [lost, other] = tab.together(() => [tab.subscribe('a'), tab.subscribe('b')])
    tab.grant('a', 'b')
    const connection = tab.last.accept()
    tab.run(5000)
    connection.send(removal(0))
    t.equal(tab.tokenCalls.length, 2)
    tab.grant('b')
    t.match(lost?.statuses, [{ type: 'connected' }, { type: 'ended', error: { code: 'forbidden', channels: ['a'] } }])
    t.same([other?.types(), tab.calls.length, connection.isOpen], [['connected'], 1, true])
    t.end()
  })
}

test('a removal from a channel of the own token needs no new SSE connection either', (t) => {
  const tab = new Tab({ transport: 'sse' })
  const [lost] = tab.together(() => [tab.subscribe('a'), tab.subscribe('b')])
  tab.giveToken(toToken({ subscribe: ['a', 'b'] }))
  tab.last.accept().send(removal(0))
  tab.awaitCall()
  tab.giveToken(toToken({ subscribe: ['b'] }))
  t.same([lost?.types(), tab.calls.length], [['connected', 'ended'], 1])
  t.end()
})

test('with a fixed token, a removal is final without trying another node', (t) => {
  const tab = new Tab({ token: 'fixed' })
  const [lost] = tab.together(() => [tab.subscribe('a'), tab.subscribe('b')])
  tab.last.accept().send(removal(0))
  t.same([lost?.types(), tab.calls.length], [['connected', 'ended'], 1])
  t.end()
})

test("a new grant within a removal's second takes effect when that ends, without an error", (t) => {
  const tab = new Tab()
  const { types } = tab.subscribe('a')
  tab.grant('a')
  const socket = tab.last.accept()
  tab.run(5000)
  socket.send(removal(0, 2))
  tab.grant('a')
  tab.run(100)
  socket.send(removal(1, 0.9))
  t.equal(tab.awaitCall(), 800)
  tab.grant('a')
  socket.accept()
  t.same([types(), listRequests(socket).at(-1), tab.reports], [['connected', 'connected'], 'a a@3', []])
  t.equal(socket.subscriptions.at(-1)?.from, 'c0')
  t.end()
})

test('grants that nodes keep refusing make the subscription wait and back off', (t) => {
  const tab = new Tab()
  const { types } = tab.subscribe('a')
  tab.grant('a')
  const socket = tab.last.open()
  for (let number = 0; number <= maxSilentRefusals; number++) {
    t.same(types(), [])
    socket.send(errorFrame('unauthorized', { subscription: number }))
    tab.grant('a')
  }
  t.same(types(), ['waiting'])
  t.ok(tab.runUntil(() => socket.subscriptions.length > maxSilentRefusals + 1) > 0)
  t.end()
})

test('a subscription to several channels loses only the removed ones, and keeps its cursor', (t) => {
  const tab = new Tab()
  const lost: RefusedError[] = []
  const { types } = tab.subscribe('', { channels: ['a', 'b', 'c'], onRemoved: (error) => lost.push(error) })
  tab.grant('a', 'b', 'c')
  const socket = tab.last.accept().send(removal(0))
  tab.awaitCall()
  tab.grant('b', 'c')
  t.match(socket.subscriptions.at(-1), { from: 'c0' })
  t.equal(listRequests(socket).at(-1), 'b,c b@2,c@2')

  socket.accept()
  tab.awaitCall()
  t.same(tab.wanted, ['b', 'c'])
  tab.grant('c')
  t.equal(listRequests(socket).at(-1), 'c c@3', 'also if only the renewal shows the loss')
  t.same(
    lost.map(({ channels }) => channels),
    [['a'], ['b']],
  )
  t.notOk(types().includes('ended'))
  t.end()
})

test('a subscription that was never established fails as a whole', (t) => {
  const tab = new Tab()
  const { statuses } = tab.subscribe('', { channels: ['a', 'b'] })
  tab.grant('a')
  t.match(statuses, [{ type: 'ended', error: { channels: ['b'] } }])
  t.end()
})

test("a revoked user's next token is requested when the revocation no longer covers it", (t) => {
  const tab = new Tab()
  const { types } = tab.subscribe('news')
  tab.grant()
  for (let i = 0; i < 20; i++) {
    tab.last.reply(errorReply(401, 'unauthorized', { retry_after: 0.7 }))
    t.equal(tab.awaitCall(), 700)
    tab.grant()
  }
  t.same([types(), tab.reports], [[], []])
  const { token } = tab.last.reply(errorReply(401, 'unauthorized', { retry_after: 0.7 }))
  tab.awaitCall()
  tab.giveToken(token)
  tab.last.reply(errorReply(401, 'unauthorized', { retry_after: 0.7 }))
  t.equal(tab.last.server, 'http://b', 'the same token again counts as refused')
  t.end()
})

test('a publish waits for its grant, and the later ones keep their order', (t) => {
  const tab = new Tab()
  tab.publish('a')
  tab.grant('a')
  tab.last.confirm()
  tab.together(() => ['b', 'a', 'c'].map((name) => tab.publish(name)))
  t.same([tab.calls.length, tab.wanted.toSorted()], [1, ['a', 'b', 'c']])
  tab.grant('a', 'b', 'c')
  t.same([tab.last.channels, describe(tab.last.body.tokens)], [['b', 'a', 'c'], 'b@2,a@2,c@2'])
  t.end()
})

test('while the application is down, granted channels pass those that wait', (t) => {
  const tab = new Tab()
  tab.publish('a')
  tab.grant('a', 'c')
  tab.last.confirm()
  tab.together(() => [['b', 'c'], 'a', 'c', 'b'].map((channel) => tab.publish('', {}, { channel })))
  tab.failToken()
  t.same(tab.last.channels, ['a'])
  tab.last.confirm()
  tab.awaitCall()
  tab.grant('a', 'b', 'c')
  t.same(tab.last.channels, [undefined, 'c', 'b'])
  t.end()
})

test("after a removal, a publish is forbidden only by the application's no", (t) => {
  const tab = new Tab()
  const [removed] = tab.together(() => [tab.publish('a'), tab.publish('b')])
  tab.grant('a', 'b')
  const { producer } = tab.last.reply(forbid([0], { retry_after: 1 })).body
  t.equal(tab.awaitCall(), 1000)
  tab.failToken()
  t.match(tab.last.body, { messages: [{ channel: 'b', key: `carillon:${producer}:1` }] }, 'a number is not skipped')
  tab.last.confirm()
  t.equal(removed?.error, undefined)

  tab.awaitCall()
  tab.grant('b')
  tab.last.reply(forbid([0]))
  t.equal(removed?.error?.code, 'forbidden')
  t.end()
})

test('a request has no more grants than a node accepts', (t) => {
  const tab = new Tab()
  const names = Array.from({ length: outboxLimits.maxGrants + 1 }, (_, i) => `${i}`)
  tab.together(() => names.map((name) => tab.publish(name)))
  tab.grant(...names)
  t.equal(tab.calls[0]?.body.tokens.length, outboxLimits.maxGrants)
  t.end()
})

test('a channel stays in use for a while after a publish, but only so many do', (t) => {
  const tab = new Tab()
  const { maxCount, ms } = publishedChannelLimits
  tab.together(() => Array.from({ length: maxCount + 1 }, (_, i) => tab.publish(`a:${i}`, { timeoutMs: 1 })))
  t.same([tab.wanted.length, tab.wanted.includes(`a:${maxCount}`)], [maxCount, false])
  tab.run(1)
  tab.grant('a')
  tab.run(ms)
  tab.subscribe('news')
  t.same(tab.wanted, ['news'])
  t.end()
})

test('malformed grants are a failure of the token function, and the first token to expire renews all', (t) => {
  const tab = new Tab()
  tab.subscribe('a')
  tab.giveToken({ token: 'own', grants: { a: 'token' } })
  t.match(tab.reports, [{ code: 'token_failed', message: /{ token, grants }/ }])
  tab.awaitCall()
  tab.giveToken({ token: 'own', grants: [toToken({ iat: 1, exp: 41, subscribe: 'a' })] })
  tab.last.accept()
  t.equal(tab.awaitCall(), 30_000)
  t.end()
})

test('an ephemeral message carries its grant on the WebSocket, or waits for one', (t) => {
  const tab = new Tab()
  tab.subscribe('a')
  tab.grant('a')
  const socket = tab.last.accept()
  tab.publish('a:cursors', { ephemeral: true })
  t.equal(describe(socket.sent.at(-1)?.tokens), 'a@1')

  const { length } = socket.sent
  tab.publish('b', { ephemeral: true })
  t.equal(socket.sent.length, length)
  tab.grant('a', 'b')
  t.match(tab.last.body, { ephemeral: true, messages: [{ channel: 'b' }], tokens: { length: 1 } })
  t.end()
})

test('a subscription whose grant has ended first tries the newer one that the client has', (t) => {
  const tab = new Tab()
  tab.subscribe('a')
  tab.grant('a')
  const socket = tab.last.accept()
  tab.subscribe('b')
  tab.grant('a', 'b')
  socket.send(errorFrame('unauthorized', { subscription: 0 }))
  t.same([listRequests(socket).at(-1), tab.tokenCalls.length], ['a a@2', 2])
  t.end()
})

test('a subscription without grants is not requested again when a WebSocket renews its token', (t) => {
  const tab = new Tab()
  tab.subscribe('news')
  tab.grant()
  const socket = tab.last.accept()
  tab.awaitCall()
  tab.grant()
  t.same(
    socket.sent.map(({ type }) => type),
    ['subscribe', 'authenticate'],
  )
  t.end()
})

test('a ban, and a refusal that newer grants do not change, are final at the first node', (t) => {
  const tab = new Tab()
  const [banned, refused] = tab.together(() => [tab.subscribe('a'), tab.subscribe('b')])
  tab.grant('a', 'b')
  const socket = tab.last.accept().send(errorFrame('forbidden', { subscription: 1 }))
  tab.grant('a', 'b')
  socket.send(errorFrame('forbidden', { subscription: 2 }))
  socket.send({ type: 'error', subscription: 0, error: { code: 'unauthorized', banned: true } })
  t.match(
    [banned?.statuses.at(-1), refused?.statuses.at(-1)],
    [{ error: { banned: true } }, { error: { status: 403 } }],
  )
  t.equal(tab.calls.length, 1)
  t.end()
})

test('the late result of a call that has timed out counts, also if its token is the same', (t) => {
  const tab = new Tab()
  tab.subscribe('news')
  const token = toToken({ subscribe: 'news' })
  tab.giveToken({ token, grants: [] })
  tab.last.accept()
  const { types } = tab.subscribe('a')
  tab.run(5000)
  tab.giveToken({ token, grants: [] }, 2)
  t.same(types(), ['waiting', 'ended'])
  t.end()
})

test('a connection that is forbidden as a whole waits for a newer token', (t) => {
  const tab = new Tab({ transport: 'sse' })
  const { types } = tab.subscribe()
  tab.giveToken('first')
  for (const _ of [1, 2]) tab.last.reply(errorReply(403, 'forbidden'))
  tab.failToken()
  t.same([tab.calls.length, types()], [2, ['waiting']])
  t.end()
})

test("an open connection's revocation postpones the next token too, by the exact time in the body", (t) => {
  const tab = new Tab()
  tab.subscribe('news')
  tab.grant()
  const connection = tab.last.accept()
  tab.run(1000)
  connection.send(errorFrame('unauthorized', { retry_after: 0.7 }))
  t.equal(tab.awaitCall(), 700, 'the time counts from the refusal, however old the token is')
  tab.grant()
  tab.last.reply({ ...errorReply(401, 'unauthorized', { retry_after: 0.2 }), retryAfter: '1' })
  t.equal(tab.awaitCall(), 200)
  t.end()
})

test('with tokens that the client cannot read, the node says which channels are lost', (t) => {
  const tab = new Tab({ servers: ['http://a'] })
  const lost: string[] = []
  const { types } = tab.subscribe('', {
    channels: ['a', 'b', 'c'],
    onRemoved: ({ channels }) => lost.push(...channels),
  })
  tab.giveToken('opaque')
  tab.last.accept().send(removal(0))
  tab.awaitCall()
  tab.giveToken('opaque')
  const forbidLatest = (channel: string): void => {
    const error = { code: 'forbidden', channels: [channel] }
    tab.last.open().send({ type: 'error', subscription: tab.last.subscriptions.at(-1)?.subscription, error })
  }
  for (const channel of ['a', 'b']) {
    const { length } = tab.tokenCalls
    forbidLatest(channel)
    t.equal(tab.tokenCalls.length, length + 1, 'each loss is confirmed with a newer token')
    tab.giveToken('opaque')
    while (!lost.includes(channel)) forbidLatest(channel)
  }
  t.same([lost, tab.last.subscriptions.at(-1)?.channels, types()], [['a', 'b'], ['c'], ['connected']])
  t.end()
})

test('once a node has accepted a newer token, the node decides again', (t) => {
  const tab = new Tab()
  const { types } = tab.subscribe('a')
  tab.giveToken(toToken({ subscribe: 'a', iat: -600, exp: 0 }))
  const socket = tab.last.accept().send(removal(0))
  tab.awaitCall()
  tab.giveToken(toToken({ subscribe: 'a', iat: -601, exp: -1 }))
  socket.accept()
  tab.awaitCall()
  tab.giveToken(toToken({ subscribe: 'cached' }))
  t.same(types(), ['connected', 'connected'])
  t.end()
})

test('a token function without grants is told the channel of a forbidden publish', (t) => {
  const tab = new Tab()
  tab.publish('a')
  tab.giveToken('first')
  tab.last.confirm()
  tab.publish('b')
  for (const _ of [1, 2]) tab.last.reply(forbid([0]))
  t.same(tab.wanted, ['a', 'b'])
  t.end()
})

test('a removal counts for any message of a batch, also behind one that was never permitted', (t) => {
  const tab = new Tab()
  const [, granted] = tab.together(() => [tab.publish('never'), tab.publish('a')])
  tab.grant('a')
  const error = { code: 'forbidden', message: 'no', status: 403 }
  const errors = [
    { ...error, index: 0 },
    { ...error, index: 1, retry_after: 0.4 },
  ]
  tab.last.reply(errorReply(403, 'forbidden', { error: { ...error, errors } }))
  t.same([tab.awaitCall(), tab.calls.length, granted?.error], [400, 1, undefined])
  t.end()
})

test('a call names the channels of the oldest queued messages, however many follow them', (t) => {
  const { maxCount } = publishedChannelLimits
  const names = Array.from({ length: 2 * maxCount }, (_, i) => `doc:${i}`)
  const tab = new Tab()
  tab.together(() => names.map((name) => tab.publish(name)))
  t.same(tab.wanted.toSorted(), names.slice(0, maxCount).sort())
  t.end()
})

test('a channel gets the first grant that permits it, and is not compared with those of other documents', async (t) => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', '*'), maxLength: 3 })
  const isFirst = (lists: string[][], name: string): boolean => {
    const tokens = lists.map((subscribe, i) => toToken({ subscribe, i }))
    const [selected] = new Grants('', tokens).select('subscribe', [name])
    return selected === tokens[lists.findIndex((list) => covers(list, name))]
  }
  await fc.assert(fc.property(fc.array(fc.array(text, { maxLength: 2 })), text, isFirst))

  const documents = Array.from({ length: 1000 }, (_, i) => toToken({ subscribe: [`doc:${i}:*`] }))
  const grants = new Grants('', documents)
  let comparisons = 0
  for (const claims of grants.allClaims) {
    const { subscribe } = claims
    const get = (): unknown => {
      comparisons++
      return subscribe
    }
    Object.defineProperty(claims, 'subscribe', { get })
  }
  grants.select('subscribe', ['doc:999:typing'])
  t.equal(comparisons, 1)
})

test('a page that keeps publishing without a grant calls the token function twice a second', (t) => {
  const tab = new Tab()
  for (let i = 0; i < 20; i++) {
    const sent = tab.publish('a')
    for (let step = 0; step < 5 && !sent.error; step++) {
      if (tab.last?.isOpen) tab.last.reply(forbid([0]))
      else tab.grant()
    }
    t.equal(sent.error?.code, 'forbidden')
    tab.run(100)
  }
  t.equal(tab.tokenCalls.length, 4)
  t.end()
})

test('a call names no more channels than a route accepts, so only the subscriptions beyond them fail', (t) => {
  const tab = new Tab()
  const channels = Array.from({ length: maxRequestedChannels }, (_, i) => `a:${i}`)
  const [within, beyond] = tab.together(() => [tab.subscribe('', { channels }), tab.subscribe('b')])
  t.same([tab.wanted.length, maxRequestedChannels], [httpDefaults.maxChannelsPerConnection, channels.length])
  tab.grant('a')
  t.same([within?.types(), beyond?.types()], [[], ['ended']])
  t.end()
})
