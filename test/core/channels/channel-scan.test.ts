import { test } from 'tap'
import type { ChannelQuery } from '../../../src/core/protocol.js'
import { message, SingleNode } from '../../support/single-node.js'

const listChannels = (
  lone: SingleNode,
  query: Partial<ChannelQuery> = {},
): ReturnType<typeof lone.engine.listChannels> => {
  const made = lone.engine.listChannels({ count: 100, by: 'depth', match: '', ...query }, lone.now)
  while (made.walk(7));
  return made
}

const names = (lone: SingleNode, query?: Partial<ChannelQuery>): readonly string[] =>
  listChannels(lone, query).listed.map(({ channel }) => channel)

test('the channels with the most messages, or the most a second', (t) => {
  const lone = new SingleNode()
  for (let i = 0; i < 30; i++) lone.publish(message('old', i))
  lone.pass(20_000)
  for (let i = 0; i < 20; i++) lone.publish(message('busy', i))
  lone.publish(message('Rare', 0, { database: 'other' }))
  lone.poll('now', ['waits'])
  lone.poll('now', ['waits', 'busy'], { isStream: true })
  t.same(names(lone), ['old', 'busy', 'Rare', 'waits'])
  t.same(names(lone, { by: 'rate', count: 2 }), ['busy', 'Rare'])
  t.same(names(lone, { count: 1 }), ['old'])
  const { listed, matched } = listChannels(lone, { match: 'r' })
  t.equal(matched, 1, 'whatever the case')
  t.same(listed, [{ database: 'other', channel: 'Rare', depth: 1, rate: 0.1, subscribers: 0, quietMs: 0 }])
  const all = listChannels(lone)
  t.equal(all.matched, 4)
  t.match(all.listed[0], { channel: 'old', depth: 30, rate: 0, quietMs: 20_000 })
  t.match(all.listed[1], { channel: 'busy', depth: 20, rate: 2, subscribers: 1 })
  t.match(all.listed[3], { channel: 'waits', depth: 0, rate: 0, subscribers: 2, quietMs: undefined })
  t.end()
})

test('how fast a channel is that keeps less than ten seconds of it', (t) => {
  const lone = new SingleNode({ retentionCount: 10 })
  for (let i = 0; i < 50; i++) {
    lone.publish(message('a', i))
    lone.pass(20)
  }
  t.match(listChannels(lone).listed, [{ depth: 10, rate: 50 }])
  const burst = new SingleNode({ retentionCount: 10 })
  for (let i = 0; i < 50; i++) burst.publish(message('a', i))
  t.match(listChannels(burst).listed, [{ rate: 100 }], 'what comes at once is no rate of millions')
  t.end()
})

test('a channel scan works in steps while channels come and go', (t) => {
  const lone = new SingleNode()
  for (let i = 0; i < 10; i++) lone.publish(message(`c${i}`, i))
  const made = lone.engine.listChannels({ count: 3, by: 'depth', match: '' }, lone.now)
  t.equal(made.walk(4), true)
  t.equal(made.matched, 4)
  lone.publish(message('new', 0))
  t.equal(made.walk(100), false)
  t.equal(made.matched, 11)
  t.equal(made.listed.length, 3)
  t.end()
})

test('the status shows which nodes hear each other', (t) => {
  const lone = new SingleNode()
  t.same(lone.engine.status(lone.now).members[0]?.unheard, [])
  t.end()
})
