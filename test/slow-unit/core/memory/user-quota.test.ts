// What one principal can cost: the work of a single step, and the memory that its requests leave behind.
import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { maxSubscriptionsPerPrincipal } from '../../../../src/core/memory/usage.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { maintenanceLimits } from '../../../../src/core/retention/channel-registry.js'
import type { Delivery, From, Subscribe, Subscriber } from '../../../../src/core/step.js'
import { leaveOf, stateOf } from '../../../scenarios/presence.js'
import { message, SingleNode, textsOf } from '../../../support/single-node.js'

const { maxStepWork, maxLastChannels } = coreDefaults

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

const answersOf = (node: SingleNode, subscriber: Subscriber): readonly Delivery[] =>
  node.effects.flatMap((effect) =>
    (effect.type === 'page' || effect.type === 'push') && effect.subscribers.includes(subscriber)
      ? effect.delivery
      : [],
  )

/** Reads page after page up to the present. */
const readAll = (node: SingleNode, start: From, channels: readonly string[]): unknown[] => {
  const texts: unknown[] = []
  for (let from = start; ;) {
    const { delivery } = node.poll(from, channels, { waitMs: 0 })
    node.effects = []
    texts.push(...(delivery ? textsOf(delivery) : ['refused']))
    if (!delivery?.more) return texts
    from = { cursor: delivery.cursor }
  }
}

const join = (
  node: SingleNode,
  principal: string | undefined,
  rooms: readonly string[],
  more: Partial<Subscribe> = {},
) => {
  const channels = rooms.map((room) => `presence:${room}`)
  const memberships = channels.map((channel) => ({
    channel,
    id: principal ?? 'backend',
    entry: `{"id":"${principal}"}`,
  }))
  return node.poll('now', channels, { subscriber: { principal }, memberships, waitMs: 0, ...more })
}

test('expired signals are passed in slices, and the message behind them arrives', (t) => {
  const node = new SingleNode()
  const channels = range(100).map((i) => `c${i}`)
  for (const channel of channels) node.publish(range(600).map((n) => message(channel, n, { ttlMs: 10 })))
  node.publish(message('c99', 'last'))
  node.ms += 20
  t.strictSame(readAll(node, 'earliest', channels), ['last'])
  t.ok(node.maxWork < 2.1 * maxStepWork, `${node.maxWork} in one step`)
  t.strictSame(readAll(node, { last: 1 }, channels), ['last'])
  t.ok(node.maxWork < 6.1 * maxLastChannels, `${node.maxWork} in one step with last`)
  t.end()
})

test('a new pattern finds its channels in slices, and misses none that appears meanwhile', (t) => {
  const node = new SingleNode()
  for (const batch of range(40)) node.publish(range(1000).map((i) => message(`c${batch}.${i}`, `${batch}.${i}`)))
  const subscriber = {}
  const channels = [patternName('c*9.999')]
  const poll = {
    type: 'subscribe',
    subscriber,
    tenant: 'main',
    channels,
    from: 'earliest',
    limit: 100,
    waitMs: 0,
  } as const
  t.match(node.step(poll), [{ type: 'deferred' }])
  node.publish(message('c!9.999', 'new'))
  node.resume()
  t.strictSame(answersOf(node, subscriber).flatMap(textsOf), ['9.999', '19.999', '29.999', '39.999', 'new'])
  t.ok(node.maxWork < 1.1 * maxStepWork, `${node.maxWork} in one step`)
  t.end()
})

test('a wide pattern passes the messages of others in slices', (t) => {
  const node = new SingleNode()
  node.publish(range(300).map((i) => message(`own${i}`, i)))
  const { cursor } = node.poll('now', [patternName('own*')], { waitMs: 0 })
  for (const _ of range(40)) node.publish(range(1000).map((i) => message(`other${i}`, i)))
  node.publish(message('own7', 'mine'))
  t.strictSame(readAll(node, { cursor }, [patternName('own*')]), ['mine'])
  t.ok(node.maxWork < 1.1 * maxStepWork, `${node.maxWork} in one step`)
  t.end()
})

for (const isPush of [false, true]) {
  const kind = isPush ? 'push subscriptions' : 'polls'
  const more = { limit: 1000, waitMs: 1000, ...(isPush && { isPush }) }

  test(`${kind} that each need an answer of their own are deferred, and lose nothing`, (t) => {
    const node = new SingleNode()
    const names = range(300).map((i) => `c${i}`)
    const subscribers = range(40).map((i) => node.poll('now', names.toSpliced(i, 1), more).subscriber)
    node.publish(names.map((channel, i) => message(channel, i)))
    t.ok(node.maxWork < 1.5 * maxStepWork, `${node.maxWork} in one step`)
    const deferred = subscribers.filter((each) => answersOf(node, each).length === 0)
    // Neither a timeout nor a heartbeat may move a deferred subscriber past its messages.
    node.ms += 2000
    node.step({ type: 'tick' })
    node.step({ type: 'refreshCursors', subscribers })
    t.ok(deferred.length > 0, 'within its bound', { found: deferred.length })
    t.strictSame(
      deferred.flatMap((each) => answersOf(node, each)),
      [],
    )
    node.resume()
    for (const [i, each] of subscribers.entries())
      t.strictSame(answersOf(node, each).flatMap(textsOf), range(300).toSpliced(i, 1))
    t.end()
  })

  test(`the ${kind} of one principal get a slice of a fan-out, and those of others are not deferred`, (t) => {
    const node = new SingleNode()
    const open = (principal: string): Subscriber =>
      node.poll('now', ['a'], { ...more, subscriber: { principal } }).subscriber
    const [many, others] = [range(1000).map(() => open('eve')), range(1000).map((i) => open(`user ${i}`))]
    const countServed = (all: readonly Subscriber[]): number => all.filter((each) => answersOf(node, each)[0]).length
    node.publish(message('a', 1))
    t.ok(countServed(many) <= 100, `${countServed(many)} were served`)
    t.equal(countServed(others), 1000)
    node.resume()
    t.equal(countServed(many), 1000)
    t.end()
  })
}

test('polls of many channels time out in slices', (t) => {
  const node = new SingleNode()
  for (const _ of range(50)) node.poll('now', range(1000).map(String), { waitMs: 1000 })
  node.pass(5000)
  t.equal(node.gauge('subscribers'), 0)
  t.ok(node.maxWork < 1.5 * maxStepWork, `${node.maxWork} in one step`)
  t.end()
})

test('a message on many long names is matched with patterns only once', (t) => {
  const node = new SingleNode()
  const names = range(1000).map((i) => `${i}`.padStart(250, 'x'))
  const patterns = range(31).map((i) => patternName(`x*y${i}`))
  node.publish(message(joinNames(names), 1))
  t.strictSame(readAll(node, 'earliest', [...patterns, names[7] as string]), [1])
  t.ok(node.maxWork < 1.5 * maxStepWork, `${node.maxWork} in one step`)
  t.end()
})

test('the patterns of one principal are limited, and do not block those of others', (t) => {
  const node = new SingleNode()
  const ask = (principal: string | undefined, pattern: string): string | undefined =>
    node.poll('now', [patternName(pattern)], { subscriber: { principal }, waitMs: 0 }).refusal
  const countTaken = (patterns: readonly string[]): number => patterns.filter((each) => !ask('eve', each)).length
  t.equal(countTaken(range(100).map((i) => `${'team:7:'.slice(0, i % 8)}*${i}`)), maintenanceLimits.overlappingPatterns)
  t.equal(ask('eve', 'team:7:*'), 'too_many_requests')
  t.equal(ask('bo', 'team:7:*'), undefined)
  t.equal(ask(undefined, '*:x'), undefined)
  node.pass(61_000)
  t.equal(countTaken(range(1100).map((i) => `eve:${i}:*`)), maintenanceLimits.count)
  t.end()
})

test('the rooms of one principal are limited until their leases end, and others are not affected', (t) => {
  const node = new SingleNode({ bootstrapMs: 0 })
  const rooms = range(maintenanceLimits.count).map(String)
  t.equal(join(node, 'eve', rooms).refusal, undefined)
  t.equal(join(node, 'eve', ['more']).refusal, 'too_many_requests')
  t.equal(join(node, 'eve', ['7']).refusal, undefined, 'a renewal is free')
  t.equal(join(node, 'bo', ['more']).refusal, undefined)
  node.pass(2000)
  t.match(node.poll({ last: 1 }, ['presence:more']).delivery?.messages, [{ tail: /"count":1,.*"bo"/ }])
  node.pass(122_000)
  t.equal(join(node, 'eve', ['more']).refusal, undefined)
  t.end()
})

test('a principal at its limit on rooms can still leave them, but its leaves and states are limited, too', (t) => {
  const node = new SingleNode({ bootstrapMs: 0 })
  const rooms = range(maintenanceLimits.count).map(String)
  join(node, 'eve', rooms)
  const leaves = (batch: number) => rooms.map((room) => leaveOf('eve', `s${batch}`, `presence:${room}`))
  for (const batch of range(3)) {
    t.equal(node.publish(leaves(batch), { principal: 'eve' })?.ok, true)
    // Let the write budget recover, which limits the rate and would otherwise refuse first.
    node.pass(10_000)
  }
  const refusal = node.publish(stateOf('eve', {}), { principal: 'eve' })
  t.match(refusal, { code: 'too_many_requests' })
  t.notMatch(refusal, { reason: 'too many presence changes' })
  t.equal(node.publish(stateOf('bo', {}), { principal: 'bo' })?.ok, true)
  t.end()
})

const takers: { readonly [what: string]: (node: SingleNode, principal: string, name: string) => boolean } = {
  channels: (node, principal, name) => node.publish(message(name, 1), { principal })?.ok === true,
  rooms: (node, principal, name) => !join(node, principal, [name]).refusal,
  states: (node, principal, name) =>
    node.publish(stateOf(principal, { name }, `presence:${name}`), { principal })?.ok === true,
  patterns: (node, principal, name) =>
    !node.poll('now', [patternName(`${name}:*`)], { subscriber: { principal } }).refusal,
  polls: (node, principal, name) => !node.poll('now', [name], { subscriber: { principal } }).refusal,
}

for (const [what, take] of Object.entries(takers))
  test(`${what} of one principal leave memory for others, also under many names, and are all released`, (t) => {
    const node = new SingleNode({ maxMemory: 2 ** 21, retentionMs: 1000 })
    // Each further node or worker knows the same user as a principal of its own.
    for (const process of range(10))
      for (let i = 0; take(node, `eve ${process}`, `${process}.${i}`); i++) node.effects = []
    for (const [other, takeOther] of Object.entries(takers)) t.ok(takeOther(node, `user of ${other}`, other), other)
    node.pass(200_000)
    t.equal(node.gauge('memory_bytes'), 0)
    t.end()
  })

test('one principal leaves channels for the others', (t) => {
  const node = new SingleNode({ maxChannels: 100 })
  let count = 0
  for (; node.publish(message(`c${count}`, 1), { principal: 'eve' })?.ok; count++) node.effects = []
  t.match(node.effects.at(-1), { outcome: { code: 'too_many_requests', limit: 'user_quota' } })
  t.equal(node.publish(message('mine', 1), { principal: 'bo' })?.ok, true)
  t.end()
})

test('a principal gains no memory by further tenants, or by patterns that match many channels', (t) => {
  const node = new SingleNode({ maxMemory: 2 ** 24 })
  for (const tenant of ['main', 'a', 'b', 'c'])
    for (let i = 0; node.publish(message(`c${i}`, 1, { tenant }), { principal: 'eve' })?.ok; i++) node.effects = []
  for (const i of range(64))
    node.poll('now', [patternName(`*${'*'.repeat(i)}`)], { subscriber: { principal: 'eve 2' } })
  t.equal(node.poll('now', ['mine'], { subscriber: { principal: 'bo' } }).refusal, undefined)
  t.equal(node.publish(message('mine', 1), { principal: 'bo' })?.ok, true)
  t.end()
})

test('a wide pattern fits beside any number of narrow ones', (t) => {
  const node = new SingleNode()
  const patterns = [...range(100).map((i) => `doc:${i}:*`), 'doc:*:title', '*']
  const refusals = patterns.map(
    (each) => node.poll('now', [patternName(each)], { subscriber: { principal: 'bo' } }).refusal,
  )
  t.strictSame(refusals.filter(Boolean), [])
  t.end()
})

test('the subscriptions of one principal are limited', (t) => {
  const node = new SingleNode()
  const channels = range(1000).map(String)
  const ask = (principal: string): string | undefined =>
    node.poll('now', channels, { subscriber: { principal } }).refusal
  t.strictSame(
    range(maxSubscriptionsPerPrincipal / 1000).filter(() => ask('eve')),
    [],
  )
  t.equal(ask('eve'), 'too_many_requests')
  t.equal(ask('bo'), undefined)
  t.end()
})

test('ordinary users are refused only when the memory is full, as if there were no budgets', (t) => {
  const node = new SingleNode({ maxMemory: 2 ** 25 })
  let refusal: string | undefined
  for (let user = 0; !refusal; user++, node.effects = []) {
    const principal = `user ${user}`
    for (const i of range(20))
      refusal ??= node.poll('now', [`${user}:${i}`], { subscriber: { principal }, isPush: true }).refusal
    refusal ??= join(
      node,
      principal,
      range(5).map((i) => `${user}:${i}`),
    ).refusal
  }
  t.equal(refusal, 'overloaded')
  t.end()
})
