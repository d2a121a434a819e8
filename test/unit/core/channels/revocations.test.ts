import { test } from 'tap'
import { revocationLimits, toMessage } from '../../../../src/core/channels/revocations.js'
import { message, SingleNode } from '../../../support/single-node.js'

const dayMs = 86_400_000

const revoke = (node: SingleNode, user: string, kind: 'tokens' | 'ban' = 'tokens'): boolean | undefined => {
  const atMs = node.ms++
  return node.publish(toMessage({ kind, user, tenant: 'main', atMs, untilMs: atMs + dayMs }))?.ok
}

test('no traffic prevents or evicts a revocation, and revocations have a limit of their own', (t) => {
  const max = 10
  const node = new SingleNode({
    maxMemory: max / revocationLimits.perByte,
    maxTenantShare: 100,
    channelRetention: ['v*=newest:1d'],
  })
  const flood = (): void => {
    for (let i = 0; i < 1000; i++) node.publish(message(`${'vc'[i % 2]}${i}`, i, { tenant: `d${i % 7}` }))
  }
  flood()
  for (let i = 0; i < max; i++) t.equal(revoke(node, `${i}`), true)
  t.equal(revoke(node, 'one more'), false)
  t.equal(revoke(node, '0'), true, 'a user can be revoked again')
  flood()
  node.pass(400_000)
  t.equal(node.engine.revocations.count, max)
  t.end()
})

test("a tenant that has filled its quota of revocations does not prevent another tenant's", (t) => {
  const node = new SingleNode({ maxMemory: 20 / revocationLimits.perByte })
  const revokeIn = (tenant: string, user: string) =>
    node.publish(toMessage({ kind: 'tokens', user, tenant, atMs: node.ms, untilMs: 9e12 }))
  for (let i = 0; i < 20; i++) revokeIn('greedy', `${i}`)
  t.match(revokeIn('greedy', 'one more'), { code: 'quota_exceeded', limit: 'revocations' })
  t.equal(node.gauge('revocations_usage'), 1)
  t.match(revokeIn('other', 'eve'), { ok: true })
  t.end()
})

test('revoked tokens are forgotten when the revocation ends, and a ban is not', (t) => {
  const node = new SingleNode()
  revoke(node, 'ann')
  revoke(node, 'eve', 'ban')
  node.ms += dayMs
  node.pass(1000)
  t.strictSame([...node.engine.revocations.all().map(({ user }) => user)], ['eve'])
  t.end()
})

test("a user's id is forgotten a year after the ban has expired or was lifted", (t) => {
  const node = new SingleNode()
  const { endedBanMs, maxDurationMs } = revocationLimits
  const banUntil = (user: string, untilMs: number) =>
    node.publish(toMessage({ kind: 'ban', user, tenant: 'main', atMs: node.now.wall, untilMs }))
  const usersAfter = (ms: number): string[] => {
    node.ms += ms
    node.pass(1000)
    return [...node.engine.revocations.all().map(({ user }) => user)].sort()
  }
  for (const user of ['forever', 'lifted', 'shortened']) banUntil(user, node.now.wall + maxDurationMs)
  banUntil('lifted', 0)
  banUntil('shortened', node.now.wall + 2 * endedBanMs)

  t.strictSame(usersAfter(endedBanMs - 60_000), ['forever', 'lifted', 'shortened'])
  t.strictSame(usersAfter(60_000), ['forever', 'shortened'])
  t.strictSame(usersAfter(2 * endedBanMs - 60_000), ['forever', 'shortened'])
  t.strictSame(usersAfter(60_000), ['forever'])
  t.end()
})

const ban = { kind: 'ban', user: 'ann', tenant: 'main', atMs: 100, untilMs: 9e12 } as const

test('a node has a revocation if it has exactly that one, or a later one of its kind and tenant', (t) => {
  const node = new SingleNode()
  const { revocations } = node.engine
  node.publish(toMessage(ban))
  for (const same of [{}, { atMs: 99, untilMs: 0 }]) t.equal(revocations.has({ ...ban, ...same }), true)
  for (const other of [{ atMs: 101 }, { untilMs: 0 }, { tenant: 'other' }, { kind: 'tokens' }] as const)
    t.equal(revocations.has({ ...ban, ...other }), false, JSON.stringify(other))
  t.end()
})

test("a user's connections are checked after a new revocation, but not after a repeat or its end", (t) => {
  const node = new SingleNode()
  const { changed } = node.engine.revocations
  const revocation = toMessage({ ...ban, kind: 'tokens', untilMs: dayMs })
  node.publish(revocation)
  t.equal(changed.delete('ann'), true)
  node.publish(revocation)
  node.ms += dayMs
  node.pass(1000)
  t.equal(changed.size, 0)
  t.end()
})

test('a revocation applies to its own tenant or to all, and an earlier lift does not end it', (t) => {
  const node = new SingleNode()
  const findIn = (wanted: string) => node.engine.revocations.find('ann', (tenant) => tenant === wanted, {}, 200)?.kind
  node.publish([toMessage({ ...ban, atMs: 99, untilMs: 0 }), toMessage({ ...ban, kind: 'tokens' })])
  t.strictSame(['main', 'other'].map(findIn), ['tokens', undefined])
  node.publish(toMessage({ ...ban, tenant: '*' }))
  t.strictSame(['main', 'other'].map(findIn), ['ban', 'ban'])
  t.end()
})
