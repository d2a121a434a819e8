import { test } from 'tap'
import type { Pattern } from '../../../../src/core/channels/channel.js'
import { NameIndex } from '../../../../src/core/channels/name-index.js'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { costs } from '../../../../src/core/memory/usage.js'
import * as scenarios from '../../../scenarios/channels.js'
import { playAll } from '../../../scenarios/support/play.js'
import { compare } from '../../../support/compare.js'
import { fc } from '../../../support/seed.js'
import { message, SingleNode } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from './test-store.js'

const { readAll } = scenarios

playAll(scenarios)

test('the index of names finds what a filter finds', async (t) => {
  const name = fc.string({ unit: fc.constantFrom('a', 'b', 'c'), maxLength: 8 })
  const property = fc.property(fc.array(name, { minLength: 1500, maxLength: 3000 }), name, (names, start) => {
    const [index, model] = [new NameIndex<{ name: string }>(), new Set<string>()]
    for (const name of names)
      if (model.delete(name)) index.delete({ name })
      else if (model.add(name)) index.add({ name })
    const found = Array.from(index.from(start), ({ name }) => name)
    return (
      found.join() ===
      [...model]
        .filter((name) => name >= start)
        .sort()
        .join()
    )
  })
  await t.resolves(fc.assert(property, { numRuns: 30 }))
})

test('a pattern sees its own tenant only', (t) => {
  const node = new SingleNode({ maxPatternChannels: 0 })
  node.publish(message('a', 1))
  node.publish(message('a', 2, { tenant: 'other' }))
  t.equal(readAll(node, 'earliest', [patternName('*')]), '1')
  t.end()
})

test('a pattern is removed a minute after its last subscriber has left', (t) => {
  const node = new SingleNode({ retentionMs: 1000 })
  const stream = node.poll('now', [patternName('a*')], { isPush: true })
  node.publish(message('a1', 1))
  node.pass(61_000)
  node.step({ type: 'cancel', subscriber: stream.subscriber })
  node.pass(59_000)
  compare(t, node.gauge('memory_bytes'), '>', 0)
  node.pass(2000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('the names of several channels count towards the size of an answer', (t) => {
  const node = new SingleNode({ maxDeliveryBytes: 1000 })
  const names = ['a', 'b'.repeat(250), 'c'.repeat(200)]
  node.publish([1, 2, 3].map((n) => message(joinNames(names), n)))
  for (const channels of [['a'], names])
    t.match(node.poll('earliest', channels).delivery, { messages: { length: 2 }, more: true })
  t.end()
})

test('last reads a limited number of channels', (t) => {
  const node = new SingleNode({ maxLastChannels: 2 })
  node.publish([1, 2, 3].map((n) => message(`a${n}`, n)))
  t.equal(readAll(node, { last: 1 }, [patternName('a*')]), 'bad_request')
  t.equal(readAll(node, { last: 1 }, [patternName('*2'), 'a3']), '2 3')
  t.end()
})

test('the search for a pattern looks only at names with its prefix, and advances even in a full step', (t) => {
  const store = new TestStore()
  const { channels } = store
  store.add(blockOn(['a1', 'a3', ...times(100, (i) => `b${i}`)]))
  const pattern = channels.getOrCreate('main', patternName('a*')) as Pattern
  channels.search(pattern, 0)
  t.equal(pattern.channels.size, 1)
  store.add(message('a4', 0))
  compare(t, channels.search(pattern, 1000), '<', 20)
  t.equal(pattern.heapBytes, costs.channel + 3 + 3 * costs.match, 'a channel that appears meanwhile is linked once')
  t.end()
})

test('a removed pattern is not linked to any channel, and a removed channel not to any pattern', (t) => {
  const store = new TestStore()
  const { channels, usage } = store
  store.add(message('a1', 0))
  channels.reclaim(store.match('a*'))
  store.add(message('a2', 0))
  t.strictSame(channels.find('main', 'a2')?.patterns, [])
  store.sweep()
  t.strictSame(channels.find('main', 'a1')?.patterns, [])
  store.wait('stays')
  store.sweep(1000)
  channels.reclaim(store.match('a*'))
  store.sweep(3000)
  t.equal(usage.memory.used, costs.channel + 'stays'.length)
  t.equal(store.match('a*').channels.size, 0)
  t.end()
})

test('the memory of a match is released once, whether its channel or its pattern goes first', (t) => {
  const store = new TestStore()
  const { channels, usage } = store
  for (const name of ['a1', 'a2']) store.add(message(name, 0, { ttlMs: 1 }))
  const pattern = store.match('a*')
  channels.expire(1000)
  channels.reclaim(channels.getOrCreate('main', 'a1'))
  t.equal(pattern.heapBytes, costs.channel + 3 + costs.match)
  channels.reclaim(pattern)
  channels.reclaim(channels.getOrCreate('main', 'a2'))
  store.wait('b')
  t.strictSame([pattern.heapBytes, usage.memory.used], [0, costs.channel + 1])
  t.end()
})
