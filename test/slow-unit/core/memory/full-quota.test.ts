// A user who fills a quota does not get the requests of others refused.
import { test } from 'tap'
import type { Pattern } from '../../../../src/core/channels/channel.js'
import { patternName } from '../../../../src/core/channels/names.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { maintenanceLimits } from '../../../../src/core/retention/channel-registry.js'
import type { Channels } from '../../../../src/core/retention/channels.js'
import type { Subscriber } from '../../../../src/core/step.js'
import { message, SingleNode } from '../../../support/single-node.js'

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i)

/** Publishes with the token of `user`, and returns the limit that refused it, if any. */
const publishAs = (node: SingleNode, user: string, channel: string, text: unknown = 1): string | undefined => {
  node.effects = []
  const outcome = node.publish(message(channel, text, { publisher: user }), { principal: user })
  return outcome?.ok ? undefined : outcome?.limit
}

/** Publishes to `count` new channels while time passes, and returns how many of the publishes were refused. */
const countRefused = (node: SingleNode, user: string, count: number, nameOf: (i: number) => string): number =>
  range(count).filter((i) => {
    node.pass(1)
    return publishAs(node, user, nameOf(i))
  }).length

const values = { channelRetention: ['v:*=newest:1d'], retentionBytes: 1_000_000 }

const fillValues = (node: SingleNode, user: string): number => {
  let count = 0
  while (!publishAs(node, user, `v:${user}:${count}`)) count++
  return count
}

test('a user who has filled the last values leaves space for a backend that holds many, too', (t) => {
  const node = new SingleNode(values)
  t.equal(
    countRefused(node, 'backend', 80, (i) => `v:${i}`),
    0,
  )
  const count = fillValues(node, 'eve')
  t.ok(fillValues(node, 'backend') > 60, 'the backend can nearly double its values')
  t.equal(publishAs(node, 'eve', `v:eve:${count}`), 'last_values')
  t.ok(fillValues(node, 'ann') > 5, 'a light user still has space')
  t.end()
})

test('a refusal names exactly the values of a batch that do not fit, and stores nothing', (t) => {
  const node = new SingleNode(values)
  fillValues(node, 'eve')
  const batchOf = (...channels: string[]) => channels.map((channel) => message(channel, 2, { publisher: 'eve' }))
  const before = node.gauge('retained_messages')
  const outcome = node.publish(batchOf('a', 'b', 'v:new', 'v:eve:0', 'c', 'v:newer'))
  t.match(outcome, { ok: false, unknown: false, code: 'quota_exceeded', limit: 'last_values' })
  t.strictSame(
    outcome?.errors?.map(({ index }) => index),
    [2, 5],
  )
  t.equal(node.gauge('retained_messages'), before)
  const empty = new SingleNode({ ...values, retentionBytes: 10_000 })
  const mixed = [1, 'x'.repeat(9000), 1].map((text, i) => message(`v:${i}`, text))
  t.strictSame(
    empty.publish(mixed)?.errors?.map(({ index }) => index),
    [1],
    'a small value fits behind a large one',
  )
  t.end()
})

test('the usage of the last values rises to 1 when the first refusal comes', (t) => {
  const node = new SingleNode(values)
  t.equal(node.gauge('last_values_usage'), 0)
  const count = fillValues(node, 'eve')
  t.equal(node.gauge('last_values_usage'), 1)
  const half = new SingleNode(values)
  countRefused(half, 'eve', count >> 1, (i) => `v:eve:${i}`)
  t.equal(half.gauge('last_values_usage'), 0.5)
  t.end()
})

const maxMemory = 2 ** 21
/** The number of channels that fit into a tenant's share of the memory. */
const maxChannels = Math.floor((maxMemory * 0.75 * 0.9) / costs.channel)

for (const readerShare of [0.3, 0.47, 0.7])
  test(`a reader with ${readerShare} of the memory does not get a backend's publishes refused`, (t) => {
    const node = new SingleNode({ maxMemory })
    for (const poll of range(Math.floor((readerShare * maxChannels) / 110)))
      node.poll(
        'now',
        range(100).map((i) => `${poll}:${i}`),
        { subscriber: { principal: 'eve' } },
      )
    t.equal(
      countRefused(node, 'backend', maxChannels, (i) => `inbox:${i}`),
      0,
    )
    t.equal(node.poll('now', ['mine'], { subscriber: { principal: 'ann' } }).refusal, undefined)
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

/** Returns a node where light users wait on the fraction `readerShare` of the memory, and a backend has its inboxes. */
const startCrowded = (readerShare: number, backendShare: number): SingleNode => {
  const node = new SingleNode({ maxMemory })
  for (const user of range(Math.floor((readerShare * maxChannels) / 14))) {
    const channels = range(10).map((i) => `${user}:${i}`)
    node.poll('now', channels, { subscriber: { principal: `user ${user}` } })
  }
  for (const i of range(Math.floor(backendShare * maxChannels))) publishAs(node, 'backend', `inbox:${i}`)
  return node
}

/** Publishes without giving eviction any time, and returns the fraction of the memory that is used at the refusal. */
const flood = (node: SingleNode, user: string): number => {
  for (let i = 0; !publishAs(node, user, `${user}:${i}`);) i++
  return (node.engine.channels[0] as Channels).usage.memory.used / (maxChannels * costs.channel)
}

test('only the publisher that eviction will pick may use the reserve, and only while eviction keeps up', (t) => {
  const node = startCrowded(0.45, 0.27)
  t.ok(flood(node, 'eve') < 0.83, 'another publisher')
  const usedShare = flood(node, 'backend')
  t.ok(usedShare > 0.9 && usedShare < 0.96, `${usedShare}`)
  t.equal(publishAs(node, 'ann', 'mine'), undefined)
  const { eviction } = (startCrowded(0.45, 0.27).engine.channels[0] as Channels).usage
  const makesSpaceIn = (tenant: string): boolean => eviction.willFreeSpace(tenant, 'backend', 1)
  t.strictSame(['main', 'other'].map(makesSpaceIn), [true, false])
  t.ok(flood(startCrowded(0.6, 0), 'backend') < 0.8, 'a publisher that is too small to be evicted')
  t.ok(flood(startCrowded(0, 0), 'backend') < 0.8, 'a publisher that eviction should have limited long ago')
  t.end()
})

for (const readers of [2, 5])
  test(`${readers} readers of the same patterns are displaced before others are refused`, (t) => {
    const node = new SingleNode({ maxMemory })
    const patterns = range(maintenanceLimits.overlappingPatterns).map((i) =>
      patternName(`job:${'*'.repeat(1 + (i % 8))}:${'*'.repeat(1 + (i >> 3))}`),
    )
    const subscribers = range(readers).map((i): Subscriber => ({ principal: `reader ${i}` }))
    const bystander = node.poll('now', ['news'], { subscriber: { principal: 'bo' }, isPush: true }).subscriber
    const refused = range(500).filter((i) => {
      // The readers reconnect as soon as they are displaced.
      for (const subscriber of subscribers)
        if (!subscriber.subscription) node.poll('now', patterns, { subscriber, isPush: true })
      node.pass(1)
      return publishAs(node, 'backend', `job:${i}:progress`)
    })
    t.strictSame(refused.length, 0)
    t.equal(node.poll('now', ['mine'], { subscriber: { principal: 'ann' } }).refusal, undefined)
    t.ok(bystander.subscription, 'a light user stays')
    t.ok(node.gauge('memory_bytes') < maxMemory)
    t.strictSame(node.engine.audit(), [])
    t.end()
  })

test('a pattern that survives one reclaim can still be reclaimed after its creator has left', (t) => {
  const node = new SingleNode({ maxMemory })
  const { usage } = node.engine.channels[0] as Channels
  const patterns = [patternName('job:*')]
  const [eve] = ['eve', 'mallory'].map((principal) => node.poll('now', patterns, { subscriber: { principal } }))
  node.poll('now', [patternName('job:**')], { subscriber: { principal: 'eve' }, waitMs: 0 })
  // Move the subscription behind the unused pattern, which then pays the whole debt.
  node.step({ type: 'cancel', subscriber: eve?.subscriber ?? {} })
  const { subscriber } = node.poll('now', patterns, { subscriber: { principal: 'eve' } })
  const reclaim = (): void => {
    usage.memory.pendingReclaim = { principal: 'eve', level: usage.memory.used - 1 }
    node.step({ type: 'tick' })
  }
  reclaim()
  t.ok(
    subscriber.subscription && usage.memory.usedByPrincipal('eve') > usage.memory.usedByPrincipal('mallory'),
    'eve still pays',
  )
  node.step({ type: 'cancel', subscriber })
  reclaim()
  t.equal(usage.memory.usedByPrincipal('eve'), 0)
  t.strictSame(node.engine.audit(), [])
  t.end()
})

test('a new subscriber is charged for its share of the patterns that others have created', (t) => {
  const node = startCrowded(0, 0.3)
  const channels = node.engine.channels[0] as Channels
  const name = patternName('inbox:*')
  const subscribe = (principal: string): Subscriber =>
    node.poll('now', [name], { subscriber: { principal }, isPush: true }).subscriber
  const [, stream] = [subscribe('creator'), subscribe('stream')]
  const pattern = channels.find('main', name) as Pattern
  const checks = t.capture(channels.usage, 'check')
  const chargeOf = (subscriber: Subscriber): number => {
    channels.usage.checkPatterns(subscriber, 'main', [pattern])
    return Number(checks().at(-1)?.args[4] ?? 1) - 1
  }
  t.strictSame([{ principal: 'creator' }, stream, { principal: 'new' }].map(chargeOf), [0, 0, pattern.heapBytes / 2])
  t.end()
})
