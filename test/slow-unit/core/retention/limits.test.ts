import { test } from 'tap'
import { sizeOf } from '../../../../src/core/log/block.js'
import { formatCursor } from '../../../../src/core/log/cursor.js'
import type { From } from '../../../../src/core/step.js'
import { compare } from '../../../support/compare.js'
import { message, nodeId, SingleNode, textsOf } from '../../../support/single-node.js'

const limitOf = (outcome: ReturnType<SingleNode['publish']>): string | undefined =>
  outcome && !outcome.ok ? outcome.limit : undefined

const failure = (outcome: ReturnType<SingleNode['publish']>): string | undefined =>
  outcome && !outcome.ok ? `${outcome.code} ${outcome.unknown}` : undefined

test('retentionCount evicts the oldest messages, and subscribers that missed them get a gap', (t) => {
  const node = new SingleNode({ retentionCount: 3 })
  const start = node.poll('now', ['a'], { waitMs: 0 }).cursor
  for (let i = 1; i <= 5; i++) node.publish(message('a', i))
  const asked = node.poll({ cursor: start }, ['a'], { waitMs: 0 })
  t.strictSame(asked.texts, [3, 4, 5])
  t.equal(asked.delivery?.gap?.reason, 'evicted')
  t.equal(asked.delivery?.gap?.oldest, asked.delivery?.messages[0]?.id)
  t.equal(node.poll({ cursor: asked.cursor }, ['a'], { waitMs: 0 }).delivery?.gap, undefined)
  t.equal(node.gauge('retained_messages'), 3)
  t.end()
})

test('retentionMs evicts old messages', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const start = node.poll('now', ['a'], { waitMs: 0 }).cursor
  node.publish(message('a', 1))
  node.pass(1500)
  t.equal(node.gauge('retained_messages'), 0)
  t.equal(node.gauge('retained_bytes'), 0)
  const asked = node.poll({ cursor: start }, ['a'])
  t.equal(asked.delivery?.gap?.reason, 'evicted', 'reported immediately, also with nothing to read')
  t.equal(asked.delivery?.gap?.oldest, undefined)
  node.pass(10_000)
  t.equal(node.gauge('channels'), 0, 'and the channel with it')
  t.equal(node.poll({ cursor: start }, ['a'], { waitMs: 0 }).delivery?.gap?.reason, 'evicted', 'which is still told')
  t.end()
})

test('retentionBytes evicts the oldest messages of all channels', (t) => {
  const each = sizeOf(message('a', 1))
  const node = new SingleNode({ retentionBytes: 4 * each })
  for (let i = 1; i <= 6; i++) node.publish(message(i % 2 ? 'a' : 'b', i))
  t.strictSame(node.poll('earliest', ['a', 'b'], { waitMs: 0 }).texts, [3, 4, 5, 6])
  compare(t, node.gauge('retained_bytes'), '<=', 4 * each)
  t.end()
})

test('a single node refuses a message that exceeds maxUnacknowledgedBytes, and stores nothing', (t) => {
  const node = new SingleNode({ maxUnacknowledgedBytes: 100 })
  t.equal(failure(node.publish(message('a', 1))), 'overloaded false')
  t.equal(limitOf(node.publish(message('a', 1))), 'unacknowledged_bytes')
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0 }).texts, [])
  t.end()
})

test('maxSubscribers limits waiting subscribers, but not polls that do not wait', (t) => {
  const node = new SingleNode({ maxSubscribers: 2 })
  const first = node.poll('now', ['a'])
  node.poll('now', ['b'])
  t.equal(node.poll('now', ['a']).refusal, 'overloaded')
  t.equal(node.poll('now', ['a'], { waitMs: 0 }).refusal, undefined, 'who does not wait is answered')
  node.step({ type: 'cancel', subscriber: first.subscriber })
  t.equal(node.poll('now', ['a']).refusal, undefined)
  t.end()
})

test('maxSubscriptions counts each subscriber once for each of its channels', (t) => {
  const node = new SingleNode({ maxSubscriptions: 4 })
  const poll = node.poll('now', ['a', 'b'])
  const stream = node.poll('now', ['a', 'c'], { isPush: true })
  t.equal(node.gauge('subscriptions'), 4)
  for (const more of [{}, { isPush: true }] as const) {
    const refused = node.poll('now', ['a'], more).subscriber
    t.match(node.effects.at(-1), { type: 'refuse', subscriber: refused, code: 'overloaded', limit: 'subscriptions' })
  }
  for (const { subscriber } of [poll, stream]) node.step({ type: 'cancel', subscriber })
  t.equal(node.gauge('subscriptions'), 0)
  t.end()
})

test('a subscriber that returns to an idle channel and opens new ones receives messages on all of them', (t) => {
  for (const names of [
    ['a', 'b', 'c', 'd'],
    ['d', 'c', 'b', 'a'],
  ]) {
    const node = new SingleNode()
    const idle = node.poll('now', ['a', 'b'])
    node.step({ type: 'cancel', subscriber: idle.subscriber })
    const polls = [node.poll('now', names), node.poll('now', names, { isPush: true })]
    for (const name of names) node.publish(message(name, name))
    t.strictSame(polls[0]?.texts, [names[0]])
    const pushed = node.effects.flatMap((effect) => (effect.type === 'push' ? textsOf(effect.delivery) : []))
    t.strictSame(pushed, names)
  }
  t.end()
})

test('maxTenantShare makes each tenant leave capacity for the next', (t) => {
  const node = new SingleNode({ maxChannels: 100, maxSubscriptions: 100, maxSubscribers: 100, maxTenantShare: 90 })
  const publish = (tenant: string, i: number): boolean => node.publish({ ...message(`c${i}`, i), tenant })?.ok === true
  const poll = (tenant: string, i: number): boolean => node.poll('now', [`w${i}`], { tenant }).refusal === undefined
  const taken = (tenant: string, take: (tenant: string, i: number) => boolean): number =>
    Array.from({ length: 100 }, (_, i) => take(tenant, i)).filter(Boolean).length
  for (const take of [publish, poll]) {
    t.equal(taken('one', take), 90)
    t.equal(taken('two', take), 9)
    t.equal(taken('three', take), 1)
  }
  t.end()
})

test('maxMemory refuses new channels by the name of the limit, and all memory is released later', (t) => {
  const node = new SingleNode({ maxMemory: 200_000, retentionMs: 1000 })
  const takers = [
    (i: number) => node.publish(message(`c${i}`, i)),
    (i: number) => node.poll('now', [`r${i}`]),
    (i: number) => node.poll('now', [`s${i}`], { isPush: true }),
  ]
  node.publish(message('a', 1))
  for (const take of takers) {
    for (let i = 0; i < 1000; i++) take(i)
    t.equal(limitOf(node.publish([1, 2, 3, 4].map((i) => message(`new${i}`, 1)))), 'memory')
    const waiting = node.poll('earliest', ['a'], { waitMs: 0 }).texts.length
    t.equal(limitOf(node.publish(message('a', 1))), undefined, 'what is there goes on')
    t.equal(node.poll('earliest', ['a'], { waitMs: 0 }).texts.length, Math.min(100, waiting + 1))
    for (const effect of node.effects)
      if ('subscriber' in effect) node.step({ type: 'cancel', subscriber: effect.subscriber })
    node.effects = []
    node.pass(120_000)
    t.equal(node.gauge('memory_bytes'), 0)
    node.publish(message('a', 1))
  }
  t.end()
})

test('neither one tenant nor one user can take all of maxMemory', (t) => {
  const node = new SingleNode({ maxMemory: 2_000_000 })
  for (let i = 0; i < 2000; i++) node.publish({ ...message(`c${i}`, i), tenant: 'greedy' })
  const publish = (tenant: string): string | undefined => limitOf(node.publish({ ...message('new', 1), tenant }))
  t.strictSame(['greedy', 'modest'].map(publish), ['memory', undefined])
  node.pass(2_000_000)
  const poll = (user: string): string | undefined => {
    const terms = { tenant: 'main', channels: ['a'], from: 'now', limit: 1, waitMs: 1000 } as const
    const [effect] = node.step({ type: 'subscribe', subscriber: { principal: user }, ...terms })
    return effect?.type === 'refuse' ? effect.limit : undefined
  }
  while (poll('greedy') === undefined);
  t.strictSame(['greedy', 'modest'].map(poll), ['user_quota', undefined])
  t.end()
})

test('the cursors and request heads of waiting subscribers count towards maxMemory', (t) => {
  const node = new SingleNode({ maxMemory: 100_000 })
  const origins = Array.from({ length: 200 }, (_, i) => nodeId(i))
  // Only a cursor that is ahead in this node's history keeps its unknown origins.
  const cursor = formatCursor({ time: 5, origins: [...origins, node.engine.id].sort(), seqs: Array(201).fill(1) })
  const polls = Array.from({ length: 10 }, () => node.poll({ cursor }, ['a']))
  t.equal(polls.filter(({ refusal }) => refusal === undefined).length, 3)
  for (const { subscriber } of polls) node.step({ type: 'cancel', subscriber })
  const subscriber = { headBytes: 16_000 }
  node.step({ type: 'subscribe', subscriber, tenant: 'main', channels: ['a'], from: 'now', limit: 1, waitMs: 1000 })
  compare(t, node.gauge('memory_bytes'), '>', 16_000)
  node.pass(120_000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('maxTenantShare allows a batch no more channels than single messages', (t) => {
  const node = new SingleNode({ maxChannels: 100, maxTenantShare: 90 })
  const batch = (count: number): string | undefined =>
    limitOf(node.publish(Array.from({ length: count }, (_, i) => message(`c${i}`, i))))
  t.strictSame([91, 90].map(batch), ['channels', undefined])
  t.equal(
    limitOf(node.publish(Array.from({ length: 20 }, (_, i) => ({ ...message('new', i), tenant: 'b' })))),
    undefined,
  )
  t.end()
})

test('maxChannels refuses publishes to new channels, and does not count channels that only have subscribers', (t) => {
  const node = new SingleNode({ maxChannels: 2 })
  node.publish([message('a', 1), message('b', 2)])
  t.equal(failure(node.publish(message('c', 3))), 'overloaded false')
  t.equal(limitOf(node.publish(message('c', 3))), 'channels')
  t.equal(failure(node.publish(message('a', 3))), undefined)
  const subscriber = node.poll('now', ['c', 'd'])
  t.equal(subscriber.refusal, undefined, 'to wait takes no channel from those who publish')
  t.equal(node.gauge('channels'), 2)
  t.equal(limitOf(node.publish(message('c', 3))), 'channels')
  t.end()
})

test('a cursor beyond maxCursorOrigins is refused, but a Tryton client starts again', (t) => {
  const node = new SingleNode({ maxCursorOrigins: 1 })
  node.publish(message('a', 1))
  const of = (count: number): string => {
    const origins = [1, 2].slice(0, count).map(nodeId)
    return formatCursor({ time: 5, origins, seqs: origins.map(() => 1) })
  }
  t.equal(node.poll({ cursor: of(1) }, ['a'], { waitMs: 0 }).refusal, undefined)
  t.equal(node.poll({ cursor: of(2) }, ['a'], { waitMs: 0 }).refusal, 'bad_cursor')
  const tryton = node.poll({ cursor: of(2) }, ['a'], { waitMs: 0, lenientMs: 5000 })
  t.strictSame(tryton.texts, [1], 'Tryton clients start anew instead')
  t.end()
})

test('a cursor that has been used with many clusters names only the last one', (t) => {
  let cursor = ''
  for (let i = 0; i < 40; i++) {
    const node = new SingleNode({ name: `cluster ${i}`, maxCursorOrigins: 8 }, 1000 + 60_000 * i)
    node.publish(message('a', i))
    const asked = node.poll(cursor === '' ? 'earliest' : { cursor }, ['a'], { waitMs: 0 })
    t.strictSame(asked.texts, [i])
    cursor = asked.cursor
  }
  t.equal(cursor.split('.').length, 3 + 1, 'version, time and check sum, and one origin')
  t.end()
})

test('a cursor with too many unknown origins gets one gap, and then continues', (t) => {
  const node = new SingleNode({ maxCursorOrigins: 2 })
  node.publish(message('a', 1))
  const news = [5, 6].map((number) => nodeId(number))
  const cursor = formatCursor({ time: 5, origins: news, seqs: [1, 1] })
  const asked = node.poll({ cursor }, ['a'], { waitMs: 0 })
  t.equal(asked.delivery?.gap?.reason, 'unknown_cursor')
  t.strictSame(asked.texts, [1])
  t.equal(node.poll({ cursor: asked.cursor }, ['a'], { waitMs: 0 }).refusal, undefined)
  t.end()
})

test('a cursor of a younger cluster gets exactly one gap, even if its subscriber continues meanwhile', (t) => {
  const here = new SingleNode()
  const elsewhere = new SingleNode({}, 1500)
  elsewhere.publish(message('a', 'elsewhere'))
  let { cursor } = elsewhere.poll('earliest', ['a'], { waitMs: 0 })
  const gaps: unknown[] = []
  for (let i = 0; i < 20; i++) {
    here.pass(1000)
    here.publish(message('a', i))
    const asked = here.poll({ cursor }, ['a'], { waitMs: 0 })
    t.strictSame(asked.texts, [i])
    if (asked.delivery?.gap) gaps.push(asked.delivery.gap.reason)
    cursor = asked.cursor
  }
  t.strictSame(gaps, ['unknown_cursor'], 'once')
  t.end()
})

test('maxDeliveryBytes limits the size of a response, but one message always fits', (t) => {
  const size = message('a', 1).tail.length
  const node = new SingleNode({ maxDeliveryBytes: 2 * size })
  node.publish([1, 2, 3, 4, 5].map((text) => message('a', text)))
  const first = node.poll('earliest', ['a'], { waitMs: 0 })
  t.strictSame(first.texts, [1, 2])
  t.strictSame(node.poll({ cursor: first.cursor }, ['a'], { waitMs: 0 }).texts, [3, 4])
  const small = new SingleNode({ maxDeliveryBytes: 1 })
  small.publish([message('a', 1), message('a', 2)])
  const one = small.poll('earliest', ['a'], { waitMs: 0 })
  t.strictSame(one.texts, [1])
  t.strictSame(small.poll({ cursor: one.cursor }, ['a'], { waitMs: 0 }).texts, [2])
  t.end()
})

test('a response that maxDeliveryBytes has cut short is continued by the next, on any number of channels', (t) => {
  const all = Array.from({ length: 24 }, (_, i) => i + 1)
  for (const names of [['a'], ['a', 'b'], ['c', 'a', 'b']])
    for (let maxDeliveryBytes = 1; maxDeliveryBytes < 8 * message('a', 1).tail.length; maxDeliveryBytes += 7) {
      const node = new SingleNode({ maxDeliveryBytes: maxDeliveryBytes })
      // Runs of each, so that one channel's list is cut before the other's begins.
      node.publish(all.map((text) => message(names[Math.floor(text / 5) % names.length] ?? '', text)))
      const read: unknown[] = []
      let from: From = 'earliest'
      for (let answers = 0; read.length < all.length && answers < all.length; answers++) {
        const { texts, cursor } = node.poll(from, names, { waitMs: 0 })
        read.push(...texts)
        from = { cursor: cursor ?? '' }
      }
      if (read.join() !== all.join()) t.fail(`with ${maxDeliveryBytes} bytes on ${names}: ${read}`)
    }
  t.end()
})

test('maxKeys evicts the oldest keys, but not their messages', (t) => {
  const node = new SingleNode({ maxKeys: 1 })
  const first = { key: 'k1', digest: '1' }
  node.publish(message('a', 1, first))
  t.match(node.publish(message('a', 1, first)), { ok: true, duplicates: [true] })
  node.publish(message('a', 2, { key: 'k2', digest: '2' }))
  t.match(node.publish(message('a', 1, first)), { ok: true, duplicates: [false] })
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0 }).texts, [1, 2, 1])
  t.end()
})

test('a repeated key is a duplicate with the same body, and a conflict with another body', (t) => {
  const node = new SingleNode()
  const outcome = node.publish(message('a', 1, { key: 'k', digest: '1' }))
  const again = node.publish(message('a', 1, { key: 'k', digest: '1' }))
  t.ok(outcome?.ok && again?.ok && outcome.ids[0] === again.ids[0] && again.duplicates[0])
  t.equal(failure(node.publish(message('a', 2, { key: 'k', digest: '2' }))), 'key_conflict false')
  const both = node.publish([message('a', 1, { key: 'k', digest: '1' }), message('a', 3)])
  t.match(both, { ok: true, duplicates: [true, false] })
  const twice = node.publish([message('b', 4, { key: 'n', digest: '4' }), message('b', 4, { key: 'n', digest: '4' })])
  t.match(twice, { ok: true, duplicates: [false, true] })
  t.strictSame(node.poll('earliest', ['a', 'b'], { waitMs: 0 }).texts, [1, 3, 4])
  t.end()
})

test('a publish whose minReplicas cannot be met is refused, and nothing is stored', (t) => {
  const node = new SingleNode()
  t.equal(failure(node.publish(message('a', 1), { minReplicas: 2 })), 'too_few_replicas false')
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0 }).texts, [])
  t.end()
})

test('a node that is joining or stopping refuses publishes and polls', (t) => {
  const joining = new SingleNode({ founder: false })
  t.notOk(joining.engine.ready)
  t.equal(failure(joining.publish(message('a', 1))), 'not_ready false')
  t.equal(joining.poll('now', ['a']).refusal, 'not_ready')
  joining.pass(3000)
  t.ok(joining.engine.ready, 'nobody is there to join')
  const asked = [1, 2, 3, 4].map(() => joining.poll('now', ['a']))
  const answered = () => asked.filter(({ delivery }) => delivery?.messages.length === 0).length
  joining.step({ type: 'drain', share: 1 / 2 })
  t.equal(answered(), 2)
  t.equal(joining.engine.waiting, 2)
  joining.step({ type: 'drain' })
  t.equal(answered(), 4)
  t.notOk(joining.engine.ready)
  t.equal(failure(joining.publish(message('a', 1))), 'draining false')
  t.equal(joining.poll('now', ['a']).refusal, 'draining')
  t.equal(joining.engine.status(joining.now).state, 'draining')
  t.end()
})

test('135,000 polls that end in the same moment are all answered, a few in each step', (t) => {
  const count = 135_000
  const node = new SingleNode({ maxSubscribers: 2 * count })
  for (let i = 0; i < count; i++) node.poll('now', ['a'], { waitMs: 1000 })
  t.equal(node.gauge('subscribers'), count)
  node.pass(60_000)
  const answers = node.effects.flatMap((effect) => (effect.type === 'page' ? [effect.subscribers] : []))
  t.equal(new Set(answers.flat()).size, count)
  t.ok(answers.every(({ length }) => length < count / 100))
  t.equal(node.gauge('subscribers'), 0)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})
