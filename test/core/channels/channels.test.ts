import t from 'tap'
import { Channels } from '../../../src/core/channels/channels.js'
import { joinNames } from '../../../src/core/channels/names.js'
import { formatId } from '../../../src/core/log/cursor.js'
import { OrderedLog } from '../../../src/core/log/ordered-log.js'
import { coreDefaults } from '../../../src/core/options.js'
import { compare } from '../../support/compare.js'
import { message, nodeId } from '../../support/single-node.js'

t.test('a message whose channel is deleted before its commit goes to the next channel of that name', (t) => {
  const orderedLog = new OrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, coreDefaults)
  const before = channels.open('main', 'a')
  const accept = (seq: number) => origin.append(message('a', seq), seq, seq, 0, channels)[0]
  const [first, second] = [accept(1), accept(2)]
  t.equal(first.channelRef, before)
  for (let i = 0; i < 2; i++) channels.sweep(0)
  t.equal(channels.find('main', 'a'), undefined, 'nobody waits on it, and it has nothing')
  channels.keep([first], 0)
  const after = channels.find('main', 'a')
  t.ok(after && after !== before)
  t.equal(first.channelRef, after)
  channels.keep([second], 0)
  t.equal(after?.ring.length, 2)
  t.equal(before.ring.length, 0)
  t.equal(channels.size, 1)
  t.end()
})

t.test('an evicted message keeps its key, but not its channels', (t) => {
  const orderedLog = new OrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, { ...coreDefaults, retentionBytes: 0 })
  const names = joinNames(Array.from({ length: 1000 }, (_, i) => `user:${i}`))
  const [entry] = origin.append(message(names, 1, { key: 'k', digest: 'd' }), 1, 1, 0)
  orderedLog.advance(entry)
  channels.keep([entry], 0)
  t.ok(entry.isHolder)
  t.equal(entry.channel.length, 1)
  t.end()
})

t.test('a step evicts beyond its work limit rather than let the retained messages grow without bound', (t) => {
  const orderedLog = new OrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const limits = { retentionBytes: 5000, unacknowledgedBytes: 5000, stepWorkMax: 1 }
  const channels = new Channels(orderedLog, { ...coreDefaults, ...limits })
  for (let seq = 1; seq <= 50; seq++) {
    const [entry] = origin.append(message('a', 'x'.repeat(1000)), seq, seq, 0)
    orderedLog.advance(entry)
    channels.keep([entry], 0)
  }
  const { excess } = channels.usage.eviction
  compare(t, excess, '>', 0, 'the step leaves some evictions for later')
  t.ok(excess <= limits.unacknowledgedBytes, `the excess of ${excess} bytes is within its limit`)
  t.end()
})

t.test('a repeat gets its own id although the clock has jumped between two messages with one claim', (t) => {
  const orderedLog = new OrderedLog()
  const origin = orderedLog.add(nodeId(1))
  const channels = new Channels(orderedLog, coreDefaults)
  const claim = { subject: '', key: 'producer', settled: 0 }
  const [id] = [10, 5000].map((time, number) => {
    const [entry] = origin.append(message('a', number, { claim, number }), number + 1, time, 0)
    orderedLog.advance(entry)
    entry.positionSource = orderedLog.positionSourceOf(entry)
    channels.keep([entry], 0)
    return formatId(entry)
  })
  t.equal(channels.claims.find(message('a', 0, { claim, number: 0 }), 0)?.id, id)
  t.end()
})
