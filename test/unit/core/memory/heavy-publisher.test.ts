// Whose channels and dedup keys count as those of a heavy publisher, and how their memory is reclaimed.
import { test } from 'tap'
import { joinNames } from '../../../../src/core/channels/names.js'
import type { NewMessage } from '../../../../src/core/log/record.js'
import { costs } from '../../../../src/core/memory/usage.js'
import { compare } from '../../../support/compare.js'
import { type MessageFields, message, SingleNode } from '../../../support/single-node.js'

const createNode = (channelRetention: readonly string[] = []): SingleNode =>
  new SingleNode({ maxPublisherMemory: 50_000, maxMemory: 2 ** 23, maxStepWork: 200, channelRetention })

const measure = (node: SingleNode): number => node.engine.measureMemory().heavyPublisherBytes

const publish = (node: SingleNode, count: number, create: (n: number) => NewMessage): void => {
  for (let n = 0; n < count; n++) {
    node.effects = []
    node.publish(create(n))
  }
}

/** Publishes 2 MB of messages, which makes this publisher the next one whose messages are evicted. */
const fillHistory = (node: SingleNode, fields: MessageFields): void =>
  publish(node, 2000, (n) => message(`history${n % 10}`, 'x'.repeat(780), fields))

const createChannels = (node: SingleNode, publisher: string, count: number): void =>
  publish(node, count, (n) => message(`${publisher}:${n}`, 1, { publisher }))

const createKeys = (node: SingleNode, user: string, count: number): void =>
  publish(node, count, (n) => message(user, 1, { publisher: user, dedupKey: { user, key: `${n}`, digest: 0 } }))

const reclaim = (node: SingleNode, reclaimedBytes: number): void => {
  node.step({ type: 'retain', bytes: node.engine.retentionLimit, reclaimedBytes })
  node.pass(100)
}

test('the heaviest user loses its oldest channels and keys in short steps, and nobody else loses any', (t) => {
  const node = createNode()
  fillHistory(node, { publisher: 'api-key' })
  createChannels(node, 'ann', 20)
  createKeys(node, 'ann', 20)
  createChannels(node, 'eve', 500)
  createKeys(node, 'eve', 900)
  const before = measure(node)
  compare(t, before, '>', 500 * costs.channel + 900 * costs.key)

  reclaim(node, before - 400_000)
  compare(t, measure(node), '<=', 400_000)
  compare(t, measure(node), '>', 390_000)
  compare(t, node.gauge('keys'), '<', 900)
  compare(t, node.gauge('channels'), '<', 500)
  compare(t, node.maxWork, '<', 1500)
  const countOf = (channel: string) => node.poll('earliest', [channel], { limit: 1000 }).texts.length
  t.strictSame(['history0', 'ann:0', 'eve:0'].map(countOf), [200, 1, 0])
  t.end()
})

test('channels are also reclaimed if their messages belong to another retention rule', (t) => {
  const node = createNode(['inbox:*=1000:1h', 'short:*=1000:1m'])
  fillHistory(node, { publisher: 'api-key' })
  node.publish(message('short:eve', 1, { publisher: 'eve' }))
  publish(node, 500, (n) => message(joinNames(['inbox:eve', `eve:${n}`]), 1, { publisher: 'eve' }))

  reclaim(node, measure(node) - 100_000)
  compare(t, measure(node), '<=', 100_000)
  const countOf = (channel: string) => node.poll('earliest', [channel], { limit: 1000 }).texts.length
  t.strictSame(['history0', 'short:eve', 'eve:0', 'eve:499'].map(countOf), [200, 1, 0, 1])
  t.end()
})

test('a backend is never a heavy publisher', (t) => {
  for (const backend of ['', 'api-key', 'api-key:jobs', 'no-sub:0123']) {
    const node = createNode()
    createChannels(node, backend, 100)
    createKeys(node, backend, 100)
    t.equal(measure(node), 0, backend)
  }
  t.end()
})

test('a user may keep as much as the user, or the other tenant, whose messages are evicted next', (t) => {
  for (const fields of [{ publisher: 'bob' }, { publisher: 'eve' }, { publisher: 'api-key', tenant: 'other' }]) {
    const node = createNode()
    fillHistory(node, fields)
    createChannels(node, 'eve', 500)
    t.equal(measure(node), 0, JSON.stringify(fields))
    createChannels(node, 'eve', 3000)
    compare(t, measure(node), '>', 0)
    compare(t, measure(node), '<', 1500 * costs.channel)
  }
  t.end()
})

test('the heaviest user is found among many publishers and behind a larger backend', (t) => {
  const node = createNode()
  createChannels(node, 'api-key', 300)
  for (let n = 0; n < 30; n++) createChannels(node, `user${n}`, n === 17 ? 100 : 5)
  compare(t, measure(node), '>', 100 * costs.channel)
  compare(t, measure(node), '<', 110 * costs.channel)
  t.end()
})
