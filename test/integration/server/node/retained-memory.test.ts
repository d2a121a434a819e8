// What a node retains of a request must not keep the whole request in memory.
import { randomUUID } from 'node:crypto'
import { test } from 'tap'
import { Engine } from '../../../../src/core/engine.js'
import { JetStreamLog } from '../../../../src/core/jetstream/jetstream-log.js'
import { LamportOrderedLog } from '../../../../src/core/log/lamport-ordered-log.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { OriginLog } from '../../../../src/core/log/record-store.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { Channels } from '../../../../src/core/retention/channels.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { createDedupKey } from '../../../../src/server/protocols/publishing.js'
import { readNewMessage } from '../../../../src/server/protocols/tryton/database-bridge.js'
import { compare } from '../../../support/compare.js'
import { heapUsed } from '../../../support/fuzz.js'
import { ScriptedNetwork, type ScriptedNode } from '../../../support/scripted-network.js'
import { message, nodeId, SingleNode, wallMs } from '../../../support/single-node.js'

const count = 200
const space = ' '.repeat(100_000)
const long = 'x'.repeat(2100)

/** In each of these requests, the retained part is small and the body is large. */
const bodies: { readonly [part: string]: (n: number) => string } = {
  tail: (n) => `{"channel":"c","message":{"n":${n},"x":"${long}"}${space}}`,
  'short tail': (n) => `{"channel":"c","message":{"n":${n},"x":"${long.slice(0, 300)}"}${space}}`,
  key: (n) => `{"channel":"c","key":"a key of some length ${n}","message":{}${space}}`,
  'channel name': (n) => `{"channel":"a name of some length ${n}","message":{}${space}}`,
  traceparent: (n) =>
    `{"channel":"c","message":{},"traceparent":"00-${n.toString().padStart(32, 'a')}-00f067aa0ba902b7-01"${space}}`,
}

/** Where a message is retained: in the log, or in a queue while it waits for a view or for JetStream. */
const keepers: { readonly [place: string]: () => (message: NewMessage, n: number) => object } = {
  'the log': () => {
    const { records } = new LamportOrderedLog()
    const origin = new OriginLog(nodeId(1), records)
    return (message, n) => {
      const entry = origin.append(message, n + 1, n + 1, 0)
      records.endStep()
      return entry
    }
  },
  'a node without a view': () => {
    const net = new ScriptedNetwork()
    const [a, b, c] = net.start(['a', 'b', 'c']) as [ScriptedNode, ScriptedNode, ScriptedNode]
    net.lose = (_, __, { type }) => type === 'state' || type === 'synced'
    net.kill(c)
    net.until(() => a.state === 'frozen' || b.state === 'frozen')
    const frozen = a.state === 'frozen' ? a : b
    return (message) => {
      frozen.publish(message)
      if (frozen.state !== 'frozen') throw new Error('it waits no longer')
      return frozen
    }
  },
  'a node whose stream is not open yet': () => {
    const now = { ms: 1, wall: wallMs }
    const engine = new Engine({ options: coreDefaults, random: () => 0.5, now, Log: JetStreamLog })
    engine.step({ type: 'log', event: { type: 'connected' } }, now)
    engine.step(
      { type: 'subscribe', subscriber: {}, tenant: 'main', channels: ['a'], from: 'now', limit: 1, waitMs: 0 },
      now,
    )
    return (message) => {
      const publisher = {}
      const effects = engine.step({ type: 'publish', publisher, messages: [message], minReplicas: 1 }, now)
      if (effects.length > 0) throw new Error('it does not wait')
      return engine
    }
  },
}

for (const [part, bodyOf] of Object.entries(bodies))
  for (const [place, begin] of Object.entries(keepers))
    test(`a retained part of a message keeps nothing else in memory: ${part} in ${place}`, (t) => {
      const keep = begin()
      const kept: object[] = []
      const before = heapUsed()
      for (let n = 0; n < count; n++) kept.push(keep(readNewMessage(Buffer.from(bodyOf(n)), 'main', httpDefaults), n))
      compare(t, heapUsed() - before, '<', (count * space.length) / 10)
      t.equal(kept.length, count)
      t.end()
    })

test('a channel keeps nothing of the request that created it', (t) => {
  const channels = new Channels(new LamportOrderedLog(), coreDefaults)
  const before = heapUsed()
  for (let n = 0; n < count; n++) {
    const request = `/a tenant of some length/${space}/a name of some length ${n}`
    channels.getOrCreate(request.slice(1, 24), request.slice(2 + 23 + space.length + 1))
  }
  compare(t, heapUsed() - before, '<', (count * space.length) / 10)
  t.ok(channels.find('a tenant of some length', 'a name of some length 7'))
  t.end()
})

test('an unsent response keeps nothing else in memory', (t) => {
  const node = new SingleNode()
  const before = heapUsed()
  for (let n = 0; n < count; n++) {
    node.poll('now', ['c'])
    node.publish(readNewMessage(Buffer.from(bodies.tail?.(n) ?? ''), 'main', httpDefaults))
  }
  t.equal(node.effects.filter(({ type }) => type === 'page').length, count)
  compare(t, heapUsed() - before, '<', (count * space.length) / 10)
  t.end()
})

test('readers of one step share one copy of a long message', (t) => {
  const node = new SingleNode({ maxStepWork: Number.POSITIVE_INFINITY })
  for (let n = 0; n < count; n++) node.poll('now', ['all'], { waitMs: 1000, limit: n + 1 })
  const before = heapUsed()
  node.publish(message('all', space))
  t.equal(node.effects.filter(({ type }) => type === 'page').length, count)
  compare(t, heapUsed() - before, '<', (count * space.length) / 10)
  t.end()
})

test('an idempotency key stays within its cost, also if three nodes publish in turn', (t) => {
  const keys = 30_000
  const net = new ScriptedNetwork()
  const nodes = net.start(['a', 'b', 'c'], { retentionCount: 1 })
  const publish = (rounds: number): void => {
    for (let n = 0; n < rounds; n++) {
      for (const node of nodes)
        node.publish({ ...message('c', 'x'), dedupKey: createDedupKey({ user: '' }, randomUUID(), 1) })
      if (n % 50 === 49) net.until(() => nodes.every(({ outcomes }) => outcomes.size === 50))
      if (n % 50 === 49) for (const { outcomes } of nodes) outcomes.clear()
    }
  }
  // V8 frees dead buffers on a background thread after a collection, and only the next collection waits for that.
  const measure = (): number => {
    heapUsed()
    return heapUsed() + process.memoryUsage().arrayBuffers
  }
  publish(1000)
  const before = measure()
  publish(keys / nodes.length)
  const bytes = Math.round((measure() - before) / keys / nodes.length)
  t.ok(bytes <= costs.key, `${bytes} bytes for each key at each of ${nodes.length} nodes`)
  t.end()
})

test('a node that joins keeps no position object for each message that it has copied', (t) => {
  const messages = 30_000
  const options = { retentionCount: messages }
  const net = new ScriptedNetwork()
  const [first] = net.start(['a', 'b'], options) as [ScriptedNode]
  for (let n = 0; n < messages; n++) {
    first.publish(message('c', 'x'))
    if (n % 100 < 99) continue
    net.until(() => first.outcomes.size === 100)
    first.outcomes.clear()
  }
  const before = heapUsed()
  const late = net.add('c', { ...options, founder: false })
  net.link(first, late)
  net.until(() => late.view === 'abc')
  const bytes = Math.round((heapUsed() - before) / messages)
  t.equal(late.status.gauges['retained_messages'], messages)
  t.ok(bytes < 80, `${bytes} bytes for each message`)
  t.end()
})
