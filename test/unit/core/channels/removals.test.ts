// Which credentials and channels a removal covers, which of two records wins, and when members leave their rooms.
import { test } from 'tap'
import { Glob } from '../../../../src/core/channels/glob.js'
import { patternName } from '../../../../src/core/channels/names.js'
import {
  bucketOf,
  type Credential,
  computeRetryMs,
  type Revocation,
  revocationLimits,
  toMessage,
} from '../../../../src/core/channels/revocations.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { listOf, membership, room } from '../../../scenarios/presence.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { fc } from '../../../support/seed.js'
import { SingleNode } from '../../../support/single-node.js'

const limits = { lifetimeMs: 600_000, leewayMs: 10_000 }

const remove = (node: SingleNode, target: string | undefined, tenant = 'main', wallMs = node.now.wall): Revocation => {
  const removal = node.engine.revocations.create({ tenant, user: 'ann', target }, wallMs, limits)
  node.publish(toMessage(removal))
  return removal
}

const isCovered = (node: SingleNode | ScriptedNode, channel: string, credential: Credential = {}): boolean =>
  node.engine.revocations.findForChannel('ann', 'main', channel, credential, node.now.wall) !== undefined

test('a name removes its subchannels and their rooms, in its own tenant or in all', (t) => {
  const node = new SingleNode()
  remove(node, 'doc:7')
  remove(node, 'doc:8', 'other')
  remove(node, 'presence:lobby')
  remove(node, patternName('team-1*'), '*')
  const removed = ['doc:7', 'doc:7:a:b', 'presence:doc:7', 'presence:doc:7:a', 'presence:lobby', 'presence:team-12']
  const others = ['doc', 'doc:70', 'doc:8', 'x:doc:7', 'lobby', 'team-', 'team-2', 'presence:doc:70']
  t.strictSame(
    [...removed, 'team-1', ...others].filter((name) => isCovered(node, name)),
    [...removed, 'team-1'],
  )
  t.end()
})

test('a requested pattern is covered exactly if it can match a removed channel', async (t) => {
  const text = (parts: readonly string[]) =>
    fc.array(fc.constantFrom(...parts), { minLength: 1, maxLength: 3 }).map((chosen) => chosen.join(''))
  const names = text(['a', ':', 'presence:'])
  const targets = fc.oneof(
    names,
    names.map((name) => patternName(`${name}*`)),
  )
  await fc.assert(
    fc.property(targets, text(['a', 'b', ':', '*', 'presence:']), (target, pattern) => {
      const node = new SingleNode()
      remove(node, target)
      // If the pattern can match a removed channel, it matches one that consists of these parts.
      const base = target.replace(/^\p{Cc}|\*$/gu, '')
      const ends = ['', pattern.replaceAll('*', ''), `:${pattern.replaceAll('*', '')}`]
      const witnesses = ['', 'presence:'].flatMap((start) => ends.map((end) => start + base + end))
      const matches = (name: string): boolean => new Glob(pattern).matches(name) && isCovered(node, name)
      return isCovered(node, patternName(pattern)) === [...witnesses, pattern.replaceAll('*', '')].some(matches)
    }),
    { numRuns: 500 },
  )
  t.pass()
})

test('thousands of removals leave a pattern alone, unless too many of them lie beneath it', (t) => {
  const node = new SingleNode()
  const { revocations } = node.engine
  const create = (i: number) =>
    revocations.create({ tenant: 'main', user: 'ann', target: `doc:${i}` }, node.now.wall, limits)
  node.publish(Array.from({ length: revocationLimits.maxCompared }, (_, i) => toMessage(create(i))))
  const token = { issuedMs: node.now.wall + 2000 }
  const { atMs } = remove(node, 'team:1', 'main', node.now.wall + 5000)
  const listCovered = () => ['news:*', 'doc:*', 'team:*'].filter((name) => isCovered(node, patternName(name), token))
  t.strictSame(listCovered(), ['team:*'])
  remove(node, 'doc:one more')
  t.strictSame(listCovered(), ['doc:*', 'team:*'])
  t.equal(isCovered(node, patternName('doc:*'), { issuedMs: atMs + 1001 }), false)
  t.end()
})

test('users who share a bucket do not share their revocations, also if one name begins with the other', (t) => {
  const node = new SingleNode()
  const { revocations } = node.engine
  let number = 0
  while (bucketOf(`ann${number}`) !== bucketOf('ann')) number++
  const neighbour = `ann${number}`
  for (const target of [undefined, 'a', patternName('*')])
    node.publish(toMessage(revocations.create({ tenant: 'main', user: neighbour, target }, node.now.wall, limits)))
  t.strictSame(
    [revocations.hasUser('ann'), revocations.versionOf('ann'), revocations.hasUser(neighbour)],
    [false, 0, true],
  )
  remove(node, 'b')
  t.strictSame(
    ['a', 'b', patternName('a*')].filter((name) => isCovered(node, name)),
    ['b'],
  )
  t.strictSame([revocations.listWhole('ann'), revocations.versionOf('ann')], [[], revocations.version])
  t.end()
})

test('the table agrees with a list while removals with long and non-ASCII names are replaced and expire', (t) => {
  const node = new SingleNode()
  const { revocations } = node.engine
  const targetOf = (i: number): string => `${['ü', '😀', '～', 'x'][i % 4]}:${i}:${'x'.repeat(8000)}`
  const create = (i: number): Revocation => {
    // Every fourth removal outlives the others, so the arena of names must be compacted.
    const lifetimeMs = i % 4 === 0 ? 600_000 : 10_000
    return revocations.create({ tenant: 'main', user: 'ann', target: targetOf(i) }, node.now.wall, {
      lifetimeMs,
      leewayMs: 0,
    })
  }
  const numbers = Array.from({ length: 1200 }, (_, i) => i)
  for (const i of [...numbers, ...numbers.slice(0, 100)]) node.publish(toMessage(create(i)))
  t.equal(revocations.count, numbers.length)

  const interrupted = revocations.all()
  interrupted.next()
  node.pass(30_000)
  const left = numbers.filter((i) => i % 4 === 0)
  t.strictSame(
    numbers.filter((i) => isCovered(node, targetOf(i))),
    left,
  )
  t.ok(
    interrupted.every(({ target }) => target?.startsWith('ü')),
    'a listing skips what has expired meanwhile',
  )
  node.ms += 600_000
  node.pass(10_000)
  t.strictSame([revocations.count, revocations.nameBytes, revocations.quota.used], [0, 0, 0])
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('removals take no memory from users, but count towards that of the node', (t) => {
  const node = new SingleNode({ maxMemory: 2 ** 22 })
  const capacity = node.gauge('capacity_memory')
  for (let i = 0; i < 1000; i++) remove(node, `doc:${i}`)
  t.strictSame([node.engine.revocations.count, node.gauge('capacity_memory')], [1000, capacity])
  t.equal(node.engine.measureMemory().clientBytes, 1000 * costs.revocation + node.engine.revocations.nameBytes)
  t.ok(node.engine.revocations.nameBytes > 1000 * 'ann main doc:0'.length)
  t.end()
})

test('a caller whose removals have filled its quota can still ban', (t) => {
  const node = new SingleNode({ maxMemory: 100 / revocationLimits.perByte, maxTenantShare: 100 })
  for (let i = 0; i < 100; i++) remove(node, `doc:${i}`)
  t.strictSame([node.engine.revocations.count, node.gauge('revocations_usage')], [95, 1])
  const ban = (user: string) => {
    const tokens = node.engine.revocations.create({ tenant: 'main', user }, node.now.wall, limits)
    return node.publish([tokens, { ...tokens, kind: 'ban' } as const].map(toMessage))?.ok
  }
  t.strictSame(['eve', 'mallory', 'one too many'].map(ban), [true, true, false])
  t.end()
})

test('a removal covers tokens up to a second later, and sessions whose check began before it arrived', (t) => {
  const node = new SingleNode()
  const { revocations } = node.engine
  const before = { checkedVersion: revocations.version }
  const removal = remove(node, 'a', 'main', node.now.wall + 123)
  const after = { checkedVersion: revocations.version }
  remove(node, 'b', 'main', node.now.wall + 60_000)
  const tokens = [-60_000, 400, 1000, 1000.5].map((ms) => ({ issuedMs: removal.atMs + ms }))
  t.strictSame(
    [...tokens, {}, before, after].map((each) => isCovered(node, 'a', each)),
    [true, true, true, false, true, true, false],
  )
  t.strictSame(
    [...tokens.slice(0, 3), {}, before].map((each) => computeRetryMs(removal, each)),
    [2000, 600, 50, undefined, 50],
  )
  t.end()
})

test('a removal ends when the last token that it covers has expired', (t) => {
  const node = new SingleNode()
  remove(node, 'a')
  node.ms += 1000 + limits.lifetimeMs + limits.leewayMs - 1000
  node.pass(900)
  t.equal(isCovered(node, 'a'), true)
  node.pass(1100)
  t.strictSame([node.engine.revocations.count, node.engine.revocations.quota.used], [0, 0])
  t.end()
})

test('a repeat with a slow clock or a shorter lifetime covers no less', (t) => {
  const node = new SingleNode()
  const first = remove(node, 'a')
  const shorter = { lifetimeMs: 1000, leewayMs: 0 }
  const second = node.engine.revocations.create(first, first.atMs - 60_000, shorter)
  t.match(second, { atMs: first.atMs + 1, untilMs: first.untilMs })
  t.end()
})

test('of two concurrent removals, the one with the later time stays, also at a node that joins', (t) => {
  const net = new ScriptedNetwork()
  const [a, b] = net.start(['a', 'b']) as [ScriptedNode, ScriptedNode]
  const { wall } = net.now
  const removalAt = (atMs: number) =>
    toMessage({ kind: 'tokens', tenant: 'main', user: 'ann', target: 'x', atMs, untilMs: atMs + 600_000 })
  a.publish(removalAt(wall))
  net.pass(1)
  b.publish(removalAt(wall - 5000))
  net.pass(100)
  const c = net.add('c', { founder: false })
  net.link(a, c)
  net.until(() => c.engine.ready)
  for (const node of [a, b, c])
    t.strictSame([isCovered(node, 'x', { issuedMs: wall + 1000 }), node.engine.revocations.count], [true, 1], node.name)

  const { lastValues } = a.engine.channels[0] ?? {}
  const longAgo = { time: 1, seq: 1, origin: { id: a.id } }
  t.equal(lastValues?.lacks(removalAt(wall + 1), longAgo), true, 'a state file restores a later one')
  t.end()
})

test('a member whose clock is behind dates removals by that of the majority, and a fast clock misleads nobody', (t) => {
  for (const aheadMs of [-5000, 5000]) {
    const net = new ScriptedNetwork()
    const [a, b] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode]
    a.aheadMs = aheadMs
    net.pass(1000)
    const errorsInSeconds = [a, b].map(({ engine }) => Math.round(((engine.checkedWallMs ?? 0) - net.now.wall) / 1000))
    t.same(errorsInSeconds, [Math.max(0, aheadMs / 1000), 0])
  }
  t.end()
})

test('a removal with long names counts several times towards the quota', (t) => {
  const node = new SingleNode()
  remove(node, 'x'.repeat(revocationLimits.charactersPerCount))
  t.equal(node.engine.revocations.quota.used, 2)
  t.end()
})

for (const isConnected of [true, false])
  test(`a removed member leaves without the grace period, ${isConnected ? 'if connected' : 'between two polls'}`, (t) => {
    const node = new SingleNode({ bootstrapMs: 0 })
    const join = (id: string) =>
      node.poll('now', [room], {
        waitMs: isConnected ? 60_000 : 0,
        ...(isConnected && { isPush: true }),
        memberships: [membership(id)],
      })
    const listed = () => listOf(node)?.members?.map(({ id }) => id)
    // A node that has just started keeps all members listed for the grace period.
    node.pass(30_000)
    const { subscriber } = join('ann')
    join('bob')
    node.pass(2000)
    remove(node, 'elsewhere')
    node.pass(2000)
    t.strictSame(listed(), ['ann', 'bob'])

    remove(node, room.slice('presence:'.length))
    if (isConnected) node.step({ type: 'cancel', subscriber })
    node.pass(1500)
    t.strictSame(listed(), ['bob'])
    join('ann')
    node.pass(2000)
    t.strictSame(listed(), ['ann', 'bob'], 'the same session may join again')
    t.end()
  })
