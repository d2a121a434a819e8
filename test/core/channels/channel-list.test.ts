import { test } from 'tap'
import type { ChannelList } from '../../../src/core/status.js'
import { message, SingleNode } from '../../support/single-node.js'

const listChannels = (node: SingleNode, match = ''): ChannelList => node.engine.listChannels(match, node.now)

test('channels are listed with their depth, rate and subscribers', (t) => {
  const node = new SingleNode()
  for (let i = 0; i < 30; i++) node.publish(message('old', i))
  node.pass(20_000)
  for (let i = 0; i < 20; i++) node.publish(message('busy', i))
  node.publish(message('Rare', 0, { database: 'other' }))
  node.poll('now', ['waits'])
  node.poll('now', ['waits', 'busy'], { isStream: true })
  const rare = { database: 'other', channel: 'Rare', depth: 1, rate: 0.1, subscribers: 0, quietMs: 0 }
  t.same(listChannels(node, 'r'), { total: 3, truncated: false, channels: [rare] }, 'in upper or lower case')
  t.match(listChannels(node).channels, [
    { channel: 'old', depth: 30, rate: 0, quietMs: 20_000 },
    { channel: 'busy', depth: 20, rate: 2, subscribers: 1 },
    { channel: 'waits', depth: 0, rate: 0, subscribers: 2, quietMs: undefined },
    rare,
  ])
  t.end()
})

test('how fast a channel is that keeps less than ten seconds of it', (t) => {
  const node = new SingleNode({ retentionCount: 10 })
  for (let i = 0; i < 50; i++) {
    node.publish(message('a', i))
    node.pass(20)
  }
  t.match(listChannels(node).channels, [{ depth: 10, rate: 50 }])
  const burst = new SingleNode({ retentionCount: 10 })
  for (let i = 0; i < 50; i++) burst.publish(message('a', i))
  t.match(listChannels(burst).channels, [{ rate: 100 }], 'what comes at once is no rate of millions')
  t.end()
})

test('a search ends after 100 matches or 10,000 channels, and says so', (t) => {
  const node = new SingleNode()
  for (let i = 0; i <= 10_000; i++) node.publish(message(`c${i}.`, i))
  t.match(listChannels(node), { total: 10_001, truncated: true, channels: { length: 100 } })
  t.match(listChannels(node, 'c9999.'), { truncated: true, channels: { length: 1 } })
  t.same(listChannels(node, 'c10000.').channels, [])
  t.end()
})

test('the status shows which nodes hear each other', (t) => {
  const node = new SingleNode()
  t.same(node.engine.status(node.now).members[0]?.unheard, [])
  t.end()
})
