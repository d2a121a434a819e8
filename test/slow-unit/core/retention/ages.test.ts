import { test } from 'tap'
import { joinNames, patternName } from '../../../../src/core/channels/names.js'
import { parseRetentionRule, RetentionRules } from '../../../../src/core/channels/retention-rules.js'
import { coreDefaults } from '../../../../src/core/options.js'
import * as scenarios from '../../../scenarios/ages.js'
import { playAll } from '../../../scenarios/support/play.js'
import { message } from '../../../support/single-node.js'
import { blockOn, TestStore, times } from '../../../unit/core/channels/test-store.js'

playAll(scenarios)

test('a retention rule may have both a count and an age', (t) => {
  t.match(parseRetentionRule('user:*=100:24h'), { kind: 'history', count: 100, ageMs: 86_400_000 })
  for (const rule of ['5:', '5:30', '5:0s', '0:1h', ':1h']) t.equal(parseRetentionRule(`a=${rule}`), undefined, rule)
  t.end()
})

test('a pattern has the shortest age of the channels that it may match', (t) => {
  const channelRetention = ['user:bot:*=10:1m', 'user:*=100:2h', '*:log=5:1h']
  const rules = new RetentionRules({ ...coreDefaults, channelRetention })
  const minutes = { 'user:*': 1, 'user:1:*': 120, 'user:1*:log': 120, 'job:*:log': 60, 'job:*': 5, '*': 1 }
  for (const [pattern, age] of Object.entries(minutes))
    t.equal(rules.of('main', patternName(pattern)).ageMs / 60_000, age, pattern)
  t.end()
})

test('each message of a batch expires at the age of its channel, or of its longest-lived channel', (t) => {
  const store = new TestStore({ channelRetention: ['long=9:5s', 'longer=9:9s'] })
  store.add(blockOn(['usual', 'long', 'usual', 'longer', 'long']))
  store.add(message(joinNames(['usual', 'long']), 0))
  const counts = times(4, (i) => {
    store.sweep(i === 0 ? 0 : 4000)
    return store.channels.count
  })
  t.strictSame(counts, [6, 4, 1, 0])
  t.end()
})

test('a late message is evicted on arrival only if it has reached the age of its channel', (t) => {
  const store = new TestStore({ channelRetention: ['long=9:5s'] })
  store.nowMs = 3000
  store.add(blockOn(['usual', 'long']), { acceptedAtMs: 0 })
  t.strictSame([store.timesIn('usual'), store.timesIn('long')], [[], [2]])
  t.end()
})

test('a sweep skips long-lived messages over several steps', (t) => {
  const store = new TestStore({ channelRetention: ['long=1000:1h'], maxStepWork: 10 })
  store.add(blockOn([...times(200, () => 'long'), 'usual']))
  store.sweep(2000)
  t.equal(store.channels.count, 201)
  for (let i = 0; i < 3; i++) store.sweep()
  t.equal(store.channels.count, 200)
  t.end()
})
