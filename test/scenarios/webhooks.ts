// Scenarios for the rules by which webhooks catch up, in src/core/occupancy/README.md. Their mutants must fail them.
import { type WebhookBatch, type WebhookFeed, webhookLimits } from '../../src/core/occupancy/webhook-feed.js'
import type { ScriptedNode } from '../support/scripted-network.js'
import { scenario } from './support/scenario.js'
import { enter, start, type WebhookCluster } from './support/webhook-cluster.js'

const highVersion = '5000000000000000-0000000000000007'

const expect = (what: string, got: unknown, wanted: unknown): string | undefined =>
  got === wanted ? undefined : `${what}: got ${got}, and expected ${wanted}`

const enterMany = (node: ScriptedNode, count: number, name = 'user'): void => {
  for (let i = 0; i < count; i++) enter(node, `${name}${i}`)
}

/** Returns the next batch, which gets no response and does not reach the endpoint. */
const holdNextBatch = (cluster: WebhookCluster): WebhookBatch => {
  cluster.requests.length = 0
  cluster.isDown = true
  for (let i = 0; i < 100 && cluster.requests.length === 0; i++) cluster.pass(0.2)
  cluster.isDown = false
  return cluster.requests[0] as WebhookBatch
}

export const webhookPassesAnyVersion = scenario('an endpoint catches up, whatever version it has stored', () => {
  const { cluster, state, a } = start()
  const longest = 'z'.repeat(webhookLimits.versionLength)
  const versions = [highVersion, '9', '9007199254740993-1', `${'9'.repeat(16)}-${'9'.repeat(16)}`, longest]
  for (const [i, version] of versions.entries()) {
    state.version = version
    state.events.length = 0
    enter(a, `user${i}`)
    cluster.pass(8)
    const failure = expect(version, `${state.events[0]} ${state.names.length}`, `reset ${4 + i}`)
    if (failure) return failure
  }
  return undefined
})

export const webhookIgnoresLongVersion = scenario('an endpoint cannot make versions arbitrarily long', () => {
  const { cluster, state, a } = start()
  state.version = 'z'.repeat(webhookLimits.versionLength + 1)
  enter(a, 'di')
  cluster.pass(8)
  return expect('users', cluster.users, 'ann bo cy')
})

export const webhookConflictAfterOutage = scenario('a 409 after an outage costs no second long backoff', () => {
  const { cluster, state, a } = start()
  cluster.isDown = true
  enter(a, 'di')
  cluster.pass(35)
  state.version = highVersion
  cluster.isDown = false
  cluster.pass(35)
  return expect('users', cluster.users, 'ann bo cy di')
})

export const webhookLastingConflict = scenario(
  'a 409 that always names the same version is retried with backoff',
  () => {
    const { cluster, a } = start()
    cluster.intercept = () => ({ status: 409, storedVersion: highVersion })
    enter(a, 'di')
    cluster.pass(60)
    return expect('requests', cluster.requests.length, 6)
  },
)

export const webhookFormerSender = scenario('a former sender neither overwrites nor overtakes its successor', () => {
  const { cluster, state, a } = start()
  state.version = highVersion
  enter(a, 'di')
  cluster.pass(8)
  const { length } = state.version
  const leave = enter(a, 'ed')
  const late = holdNextBatch(cluster)
  cluster.add('with an earlier clock', a, -100_000)
  leave()
  cluster.pass(30)

  const response = cluster.deliver(late)
  const feed = cluster.feeds.get(a) as WebhookFeed
  feed.settle(response, a.now.ms)
  cluster.requests.length = 0
  cluster.pass(10)
  return (
    expect('status of the late batch', response.status, 409) ??
    expect('later requests', cluster.requests.length, 0) ??
    expect('users', cluster.users, 'ann bo cy di') ??
    expect('length of a version', state.version.length, length)
  )
})

export const webhookLateFirstBatch = scenario('a late first batch above the stored version changes no user', () => {
  const { cluster, net, state, a, b } = start()
  state.version = highVersion
  enter(b, 'di')
  cluster.pass(2)
  const late = holdNextBatch(cluster)
  net.kill(a)
  // An operator clears the version, so the next sender needs no prefix.
  state.version = ''
  cluster.pass(70)
  cluster.deliver(late)
  const afterLateBatch = cluster.users
  enter(b, 'ed')
  cluster.pass(8)
  return expect('users', afterLateBatch, 'bo cy di') ?? expect('later users', cluster.users, 'bo cy di ed')
})

export const webhookBodyLimit = scenario('an endpoint that refuses bodies above 8 KiB gets each event once', () => {
  const { cluster, state, a } = start()
  for (const status of [400, 403, 413]) {
    cluster.intercept = ({ body }) => (body.length > 8192 ? { status } : undefined)
    state.events.length = 0
    enterMany(a, 800, `${status}:`)
    cluster.pass(8)
    const failure = expect(`events after ${status}`, state.events.length, 800)
    if (failure) return failure
    cluster.pass(30)
  }
  return expect('users', state.names.length, 2403)
})

export const webhookRefusedAlone = scenario(
  'an event that is refused alone is a failure, and batches grow again',
  () => {
    const { cluster, state, a } = start()
    cluster.intercept = () => ({ status: 403 })
    enterMany(a, 400)
    cluster.pass(10)
    const refused = cluster.feeds.get(a)?.refusedBatch
    cluster.intercept = () => undefined
    cluster.pass(30)
    return expect('events of the refused batch', refused?.count, 1) ?? expect('users', state.names.length, 403)
  },
)

export const webhookRetryAfter = scenario('Retry-After is heeded up to a minute', () => {
  const { cluster, a } = start()
  const delaysMs = [20_000, 120_000]
  cluster.intercept = () => (delaysMs.length > 0 ? { status: 429, retryAfterMs: delaysMs.shift() } : undefined)
  enter(a, 'di')
  cluster.pass(85)
  const firstMs = cluster.requests[0]?.ms ?? 0
  return expect('seconds', `${cluster.requests.map(({ ms }) => (ms - firstMs) / 1000)}`, '0,20,80')
})

export const webhookLimitWithRetryAfter = scenario('a refused batch is still smaller after a long Retry-After', () => {
  const { cluster, state, a } = start()
  cluster.intercept = ({ body }) => (body.length > 8192 ? { status: 413, retryAfterMs: 60_000 } : undefined)
  enterMany(a, 800)
  cluster.pass(70)
  return expect('users', state.names.length, 803)
})

export const webhookLongVersionFailover = scenario('a successor passes the longest version of a former sender', () => {
  const { cluster, state, a } = start()
  state.version = 'z'.repeat(webhookLimits.versionLength)
  enter(a, 'di')
  cluster.pass(8)
  cluster.add('with an earlier clock', a, -100_000)
  enter(a, 'ed')
  cluster.pass(30)
  return expect('users', cluster.users, 'ann bo cy di ed')
})

export const webhookLateAfterMigration = scenario('a late first batch of a former cluster changes no user', () => {
  const former = start()
  former.cluster.pass(60)
  former.cluster.add('d', former.a)
  former.cluster.pass(20)
  former.cluster.stop(former.c)
  former.cluster.add('e', former.a)
  const late = holdNextBatch(former.cluster)

  // The new cluster has lower positions.
  const { cluster, state, a } = start()
  state.version = former.state.version
  enter(a, 'di')
  cluster.pass(8)
  const before = cluster.users
  cluster.deliver(late)
  return expect('users', before, 'ann bo cy di') ?? expect('users after the late batch', cluster.users, before)
})
