// A subscriber that starts from `last` and reads in pages: old losses cause no gap, and every new loss does.

import { test } from 'tap'
import { patternName } from '../../../../src/core/channels/names.js'
import { maxHashedChannels } from '../../../../src/core/delivery/gaps.js'
import type { CoreOptions } from '../../../../src/core/options.js'
import { fc } from '../../../support/seed.js'
import { message, SingleNode } from '../../../support/single-node.js'

const eve = { publisher: 'eve' }

/** Returns a node at which `c:busy` has lost a message that is newer than the three messages of `c:quiet`. */
const prepare = (options: Partial<CoreOptions>): SingleNode => {
  const node = new SingleNode({ retentionCount: 5, retentionMs: 1000, retentionBytes: 60_000, ...options })
  node.publish(message('sensor', 0))
  node.publish([1, 2, 3].map((text) => message('c:quiet', text, eve)))
  node.pass(900)
  for (let i = 0; i < 6; i++) node.publish(message('c:busy', 'b', { publisher: 'bob' }))
  return node
}

const evictions: Record<string, (node: SingleNode) => void> = {
  age: (node) => node.pass(500),
  count: (node) => node.publish([4, 5, 6, 7, 8].map((text) => message('c:quiet', text))),
  size: (node) => {
    for (let i = 0; i < 90; i++) node.publish(message(`typing${i}`, 'x'.repeat(1000), eve))
  },
}

const selections = { names: ['c:quiet', 'c:busy'], 'a pattern': [patternName('c:*')] }

for (const [selection, channels] of Object.entries(selections))
  for (const channelRetention of [[], ['sensor=newest:30d']])
    test(`an eviction between pages of ${selection} is one gap, beside ${channelRetention.length} last values`, (t) => {
      for (const [cause, evict] of Object.entries(evictions)) {
        const node = prepare({ channelRetention })
        const first = node.poll({ last: 3 }, channels, { limit: 1 })
        const second = node.poll({ cursor: first.cursor }, channels, { limit: 1 })
        t.equal(second.delivery?.gap, undefined, 'a loss from before the start is no gap')
        evict(node)
        const third = node.poll({ cursor: second.cursor }, channels, { limit: 1 })
        t.equal(third.delivery?.gap?.reason, 'evicted', `an eviction by ${cause} between two pages is a gap`)
        t.equal(node.poll({ cursor: third.cursor }, channels).delivery?.gap, undefined, 'the gap is reported once')
      }
      t.end()
    })

test('a merged floor is excused only while it cannot hide an eviction', (t) => {
  const gapWith = (floor: number, passedMs: number): string | undefined => {
    const node = new SingleNode({ retentionMs: 1000, channelRetention: ['sensor=newest:30d'] })
    node.publish([message('sensor', 0), ...new Array(floor - 1).fill(message('a', 0))])
    for (const origin of node.engine.channels[0]?.orderedLog.origins ?? []) origin.floors.raise('evicted', floor)
    const { cursor } = node.poll({ last: 3 }, ['sensor', 'a'], { limit: 1 })
    node.pass(passedMs)
    return node.poll({ cursor }, ['sensor', 'a']).delivery?.gap?.reason
  }
  t.equal(gapWith(2, 0), undefined, 'the only message below the floor is still there')
  t.equal(gapWith(2, 10_000), 'evicted', 'that message and the floor of its channel have gone')
  t.equal(gapWith(3, 0), 'evicted', 'several messages lie below the floor')
  t.end()
})

test('the loss of a forgotten origin is reported on the first page only', (t) => {
  const node = new SingleNode()
  let { cursor } = node.poll('now', ['a'], { waitMs: 0 })
  node.publish([1, 2, 3].map((text) => message('a', text)))
  for (const { orderedLog } of node.engine.channels) orderedLog.raiseHorizon(orderedLog.lastTime + 1)
  for (const reason of ['evicted', undefined, undefined]) {
    const page = node.poll({ cursor }, ['a'], { limit: 1 })
    t.equal(page.delivery?.gap?.reason, reason)
    cursor = page.cursor
  }
  t.end()
})

test('a pattern with too many channels to hash gets a gap', (t) => {
  const node = prepare({ retentionBytes: 2 ** 28 })
  const channels = selections['a pattern']
  const { cursor } = node.poll({ last: 3 }, channels, { limit: 1 })
  node.publish(Array.from({ length: maxHashedChannels - 2 }, (_, i) => message(`c:${i}`, 0)))
  t.equal(node.poll({ cursor }, channels).delivery?.gap, undefined)
  node.publish(message('c:more', 0))
  t.equal(node.poll({ cursor }, channels).delivery?.gap?.reason, 'evicted')
  t.end()
})

test('the first gap comes exactly when an unread message is evicted after the start', async (t) => {
  const channels = ['a', 'b', 'c']
  const channel = fc.constantFrom(...channels)
  const steps = fc.array(fc.oneof(channel, fc.constant('read')), { maxLength: 20 })
  const property = fc.property(fc.array(channel, { minLength: 10, maxLength: 25 }), steps, (before, after) => {
    const node = new SingleNode({ retentionCount: 3 })
    const all: string[] = []
    const publish = (name: string) => node.publish(message(name, all.push(name) - 1))
    const findLost = () => all.flatMap((name, i) => (all.slice(i).filter((each) => each === name).length > 3 ? i : []))
    for (const name of before) publish(name)
    const excused = findLost()
    let page = node.poll({ last: 3 }, channels, { limit: 1 })
    let read = page.texts[0] as number
    for (const step of [...after, 'read']) {
      if (step !== 'read') {
        publish(step)
        continue
      }
      page = node.poll({ cursor: page.cursor }, channels, { limit: 1, waitMs: 0 })
      const hasLost = findLost().some((i) => i > read && !excused.includes(i))
      if (hasLost || page.delivery?.gap) return hasLost && page.delivery?.gap !== undefined
      read = (page.texts[0] as number | undefined) ?? read
    }
    return true
  })
  await t.resolves(fc.assert(property, { numRuns: 300 }))
})
