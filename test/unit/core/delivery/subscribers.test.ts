import { test } from 'tap'
import { fc } from '../../../support/seed.js'
import { message, SingleNode } from '../../../support/single-node.js'

/** What a subscriber should get, said in the plainest way: all messages ever, and which of them are still kept. */
class Twin {
  readonly all: { readonly channel: string; readonly text: number }[] = []

  constructor(readonly perChannel: number) {}

  publish(channel: string, text: number): void {
    this.all.push({ channel, text })
  }

  /** Indices of what is still kept. */
  kept(): Set<number> {
    const kept = new Set<number>()
    const counts = new Map<string, number>()
    for (let i = this.all.length - 1; i >= 0; i--) {
      const channel = this.all[i]?.channel ?? ''
      const count = counts.get(channel) ?? 0
      if (count < this.perChannel) kept.add(i)
      counts.set(channel, count + 1)
    }
    return kept
  }

  read(from: number, channels: readonly string[], limit: number) {
    const kept = this.kept()
    const texts: number[] = []
    const lost: number[] = []
    let more = false
    let next = this.all.length
    for (let i = from; i < this.all.length; i++) {
      const each = this.all[i]
      if (!each || !channels.includes(each.channel)) continue
      if (!kept.has(i)) lost.push(i)
      else if (texts.length === limit) more = true
      else if (texts.push(each.text) === limit) next = i + 1
    }
    return { texts, next: more ? next : this.all.length, more, lost }
  }
}

type Move =
  | { readonly publish: string; readonly count: number }
  | { readonly read: number; readonly channels: string[]; readonly limit: number }

const channel = fc.constantFrom('a', 'b', 'c')
const moves: fc.Arbitrary<readonly Move[]> = fc.array(
  fc.oneof(
    { weight: 3, arbitrary: fc.record({ publish: channel, count: fc.integer({ min: 1, max: 4 }) }) },
    {
      weight: 2,
      arbitrary: fc.record({
        read: fc.nat(3),
        channels: fc.uniqueArray(channel, { minLength: 1 }),
        limit: fc.integer({ min: 1, max: 6 }),
      }),
    },
  ),
  { maxLength: 120 },
)

test('subscribers get each message once and in order, or a gap, like the model', async (t) => {
  await fc.assert(
    fc.property(moves, fc.integer({ min: 1, max: 12 }), (list, perChannel) => {
      const node = new SingleNode({ retentionCount: perChannel })
      const twin = new Twin(perChannel)
      const subscribers = Array.from({ length: 4 }, () => ({ cursor: '', at: 0, told: -1 }))
      for (const subscriber of subscribers) subscriber.cursor = node.poll('earliest', ['a'], { waitMs: 0 }).cursor
      let text = 0
      for (const move of list) {
        if ('publish' in move) {
          const messages = Array.from({ length: move.count }, () => message(move.publish, ++text))
          for (let i = 0; i < move.count; i++) twin.publish(move.publish, text - move.count + 1 + i)
          if (!node.publish(messages)?.ok) return false
          continue
        }
        const subscriber = subscribers[move.read]
        if (!subscriber) return false
        const { channels, limit } = move
        const asked = node.poll({ cursor: subscriber.cursor }, channels, { limit, waitMs: 0 })
        const expected = twin.read(subscriber.at, channels, limit)
        if (JSON.stringify(asked.texts) !== JSON.stringify(expected.texts)) return false
        if ((asked.delivery?.more ?? false) !== expected.more) return false
        // A gap is told as soon as anything is missing, also of what comes later in the order. It is told once.
        const isNew = expected.lost.some((i) => i > subscriber.told)
        if ((asked.delivery?.gap !== undefined) !== isNew) return false
        subscriber.told = expected.more ? Math.max(-1, ...expected.lost) : -1
        subscriber.cursor = asked.cursor
        subscriber.at = expected.next
      }
      return node.engine.audit().length === 0
    }),
    { numRuns: 400 },
  )
  t.pass('400 histories agreed')
})

test('a subscriber is answered by the next message on any of its channels, and only once', (t) => {
  const node = new SingleNode()
  const asked = node.poll('now', ['a', 'b'])
  const other = node.poll('now', ['c'])
  node.publish(message('x', 0))
  t.equal(asked.delivery, undefined)
  node.publish([message('b', 1), message('a', 2), message('c', 3)])
  t.strictSame(asked.texts, [1, 2])
  t.strictSame(other.texts, [3])
  const answers = node.effects.filter(({ type }) => type === 'page').length
  node.publish(message('a', 4))
  t.equal(node.effects.filter(({ type }) => type === 'page').length, answers)
  t.equal(node.gauge('subscribers'), 0)
  t.strictSame(
    node.poll({ cursor: asked.cursor }, ['a', 'b', 'c'], { waitMs: 0 }).texts,
    [4],
    'a position is for any channel',
  )
  t.end()
})

test('equal waiting polls share one answer', (t) => {
  const node = new SingleNode()
  const many = Array.from({ length: 50 }, () => node.poll('now', ['a']))
  node.publish(message('a', 1))
  const answers = node.effects.filter(({ type }) => type === 'page')
  t.equal(answers.length, 1)
  t.ok(many.every(({ texts }) => texts[0] === 1))
  t.end()
})

test('an abandoned poll is dropped, and an expired one returns a new cursor', (t) => {
  const node = new SingleNode()
  const gone = node.poll('now', ['a'])
  const patient = node.poll('now', ['a'], { waitMs: 500 })
  node.step({ type: 'cancel', subscriber: gone.subscriber })
  node.step({ type: 'cancel', subscriber: gone.subscriber })
  node.publish(message('b', 1))
  node.pass(499)
  t.equal(patient.delivery, undefined)
  node.pass(40)
  t.strictSame(patient.delivery?.messages, [])
  t.equal(gone.delivery, undefined)
  t.strictSame(
    node.poll({ cursor: patient.cursor }, ['b'], { waitMs: 0 }).texts,
    [],
    'its cursor has moved on meanwhile',
  )
  t.end()
})

test('a read can start at the oldest message, now, or at a recent time', (t) => {
  const node = new SingleNode()
  node.publish(message('a', 1))
  node.pass(6000)
  node.publish([message('a', 2), message('b', 3)])
  t.strictSame(node.poll('earliest', ['a', 'b'], { waitMs: 0 }).texts, [1, 2, 3])
  t.strictSame(node.poll('now', ['a', 'b'], { waitMs: 0 }).texts, [])
  t.strictSame(node.poll({ recentMs: 5000 }, ['a', 'b'], { waitMs: 0 }).texts, [2, 3])
  t.strictSame(node.poll({ recentMs: 60_000 }, ['a'], { waitMs: 0, limit: 1 }).texts, [1])
  t.end()
})

test('a message is not visible in another tenant', (t) => {
  const node = new SingleNode()
  node.publish({ ...message('a', 1), tenant: 'other' })
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0 }).texts, [])
  t.strictSame(node.poll('earliest', ['a'], { waitMs: 0, tenant: 'other' }).texts, [1])
  t.end()
})

test('a cursor of another cluster gets one gap, and then continues', (t) => {
  const former = new SingleNode({ name: 'former' })
  const elsewhere = new SingleNode({ name: 'elsewhere' }, 60_000)
  former.publish(message('a', 1))
  const { cursor } = former.poll('earliest', ['a'], { waitMs: 0 })
  elsewhere.publish(message('a', 2))
  const asked = elsewhere.poll({ cursor }, ['a'], { waitMs: 0 })
  t.equal(asked.delivery?.gap?.reason, 'unknown_cursor')
  t.strictSame(asked.texts, [2])
  elsewhere.publish(message('a', 3))
  const next = elsewhere.poll({ cursor: asked.cursor }, ['a'], { waitMs: 0 })
  t.equal(next.delivery?.gap, undefined)
  t.strictSame(next.texts, [3])
  const back = former.poll({ cursor: next.cursor }, ['a'], { waitMs: 0 })
  t.equal(back.delivery?.gap?.reason, 'unknown_cursor', 'a return to the first cluster gives another gap')
  t.equal(back.delivery?.messages[0]?.id, cursor, 'and a repeated message has its former id')
  t.end()
})
