// What a port does with the identity of a request: who is charged, who may act as a member, and how a refusal is
// reported.
import { type Test, test } from 'tap'
import { createDeferred } from '../../../../src/sdk/client/deferred.js'
import { attachIdentity, invalidToken } from '../../../../src/server/auth/bearer.js'
import { secretKeys } from '../../../../src/server/auth/keys.js'
import { signToken } from '../../../../src/server/auth/sign-token.js'
import { authDefaults } from '../../../../src/server/config/limits.js'
import { defaults } from '../../../../src/server/config/options.js'
import { type Authenticator, anonymous } from '../../../../src/server/http/access/authenticator.js'
import type { HttpOptions } from '../../../../src/server/http/limits.js'
import { createAuthenticator } from '../../../../src/server/node/node.js'
import { NodeError } from '../../../../src/shared/errors.js'
import { bearer, secret } from '../../../support/auth-server.js'
import { empty } from '../../../support/fake-node.js'
import { get, openPort, poll, post, publish, rest } from './in-memory.js'

const apiKey = 'a-key-of-a-server'
const tokenOf = async (sub: string, more = {}) =>
  bearer(await signToken({ sub, subscribe: '*', publish: ['a', 'presence:room'], ...more }, secret))
const [ann, bo, backend] = [await tokenOf('ann'), await tokenOf('bo'), bearer(apiKey)]

const openGuarded = (t: Test, options: Partial<HttpOptions> = {}) => {
  const secrets = { secrets: [], apiKeys: [`${apiKey} publish=* subscribe=* admin`], jwt: secretKeys([secret]) }
  const guard = createAuthenticator({ ...defaults, ...authDefaults, auth: 'jwt' }, secrets, () => {}) as Authenticator
  return { ...openPort(t, options, guard), guard }
}

test('each user is charged for its own memory, and a backend or a client of an open node has no budget', async (t) => {
  const [guarded, open] = [openGuarded(t), openPort(t)]
  for (const who of [ann, bo, backend]) await guarded.connect().send(publish(who), poll(who))
  const principals = ['main\0ann', 'main\0bo', undefined]
  t.strictSame(
    guarded.node.publishes.map(({ principal }) => principal),
    principals,
  )
  t.strictSame(
    guarded.node.polls.map(({ subscriber }) => subscriber.principal),
    principals,
  )
  await open.connect().send(publish())
  t.strictSame(
    open.node.publishes.map(({ principal }) => principal),
    [undefined],
  )
})

test("a member's state may be set by that user or by a backend", async (t) => {
  const state = { channel: 'presence:room', member: 'ann', state: {} }
  const requests = [ann, bo, backend].map((who) => post('/main/bus/publish', state, who))
  t.strictSame(
    (
      await openGuarded(t)
        .connect()
        .send(...requests)
    ).statuses,
    [200, 403, 200],
  )
})

test('the access log names each channel of a batch once, and the user of a refused token', async (t) => {
  const { node, connect } = openGuarded(t)
  const messages = Array(2).fill({ channel: 'a', message: {} })
  await connect().send(post('/main/bus/publish', { messages }, ann), post('/shop/bus/publish', {}, bo), poll(ann))
  t.strictSame(
    node.reports
      .filter(({ event }) => event === 'access')
      .map(({ detail = {} }) => ['user', 'action', 'tenant', 'channels'].map((name) => detail[name]).join(' ')),
    ['ann publish main a', 'bo publish shop ', 'ann subscribe main a'],
  )
})

test('a node with an auth configuration mismatch redirects only clients whose token it does not know', async (t) => {
  const { node, connect } = openGuarded(t)
  const [unknown, redirect] = [bearer('unknown'), 'X-Carillon-Redirect: 1']
  node.health = { hasAuthMismatch: true }
  const cases = [
    [publish(unknown), / 503 .*Retry-After/s],
    [publish(unknown, redirect), / 503 .*X-Accel-Redirect/s],
    [poll(unknown, redirect), / 503 .*Retry-After/s],
    [get('/metrics', unknown), / 401 /],
    [publish(await tokenOf('ann', { exp: 1 })), / 401 /],
    [publish(await tokenOf('ann', { publish: 'b' })), / 403 /],
  ] as const
  for (const [request, response] of cases) t.match((await connect().send(request)).text, response)
})

test('a node with an auth configuration mismatch refuses a revoked token itself, as any node would', async (t) => {
  const { node, connect, guard } = openGuarded(t)
  node.health = { hasAuthMismatch: true }
  t.capture(guard, 'admit', () => {
    throw attachIdentity(anonymous, invalidToken('the token was revoked'))
  })
  t.match((await connect().send(publish(ann))).text, / 401 .*the token was revoked/s)
})

test('bad publishes count towards the rate, but neither bad polls nor publishes that wait for the rate', async (t) => {
  const { server, connect, pass } = openPort(t, { publishRate: 1, publishBurst: 2, publishPauseMs: 0 })
  const batch = post('/main/bus/publish', { messages: Array(2).fill({ channel: 'a', message: {} }) })
  const socket = await connect().send(
    post('/main/bus/poll', {}),
    post('/main/bus/publish', {}),
    batch,
    publish(),
    publish(),
  )
  t.strictSame(socket.statuses, [400, 400, 429, 200, 429])
  await pass(2000)
  t.equal(server.context.publishRate.clients, 0)
})

test('joins count towards the rate, if there is one', async (t) => {
  for (const publishRate of [0, 1]) {
    const { node, connect } = openPort(t, { publishRate, publishBurst: 1, publishPauseMs: 0 })
    node.countJoins = () => 1
    const join = post('/main/bus/poll', { channels: ['presence:room'], member: 'ann', timeout: 0 })
    t.strictSame((await connect().send(join, join)).statuses, [200, publishRate ? 429 : 200])
  }
})

test("gaps and slow reading are recorded among a user's events", async (t) => {
  const { node, connect, counters, pass } = openGuarded(t)
  await connect().send(poll(ann))
  await connect()
    .stopReading()
    .send(post('/main/bus/poll', { channels: [...'abcd'] }, ann))
  node.answer({ ...empty, gap: { reason: 'evicted' } } as typeof empty)
  await rest()
  await pass(20_000)
  t.strictSame(
    counters.events.list('ann', 'main').map(({ reason }) => reason),
    ['evicted: a', 'evicted: a, b, c or others', 'the client reads too slowly'],
  )
})

test("a revocation ends its user's polls, but not a publish that may be stored already", async (t) => {
  const { node, server, connect, guard } = openGuarded(t)
  node.outcome = () => undefined
  const sockets = await Promise.all([poll(ann), publish(ann), poll(bo)].map((request) => connect().send(request)))
  guard.confirm = () => Promise.reject(new NodeError('unauthorized', 'revoked'))
  const users = new Set(['ann'])
  node.reports.length = 0
  server.confirmUsers(users)
  await rest()
  t.strictSame(
    sockets.map(({ statuses }) => statuses),
    [[401], [], []],
  )
  t.match(node.reports[0], { event: 'access', detail: { action: 'connected', reason: 'revoked' } })
  t.equal(users.size, 0)
})

test('a batch that has lost a race for a key is told which of its messages are stored', async (t) => {
  const { node, connect } = openPort(t)
  node.outcome = () => ({
    ok: true,
    ids: ['c1', ''],
    replicas: 1,
    duplicates: [false, false],
    errors: [{ index: 1, code: 'key_conflict', message: 'taken' }],
  })
  const messages = Array(2).fill({ channel: 'a', message: {} })
  const { text } = await connect().send(post('/main/bus/publish', { messages }))
  t.match(text, / 409 .*"index":1.*"outcome":"partial".*"message_ids":\["c1"/s)
})

test('a request waits for a slow check of its client, and is dropped if that client has gone meanwhile', async (t) => {
  const { node, connect, guard } = openGuarded(t)
  const check = createDeferred()
  guard.admit = () => check.promise.then(() => anonymous)
  const [patient, gone] = [await connect().send(publish()), await connect().send(publish())]
  gone.destroy()
  await rest()
  t.equal(node.publishes.length, 0)
  check.settle()
  await rest()
  t.strictSame(patient.statuses, [200])
  t.equal(node.publishes.length, 1)
})

test('a repeated request is not authenticated again, until its token has expired', async (t) => {
  const { connect, guard, clock } = openGuarded(t)
  const socket = await connect().send(publish(ann))
  guard.admit = () => Promise.reject(new NodeError('unauthorized', 'expired'))
  await socket.send(publish(ann))
  clock.ms += 7_200_000
  t.strictSame((await socket.send(publish(ann))).statuses, [200, 200, 401])
})

test('when memory for bodies is full, the heaviest user loses its oldest unfinished body', async (t) => {
  const { connect } = openGuarded(t, { maxInboundBytes: 10 * 28 })
  const begin = (who: string) => connect().send(publish(who).slice(0, -1))
  const finished = await (await begin(ann)).send('}')
  const hoarded = await Promise.all(Array(10).fill(ann).map(begin))
  t.strictSame((await (await begin(bo)).send('}')).statuses, [200])
  t.strictSame(
    hoarded.flatMap(({ statuses }) => statuses),
    [429],
  )
  t.strictSame(hoarded[0]?.statuses, [429])
  t.strictSame(finished.statuses, [200])
})
