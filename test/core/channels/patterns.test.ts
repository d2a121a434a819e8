import fc from 'fast-check'
import { test } from 'tap'
import { NameIndex } from '../../../src/core/channels/name-index.js'
import { joinNames, patternName } from '../../../src/core/channels/names.js'
import { message, SingleNode } from '../../support/single-node.js'
import * as all from './scenarios.js'

const { readAll, ...scenarios } = all

for (const [name, scenario] of Object.entries(scenarios))
  test(name, (t) => {
    t.equal(scenario(), undefined)
    t.end()
  })

test('the index of names finds what a filter finds', (t) => {
  const name = fc.string({ unit: fc.constantFrom('a', 'b', 'c'), maxLength: 8 })
  const property = fc.property(fc.array(name, { minLength: 1500, maxLength: 3000 }), name, (names, start) => {
    const [index, model] = [new NameIndex<{ name: string }>(), new Set<string>()]
    for (const name of names)
      if (model.delete(name)) index.delete({ name })
      else if (model.add(name)) index.add({ name })
    const [prefix, found] = [start.slice(0, 2), [] as string[]]
    index.visit(prefix, ({ name }) => found.push(name))
    return (
      found.join() ===
      [...model]
        .filter((name) => name.startsWith(prefix))
        .sort()
        .join()
    )
  })
  t.doesNotThrow(() => fc.assert(property, { seed: 1, numRuns: 30 }))
  t.end()
})

test('a pattern sees its own database only', (t) => {
  const node = new SingleNode({ patternChannelsMax: 0 })
  node.publish(message('a', 1))
  node.publish(message('a', 2, { database: 'other' }))
  t.equal(readAll(node, 'earliest', [patternName('*')]), '1')
  t.end()
})

test('patterns with the same beginning are limited, and go a minute after their last subscriber', (t) => {
  const node = new SingleNode({ patternsPerPrefix: 2 })
  const read = (pattern: string): string => readAll(node, 'now', [patternName(pattern)])
  const stream = node.poll('now', [patternName('a*1')], { isStream: true })
  t.same(['a*2', 'a*3', 'a*2', 'ab*'].map(read), ['', 'too_many_requests', '', ''])
  node.pass(61_000)
  t.same(['a*3', 'a*4'].map(read), ['', 'too_many_requests'], 'the stream keeps its pattern')
  node.step({ type: 'cancel', subscriber: stream.subscriber })
  node.pass(61_000)
  t.equal(node.gauge('memory_bytes'), 0)
  t.end()
})

test('patterns whose beginnings continue each other share their limit, in any order', (t) => {
  const node = new SingleNode({ patternsPerPrefix: 3 })
  const isTaken = (pattern: string): boolean => readAll(node, 'now', [patternName(pattern)]) === ''
  t.same(['ab*1', 'ab*2', 'a*1', 'a*2', 'ab*3'].map(isTaken), [true, true, true, false, false])
  t.same(['abc*1', 'abc*2', 'ac*1', 'ac*2'].map(isTaken), [true, false, true, true], 'the first is always taken')
  node.pass(61_000)
  t.same(['a*1', 'a*2', 'a*3', 'a*4'].map(isTaken), [true, true, true, false])
  t.end()
})

test('one subject cannot fill the memory with patterns that nobody waits for', (t) => {
  const node = new SingleNode({ visitsPerMinute: 1000 })
  const [subscriber, channels] = [{ identity: { subject: 'ann' } }, [...'abcdefgh'].map((x) => patternName(`${x}*`))]
  node.poll('now', channels, { subscriber, waitMs: 0 })
  t.match(node.effects.at(-1), { type: 'refuse', code: 'too_many_requests' })
  t.equal(readAll(node, 'now', channels), '', 'many clients without a subject may share a database')
  t.end()
})

test('each subject may search some names a minute', (t) => {
  const node = new SingleNode({ visitsPerMinute: 405 })
  node.publish([1, 2, 3].map((n) => message(`a${n}`, n)))
  const ask = (subject: string, pattern: string) => {
    const subscriber = { identity: { subject } }
    const poll = { type: 'poll', subscriber, database: 'main', from: 'now', limit: 1, waitMs: 0 } as const
    return node.step({ ...poll, channels: [patternName(pattern)] })[0]?.type
  }
  t.same(
    ['*1', '*2', '*3', '*1'].map((pattern) => ask('ann', pattern)),
    ['answer', 'answer', 'refuse', 'answer'],
  )
  t.equal(ask('bo', '*3'), 'answer')
  node.pass(60_000)
  t.equal(ask('ann', '*4'), 'answer')
  t.end()
})

test('the names of several channels count towards the size of an answer', (t) => {
  const node = new SingleNode({ answerBytes: 1000 })
  const names = ['a', 'b'.repeat(250), 'c'.repeat(200)]
  node.publish([1, 2, 3].map((n) => message(joinNames(names), n)))
  for (const channels of [['a'], names])
    t.match(node.poll('earliest', channels).answer, { messages: { length: 2 }, more: true })
  t.end()
})

test('one last searches no more names than a minute allows', (t) => {
  const node = new SingleNode({ visitsPerMinute: 5, patternChannelsMax: 0 })
  const patterns = ['*1', '*2', '*3'].map(patternName)
  readAll(node, 'now', patterns)
  node.publish([1, 2, 3].map((n) => message(`a${n}`, n)))
  t.equal(readAll(node, { last: 1 }, patterns), 'bad_request')
  t.end()
})

test('last reads a limited number of channels', (t) => {
  const node = new SingleNode({ lastChannelsMax: 2 })
  node.publish([1, 2, 3].map((n) => message(`a${n}`, n)))
  t.equal(readAll(node, { last: 1 }, [patternName('a*')]), 'bad_request')
  t.equal(readAll(node, { last: 1 }, [patternName('*2'), 'a3']), '2 3')
  t.end()
})
